//! gRPC services as the providers of interfaces: their calls, errors, spans, edges and faults.

mod changes;
mod credentials;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use cleave_grpc::prost_reflect::prost::Message as _;
use cleave_grpc::prost_reflect::{DescriptorPool, DynamicMessage};
use cleave_grpc::{frame, proto_file, timeout};
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::{Span, TraceContext, Transport};
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

use crate::support::{Home, Req, Response, cleave, component, wait_for};

const PROTO: &str = "syntax = 'proto3'; package bank;
    service Rates {
        rpc List(Nothing) returns (Codes);
        rpc Convert(Conversion) returns (Money);
    }
    service Email { rpc SendConfirmation(Letter) returns (Nothing); }
    message Nothing {}
    message Codes { repeated string codes = 1; }
    message Money { int32 nanos = 7; string code = 2; int64 units = 300; }
    message Conversion { string to = 1; Money from = 2; }
    message Letter { string recipient = 1; }";
const RENAME: &str = "rename = { List = 'supported-currencies', 'Money.code' = 'currency', from = 'amount' }";
const CURRENCY: &str = "shop:currency/currency";

/// What the server has seen.
#[derive(Default)]
struct Seen {
    connections: AtomicUsize,
    requests: Mutex<Vec<(HeaderMap, Value)>>,
}

/// A server that doubles amounts. Some names of currencies make it fail. It refuses connections until it listens.
struct Server {
    runtime: tokio::runtime::Runtime,
    socket: Option<TcpSocket>,
    address: SocketAddr,
    connections: Tasks,
    seen: Arc<Seen>,
    folder: TempDir,
    tls: Option<TlsAcceptor>,
}

impl Server {
    fn new() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let server = Self {
            runtime: tokio::runtime::Runtime::new().expect("a runtime"),
            address: socket.local_addr().expect("the socket is bound"),
            socket: Some(socket),
            connections: Tasks::new(),
            seen: Arc::default(),
            tls: None,
            folder: tempfile::tempdir().expect("a temporary folder"),
        };
        std::fs::write(server.proto(), PROTO).expect("the folder is writable");
        server
    }

    fn proto(&self) -> PathBuf {
        self.folder.path().join("bank.proto")
    }

    fn section(&self, name: &str, interface: &str, keys: &str) -> String {
        let address = self.address;
        let proto = self.proto();
        format!(
            "[service.{name}]\naddress = 'http://{address}'\ninterface = '{interface}'\nproto = {proto:?}\n{keys}\n"
        )
    }

    fn rates(&self) -> String {
        let keys = format!("service = 'Rates'\n{RENAME}\nerrors = {{ unknown-currency = 'not-found' }}");
        self.section("rates", CURRENCY, &keys)
    }

    fn listen(&mut self) {
        let _entered = self.runtime.enter();
        let socket = self.socket.take().expect("the server does not listen yet");
        let listener = socket.listen(128).expect("the socket is bound");
        let pool = proto_file::compile("bank.proto", PROTO).expect("the file is valid");
        let seen = Arc::clone(&self.seen);
        let tasks = self.connections.clone();
        let tls = self.tls.clone();
        self.connections.spawn("accept", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = match &tls {
                    None => Either::Left(stream),
                    Some(tls) => match tls.accept(stream).await {
                        Ok(stream) => Either::Right(stream),
                        Err(_) => continue,
                    },
                };
                seen.connections.fetch_add(1, Ordering::Relaxed);
                let seen = Arc::clone(&seen);
                let pool = pool.clone();
                let closing = Arc::new(tokio::sync::Notify::new());
                let close = Arc::clone(&closing);
                let service = hyper::service::service_fn(move |request| {
                    answer(request, pool.clone(), Arc::clone(&seen), Arc::clone(&close))
                });
                let connection =
                    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
                tasks.spawn("connection", async move {
                    tokio::select! {
                        _ = connection => {}
                        () = closing.notified() => {}
                    }
                });
            }
        });
    }

    fn requests(&self) -> Vec<(HeaderMap, Value)> {
        self.seen.requests.lock().clone()
    }
}

