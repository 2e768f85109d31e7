//! `edges/foreign`: services, databases and brokers that do not run in Cleave, and the calls between them.
//!
//! All numbers describe the stored traces that were read. Senders sample, so they are not counts of all calls.

use serde::{Deserialize, Serialize};

use crate::name::HandlerName;

/// Query parameters of `edges/foreign`. Without them, the report covers all stored traces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExternalEdgesQuery {
    /// Only traces that started at or after this time, in ms since the Unix epoch.
    pub since: Option<u64>,
    /// Only traces that started before this time, in ms since the Unix epoch.
    pub until: Option<u64>,
}

/// A period in which traces started. Its ends can be used as `since` and `until` of queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TimeRange {
    /// Not after the earliest start, in ms since the Unix epoch.
    pub since_unix_ms: u64,
    /// After the latest start, in ms since the Unix epoch.
    pub until_unix_ms: u64,
}

impl TimeRange {
    /// Returns the shortest range that contains this time, which is in ns since the Unix epoch.
    pub fn around(unix_ns: u64) -> Self {
        Self {
            since_unix_ms: unix_ns / 1_000_000,
            until_unix_ms: unix_ns / 1_000_000 + 1,
        }
    }

    /// Returns the shortest range that contains both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            since_unix_ms: self.since_unix_ms.min(other.since_unix_ms),
            until_unix_ms: self.until_unix_ms.max(other.until_unix_ms),
        }
    }
}

/// External services and their edges, according to received and imported spans.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ForeignEdges"))]
pub struct ExternalEdges {
    /// Number of stored traces of the period that have external spans.
    pub traces_stored: u64,
    /// Number of those that were read. If they are not all, they are an even sample of the period.
    pub traces_read: u64,
    /// Period of the stored traces. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<TimeRange>,
    /// External services, also those without calls, and all other ends of the edges. Sorted by name.
    pub services: Vec<EdgeEnd>,
    /// Edges with at least one external end, sorted by caller and callee.
    pub edges: Vec<ExternalEdge>,
    /// Number of edges that were left out because there are too many. They are those with the fewest calls.
    pub edges_omitted: u64,
}

/// Caller or callee of an external edge. An external service and a handler can have the same name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EdgeEnd {
    /// Name in any script, without control characters.
    pub name: String,
    pub kind: EdgeEndKind,
    /// The callee under which handlers call this service, such as `grpc:currency`. `edges` counts these calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_as: Option<HandlerName>,
}

/// Kind of a caller or callee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EdgeEndKind {
    /// A handler, or Cleave's ingress.
    Handler,
    /// A program that does not run in Cleave.
    Service,
    /// A database of such a program.
    Database,
    /// A message broker of such a program.
    Broker,
}

/// The calls from one caller to one callee in the traces that were read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ForeignEdge"))]
pub struct ExternalEdge {
    pub caller: EdgeEnd,
    pub callee: EdgeEnd,
    /// Number of calls or messages.
    pub calls: u64,
    /// Number of failed calls.
    pub errors: u64,
    /// Number of traces with such calls.
    pub traces: u64,
    /// Median duration of a call: the time of the caller's span, or without one that of the callee's.
    pub p50_ns: u64,
    /// 99th percentile of the duration.
    pub p99_ns: u64,
    /// Absent unless calls have spans of both the caller and the callee.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overhead: Option<ExternalOverhead>,
}

/// Measured overhead of an edge: the time of the caller's span minus that of the callee's.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ForeignOverhead"))]
pub struct ExternalOverhead {
    /// Number of calls in which it was measured.
    pub calls: u64,
    /// Median overhead of a call.
    pub p50_ns: u64,
    /// 99th percentile of the overhead.
    pub p99_ns: u64,
    /// Share of the overhead in the time of the requests with such calls, 0 to 1. Concurrent calls count once.
    pub share: f64,
}
