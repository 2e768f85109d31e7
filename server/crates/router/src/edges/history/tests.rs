//! Tests of `History`: buckets, limits, and nodes that restart.

use std::collections::BTreeMap;

use cleave_protocol::InterfaceName;
use cleave_protocol::api::placement::{HandlerPlace, Placement};

use super::*;

fn key(callee: &str) -> EdgeKey {
    EdgeKey {
        caller: HandlerName::parse("frontend").unwrap(),
        callee: HandlerName::parse(callee).unwrap(),
        interface: InterfaceName::parse("shop:cart/cart@0.1.0").unwrap(),
    }
}

/// Returns the totals after these (calls, ns per call).
fn counts(calls: &[(u64, u64)]) -> CounterTotals {
    let mut counts = CounterTotals::default();
    for (count, ns) in calls {
        counts.latency.add(*ns, *count);
    }
    counts
}

fn close(history: &mut History, second: u64, calls: &[(u64, u64)]) {
    assert!(history.is_due(second * 1_000));
    history.close(
        second * 1_000,
        vec![(key("cart"), counts(calls), Transport::Direct)],
    );
}

#[test]
fn bucket_counts_calls_that_ended_in_it() {
    let mut history = History::default();
    close(&mut history, 100, &[(50, 9_000)]);
    close(&mut history, 110, &[(50, 9_000), (10, 100)]);
    close(&mut history, 120, &[(50, 9_000), (10, 100)]);
    close(&mut history, 130, &[(50, 9_000), (10, 100), (4, 1_000)]);
    assert!(!history.is_due(139_999));
    let response = history.recent(60);
    assert_eq!(
        (response.bucket_ms, response.first_unix_ms, response.buckets),
        (10_000, 100_000, 3)
    );
    let edge = &response.edges[0];
    assert_eq!(edge.calls, [10, 0, 4]);
    assert!(edge.errors.is_empty() && edge.transports.is_empty());
    assert!(edge.p50_ns[0].abs_diff(100) <= 2 && edge.p50_ns[1] == 0 && edge.p99_ns[2].abs_diff(1_000) <= 16);
}

#[test]
fn rate_covers_the_recorded_part_of_a_period() {
    let mut history = History::default();
    assert_eq!(history.rate_between(&key("cart"), None, None), None);
    close(&mut history, 100, &[(50, 100)]);
    close(&mut history, 110, &[(90, 100)]);
    close(&mut history, 120, &[(110, 100)]);
    let rate = |since, until| history.rate_between(&key("cart"), since, until);
    assert_eq!(rate(None, None), Some(3.0));
    assert_eq!(rate(Some(5_000), Some(105_000)), Some(4.0));
    assert_eq!(rate(Some(110_000), None), Some(2.0));
    assert_eq!(
        rate(None, Some(100_000)),
        None,
        "it ended before the first bucket"
    );
    assert_eq!(
        history.rate_between(&key("ad"), None, None),
        Some(0.0),
        "it was not called"
    );
}

#[test]
fn history_is_bounded_in_time_and_edges() {
    let mut history = History::default();
    for step in 0..500u64 {
        let counted = (0..EDGES_MAX + 3).map(|at| {
            (
                key(&format!("h{at}")),
                counts(&[(step + 1, 100)]),
                Transport::Quic,
            )
        });
        // Only a few steps have all edges, because a thousand histograms per step are slow.
        let counted: Vec<_> = if step < 2 { counted.collect() } else { counted.take(1).collect() };
        history.close(1_000_000 + step * BUCKET_MS, counted);
    }
    assert_eq!(history.edges.len(), EDGES_MAX);
    let response = history.recent(60);
    assert_eq!((response.edges.len(), response.buckets), (1, 360));
    assert_eq!(response.edges[0].calls, vec![1; 360]);
    assert_eq!(history.recent(1).buckets, 6);
}

#[test]
fn many_edges_have_longer_buckets() {
    let mut history = History::default();
    for step in 0..361u64 {
        let counted = (0..300).map(|at| {
            (
                key(&format!("h{at}")),
                counts(&[(step + 1, 100)]),
                Transport::Quic,
            )
        });
        history.close(1_000_000 + step * BUCKET_MS, counted.collect());
    }
    let response = history.recent(60);
    assert_eq!((response.bucket_ms, response.buckets), (30_000, 120));
    assert_eq!(response.edges[7].calls, vec![3; 120]);
}

