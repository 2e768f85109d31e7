//! The labs apart: participants in several processes agree by calls over the network. `browser/labs.rs` completes the
//! steps of their page, with all participants in one process.

use serde_json::{Value, json};

use crate::support::{Home, cleave, wait_for};

/// Participants of each process. Those with the same role are in different ones.
const PROCESSES: [&[&str]; 3] = [
    &["raft-1", "raft-2", "checkout-1"],
    &["raft-3", "raft-4", "payment-1"],
    &["raft-5", "checkout-2", "shipping-1"],
];
const RAFT: [&str; 5] = ["raft-1", "raft-2", "raft-3", "raft-4", "raft-5"];
const COORDINATORS: [&str; 2] = ["checkout-1", "checkout-2"];
const SERVICES: [&str; 2] = ["payment-1", "shipping-1"];

/// Starts some participants of `cleave demo --labs`, with the configuration that it gives them.
pub(crate) fn start(is_wanted: impl Fn(&str) -> bool) -> Home {
    let directory = tempfile::tempdir().expect("a directory for the export");
    let path = directory.path().to_str().expect("the path is text");
    cleave(&["demo", "--labs", "--export", path]).ok();
    let config = std::fs::read_to_string(directory.path().join("cleave.toml"));
    let config = config.expect("the configuration was exported");
    // The first section of each participant has its grants.
    let mut participants = config.split("\n[handler.");
    let mut rules = participants.next().unwrap_or_default().to_owned();
    for sections in participants {
        let (name, _) = sections.split_once(']').expect("a section has a name");
        if is_wanted(name) {
            rules.push_str("\n[handler.");
            rules.push_str(sections);
        }
    }
    let handlers = directory.path().join("data/handlers");
    for component in std::fs::read_dir(&handlers).expect("the components were exported") {
        let path = component.expect("the folder can be read").path();
        let name = path.file_stem().and_then(|name| name.to_str());
        if !is_wanted(name.expect("a component has a name")) {
            std::fs::remove_file(&path).expect("the component can be deleted");
        }
    }
    Home::with(&[]).components_in(&handlers).rules(&rules).start()
}

/// Calls a function of a participant, and returns its result.
#[track_caller]
fn call(home: &Home, participant: &str, function: &str, args: &Value) -> Value {
    let interface = if RAFT.contains(&participant) {
        "raft"
    } else if COORDINATORS.contains(&participant) {
        "coordinator"
    } else {
        "resource-manager"
    };
    let path = format!("{participant}@cleave:labs/{interface}");
    home.call(&path, function, args).expect::<Value>()["result"].take()
}

/// Returns a property of a participant.
#[track_caller]
fn fact(home: &Home, participant: &str, name: &str) -> Value {
    let mut status = call(home, participant, "status", &Value::Null);
    let facts = status["ok"]["facts"].as_array_mut().into_iter().flatten();
    let mut values = facts.filter(|fact| fact["name"] == name);
    values.next().map(|fact| fact["value"].take()).unwrap_or_default()
}

/// Places an order in each way, and checks what the participants have counted: calls, messages and writes to disk.
fn place_orders(home: &Home) {
    for (method, status, counted) in [
        ("two-phase-commit", "done", [4, 0, 9]),
        ("saga", "done", [2, 0, 5]),
        ("outbox", "open", [0, 5, 6]),
    ] {
        let services = || SERVICES.map(|service| fact(home, service, "done orders"));
        let before = services();
        let ordered = call(home, "checkout-1", "place-order", &json!([method, false]));
        assert_eq!(ordered, json!({ "ok": status }), "{method}");
        wait_for("both services to do the order", || {
            let now = services();
            let are_done = now.iter().zip(&before).all(|(now, before)| now != before);
            are_done.then_some(()).ok_or_else(|| format!("{now:?}"))
        });
        let cost = wait_for("the end of the order", || {
            let cost = call(home, "checkout-1", "cost", &Value::Null)["ok"].take();
            if cost["duration-ms"].is_u64() { Ok(cost) } else { Err(cost.to_string()) }
        });
        let cost = ["calls", "messages", "writes"].map(|name| cost[name].clone());
        assert_eq!(cost, counted, "{method}");
    }
}

/// Scenario: the participants of Raft and of two-phase commit share three processes.
#[test]
fn participants_agree_apart() {
    let home = start(|name| PROCESSES.concat().contains(&name));
    home.place(&json!({ "mode": "groups", "groups": PROCESSES }));
    let is_started = json!({ "ok": null });
    for participant in RAFT {
        let started = call(&home, participant, "start", &json!([RAFT]));
        assert_eq!(started, is_started, "{participant}");
    }
    for participant in COORDINATORS.into_iter().chain(SERVICES) {
        let started = call(&home, participant, "start", &json!([COORDINATORS, SERVICES]));
        assert_eq!(started, is_started, "{participant}");
    }

    // Meanwhile, the others elect a leader, which takes some seconds.
    place_orders(&home);

    let leader = wait_for("a leader that has committed its no-op", || {
        let is_leader = |name: &&str| {
            call(&home, name, "status", &Value::Null)["ok"]["state"] == "leader"
                && fact(&home, name, "committed entries") != "0"
        };
        RAFT.into_iter()
            .find(is_leader)
            .ok_or_else(|| "there is none".to_owned())
    });
    let stored = call(&home, leader, "propose", &json!(["tea"]));
    let log = fact(&home, leader, "log");
    let no_ops = log.as_str().unwrap_or_default().matches("no-op").count();
    assert_eq!(stored, json!({ "ok": no_ops + 1 }), "{leader}: {log}");
    wait_for("the entry to be committed for everybody", || {
        let logs = RAFT.map(|name| (fact(&home, name, "committed entries"), fact(&home, name, "log")));
        let is_equal = logs
            .iter()
            .all(|log| log.0 == stored["ok"].to_string().as_str() && log.1 == logs[0].1);
        is_equal.then_some(()).ok_or_else(|| format!("{logs:?}"))
    });
}
