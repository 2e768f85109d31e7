//! A stopped handler is called stopped for the clients of public functions and of WebSockets.

use cleave_grpc::Code;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::{ErrorCounts, Outcome};
use http::Method;
use serde_json::json;

use super::{run, views};
use crate::public_functions::grpc;
use crate::support::{Home, Req, wait_for};
use crate::websocket;

const RULES: &str = r#"
[public."shop:catalog/catalog"]
[public."hostile:guests/echo"]

[interface."hostile:guests/echo"]
handler = "echo"
"#;
const GET_PRODUCT: &str = "/~ingress/shop:catalog/catalog/get-product";
const ECHO_BOOL: &str = "/~ingress/hostile:guests/echo/echo-bool";
const LIST_PRODUCTS: &str = "/shop.catalog.v0_1.Catalog/ListProducts";

/// Waits for a trace of this name whose root has the outcome `stopped`.
fn wait_stopped_trace(home: &Home, name: &str) {
    let query = TraceQuery {
        q: Some("outcome = stopped".to_owned()),
        ..TraceQuery::default()
    };
    wait_for(&format!("the stopped trace `{name}`"), || {
        let traces = home.api.fetch(&endpoints::TRACES.query(&query)).items;
        let is_found = traces
            .iter()
            .any(|trace| trace.name == name && trace.outcome == Outcome::Stopped);
        is_found.then_some(()).ok_or_else(|| format!("{traces:?}"))
    });
}

#[test]
#[ignore = "needs components"]
fn requests_of_every_protocol_are_answered_counted_and_traced_as_stopped() {
    // `catalog` is the only exporter of its interface. `spare` must not take the place of `echo`.
    let home = Home::with(&["catalog"])
        .copies("guests/hostile-echo", &["echo", "spare"])
        .copies("guests/websocket-async", &["chat"])
        .more_rules(RULES)
        .start();
    let post = |path, args| home.ingress.send(Req::new(Method::POST, path).json(&args));
    let get_product = || post(GET_PRODUCT, json!({ "id": "storm-kettle" }));
    let echo = || post(ECHO_BOOL, json!({ "value": true }));
    for name in ["catalog", "echo", "chat"] {
        run(&home, &["handler", "stop", name]);
    }

    assert_eq!(get_product().problem(503).code, "stopped");
    assert_eq!(echo().problem(503).code, "stopped");

    let answer = grpc::Client::new(&home).send(LIST_PRODUCTS, &[], grpc::body(b""));
    let status = answer.expect_err("nothing runs");
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains("`catalog` is stopped"), "{status}");

    let refusal = websocket::Client::try_open(&home, "/~chat/", &[]).err();
    assert_eq!(refusal.map(|(status, _)| status), Some(503));

    for (callee, stopped) in [("catalog", 2), ("echo", 1), ("chat", 1)] {
        let edge = views::edge(&home, ("ingress", callee)).expect("the edge was called");
        assert_eq!(
            edge.errors_by_outcome,
            ErrorCounts::from([0, 0, stopped, 0]),
            "{callee}"
        );
    }
    for path in [GET_PRODUCT, ECHO_BOOL, LIST_PRODUCTS] {
        wait_stopped_trace(&home, &format!("POST {path}"));
    }
    wait_stopped_trace(&home, "GET /~chat/");

    wait_for("the request on the map", || {
        get_product();
        let errors = home.api.fetch(&endpoints::STATUS).recent_errors;
        assert_eq!(errors.stopped, errors.total(), "{errors}");
        (errors.stopped > 0)
            .then_some(())
            .ok_or_else(|| errors.to_string())
    });

    run(&home, &["handler", "start", "echo"]);
    wait_for("an answer of the started handler", || {
        let response = echo();
        response
            .status
            .is_success()
            .then_some(())
            .ok_or_else(|| response.text())
    });
}

#[test]
#[ignore = "needs components"]
fn websocket_message_that_waits_in_vain_is_traced_as_stopped() {
    let home = Home::with(&[])
        .copies("guests/websocket-async", &["chat"])
        .more_rules("[ingress]\ntimeout = \"1s\"")
        .start();
    // On a busy machine, the opening can exceed the timeout too.
    let (mut client, _) = wait_for("a connection", || {
        websocket::Client::try_open(&home, "/~chat/", &[]).map_err(|(_, body)| body)
    });

    run(&home, &["handler", "stop", "chat"]);
    client.send("hello");

    let (_, reason) = client.end();
    assert!(reason.starts_with("`chat` is stopped"), "{reason}");
    wait_stopped_trace(&home, "WebSocket message");
    wait_stopped_trace(&home, "WebSocket close");
}
