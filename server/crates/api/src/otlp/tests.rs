//! Tests of both receivers over HTTP and gRPC.

use std::io::Write as _;

use bytes::Bytes;
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_protocol::{NodeName, TraceId};
use cleave_spans::otlp::export::{ExportStats, Exporter, parse_endpoint};
use cleave_traces::{Retention, TraceFile};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::HeaderValue;
use http::header::RETRY_AFTER;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use super::*;
use crate::test_harness::{WATCHDOG, open_access};

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

struct Harness {
    http: String,
    grpc: String,
    traces: Traces,
    client: Client<HttpConnector, Full<Bytes>>,
    client_2: Client<HttpConnector, Full<Bytes>>,
    tasks: Tasks,
    _folder: tempfile::TempDir,
}

impl Harness {
    async fn new() -> Self {
        let tasks = Tasks::new();
        let clock = Clock::system();
        let folder = tempfile::tempdir().unwrap();
        let (recorder, spans) = Recorder::channel(NodeName::home(), clock.clone());
        let file = TraceFile::open(&folder.path().join("traces.db")).await.unwrap();
        let traces = Traces::start(file, Retention::default(), recorder, spans, &Tasks::new());
        let receiver = Arc::new(OtlpReceiver::new(
            traces.clone(),
            Arc::new(SpanConverter::new(clock.clone())),
        ));
        let access = open_access(folder.path(), &clock, &tasks).await;
        let mut addresses = Vec::new();
        for is_grpc in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(format!("http://{}", listener.local_addr().unwrap()));
            tasks.spawn(
                "otlp",
                serve_otlp(
                    listener,
                    Arc::clone(&receiver),
                    Arc::clone(&access),
                    is_grpc,
                    tasks.clone(),
                ),
            );
        }
        Self {
            grpc: addresses.pop().unwrap(),
            http: addresses.pop().unwrap(),
            traces,
            client: Client::builder(TokioExecutor::new()).build(HttpConnector::new()),
            client_2: Client::builder(TokioExecutor::new())
                .http2_only(true)
                .build(HttpConnector::new()),
            tasks,
            _folder: folder,
        }
    }

    async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> (u16, HeaderMap, Bytes) {
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(format!("{}{path}", self.http));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).unwrap();
        let response = tokio::time::timeout(WATCHDOG, self.client.request(request))
            .await
            .unwrap()
            .unwrap();
        let (parts, body) = response.into_parts();
        (
            parts.status.as_u16(),
            parts.headers,
            body.collect().await.unwrap().to_bytes(),
        )
    }

    /// Sends a unary call. Returns the message, and the headers or trailers with the status.
    async fn call(&self, path: &str, body: Vec<u8>, compressed: bool) -> (Bytes, HeaderMap) {
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(format!("{}{path}", self.grpc))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if compressed {
            request = request.header("grpc-encoding", "gzip");
        }
        let mut frame = vec![u8::from(compressed)];
        frame.extend(u32::try_from(body.len()).unwrap().to_be_bytes());
        frame.extend(body);
        let request = request.body(Full::new(Bytes::from(frame))).unwrap();
        let response = tokio::time::timeout(WATCHDOG, self.client_2.request(request))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()["content-type"], "application/grpc");
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap();
        let reply = body.trailers().cloned().unwrap_or(parts.headers);
        (body.to_bytes(), reply)
    }

    async fn contains_trace(&self, id: u128) -> bool {
        self.traces.flush().await.unwrap();
        self.traces.full_trace(TraceId(id)).await.unwrap().is_some()
    }
}

fn json(id: u128) -> String {
    let now = Clock::system().unix_ns();
    format!(
        r#"{{"resourceSpans":[{{"resource":{{"attributes":[{{"key":"service.name","value":{{"stringValue":"Web"}}}}]}},
        "scopeSpans":[{{"spans":[{{"traceId":"{id:032x}","spanId":"00000000000000a1","name":"GET /","kind":2,
        "startTimeUnixNano":"{now}","endTimeUnixNano":"{}"}}]}}]}}]}}"#,
        now + 1_000
    )
}

fn protobuf(id: u128) -> Vec<u8> {
    let decoded = otlp::decode(json(id).into(), Encoding::Json).unwrap();
    otlp::encode(&decoded.data, Encoding::Protobuf)
}

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

const JSON: (&str, &str) = ("content-type", "application/json");
const PROTOBUF: (&str, &str) = ("content-type", "application/x-protobuf");
const GZIP: (&str, &str) = ("content-encoding", "gzip");

