//! Tests of both listeners over HTTP, with a fake home node.

use std::sync::atomic::Ordering;

use cleave_call::telemetry::fields;
use cleave_protocol::InterfaceName;
use cleave_protocol::api::StoreFault;
use cleave_protocol::api::queues::SEND_MAX;
use cleave_protocol::span::Value;
use cleave_protocol::{QueueName, SpanStatus, TraceId};
use cleave_queue_engines::{NewMessage, QueueOptions};
use http::Request;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;

use super::test_harness::{BODY_BYTES_MAX, Harness, INTERFACE, TestResponse, WATCHDOG, name, request};
use super::*;

fn trace_id(headers: &http::HeaderMap) -> TraceId {
    headers["x-trace-id"].to_str().unwrap().parse().unwrap()
}

/// Checks that all partial views of a trace are consistent.
async fn check_trace_views_agree(harness: &Harness, id: TraceId) {
    let rows = harness
        .get(&format!("/api/v1/traces/{id}/rows?head=true"))
        .await
        .json();
    let first = &rows["rows"][0];
    assert_eq!(rows["total"], rows["head"]["rows"], "{rows:#}");
    assert_eq!(
        rows["words"][first["handler"].as_u64().unwrap() as usize],
        "ingress"
    );
    let overview = harness
        .get(&format!("/api/v1/traces/{id}/overview?columns=16"))
        .await
        .json();
    assert_eq!(overview["levels"][0][0]["len"], 16, "{overview:#}");
    let span = first["key"].as_str().unwrap();
    let call = harness
        .get(&format!("/api/v1/traces/{id}/spans/{span}"))
        .await
        .json();
    assert_eq!(call["own"]["span"]["span_id"], *span, "{call:#}");
    let path = harness.get(&format!("/api/v1/traces/{id}/path")).await.json();
    assert_eq!(path["legs"][0]["trace_id"], id.to_string());
    assert_eq!(path["legs"][0]["is_critical"], true);
    let diff = harness.get(&format!("/api/v1/diff?a={id}&b={id}")).await.json();
    assert_eq!(
        (&diff["a"], &diff["whole"]["by_ns"]),
        (&diff["b"], &serde_json::json!(0))
    );
}

#[tokio::test]
async fn request_becomes_call_and_trace() {
    let harness = Harness::open().await;
    let response = harness
        .send(request(
            "POST",
            &format!("{}/cart?x=1", harness.ingress),
            &[],
            "four",
        ))
        .await;
    assert_eq!(
        (response.status.as_u16(), response.text()),
        (200, "POST /cart?x=1 4")
    );
    let id = trace_id(&response.headers);
    harness.context.traces.flush().await.unwrap();
    let detail = harness.context.traces.get(id).await.unwrap().unwrap();
    check_trace_views_agree(&harness, id).await;
    assert_eq!(detail.summary.name, "POST /cart");
    assert_eq!((detail.spans.len(), detail.orphans), (2, 0));
    let root = &detail.spans[0].span;
    let call = &detail.spans[1].span;
    assert_eq!(call.parent_id, Some(root.span_id));
    assert!(call.duration_ns <= root.duration_ns);
    let status = root
        .attributes
        .iter()
        .find(|(key, _)| **key == *fields::HTTP_RESPONSE_STATUS_CODE);
    assert_eq!(status.unwrap().1, Value::Int(200));
    let edge = &harness.context.edges.snapshot()[0];
    assert_eq!((edge.caller.clone(), edge.calls), (HandlerName::ingress(), 1));
}

#[tokio::test]
async fn span_fails_with_a_server_error_of_its_handler() {
    let harness = Harness::open().await;
    for (status, has_failed) in [(200, false), (404, false), (502, true)] {
        let address = format!("{}/status/{status}", harness.ingress);
        let response = harness.send(request("GET", &address, &[], "")).await;
        assert_eq!(response.status.as_u16(), status);
        harness.context.traces.flush().await.unwrap();
        let detail = harness.context.traces.get(trace_id(&response.headers)).await;
        let root = detail.unwrap().unwrap().spans.swap_remove(0).span;
        assert_eq!(
            matches!(root.status, SpanStatus::Failed { .. }),
            has_failed,
            "{status}"
        );
    }
}

