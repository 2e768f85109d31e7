//! `edges`: caller handler → callee interface, with counters of all calls, sampled or not.

use serde::{Deserialize, Serialize};

use super::policies::PolicyAction;
use crate::name::{HandlerName, InterfaceName};
use crate::policy::{BreakerState, EdgePolicy, PolicyStatus};
use crate::transport::{Transport, TransportOptions};
use crate::{EdgePattern, ErrorCounts};

/// Delivery of an edge's calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Delivery {
    /// The caller waits for the reply.
    Call,
    /// The call is stored in a queue, and made later.
    Queue,
}

crate::enum_names!(Delivery {
    Call => "call",
    Queue => "queue",
});

/// `PUT edges/delivery`: changes the delivery of an edge until the home node restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeliveryChange {
    pub edge: EdgePattern,
    pub via: Delivery,
}

/// Latency percentiles in ns. All are 0 if there was no call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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

/// Latency of an edge in the last placement of one kind. Placements are never mixed, not even two of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlacementLatency {
    /// `together`, `apart` or `groups`.
    pub placement: String,
    /// Number of calls.
    pub calls: u64,
    pub latency_ns: Latency,
}

/// Counters of one edge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    /// Number of calls with an error, including HTTP responses with a status of 500 or more.
    pub errors: u64,
    /// The same by outcome. Absent without errors.
    #[serde(default, skip_serializing_if = "ErrorCounts::is_empty")]
    pub errors_by_outcome: ErrorCounts,
    /// Number of calls that returned `err`.
    #[serde(rename = "errs")]
    pub returned_errors: u64,
    /// Calls per second over the last ten seconds.
    pub rate_per_s: f64,
    /// Calls with an error per second over the last ten seconds.
    pub error_rate_per_s: f64,
    /// Numbers of these calls by outcome. Absent if there are none.
    #[serde(default, skip_serializing_if = "ErrorCounts::is_empty")]
    pub recent_errors: ErrorCounts,
    /// Total size of the arguments since the start.
    pub bytes_in: u64,
    /// Total size of the results since the start.
    pub bytes_out: u64,
    /// Latency as measured by the caller, of all calls since the active placement was applied.
    pub latency_ns: Latency,
    /// Latency in each kind of placement in which the edge had calls, sorted by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placements: Vec<PlacementLatency>,
    /// Queue of a queued edge. Missing while its engine does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<EdgeQueue>,
    /// The policy that applies to the edge, if it has one of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<EdgePolicy>,
    /// What all policies have decided on this edge. Missing if there is nothing to report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_status: Option<PolicyStatus>,
    /// What policies have done to its calls in the last seconds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policy_actions: Vec<PolicyAction>,
}

impl Edge {
    /// Returns true if a circuit breaker of any node lets only probes through.
    pub fn has_open_breaker(&self) -> bool {
        let state = self.policy_status.as_ref().and_then(|status| status.breaker);
        state > Some(BreakerState::Closed)
    }

    /// Returns what policies do to its calls now, in a few words each, the most important first.
    pub fn policy_notes(&self) -> Vec<String> {
        let breaker = self.has_open_breaker().then(|| "breaker open".to_owned());
        let ejected = self.policy_status.iter().flat_map(|status| &status.ejected);
        let actions = self.policy_actions.iter().map(|action| action.label().to_owned());
        let notes = breaker
            .into_iter()
            .chain(ejected.map(|node| format!("{node} ejected")));
        notes.chain(actions).collect()
    }
}

/// Queue of a queued edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EdgeQueue {
    pub name: String,
    /// Number of messages that wait or are leased.
    pub depth: u64,
}
