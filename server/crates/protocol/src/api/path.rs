//! `traces/{id}/path`: critical path of a trace, continued through queues into the traces of the consumers.

use serde::{Deserialize, Serialize};

use crate::name::{HandlerName, NodeName};
use crate::outcome::Outcome;
use crate::trace::{SpanId, TraceId};

/// Maximum number of traces that are followed.
pub const SEGMENTS_MAX: usize = 40;
/// Maximum number of consecutive queues.
pub const HOPS_MAX: usize = 8;

/// `traces/{id}/path`: producer, wait and consumer on one timeline. Times are in ns after the start of the first
/// segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TracePath {
    /// Traces on the path, each after the one that it continues.
    pub legs: Vec<PathSegment>,
    /// End of the last trace.
    pub end_ns: u64,
    /// True if further traces were omitted.
    pub is_cut: bool,
    /// Most severe outcome of the messages on the path. That of a message is the one of its last attempt.
    #[serde(default)]
    pub outcome: Outcome,
    /// Error of that attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Number of sent messages without a recorded attempt. They wait, or they or their traces were deleted.
    #[serde(default)]
    pub unattempted: u32,
}

/// One trace on the path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathSegment {
    pub trace_id: TraceId,
    /// Name of the root span.
    pub name: String,
    /// Handler of the root span.
    #[serde(deserialize_with = "crate::name::traced::one")]
    pub handler: HandlerName,
    /// Node of the root span.
    pub node: NodeName,
    /// Message that started the trace, absent for the first segment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<PathStart>,
    pub start_ns: u64,
    pub end_ns: u64,
    /// Outcome of the root span.
    #[serde(default)]
    pub outcome: Outcome,
    /// Number of failed spans.
    pub errors: u32,
    /// True if this trace, or one that it leads to, ended last.
    pub is_critical: bool,
    /// Critical path by handler. Parts that are too short to be visible are merged into the previous one.
    pub parts: Vec<PathPart>,
}

/// Origin of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathStart {
    /// Index of the segment that sent the message.
    pub leg: u32,
    /// Span that sent the message.
    pub span: SpanId,
    /// Time at which the message was sent.
    pub sent_ns: u64,
}

/// Part of a segment's critical path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathPart {
    pub handler: String,
    pub start_ns: u64,
    pub end_ns: u64,
}
