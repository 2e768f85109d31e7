//! `InstanceTotals`: the instances that all nodes have created for each handler since the start of home.
//!
//! A node forgets its counts when it ends or no longer serves the handler. The totals never decrease, as the counters
//! of the metrics require. It also notices a handler whose instances are dropped again and again.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use cleave_protocol::api::attention::Concern;
use cleave_protocol::control::InstanceMetrics;
use cleave_protocol::{HandlerName, NodeName};

/// Number of instances that a handler must lose within [`DROPS_PERIOD`] to need attention.
const DROPS_MIN: usize = 10;
const DROPS_PERIOD: Duration = Duration::from_secs(60);
/// The reasons that a user can remove. A cancelled call and a failed callee are not the handler's fault.
const DROP_REASONS: [&str; 5] = ["start", "memory", "trap", "result", "deadline"];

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
    /// Time and reason of the last instances that each handler has lost.
    drops: BTreeMap<HandlerName, VecDeque<(Instant, &'static str)>>,
}

impl InstanceTotals {
    /// Adds what a node has created since its last report. A handler that is missing counts from 0 again.
    pub(super) fn add(&mut self, node: &NodeName, report: &[(HandlerName, InstanceMetrics)]) {
        let before = self
            .reported
            .insert(node.clone(), report.iter().cloned().collect());
        for (handler, now) in report {
            let before = before
                .as_ref()
                .and_then(|before| before.get(handler))
                .filter(|before| before.created <= now.created)
                .copied()
                .unwrap_or_default();
            let total = self.totals.entry(handler.clone()).or_default();
            total.all += now.created - before.created;
            total.cold += now.cold_starts.saturating_sub(before.cold_starts);
            let drops = self.drops.entry(handler.clone()).or_default();
            for ((reason, now), (_, before)) in
                now.ended.by_reason().into_iter().zip(before.ended.by_reason())
            {
                if DROP_REASONS.contains(&reason) {
                    drops.extend((before..now).take(DROPS_MIN).map(|_| (Instant::now(), reason)));
                }
            }
            drops.drain(..drops.len().saturating_sub(DROPS_MIN));
        }
    }

    /// Forgets the last report of a process that has ended.
    pub(super) fn forget(&mut self, node: &NodeName) {
        self.reported.remove(node);
    }

    /// Returns the handlers that lose instances again and again.
    pub(super) fn concerns(&self) -> Vec<Concern> {
        let concerns = self.drops.iter().filter_map(|(name, drops)| {
            let (oldest, _) = drops.front()?;
            let (_, reason) = drops.get(DROPS_MIN - 1)?;
            let text = format!(
                "{DROPS_MIN} or more were dropped in the last minute, the last for the reason `{reason}`; see `cleave logs {name}`"
            );
            (oldest.elapsed() < DROPS_PERIOD).then(|| Concern::new("instances", name, text))
        });
        concerns.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_outlast_nodes_and_their_counts() {
        let cart = HandlerName::parse("cart").unwrap();
        let child = NodeName::parse("cart").unwrap();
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