#[tokio::test]
async fn accepts_spans_in_every_encoding() {
    let harness = Harness::new().await;
    let (status, headers, body) = harness.post("/v1/traces", &[JSON], json(1)).await;
    assert_eq!((status, body.as_ref()), (200, &b"{}"[..]));
    assert_eq!(headers["content-type"], "application/json");
    let (status, headers, body) = harness.post("/v1/traces", &[PROTOBUF], protobuf(2)).await;
    assert_eq!((status, body.len()), (200, 0));
    assert_eq!(headers["content-type"], "application/x-protobuf");
    let (status, ..) = harness
        .post("/v1/traces", &[PROTOBUF, GZIP], gzip(&protobuf(3)))
        .await;
    assert_eq!(status, 200);
    for (id, body, compressed) in [(4, protobuf(4), false), (5, gzip(&protobuf(5)), true)] {
        let (message, reply) = harness.call(EXPORT, body, compressed).await;
        assert_eq!(
            (reply["grpc-status"].as_bytes(), message.as_ref()),
            (&b"0"[..], &[0u8; 5][..]),
            "{id}"
        );
    }
    for id in 1..=5 {
        assert!(harness.contains_trace(id).await, "{id}");
    }
    harness.tasks.drain(WATCHDOG).await.unwrap();
}

#[tokio::test]
async fn errors_use_request_encoding() {
    let harness = Harness::new().await;
    let (status, headers, body) = harness.post("/v1/traces", &[JSON], "{").await;
    assert_eq!(
        (status, &headers["content-type"]),
        (400, &HeaderValue::from_static("application/json"))
    );
    let reply: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(reply["code"], 3);
    assert!(reply["message"].as_str().unwrap().contains("JSON"), "{reply}");
    let (status, headers, body) = harness.post("/v1/traces", &[PROTOBUF], vec![0xff; 9]).await;
    assert_eq!(
        (status, &headers["content-type"]),
        (400, &HeaderValue::from_static("application/x-protobuf"))
    );
    assert_eq!(body.first_chunk(), Some(&[0x08, 3]));
    let (status, ..) = harness.post("/v1/traces", &[PROTOBUF, GZIP], "no gzip").await;
    assert_eq!(status, 400);
    for (expected, path, headers) in [
        (415, "/v1/traces", &[("content-type", "text/plain")][..]),
        (415, "/v1/traces", &[JSON, ("content-encoding", "br")]),
        (404, "/v1/metrics", &[PROTOBUF]),
        (404, "/v1/logs", &[JSON]),
        (404, "/v2/traces", &[JSON]),
        (403, "/v1/traces", &[JSON, ("origin", "http://evil.example")]),
        (421, "/v1/traces", &[JSON, ("host", "evil.example")]),
    ] {
        let (status, answered, body) = harness.post(path, headers, "{}").await;
        assert_eq!(status, expected, "{path} {headers:?}");
        // Errors are always a `Status`, in protobuf only if the request has that encoding.
        let is_protobuf = headers.contains(&PROTOBUF);
        let media_type = if is_protobuf { "application/x-protobuf" } else { "application/json" };
        assert_eq!(answered["content-type"], media_type, "{path} {headers:?}");
        if !is_protobuf {
            let reply: serde_json::Value = serde_json::from_slice(&body).unwrap();
            assert!(reply["code"].is_u64() && reply["message"].is_string(), "{reply}");
        }
    }
    let metrics = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
    let (_, reply) = harness.call(metrics, Vec::new(), false).await;
    assert_eq!(reply["grpc-status"], "12");
    let (_, reply) = harness.call(EXPORT, vec![0xff; 9], false).await;
    assert_eq!(reply["grpc-status"], "3");
    assert!(reply.contains_key("grpc-message"));
}

#[tokio::test]
async fn rejects_only_invalid_spans() {
    let harness = Harness::new().await;
    let body = json(0).replace("\"spans\":[", &format!("\"spans\":[{},", first_span(&json(9))));
    let (status, _, response) = harness.post("/v1/traces", &[JSON], body).await;
    assert_eq!(status, 200);
    let reply: serde_json::Value = serde_json::from_slice(&response).unwrap();
    assert_eq!(reply["partialSuccess"]["rejectedSpans"], "1");
    assert!(
        reply["partialSuccess"]["errorMessage"]
            .as_str()
            .unwrap()
            .contains("trace id")
    );
    assert!(harness.contains_trace(9).await);
}

/// Returns the first span of a body.
fn first_span(body: &str) -> String {
    let value: serde_json::Value = serde_json::from_str(body).unwrap();
    value["resourceSpans"][0]["scopeSpans"][0]["spans"][0].to_string()
}

#[tokio::test]
async fn limits_decompressed_body_size() {
    let harness = Harness::new().await;
    let bomb = gzip(&vec![b' '; BODY_BYTES_MAX + 1]);
    assert!(bomb.len() < 100_000);
    let (status, ..) = harness.post("/v1/traces", &[JSON, GZIP], bomb.clone()).await;
    assert_eq!(status, 413);
    let (_, reply) = harness.call(EXPORT, bomb, true).await;
    assert_eq!(reply["grpc-status"], "8");
}

