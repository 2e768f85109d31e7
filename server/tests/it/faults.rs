//! Injected faults: their effects in every placement, their end, and the comparison of placements under faults.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use cleave_protocol::api::Build;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::{EventKind, LifecycleEvent};
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::span::Value;
use serde_json::json;

use crate::support::{CommandOutput, Home, Req, cleave, cleave_in, send_signal, wait_for};
use crate::traces::wait_trace;

fn fault(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[&["fault"], arguments, &["--server", &home.url()]].concat())
}

fn list_products(home: &Home) -> crate::support::Response {
    home.call("shop:catalog/catalog", "list-products", &json!([]))
}

/// Lists the products of the catalog, within half a second.
fn list_products_briefly(home: &Home) -> crate::support::Response {
    home.call_within("shop:catalog/catalog", "list-products", &json!([]), Some(500))
}

/// Returns the values of `cleave.fault` in a trace.
fn marks(home: &Home, trace_id: &str) -> Vec<String> {
    marks_of(&wait_trace(home, trace_id))
}

/// Waits until a trace has these marks, in alphabetical order. Some of its calls may have no callee.
#[track_caller]
fn wait_marks(home: &Home, trace_id: &str, expected: &[&str]) {
    wait_for("the marks of the fault", || {
        let response = home.api.send(Req::get(&format!("/api/v1/traces/{trace_id}")));
        if !response.status.is_success() {
            return Err(response.text());
        }
        let mut marks = marks_of(&response.expect());
        marks.sort();
        if marks == expected { Ok(()) } else { Err(format!("{marks:?}")) }
    });
}

fn marks_of(trace: &TraceDetail) -> Vec<String> {
    let attributes = trace.spans.iter().flat_map(|row| &row.span.attributes);
    let marks = attributes.filter_map(|(key, value)| match value {
        Value::Text(text) if key == "cleave.fault" => Some(text.to_string()),
        _ => None,
    });
    marks.collect()
}

/// Scenario: a user makes a handler fail, moves it to its own process, kills that, and ends the fault.
#[test]
fn fault_follows_its_handler_until_it_is_cleared() {
    let home = Home::with(&["catalog"]).start();
    assert_eq!(list_products(&home).status.as_u16(), 200);
    let set = fault(&home, &["set", "catalog", "--errors", "100%"]).ok();
    assert!(
        set.stdout.contains("catalog: errors 100% for 1m"),
        "{}",
        set.stdout
    );

    let check = |place: &str| {
        let problem = list_products(&home).problem(503);
        assert_eq!(problem.code, "overloaded", "{place}: {problem:?}");
        assert!(problem.detail.contains("cleave fault rm catalog"), "{problem:?}");
        let id = problem.trace_id.expect("every trace is recorded").to_string();
        assert_eq!(marks(&home, &id), ["errors 100%"], "{place}");
    };
    check("home");
    home.place_apart();
    check("its own process");
    let before = home.node("catalog");
    send_signal(before.pid, libc::SIGKILL);
    wait_for("the process to serve again", || {
        let response = list_products(&home);
        let problem = response.problem(503);
        match problem.code.as_str() {
            "overloaded" => Ok(()),
            _ => Err(format!("{problem:?}")),
        }
    });
    assert_ne!(home.node("catalog").pid, before.pid);

    fault(&home, &["clear", "catalog"]).ok();
    assert_eq!(
        list_products(&home).status.as_u16(),
        200,
        "the end is effective at once"
    );
    let again = fault(&home, &["clear", "catalog"]).failed(1);
    assert!(again.stderr.contains("no injected fault"), "{}", again.stderr);
}

