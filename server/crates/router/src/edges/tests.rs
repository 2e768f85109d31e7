//! Tests of `Edges`.

use super::*;

fn key(caller: &str, callee: &str) -> EdgeKey {
    EdgeKey {
        caller: HandlerName::parse(caller).unwrap(),
        callee: HandlerName::parse(callee).unwrap(),
        interface: InterfaceName::parse(&format!("shop:{callee}/{callee}@0.1.0")).unwrap(),
    }
}

fn completed(latency_ns: u64) -> CompletedCall {
    CompletedCall {
        transport: Transport::Direct,
        outcome: Outcome::Succeeded,
        latency_ns,
        bytes_in: 10,
        bytes_out: 100,
    }
}

fn edges() -> Edges {
    Edges::new(Clock::test(1_000_000))
}

fn node(name: &str) -> NodeName {
    NodeName::parse(name).unwrap()
}

/// Returns the counters of a node that has recorded these calls.
fn node_metrics(calls: &[(&EdgeKey, CompletedCall)]) -> Vec<EdgeMetrics> {
    let child = edges();
    for (key, completed) in calls {
        child.counters(key).record(*completed);
    }
    child.export_counters()
}

#[test]
fn outcomes_are_counted_separately() {
    let edges = edges();
    let cart = key("frontend", "cart");
    edges.counters(&cart).record(completed(1_000));
    edges.counters(&cart).record(CompletedCall {
        outcome: Outcome::ReturnedError,
        ..completed(2_000)
    });
    edges.counters(&cart).record(CompletedCall {
        outcome: Outcome::Failed,
        transport: Transport::Quic,
        ..completed(3_000)
    });
    edges.counters(&key("checkout", "cart")).record(completed(7));
    let snapshot = edges.snapshot();
    assert_eq!(snapshot.len(), 2);
    assert_eq!(snapshot[0].caller.as_str(), "checkout");
    let edge = &snapshot[1];
    assert_eq!((edge.calls, edge.returned_errors, edge.errors), (3, 1, 1));
    assert_eq!((edge.bytes_in, edge.bytes_out), (30, 300));
    assert_eq!(edge.transport, Transport::Quic);
    assert_eq!(edge.latency_ns.max, 3_000);
    assert!(edge.latency_ns.p50.abs_diff(2_000) <= 2_000 / 64);
    assert_eq!((edge.rate_per_s, edge.error_rate_per_s), (0.3, 0.1));
}

#[test]
fn errors_of_all_nodes_keep_their_outcomes() {
    let edges = edges();
    let cart = key("frontend", "cart");
    let with = |outcome| CompletedCall {
        outcome,
        ..completed(1_000)
    };
    edges.counters(&cart).record(with(Outcome::Stopped));

    // The second report has the calls of the first one too.
    let calls = ErrorCounts::OUTCOMES.map(|outcome| (&cart, with(outcome)));
    edges.merge(&node("frontend"), 1, node_metrics(&calls[..2]));
    edges.merge(&node("frontend"), 1, node_metrics(&calls));

    let edge = edges.snapshot().remove(0);
    let expected = ErrorCounts {
        failed: 1,
        refused: 1,
        stopped: 2,
        retried: 1,
    };
    assert_eq!(
        (edge.errors, edge.errors_by_outcome, edge.recent_errors),
        (5, expected, expected)
    );
    assert_eq!(edges.updated().callees[&cart.callee].errors, expected);
}

#[test]
fn concurrent_recording_loses_nothing() {
    const THREADS: u64 = 8;
    const CALLS: u64 = 20_000;
    let edges = edges();
    let cart = key("frontend", "cart");
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let edges = &edges;
            let cart = &cart;
            scope.spawn(move || {
                let counters = edges.counters(cart);
                for call in 0..CALLS {
                    counters.record(completed(thread * CALLS + call));
                    if call % 1_000 == 0 {
                        edges.snapshot();
                    }
                }
            });
        }
    });
    let edge = &edges.snapshot()[0];
    assert_eq!(edge.calls, THREADS * CALLS);
    assert_eq!(edge.bytes_in, 10 * THREADS * CALLS);
    assert_eq!(edge.latency_ns.max, THREADS * CALLS - 1);
    let exported: u64 = edges.export_counters()[0]
        .latency_ns
        .iter()
        .map(|(_, count)| count)
        .sum();
    assert_eq!(exported, THREADS * CALLS);
}

#[test]
fn rates_cover_last_ten_seconds() {
    let clock = Clock::test(1_000_000);
    let edges = Edges::new(clock.clone());
    let cart = key("frontend", "cart");
    for _ in 0..30 {
        for _ in 0..20 {
            edges.counters(&cart).record(completed(5));
        }
        clock.advance(Duration::from_secs(1));
        edges.sample();
    }
    assert_eq!(edges.snapshot()[0].rate_per_s, 20.0);
    for _ in 0..10 {
        clock.advance(Duration::from_secs(1));
        edges.sample();
    }
    let edge = &edges.snapshot()[0];
    assert_eq!((edge.rate_per_s, edge.calls), (0.0, 600));
}

