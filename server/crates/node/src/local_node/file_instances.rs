//! What a node does for the instances of composed files, whose parts can be in several processes.
//!
//! A call in progress keeps the processes that its file instance has, also after new routes have replaced them. So a node
//! can still reach those, and home stops none of them before that (`nodes/file_owners.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use cleave_protocol::NodeName;
use cleave_protocol::control::{NodeRoute, Routes};
use cleave_protocol::parts::ProcessId;
use cleave_router::table::Processes;
use cleave_runtime::Runtime;
use tokio::time::{Instant, sleep_until};

use super::LocalNode;

/// The least time between two reports of ended file instances. Their other parts keep their memory meanwhile.
const RELEASE_INTERVAL: Duration = Duration::from_millis(5);

/// The latest process of each node that has had a part, as far as it still runs.
pub(super) type NodesWithParts = BTreeMap<NodeName, NodeRoute>;

/// Tells when a node has to report its ended file instances.
pub(crate) struct ReleaseTimer {
    earliest: Instant,
}

impl ReleaseTimer {
    pub(crate) fn new() -> Self {
        Self {
            earliest: Instant::now(),
        }
    }

    /// Waits for the end of a file instance with parts in other processes, and for the time of the next report.
    /// Cancel-safe.
    pub(crate) async fn due(&mut self, runtime: &Runtime) {
        // A child polls this after each of its events, which then need no timer.
        if self.earliest > Instant::now() {
            sleep_until(self.earliest).await;
        }

        runtime.next_release().await;
        self.earliest = Instant::now() + RELEASE_INTERVAL;
    }
}

impl LocalNode {
    pub(crate) fn process(&self) -> ProcessId {
        ProcessId::new(&self.node, self.quic.incarnation())
    }

    /// Returns the targets of all processes that can have an instance of a part.
    pub(super) fn processes_with_parts(&self, routes: &Routes) -> Processes {
        let mut nodes = self.nodes_with_parts.lock();
        let parts = routes.handlers.iter().filter(|handler| {
            routes
                .files
                .iter()
                .any(|file| file.position(&handler.name).is_some())
        });
        let current = parts.filter_map(|part| routes.nodes.iter().find(|node| node.name == part.node));
        nodes.extend(current.map(|node| (node.name.clone(), node.clone())));
        nodes.retain(|_, node| !self.is_gone(node));

        nodes
            .values()
            .map(|node| (node.process(), self.target_of(node, &routes.transport)))
            .collect()
    }

    /// Tells the runtime where the parts run by the current routes.
    pub(super) fn apply_files(&self) {
        // With the lock, no older routes are applied after newer ones.
        let routes = self.routes.lock();
        let gone: Vec<ProcessId> = routes
            .nodes
            .iter()
            .filter(|node| self.is_gone(node))
            .map(NodeRoute::process)
            .collect();
        self.runtime
            .apply_files(&routes, self.process(), |process| gone.contains(&process));
    }

    fn is_gone(&self, node: &NodeRoute) -> bool {
        node.name != self.node && self.quic.is_gone(&node.name, node.incarnation)
    }
}