#[test]
fn request_whose_client_gives_up_has_a_failed_trace() {
    let home = Home::with(&["frontend"]).start();
    fault(&home, &["set", "frontend", "--delay", "30s"]).ok();

    wait_for("a failed trace", || {
        let mut client = TcpStream::connect(home.ingress.address()).unwrap();
        client
            .write_all(b"GET /~frontend/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .unwrap();
        client.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        assert!(client.read(&mut [0]).is_err(), "no response is due yet");
        drop(client);

        let query = r#"{ status = error && .http.route = "/~frontend/*" }"#;
        let failed = cleave(&["trace", "ls", "--json", "--query", query, "--server", &home.url()]).stdout;
        if failed.contains("the client gave up") { Ok(()) } else { Err(failed) }
    });
}

#[test]
fn slow_calls_end_by_their_deadline() {
    let home = Home::with(&["catalog"]).start();
    for effect in [["--delay", "10s"], ["--cpu", "10s"]] {
        fault(&home, &[&["set", "catalog"][..], &effect].concat()).ok();
        let problem = list_products_briefly(&home).problem(504);
        assert!(problem.detail.contains("injected fault"), "{problem:?}");
    }
    // The newest fault replaces the others, and marks only the calls that it affects.
    let trace_of_success = || {
        let response: serde_json::Value = list_products(&home).expect();
        response["trace_id"].as_str().expect("a trace's id").to_owned()
    };
    fault(&home, &["set", "catalog", "--delay", "1ms", "--cpu", "1ms"]).ok();
    let delayed = trace_of_success();
    assert_eq!(marks(&home, &delayed), ["delay 1ms, cpu 1ms"]);
    let shown = cleave(&["trace", "show", &delayed, "--server", &home.url()])
        .ok()
        .stdout;
    assert!(shown.contains("injected delay in catalog"), "{shown}");
    fault(&home, &["set", "catalog", "--errors", "0.000001%"]).ok();
    assert!(marks(&home, &trace_of_success()).is_empty());
}

/// Scenario: a user freezes a handler and cuts it off from one caller, together and apart.
#[test]
fn frozen_and_unreachable_handlers_answer_again_afterwards() {
    let home = Home::with(&["catalog"]).start();
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        fault(&home, &["set", "catalog", "--freeze"]).ok();
        let frozen = list_products_briefly(&home).problem(504);
        let id = frozen.trace_id.expect("every trace is recorded").to_string();
        wait_marks(&home, &id, &["frozen"]);

        let cut = ["set", "catalog", "--from", "cli", "--cut", "--fail-fast"];
        let set = fault(&home, &cut).ok().stdout;
        assert!(set.contains("cli -> catalog: cut, fail fast for 1m"), "{set}");
        fault(&home, &["set", "catalog", "--from", "ingress", "--cut"]).ok();
        let lost = list_products(&home).problem(503);
        assert_eq!(lost.code, "unreachable", "{placement}: {lost:?}");
        let id = lost.trace_id.expect("every trace is recorded").to_string();
        wait_marks(&home, &id, &["call lost"]);

        fault(&home, &["clear", "catalog", "--from", "cli"]).ok();
        list_products_briefly(&home).problem(504);
        fault(&home, &["clear", "catalog"]).ok();
        assert_eq!(list_products(&home).status.as_u16(), 200, "{placement}");
        assert_eq!(fault(&home, &["ls"]).ok().stdout, "no faults\n", "{placement}");
    }
}

#[test]
#[ignore = "needs components"]
fn killed_handler_fails_its_calls_and_starts_again() {
    let home = Home::with(&["guests/hostile-spin"]).start();
    let spin = |function: &str, args| home.call_within("hostile:guests/spin", function, &args, Some(60_000));
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        let ended = std::thread::scope(|scope| {
            let in_flight = scope.spawn(|| spin("forever", json!([])));
            home.wait_handler("hostile-spin", "busy", |handler| handler.stats.instances_busy > 0);
            fault(&home, &["kill", "hostile-spin"]).ok();
            in_flight.join().expect("the call ends")
        });
        let problem = ended.problem(503);
        assert_eq!(problem.code, "unreachable", "{placement}: {problem:?}");
        wait_for("the handler to serve again", || {
            let response = spin("steps", json!([1]));
            match response.status.as_u16() {
                200 => Ok(()),
                _ => Err(response.text()),
            }
        });
        fault(&home, &["kill", "hostile-spin", "--for", "1h"]).ok();
        let down = spin("steps", json!([1])).problem(503);
        assert_eq!(down.code, "unreachable", "{placement}: {down:?}");
        fault(&home, &["clear", "hostile-spin"]).ok();
        wait_for("the handler to come back", || {
            let response = spin("steps", json!([1]));
            match response.status.as_u16() {
                200 => Ok(()),
                _ => Err(response.text()),
            }
        });
    }
}

#[test]
fn fault_of_a_replica_spares_the_others() {
    let home = Home::with(&["catalog"])
        .more_rules("[policies]\nenabled = false\n")
        .start();
    let set = |replica, effect| fault(&home, &["set", "catalog", "--replica", replica, effect, "100%"]);
    assert!(
        set("1", "--errors")
            .failed(1)
            .stderr
            .contains("no node of its own")
    );
    home.place(&json!({ "mode": "apart", "replicas": { "catalog": 2 } }));
    let unknown = set("3", "--errors").failed(1).stderr;
    assert!(
        unknown.contains("from 1 to 2, or a node: catalog, catalog-2"),
        "{unknown}"
    );
    let on_way = set("catalog-2", "--drop").stderr;
    assert!(on_way.contains("before its replica is chosen"), "{on_way}");

    set("2", "--errors").ok();
    let listed = fault(&home, &["ls"]).ok().stdout;
    assert!(listed.contains("catalog on catalog-2"), "{listed}");
    let status = || {
        home.call("shop:catalog/catalog", "list-products", &json!([]))
            .status
            .as_u16()
    };
    for expected in [200, 503] {
        wait_for("an answer of each replica", || match status() {
            status if status == expected => Ok(()),
            status => Err(status.to_string()),
        });
    }
    let events: Vec<LifecycleEvent> = home.api.list("/api/v1/event-log?handler=catalog");
    let started = events.iter().find(|event| event.kind == EventKind::FaultStarted);
    assert_eq!(started.unwrap().text, "errors 100% for 1m, replica on catalog-2");
    fault(&home, &["clear", "catalog", "--replica", "1"]).failed(1);
    fault(&home, &["clear", "catalog", "--replica", "catalog-2"]).ok();
    assert!((0..10).all(|_| status() == 200));
}

