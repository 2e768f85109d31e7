//! HTTP requests between handlers, to `http://NAME.cleave.internal/`.

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::span::Stages;
use cleave_protocol::{Span, SpanKind, Transport};
use http::Method;
use serde_json::json;

use crate::support::{Home, Req, Response, cleave, wait_for};

const FAILED: u16 = 599;

/// Starts `api`, `notes` and `users`, which make the calls that a path describes, and two handlers that echo.
fn start(rules: &str) -> Home {
    Home::with(&["guests/http-echo", "guests/http-async", "examples/hello"])
        .copies("guests/call-graph", &["api", "notes", "users"])
        .more_rules(rules)
        .start()
}

fn forward(home: &Home, from: &str, url: &str) -> Response {
    let url = url.replacen("://", "/", 1);
    home.ingress.send(Req::get(&format!("/~{from}/forward/{url}")))
}

fn assert_fails(response: &Response, error: &str) {
    let text = response.text();
    assert!(
        response.status.as_u16() == FAILED && text.contains(error),
        "{}: {text}",
        response.status
    );
}

/// Returns the spans of a response's trace, once it has so many.
fn spans(home: &Home, response: &Response, count: usize) -> Vec<Span> {
    let path = format!("/api/v1/traces/{}", response.header("x-trace-id"));
    wait_for("the spans of the request", || {
        let found = home.api.send(Req::get(&path));
        let rows = found
            .status
            .is_success()
            .then(|| found.expect::<TraceDetail>().spans);
        let spans: Vec<Span> = rows.into_iter().flatten().map(|row| row.span).collect();
        if spans.len() == count { Ok(spans) } else { Err(format!("{spans:?}")) }
    })
}

fn span_of<'s>(spans: &'s [Span], handler: &str, kind: SpanKind) -> &'s Span {
    let found = spans
        .iter()
        .find(|span| span.handler.as_str() == handler && span.kind == kind);
    found.unwrap_or_else(|| panic!("no {kind:?} span of {handler}: {spans:?}"))
}

