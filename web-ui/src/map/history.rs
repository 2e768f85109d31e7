//! History of the last hour: the chart, and the state at a moment.
//!
//! Past states use the same types as the present, so that one page shows both. A moment outside of the hour is moved to
//! its nearest end.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::edges::{Edge, Latency};
use cleave_protocol::api::history::{EdgeHistory, History, NodeChange, NodeEvent, PlacementSnapshot};
use cleave_protocol::{ErrorCounts, HandlerName, NodeName, Outcome};

/// Node of the handlers that no node runs, such as rejected ones.
pub const UNPLACED: &str = "nowhere";

/// How the requests of ten seconds have ended, now or in the past.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RequestShares {
    pub errors: ErrorCounts,
    pub errors_per_s: f64,
    pub all_per_s: f64,
}

impl RequestShares {
    fn per_s(self, wanted: Outcome) -> f64 {
        let mut rates = self.errors.rates(self.errors_per_s);
        rates
            .find(|(outcome, _)| *outcome == wanted)
            .map_or(0.0, |(_, per_s)| per_s)
    }

    pub fn has(self, outcome: Outcome) -> bool {
        self.per_s(outcome) > 0.0
    }

    /// Returns the share of an outcome in all requests.
    pub fn percent(self, outcome: Outcome) -> String {
        crate::format::percent(self.per_s(outcome), self.all_per_s)
    }
}

/// Returns the bucket of a moment.
pub fn bucket(history: &History, unix_ms: u64) -> Option<u32> {
    let last = history.buckets.checked_sub(1)?;
    let since = unix_ms.saturating_sub(history.first_unix_ms) / history.bucket_ms.max(1);
    Some(u32::try_from(since).unwrap_or(u32::MAX).min(last))
}

/// Returns the start of a bucket, in ms since the Unix epoch.
pub fn bucket_start_ms(history: &History, bucket: u32) -> u64 {
    history.first_unix_ms + u64::from(bucket) * history.bucket_ms
}

/// Returns the edges of a moment: those that had been called by then, between the handlers that existed.
pub fn edges(history: &History, unix_ms: u64) -> Vec<Edge> {
    let Some(at) = bucket(history, unix_ms).map(|bucket| bucket as usize) else {
        return Vec::new();
    };
    let placed = placement(history, unix_ms);
    let existed = |name: &HandlerName| {
        name.is_reserved() || placed.is_none_or(|placed| placed.handlers.contains_key(name))
    };
    let is_shown = |edge: &&EdgeHistory| {
        let was_called = edge.calls.iter().take(at + 1).any(|calls| *calls > 0);
        was_called && existed(&edge.caller) && existed(&edge.callee)
    };

    let seconds = history.bucket_ms as f64 / 1e3;
    let shown = history.edges.iter().filter(is_shown);
    shown.map(|edge| edge_at(edge, at, seconds)).collect()
}

/// Returns the handlers of a moment.
pub fn handlers(history: &History, unix_ms: u64) -> BTreeSet<HandlerName> {
    placement(history, unix_ms).map_or_default(|placed| placed.handlers.keys().cloned().collect())
}

/// Returns the handlers of a moment that were deleted later, even if they are back. The node has released their calls.
pub fn deleted_since(history: &History, unix_ms: u64) -> BTreeSet<HandlerName> {
    let mut names = handlers(history, unix_ms);
    names.retain(|name| {
        let mut later = history.places.iter().filter(|placed| placed.unix_ms > unix_ms);
        later.any(|placed| !placed.handlers.contains_key(name))
    });
    names
}

/// Returns the requests in the bucket of a moment.
pub fn requests(history: &History, unix_ms: u64) -> Option<RequestShares> {
    let seconds = history.bucket_ms as f64 / 1e3;
    let all = edge_at(
        history.requests.as_ref()?,
        bucket(history, unix_ms)? as usize,
        seconds,
    );
    Some(RequestShares {
        errors: all.recent_errors,
        errors_per_s: all.error_rate_per_s,
        all_per_s: all.rate_per_s,
    })
}

fn edge_at(edge: &EdgeHistory, at: usize, seconds: f64) -> Edge {
    let of = |list: &[u32]| list.get(at).copied().unwrap_or_default();
    let ns = |list: &[u64]| list.get(at).copied().unwrap_or_default();
    let calls = of(&edge.calls);
    let errors = of(&edge.errors);
    let by_outcome = edge.errors_at(at as u32);
    Edge {
        caller: edge.caller.clone(),
        callee: edge.callee.clone(),
        interface: edge.interface.clone(),
        transport: edge.transports.get(at).copied().unwrap_or(edge.transport),
        configured_transport: None,
        calls: calls.into(),
        errors: errors.into(),
        errors_by_outcome: by_outcome,
        recent_errors: by_outcome,
        returned_errors: 0,
        rate_per_s: f64::from(calls) / seconds,
        error_rate_per_s: f64::from(errors) / seconds,
        bytes_in: 0,
        bytes_out: 0,
        latency_ns: Latency {
            p50: ns(&edge.p50_ns),
            p99: ns(&edge.p99_ns),
            ..Latency::default()
        },
        placements: Vec::new(),
        queue: None,
        policy: None,
        policy_status: None,
        policy_actions: Vec::new(),
    }
}

