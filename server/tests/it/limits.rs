//! Limits apply in every placement and give the same error.

use std::sync::atomic::{AtomicBool, Ordering};

use cleave_protocol::api::problem::Problem;
use serde_json::{Value, json};

use crate::support::{Home, wait_for};

const PLACEMENTS: [&str; 2] = ["together", "apart"];

const RULES: &str = r#"
[handler.hostile-spin]
timeout = "300ms"

[handler.hostile-memory]
memory = "8MiB"
"#;

#[test]
#[ignore = "needs components"]
fn handler_limits_apply_in_every_placement() {
    let home = Home::with(&["guests/hostile-spin", "guests/hostile-memory"])
        .rules(RULES)
        .start();
    for placement in PLACEMENTS {
        home.place(&json!({ "mode": placement }));
        // The caller's own timeout is longer than the test.
        let late = home
            .call_within("hostile:guests/spin", "forever", &json!([]), Some(300_000))
            .problem(504);
        assert_eq!(late.code, "deadline", "{placement}: {late:?}");
        let taken: Value = home
            .call("hostile:guests/memory", "take-all", &json!([]))
            .expect();
        let bytes = taken["result"].as_u64().expect("a number of bytes");
        assert!(
            (1 << 20..8 << 20).contains(&bytes),
            "{placement}: it may have 8 MiB and took {bytes} bytes"
        );
    }
}

/// Size above the limit of a call. Its JSON form is still accepted.
const TOO_LONG: usize = 17 << 20;
/// Enough memory for the guest to build its results.
const MEMORY_RULES: &str = "[handler.hostile-echo]\nmemory = \"256MiB\"\n";
/// Timeout for a result of this size on a busy machine, in ms.
const LONG_TIMEOUT_MS: Option<u64> = Some(60_000);

/// Returns arguments of `echo-many`. Its result has at least three bytes for each of `bytes`.
fn many(bytes: usize) -> Value {
    let zeros = json!({ "base64": "AAAA".repeat(bytes / 3) });
    let point = json!({ "x": 1, "y": 2.0 });
    json!([
        1,
        2,
        3,
        4,
        -1,
        -2,
        -3,
        -4,
        0.5,
        0.25,
        true,
        "x",
        "text",
        zeros,
        point,
        "red",
        [],
        null
    ])
}

#[test]
#[ignore = "needs components"]
fn oversized_values_fail_alike_in_every_placement() {
    let home = Home::with(&["guests/hostile-echo"]).rules(MEMORY_RULES).start();
    let problems: Vec<[Problem; 2]> = PLACEMENTS
        .iter()
        .map(|placement| {
            home.place(&json!({ "mode": placement }));
            let zeros = json!([{ "base64": "AAAA".repeat(TOO_LONG / 3) }]);
            let echo = |function: &str, args: &Value| {
                home.call_within("hostile:guests/echo", function, args, LONG_TIMEOUT_MS)
            };
            let arguments = echo("echo-bytes", &zeros);
            let result = echo("echo-many", &many(6 << 20));
            // The next call and a value just below the limit still work.
            let response = echo("echo-many", &many(4 << 20));
            assert_eq!(response.status.as_u16(), 200, "{placement}");
            [arguments.problem(400), result.problem(502)].map(|problem| Problem {
                trace_id: None,
                ..problem
            })
        })
        .collect();
    assert_eq!(problems[0], problems[1], "together and apart");
    let [arguments, result] = &problems[0];
    assert_eq!(
        (arguments.code.as_str(), result.code.as_str()),
        ("invalid", "trapped")
    );
    for (problem, function) in [(arguments, "echo-bytes"), (result, "echo-many")] {
        for part in [function, "16777216"] {
            assert!(
                problem.detail.contains(part),
                "`{part}` is missing in {problem:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs components"]
fn rejects_calls_over_the_concurrency_limit() {
    let rules = "[handler.hostile-spin]\nconcurrency = 1\n";
    let home = Home::with(&["guests/hostile-spin"]).rules(rules).start();
    for placement in PLACEMENTS {
        home.place(&json!({ "mode": placement }));
        let over = AtomicBool::new(false);
        let spin = || home.call_within("hostile:guests/spin", "forever", &json!([]), Some(500));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !over.load(Ordering::Acquire) {
                    spin();
                }
            });
            // Sooner or later, one call arrives while another one is running.
            let problem = wait_for("a call that is refused", || match spin() {
                response if response.status.as_u16() == 503 => Ok(response.problem(503)),
                response => Err(response.text()),
            });
            over.store(true, Ordering::Release);
            assert_eq!(problem.code, "overloaded", "{placement}: {problem:?}");
            for expected in [
                "`hostile-spin` has 1 active call here",
                "`concurrency`",
                "[handler.hostile-spin]",
            ] {
                assert!(
                    problem.detail.contains(expected),
                    "{placement}: `{expected}` is missing in {problem:?}"
                );
            }
        });
    }
}
