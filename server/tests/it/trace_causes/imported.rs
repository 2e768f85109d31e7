//! An imported span keeps the reason of its failure, however much else it has.

use std::fs;

use cleave_common::clock::Clock;
use serde_json::{Value, json};

use super::{run, wait_shown};
use crate::support::Home;

fn attribute(key: &str, text: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": text } })
}

#[test]
fn events_are_shown_and_the_exception_outlasts_every_limit() {
    let frames = "  File \"app.py\", line 7, in step\n".repeat(500);
    let stack =
        format!("Traceback (most recent call last):\n{frames}  File \"app.py\", line 9, in read_rate");
    let exception = [
        attribute("exception.type", "KeyError"),
        attribute("exception.message", "'CHF'"),
        attribute("exception.stacktrace", &stack),
    ];
    let mut events = vec![json!({ "name": "card declined" }); 100];
    events.push(json!({ "name": "exception", "attributes": exception }));

    let id = "7e".repeat(16);
    let now = Clock::system().unix_ns().to_string();
    let span = json!({
        "traceId": id, "spanId": "11".repeat(8), "name": "POST /pay", "kind": 2,
        "startTimeUnixNano": now, "endTimeUnixNano": now, "events": events,
        "attributes": Vec::from_iter((0..200).map(|at| attribute(&format!("key.{at}"), "value"))),
    });
    let resource = json!({ "attributes": [attribute("service.name", "billing")] });
    let data = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] });

    let home = Home::with(&[]).start();
    let file = home.rules_file().with_file_name("trace.json");
    fs::write(&file, data.to_string()).unwrap();
    run(&home, &["trace", "--import", &file.display().to_string()]).ok();

    let shown = wait_shown(&home, &id, "card declined");
    for text in [
        "KeyError: 'CHF'",
        "Traceback (most",
        "lines left out",
        "in read_rate",
    ] {
        assert!(shown.contains(text), "no {text}: {shown}");
    }
}