/// Returns the state of each node at a moment, according to its events.
pub fn nodes(history: &History, unix_ms: u64) -> BTreeMap<NodeName, NodeChange> {
    let before = history.events.iter().filter(|event| event.unix_ms <= unix_ms);
    before.map(|event| (event.node.clone(), event.change)).collect()
}

/// Returns the placement at a moment, or the oldest one if the moment is earlier. The server draws the same one.
pub fn placement(history: &History, unix_ms: u64) -> Option<&PlacementSnapshot> {
    let before = history.places.iter().rfind(|placed| placed.unix_ms <= unix_ms);
    before.or_else(|| history.places.first())
}

/// Returns the calls and the errors per second of each bucket.
pub fn totals(history: &History) -> Vec<(f64, f64)> {
    let seconds = history.bucket_ms.max(1) as f64 / 1e3;
    (0..history.buckets as usize)
        .map(|at| {
            let sum = |part: fn(&EdgeHistory) -> &[u32]| {
                let lists = history.edges.iter().map(part);
                lists
                    .map(|list| f64::from(list.get(at).copied().unwrap_or_default()))
                    .sum::<f64>()
            };
            (
                sum(|edge| &edge.calls) / seconds,
                sum(|edge| &edge.errors) / seconds,
            )
        })
        .collect()
}

/// Returns the chart as a closed SVG path in a box of `buckets` by 1. The path is empty without buckets.
pub fn curve(totals: &[f64], most: f64) -> String {
    let mut path = String::new();
    for (at, value) in totals.iter().enumerate() {
        let y = 1.0 - (value / most.max(f64::MIN_POSITIVE)).clamp(0.0, 1.0) * 0.94;
        path.push_str(&format!(
            "{}{at} {y:.3}L{} {y:.3}",
            if at == 0 { "M" } else { "L" },
            at + 1
        ));
    }
    path
}

/// Returns the snapshots with another mode than before, or in which a handler has moved. The others only add or remove
/// handlers, or replace nodes.
pub fn placement_changes(history: &History) -> impl Iterator<Item = &PlacementSnapshot> {
    let pairs = history.places.iter().zip(history.places.iter().skip(1));
    pairs.filter_map(|(before, after)| {
        (before.placement != after.placement || has_moved(before, after)).then_some(after)
    })
}

/// Returns true if a handler has left or joined others, or the home node. Pods that replace each other move nothing.
fn has_moved(before: &PlacementSnapshot, after: &PlacementSnapshot) -> bool {
    let ways: BTreeSet<(&NodeName, &NodeName)> = after
        .handlers
        .iter()
        .filter_map(|(name, node)| Some((before.handlers.get(name)?, node)))
        .filter(|(old, new)| old.as_str() != UNPLACED && new.as_str() != UNPLACED)
        .collect();
    let (old, new): (BTreeSet<&NodeName>, BTreeSet<&NodeName>) = ways.iter().copied().unzip();

    let home = NodeName::home();
    let is_regrouped = old.len() != ways.len() || new.len() != ways.len();
    is_regrouped || ways.iter().any(|(old, new)| (**old == home) != (**new == home))
}