#[tokio::test]
async fn continues_incoming_trace_context() {
    let harness = Harness::open().await;
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let inbound = format!("00-{trace}-00f067aa0ba902b7-01");
    let address = format!("{}/~till/x", harness.ingress);
    let send = || harness.send(request("GET", &address, &[("traceparent", inbound.as_str())], ""));
    let response = send().await;
    assert_eq!(response.text(), "GET /x 0");
    assert_eq!(response.headers["x-trace-id"], trace);
    // A client cannot write in the transaction of an attempt.
    let transactions = harness.context.queues.transactions();
    let _attempt = transactions.begin(trace.parse().unwrap(), None);
    assert_ne!(send().await.headers["x-trace-id"], trace);
}

#[tokio::test]
async fn link_to_a_trace_identifies_the_node() {
    let harness = Harness::open().await;
    let address = format!("{}/~ingress/traces/{}", harness.ingress, TraceId(1));
    let response = harness.send(request("GET", &address, &[], "")).await;
    let page = response.headers["location"].to_str().unwrap();
    assert!(page.ends_with(&format!("/traces/{}", TraceId(1))), "{page}");
    let status = harness.get("/api/v1/status").await.json();
    let start_id = response.headers[cleave_protocol::api::START_ID_HEADER]
        .to_str()
        .unwrap();
    assert_eq!(start_id, status["start_id"]);
}

#[tokio::test]
async fn errors_are_html_or_problem_json() {
    let harness = Harness::open().await;
    for (path, status) in [
        ("/fail/4", 502),
        ("/fail/5", 504),
        ("/fail/7", 503),
        ("/~nobody/", 404),
        ("/~state/", 404),
    ] {
        let address = format!("{}{path}", harness.ingress);
        let page = harness
            .send(request("GET", &address, &[("accept", "text/html")], ""))
            .await;
        assert_eq!(page.status.as_u16(), status, "{path}");
        assert!(
            page.headers[CONTENT_TYPE]
                .to_str()
                .unwrap()
                .starts_with("text/html")
        );
        assert!(
            page.text().contains(&trace_id(&page.headers).to_string()),
            "{}",
            page.text()
        );
        assert!(!page.text().contains("<failed>"), "{}", page.text());
        assert_eq!(page.headers.contains_key(RETRY_AFTER), status == 503, "{path}");
        let problem = harness
            .send(request("GET", &address, &[("accept", "application/json")], ""))
            .await;
        assert_eq!(problem.headers[CONTENT_TYPE], "application/problem+json");
        assert_eq!(problem.json()["status"], status);
        assert_eq!(problem.json()["trace_id"], trace_id(&problem.headers).to_string());
    }
}

#[tokio::test]
async fn rejects_oversized_body() {
    let harness = Harness::open().await;
    let address = format!("{}/", harness.ingress);
    let largest = vec![0; BODY_BYTES_MAX as usize];
    assert_eq!(
        harness
            .send(request("POST", &address, &[], largest.clone()))
            .await
            .status
            .as_u16(),
        200
    );
    let larger = [largest, vec![0]].concat();
    assert_eq!(
        harness
            .send(request("POST", &address, &[], larger))
            .await
            .status
            .as_u16(),
        413
    );
}

