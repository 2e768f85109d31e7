//! Tests of machines that join, fail and are drained, before, during and after a transition.

use super::*;
use crate::{MachineSet, ReadyMachine};

/// Returns a cluster of home's machine and others. Each is new.
fn machines(others: &[&str]) -> MachineSet {
    let others = others.iter().map(|name| MachineName::parse(name).unwrap());
    let machines = std::iter::once(MachineName::home()).chain(others);
    let machines: Vec<ReadyMachine> = machines
        .map(|name| ReadyMachine {
            name,
            cpus: 2,
            is_last_resort: false,
        })
        .collect();
    MachineSet {
        arrivals: machines.len() as u64 - 1,
        machines,
        ..MachineSet::default()
    }
}

/// Removes all machines but home's.
fn lose_machines(harness: &Harness, arrivals: u64) {
    harness.placement.set_machines(MachineSet {
        arrivals,
        ..machines(&[])
    });
}

/// Starts `ad` and `cart` together, on a cluster with the machine `b`. A request for `apart` starts `ad@b` and `cart`.
async fn cluster() -> Harness {
    let harness = Harness::settled(together()).await;
    harness.placement.set_machines(machines(&["b"]));
    harness.wait_until_settled().await;
    harness.nodes.clear_log();
    harness
}

async fn wait_for(harness: &Harness, entry: &str) {
    let is_logged = |state: &FakeState| state.log.iter().any(|line| line == entry);
    harness.nodes.wait_until(entry, is_logged).await;
}

#[tokio::test(start_paused = true)]
async fn new_machine_takes_over_a_node() {
    let harness = Harness::settled(apart()).await;
    harness.placement.set_machines(machines(&["b"]));
    wait_for(&harness, "ended ad").await;
    let log = harness.nodes.log();
    let order = ["start ad@b", "load ad@b", "publish ad@ad@b cart@cart", "drain ad"];
    let positions: Vec<usize> = order.iter().map(|line| position(&log, line)).collect();
    assert!(positions.is_sorted(), "{log:?}");
    harness.wait_until_settled().await;
    let status = harness.placement.status();
    assert_eq!((status.generation, status.actual_generation), (1, 1));
    assert_eq!(status.handlers[&handler("ad")].desired_nodes, [node("ad@b")]);
}

#[tokio::test(start_paused = true)]
async fn thousand_nodes_start_on_twenty_machines() {
    let others: Vec<String> = (1..20).map(|number| format!("m{number}")).collect();
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    let handlers: Vec<String> = (0..1_000).map(|number| format!("h{number}")).collect();
    let handlers: Vec<&str> = handlers.iter().map(String::as_str).collect();
    let harness = Harness::build(FakeNodes::default(), apart(), &[]);
    harness.placement.set_machines(machines(&others));
    harness.placement.set_inventory(inventory(&handlers));
    harness
        .wait_until("all nodes", |status| {
            status.handlers.len() == 1_000 && status.settled
        })
        .await;
    let routes = harness.nodes.read(|state| state.routes.clone()).unwrap();
    let at_home = routes.nodes.iter().filter(|node| node.name.machine().is_none());
    assert_eq!((routes.nodes.len(), at_home.count()), (1_001, 51));
}

#[tokio::test(start_paused = true)]
async fn machine_can_fail_while_its_node_starts() {
    for blocked in ["ad@b", "load ad@b"] {
        let harness = cluster().await;
        harness
            .nodes
            .write(|state| state.blocked.insert(blocked.to_owned()));
        let generation = harness.put(apart());
        let phase = if blocked == "ad@b" { "start ad@b" } else { blocked };
        wait_for(&harness, phase).await;
        lose_machines(&harness, 1);
        harness.wait_until_settled().await;
        assert_eq!(harness.placement.status().actual_generation, generation);
        let log = harness.nodes.log();
        assert!(log.contains(&"publish ad@ad cart@cart".to_owned()), "{log:?}");
        assert!(!log.iter().any(|line| line.contains("ad@ad@b")), "{log:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_that_failed_with_a_machine_is_repeated_without_it() {
    let harness = cluster().await;
    harness.nodes.write(|state| {
        state
            .broken_start
            .insert("ad@b".to_owned(), "the machine is lost".to_owned())
    });
    let generation = harness.put(apart());
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    assert_eq!(harness.placement.status().actual, together());
    lose_machines(&harness, 1);
    harness.wait_until_settled().await;
    let status = harness.placement.status();
    assert_eq!(
        (status.actual_generation, status.actual, status.error),
        (generation, apart(), None)
    );
}

#[tokio::test(start_paused = true)]
async fn nodes_of_a_lost_machine_are_replaced_and_do_not_return() {
    let harness = cluster().await;
    harness.put(apart());
    harness.wait_until_settled().await;
    let incarnation = incarnation_of(&harness, "ad@b");
    harness.nodes.clear_log();
    harness
        .nodes
        .write(|state| state.blocked.insert("drain ad@b".to_owned()));
    harness.event(down("ad@b", incarnation)).await;
    lose_machines(&harness, 1);
    wait_for(&harness, "publish ad@ad cart@cart").await;

    harness.nodes.clear_log();
    harness.placement.set_machines(machines(&["b"]));
    wait_for(&harness, "publish ad@ad cart@cart").await;
    assert!(!harness.nodes.log().contains(&"start ad@b".to_owned()));
    harness.nodes.write(|state| state.blocked.clear());
    harness.put(apart());
    wait_for(&harness, "start ad@b").await;
}

#[tokio::test(start_paused = true)]
async fn node_of_a_drained_machine_serves_until_it_is_replaced() {
    let harness = cluster().await;
    harness.put(apart());
    harness.wait_until_settled().await;
    harness.nodes.write(|state| {
        state
            .broken_start
            .insert("ad".to_owned(), "port in use".to_owned())
    });
    lose_machines(&harness, 1);
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    assert_eq!(harness.state("ad"), "serving");
    let place = harness.placement.status().handlers[&handler("ad")].clone();
    assert_eq!(
        (place.nodes, place.desired_nodes),
        (vec![node("ad@b")], vec![node("ad")])
    );
    assert!(!harness.nodes.log().contains(&"drain ad@b".to_owned()));
    harness.nodes.write(|state| state.broken_start.clear());
    wait_for(&harness, "ended ad@b").await;
    harness
        .wait_until("no error", |status| status.error.is_none())
        .await;
    assert_eq!(
        harness.placement.status().handlers[&handler("ad")].nodes,
        [node("ad")]
    );
}

#[tokio::test(start_paused = true)]
async fn handler_without_its_machine_does_not_block_a_placement() {
    let harness = cluster().await;
    let restricted = MachineSet {
        rules: [(handler("ad"), vec![MachineName::parse("c").unwrap()])].into(),
        ..machines(&["b"])
    };
    harness.placement.set_machines(restricted.clone());
    let generation = harness.put(apart());
    harness
        .wait_until("the placement", |status| status.actual_generation == generation)
        .await;
    let status = harness.placement.status();
    assert!(status.error.unwrap().starts_with("`ad` may run only on `c`"));
    let place = &status.handlers[&handler("ad")];
    assert_eq!(
        (place.state.as_str(), &place.desired_node),
        ("down", &node("ad@c"))
    );
    harness.placement.set_machines(MachineSet {
        rules: restricted.rules,
        ..machines(&["b", "c"])
    });
    harness.wait_until_settled().await;
    assert_eq!(
        harness.placement.status().handlers[&handler("ad")].nodes,
        [node("ad@c")]
    );
}
