//! `CpuTime`: what the processes of a side have used for their requests. Pure.
//!
//! A process also uses CPU time without requests: for its timers, and to report its counters. A side gets so few requests
//! that this would look like their work, and like a cost of each cut. So it is measured too, and subtracted.

use std::time::Duration;

use cleave_protocol::{HandlerName, NodeName};

use crate::node::server_stats::ServerStats;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct CpuTime {
    /// Of all processes of the side.
    pub(super) all_ns: f64,
    /// Of the process of its cut.
    pub(super) cut_ns: f64,
}

/// What a side uses between two readings if it gets no requests.
#[derive(Debug, Clone, Copy)]
pub(super) struct Idle {
    /// If one follows the other at once.
    pub(super) at_once: CpuTime,
    /// If there is this `pause` between them.
    pub(super) with_pause: CpuTime,
    pub(super) pause: Duration,
    /// Time that a reading takes.
    pub(super) reading: Duration,
}

/// Returns true if the counters of a side show that no handler of its cut was called between two readings.
pub(super) fn skips_cut(before: &ServerStats, after: &ServerStats) -> bool {
    let of_cut = after
        .nodes_of_side()
        .filter(|((name, _), _)| name.without_side() != NodeName::home());
    let is_unchanged = |handler: &HandlerName| {
        let calls = after.calls.get(handler);
        calls.is_some() && calls == before.calls.get(handler)
    };
    after.reported_nodes.is_some() && of_cut.flat_map(|(_, usage)| &usage.handlers).all(is_unchanged)
}

impl CpuTime {
    pub(super) fn between(before: &ServerStats, after: &ServerStats) -> Option<Self> {
        let nodes = after.nodes_of_side().map(|(node, _)| node);
        let of_cut = nodes.filter(|(name, _)| name.without_side() != NodeName::home());
        let cut_seconds: Option<f64> = of_cut
            .map(|node| after.node_cpu_seconds_since(before, node))
            .sum();
        Some(Self {
            all_ns: after.cpu_seconds_since(before)? * 1e9,
            cut_ns: cut_seconds? * 1e9,
        })
    }

    /// Subtracts what the side would have used without requests, in a time that ends with a reading.
    /// Noise can make the result negative, and only the sum of many is an estimate.
    pub(super) fn without(self, idle: Idle, time: Duration) -> Self {
        let pauses = time.saturating_sub(idle.reading).div_duration_f64(idle.pause);
        let idle_ns = |at_once: f64, with_pause: f64| at_once + pauses * (with_pause - at_once);
        Self {
            all_ns: self.all_ns - idle_ns(idle.at_once.all_ns, idle.with_pause.all_ns),
            cut_ns: self.cut_ns - idle_ns(idle.at_once.cut_ns, idle.with_pause.cut_ns),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::server_stats::ReportedUsage;

    #[test]
    fn cut_that_no_request_has_used_has_no_cpu_time() {
        // Each of two processes needs 100 ns for a reading, and 40 ns for a second. The requests took 500 ns in the other.
        let both = |each_ns: f64| CpuTime {
            all_ns: 2.0 * each_ns,
            cut_ns: each_ns,
        };
        let idle = Idle {
            at_once: both(100.0),
            with_pause: both(120.0),
            pause: Duration::from_millis(500),
            reading: Duration::from_secs(1),
        };
        let used = CpuTime {
            all_ns: 860.0,
            cut_ns: 180.0,
        };

        let CpuTime { all_ns, cut_ns } = used.without(idle, Duration::from_secs(3));
        assert_eq!((all_ns, cut_ns), (500.0, 0.0));
    }

    #[test]
    fn only_calls_of_its_own_handlers_reach_a_cut() {
        let node = |name: &str, handler: &str| {
            let usage = ReportedUsage {
                handlers: vec![handler.parse().unwrap()],
                ..ReportedUsage::default()
            };
            ((NodeName::parse(name).unwrap(), 1), usage)
        };
        let reading = |web: u64, cart: u64| ServerStats {
            is_of_side: true,
            reported_nodes: Some([node("side-1.home", "web"), node("side-1.cart", "cart")].into()),
            calls: [("web".parse().unwrap(), web), ("cart".parse().unwrap(), cart)].into(),
            ..ServerStats::default()
        };

        assert!(skips_cut(&reading(1, 1), &reading(5, 1)));
        assert!(!skips_cut(&reading(1, 1), &reading(5, 2)));
        assert!(!skips_cut(&ServerStats::default(), &reading(5, 1)));
    }
}
