//! `edges/costs`: latency breakdown of each edge's calls, their share of request time, and estimates for other
//! transports.

use serde::{Deserialize, Serialize};

use super::edges::EdgeQueue;
use super::external_edges::ExternalEdges;
use super::traces::{TracePage, TraceQuery};
use crate::name::{HandlerName, InterfaceName, edge_name};
use crate::outcome::{ErrorCounts, Outcome};
use crate::span::CallerStages;
use crate::transport::{Transport, TransportChoice, TransportOptions};

/// Query parameters of `edges/costs`. With one of them, the report covers only requests of that period, and the transport
/// of an edge is the one that most of its stored calls used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EdgeCostsQuery {
    /// Only requests that started at or after this time, in ms since the Unix epoch.
    pub since: Option<u64>,
    /// Only requests that started before this time, in ms since the Unix epoch.
    pub until: Option<u64>,
}

/// Cost report of all edges.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EdgeCosts {
    /// Time of the report on the clock of the home node, to which `since` and `until` refer.
    pub now_unix_ms: u64,
    /// Time since which `calls` and `errors` of the edges are counted, on the same clock.
    #[serde(default)]
    pub counted_since_unix_ms: u64,
    /// Number of stored requests of the active placement, or of the requested period, that were analysed. Deliveries of
    /// their messages do not count as further requests.
    pub requests: u32,
    /// Number of stored calls in these requests.
    pub calls: u32,
    /// Edges, sorted by caller, callee and interface.
    pub edges: Vec<EdgeCost>,
    /// Handlers that called others or were called in the analysed requests, sorted by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub handlers: Vec<HandlerRequests>,
    /// Edges of external services in the stored traces of the period. Absent if there are no such traces.
    #[serde(rename = "foreign", default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalEdges>,
}

/// Number of analysed requests in which a handler called others or was called.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HandlerRequests {
    pub name: HandlerName,
    pub requests: u32,
}

/// Costs of one edge. Counters cover all calls since the start, the rest covers stored calls.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EdgeCost {
    pub caller: HandlerName,
    pub callee: HandlerName,
    pub interface: InterfaceName,
    /// Transport in the active placement, or in the requested period.
    pub transport: Transport,
    /// Transport settings of the active placement for this edge, if they differ from the defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "asked")]
    pub configured_transport: Option<TransportOptions>,
    /// Number of calls since the start.
    pub calls: u64,
    /// Number of calls with an error since the start.
    pub errors: u64,
    /// The same by outcome. Absent without errors.
    #[serde(default, skip_serializing_if = "ErrorCounts::is_empty")]
    pub errors_by_outcome: ErrorCounts,
    /// Number of calls since the start that returned `err`. They are not among `errors`.
    #[serde(default)]
    pub returned_errors: u64,
    /// Stored traces of the requested period in which a delivery returned `err`. Absent without a period, or for other calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period_returned_errors: Option<FailedTraces>,
    /// Stored traces of the requested period in which a call has an error. Absent without a period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period_failures: Option<FailedTraces>,
    /// The same by the outcome of that call, at most 500 of each. A trace can count for several. Absent if there are none.
    #[serde(default, skip_serializing_if = "ErrorCounts::is_empty")]
    pub period_failures_by_outcome: ErrorCounts,
    /// Calls per second over the last ten seconds.
    pub rate_per_s: f64,
    /// Calls per second in the part of the requested period that is within the last hour. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period_rate_per_s: Option<f64>,
    /// Average size of the arguments.
    pub call_bytes: u64,
    /// Average size of the result.
    pub reply_bytes: u64,
    /// Median latency of all calls in the active placement, as in `edges`. It is 0 if there was none.
    pub p50_ns: u64,
    /// 99th percentile of the latency.
    pub p99_ns: u64,
    /// Queue of a queued edge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<EdgeQueue>,
    /// Statistics of the stored calls of the active placement, or of the requested period. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample: Option<CostSample>,
    /// Measured or estimated overhead on each transport, empty for queued and external edges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "rungs")]
    pub transport_costs: Vec<TransportCost>,
}

/// Number of the traces that [`EdgeCost::failure_query`] finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailedTraces {
    pub traces: u32,
    /// True if the search has ended early, so that there may be more.
    pub is_cut: bool,
}

impl FailedTraces {
    /// Maximum number of traces that are counted.
    pub const COUNTED_MAX: u32 = 500;
}