#[test]
fn slow_body_gets_retryable_error() {
    // After 408, senders would drop their spans. They retry only after 429, 502, 503 and 504.
    let response = error_response(&ApiError::request_timeout().for_otlp(), Encoding::Protobuf);
    assert_eq!(response.status().as_u16(), 503);
    assert_eq!(response.headers()[RETRY_AFTER], "1");
}

#[tokio::test]
async fn limits_span_count_over_grpc() {
    let harness = Harness::new().await;
    // A resource with one scope that has only empty spans.
    let spans = [0x12, 0x00].repeat(otlp::SPANS_MAX);
    let within = |tag: u8, inner: Vec<u8>| {
        let mut message = vec![tag];
        prost::encode_length_delimiter(inner.len(), &mut message).unwrap();
        message.extend(inner);
        message
    };
    let (_, reply) = harness
        .call(EXPORT, within(0x0a, within(0x12, spans)), false)
        .await;
    assert_eq!(reply["grpc-status"], "8");
}

#[tokio::test]
async fn rejects_requests_beyond_decode_permits() {
    let harness = Harness::new().await;
    let receiver = Arc::new(OtlpReceiver::new(
        harness.traces.clone(),
        Arc::new(SpanConverter::new(Clock::system())),
    ));
    let mut permits = Vec::new();
    for _ in 0..BODIES_MAX {
        permits.push(receiver.acquire_decode_permit().await.unwrap());
    }
    let failure = receiver.acquire_decode_permit().await.unwrap_err();
    assert_eq!((failure.status().as_u16(), failure.grpc_code()), (429, 14));
    let response = error_response(&failure, Encoding::Protobuf);
    assert_eq!(response.headers()[RETRY_AFTER], "1");
    permits.pop();
    assert!(receiver.acquire_decode_permit().await.is_ok());
}

#[tokio::test]
async fn export_round_trips_without_loops() {
    let here = Harness::new().await;
    let there = Harness::new().await;
    let (subscription, spans) = here.traces.subscribe_export().unwrap();
    assert!(
        here.traces.subscribe_export().is_none(),
        "there can be only one subscription"
    );
    let exporter = Exporter::new(parse_endpoint(&there.http).unwrap(), Default::default());
    let stats = exporter.stats();
    let to = parse_endpoint(&there.http).unwrap();
    let ended = Tasks::new();
    let counter = Arc::clone(&subscription);
    let run = exporter.run(spans, move |count| counter.mark_received(count), ended.token());
    ended.spawn("export", run);
    // The other harness exports everything back.
    let (_back_subscription, back) = there.traces.subscribe_export().unwrap();
    let exporter = Exporter::new(parse_endpoint(&here.http).unwrap(), Default::default());
    let back_stats = exporter.stats();
    ended.spawn("export", exporter.run(back, |_| {}, ended.token()));
    for id in 1..=20 {
        here.post("/v1/traces", &[JSON], json(id)).await;
    }
    let shown = |stats: &ExportStats| stats.to_api(&to, 0, 0);
    let arrived = tokio::time::timeout(WATCHDOG, async {
        while shown(&stats).sent < 20 || shown(&back_stats).sent < 20 {
            tokio::task::yield_now().await;
        }
    });
    arrived.await.unwrap();
    for id in 1..=20 {
        assert!(there.contains_trace(id).await, "{id}");
        let one = here.traces.full_trace(TraceId(id));
        let other = there.traces.full_trace(TraceId(id));
        assert_eq!(one.await.unwrap(), other.await.unwrap());
    }
    here.traces.flush().await.unwrap();
    ended.drain(WATCHDOG).await.unwrap();
    assert_eq!((shown(&stats).sent, shown(&back_stats).sent), (20, 20));
    let (waiting, dropped) = subscription.counts();
    assert_eq!(
        (waiting, dropped, shown(&stats).dropped, shown(&stats).error),
        (0, 0, 0, None)
    );
}

#[tokio::test]
async fn reports_and_counts_refused_exports() {
    let here = Harness::new().await;
    let (subscription, spans) = here.traces.subscribe_export().unwrap();
    let to: http::Uri = format!("{}/v1/metrics", here.http).parse().unwrap();
    let exporter = Exporter::new(to.clone(), Default::default());
    let stats = exporter.stats();
    let ended = Tasks::new();
    let counter = Arc::clone(&subscription);
    ended.spawn(
        "export",
        exporter.run(spans, move |count| counter.mark_received(count), ended.token()),
    );
    here.post("/v1/traces", &[JSON], json(1)).await;
    let refused = tokio::time::timeout(WATCHDOG, async {
        while stats.to_api(&to, 0, 0).dropped == 0 {
            tokio::task::yield_now().await;
        }
    });
    refused.await.unwrap();
    let shown = stats.to_api(&to, 0, 0);
    assert_eq!((shown.sent, shown.dropped), (0, 1));
    assert!(shown.error.unwrap().contains("404"));
    ended.drain(WATCHDOG).await.unwrap();
}
