//! Outgoing TCP of handlers, against servers that the tests start on loopback.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::time::Duration;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::logs::LogLine;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::span::Stages;
use cleave_protocol::{Span, SpanStatus};
use cleave_queue_engines::conformance::servers::redis;
use serde_json::{Value, json};

use crate::support::{Home, Req, WATCHDOG, wait_for};

/// A guest and one of its interfaces.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Variant(&'static str, &'static str);

const WASI_2: Variant = Variant("tcp-client", "test:tcp/client");
const WASI_2_WITH_ASYNC: Variant = Variant("tcp-async", "test:tcp/client");
const WASI_3: Variant = Variant("tcp-async", "test:tcp-async/client");
const VARIANTS: [Variant; 3] = [WASI_2, WASI_2_WITH_ASYNC, WASI_3];

struct Client {
    home: Home,
    variant: Variant,
}

impl Client {
    /// Starts a guest with one instance, so that all calls share its connections.
    fn start(variant: Variant, placement: &str, grants: &str) -> Self {
        let rules = format!("[handler.{}]\ninstances = 1\n{grants}", variant.0);
        let home = Home::with(&[&format!("guests/{}", variant.0)]).more_rules(&rules);
        let home = home.placement(placement).start();
        home.wait_serving(variant.0);
        Self { home, variant }
    }

    fn reply(&self, function: &str, args: &Value) -> Value {
        self.home
            .call_within(self.variant.1, function, args, Some(60_000))
            .expect()
    }

    fn call(&self, function: &str, args: &Value) -> String {
        self.reply(function, args)["result"]
            .as_str()
            .expect("the result is text")
            .to_owned()
    }

    fn connect(&self, host: &str, port: u16) -> String {
        self.call("connect", &json!([host, port, 1]))
    }

    fn ask(&self, request: &str, answer_bytes: usize) -> String {
        self.call("ask", &json!([[request], answer_bytes]))
    }

    /// Waits until the edge to a server has these calls, errors, sent bytes and received bytes.
    fn wait_edge(&self, server: &str, expected: [u64; 4]) {
        wait_for(&format!("{expected:?} on the edge of {:?}", self.variant), || {
            let edges: Vec<Edge> = self.home.api.list("/api/v1/edges");
            let edge = edges
                .iter()
                .find(|edge| edge.callee.as_str() == format!("tcp:{server}"));
            let found = edge.map(|edge| [edge.calls, edge.errors, edge.bytes_in, edge.bytes_out]);
            if found == Some(expected) { Ok(()) } else { Err(format!("{edges:?}")) }
        });
    }

    /// Waits until the handler's log has exactly these lines.
    fn wait_log(&self, expected: &[String]) {
        wait_for(&format!("{expected:#?} in the log of {:?}", self.variant), || {
            let lines: Vec<LogLine> = self
                .home
                .api
                .list(&format!("/api/v1/logs?handler={}", self.variant.0));
            let has = |text: &String| lines.iter().any(|line| line.record.message.contains(text));
            if lines.len() == expected.len() && expected.iter().all(has) {
                Ok(())
            } else {
                Err(format!("{lines:#?}"))
            }
        });
    }

    /// Returns the spans of the handler in the trace of a reply, once there are so many.
    fn spans(&self, reply: &Value, count: usize) -> Vec<Span> {
        let path = format!(
            "/api/v1/traces/{}",
            reply["trace_id"].as_str().expect("a trace id")
        );
        wait_for("the spans of the call", || {
            let found = self.home.api.send(Req::get(&path));
            let rows = found
                .status
                .is_success()
                .then(|| found.expect::<TraceDetail>().spans);
            let spans = rows.into_iter().flatten().map(|row| row.span);
            let spans: Vec<Span> = spans
                .filter(|span| span.handler.as_str() == self.variant.0)
                .collect();
            if spans.len() == count { Ok(spans) } else { Err(format!("{spans:?}")) }
        })
    }
}

fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("the socket is bound").port();
    (listener, port)
}

#[test]
#[ignore = "needs redis"]
fn connections_outlive_calls_and_work_again_after_a_lost_server() {
    let mut server = redis(&[]);
    let port = server.port();
    let value = "x".repeat(50_000);
    let address = format!("localhost:{port}");
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000\r\n{value}\r\n");
    let answer = format!("$50000\r\n{value}\r\n");
    let placements = ["together", "apart", "apart", "together"];
    for (variant, placement) in [WASI_2, WASI_2, WASI_3, WASI_2_WITH_ASYNC]
        .into_iter()
        .zip(placements)
    {
        let client = Client::start(variant, placement, &format!("sockets = [\"{address}\"]"));
        assert_eq!(client.connect("localhost", port), "ok");
        assert_eq!(client.ask(&set, 5), "+OK\r\n");
        assert_eq!(
            client.call("ask", &json!([["GET k\r\n", "GET k\r\n"], answer.len()])),
            answer
        );
        let sent = set.len() as u64 + 14;
        let received = 5 + 2 * answer.len() as u64;
        client.wait_edge(
            &address,
            if variant == WASI_3 { [1, 0, 0, 0] } else { [4, 0, sent, received] },
        );

        server.kill();
        assert_eq!(client.ask("PING\r\n", 7), "closed");
        assert_eq!(client.connect("localhost", port), "connectionrefused");
        server.restart();
        assert_eq!(client.connect("localhost", port), "ok");
        assert_eq!(client.ask("PING\r\n", 7), "+PONG\r\n");
        let counted = if variant == WASI_3 { [3, 1, 0, 0] } else { [8, 2, sent + 12, received + 7] };
        client.wait_edge(&address, counted);
    }
}

