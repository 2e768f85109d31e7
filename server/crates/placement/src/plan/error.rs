//! `PlanError`: the reasons for which a placement is invalid, each with its remedy.

use cleave_protocol::api::placement::REPLICAS_MAX;
use cleave_protocol::{FunctionPath, HandlerName, MachineName, NodeName};

use super::CHILDREN_MAX;

/// Reason for which a placement is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// A group or an edge names an unknown handler.
    #[error("no handler is called `{name}`{}", nearest.as_ref().map(|near| format!("; did you mean `{near}`?")).unwrap_or_default())]
    UnknownHandler {
        name: HandlerName,
        nearest: Option<HandlerName>,
    },
    /// A handler is in two groups.
    #[error("`{name}` is in group {first} and again in group {second}; a handler is in one group")]
    DuplicateHandler {
        name: HandlerName,
        /// Number of the first group with the handler, counted from 1.
        first: usize,
        /// Number of the second group with the handler.
        second: usize,
    },
    /// The mode is `groups`, but there are no groups, or an empty one.
    #[error("mode `groups` needs `groups` with at least one handler in each")]
    EmptyGroup,
    /// Two handlers are on different nodes, but a call between them cannot leave the process.
    #[error(
        "`{caller}` calls `{function}` of `{callee}`, which passes resources or streams and cannot leave the process; \
         put both in one group, or use `together`{}",
        if *has_same_machines { "" } else { ", and allow both the same `machines`" }
    )]
    SplitLocalEdge {
        caller: HandlerName,
        callee: HandlerName,
        function: FunctionPath,
        /// True if both may run on the same machines.
        has_same_machines: bool,
    },
    /// The number of replicas is 0 or too high.
    #[error("`{name}` cannot have {wanted} replicas; write 1 to {REPLICAS_MAX}")]
    InvalidReplicas { name: HandlerName, wanted: u32 },
    /// Replicas were requested for a handler that is not alone on its node.
    #[error(
        "`{name}` shares node `{node}` or runs on the home node, and replicas need nodes of their own; place it \
         `apart` or in a group of its own, or scale all handlers of its group"
    )]
    ReplicaNotAlone { name: HandlerName, node: NodeName },
    /// Replicas were requested for a handler with a data folder.
    #[error(
        "`{name}` cannot have replicas, because only one instance can use its `data_folder`; keep its data in a \
         database instead"
    )]
    ReplicaWithDataFolder { name: HandlerName },
    /// The placement needs more child nodes than the machines can run, each [`CHILDREN_MAX`].
    #[error("{wanted} child nodes exceed the maximum of {max}; put handlers in groups")]
    TooManyNodes {
        /// The number of child nodes that it needs.
        wanted: usize,
        /// The number that the machines can run.
        max: usize,
    },
    /// No machine on which the handlers of a node may run is ready.
    #[error(
        "{} may run only on {}, which is not ready or already has {} nodes; see `cleave machine ls`",
        quoted(handlers),
        quoted(machines),
        CHILDREN_MAX
    )]
    NoMachine {
        handlers: Vec<HandlerName>,
        machines: Vec<MachineName>,
    },
}

impl PlanError {
    /// Returns the handlers that wait for a machine.
    pub(crate) fn without_machine(&self) -> &[HandlerName] {
        match self {
            Self::NoMachine { handlers, .. } => handlers,
            _ => &[],
        }
    }
}

fn quoted(names: &[impl std::fmt::Display]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    names.join(", ")
}