/// Requests that lead to a problem document, with its status and code.
const PROBLEMS: &[(&str, &str, u16, &str)] = &[
    ("GET", "/api/v1/nothing", 404, "not-found"),
    ("GET", "/api/v2/handlers", 404, "not-found"),
    ("GET", "/api", 404, "not-found"),
    ("PUT", "/api/v1/status", 405, "method-not-allowed"),
    ("POST", "/traces", 405, "method-not-allowed"),
    ("GET", "/api/v1/traces/xyz", 400, "invalid"),
    ("GET", "/api/v1/traces?limit=0", 400, "invalid"),
    ("GET", "/api/v1/traces?colour=red", 400, "invalid"),
    (
        "GET",
        "/api/v1/traces/4bf92f3577b34da6a3ce929d0e0e4736",
        404,
        "not-found",
    ),
    ("GET", "/api/v1/traces/xyz/rows", 400, "invalid"),
    (
        "GET",
        "/api/v1/traces/4bf92f3577b34da6a3ce929d0e0e4736/rows",
        404,
        "not-found",
    ),
    (
        "GET",
        "/api/v1/traces/4bf92f3577b34da6a3ce929d0e0e4736/overview",
        404,
        "not-found",
    ),
    (
        "GET",
        "/api/v1/traces/4bf92f3577b34da6a3ce929d0e0e4736/rows?count=501",
        400,
        "invalid",
    ),
    (
        "GET",
        "/api/v1/traces/4bf92f3577b34da6a3ce929d0e0e4736/spans/0",
        400,
        "invalid",
    ),
    ("GET", "/api/v1/diff?a=x", 400, "invalid"),
    ("GET", "/api/v1/diff?a=min_ms%3D5&b=colour%3Dred", 400, "invalid"),
    ("GET", "/api/v1/handlers/nobody", 404, "not-found"),
    ("GET", "/api/v1/queues/no.queue/messages", 404, "not-found"),
    ("GET", "/api/v1/queues/no.queue", 404, "not-found"),
    ("GET", "/api/v1/queues/no.queue/messages/1", 404, "not-found"),
    ("GET", "/api/v1/queues/no.queue/messages/first", 400, "invalid"),
    ("POST", "/api/v1/queues/no.queue/messages", 400, "invalid"),
    ("PUT", "/api/v1/queues/no.queue/paused", 400, "invalid"),
    (
        "POST",
        "/api/v1/queues/no.queue/messages/delete",
        404,
        "not-found",
    ),
    ("POST", "/api/v1/queues/no.queue/consumers", 404, "not-found"),
    ("DELETE", "/api/v1/queues/no.queue/consumers/1", 404, "not-found"),
    ("PUT", "/api/v1/handlers/till", 415, "unsupported-media-type"),
    ("DELETE", "/api/v1/handlers/nobody", 404, "not-found"),
];

#[tokio::test]
async fn ui_port_answers_bad_requests_with_problems() {
    let harness = Harness::open().await;
    let address = format!("{}/api/v1/status", harness.ui);
    let foreign = harness
        .send(request("GET", &address, &[("host", "evil.example")], ""))
        .await;
    assert_eq!(
        (foreign.status.as_u16(), foreign.json()["code"].as_str()),
        (421, Some("host-not-allowed"))
    );
    assert_eq!(foreign.headers["x-content-type-options"], "nosniff");
    for (method, path, status, code) in PROBLEMS {
        let response = harness.json(method, path, "").await;
        let problem = response.json();
        assert_eq!(
            (response.status.as_u16(), problem["code"].as_str()),
            (*status, Some(*code)),
            "{method} {path}"
        );
        assert_eq!(
            response.headers[CONTENT_TYPE], "application/problem+json",
            "{method} {path}"
        );
    }
    assert!(
        harness.get("/traces").await.headers[CONTENT_TYPE]
            .to_str()
            .unwrap()
            .starts_with("text/html")
    );
}

#[tokio::test]
async fn faulty_database_makes_the_node_unready_and_a_missing_server_does_not() {
    let harness = Harness::open().await;
    assert_eq!(harness.get("/healthz").await.text(), "ok\n");
    assert_eq!(harness.get("/readyz").await.text(), "ready\n");
    let server = StoreFault {
        store: "queue (Redis at queues.example)".into(),
        reason: "connection refused".into(),
        is_server: true,
        location: None,
    };
    *harness.home.store_faults.lock() = vec![server.clone()];
    let degraded = harness.get("/readyz").await;
    assert_eq!(degraded.status.as_u16(), 200);
    assert_eq!(
        degraded.text(),
        "ready\ndegraded: queue (Redis at queues.example): connection refused\n"
    );
    let database = StoreFault {
        store: "queue".into(),
        reason: "the disk is full".into(),
        ..StoreFault::default()
    };
    *harness.home.store_faults.lock() = vec![database, server];
    let unready = harness.get("/readyz").await;
    assert_eq!(unready.status.as_u16(), 503);
    let detail = unready.json()["detail"].as_str().unwrap().to_owned();
    assert!(
        detail.contains("queue.db") && detail.contains("the disk is full"),
        "{detail}"
    );
    let status = harness.get("/api/v1/status").await.json();
    assert_eq!(status["store_faults"][0]["store"], "queue");
    harness.home.store_faults.lock().clear();
    assert_eq!(harness.get("/readyz").await.text(), "ready\n");
}