#[test]
fn rates_and_history_survive_clock_change() {
    const HOUR_MS: i64 = 3_600_000;
    let clock = Clock::test(1_000_000_000);
    let edges = Edges::new(clock.clone());
    let cart = key("frontend", "cart");
    for adjustment_ms in [0, -2 * HOUR_MS, 50 * HOUR_MS] {
        clock.adjust(adjustment_ms);
        for _ in 0..30 {
            for _ in 0..20 {
                edges.counters(&cart).record(completed(5));
            }
            clock.advance(Duration::from_secs(1));
            edges.sample();
        }
        assert_eq!(edges.snapshot()[0].rate_per_s, 20.0, "set by {adjustment_ms} ms");
        let history = edges.recent_history(1);
        let last_ms = history.first_unix_ms + u64::from(history.buckets) * history.bucket_ms;
        assert_eq!(last_ms, clock.now_ms() / 10_000 * 10_000);
        let counted = history.edges[0].calls.iter().sum::<u32>();
        assert!(
            counted >= 400,
            "set by {adjustment_ms} ms: {:?}",
            history.edges[0].calls
        );
    }
}

#[test]
fn counters_of_nodes_survive_their_restart() {
    let home = edges();
    let cart = key("frontend", "cart");
    let quic = |latency_ns| CompletedCall {
        transport: Transport::Quic,
        ..completed(latency_ns)
    };
    home.counters(&cart).record(completed(100));

    let first = [(&cart, quic(1_000)), (&cart, quic(2_000))];
    home.merge(&node("frontend"), 1, node_metrics(&first[..1]));
    home.merge(&node("frontend"), 1, node_metrics(&first));
    let edge = &home.snapshot()[0];
    assert_eq!((edge.calls, edge.latency_ns.max), (3, 2_000));

    // After a restart the node counts from zero, but the home node keeps its earlier totals.
    home.merge(&node("frontend"), 2, Vec::new());
    assert_eq!(home.snapshot()[0].calls, 3);
    home.merge(&node("frontend"), 2, node_metrics(&[(&cart, quic(500))]));
    let edge = &home.snapshot()[0];
    assert_eq!((edge.calls, edge.bytes_out), (4, 400));
    assert_eq!((edge.latency_ns.max, edge.transport), (2_000, Transport::Quic));

    // Late counters of the first incarnation are ignored.
    home.merge(&node("frontend"), 1, node_metrics(&first));
    assert_eq!(home.snapshot()[0].calls, 4);

    // Counters of another node and the home node's own calls are added.
    home.merge(&node("group-1"), 1, node_metrics(&[(&cart, quic(1))]));
    home.counters(&cart).record(completed(100));
    let edge = &home.snapshot()[0];
    assert_eq!((edge.calls, edge.transport), (6, Transport::Direct));
}

#[test]
fn duplicate_counters_are_merged_once() {
    let home = edges();
    let cart = key("frontend", "cart");
    let batch = node_metrics(&[(&cart, completed(9)), (&cart, completed(11))]);
    home.merge(&node("frontend"), 1, batch.clone());
    home.merge(&node("frontend"), 1, batch);
    assert_eq!(home.snapshot()[0].calls, 2);
}

#[test]
fn removed_handler_takes_its_edges_but_not_the_calls_of_its_callees() {
    let home = edges();
    let cart = key("frontend", "cart");
    let ad = key("checkout", "ad");
    let install = |names: &[&str]| {
        home.set_installed(
            names
                .iter()
                .map(|name| HandlerName::parse(name).unwrap())
                .collect(),
        );
    };
    let calls = || Vec::from_iter(home.snapshot().iter().map(|edge| edge.calls));
    let report = |calls| {
        home.merge(
            &node("checkout"),
            1,
            node_metrics(&vec![(&ad, completed(9)); calls]),
        )
    };
    home.counters(&cart).record(completed(5));
    report(2);
    assert_eq!(calls(), [2, 1]);
    install(&["cart", "checkout"]);
    report(2);
    assert!(calls().is_empty() && home.latencies().is_empty() && home.local_counters().is_empty());
    assert_eq!(home.updated().callees[&cart.callee].calls, 1);
    // The node of the caller still has the calls of the removed handler in its totals.
    install(&["ad", "cart", "checkout"]);
    report(3);
    assert_eq!((calls(), home.updated().callees[&ad.callee].calls), (vec![1], 1));
}