#[test]
#[ignore = "needs components"]
fn each_denial_is_logged_once_with_the_line_that_allows_it() {
    let ((_granted, port), (other, other_port)) = (listen(), listen());
    let grants = format!("sockets = [\"localhost:{port}\"]\nhosts = [\"127.0.0.1:{other_port}\"]");
    let line = |missing: &str| {
        format!("write `sockets = [\"localhost:{port}\", \"{missing}\"]` under [handler.tcp-")
    };
    for variant in [WASI_2, WASI_3] {
        let client = Client::start(variant, "together", &grants);
        // Before the lookup, the address of the granted name is not known.
        assert_eq!(client.connect("127.0.0.1", port), "accessdenied");
        assert_eq!(client.connect("127.0.0.1", other_port), "accessdenied");
        for _ in 0..2 {
            assert_eq!(client.connect("localhost", other_port), "accessdenied");
            assert_eq!(client.connect("other.localhost", port), "accessdenied");
            assert_eq!(client.call("serve", &json!([])), "accessdenied accessdenied");
        }
        assert_eq!(client.connect("a\nb", port), "invalidargument");
        assert_eq!(client.connect("LocalHost", port), "ok");
        client.wait_log(&[
            line(&format!("127.0.0.1:{port}")),
            line(&format!("127.0.0.1:{other_port}")),
            line("other.localhost:PORT"),
            "listening on it is denied".to_owned(),
            "UDP is denied".to_owned(),
        ]);
    }
    let client = Client::start(WASI_2, "apart", "");
    assert_eq!(client.connect("127.0.0.1", other_port), "accessdenied");
    client.wait_log(&[format!(
        "write `sockets = [\"127.0.0.1:{other_port}\"]` under [handler.tcp-client]"
    )]);
    other.set_nonblocking(true).unwrap();
    assert!(other.accept().is_err(), "no denied connection has arrived");
}

#[test]
#[ignore = "needs redis"]
fn connections_are_limited_until_some_are_closed() {
    let server = redis(&[]);
    let port = server.port();
    for (variant, refusal) in [
        (WASI_2, "newsocketlimit"),
        (WASI_3, "other(some(\"too many open sockets\"))"),
    ] {
        let client = Client::start(variant, "together", &format!("sockets = [\"127.0.0.1:{port}\"]"));
        assert_eq!(client.call("connect", &json!(["127.0.0.1", port, 256])), "ok");
        assert_eq!(client.connect("127.0.0.1", port), refusal);
        client.wait_log(&["has its limit of 256 on this node".to_owned()]);
        client.call("close-all", &json!([]));
        assert_eq!(client.call("connect", &json!(["127.0.0.1", port, 256])), "ok");
    }
}

#[test]
#[ignore = "needs components"]
fn waiting_for_a_silent_server_ends_at_the_deadline() {
    for variant in VARIANTS {
        let (listener, port) = listen();
        let client = Client::start(variant, "together", &format!("sockets = [\"127.0.0.1:{port}\"]"));
        assert_eq!(client.connect("127.0.0.1", port), "ok");
        let (mut accepted, _) = listener.accept().unwrap();
        let reply = client
            .home
            .call_within(variant.1, "ask", &json!([["?"], 1]), Some(3_000));
        assert_eq!(reply.problem(504).code, "deadline");
        // The instance has sent its request, and the deadline closes its connection.
        accepted.set_read_timeout(Some(WATCHDOG)).unwrap();
        let mut received = String::new();
        accepted.read_to_string(&mut received).unwrap();
        assert_eq!(received, "?", "{variant:?}");
        assert_eq!(client.connect("127.0.0.1", port), "ok");
    }
}

#[test]
#[ignore = "needs components"]
fn exchanges_have_spans_and_their_waits_are_outgoing_time() {
    const DELAY: Duration = Duration::from_millis(50);
    let (listener, port) = listen();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        for _ in 0..2 {
            stream.read_exact(&mut [0; 4]).unwrap();
            std::thread::sleep(DELAY);
            stream.write_all(b"pong").unwrap();
        }
    });
    let client = Client::start(WASI_2, "together", &format!("sockets = [\"localhost:{port}\"]"));
    let spans = client.spans(&client.reply("connect", &json!(["localhost", port, 1])), 2);
    let connect = spans
        .iter()
        .find(|span| *span.name == format!("connect localhost:{port}"))
        .unwrap();
    let attributes = format!("{:?}", connect.attributes);
    for expected in [
        "(\"server.address\", Text(\"localhost\"))",
        &format!("(\"server.port\", Int({port}))"),
        "(\"network.transport\", Text(\"tcp\"))",
    ] {
        assert!(attributes.contains(expected), "{attributes}");
    }

    let spans = client.spans(&client.reply("ask", &json!([["ping", "ping"], 4])), 3);
    server.join().unwrap();
    let (exchanges, call): (Vec<_>, Vec<_>) =
        spans.iter().partition(|span| span.name.starts_with("exchange "));
    let Some(Stages::Callee(stages)) = &call[0].stages else {
        panic!("{call:?}");
    };
    for exchange in &exchanges {
        assert_eq!(
            (&exchange.status, exchange.parent_id),
            (&SpanStatus::Ok, Some(call[0].span_id))
        );
        assert!(exchange.duration_ns >= DELAY.as_nanos() as u64, "{exchange:?}");
    }
    let exchanged: u64 = exchanges.iter().map(|exchange| exchange.duration_ns).sum();
    assert!(
        exchanged <= call[0].duration_ns && stages.outgoing > 0,
        "{spans:?}"
    );
}