fn node(name: &str, incarnation: u64, state: NodeState) -> Node {
    Node {
        name: NodeName::parse(name).unwrap(),
        state,
        pid: 1,
        address: None,
        incarnation,
        handlers: Vec::new(),
        started_unix_ms: 0,
        cpu_seconds: Some(0.0),
        api_cpu_seconds: None,
        load_tests_cpu_seconds: None,
        memory_bytes: None,
        resident_bytes: Some(0),
        network_bytes_sent: 0,
        network_bytes_received: 0,
        last_error: Some("exit code 137".to_owned()),
        certificate: None,
    }
}

fn placement_status(handler: &str, node: &str) -> PlacementStatus {
    let node = NodeName::parse(node).unwrap();
    let place = HandlerPlace {
        node: Some(node.clone()),
        desired_node: node.clone(),
        nodes: vec![node.clone()],
        desired_nodes: vec![node],
        state: "serving".to_owned(),
    };
    PlacementStatus {
        generation: 1,
        actual_generation: 1,
        desired: Placement::default(),
        actual: Placement::default(),
        settled: true,
        after_tour: None,
        file: Placement::default(),
        handlers: BTreeMap::from([(HandlerName::parse(handler).unwrap(), place)]),
        notes: Vec::new(),
        without_machine: Vec::new(),
        error: None,
    }
}

#[test]
fn restart_between_samples_records_both_events() {
    let mut history = History::default();
    let status = placement_status("cart", "cart");
    for (second, incarnation, state) in [
        (1, 1, NodeState::Ready),
        (2, 1, NodeState::Ready),
        (3, 1, NodeState::Down),
        (4, 2, NodeState::Ready),
        (5, 3, NodeState::Ready),
    ] {
        history.record_topology(second * 1_000, &[node("cart", incarnation, state)], &status);
    }
    history.record_topology(6_000, &[], &status);
    let changes: Vec<_> = history
        .events
        .iter()
        .map(|event| (event.unix_ms, event.change))
        .collect();
    assert_eq!(
        changes,
        [
            (1_000, NodeChange::Ready),
            (3_000, NodeChange::Down),
            (4_000, NodeChange::Ready),
            (5_000, NodeChange::Down),
            (5_000, NodeChange::Ready),
            (6_000, NodeChange::Gone),
        ]
    );
    assert_eq!(history.events[1].reason.as_deref(), Some("exit code 137"));
    for second in 0..2_000 {
        let state = if second % 2 == 0 { NodeState::Down } else { NodeState::Ready };
        history.record_topology(10_000 + second, &[node("cart", second, state)], &status);
    }
    assert_eq!(history.events.len(), EVENTS_MAX);
}

#[test]
fn planned_replacement_between_samples_is_no_crash() {
    let mut history = History::default();
    let status = placement_status("cart", "cart");
    for incarnation in [1, 2] {
        let node = Node {
            last_error: None,
            ..node("cart", incarnation, NodeState::Ready)
        };
        history.record_topology(incarnation * 1_000, &[node], &status);
    }

    let changes = Vec::from_iter(history.events.iter().map(|event| event.change));
    assert_eq!(changes, [NodeChange::Ready, NodeChange::Gone, NodeChange::Ready]);
}

#[test]
fn placement_is_known_for_every_moment() {
    let mut history = History::default();
    history.record_topology(1_000, &[], &placement_status("cart", "home"));
    history.record_topology(2_000, &[], &placement_status("cart", "home"));
    history.record_topology(3_000, &[], &placement_status("cart", "cart"));
    assert_eq!(history.placements.len(), 2);
    let at = |unix_ms| {
        let snapshot = history.placement_at(unix_ms).unwrap();
        snapshot.handlers.values().next().unwrap().to_string()
    };
    assert_eq!([at(500), at(2_999), at(3_000)], ["home", "home", "cart"]);
    for step in 0..1_000u64 {
        let node = if step % 2 == 0 { "home" } else { "cart" };
        history.record_topology(4_000 + step, &[], &placement_status("cart", node));
    }
    assert_eq!(history.placements.len(), PLACEMENTS_MAX);
}
