//! The counters that nodes report: asks for them, and adds them up for each handler.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::control::Control;
use cleave_transport::ControlMessage;
use futures_util::future::join_all;

use super::NodeRegistry;
use super::replies::ExpectedReply;

/// Longest wait for the reports. A load generator waits twice as long for the API.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl NodeRegistry {
    /// Asks the running children for their counters, and waits until these are merged.
    pub(crate) async fn collect_reports(&self) -> anyhow::Result<()> {
        static REQUESTS: AtomicU64 = AtomicU64::new(0);
        let number = REQUESTS.fetch_add(1, Ordering::Relaxed);
        let message = &ControlMessage::new(&Control::Report { number })?;

        let reports = self.running_children().into_iter().map(|route| async move {
            let expected = ExpectedReply::Reported(route.name.clone(), number);
            // A process that has ended keeps its last report.
            let _ = self.request(&route, expected, message).await;
        });
        tokio::time::timeout(REPORT_TIMEOUT, join_all(reports))
            .await
            .map(drop)
            .with_context(|| format!("a node has not reported its counters within {REPORT_TIMEOUT:?}"))
    }

    /// Adds the nodes and metrics of each handler.
    pub(crate) fn add_live_stats(&self, status: &PlacementStatus, mut listed: Vec<Handler>) -> Vec<Handler> {
        self.local_node.router.edges().add_calls(&mut listed);
        let nodes = self.list(Vec::new());
        let mut instances: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let local = self.local_node.runtime.instance_stats();
        for (name, metrics) in local.into_iter().chain(self.instance_stats()) {
            instances.entry(name).or_default().push(metrics);
        }
        let created = self.count_instances();
        for handler in &mut listed {
            let created = created.get(&handler.name).copied().unwrap_or_default();
            let stats = &mut handler.stats;
            stats.instances_created = created.all;
            stats.instances_cold = created.cold;
            stats.includes_faults = stats.errors > 0 && self.has_had_faults();
            let place = status.handlers.get(&handler.name);
            handler.nodes = place.map(|place| place.nodes.clone()).unwrap_or_default();
            let own: Vec<&Node> = nodes
                .iter()
                .filter(|node| handler.nodes.contains(&node.name))
                .collect();
            let is_down = !own.is_empty() && own.iter().all(|node| node.state == NodeState::Down);
            if is_down && handler.state == HandlerState::Serving {
                let reasons = own.iter().find_map(|node| node.last_error.clone());
                let reason = reasons.unwrap_or_else(|| "its process died".to_owned());
                handler.state = HandlerState::Down { reason };
            }
            for metrics in instances.remove(&handler.name).unwrap_or_default() {
                stats.instances_idle += metrics.idle;
                stats.instances_busy += metrics.busy;
                stats.instance_start_p50_us = stats.instance_start_p50_us.max(metrics.start_p50_us);
                stats.instances_ended += metrics.ended;
                stats.memory_bytes += metrics.memory_bytes;
                stats.run_ns += metrics.run_ns;
                stats.run_calls += metrics.run_calls;
            }
        }
        listed
    }
}