impl From<&TracePage> for FailedTraces {
    fn from(page: &TracePage) -> Self {
        Self {
            traces: u32::try_from(page.items.len()).unwrap_or(u32::MAX),
            is_cut: page.next.is_some(),
        }
    }
}

/// Minimum number of requests from which an edge is ranked, and the effect of a change is predicted. The first calls of an
/// instance are several times as slow as later ones.
pub const SAMPLE_REQUESTS_MIN: u32 = 5;

impl EdgeCost {
    /// Returns true if its calls are the attempts to deliver messages.
    pub fn is_delivery(&self) -> bool {
        self.caller == HandlerName::queue()
    }

    /// Returns the search for the traces of a period in which a call along this edge has an error, or this `outcome`. Like
    /// `errors`, it leaves out the calls that their caller has cancelled, and those of experiments.
    pub fn failure_query(&self, outcome: Option<Outcome>, from: Option<u64>, to: Option<u64>) -> TraceQuery {
        let (edge, callee) = (edge_name(&self.caller, &self.interface), &self.callee);
        let ending = match outcome {
            // A reply has no code.
            Some(outcome @ Outcome::ReturnedError) => format!("outcome = {outcome}"),
            Some(outcome) => format!("outcome = {outcome} && code != cancelled"),
            None => "status = error && code != cancelled".to_owned(),
        };
        let failed = format!("{ending} && .cleave.side = nil");
        TraceQuery {
            q: Some(format!(
                "{{ edge = \"{edge}\" && peer = \"{callee}\" && {failed} }}"
            )),
            from,
            to,
            ..TraceQuery::default()
        }
    }

    /// Returns the sample if it has enough requests for a ranking or a prediction.
    pub fn sufficient_sample(&self) -> Option<&CostSample> {
        self.sample.as_ref().filter(|sample| sample.is_sufficient())
    }
}

impl CostSample {
    /// Returns true if it has at least [`SAMPLE_REQUESTS_MIN`] requests.
    pub fn is_sufficient(&self) -> bool {
        self.requests >= SAMPLE_REQUESTS_MIN
    }
}

/// Statistics of an edge's stored calls that used the current transport and did not fail. Calls to a database or a TCP
/// server have no stages and no overhead, so these figures are 0.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CostSample {
    /// Number of calls.
    pub calls: u32,
    /// Number of requests with such calls.
    pub requests: u32,
    /// Average number of calls in these requests.
    pub calls_per_request: f64,
    /// Average number of those on the critical path. No request waits for the calls of a queue's consumer.
    pub awaited_per_request: f64,
    /// Median duration of a call.
    pub duration_p50_ns: u64,
    /// 99th percentile of the duration.
    pub duration_p99_ns: u64,
    /// Median of each stage.
    pub p50: CallerStages,
    /// 99th percentile of each stage.
    pub p99: CallerStages,
    /// Median overhead per call: its latency without the callee's run, its nested calls and the wait for an instance.
    #[serde(rename = "carried_p50_ns")]
    pub overhead_p50_ns: u64,
    /// 99th percentile of the overhead.
    #[serde(rename = "carried_p99_ns")]
    pub overhead_p99_ns: u64,
    /// Average overhead that one request with such calls waits for.
    pub request_overhead_ns: u64,
    /// Share of the requests' time in which they waited for a call along this edge, 0 to 1.
    pub share: f64,
    /// Share of the requests' time in which they waited for the overhead of these calls, 0 to 1.
    #[serde(rename = "carried_share")]
    pub overhead_share: f64,
}

/// Overhead of an edge's calls on one transport.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TransportCost {
    #[serde(rename = "rung")]
    pub transport: TransportChoice,
    /// Median overhead of one call.
    #[serde(rename = "carried_ns")]
    pub overhead_ns: u64,
    /// Change of a request's duration compared with the current transport; 0 with fewer than 5 stored requests.
    pub request_ns: i64,
    /// Source of the numbers.
    pub basis: EstimateSource,
    /// Number of stored calls behind the estimate; 0 with [`EstimateSource::Benchmark`].
    pub calls: u32,
}

/// Source of an estimated overhead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EstimateSource {
    /// Calls of this edge on this transport.
    Edge,
    /// Calls of other edges on this transport: the median of their medians.
    Edges,
    /// Built-in benchmark results (`cargo xtask bench ladder`), because no stored call used this transport.
    #[serde(rename = "ladder")]
    Benchmark,
}
