//! Hostile guests: each call fails alone with a clear message, while a neighbour keeps answering every call.

mod malicious_guests;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cleave_protocol::api::handlers::{Handler, HandlerState};
use serde_json::{Value, json};

use crate::support::{Home, cleave};

/// Timeout of a call, which ends endless functions.
const TIMEOUT_MS: u64 = 700;

/// Expected end of a hostile call.
struct HostileCase {
    function: &'static str,
    args: Value,
    /// Status and code of the problem.
    expected: (u16, &'static str),
    /// Part of the message, besides the name of the function.
    message: &'static str,
}

fn hostile_case(function: &'static str, expected: (u16, &'static str), message: &'static str) -> HostileCase {
    HostileCase {
        function,
        args: json!([]),
        expected,
        message,
    }
}

const TRAPPED: (u16, &str) = (502, "trapped");
const DEADLINE: (u16, &str) = (504, "deadline");

fn hostile_cases() -> Vec<HostileCase> {
    let with = |args: Value, case: HostileCase| HostileCase { args, ..case };
    vec![
        hostile_case("spin", DEADLINE, "deadline"),
        hostile_case("sleep", DEADLINE, "deadline"),
        hostile_case("grow", TRAPPED, "memory"),
        hostile_case("recurse", TRAPPED, "stack"),
        hostile_case("hoard-handles", TRAPPED, "table"),
        hostile_case("flood-logs", DEADLINE, "deadline"),
        hostile_case("flood-calls", DEADLINE, "deadline"),
        hostile_case("huge-list", TRAPPED, "outside"),
        hostile_case("list-outside", TRAPPED, "outside"),
        hostile_case("list-misaligned", TRAPPED, "aligned"),
        hostile_case("pair-outside", TRAPPED, "outside"),
        hostile_case("pair-misaligned", TRAPPED, "misaligned"),
        hostile_case("text-invalid", TRAPPED, "UTF-8"),
        hostile_case("char-surrogate", TRAPPED, "character"),
        hostile_case("char-beyond", TRAPPED, "character"),
        hostile_case("case-beyond", TRAPPED, "case"),
        hostile_case("giant-result", TRAPPED, "bytes"),
        hostile_case("trap-after-result", TRAPPED, "unreachable"),
        with(
            json!(["text"]),
            hostile_case("realloc-traps", TRAPPED, "unreachable"),
        ),
        with(json!(["text"]), hostile_case("realloc-lies", TRAPPED, "memory")),
    ]
}

/// Calls the neighbour until `ended` is set. Counts the calls and returns the failures.
fn call_neighbour_until(home: &Home, ended: &AtomicBool, calls: &AtomicU64) -> Vec<String> {
    let mut failed = Vec::new();
    while !ended.load(Ordering::Acquire) {
        let response = home.call("example:hello/greeter", "greet", &json!(["Ada"]));
        if !response.status.is_success() {
            failed.push(response.text());
        }
        calls.fetch_add(1, Ordering::AcqRel);
    }
    failed
}

#[test]
#[ignore = "needs components"]
fn isolates_twenty_hostile_guests() {
    let home = Home::with(&["examples/hello"]).start();
    home.wait_serving("hello");
    std::fs::write(home.folder().join("zoo.wasm"), malicious_guests::component())
        .expect("the folder takes a file");
    home.wait_serving("zoo");
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        let ended = AtomicBool::new(false);
        let calls = AtomicU64::new(0);
        std::thread::scope(|scope| {
            let neighbour = scope.spawn(|| call_neighbour_until(&home, &ended, &calls));
            for case in hostile_cases() {
                let before = calls.load(Ordering::Acquire);
                let name = case.function;
                let response = home.call_within("hostile:zoo/zoo", name, &case.args, Some(TIMEOUT_MS));
                let (status, code) = case.expected;
                let problem = response.problem(status);
                assert_eq!(problem.code, code, "{placement}: {name}: {problem:?}");
                for expected in [name, case.message] {
                    assert!(
                        problem.detail.contains(expected),
                        "{placement}: {name}: {problem:?}"
                    );
                }
                // The neighbour continued in the meantime, or continues now.
                crate::support::wait_for("the neighbour's next answer", || {
                    if calls.load(Ordering::Acquire) > before {
                        Ok(())
                    } else {
                        Err(format!("{before} calls"))
                    }
                });
            }
            ended.store(true, Ordering::Release);
            let failed = neighbour
                .join()
                .expect("the neighbour's caller goes on to the end");
            assert_eq!(failed, Vec::<String>::new(), "{placement}: the neighbour's calls");
        });
        let count: Value = home.call("hostile:zoo/zoo", "count", &json!([])).expect();
        assert_eq!(
            count["result"],
            json!(1),
            "{placement}: nobody inherits what trapped"
        );
    }
}

