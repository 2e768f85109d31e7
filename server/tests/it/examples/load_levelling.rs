//! `examples/load-levelling`: a load peak with direct calls, and with the same calls through a queue.

use serde_json::{Value, json};

use super::{documented_commands, read, run, split};
use crate::support::{Home, cleave};

/// Virtual users, and so the largest number of requests that are not answered yet.
const USERS: u64 = 8;

/// Sends the documented peak in a shorter time, and returns the report. The page is written to `page`.
fn send_peak(home: &Home, options: &str, page: &str) -> Value {
    let options = split(options);
    let options = options.iter().map(|word| match word.as_str() {
        "peak.html" => page,
        word => word,
    });
    let (target, server, users) = (
        format!("http://{}", home.ingress.address()),
        home.url(),
        USERS.to_string(),
    );
    let short = [
        "--duration",
        "2s",
        "--warmup",
        "200ms",
        "--arrivals",
        "constant",
        "--users",
        &users,
        "--no-save",
        "--json",
        "-",
        "--target",
        &target,
        "--server",
        &server,
    ];
    let arguments: Vec<&str> = std::iter::once("load").chain(options).chain(short).collect();
    let ran = cleave(&arguments);
    // On a busy machine, the load generator can be the bottleneck.
    assert!(matches!(ran.code, Some(0 | 4)), "{:?}: {}", ran.code, ran.stderr);
    ran.json()
}

/// Returns the numbers of waiting messages of a side over time.
fn messages(side: &Value) -> Vec<u64> {
    let depths = side["queue"].as_array().expect("the queues were read");
    let messages = depths.iter().map(|depth| depth["messages"].as_u64());
    messages.map(|count| count.expect("a number")).collect()
}

#[test]
#[ignore = "needs components"]
fn queued_requests_are_answered_before_their_work_is_done() {
    let home = Home::with(&[]).rules(&read("load-levelling/cleave.toml")).start();
    let directory = tempfile::tempdir().expect("a directory for the page");
    let page = directory.path().join("peak.html");
    let mut report = Value::Null;
    for documented in documented_commands("load-levelling") {
        match documented.command.strip_prefix("cleave load ") {
            Some(options) => report = send_peak(&home, options, &page.display().to_string()),
            None => _ = run(&home, &documented.command),
        }
    }
    let sides = &report["peak"]["sides"];
    let direct = &sides[0];
    let queued = &sides[1];
    assert_eq!(
        (&direct["name"], &queued["name"]),
        (&json!("direct"), &json!("queued"))
    );
    let placements = &report["placements"];
    for name in ["direct", "queued"] {
        assert_eq!(placements[name]["errors"], 0, "{}", placements[name]);
    }
    assert_eq!(placements["direct"]["requests"], placements["queued"]["requests"]);

    assert!(messages(direct).iter().all(|count| *count == 0), "{direct}");
    let waiting = messages(queued);
    assert!(
        waiting.iter().any(|count| *count > USERS),
        "more work waits than requests, so some of them are answered: {waiting:?}"
    );
    assert_eq!(waiting.last(), Some(&0), "the queue is worked off: {waiting:?}");
    let page = std::fs::read_to_string(page).expect("the page was written");
    for part in [
        "During the peak, queued served",
        "In return, the work waited",
        "queued messages",
    ] {
        assert!(page.contains(part), "`{part}` is not in the page");
    }
}