async fn answer(
    request: http::Request<Incoming>,
    pool: DescriptorPool,
    seen: Arc<Seen>,
    close: Arc<tokio::sync::Notify>,
) -> Result<http::Response<impl http_body_util::BodyExt<Data = Bytes, Error = Infallible> + Send>, h2::Error>
{
    let (head, body) = request.into_parts();
    let mut methods = pool
        .services()
        .flat_map(|service| Vec::from_iter(service.methods()));
    let method =
        methods.find(|method| head.uri.path().replace('/', ".") == format!(".{}", method.full_name()));
    let method = method.expect("a known method");
    let body = body.collect().await.expect("a whole request").to_bytes();
    let message = DynamicMessage::decode(method.input(), frame::decode(body, None).expect("a frame"));
    let request = serde_json::to_value(message.expect("a valid message")).expect("JSON");
    seen.requests.lock().push((head.headers, request.clone()));
    let units = request["from"]["units"]
        .as_str()
        .map_or(0, |units| units.parse().expect("a number"));
    let response = match method.name() {
        "List" => json!({ "codes": ["EUR", "XTS"] }),
        "Convert" => json!({ "code": request["to"], "units": 2_i64 * units }),
        _ => json!({}),
    };
    let response = DynamicMessage::deserialize(method.output(), response).expect("a valid message");
    let mut body = frame::encode(|out| response.encode(out)).expect("there is room");
    let to = request["to"].as_str().unwrap_or_default();
    match to {
        "truncated" => body.truncate(7),
        "large" => body = vec![0; 17 << 20].into(),
        "close" => close.notify_one(),
        "reset" => return Err(h2::Reason::INTERNAL_ERROR.into()),
        "calm" => return Err(h2::Reason::ENHANCE_YOUR_CALM.into()),
        "cancel" => return Err(h2::Reason::CANCEL.into()),
        _ => {}
    }
    if matches!(to, "close" | "silent") {
        std::future::pending::<()>().await;
    }
    let mut trailers = HeaderMap::new();
    let status = if to.parse::<u32>().is_ok() { to } else { "0" };
    trailers.insert("grpc-status", status.parse().expect("digits"));
    trailers.insert("grpc-message", HeaderValue::from_static("no %E2%82%AC"));
    trailers.insert("grpc-status-details-bin", HeaderValue::from_static("not base64!"));
    match to {
        "cut" => trailers.extend(not_found("no %E2%82")),
        "long" => trailers.extend(not_found(&"x".repeat(100_000))),
        "details" => {
            let info = b"\x0a\x28type.googleapis.com/google.rpc.ErrorInfo\x12\x06\x0a\x04GONE";
            let details = STANDARD.encode([&[0x1a, info.len() as u8], &info[..]].concat());
            trailers.extend(not_found("no"));
            trailers.insert("grpc-status-details-bin", details.parse().expect("base64"));
        }
        _ => {}
    }
    let trailers = (to != "no status").then_some(Ok(trailers));
    Ok(http::Response::new(
        Full::new(body).with_trailers(std::future::ready(trailers)),
    ))
}

fn not_found(text: &str) -> HeaderMap {
    let values = [("grpc-status", "5"), ("grpc-message", text)];
    HeaderMap::from_iter(
        values.map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("ASCII"))),
    )
}

fn convert(home: &Home, to: &str) -> Response {
    home.call(
        CURRENCY,
        "convert",
        &json!([{ "currency": "EUR", "units": 21, "nanos": 5 }, to]),
    )
}

/// Returns the spans of a trace that are calls to a service, once there are so many.
fn service_spans(home: &Home, trace_id: &str, count: usize) -> Vec<Span> {
    wait_for("the spans of the calls", || {
        let found = home.api.send(Req::get(&format!("/api/v1/traces/{trace_id}")));
        let rows = found
            .status
            .is_success()
            .then(|| found.expect::<TraceDetail>().spans);
        let spans = rows.into_iter().flatten().map(|row| row.span);
        let spans: Vec<Span> = spans.filter(Span::is_external_call).collect();
        if spans.len() == count { Ok(spans) } else { Err(format!("{spans:?}")) }
    })
}