#[test]
#[ignore = "needs components"]
fn requests_are_calls_in_every_placement() {
    let home = start("");
    for (round, (mode, transport)) in [("together", Transport::Direct), ("apart", Transport::Quic)]
        .into_iter()
        .enumerate()
    {
        home.place(&json!({ "mode": mode }));
        let response = home.ingress.send(Req::get("/~api/http.notes(sleep.50())"));
        assert_eq!(response.text(), "ok", "{mode}");
        let spans = spans(&home, &response, 5);
        let call = span_of(&spans, "api", SpanKind::Client);
        assert_eq!(call.transport, Some(transport));
        let served = span_of(&spans, "notes", SpanKind::Server);
        assert_eq!(
            (served.parent_id, &*served.name),
            (Some(call.span_id), "GET /sleep.50()")
        );
        let Some(Stages::Caller(outer)) = span_of(&spans, "ingress", SpanKind::Client).stages else {
            panic!("{spans:?}");
        };
        assert!(
            outer.callee.outgoing >= 50_000_000,
            "waiting is not running: {outer:?}"
        );
        wait_for("the edge to be counted", || {
            let edges: Vec<Edge> = home.api.list("/api/v1/edges");
            let edge = edges.iter().find(|edge| edge.caller.as_str() == "api");
            let found = edge.map(|edge| (edge.callee.as_str(), edge.calls, edge.transport));
            if found == Some(("notes", round as u64 + 1, transport)) {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
        assert_bodies_pass(&home, mode);
        assert_failures_are_errors(&home);
        // A handler can send a request to itself.
        assert_eq!(home.ingress.send(Req::get("/~users/http.users()")).text(), "ok");
    }
}

fn assert_bodies_pass(home: &Home, mode: &str) {
    let post = |path: &str, body: &[u8]| {
        let request = Req::new(Method::POST, path).body("application/octet-stream", body.to_vec());
        home.ingress.send(request)
    };
    // Empty, sent with the head, and larger than the arguments of a call can be.
    for length in [0, 1_000, 17 << 20] {
        let body: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
        let counted = post("/~notes/forward/http/http-echo.cleave.internal/length", &body);
        assert_eq!(counted.text(), length.to_string(), "{mode}");
        // With async functions, both directions stream at the same time.
        let echoed = post("/~http-async/forward", &body);
        assert!(
            echoed.body == body,
            "{mode}: {} of {length} bytes",
            echoed.body.len()
        );
    }
    let download = forward(home, "notes", "http://users.cleave.internal/bytes/1000000");
    assert_eq!(download.body.len(), 1_000_000, "{mode}");
    for status in [204, 404, 500] {
        let response = forward(
            home,
            "notes",
            &format!("http://http-echo.cleave.internal/status/{status}"),
        );
        assert_eq!(response.status.as_u16(), status, "{mode}");
    }
}

fn assert_failures_are_errors(home: &Home) {
    for (url, error) in [
        ("http://nobody.cleave.internal/", "DestinationNotFound"),
        ("http://hello.cleave.internal/", "DestinationNotFound"),
        ("http://queue.cleave.internal/", "HttpRequestDenied"),
        ("http://users.cleave.internal/trap()", "InternalError"),
    ] {
        assert_fails(&forward(home, "notes", url), error);
    }
    home.wait_logged("handler `nobody` is not running");
}

#[test]
#[ignore = "needs components"]
fn requests_of_spin_reach_a_private_handler_as_edges() {
    let home = start("[ingress]\nroutes = { '/echo' = 'http-echo' }\n[handler.http-echo]\nprivate = true\n");
    assert_eq!(home.ingress.send(Req::get("/~http-echo/status/204")).status, 404);
    assert_eq!(home.ingress.send(Req::get("/echo/status/204")).status, 204);

    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        for url in [
            "http://http-echo.spin.internal/status/204",
            "https://http-echo.spin.internal/status/204",
            "http://self.alt/echo/status/204",
            "http:///echo/status/204",
        ] {
            let response = forward(&home, "notes", url);
            assert_eq!(response.status, 204, "{mode}, {url}: {}", response.text());
            let spans = spans(&home, &response, 5);
            let served = span_of(&spans, "http-echo", SpanKind::Server);
            assert_eq!(
                served.parent_id,
                Some(span_of(&spans, "notes", SpanKind::Client).span_id)
            );
        }
    }
}

/// The guest ends while the host still passes the body on, so the next request can get the id of its task.
#[test]
#[ignore = "needs components"]
fn shared_instance_forwards_concurrent_requests() {
    let home = Home::with(&["guests/http-echo", "guests/http-async"]).start();
    std::thread::scope(|scope| {
        for client in 0..8 {
            let ingress = &home.ingress;
            scope.spawn(move || {
                let body = vec![client; 200_000];
                for _ in 0..10 {
                    let request = Req::new(Method::POST, "/~http-async/forward");
                    let echoed = ingress.send(request.body("application/octet-stream", body.clone()));
                    assert!(echoed.body == body, "{}", echoed.status);
                }
            });
        }
    });
}

#[test]
#[ignore = "needs components"]
fn grants_timeouts_and_faults_apply() {
    let rules = r#"
        [handler.api]
        interfaces = ["test:graph/work", "test:graph/jobs"]
        [handler.notes]
        interfaces = ["test:graph/work", "test:graph/jobs", "cleave:http/exchange"]
        [edge."users -> cleave:http/exchange"]
        timeout = "200ms"
    "#;
    let home = start(rules);
    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        assert_fails(
            &forward(&home, "api", "http://users.cleave.internal/"),
            "HttpRequestDenied",
        );
        assert_eq!(
            forward(&home, "notes", "http://users.cleave.internal/").text(),
            "ok"
        );
        let slow = forward(&home, "users", "http://api.cleave.internal/sleep.5000()");
        assert_fails(&slow, "HttpResponseTimeout");
    }
    home.wait_logged(
        "`interfaces` under [handler.api] in cleave.toml does not have \"cleave:http/exchange\"",
    );
    cleave(&[
        "fault",
        "set",
        "users",
        "--errors",
        "100%",
        "--server",
        &home.url(),
    ])
    .ok();
    assert_eq!(
        forward(&home, "notes", "http://users.cleave.internal/")
            .status
            .as_u16(),
        FAILED
    );
}

#[test]
#[ignore = "needs components"]
fn delay_of_an_edge_is_travel_and_its_handshake_is_a_step_of_its_own() {
    const DELAY_NS: u64 = 100_000_000;
    let home = start("");
    let delay = json!({ "delay": "100ms" });
    let edges = json!({ "api -> cleave:http/exchange": delay, "api -> test:graph/work": delay });
    home.place(&json!({ "mode": "groups", "groups": [["notes", "users"]], "edges": edges }));
    // A rule applies to every callee, not only to the first provider of an interface.
    for (plan, is_first) in [
        ("http.users()", true),
        ("http.notes()", false),
        ("call.users()", true),
    ] {
        let response = home.ingress.send(Req::get(&format!("/~api/{plan}")));
        let spans = spans(&home, &response, 5);
        let call = span_of(&spans, "api", SpanKind::Client);
        let Some(Stages::Caller(stages)) = call.stages else {
            panic!("{call:?}");
        };
        // The delay can begin before the sender has noted the end of its write.
        assert!(stages.send + stages.travel >= 2 * DELAY_NS, "{plan}: {stages:?}");
        assert!(stages.travel > stages.send, "{plan}: {stages:?}");
        assert_eq!(call.connect_ns() >= 2 * DELAY_NS, is_first, "{plan}: {call:?}");
        let sum = stages.lift + stages.send + stages.travel + stages.callee.total + stages.lower;
        assert!(
            sum + call.connect_ns() <= call.duration_ns,
            "{plan}: counted twice: {call:?}"
        );
    }
}
