//! Statuses and bodies of `/api/v1`, and the event stream.

use http::Method;
use serde_json::{Value, json};

use crate::support::{Events, Home, Req, Response};

/// Returns a problem's body without the parts that differ between runs.
fn stable_problem(home: &Home, response: &Response, status: u16) -> Value {
    response.problem(status);
    let text = response.text().replace(home.api.address(), "HOST");
    let port = home.api.address().rsplit(':').next().unwrap_or_default();
    serde_json::from_str(&text.replace(port, "PORT")).expect("a problem is JSON")
}

#[test]
fn problems_have_stable_bodies() {
    let home = Home::with(&["currency"]).start();
    let send = |request: Req| home.api.send(request);
    let put = || Req::new(Method::PUT, "/api/v1/placement");

    let response = send(Req::get("/api/v1/status").header("host", "cleave.example"));
    insta::assert_json_snapshot!("foreign_host", stable_problem(&home, &response, 421));
    let response = send(
        put()
            .header("origin", "http://shop.example")
            .json(&json!({"mode": "apart"})),
    );
    insta::assert_json_snapshot!("foreign_origin", stable_problem(&home, &response, 403));
    let response = send(put().body("text/plain", "{}"));
    insta::assert_json_snapshot!("content_type", stable_problem(&home, &response, 415));
    let response = send(Req::get("/api/v1/nothing"));
    insta::assert_json_snapshot!("unknown_path", stable_problem(&home, &response, 404));
    let response = send(Req::new(Method::DELETE, "/api/v1/placement"));
    insta::assert_json_snapshot!("other_method", stable_problem(&home, &response, 405));
    let response = send(put().body("application/json", "{\"mode\":"));
    insta::assert_json_snapshot!("broken_json", stable_problem(&home, &response, 400));
    let response = send(put().json(&json!({"mode": "groups", "groups": [["currency", "nobody"]]})));
    insta::assert_json_snapshot!("unknown_handler", stable_problem(&home, &response, 422));
    let amount = json!({"currency": "EUR", "units": 1, "nanos": "few"});
    let response = home.call("shop:currency/currency", "convert", &json!([amount, "USD"]));
    insta::assert_json_snapshot!("unfitting_json", stable_problem(&home, &response, 400));
    let response = send(Req::get("/api/v1/traces?limit=0"));
    insta::assert_json_snapshot!("bad_query", stable_problem(&home, &response, 400));
    let response = send(Req::get("/api/v1/edges/history?minutes=0"));
    insta::assert_json_snapshot!("bad_minutes", stable_problem(&home, &response, 400));
    let response = send(Req::get("/api/v1/map?width=9"));
    insta::assert_json_snapshot!("bad_width", stable_problem(&home, &response, 400));
    let response = send(Req::get("/api/v1/map"));
    insta::assert_json_snapshot!("missing_width", stable_problem(&home, &response, 400));
    let response = send(Req::get("/api/v1/queues/nobody.email/messages"));
    insta::assert_json_snapshot!("unknown_queue", stable_problem(&home, &response, 404));

    // A rejected request changes nothing.
    assert_eq!(home.placement().generation, 1);
    for path in ["/healthz", "/readyz"] {
        assert_eq!(send(Req::get(path)).status.as_u16(), 200, "{path}");
    }
}

#[test]
#[ignore = "needs components"]
fn event_stream_sends_snapshot_then_changes() {
    let mut home = Home::with(&["currency"]).start();
    let mut events = Events::open(&home.api);
    let mut missing = vec![
        "status",
        "handlers",
        "nodes",
        "placement",
        "queues",
        "edges",
        "faults",
    ];
    while !missing.is_empty() {
        let (name, _) = events.next().expect("the stream goes on");
        missing.retain(|kind| *kind != name);
    }
    let mut until = |name: &str, wanted: &dyn Fn(&Value) -> bool| {
        loop {
            let (kind, data) = events.next().expect("the stream goes on");
            if kind == name && wanted(&data) {
                return data;
            }
        }
    };
    home.install_component("hello", "examples/hello");
    until("handlers", &|handlers| {
        handlers.as_array().is_some_and(|list| list.len() == 2)
    });
    // The list also has handlers that are still being compiled.
    home.wait_serving("hello");
    home.place_apart();
    until("placement", &|placement| {
        placement["settled"] == json!(true) && placement["actual"]["mode"] == json!("apart")
    });
    let response: Value = home
        .call("example:hello/greeter", "greet", &json!(["Ada"]))
        .expect();
    let id = response["trace_id"].clone();
    until("traces", &|traces| {
        traces
            .as_array()
            .is_some_and(|list| list.iter().any(|trace| trace["trace_id"] == id))
    });

    // An open event stream does not prevent the home node from stopping.
    let (status, _) = home.interrupt();
    assert!(status.success(), "{status}");
    while events.next().is_some() {}
}