#[test]
fn requests_have_rates_and_a_history_but_no_edge() {
    let clock = Clock::test(1_000_000);
    let edges = Edges::new(clock.clone());
    edges.sample();
    for request in 0..200 {
        let outcome = if request < 158 { Outcome::Refused } else { Outcome::Succeeded };
        edges.count_request(Duration::from_millis(1), outcome);
    }
    clock.advance(Duration::from_secs(10));
    edges.sample();
    let rates = edges.request_rates();
    assert_eq!(
        (rates.calls_per_s, rates.errors_per_s, rates.errors.refused),
        (20.0, 15.8, 158)
    );
    let history = edges.recent_history(1);
    let requests = history.requests.unwrap();
    assert_eq!(requests.errors_at(0), rates.errors);
    assert_eq!((requests.calls, requests.errors), (vec![200], vec![158]));
    assert!(history.edges.is_empty() && edges.snapshot().is_empty());
}

#[test]
fn slow_means_above_recent_p99() {
    let edges = edges();
    let counters = edges.counters(&key("frontend", "cart"));
    for _ in 0..999 {
        counters.record(completed(10_000));
    }
    assert!(!counters.is_slow(250_000_000), "too few calls to tell");
    assert!(counters.is_slow(250_000_001), "that is always slow");
    counters.record(completed(10_000));
    assert!(counters.is_slow(20_000));
    assert!(!counters.is_slow(10_000), "as slow as all others is not slow");

    // Calls now leave the process, so the former slow latency becomes normal after a thousand calls.
    for _ in 0..1_000 {
        counters.record(completed(200_000));
    }
    assert!(!counters.is_slow(200_000));
    assert!(counters.is_slow(400_000));
}

#[test]
fn edges_beyond_limit_are_not_counted() {
    let edges = edges();
    for at in 0..EDGES_MAX + 5 {
        edges
            .counters(&key(&format!("h{at}"), "cart"))
            .record(completed(1));
    }
    assert_eq!(edges.snapshot().len(), EDGES_MAX);
}

#[tokio::test]
async fn sampling_stops_with_tasks() {
    let tasks = Tasks::new();
    Arc::new(edges()).start(&tasks);
    assert_eq!(tasks.drain(Duration::from_secs(30)).await, Ok(()));
}

#[test]
fn percentiles_belong_to_the_placement_in_which_a_node_made_the_calls() {
    let (home, child) = (edges(), edges());
    let edge = key("frontend", "cart");
    let place = |generation, placement: &str| {
        home.set_routes(&Arc::new(Routes {
            generation,
            placement: placement.to_owned(),
            ..Routes::default()
        }));
    };
    let call_on_child = |ns| {
        child.counters(&edge).record(completed(ns));
        home.merge(&node("frontend"), 1, child.export_counters());
    };
    let shown = || {
        let placements = home.snapshot().remove(0).placements.into_iter();
        Vec::from_iter(placements.map(|it| {
            format!(
                "{} {} {}..{}",
                it.placement, it.calls, it.latency_ns.p50, it.latency_ns.max
            )
        }))
    };

    // Latencies below 64 ns are exact.
    place(1, "together");
    (1..=9).for_each(|ns| home.counters(&edge).record(completed(ns)));
    place(2, "apart");
    assert_eq!(home.snapshot()[0].latency_ns, Default::default());

    call_on_child(50);
    home.set_node_generation(&node("frontend"), 2);
    assert_eq!(shown(), ["apart 1 50..50", "together 9 5..9"]);

    // The last report of the child arrives after the change.
    place(3, "together");
    call_on_child(60);
    assert_eq!(shown(), ["apart 2 50..60"]);

    home.counters(&edge).record(completed(2));
    assert_eq!(shown(), ["apart 2 50..60", "together 1 2..2"]);
    let listed = home.snapshot().remove(0);
    assert_eq!((listed.calls, listed.latency_ns.p99), (12, 2));
}

#[test]
fn maximum_of_a_placement_is_exact_after_a_slower_call_in_another() {
    let edge = key("frontend", "cart");
    // The earlier call is in the same bucket, or in a higher one.
    for (earlier_ns, is_on_child) in [2_200_000, 9_000_000]
        .map(|ns| [(ns, false), (ns, true)])
        .concat()
    {
        let (home, child) = (edges(), edges());
        let max_after = |ns| {
            let caller = if is_on_child { &child } else { &home };
            caller.counters(&edge).record(completed(ns));
            home.merge(&node("frontend"), 1, child.export_counters());
            home.snapshot()[0].latency_ns.max
        };
        assert_eq!(max_after(earlier_ns), earlier_ns);

        home.set_routes(&Arc::new(Routes {
            generation: 2,
            placement: "apart".to_owned(),
            ..Routes::default()
        }));

        assert_eq!(max_after(2_192_910), 2_192_910, "after {earlier_ns}");
        assert_eq!(max_after(1_000), 2_192_910);
    }
}
