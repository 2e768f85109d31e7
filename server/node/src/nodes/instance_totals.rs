//! `InstanceTotals`: the instances that all nodes have created for each handler since the start of home.
//!
//! A node forgets its counts when it ends or no longer serves the handler. The totals never decrease, as the counters
//! of the metrics require.

use std::collections::BTreeMap;

use protocol::control::InstanceMetrics;
use protocol::{HandlerName, NodeName};

/// Counts of one handler.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CreatedInstances {
    pub(crate) all: u64,
    /// Those that a call had to wait for.
    pub(crate) cold: u64,
}

#[derive(Debug, Default)]
pub(super) struct InstanceTotals {
    /// The last report of each node.
    reported: BTreeMap<NodeName, BTreeMap<HandlerName, InstanceMetrics>>,
    pub(super) totals: BTreeMap<HandlerName, CreatedInstances>,
}

impl InstanceTotals {
    /// Adds what a node has created since its last report. A handler that is missing counts from 0 again.
    pub(super) fn add(&mut self, node: &NodeName, report: &[(HandlerName, InstanceMetrics)]) {
        let before = self
            .reported
            .insert(node.clone(), report.iter().cloned().collect());
        for (handler, now) in report {
            let before = before.as_ref().and_then(|before| before.get(handler));
            let before = before.filter(|before| before.created <= now.created);
            let before = before.copied().unwrap_or_default();
            let total = self.totals.entry(handler.clone()).or_default();
            total.all += now.created - before.created;
            total.cold += now.cold_starts.saturating_sub(before.cold_starts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_outlast_nodes_and_their_counts() {
        let (cart, child) = (
            HandlerName::parse("cart").unwrap(),
            NodeName::parse("cart").unwrap(),
        );
        let mut totals = InstanceTotals::default();
        for (node, created, expected) in [
            (NodeName::home(), Some(2), 2),
            (NodeName::home(), Some(2), 2),
            (child.clone(), Some(3), 5),
            (NodeName::home(), None, 5),
            (child, Some(1), 6),
            (NodeName::home(), Some(2), 8),
        ] {
            let metrics = created.map(|created| InstanceMetrics {
                created,
                cold_starts: created,
                ..InstanceMetrics::default()
            });
            totals.add(&node, metrics.map(|metrics| (cart.clone(), metrics)).as_slice());
            let total = totals.totals[&cart];
            assert_eq!((total.all, total.cold), (expected, expected));
        }
    }
}
