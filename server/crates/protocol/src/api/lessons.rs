//! `lessons`: the leases under which the tour and the labs of the web UI change a node.
//!
//! The changes of a lesson lie over the operator's settings, and end with its lease. Where the operator changes the same
//! setting, that of the lesson ends at once.

use serde::{Deserialize, Serialize};

use super::faults::HandlerFault;
use super::placement::Placement;
use crate::{EdgePattern, HandlerName, QueueName, TraceId};

/// Longest time for which a lease is renewed, in ms. A browser can freeze a hidden tab, which then renews nothing.
pub const EXPIRES_IN_MS_MAX: u64 = 30 * 60_000;
/// Longest id of a lesson.
pub const ID_BYTES_MAX: usize = 64;

/// Owner of a leased setting within the home node. Unlike the id of a lesson, it is never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LessonNumber(pub u64);

/// Body of `PUT lessons/{id}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LessonRenewal {
    /// Time from now until the lease ends, from 1 to [`EXPIRES_IN_MS_MAX`].
    pub expires_in_ms: u64,
}

/// What a lesson holds now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Lesson {
    /// True if the end of the lesson would change the node.
    pub has_changes: bool,
}

/// A change that ends with its lesson.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum LessonChange {
    /// Requests a placement. It keeps nothing of the operator's.
    Place(Placement),
    /// Kills the process of a handler. It is refused unless the lesson's placement has started that process.
    Kill(HandlerName),
    /// Queues the calls of an edge.
    Queue(EdgePattern),
    /// Pauses a queue for some time, instead of an earlier pause of this lesson. A pause of the operator stays.
    Pause {
        queue: QueueName,
        /// Time until the pause ends, from 0 to [`EXPIRES_IN_MS_MAX`].
        expires_in_ms: u64,
    },
    /// Injects faults. It is refused if one would replace a fault of the operator.
    Inject(Vec<HandlerFault>),
    /// Ends the lesson's faults of these handlers.
    EndFaults(Vec<HandlerName>),
    /// Takes over the message that a trace has just sent to a queue. It is deleted when the lesson ends.
    OwnMessage { queue: QueueName, trace_id: TraceId },
}

/// Parameters of `PUT labs/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LabQuery {
    /// Id of the lesson with which the new participants end. Without it, all stay until they are removed.
    pub lesson: Option<String>,
}
