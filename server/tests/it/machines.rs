//! A cluster of three machines, each with an address of its own on loopback: they join, fail, return and leave.

use std::collections::BTreeSet;
use std::time::Duration;

use cleave_protocol::NodeName;
use cleave_protocol::api::event_log::{EventKind, LifecycleEvent};
use cleave_protocol::api::machines::MachineState;
use serde_json::{Value, json};

use crate::support::{
    Home, JoinedMachine, children_of, cleave, cluster_address, is_lost, is_ready, wait_for,
};
use crate::traces::checkout_trace;

/// Timeout of a call, which is long enough for a busy machine.
const CALL_TIMEOUT_MS: u64 = 10_000;
/// Pause between two calls under load.
const PAUSE: Duration = Duration::from_millis(5);

#[test]
#[ignore = "needs components"]
fn machines_return_after_a_crash_and_a_freeze() {
    let home = Home::with(&["guests/hostile-spin"])
        .cluster(cluster_address(1, 7_443))
        .start();
    let mut crashing = JoinedMachine::join(&home, "b", cluster_address(2, 7_443));
    let frozen = JoinedMachine::join(&home, "c", cluster_address(3, 7_443));
    let joined = crashing.wait(&home, "ready", is_ready);
    let status = joined.status.expect("a ready machine has a status");
    assert_eq!(
        (status.architecture.as_str(), status.problem),
        (std::env::consts::ARCH, None)
    );
    assert!(joined.clock_error_ns > 0, "the clocks were compared");
    frozen.wait(&home, "ready", is_ready);

    crashing.kill();
    frozen.signal(libc::SIGSTOP);
    let lost = crashing.wait(&home, "lost", is_lost);
    assert!(lost.last_error.is_some());
    frozen.wait(&home, "lost", is_lost);
    frozen.signal(libc::SIGCONT);
    frozen.wait(&home, "ready again", is_ready);
    crashing.restart();
    crashing.wait(&home, "ready again", is_ready);

    // Certificates are renewed every 10 s, also those of the agents.
    wait_for("further certificates", || {
        let events: Vec<LifecycleEvent> = home.api.list("/api/v1/event-log");
        let rotations = events
            .iter()
            .filter(|event| event.kind == EventKind::CertificatesRotated);
        match rotations.count() {
            0..3 => Err(format!("{events:?}")),
            _ => Ok(()),
        }
    });
    frozen.wait(&home, "ready with another certificate", is_ready);
}

#[test]
fn shop_spreads_over_two_machines_and_survives_the_loss_of_one() {
    let home = Home::shop()
        .placement("apart")
        .cluster(cluster_address(1, 7_543))
        .start();
    let mut machine = JoinedMachine::join(&home, "b", cluster_address(2, 7_543));
    let runs_there = |node: &NodeName| node.machine().is_some();
    machine.wait(&home, "running handlers", |machine| !machine.nodes.is_empty());
    home.wait_placed(1);
    let detail = checkout_trace(&home);
    let crossed: BTreeSet<_> = detail.spans.iter().map(|row| row.span.node.clone()).collect();
    assert!(crossed.iter().any(runs_there), "{crossed:?}");
    assert!(!crossed.iter().all(runs_there), "{crossed:?}");

    machine.kill();
    machine.wait(&home, "lost", |machine| {
        is_lost(machine) && machine.nodes.is_empty()
    });
    // The list of nodes follows that of the machines.
    wait_for("the nodes of the machine to go", || {
        let nodes = home.nodes();
        if nodes.iter().any(|node| runs_there(&node.name)) {
            Err(format!("{nodes:?}"))
        } else {
            Ok(())
        }
    });
    home.wait_placed(1);
    home.visitor().buy_something();
}

/// Calls the handler `catalog`, which must answer.
#[track_caller]
fn list_products(home: &Home) {
    let reply = home.call_within(
        "shop:catalog/catalog",
        "list-products",
        &json!([]),
        Some(CALL_TIMEOUT_MS),
    );
    let is_answered = reply.expect::<Value>()["result"]["ok"].is_array();
    assert!(is_answered, "{}", reply.text());
}

#[test]
fn drain_of_the_only_allowed_machine_fails_with_the_reason() {
    let home = Home::with(&["currency"])
        .more_rules("[cluster]\nlost_after = \"10s\"\n\n[handler.currency]\nmachines = [\"b\"]\n")
        .before_its_machines()
        .cluster(cluster_address(1, 9_343))
        .start();
    let _machine = JoinedMachine::join(&home, "b", cluster_address(2, 9_343));
    home.wait_serving("currency");
    let refused = cleave(&[
        "machine",
        "drain",
        "b",
        "--timeout",
        "1h",
        "--server",
        &home.url(),
    ])
    .failed(1);
    assert!(refused.stderr.contains("may run only on `b`"), "{refused:?}");
}

#[test]
fn drained_machines_fail_no_call() {
    let rules = "[cluster]\nlost_after = \"10s\"\n\n[handler.catalog]\nmachines = [\"b\", \"c\"]\n";
    let home = Home::with(&["catalog"])
        .more_rules(rules)
        .before_its_machines()
        .cluster(cluster_address(1, 7_943))
        .start();
    let joined = [("b", 2), ("c", 3)]
        .map(|(name, host)| JoinedMachine::join(&home, name, cluster_address(host, 7_943)));
    for machine in &joined {
        machine.wait(&home, "ready", is_ready);
    }
    home.wait_serving("catalog");
    home.wait_placed(1);
    let server = home.url();
    for verb in ["drain", "rm"] {
        let error = cleave(&["machine", verb, "hom", "--server", &server]).failed(1);
        assert!(error.stderr.contains("did you mean `home`?"), "{}", error.stderr);
    }
    std::thread::scope(|scope| {
        let drained = scope.spawn(|| {
            for name in ["b", "c", "b"] {
                cleave(&["machine", "drain", name, "--server", &server]).ok();
                cleave(&["machine", "drain", name, "--cancel", "--server", &server]).ok();
            }
        });
        while !drained.is_finished() {
            list_products(&home);
            // Leaves CPU time for the new processes.
            std::thread::sleep(PAUSE);
        }
    });
}

#[test]
fn removed_machine_needs_a_new_token() {
    let home = Home::with(&[]).cluster(cluster_address(1, 7_643)).start();
    let mut machine = JoinedMachine::join(&home, "b", cluster_address(2, 7_643));
    machine.wait(&home, "ready", is_ready);
    let run = |arguments: &[&str]| {
        let server = home.url();
        let all = [&["machine"][..], arguments, &["--server", server.as_str()]].concat();
        cleave(&all)
    };
    let listed = run(&["ls"]).ok().stdout;
    assert!(listed.lines().any(|line| line.starts_with("b  ")), "{listed}");
    assert!(
        run(&["token", "ls"]).ok().stdout.starts_with("no tokens"),
        "the token was used"
    );
    run(&["drain", "b"]).ok();
    machine.wait(&home, "draining", |machine| {
        machine.state == MachineState::Draining
    });
    run(&["drain", "b", "--cancel"]).ok();
    machine.wait(&home, "ready", is_ready);
    run(&["remove", "b"]).ok();
    run(&["remove", "b"]).failed(1);
    machine.kill();
    machine.restart();
    let (status, log) = machine.wait_end();
    assert!(!status.success());
    assert!(
        log.contains("was removed from the cluster and needs a new token"),
        "{log}"
    );
    assert!(children_of(home.pid()).is_empty(), "nothing else was started");
}
