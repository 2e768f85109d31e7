//! Tests of streamed bodies at the ingress, with clients that write to the socket themselves.

use std::net::SocketAddr;
use std::time::Duration;

use cleave_call::dispatch::{BodyError, BodyStream, Call, Progress, Reply};
use cleave_protocol::{CallError, ErrorCode, SpanStatus, TraceId, http_call};
use futures_util::stream;
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::test_harness::*;
use super::*;

/// Serves the paths below `/stream/`: `relay` sends the request back while it arrives, `unread` does not read it,
/// `file` is a streamed body of known length, and `endless` never ends.
pub(super) fn serve(
    path: &str,
    request: &http_call::Request,
    call: &Call,
    cancelled: &Arc<Notify>,
) -> Result<Reply, CallError> {
    let mut response = http_call::Response {
        status: 200,
        headers: Vec::new(),
        body: request.body.clone(),
    };
    let data = |text: &'static str| Ok::<_, BodyError>(Frame::data(Bytes::from_static(text.as_bytes())));
    let progress = Progress::new(call.deadline);
    let body = match path {
        "relay" => {
            let headers = request.headers.iter();
            response.headers = headers.filter(|(name, _)| name == "trailer").cloned().collect();
            let body = call.body.as_ref().and_then(BodyStream::take);
            body.map(|body| BodyStream::for_reply(body, progress))
        }
        "file" => {
            response.headers = vec![("content-length".to_owned(), Bytes::from_static(b"5"))];
            response.body = Bytes::from_static(b"he");
            let rest = StreamBody::new(stream::iter([data("l"), data("lo")]));
            Some(BodyStream::for_reply(rest, progress))
        }
        "endless" => {
            let guard = NotifyOnDrop(Arc::clone(cancelled));
            let chunks = stream::repeat_with(move || {
                let _alive = &guard;
                Ok::<_, BodyError>(Frame::data(Bytes::from_static(&[b'x'; 4_096])))
            });
            Some(BodyStream::for_reply(StreamBody::new(chunks), progress))
        }
        _ => None,
    };
    Ok(Reply {
        body,
        ..Reply::new(response.encode())
    })
}

struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

async fn connect(harness: &Harness) -> TcpStream {
    let address: SocketAddr = harness.ingress.strip_prefix("http://").unwrap().parse().unwrap();
    TcpStream::connect(address).await.unwrap()
}

/// Reads until the received text contains `end`.
async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    let reading = async {
        while !String::from_utf8_lossy(&text).contains(end) {
            assert!(
                stream.read_buf(&mut text).await.unwrap() > 0,
                "the connection closed early"
            );
        }
    };
    tokio::time::timeout(WATCHDOG, reading).await.expect("in time");
    String::from_utf8(text).unwrap()
}

/// Returns the status of the request with this trace id.
async fn root_status(harness: &Harness, trace_id: &str) -> SpanStatus {
    let trace_id: TraceId = trace_id.parse().unwrap();
    harness.context.traces.flush().await.unwrap();
    let detail = harness.context.traces.get(trace_id).await.unwrap().unwrap();
    detail.spans[0].span.status.clone()
}

#[tokio::test]
async fn relays_large_bodies_and_reuses_the_connection() {
    let harness = Harness::open().await;
    let address = format!("{}/stream/relay", harness.ingress);
    for length in [0, 64 << 10, (64 << 10) + 1, BODY_BYTES_MAX as usize] {
        let body: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
        let response = harness.send(request("POST", &address, &[], body.clone())).await;
        assert_eq!(response.status.as_u16(), 200);
        assert!(response.body == body, "{length} bytes");
    }
}

#[tokio::test]
async fn chunked_body_with_trailers_goes_both_ways() {
    let harness = Harness::open().await;
    let mut stream = connect(&harness).await;
    let request = "POST /stream/relay HTTP/1.1\r\nhost: localhost\r\nte: trailers\r\ntrailer: checksum\r\n\
                   transfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nchecksum: 7\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let response = read_until(&mut stream, "checksum: 7").await;
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(response.contains("\r\nhello\r\n"), "{response}");
    let (_, trace_id) = response.split_once("x-trace-id: ").unwrap();
    let (trace_id, _) = trace_id.split_once("\r\n").unwrap();
    assert_eq!(root_status(&harness, trace_id).await, SpanStatus::Ok);
}

#[tokio::test]
async fn chunked_body_ends_at_its_limit() {
    let harness = Harness::open().await;
    let mut stream = connect(&harness).await;
    let head = "POST / HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let (mut reader, mut writer) = stream.split();
    let sending = async {
        let chunk = [b"10000\r\n".to_vec(), vec![7; 0x10000], b"\r\n".to_vec()].concat();
        // The rest is received and discarded, so the client does not fail before it reads the response.
        for _ in 0..2 * BODY_BYTES_MAX / 0x10000 {
            writer.write_all(&chunk).await.unwrap();
        }
    };
    let mut status = [0; 12];
    let reading = async { reader.read_exact(&mut status).await.unwrap() };
    tokio::time::timeout(WATCHDOG, async { tokio::join!(sending, reading) })
        .await
        .expect("in time");
    assert_eq!(&status, b"HTTP/1.1 413");
}

#[tokio::test]
async fn client_continues_only_if_its_body_is_read() {
    let harness = Harness::open().await;
    let head = |path: &str| {
        format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 5\r\n\r\n"
        )
    };
    let mut stream = connect(&harness).await;
    stream.write_all(head("/stream/unread").as_bytes()).await.unwrap();
    let response = read_until(&mut stream, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");

    let mut stream = connect(&harness).await;
    stream.write_all(head("/read").as_bytes()).await.unwrap();
    let response = read_until(&mut stream, "\r\n\r\n").await;
    assert_eq!(response, "HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"hello").await.unwrap();
    read_until(&mut stream, "POST /read 5").await;
}

#[tokio::test]
async fn head_has_the_length_of_a_streamed_body() {
    let harness = Harness::open().await;
    let mut stream = connect(&harness).await;
    for (method, body) in [("HEAD", ""), ("GET", "hello")] {
        let request = format!("{method} /stream/file HTTP/1.1\r\nhost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let response = read_until(&mut stream, &format!("\r\n\r\n{body}")).await;
        assert!(response.contains("\r\ncontent-length: 5\r\n"), "{response}");
        assert!(!response.contains("chunked"), "{response}");
    }
}

#[tokio::test]
async fn disconnect_cancels_the_call_and_fails_the_trace() {
    let harness = Harness::open().await;
    let address = format!("{}/stream/endless", harness.ingress);
    let response = harness.start(request("GET", &address, &[], "")).await;
    let trace_id = response.headers()["x-trace-id"].to_str().unwrap().to_owned();
    drop(response);
    tokio::time::timeout(WATCHDOG, harness.callee.cancelled.notified())
        .await
        .expect("the handler learns that the client is gone");
    let status = root_status(&harness, &trace_id).await;
    let is_cancelled = matches!(&status, SpanStatus::Failed { code, .. } if *code == ErrorCode::Cancelled);
    assert!(is_cancelled, "{status:?}");
}

#[tokio::test]
async fn stalled_client_gets_a_timeout() {
    let harness = Harness::open_with_timeout(Duration::from_millis(500)).await;
    let mut stream = connect(&harness).await;
    let head = "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: 100000\r\n\r\nhello";
    stream.write_all(head.as_bytes()).await.unwrap();
    let response = read_until(&mut stream, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 408"), "{response}");
}