fn rpc_attributes(span: &Span) -> [String; 3] {
    let keys = ["rpc.system.name", "rpc.method", "rpc.response.status_code"];
    keys.map(|key| {
        span.text_attribute(key)
            .map(ToString::to_string)
            .unwrap_or_default()
    })
}

fn wait_edge(home: &Home, caller: &str, callee: &str, calls: usize) -> Edge {
    wait_for("the counters of the edge", || {
        let edges: Vec<Edge> = home.api.list("/api/v1/edges");
        let mut own = edges
            .iter()
            .filter(|edge| edge.caller.as_str() == caller && edge.callee.as_str() == callee);
        own.find(|edge| edge.calls == calls as u64)
            .cloned()
            .ok_or_else(|| format!("{edges:?}"))
    })
}

/// Scenario: a user replaces two handlers of the shop with services, and moves the others.
#[test]
fn services_replace_handlers_in_every_placement() {
    let mut server = Server::new();
    server.listen();
    let rules = server.rates() + &server.section("email", "shop:email/email", "ignore = ['order']");
    let home = Home::shop().more_rules(&rules).start();
    let frontend = home.wait_serving("frontend");
    assert!(
        frontend.missing.is_empty() && frontend.warnings.is_empty(),
        "{frontend:?}"
    );

    let mut visitor = home.visitor();
    visitor.post("/currency", &[("currency", "XTS"), ("back", "/")]);
    let apart = json!({ "mode": "groups", "groups": [["frontend"]] });
    for (placement, connections) in [(json!({ "mode": "together" }), 1), (apart, 2)] {
        home.place(&placement);
        let before = server.requests().len();
        let page = visitor.get("/");
        assert!(page.text().contains("XTS"), "{}", page.text());
        let requests = server.requests().split_off(before);
        let spans = service_spans(&home, page.header("x-trace-id"), requests.len());
        assert!(requests.len() > 1, "{requests:?}");
        for (headers, request) in &requests {
            let parent = TraceContext::from_header(headers["traceparent"].to_str().unwrap()).unwrap();
            let span = spans.iter().find(|span| span.span_id == parent.span_id).unwrap();
            let method = if request["to"] == "XTS" { "bank.Rates/Convert" } else { "bank.Rates/List" };
            assert_eq!(rpc_attributes(span), ["grpc", method, "OK"]);
            assert_eq!(
                span.int_attribute("server.port"),
                Some(server.address.port().into())
            );
            assert!(timeout::parse(&headers["grpc-timeout"]).unwrap() <= Duration::from_secs(60));
        }
        // Each node has one connection of its own.
        assert_eq!(server.seen.connections.load(Ordering::Relaxed), connections);
    }
    let edge = wait_edge(&home, "frontend", "grpc:rates", server.requests().len());
    assert_eq!((edge.transport, edge.errors), (Transport::External, 0));
    assert_own_spans_add_no_edge(&home, &server);

    // The shop's edge to the e-mail interface is queued.
    visitor.buy_something();
    wait_edge(&home, "queue", "grpc:email", 1);
    assert!(
        server
            .requests()
            .iter()
            .any(|(_, request)| request["recipient"].is_string())
    );
    assert_eq!(
        wait_edge(&home, "checkout", "grpc:email", 1).transport,
        Transport::Queue
    );
    assert_baggage_arrives(&home, &server);

    let fault = [
        "fault",
        "set",
        "grpc:rates",
        "--errors",
        "100%",
        "--server",
        &home.url(),
    ];
    assert!(cleave(&fault).failed(1).stderr.contains("--from"));
    cleave(&[&fault[..], &["--from", "frontend"]].concat()).ok();
    let before = server.requests().len();
    visitor.get("/");
    assert_eq!(server.requests().len(), before);
    assert_policy_applies(&home);
}

fn assert_baggage_arrives(home: &Home, server: &Server) {
    home.ingress.send(Req::get("/").header("baggage", "user=ada"));
    let requests = server.requests();
    let baggage = requests.iter().find_map(|(headers, _)| headers.get("baggage"));
    assert_eq!(baggage.expect("a request has it"), "user=ada");
}