#[tokio::test]
async fn lists_are_paginated() {
    let harness = Harness::open().await;
    for (path, count) in [
        ("handlers", 1),
        ("nodes", 1),
        ("edges", 0),
        ("queues", 0),
        ("traces", 0),
    ] {
        let response = harness.get(&format!("/api/v1/{path}")).await;
        assert_eq!(
            response.json()["items"].as_array().map(Vec::len),
            Some(count),
            "{path}"
        );
        assert_eq!(response.headers["cache-control"], "no-store", "{path}");
    }
    assert_eq!(
        harness.get("/api/v1/handlers/till").await.json()["wit"],
        "world till {}"
    );
}

#[tokio::test]
async fn rejects_invalid_component_with_reason() {
    let harness = Harness::open().await;
    let address = format!("{}/api/v1/handlers/text", harness.ui);
    let wasm = [("content-type", "application/wasm")];
    let response = harness.send(request("PUT", &address, &wasm, "hello")).await;
    assert_eq!(
        (response.status.as_u16(), response.json()["code"].as_str()),
        (422, Some("handler-rejected"))
    );
    assert!(
        response.json()["detail"]
            .as_str()
            .unwrap()
            .contains("not WebAssembly; build")
    );
    assert_eq!(
        harness
            .json("DELETE", "/api/v1/handlers/till", "")
            .await
            .status
            .as_u16(),
        204
    );
}

