//! Tests of the estimate with requests of known durations.

use cleave_protocol::NodeName;
use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::placement::{Mode, Placement};

use super::super::request::tests::{request, with_one_interface};
use super::super::traces::Stored;
use super::*;

/// Calls over QUIC cost this.
const QUIC_NS: u64 = 50_000;

/// Creates a placement with `cart` at home or on its own node. All other handlers are at home.
fn places(cart: &str, suffix: &str) -> Places {
    let node = match cart {
        "home" => NodeName::home(),
        name => NodeName::parse(name).unwrap(),
    };
    let options = cleave_protocol::TransportOptions::default();
    let options = match suffix {
        "" => options,
        suffix => options.with_suffix_part(suffix).unwrap(),
    };
    let placement = Placement {
        mode: Mode::Groups,
        ..Placement::default()
    };
    Places {
        placement: placement.with_transport_options(options),
        nodes: [("cart".parse().unwrap(), node)].into(),
    }
}

fn costs(sources: &[&[Request]]) -> Costs {
    let estimates: EdgeCosts =
        serde_json::from_str(r#"{"now_unix_ms": 0, "requests": 0, "calls": 0, "edges": []}"#).unwrap();
    Costs::new(
        &Vec::from_iter(sources.iter().map(|requests| (*requests, None))),
        &estimates,
    )
}

/// Creates requests in these intervals. Each takes 1 ms and calls `cart`, and the call travels for `travel_ns`.
fn requests(transport: Transport, travel_ns: u64, interval_ms: u64) -> Vec<Request> {
    let request = |index| {
        let mut request = request(1_000_000, transport, &[("cart", 100_000, travel_ns * 5)]);
        request.start_unix_ns = index * interval_ms * 1_000_000;
        request
    };
    (0..100).map(request).collect()
}

/// What the tests read of an estimate.
struct Rows {
    total: Row,
    operation: Row,
    edges: Vec<EdgeRow>,
    transports: BTreeSet<Transport>,
    uncertain: f64,
}

fn rows(requests: &[Request], [current, target]: [&Places; 2], costs: &Costs, usage: Option<Usage>) -> Rows {
    let operations = &operations(requests);
    let estimate = Input {
        requests,
        operations,
        current,
        target,
        costs,
        usage,
        seed: 1,
    }
    .estimate();
    Rows {
        total: Row::new("", &estimate.outcome.total()),
        operation: Row::new("", estimate.outcome.operations.values().next().unwrap()),
        edges: estimate.edges,
        transports: estimate.transports,
        uncertain: estimate.uncertain,
    }
}

fn estimate(target: &Places, usage: Option<Usage>) -> Rows {
    let one = request(
        1_000_000,
        Transport::Direct,
        &[("cart", 100_000, 50_000), ("ad", 200_000, 50_000)],
    );
    let past = requests(Transport::Quic, QUIC_NS, 1);
    let requests = vec![one; 50];
    rows(
        &requests,
        [&places("home", ""), target],
        &costs(&[&past, &requests]),
        usage,
    )
}

#[test]
fn moved_handler_without_calls_is_unreached() {
    for (callee, expected) in [("cart", ""), ("ad", "cart")] {
        let requests = [request(
            1_000_000,
            Transport::Direct,
            &[(callee, 100_000, 50_000)],
        )];
        let input = Input {
            requests: &requests,
            operations: &operations(&requests),
            current: &places("home", ""),
            target: &places("cart", ""),
            costs: &Costs::default(),
            usage: None,
            seed: 1,
        };
        assert_eq!(input.unreached().concat(), expected);
    }
}

#[test]
fn only_calls_between_processes_get_the_cost_of_their_transport() {
    let estimate = estimate(&places("cart", ""), None);
    // The recorded call already travelled for 10 µs.
    assert_eq!(estimate.total.current.p50, 1_000_000);
    assert_eq!(estimate.total.predicted.p50, 1_000_000 + QUIC_NS - 10_000);
    let edges = &estimate.edges;
    let affected = [&estimate.operation, &edges[0].row, &edges[1].row].map(|row| row.is_affected);
    assert_eq!(affected, [true, true, false]);
    assert_eq!(
        (edges[0].transport, edges[0].predicted_transport),
        ("direct", "quic")
    );
    assert_eq!(edges[0].row.predicted.p50, 50_000 + QUIC_NS - 10_000);
    assert_eq!(
        (edges[1].predicted_transport, edges[1].row.predicted.p50),
        ("direct", 50_000)
    );
}

#[test]
fn split_does_not_save_the_waiting_of_local_calls() {
    let mut local = requests(Transport::Direct, 3 * QUIC_NS, 1);
    local.extend(requests(Transport::Direct, 10_000, 1));
    let remote = requests(Transport::Quic, QUIC_NS, 1);
    let input = Input {
        requests: &local,
        operations: &operations(&local),
        current: &places("home", ""),
        target: &places("cart", ""),
        costs: &costs(&[&remote]),
        usage: None,
        seed: 1,
    };
    let row = input.estimate().outcome.ranked(Vec::new(), 1.0, true);
    // Half of the calls get 40 µs longer, and the others keep their time.
    assert_eq!(row.mean_change_ns, Some(20_000));
    assert!(row.change_ns.unwrap().low >= 0, "{row:?}");
    assert_eq!(row.operation.unwrap().sum.unwrap().each_ns.low, 20_000);
}

#[test]
fn same_placement_predicts_the_recorded_latency() {
    let estimate = estimate(&places("home", ""), None);
    assert_eq!(estimate.total.predicted, estimate.total.current);
    assert!(estimate.transports.is_empty());
}

#[test]
fn emulated_delay_counts_in_both_directions() {
    let estimate = estimate(&places("cart", "2ms"), None);
    assert_eq!(estimate.total.predicted.p50, 5_000_000 + QUIC_NS - 10_000);
}

#[test]
fn recorded_delay_counts_once() {
    let slow = request(
        30_000_000,
        Transport::Quic,
        &[("cart", 100_000, (4_000_000 + QUIC_NS) * 5)],
    );
    let requests = vec![slow; 50];
    let current = places("cart", "2ms");
    let estimates =
        serde_json::from_str(r#"{"now_unix_ms": 0, "requests": 0, "calls": 0, "edges": []}"#).unwrap();
    let past = self::requests(Transport::Direct, 10_000, 1);
    let costs = Costs::new(&[(&requests, Some(&current)), (&past, None)], &estimates);
    assert_eq!(costs.over(Transport::Quic).unwrap().round_trip_p50_ns(), QUIC_NS);
    let merged = rows(&requests, [&current, &places("home", "")], &costs, None);
    assert_eq!(merged.total.predicted.p50, 26_000_000 - QUIC_NS + 10_000);
}

#[test]
fn higher_load_slows_down_all_work() {
    let usage = |busy_cores| Usage {
        cores: 2,
        busy_cores,
        requests_per_s: 1_000.0,
    };
    let idle = estimate(&places("cart", ""), Some(usage(0.0)))
        .total
        .predicted
        .p50;
    let busy = estimate(&places("cart", ""), Some(usage(1.7)))
        .total
        .predicted
        .p50;
    assert!(busy > idle, "{busy} {idle}");
    // Most requests find a free core, and some do not.
    let half = estimate(&places("cart", ""), Some(usage(1.0))).total.predicted;
    assert!(
        half.p50 == idle && half.p99 * 10 > half.p50 * 11,
        "{half:?} {idle}"
    );
}

#[test]
fn calls_to_idle_processes_cost_more() {
    let busy = requests(Transport::Quic, 50_000, 2);
    let idle = requests(Transport::Quic, 200_000, 2_000);
    let predict = |sources: &[&[Request]], interval_ms| {
        let requests = requests(Transport::Direct, 10_000, interval_ms);
        let estimate = rows(
            &requests,
            [&places("home", ""), &places("cart", "")],
            &costs(sources),
            None,
        );
        (estimate.total.predicted.p50, estimate.uncertain > 0.5)
    };
    assert_eq!(predict(&[&busy, &idle], 2), (1_040_000, false));
    assert_eq!(predict(&[&busy, &idle], 2_000), (1_190_000, false));
    // Without calls after such pauses, the others are the best guess.
    assert_eq!(predict(&[&busy], 2_000), (1_040_000, true));
}

#[test]
fn calls_are_counted_by_callee_and_in_consumers() {
    let calls = [("cart", 100, 50), ("ad", 200, 50), ("ad", 300, 50)];
    let mut sender = with_one_interface(request(1_000, Transport::Direct, &calls));
    let message = request(9_000, Transport::Direct, &[("email", 100, 50)]);
    sender.messages = vec![message; 3];
    let requests = [sender, request(1_000, Transport::Direct, &[])];
    let estimate = rows(
        &requests,
        [&places("home", ""), &places("cart", "")],
        &costs(&[]),
        None,
    );
    let edges = estimate.edges.iter();
    let edges: BTreeMap<&str, (f64, &str)> = edges
        .map(|edge| {
            (
                edge.callee.as_str(),
                (edge.calls_per_request, edge.predicted_transport),
            )
        })
        .collect();
    let expected = [
        ("cart", (0.5, "quic")),
        ("ad", (1.0, "direct")),
        ("email", (1.5, "direct")),
    ];
    assert_eq!(edges, expected.into());
    // No request waits for a consumer.
    assert_eq!((estimate.total.count, estimate.total.predicted.p99), (2, 1_000));
}

#[test]
fn batch_leaves_one_round_trip_with_and_without_a_split() {
    // Each call travels for 10 µs.
    let calls = [100_000, 200_000, 300_000].map(|start| ("cart", start, 50_000));
    let mut stored = Stored {
        requests: vec![request(1_000_000, Transport::Direct, &calls); 50],
        ..Stored::default()
    };
    let error = stored.batch("frontend->ad").unwrap_err().to_string();
    assert!(error.ends_with("they have frontend->cart"), "{error}");
    stored.batch("frontend -> cart").unwrap();

    let costs = costs(&[&requests(Transport::Quic, QUIC_NS, 1)]);
    let predicted = |cart: &str| {
        let total = rows(
            &stored.requests,
            [&places("home", ""), &places(cart, "")],
            &costs,
            None,
        )
        .total;
        assert_eq!((total.current.p50, total.is_affected), (1_000_000, true));
        total.predicted.p50
    };
    assert_eq!(predicted("home"), 1_000_000 - 20_000);
    assert_eq!(predicted("cart"), 1_000_000 - 30_000 + QUIC_NS);
}

#[test]
fn requests_of_an_earlier_placement_get_the_times_of_the_current_one() {
    let local = requests(Transport::Direct, 10_000, 1);
    let costs = costs(&[&requests(Transport::Quic, QUIC_NS, 1), &local]);
    let (together, apart) = (places("home", ""), places("cart", ""));

    let mut unchanged = local.clone();
    assert_eq!(move_to_current(&mut unchanged, &together, &costs, 1), 0);
    assert_eq!(unchanged, local);

    let mut moved = local;
    assert_eq!(move_to_current(&mut moved, &apart, &costs, 1), 100);
    let merge = rows(&moved, [&apart, &together], &costs, None);
    assert_eq!(merge.total.current.p50, 1_000_000 + QUIC_NS - 10_000);
    assert_eq!(merge.total.predicted.p50, 1_000_000);
    assert_eq!(merge.edges[0].row.current.p50, 50_000 + QUIC_NS - 10_000);
}