#[test]
#[ignore = "needs components"]
fn limits_the_depth_of_circular_calls() {
    let home = Home::with(&["examples/hello"]).start();
    for (name, wasm) in [
        ("ring-a", malicious_guests::ring("a", "b")),
        ("ring-b", malicious_guests::ring("b", "a")),
    ] {
        std::fs::write(home.folder().join(format!("{name}.wasm")), wasm).expect("the folder takes a file");
    }
    home.wait_serving("ring-a");
    home.wait_serving("ring-b");
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        let problem = home.call("hostile:ring/a", "go", &json!([])).problem(502);
        assert_eq!(problem.code, "trapped", "{placement}: {problem:?}");
        assert!(problem.detail.contains("cycle"), "{placement}: {problem:?}");
        let response = home.call("example:hello/greeter", "greet", &json!(["Ada"]));
        assert!(response.status.is_success(), "{placement}: {}", response.text());
    }
}

#[test]
#[ignore = "needs components"]
fn reports_missing_imports_of_served_handlers() {
    let home = Home::with(&["examples/hello"]).start();
    std::fs::write(
        home.folder().join("lonely.wasm"),
        malicious_guests::ring("lonely", "nobody"),
    )
    .expect("the folder takes a file");
    home.wait_serving("lonely");
    let problem = home.call("hostile:ring/lonely", "go", &json!([])).problem(502);
    assert!(
        problem
            .detail
            .contains("no handler provides `hostile:ring/nobody"),
        "{problem:?}"
    );
    let listed = cleave(&["ls", "handlers", "--server", &home.url()]).ok();
    assert!(listed.stdout.contains("hostile:ring/nobody"), "{}", listed.stdout);
}

#[test]
#[ignore = "needs components"]
fn rejects_imports_that_cannot_cross_processes() {
    let home = Home::with(&["examples/hello"]).start();
    let resource = r#"(export "drawer" (type $drawer (sub resource)))
        (export "open" (func (param "number" u32) (result (own $drawer))))"#;
    let stream = r#"(export "pour" (func (param "water" (stream u8))))"#;
    for (name, items, function, obstacle) in [
        ("lodger", resource, "open", "a resource"),
        ("drinker", stream, "pour", "a stream"),
    ] {
        let component = malicious_guests::borrower("hostile:desk/desk@0.1.0", items);
        std::fs::write(home.folder().join(format!("{name}.wasm")), component)
            .expect("the folder takes a file");
        let is_rejected = |handler: &Handler| matches!(handler.state, HandlerState::Rejected { .. });
        let HandlerState::Rejected { reason, remedy } =
            home.wait_handler(name, "rejected", is_rejected).state
        else {
            unreachable!("it was asked for")
        };
        for expected in [function, "`hostile:desk/desk@0.1.0`", obstacle] {
            assert!(
                reason.contains(expected),
                "`{reason}` does not contain `{expected}`"
            );
        }
        assert!(remedy.contains("wac plug"), "{remedy}");
    }
    let response = home.call("example:hello/greeter", "greet", &json!(["Ada"]));
    assert!(response.status.is_success(), "{}", response.text());
}
