//! `Exemplars`: the newest stored trace for each edge and latency bucket, shown with the latency histograms. Kept in
//! memory only, for a limited number of edges.

use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::{HandlerName, Span, SpanKind, TraceId};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::sides::side_of;

/// Maximum number of edges, equal to the limit of the edge counters.
const EDGES_MAX: usize = 4_096;
/// Upper bounds of the latency buckets in `/metrics`, in nanoseconds and as text in seconds: 1, 2.5 and 5 of each
/// power of ten.
pub const BUCKET_BOUNDS_NS: [(u64, &str); 25] = [
    (1_000, "1e-06"),
    (2_500, "2.5e-06"),
    (5_000, "5e-06"),
    (10_000, "1e-05"),
    (25_000, "2.5e-05"),
    (50_000, "5e-05"),
    (100_000, "0.0001"),
    (250_000, "0.00025"),
    (500_000, "0.0005"),
    (1_000_000, "0.001"),
    (2_500_000, "0.0025"),
    (5_000_000, "0.005"),
    (10_000_000, "0.01"),
    (25_000_000, "0.025"),
    (50_000_000, "0.05"),
    (100_000_000, "0.1"),
    (250_000_000, "0.25"),
    (500_000_000, "0.5"),
    (1_000_000_000, "1.0"),
    (2_500_000_000, "2.5"),
    (5_000_000_000, "5.0"),
    (10_000_000_000, "10.0"),
    (25_000_000_000, "25.0"),
    (50_000_000_000, "50.0"),
    (100_000_000_000, "100.0"),
];
/// One bucket for each bound, and one for longer calls.
const BUCKETS: usize = BUCKET_BOUNDS_NS.len() + 1;

/// A stored call that represents its latency bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exemplar {
    pub trace_id: TraceId,
    /// Duration of the caller's span.
    pub latency_ns: u64,
    /// End of the call.
    pub unix_ns: u64,
}

/// Exemplars of all edges.
#[derive(Debug, Default)]
pub(crate) struct Exemplars(Mutex<KnownEdges>);

/// The exemplars of one edge, by latency bucket.
type Buckets = [Option<Exemplar>; BUCKETS];

#[derive(Debug, Default)]
struct KnownEdges {
    /// By edge name as in spans, and by callee.
    by_name: FxHashMap<Arc<str>, FxHashMap<HandlerName, Buckets>>,
    count: usize,
}

impl Exemplars {
    /// Records the calls of stored spans.
    pub(crate) fn record(&self, spans: &[Span]) {
        let mut known = self.0.lock();
        let KnownEdges { by_name, count } = &mut *known;
        let calls = spans.iter().filter(|span| span.kind == SpanKind::Client);
        for span in calls.filter(|span| side_of(span).is_none()) {
            let (Some(edge), Some(peer)) = (span.text_attribute(fields::EDGE), &span.peer) else {
                continue;
            };
            // The names are cloned only for a new edge, because running calls change the same reference counts.
            let buckets = by_name.get_mut(&**edge);
            let buckets = match buckets.and_then(|callees| callees.get_mut(peer)) {
                Some(buckets) => buckets,
                None if *count >= EDGES_MAX => continue,
                None => {
                    *count += 1;
                    let callees = by_name.entry(Arc::clone(edge)).or_default();
                    callees.entry(peer.clone()).or_insert([None; BUCKETS])
                }
            };
            buckets[bucket(span.duration_ns)] = Some(Exemplar {
                trace_id: span.trace_id,
                latency_ns: span.duration_ns,
                unix_ns: span.start_unix_ns.saturating_add(span.duration_ns),
            });
        }
    }

    /// Drops the exemplars of the edges from and to removed handlers.
    pub(crate) fn forget(&self, is_removed: impl Fn(&str) -> bool) {
        let mut known = self.0.lock();
        known.by_name.retain(|edge, callees| {
            callees.retain(|callee, _| !is_removed(callee.as_str()));
            let caller = edge.split_once(" -> ").map(|(caller, _)| caller);
            !callees.is_empty() && !caller.is_some_and(&is_removed)
        });
        known.count = known.by_name.values().map(FxHashMap::len).sum();
    }

    /// Returns the exemplars of one edge, by latency.
    pub(crate) fn for_edge(&self, edge: &str, callee: &HandlerName) -> Vec<Exemplar> {
        let known = self.0.lock();
        let buckets = known.by_name.get(edge).and_then(|callees| callees.get(callee));
        buckets.into_iter().flatten().flatten().copied().collect()
    }
}

/// Returns the bucket of a duration.
fn bucket(ns: u64) -> usize {
    BUCKET_BOUNDS_NS.partition_point(|(bound, _)| *bound < ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_harness::{span, with_edge};

    #[test]
    fn buckets_match_metrics() {
        for (ns, expected) in [
            (0, 0),
            (1_000, 0),
            (1_001, 1),
            (2_500, 1),
            (5_000, 2),
            (10_000, 3),
            (5_000_000_000, 20),
            (50_000_000_000, 23),
            (100_000_000_000, 24),
            (100_000_000_001, 25),
            (u64::MAX, 25),
        ] {
            assert_eq!(bucket(ns), expected, "{ns}");
        }
    }

    #[test]
    fn keeps_newest_exemplar_per_bucket() {
        let exemplars = Exemplars::default();
        let call = |trace, ms: u64| Span {
            duration_ns: ms * 1_000_000,
            peer: Some(HandlerName::parse("cart").unwrap()),
            kind: SpanKind::Client,
            ..with_edge(span(trace, 2, Some(1)), "checkout -> shop:cart/cart")
        };
        exemplars.record(&[call(1, 3), call(2, 4), call(3, 40)]);
        let cart = HandlerName::parse("cart").unwrap();
        let of = |edge: &str, callee| {
            let found = exemplars.for_edge(edge, callee);
            found
                .iter()
                .map(|one| (one.trace_id.0, one.latency_ns))
                .collect::<Vec<_>>()
        };
        let all = of("checkout -> shop:cart/cart", &cart);
        assert_eq!(all, [(2, 4_000_000), (3, 40_000_000)]);
        assert_eq!(of("cart -> shop:cart/cart", &cart), []);
        assert_eq!(of("checkout -> shop:cart/cart", &HandlerName::ingress()), []);

        for (removed, left) in [("ad", 1), ("cart", 0), ("checkout", 0)] {
            exemplars.record(&[call(1, 3)]);
            exemplars.forget(|name| name == removed);
            let known = exemplars.0.lock();
            assert_eq!((known.by_name.len(), known.count), (left, left), "{removed}");
        }
    }
}
