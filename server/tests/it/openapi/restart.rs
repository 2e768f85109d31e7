//! Every `GET` endpoint answers after a restart as it did before, except for the fields that a list names.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use crate::call_measurements::PUBLIC_CATALOG;
use crate::support::{Home, Req, cleave, wait_for};

/// Endpoints and their fields that may differ. An empty field is the whole answer.
const MAY_DIFFER: &[(&str, &[&str])] = &[
    // Counters and events of the running process.
    ("/edges", &[""]),
    ("/edges/history", &[""]),
    ("/event-log", &[""]),
    ("/handlers", &["/items/figures", "/items/since_unix_ms"]),
    ("/handlers/{name}", &["/figures", "/since_unix_ms"]),
    (
        "/queues",
        &[
            "/items/done",
            "/items/enqueue_rate_per_s",
            "/items/oldest_ms",
            "/items/oldest_ready_ms",
        ],
    ),
    (
        "/queues/{name}",
        &["/history", "/queue/enqueue_rate_per_s", "/queue/oldest_ms"],
    ),
    (
        "/status",
        &[
            "/event_log_changes",
            "/requests",
            "/failed_requests_per_s",
            "/recent_errors",
            "/refused_requests_per_s",
            "/spans",
            "/start_id",
            "/started_unix_ms",
            "/ingress",
            "/ui",
        ],
    ),
    // Only in memory, because they have the data of users.
    ("/load-tests/proposals", &["/items"]),
    // Of the calls since the placement became active.
    ("/edges/costs", &[""]),
    // Of the process, which also gets a new certificate.
    (
        "/nodes",
        &[
            "/items/address",
            "/items/api_cpu_seconds",
            "/items/cpu",
            "/items/load_tests_cpu_seconds",
            "/items/memory_bytes",
            "/items/papers",
            "/items/pid",
            "/items/resident_bytes",
            "/items/started_unix_ms",
        ],
    ),
    ("/nodes/usage", &[""]),
];

/// Adds the paths of the fields that differ, without the positions in lists.
fn differences(before: &Value, after: &Value, path: &str, found: &mut BTreeSet<String>) {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => {
            for key in before.keys().chain(after.keys()) {
                let old = before.get(key);
                let new = after.get(key);
                differences(
                    old.unwrap_or_default(),
                    new.unwrap_or_default(),
                    &format!("{path}/{key}"),
                    found,
                );
            }
        }
        (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            for (old, new) in before.iter().zip(after) {
                differences(old, new, path, found);
            }
        }
        _ => found.extend((before != after).then(|| path.to_owned())),
    }
}

/// Gives the node something of each kind. Returns the ids of a trace and of one of its spans.
fn fill(home: &Home) -> (String, String) {
    home.visitor().buy_something();

    let short = ["--rate=5", "--arrivals=constant", "--duration=1s", "--json=-"];
    let load = cleave(&[&["load", "--server", &home.url()], &short[..]].concat());
    // On a busy machine, the load generator may be the bottleneck.
    let is_limited = load.json()["generator"]["limited"] == json!(true);
    load.failed(if is_limited { 4 } else { 0 });

    let post = |request: Req, body: Value| home.api.send(request.json(&body)).expect::<Value>();
    post(
        Req::to(&endpoints::SEND_MESSAGE.at("notes")),
        json!({"text": "a", "delay_ms": 3_600_000}),
    );
    post(
        Req::to(&endpoints::PAUSE_QUEUE.at("notes")),
        json!({"paused": true}),
    );
    post(
        Req::to(&endpoints::PUBLISH_MESSAGE.at("news")),
        json!({"text": "a"}),
    );
    wait_for("the message of the schedule", || {
        let schedule = home.api.fetch(&endpoints::SCHEDULES).items.remove(0);
        schedule.last_unix_ms.ok_or_else(|| format!("{schedule:?}"))
    });
    let trace = wait_for("the trace of the order", || {
        let mut traces = home
            .api
            .fetch(&endpoints::TRACES.with("handler", "payment"))
            .items;
        traces
            .pop()
            .filter(|trace| trace.missing == 0)
            .ok_or_else(String::new)
    });
    let span = home
        .api
        .fetch(&endpoints::TRACE.at(trace.trace_id))
        .spans
        .remove(1)
        .span;
    (trace.trace_id.to_string(), span.span_id.to_string())
}

fn answers(home: &Home, (trace, span): &(String, String)) -> BTreeMap<&'static str, Value> {
    let routes = endpoints::ROUTES
        .iter()
        .filter(|route| route.method == "GET" && **route != endpoints::EVENTS.route);
    let answer = |template: &'static str| {
        let is_queue = template.contains("/queues/");
        let path = template
            .replace("{name}", if is_queue { "notes" } else { "checkout" })
            .replace("{id}", if template.contains("/traces/") { trace } else { "1" })
            .replace("{span}", span)
            .replace("{package}/{interface}", "{interface}")
            .replace("{interface}", "shop:currency%2Fcurrency")
            .replace("{function}", "convert");
        assert!(!path.contains('{'), "give the parameter of {path} a value");
        let response = home.api.send(Req::get(&path));
        let body = serde_json::from_slice(&response.body).unwrap_or_else(|_| response.text().into());
        (template.trim_start_matches("/api/v1"), body)
    };
    routes.map(|route| answer(route.path)).collect()
}

#[test]
fn answers_outlast_a_restart() {
    let rules = "[schedule.daily]\nqueue = 'daily'\ncron = '0 0 * * *'\ntimezone = 'UTC'\n[queue.reader]\ntopic = 'news'";
    let mut home = Home::shop().more_rules(PUBLIC_CATALOG).more_rules(rules).start();
    // The node seems to have been down for a long time, so it sends the message of today.
    let file = home.data().join("schedules.sent");
    let line = wait_for("the times of the schedule", || {
        std::fs::read_to_string(&file).map_err(|error| error.to_string())
    });
    home.interrupt();
    std::fs::write(&file, line.replace(line.split(' ').nth(1).unwrap(), "1")).unwrap();
    home.restart();
    let ids = fill(&home);
    let before = wait_for("two equal answers about the traces", || {
        let first = answers(&home, &ids);
        let second = answers(&home, &ids);
        if first["/traces"] == second["/traces"] {
            Ok(second)
        } else {
            Err(String::new())
        }
    });
    home.interrupt();
    home.restart();
    let mut unexpected = BTreeMap::new();
    for (path, after) in answers(&home, &ids) {
        let mut found = BTreeSet::new();
        differences(&before[path], &after, "", &mut found);
        let allowed = MAY_DIFFER
            .iter()
            .filter(|(other, _)| *other == path)
            .flat_map(|(_, fields)| *fields);
        found.retain(|field| !allowed.clone().any(|prefix| field.starts_with(prefix)));
        unexpected.extend((!found.is_empty()).then_some((path, found)));
    }
    assert!(unexpected.is_empty(), "{unexpected:?}");
}
