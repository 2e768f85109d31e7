//! `NodeManager`: the operations on nodes that the reconciler needs. Tests implement it without processes.

use std::sync::Arc;

use cleave_protocol::control::{NodeRoute, Routes};
use cleave_protocol::{HandlerName, NodeName};

use super::plan::NodeSpec;

/// Starts, updates and drains nodes. The reconciler sets the timeouts, so every future may be dropped.
pub trait NodeManager: Send + Sync + 'static {
    /// Starts a child node's process and waits until it accepts connections. Dropping the future ends the process.
    fn start(&self, spec: NodeSpec) -> impl Future<Output = Result<NodeRoute, String>> + Send;

    /// Loads the handlers that `routes` assign to a node, in addition to those that it already serves. Returns the
    /// handlers that could not be loaded. No other node gets these routes yet, and the home node does not use them.
    fn prepare(
        &self,
        node: NodeRoute,
        routes: Arc<Routes>,
    ) -> impl Future<Output = Result<Vec<(HandlerName, String)>, String>> + Send;

    /// Sends routes to every node, including those that will be drained, and waits until each has applied them or was
    /// given up. A node first loads new versions of its handlers. It unloads handlers that are no longer assigned to it
    /// after their accepted calls.
    fn publish(&self, routes: Arc<Routes>) -> impl Future<Output = ()> + Send;

    /// Drains a child node and ends its process.
    fn drain(&self, node: NodeName) -> impl Future<Output = ()> + Send;
}

/// An event of a child's process that no command caused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeEvent {
    /// The process has restarted as a new incarnation, without any handlers loaded.
    Up(NodeRoute),
    /// The process ended.
    Down {
        node: NodeName,
        /// The incarnation that ended.
        incarnation: u64,
        reason: String,
    },
}