/// Scenario: in the demo shop, `ad` and `recommendation` are killed, stopped and frozen.
#[test]
fn pages_of_the_shop_stay_complete_through_fallbacks() {
    let home = Home::shop().rules(cleave_embedded::demo_config()).start();
    let page = || {
        let response = home.ingress.send(Req::get("/product/tern-compass"));
        assert_eq!(response.status.as_u16(), 200);
        response.text()
    };
    let both = |command: [&str; 2], options: &[&str]| {
        for handler in ["ad", "recommendation"] {
            cleave(&[&command[..], &[handler], options, &["--server", &home.url()]].concat()).ok();
        }
    };
    let wait_page = |has_fallbacks: bool| {
        wait_for("a complete page", || {
            let page = page();
            assert!(
                page.contains("You may also like") && page.contains("data-ad="),
                "{page}"
            );
            let constants = ["there is always tea", "/product/harbour-mug"];
            let is_expected = constants.iter().all(|text| page.contains(text) == has_fallbacks);
            if is_expected { Ok(()) } else { Err(page) }
        });
    };
    wait_page(false);
    both(["handler", "stop"], &[]);
    wait_page(true);
    both(["handler", "start"], &[]);
    wait_page(false);
    both(["fault", "kill"], &["--for", "10m"]);
    wait_page(true);
    both(["fault", "set"], &["--freeze", "--for", "10m"]);
    // An open breaker answers without the timeout.
    wait_for("open breakers", || {
        std::thread::scope(|scope| (0..5).for_each(|_| _ = scope.spawn(|| wait_page(true))));
        let edges = home.api.fetch(&endpoints::EDGES).items;
        let open = edges.iter().filter(|edge| edge.has_open_breaker()).count();
        if open == 2 { Ok(()) } else { Err(format!("{open} are open")) }
    });
    fault(&home, &["clear"]).ok();
    wait_page(false);
    // Without the catalog there is no page, and a load test must see that it was refused.
    fault(&home, &["set", "catalog", "--errors", "100%"]).ok();
    assert_eq!(home.ingress.send(Req::get("/")).status.as_u16(), 503);
}

#[test]
fn duplicated_call_has_two_spans() {
    let home = Home::with(&["catalog"]).start();
    fault(&home, &["set", "catalog", "--duplicate", "100%"]).ok();
    let response: serde_json::Value = list_products(&home).expect();
    let id = response["trace_id"].as_str().expect("a trace's id");
    wait_marks(&home, id, &["call duplicated", "copy of a call"]);
}

#[test]
fn partition_has_a_fault_for_each_direction() {
    let home = Home::with(&["catalog", "currency"]).start();
    let set = fault(&home, &["partition", "catalog", "--for", "10m"])
        .ok()
        .stdout;
    assert!(set.contains("catalog | currency: cut for 10m"), "{set}");
    let faults: Vec<HandlerFault> = home.api.list("/api/v1/faults");
    let targets: Vec<String> = faults.iter().map(HandlerFault::target).collect();
    assert_eq!(targets, ["currency -> catalog", "catalog -> currency"]);
    let events: Vec<LifecycleEvent> = home.api.list("/api/v1/event-log?handler=catalog");
    assert_eq!(events[0].text, "cut for 10m, calls from currency");
    assert_eq!(
        list_products(&home).status.as_u16(),
        200,
        "others can still call it"
    );
    let twice = fault(&home, &["partition", "catalog", "currency,catalog"]).failed(2);
    assert!(
        twice.stderr.contains("`catalog` is named twice"),
        "{}",
        twice.stderr
    );
}