/// Adds the service's own span to its last call.
fn assert_own_spans_add_no_edge(home: &Home, server: &Server) {
    let (headers, _) = server.requests().pop().expect("it was called");
    let parent = headers["traceparent"]
        .to_str()
        .ok()
        .and_then(TraceContext::from_header);
    let parent = parent.expect("the call is traced");
    let span = json!([{
        "traceId": parent.trace_id, "parentId": parent.span_id, "id": "a1", "kind": "SERVER", "timestamp": 1,
        "localEndpoint": { "serviceName": "Bank" },
    }]);
    let request = Req::to(&cleave_protocol::api::endpoints::IMPORT_TRACES).json(&span);
    home.api.send(request).expect::<Value>();
    let report: Value = home.api.get("/api/v1/edges/foreign");
    assert_eq!(
        (&report["services"][0]["known_as"], &report["edges"]),
        (&json!("grpc:rates"), &json!([]))
    );
    let graph = home.api.get::<Value>("/jaeger/api/dependencies").to_string();
    assert_eq!(
        (graph.matches("Bank").count(), graph.matches("grpc:rates").count()),
        (1, 0),
        "{graph}"
    );
}

/// Gives the failing service a breaker and a fallback.
fn assert_policy_applies(home: &Home) {
    let policy = json!({
        "edge": format!("frontend -> {CURRENCY}"),
        "breaker": { "failures": 1, "pause_ms": 3_600_000 },
        "fallback": { "values": { "supported-currencies": { "ok": ["EUR", "XFB"] } } },
    });
    let request = Req::to(&cleave_protocol::api::endpoints::SET_EDGE_POLICY).json(&policy);
    home.api.send(request).expect::<Value>();
    for _ in 0..2 {
        let page = home.visitor().get("/").text();
        assert!(page.contains("XFB"), "{page}");
    }
    // A page also calls `convert` once, which has no fallback.
    let expected = cleave_protocol::policy::Decisions {
        breaker_opened: 1,
        breaker_refused: 3,
        fallback: 2,
        ..Default::default()
    };
    crate::policies::wait_decisions(home, ("frontend", "grpc:rates"), expected);
}

#[test]
fn statuses_and_broken_answers_become_errors() {
    let mut server = Server::new();
    let home = Home::with(&["currency"]).more_rules(&server.rates()).start();
    let problem = convert(&home, "USD").problem(503);
    assert!(
        problem.detail.contains("cannot connect to http://127.0.0.1:"),
        "{problem:?}"
    );
    server.listen();
    let doubled = json!({ "ok": { "currency": "USD", "units": 42, "nanos": 0 } });
    assert_eq!(convert(&home, "USD").expect::<Value>()["result"], doubled);
    let expected = json!({ "to": "USD", "from": { "code": "EUR", "units": "21", "nanos": 5 } });
    assert_eq!(server.requests()[0].1, expected);

    let reply: Value = convert(&home, "5").expect();
    assert_eq!(reply["result"], json!({ "err": { "unknown-currency": "no €" } }));
    let spans = service_spans(&home, reply["trace_id"].as_str().unwrap(), 1);
    assert_eq!(rpc_attributes(&spans[0])[2], "NOT_FOUND");
    let text = |to| convert(&home, to).expect::<Value>()["result"]["err"]["unknown-currency"].clone();
    assert_eq!(text("cut"), "no \u{fffd}");
    assert_eq!(text("long"), "x".repeat(100_000));
    let details = json!([{ "reason": "GONE", "@type": "type.googleapis.com/google.rpc.ErrorInfo" }]);
    assert_eq!(text("details"), format!("no\n{details}"));
    for (to, code, reason) in [
        ("reset", "internal", "reset with INTERNAL_ERROR"),
        ("calm", "overloaded", "reset with ENHANCE_YOUR_CALM"),
        ("cancel", "cancelled", "reset with CANCEL"),
        ("8", "overloaded", "RESOURCE_EXHAUSTED: no €"),
        ("400", "trapped", "UNKNOWN: no € (invalid status \"400\")"),
        ("no status", "trapped", "no gRPC status"),
        ("truncated", "internal", "exactly one complete gRPC message"),
        ("large", "internal", "larger than 16 MiB"),
        ("close", "unreachable", "the connection to the server failed"),
    ] {
        let before = server.requests().len();
        let response = convert(&home, to);
        let problem = response.problem(response.status.as_u16());
        assert!(
            problem.code == code && problem.detail.contains(reason),
            "{to}: {problem:?}"
        );
        assert_eq!(server.requests().len(), before + 1, "{to} is sent once");
    }
    assert_eq!(convert(&home, "USD").expect::<Value>()["result"], doubled);
    let silent = json!([{ "currency": "EUR", "units": 1, "nanos": 0 }, "silent"]);
    assert_eq!(
        home.call_within(CURRENCY, "convert", &silent, Some(50))
            .problem(504)
            .code,
        "deadline"
    );
}