/// Describes a node event: `process payment died: exit code 137`.
pub fn describe_event(event: &NodeEvent) -> String {
    // A child process has the name of its handler, which is not what starts or ends.
    let node = format!("process {}", event.node);
    match (event.change, &event.reason) {
        (NodeChange::Starting, _) => format!("{node} is starting"),
        (NodeChange::Ready, _) => format!("{node} is ready"),
        (NodeChange::Draining, _) => format!("{node} is draining"),
        (NodeChange::Down, Some(reason)) => format!("{node} died: {reason}"),
        (NodeChange::Down, None) => format!("{node} died"),
        (NodeChange::Gone, _) => format!("{node} ended"),
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::history::BucketErrors;
    use cleave_protocol::{InterfaceName, Transport};

    use super::*;

    fn history() -> History {
        History {
            bucket_ms: 10_000,
            first_unix_ms: 100_000,
            buckets: 3,
            edges: vec![EdgeHistory {
                caller: HandlerName::parse("frontend").unwrap(),
                callee: HandlerName::parse("cart").unwrap(),
                interface: InterfaceName::parse("shop:cart/cart@0.1.0").unwrap(),
                transports: vec![Transport::Direct, Transport::Quic, Transport::Quic],
                transport: Transport::Quic,
                calls: vec![20, 0, 50],
                errors: Vec::new(),
                errors_by_outcome: Vec::new(),
                p50_ns: vec![7, 0, 9],
                p99_ns: vec![70, 0, 90],
            }],
            ..History::default()
        }
    }

    #[test]
    fn past_edges_have_current_format() {
        let history = history();
        assert_eq!(bucket(&history, 125_000), Some(2));
        assert_eq!(
            (bucket(&history, 5), bucket(&history, u64::MAX)),
            (Some(0), Some(2))
        );
        assert_eq!(bucket(&History::default(), 5), None);
        assert_eq!(bucket_start_ms(&history, 2), 120_000);
        let edges = edges(&history, 0);
        let edge = &edges[0];
        assert_eq!(
            (edge.rate_per_s, edge.latency_ns.p99, edge.transport),
            (2.0, 70, Transport::Direct)
        );
        assert_eq!(totals(&history), [(2.0, 0.0), (0.0, 0.0), (5.0, 0.0)]);
        assert_eq!(curve(&[0.0, 5.0], 5.0), "M0 1.000L1 1.000L1 0.060L2 0.060");
    }

    #[test]
    fn requests_are_not_those_of_the_edges() {
        let mut history = history();
        assert_eq!(requests(&history, 125_000), None);
        let counts = ErrorCounts::from([8, 150, 0, 0]);
        history.requests = Some(EdgeHistory {
            calls: vec![4, 0, 200],
            errors: vec![0, 0, 158],
            errors_by_outcome: vec![BucketErrors { bucket: 2, counts }],
            ..history.edges[0].clone()
        });
        let shares = requests(&history, 125_000).unwrap();
        assert_eq!(
            [Outcome::Failed, Outcome::Refused, Outcome::Stopped].map(|outcome| shares.percent(outcome)),
            ["4.0 %", "75 %", "0 %"]
        );
    }

    fn snapshot(unix_ms: u64, placement: &str, handlers: &[(&str, &str)]) -> PlacementSnapshot {
        let parse =
            |(name, node): &(&str, &str)| (HandlerName::parse(name).unwrap(), NodeName::parse(node).unwrap());
        PlacementSnapshot {
            unix_ms,
            placement: placement.to_owned(),
            handlers: handlers.iter().map(parse).collect(),
        }
    }

    #[test]
    fn moment_has_only_its_own_handlers() {
        let (ad, cart, frontend) = (("ad", "home"), ("cart", "home"), ("frontend", "home"));
        let history = History {
            places: vec![
                snapshot(100_000, "together", &[ad, frontend]),
                snapshot(105_000, "together", &[cart, frontend]),
                snapshot(115_000, "together", &[ad, cart, frontend]),
            ],
            ..history()
        };

        assert!(edges(&history, 100_000).is_empty());
        assert_eq!(edges(&history, 120_000).len(), 1);

        let deleted = Vec::from_iter(deleted_since(&history, 100_000));
        assert_eq!(deleted, [HandlerName::parse("ad").unwrap()]);
        assert!(deleted_since(&history, 120_000).is_empty());
    }

    #[test]
    fn deployment_and_rollout_are_no_changes_of_the_placement() {
        let history = History {
            places: vec![
                snapshot(0, "together", &[("cart", UNPLACED)]),
                snapshot(1, "together", &[("cart", "home")]),
                snapshot(2, "together", &[("cart", "home"), ("ad", "home")]),
                snapshot(3, "groups", &[("cart", "home"), ("ad", "one")]),
                snapshot(4, "groups", &[("cart", "one"), ("ad", "one")]),
                snapshot(5, "groups", &[("cart", "two"), ("ad", "two")]),
                snapshot(6, "groups", &[("cart", "two")]),
                snapshot(7, "groups", &[("cart", "home")]),
            ],
            ..History::default()
        };

        let times = Vec::from_iter(placement_changes(&history).map(|snapshot| snapshot.unix_ms));
        assert_eq!(times, [3, 4, 7]);
    }

    #[test]
    fn node_state_comes_from_last_event() {
        let event = |unix_ms, change| NodeEvent {
            unix_ms,
            node: NodeName::parse("cart").unwrap(),
            incarnation: 1,
            change,
            reason: (change == NodeChange::Down).then(|| "exit code 137".to_owned()),
        };
        let history = History {
            events: vec![
                event(5, NodeChange::Ready),
                event(9, NodeChange::Down),
                event(12, NodeChange::Ready),
            ],
            ..History::default()
        };
        let at = |moment| nodes(&history, moment).into_values().next();
        assert_eq!(
            [at(4), at(8), at(9), at(99)],
            [
                None,
                Some(NodeChange::Ready),
                Some(NodeChange::Down),
                Some(NodeChange::Ready)
            ]
        );
        assert_eq!(
            describe_event(&history.events[1]),
            "process cart died: exit code 137"
        );
    }
}