#[test]
fn fault_expires_by_itself() {
    let home = Home::with(&["catalog"]).start();
    fault(&home, &["set", "catalog", "--errors", "100%", "--for", "50ms"]).ok();
    wait_for("the fault to end", || {
        let faults: Vec<HandlerFault> = home.api.list("/api/v1/faults");
        if faults.is_empty() && list_products(&home).status.as_u16() == 200 {
            Ok(())
        } else {
            Err(format!("{faults:?}"))
        }
    });
    let texts = wait_for("its events", || {
        let events: Vec<LifecycleEvent> = home.api.list("/api/v1/event-log?handler=catalog");
        let faults = events
            .into_iter()
            .filter(|event| matches!(event.kind, EventKind::FaultStarted | EventKind::FaultEnded));
        let texts: Vec<String> = faults.map(|event| event.text).collect();
        if texts.len() == 2 { Ok(texts) } else { Err(format!("{texts:?}")) }
    });
    assert_eq!(texts, ["errors 100%: expired", "errors 100% for 50ms"]);
}

#[test]
fn api_refuses_invalid_faults() {
    let home = Home::with(&["catalog"]).start();
    let put = |name: &str, body: &serde_json::Value| {
        let path = format!("/api/v1/faults/{name}");
        home.api.send(Req::new(http::Method::PUT, &path).json(body))
    };
    let delay = json!({"delay_ms": 5, "expires_in_ms": 1_000});
    assert!(put("nobody", &delay).problem(404).detail.contains("nobody"));
    for (body, reason) in [
        (json!({}), "expires_in_ms"),
        (json!({"expires_in_ms": 1_000}), "no effect"),
        (json!({"delay_ms": 60_001, "expires_in_ms": 1_000}), "60000"),
        (json!({"delay": "5ms", "expires_in_ms": 1_000}), "unknown field"),
    ] {
        let problem = put("catalog", &body).problem(400);
        assert!(problem.detail.contains(reason), "{body}: {problem:?}");
    }
    assert!(
        put("catalog?from=nobody", &delay)
            .problem(404)
            .detail
            .contains("nobody")
    );
    let freeze = json!({"freeze": true, "expires_in_ms": 1_000});
    let refused = put("catalog?from=cli", &freeze).problem(400);
    assert!(refused.detail.contains("one caller"), "{refused:?}");
    let kill = Req::new(http::Method::POST, "/api/v1/faults/nobody/kill").json(&json!({}));
    assert_eq!(home.api.send(kill).problem(404).code, "not-found");
    assert!(home.api.list::<HandlerFault>("/api/v1/faults").is_empty());
}

/// Scenario: an architect wants to know what a crash of the cart or of the frontend would break.
#[test]
#[ignore = "needs quiet; slow"]
fn load_shows_what_a_crash_breaks_together_and_apart() {
    // An overloaded shop fails everywhere, so the operations are cheap and no other test runs a node.
    const SCENARIO: &str = r#"
        [[operations]]
        name = "set currency"
        steps = [{ method = "POST", path = "/currency", form = { currency = "USD", back = "/" }, status = 303 }]
        [[operations]]
        name = "empty cart"
        steps = [{ method = "POST", path = "/cart/empty", status = 303 }]
    "#;
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    std::fs::write(folder.path().join("cheap.toml"), SCENARIO).expect("the folder is writable");
    let home = Home::shop().start();
    let target = format!("http://{}", home.ingress.address());
    let before = home.placement().desired;
    let arguments = [
        "load",
        "--faults=killed",
        "--fault-handlers",
        "frontend,cart",
        "--scenario=cheap.toml",
        "--rate=50",
    ];
    let addresses = ["--target", &target, "--server", &home.url(), "--json", "-"];
    let report = cleave_in(folder.path(), &[&arguments[..], &addresses].concat())
        .ok()
        .json();
    assert_eq!(report["build"], json!(Build::CURRENT));
    let faults = report["faults"].as_array().expect("a list of faults");
    let hit: Vec<_> = faults
        .iter()
        .map(|fault| (&fault["placement"], &fault["handlers"]))
        .collect();
    assert_eq!(
        hit,
        [
            (&json!("together"), &json!(["cart", "frontend"])),
            (&json!("apart"), &json!(["cart"])),
            (&json!("apart"), &json!(["frontend"])),
        ]
    );
    let failed = |fault: usize, operation: &str| {
        let operations = faults[fault]["operations"].as_array().expect("a list");
        let found = operations.iter().find(|found| found["name"] == operation);
        found
            .and_then(|found| found["failed"].as_u64())
            .expect("a number")
    };
    let has_failed = |fault| ["empty cart", "set currency"].map(|operation| failed(fault, operation) > 0);
    assert_eq!(
        has_failed(0),
        [true, true],
        "together, a crash stops all: {report}"
    );
    assert_eq!(has_failed(1), [true, false], "{report}");
    assert_eq!(has_failed(2), [true, true], "{report}");
    assert_eq!(home.placement().desired, before);
}
