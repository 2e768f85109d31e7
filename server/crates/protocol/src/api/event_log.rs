//! `event-log`: log of lifecycle events of nodes, handlers and the placement since the home node started, newest first.
//!
//! It is kept in memory and bounded; older events are dropped. Events of calls are in the traces.

use serde::{Deserialize, Serialize};

use crate::name::{HandlerName, NodeName};

/// Maximum number of events that are kept, and of events per page.
pub const ENTRIES_MAX: usize = 1_000;

/// Type of a lifecycle event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A node's process started or restarted.
    NodeStarted,
    /// A node is ready to serve calls.
    NodeReady,
    /// A node is draining: it finishes accepted calls and takes no new ones.
    NodeDraining,
    /// A node's process stopped as requested.
    NodeStopped,
    /// A node's process died and will be restarted.
    NodeDied,
    /// Nodes received new certificates.
    #[serde(rename = "papers-renewed")]
    CertificatesRotated,
    /// A first or new version of a handler is running, or it was restarted or started.
    HandlerServes,
    /// The file of a handler was rejected.
    HandlerRefused,
    /// The request of a deployment has ended before the new version became active.
    DeploymentCancelled,
    /// The file of a handler was removed.
    HandlerGone,
    /// A user has stopped a handler.
    HandlerStopped,
    /// A placement was applied.
    Placed,
    /// A placement failed.
    #[serde(rename = "not-placed")]
    PlacementFailed,
    /// A fault was injected into the calls of a handler.
    FaultStarted,
    /// An injected fault has expired or was removed.
    FaultEnded,
    /// A canary was started, or its share was changed.
    CanaryStarted,
    /// A canary has replaced the stable version.
    CanaryPromoted,
    /// A canary has ended without a promotion.
    CanaryRolledBack,
    /// The circuit breaker of an edge has opened on some node.
    BreakerOpened,
    /// The circuit breaker of an edge is closed again on all nodes.
    BreakerClosed,
    /// A replica that keeps failing gets no more calls from some node.
    ReplicaEjected,
    /// An ejected replica gets calls again.
    ReplicaReturned,
    /// Calls of an edge are shed, because they wait too long.
    SheddingStarted,
    /// Calls of an edge are no longer shed.
    SheddingEnded,
    /// A rate limit refuses calls of an edge.
    RateLimitStarted,
    /// A rate limit no longer refuses calls of an edge.
    RateLimitEnded,
    /// A user has changed a policy.
    PolicyChanged,
    /// An experiment has begun. Its placements, processes and faults have no events of their own.
    Experiment,
}

/// One lifecycle event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LifecycleEvent {
    /// Sequence number since the home node started, which is also the cursor.
    pub number: u64,
    pub unix_ms: u64,
    #[serde(rename = "what")]
    pub kind: EventKind,
    /// Node that the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// Handler that the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<HandlerName>,
    /// Description without a full stop.
    pub text: String,
}

/// Filters and paging of `event-log`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EventLogQuery {
    /// Only events of this node.
    pub node: Option<NodeName>,
    /// Only events of this handler.
    pub handler: Option<HandlerName>,
    /// Only events at or after this time, in ms since the Unix epoch.
    pub from: Option<u64>,
    /// Maximum number of events, 1 to [`ENTRIES_MAX`], by default 100.
    pub limit: Option<u32>,
    /// Cursor of the previous page.
    pub before: Option<u64>,
}
