//! `events`: stream of server-sent events. The name of an event is the variant in kebab case, its data is the variant's
//! content. A client that falls behind receives `lagged` and must read the lists again.

use serde::{Deserialize, Serialize};

use super::Status;
use super::edges::Edge;
use super::faults::HandlerFault;
use super::handlers::Handler;
use super::nodes::Node;
use super::placement::PlacementStatus;
use super::queues::Queue;
use super::traces::TraceSummary;

/// One event. Snapshots are complete, so only the last one matters.
///
/// An event is sent after a change, at most once a second per kind. `placement` and `handlers` are sent at once,
/// `traces` up to ten times a second.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "event", content = "data", rename_all = "kebab-case")]
pub enum Event {
    /// All handlers.
    Handlers(Vec<Handler>),
    /// All nodes.
    Nodes(Vec<Node>),
    /// All edges.
    Edges(Vec<Edge>),
    /// All queues.
    Queues(Vec<Queue>),
    /// Desired and actual placement.
    Placement(Box<PlacementStatus>),
    /// Traces whose root span ended since the last event, newest last, at most 100.
    Traces(Vec<TraceSummary>),
    /// Summary of the node.
    Status(Box<Status>),
    /// Active injected faults with their remaining time.
    Faults(Vec<HandlerFault>),
    /// The client fell behind and missed events.
    Lagged,
}

impl Event {
    /// Returns the name of the event on the stream.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Handlers(_) => "handlers",
            Self::Nodes(_) => "nodes",
            Self::Edges(_) => "edges",
            Self::Queues(_) => "queues",
            Self::Placement(_) => "placement",
            Self::Traces(_) => "traces",
            Self::Status(_) => "status",
            Self::Faults(_) => "faults",
            Self::Lagged => "lagged",
        }
    }
}