/// The server is another Cleave, whose currency is public.
#[test]
fn service_without_a_file_is_found_by_reflection() {
    let server = Home::with(&["currency"])
        .more_rules(&format!("[public.'{CURRENCY}']\n"))
        .start();
    let address = server.ingress.address();
    let rules = format!("[service.rates]\naddress = 'http://{address}'\ninterface = '{CURRENCY}'\n");
    let home = Home::with(&["currency"])
        .more_rules(&rules)
        .beside(&server)
        .start();
    for to in ["USD", "XXX"] {
        let result = |home| convert(home, to).expect::<Value>()["result"].clone();
        assert_eq!(result(&home), result(&server));
    }
    wait_edge(&home, "cli", "grpc:rates", 2);
}

#[test]
fn reflection_follows_a_server_that_returns_with_another_encoding() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("currency.proto");
    let write_file = |units: &str| {
        let text = format!(
            "syntax = 'proto3'; package bank; service Currency {{ rpc Convert(Order) returns (Money); }}
            message Money {{ string currency = 1; {units} units = 2; int32 nanos = 3; }}
            message Order {{ Money amount = 1; string to = 2; }}"
        );
        std::fs::write(&file, text).unwrap();
    };
    write_file("int64");
    let mut server = Home::with(&["currency"])
        .more_rules(&format!("[public.'{CURRENCY}']\nproto = {file:?}\n"))
        .start();

    let address = server.ingress.address();
    let rules = format!("[service.rates]\naddress = 'http://{address}'\ninterface = '{CURRENCY}'\n");
    let home = Home::with(&["currency"])
        .more_rules(&rules)
        .beside(&server)
        .start();
    let result = |home: &Home| convert(home, "USD").expect::<Value>()["result"].clone();
    assert_eq!(result(&home), result(&server));

    server.kill();
    write_file("sint64");
    // Otherwise the server itself would refuse the change.
    std::fs::remove_file(server.data().join("public-bindings.json")).unwrap();
    server.restart_on_same_ports();
    server.wait_serving("currency");
    assert_eq!(result(&home), result(&server));
}

#[test]
fn check_says_which_functions_cannot_be_bound() {
    let server = Server::new();
    let config = server.folder.path().join("cleave.toml");
    let checkout = component("checkout");
    let rules =
        server.section("rates", CURRENCY, "service = 'Rates'") + &server.section("email", "a:b/email", "");
    std::fs::write(&config, rules).unwrap();
    let report = cleave(&[
        "check",
        "--config",
        config.to_str().unwrap(),
        checkout.to_str().unwrap(),
    ])
    .ok();
    for line in [
        "shop:currency/currency@0.1.0  from grpc:rates",
        "calls of `shop:currency/currency.convert` to `grpc:rates` fail: `amount` has no partner in `Conversion`",
        "no handler imports `a:b/email`",
    ] {
        assert!(report.stdout.contains(line), "{line}\n{}", report.stdout);
    }
    assert!(
        !report.stdout.contains("missing: shop:currency"),
        "{}",
        report.stdout
    );
    let wit = cleave(&["wit", server.proto().to_str().unwrap()]).ok();
    assert!(
        wit.stdout.contains("%list: func() -> result<codes, error>;"),
        "{}",
        wit.stdout
    );
}