#[tokio::test]
async fn manual_calls_choose_their_trace_but_not_that_of_an_attempt() {
    let harness = Harness::open().await;
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let body = format!(r#"{{"args": [5, "x"], "trace_id": "{trace}"}}"#);
    let call = || harness.json("POST", "/api/v1/call/till/add", &body);
    assert_eq!(call().await.json()["trace_id"], trace);
    let transactions = harness.context.queues.transactions();
    let _attempt = transactions.begin(trace.parse().unwrap(), None);
    let response = call().await;
    assert_eq!(response.status.as_u16(), 200);
    assert_ne!(response.json()["trace_id"], trace);
}

#[tokio::test]
async fn manual_call_says_that_its_handler_is_still_loading() {
    let harness = Harness::open().await;
    harness.home.is_loading.store(true, Ordering::SeqCst);
    for callee in ["large", "large@shop:till%2Ftill"] {
        let response = harness
            .json("POST", &format!("/api/v1/call/{callee}/add"), "{}")
            .await;
        assert!(
            response.text().contains("`large` is still loading"),
            "{}",
            response.text()
        );
    }
}

#[tokio::test]
async fn manual_calls_are_always_traced() {
    let harness = Harness::open().await;
    for path in [
        "shop:till/till/add",
        "till@shop:till/till@0.1.0/add",
        "shop%3Atill%2Ftill/add",
        "till%40shop:till%2Ftill@0.1.0/%61dd",
        "till/add",
    ] {
        let response = harness
            .json("POST", &format!("/api/v1/call/{path}"), r#"{"args": [5, "x"]}"#)
            .await;
        assert_eq!(
            (response.status.as_u16(), &response.json()["result"]),
            (200, &serde_json::json!(7)),
            "{path}"
        );
        let id = response.json()["trace_id"].as_str().unwrap().parse().unwrap();
        harness.context.traces.flush().await.unwrap();
        let detail = harness.context.traces.get(id).await.unwrap().unwrap();
        assert_eq!(detail.summary.name, "call shop:till/till.add");
        assert_eq!((detail.spans.len(), detail.orphans), (2, 0));
    }
}

/// Path, body, status, pointer and part of the detail of calls with invalid input.
const INVALID_CALLS: [(&str, &str, u16, Option<&str>, &str); 15] = [
    (
        "shop:till/till/add",
        r#"{"args": ["five", "x"]}"#,
        400,
        Some("/args/0"),
        "u32",
    ),
    (
        "shop:till/till/add",
        r#"{"args": {"amount": 1}}"#,
        400,
        Some("/args"),
        "note",
    ),
    (
        "shop:till/till/add",
        r#"{"args": [1, "x"], "timeout_ms": 0}"#,
        400,
        Some("/timeout_ms"),
        "300000",
    ),
    (
        "shop:till/till/add",
        r#"{"arguments": []}"#,
        400,
        Some("/arguments"),
        "`args`",
    ),
    (
        "shop:till/till/add",
        r#"{"args": {"amount": 1, "nota": "x"}}"#,
        400,
        Some("/args/nota"),
        "did you mean `note`?",
    ),
    (
        "shop:till%2Ftill/add",
        r#"{"args": ["five", "x"]}"#,
        400,
        Some("/args/0"),
        "u32",
    ),
    (
        "shop:till%2Ftill%2Fadd",
        "{}",
        404,
        None,
        "not a path of this API",
    ),
    ("shop:till/%ff/add", "{}", 400, None, "UTF-8"),
    ("shop:till/till/add", "{", 400, None, "line 1"),
    ("shop:till/till/ad", "{}", 404, None, "did you mean `add`?"),
    (
        "shop:til/till/add",
        "{}",
        404,
        None,
        "did you mean `shop:till/till`?",
    ),
    ("other@shop:till/till/add", "{}", 404, None, "no handler `other`"),
    ("Shop/till/add", "{}", 400, None, "interface name"),
    ("till/ad", "{}", 404, None, "did you mean `add`?"),
    ("shop/add", "{}", 404, None, "no handler `shop`"),
];

#[tokio::test]
async fn json_errors_have_a_pointer() {
    let harness = Harness::open().await;
    for (path, body, status, pointer, hint) in INVALID_CALLS {
        let response = harness.json("POST", &format!("/api/v1/call/{path}"), body).await;
        let problem = response.json();
        assert_eq!(response.status.as_u16(), status, "{path} {body}: {problem}");
        assert_eq!(problem["pointer"].as_str(), pointer, "{path} {body}: {problem}");
        assert!(
            problem["detail"].as_str().unwrap().contains(hint),
            "{path} {body}: {problem}"
        );
    }
}

#[tokio::test]
async fn node_without_a_cluster_names_the_remedy() {
    let harness = Harness::open().await;
    let machines = harness.get("/api/v1/machines").await.json();
    assert_eq!(machines["items"], serde_json::json!([]));
    for (method, path, body) in [
        ("POST", "machine-tokens", ""),
        ("DELETE", "machines/b", ""),
        ("PUT", "machines/b/draining", r#"{"draining": true}"#),
    ] {
        let response = harness.json(method, &format!("/api/v1/{path}"), body).await;
        assert_eq!(response.status.as_u16(), 409, "{}", response.text());
        assert!(
            response.text().contains("cleave up --listen"),
            "{}",
            response.text()
        );
    }
}

#[tokio::test]
async fn accepts_or_rejects_placements() {
    let harness = Harness::open().await;
    let accepted = harness
        .json("PUT", "/api/v1/placement", r#"{"mode": "apart"}"#)
        .await;
    assert_eq!(
        (accepted.status.as_u16(), &accepted.json()["generation"]),
        (202, &serde_json::json!(2))
    );
    let status = harness.get("/api/v1/placement").await.json();
    assert_eq!(
        (status["desired"]["mode"].as_str(), status["settled"].as_bool()),
        (Some("apart"), Some(false))
    );
    let groups = r#"{"mode": "groups", "groups": [["nobody"]]}"#;
    let refused = harness.json("PUT", "/api/v1/placement", groups).await;
    assert_eq!(
        (refused.status.as_u16(), refused.json()["code"].as_str()),
        (422, Some("placement-refused"))
    );
    for (body, pointer, says) in [
        (r#"{"mode": "scattered"}"#, Some("/mode"), "scattered"),
        (
            r#"{"mode": "groups", "groups": [["till", "No Name"]]}"#,
            Some("/groups/0/1"),
            "No Name",
        ),
        (r#"{"mode": "together", "group": []}"#, Some("/group"), "`groups`"),
        (r#"{"groups": []}"#, Some(""), "missing field `mode`"),
        (r#"{"mode": "together"} x"#, None, "line 1 column"),
        (r#"{"mode": "#, None, "line 1 column"),
    ] {
        let response = harness.json("PUT", "/api/v1/placement", body).await;
        let problem = response.json();
        assert_eq!(response.status.as_u16(), 400, "{body}: {problem}");
        assert_eq!(problem["pointer"].as_str(), pointer, "{body}: {problem}");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.contains(says), "{body}: {problem}");
        assert_eq!(detail.contains("line"), pointer.is_none(), "{body}: {problem}");
    }
}

#[tokio::test]
async fn scales_and_drains_by_placement() {
    let harness = Harness::open().await;
    let check = |response: &TestResponse, status: u16, says: &str| {
        let problem = response.json();
        assert_eq!(response.status.as_u16(), status, "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains(says), "{problem}");
    };
    let scaled = harness
        .json("PATCH", "/api/v1/placement", r#"{"replicas": {"nobody": 2}}"#)
        .await;
    check(&scaled, 422, "no handler is called `nobody`");
    let scaled = harness
        .json("PATCH", "/api/v1/placement", r#"{"replicas": {"till": -1}}"#)
        .await;
    check(&scaled, 400, "-1");
    let scaled = harness
        .json("PATCH", "/api/v1/placement", r#"{"mode": "apart"}"#)
        .await;
    check(&scaled, 400, "`replicas`");
    let put = r#"{"mode": "apart", "replicas": {"till": 17}}"#;
    check(
        &harness.json("PUT", "/api/v1/placement", put).await,
        422,
        "write 1 to 16",
    );
    // A placement without replicas keeps those of the previous one.
    for body in [
        r#"{"mode": "apart", "replicas": {"till": 3, "cart": 1}}"#,
        r#"{"mode": "together"}"#,
    ] {
        assert_eq!(
            harness
                .json("PUT", "/api/v1/placement", body)
                .await
                .status
                .as_u16(),
            202
        );
        let status = harness.get("/api/v1/placement").await.json();
        assert_eq!(
            status["desired"]["replicas"],
            serde_json::json!({"till": 3}),
            "{body}"
        );
    }
    check(
        &harness.json("POST", "/api/v1/nodes/till/drain", "{}").await,
        404,
        "no node is called `till`",
    );
    check(
        &harness.json("POST", "/api/v1/nodes/home/drain", "{}").await,
        422,
        "Ctrl-C",
    );
}

#[tokio::test]
async fn shows_queue_messages_with_arguments() {
    let harness = Harness::open().await;
    let queue = QueueName::parse("cart.till").unwrap();
    let known = harness
        .context
        .home
        .function(None, &InterfaceName::parse(INTERFACE).unwrap(), "add")
        .unwrap();
    let args = cleave_call::json::encode_arguments(&known.ty, &serde_json::json!([5, "x"])).unwrap();
    for _ in 0..3 {
        let message = NewMessage {
            handler: Some(name("till")),
            function: Some((*known.path).clone()),
            ..NewMessage::plain(
                queue.clone(),
                name("cart"),
                args.clone(),
                &QueueOptions::default(),
            )
        };
        harness.context.queues.enqueue(message).await.unwrap();
    }
    let path = "/api/v1/queues/cart.till/messages?state=ready&limit=2";
    let page = harness.get(path).await.json();
    assert_eq!(page["items"].as_array().map(Vec::len), Some(2));
    assert_eq!(
        page["items"][0]["arguments"],
        serde_json::json!({"amount": 5, "note": "x"})
    );
    let next = page["next"].as_str().unwrap();
    let rest = harness.get(&format!("{path}&before={next}")).await.json();
    assert_eq!(
        (rest["items"].as_array().map(Vec::len), rest["next"].as_str()),
        (Some(1), None)
    );
    assert_eq!(
        harness
            .get("/api/v1/queues/cart.till/messages?limit=1000")
            .await
            .status
            .as_u16(),
        400
    );
    let retried = harness
        .json(
            "POST",
            "/api/v1/queues/cart.till/messages/retry",
            r#"{"all": true}"#,
        )
        .await;
    assert_eq!(
        (retried.status.as_u16(), &retried.json()["retried"]),
        (200, &serde_json::json!(0))
    );
}

#[tokio::test]
async fn sends_lists_of_messages() {
    let harness = Harness::open().await;
    let path = "/api/v1/queues/mail/messages";
    let list = r#"[{"text": "1", "order_key": "a"}, {"order_key": "a"}, {"text": "2"}, {"text": "3", "order_key": "a"}]"#;
    let response = harness.json("POST", path, list).await;
    assert_eq!(response.status.as_u16(), 200);
    let results = response.json();
    let codes: Vec<_> = (0..4_usize)
        .map(|index| results[index]["error"]["code"].as_str())
        .collect();
    assert_eq!(codes, [None, Some("invalid"), None, Some("not-sent")]);
    assert!(
        results[0]["id"].is_i64() && results[2]["id"].is_i64(),
        "{results}"
    );
    let sent = harness.get(path).await.json();
    assert_eq!(sent["items"].as_array().map(Vec::len), Some(2));

    let misspelt = harness
        .json("POST", path, r#"[{"text": "1"}, {"txt": "2"}]"#)
        .await;
    assert_eq!(
        (misspelt.status.as_u16(), misspelt.json()["pointer"].as_str()),
        (400, Some("/1/txt"))
    );
    let too_long = format!("[{}]", vec![r#"{"text": ""}"#; SEND_MAX + 1].join(","));
    assert_eq!(harness.json("POST", path, &too_long).await.status.as_u16(), 400);
}

/// Reads a stream until its text contains all parts.
async fn read_until(body: &mut Incoming, parts: &[&str]) -> String {
    let mut text = String::new();
    let read = async {
        while !parts.iter().all(|part| text.contains(part)) {
            let frame = body.frame().await.expect("the stream is open").unwrap();
            text.push_str(std::str::from_utf8(frame.data_ref().unwrap()).unwrap());
        }
    };
    let in_time = tokio::time::timeout(WATCHDOG, read).await.is_ok();
    assert!(in_time, "{parts:?} did not arrive: {text}");
    text
}

async fn events(harness: &Harness) -> Incoming {
    let response = harness
        .start(request("GET", &format!("{}/api/v1/events", harness.ui), &[], ""))
        .await;
    assert_eq!(response.headers()[CONTENT_TYPE], "text/event-stream");
    response.into_body()
}

#[tokio::test]
async fn event_stream_sends_snapshots_then_changes() {
    let harness = Harness::open().await;
    let mut body = events(&harness).await;
    let kinds = [
        "event: status",
        "event: handlers",
        "event: nodes",
        "event: placement",
        "event: queues",
        "event: edges",
    ];
    let first = read_until(&mut body, &kinds).await;
    assert!(first.contains(r#""size_bytes":1"#), "{first}");
    harness.home.is_large.store(true, Ordering::SeqCst);
    harness.home.changes.send_modify(|count| *count += 1);
    read_until(&mut body, &["event: handlers", r#""size_bytes":2"#]).await;
    let response = harness
        .send(request("GET", &format!("{}/", harness.ingress), &[], ""))
        .await;
    read_until(
        &mut body,
        &["event: traces", &trace_id(&response.headers).to_string()],
    )
    .await;
    harness.tasks.cancel();
    let end = async { while body.frame().await.is_some_and(|frame| frame.is_ok()) {} };
    tokio::time::timeout(WATCHDOG, end)
        .await
        .expect("the stream ends with the node");
    assert_eq!(harness.tasks.drain(WATCHDOG).await, Ok(()));
}

#[tokio::test]
async fn finishes_requests_on_shutdown() {
    let harness = Harness::open().await;
    let gate: Request<Full<Bytes>> = request("GET", &format!("{}/gate", harness.ingress), &[], "");
    let pending = harness.send(gate);
    let closing = async {
        harness.callee.entered.notified().await;
        harness.tasks.cancel();
        harness.callee.gate.notify_one();
    };
    let (response, ()) = tokio::join!(pending, closing);
    assert_eq!((response.status.as_u16(), response.text()), (200, "GET /gate 0"));
    assert_eq!(harness.tasks.drain(WATCHDOG).await, Ok(()));
}

#[tokio::test]
async fn answers_503_while_starting_or_stopping() {
    let harness = Harness::open().await;
    let ask = |path: &str| request("GET", &format!("{}{path}", harness.ingress), &[], "");
    let assert_unavailable = |response: &TestResponse| {
        assert_eq!(response.status.as_u16(), 503, "{}", response.text());
        assert_eq!(response.headers[RETRY_AFTER], "1");
    };
    harness.home.is_starting.store(true, Ordering::SeqCst);
    assert_unavailable(&harness.send(ask("/~later/")).await);
    assert_eq!(harness.send(ask("/")).await.status.as_u16(), 200);
    harness.home.is_starting.store(false, Ordering::SeqCst);
    assert_eq!(harness.send(ask("/~later/")).await.status.as_u16(), 404);

    let pending = harness.send(ask("/gate"));
    let closing = async {
        harness.callee.entered.notified().await;
        harness.tasks.cancel();
        assert_unavailable(&harness.send(ask("/")).await);
        harness.callee.gate.notify_one();
    };
    let (response, ()) = tokio::join!(pending, closing);
    assert_eq!(response.text(), "GET /gate 0");
    assert_eq!(harness.tasks.drain(WATCHDOG).await, Ok(()));
}

#[tokio::test]
async fn serves_map_edge_costs_and_history() {
    let harness = Harness::open().await;
    let mut empty = harness.get("/api/v1/edges/costs").await.json();
    assert!(empty["now_unix_ms"].take().as_u64() > Some(0));
    assert!(empty["counted_since_unix_ms"].take().as_u64() > Some(0));
    assert_eq!(
        empty,
        serde_json::json!({"now_unix_ms": null, "counted_since_unix_ms": null, "requests": 0, "calls": 0, "edges": []})
    );
    let address = format!("{}/cart", harness.ingress);
    assert_eq!(
        harness
            .send(request("GET", &address, &[], ""))
            .await
            .status
            .as_u16(),
        200
    );

    let map = harness.get("/api/v1/map?width=800").await.json();
    assert_eq!(
        (map["nodes"][0]["name"].as_str(), map["narrow"].as_bool()),
        (Some("home"), Some(false))
    );
    assert_eq!(map["handlers"][0]["name"], "till");
    // The ingress is not on the map, so its edge is not drawn.
    assert_eq!(map["lines"].as_array().map(Vec::len), Some(0));
    let hidden = harness.get("/api/v1/map?width=800&hidden=till").await.json();
    assert_eq!(
        (&hidden["handlers"][0]["name"], &hidden["nodes"]),
        (&serde_json::json!("till"), &serde_json::json!([])),
        "a hidden handler has no box, but is listed"
    );
    let narrow = harness.get("/api/v1/map?width=320&at_unix_ms=5").await.json();
    assert_eq!(narrow["narrow"], true);

    let hour = harness.get("/api/v1/edges/history?minutes=5").await;
    assert_eq!(hour.headers["cache-control"], "no-store");
    let hour = hour.json();
    assert_eq!(hour["bucket_ms"], 10_000);
    assert!(hour["edges"].is_array() && hour["places"].is_array(), "{hour}");
    for path in [
        "map?width=200000",
        "map?width=wide",
        "map?width=800&hidden=till,Till",
        "edges/history?minutes=61",
        "edges/history?hours=1",
        "edges/costs?since=yesterday",
        "edges/costs?since=2&until=1",
        "edges/costs?from=1",
    ] {
        let response = harness.get(&format!("/api/v1/{path}")).await;
        assert_eq!(response.status.as_u16(), 400, "{path}: {}", response.text());
    }
}

#[tokio::test]
async fn serves_event_log_and_logs_and_kills_children() {
    let harness = Harness::open().await;
    let status = async |method: &str, path: &str, body: &str| match method {
        "GET" => harness.get(path).await.status.as_u16(),
        _ => harness.json(method, path, body).await.status.as_u16(),
    };
    let entries = harness.get("/api/v1/event-log?limit=2").await;
    let entries: Page<LifecycleEvent> = serde_json::from_str(entries.text()).unwrap();
    assert_eq!(entries.items.len(), 2);
    for bad in ["limit=0", "limit=1001", "limit=many", "since=1"] {
        let path = format!("/api/v1/event-log?{bad}");
        assert_eq!(status("GET", &path, "").await, 400, "{bad}");
    }
    assert_eq!(status("GET", "/api/v1/handlers/till/logs", "").await, 200);
    assert_eq!(
        status("GET", "/api/v1/handlers/till/logs?limit=501", "").await,
        400
    );
    assert_eq!(status("GET", "/api/v1/handlers/nobody/logs", "").await, 404);
    let kill = async |node: &str| status("POST", &format!("/api/v1/nodes/{node}/kill"), "{}").await;
    assert_eq!(kill("till").await, 204);
    assert_eq!(kill("home").await, 400);
    assert_eq!(kill("nobody").await, 404);
    assert_eq!(
        status("POST", "/api/v1/nodes/till/kill", "{\"signal\":9}").await,
        400
    );
}
