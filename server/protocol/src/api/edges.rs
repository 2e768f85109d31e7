//! `edges`: caller handler → callee interface, with counters of all calls, sampled or not.

use serde::{Deserialize, Serialize};

use crate::edge::EdgeName;
use crate::name::{HandlerName, InterfaceName};
use crate::transport::{Transport, TransportOptions};

/// Delivery of an edge's calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Delivery {
    /// The caller waits for the reply.
    Call,
    /// The call is stored in a queue, and made later.
    Queue,
}

impl Delivery {
    /// Returns the name, as in JSON and `cleave.toml`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Call => "call",
            Self::Queue => "queue",
        }
    }
}

/// `PUT edges/delivery`: changes the delivery of an edge until the home node restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeliveryChange {
    pub edge: EdgeName,
    pub via: Delivery,
}

/// Latency percentiles of all calls since the start, in ns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// Median.
    pub p50: u64,
    /// 90th percentile.
    pub p90: u64,
    /// 99th percentile.
    pub p99: u64,
    /// 99.9th percentile.
    pub p99_9: u64,
    /// Maximum.
    pub max: u64,
}

/// Counters of one edge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Edge {
    pub caller: HandlerName,
    pub callee: HandlerName,
    pub interface: InterfaceName,
    /// Transport in the active placement; that of the last call if caller or callee no longer runs.
    pub transport: Transport,
    /// Transport settings of the active placement for this edge, if they differ from the defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "asked")]
    pub configured_transport: Option<TransportOptions>,
    /// Number of calls since the start.
    pub calls: u64,
    /// Number of failed calls.
    pub errors: u64,
    /// Number of calls that returned `err`.
    #[serde(rename = "errs")]
    pub returned_errors: u64,
    /// Calls per second over the last ten seconds.
    pub rate_per_s: f64,
    /// Failed calls per second over the last ten seconds.
    pub error_rate_per_s: f64,
    /// Total size of the arguments since the start.
    pub bytes_in: u64,
    /// Total size of the results since the start.
    pub bytes_out: u64,
    /// Latency as measured by the caller, of all calls since the start and so of all placements.
    pub latency_ns: Latency,
    /// Queue of a queued edge. Missing while its engine does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<EdgeQueue>,
}

/// Queue of a queued edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeQueue {
    pub name: String,
    /// Number of messages that wait or are leased.
    pub depth: u64,
}
