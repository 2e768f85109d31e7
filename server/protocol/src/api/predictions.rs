//! `predictions`: what merging services or splitting off modules would do to the latency, from the traces of any system.
//!
//! Names are the real ones of the traces. A number that the traces do not support is absent. The median of an even
//! number of values is the mean of the two in the middle.

use serde::{Deserialize, Serialize};

use super::placement::Placement;

/// What to predict. Without `merge` and `split`, the report ranks the boundaries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PredictionRequest {
    /// Groups of at least two services, each of which becomes one process.
    pub merge: Vec<Vec<String>>,
    /// Modules that get a process of their own.
    pub split: Vec<String>,
    /// Attribute that names the module of a span: any key, or `module`, `namespace`, `scope` or `service`. By default
    /// the first of these that the traces have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Cost of a new call between processes. By default it is drawn from the remote calls in the traces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call_cost_ns: Option<u64>,
    /// Seed for drawing these costs.
    pub seed: u64,
    /// Only stored traces that started at or after this time, in ms since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Only stored traces that started before this time, in ms since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}

/// The answer to a [`PredictionRequest`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Prediction {
    /// Version of this format. New fields do not change it.
    pub schema: u32,
    /// The result in one sentence.
    pub headline: String,
    /// The request, with the attribute in `by` that was used.
    pub request: PredictionRequest,
    /// Number of traces that were read.
    pub traces: u64,
    /// Number of their spans.
    pub spans: u64,
    /// Number of spans that lack nothing. `gaps` explains the others.
    pub usable_spans: u64,
    /// All requests.
    pub total: PredictedOperation,
    /// Requests by operation, the most frequent first.
    pub operations: Vec<PredictedOperation>,
    /// Why the requested change, or a ranking, has no number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_number: Option<String>,
    /// What a new call between processes costs, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call_cost: Option<NewCallCost>,
    /// Calls by caller and callee: first those that change, then those with the most overhead per request.
    pub edges: Vec<PricedEdge>,
    /// Without a requested change: pairs to merge, the largest gain first.
    pub merges: Vec<RankedBoundary>,
    /// Without a requested change: modules or handlers to split off, the cheapest first.
    pub splits: Vec<RankedBoundary>,
    /// The proposal of `cleave predict --processes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// The modules by the attribute that was used, sorted by service and name; at most 100 per service.
    pub modules: Vec<ServiceModule>,
    /// Attributes of the traces that `by` can name.
    pub attributes: Vec<ModuleAttribute>,
    /// Calls and statements that one span repeats, the most frequent first.
    pub loops: Vec<CallLoop>,
    /// Groups of services or modules that call each other, each sorted by name.
    pub cycles: Vec<Vec<String>>,
    /// Tables that several services or modules use.
    pub shared_tables: Vec<CommonTable>,
    /// What the traces lack.
    pub gaps: Vec<TraceGap>,
    /// Assumptions, and further reasons to distrust the result.
    pub notes: Vec<String>,
    /// Files that were skipped, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_files: Vec<String>,
}

/// Latency of one kind of request, now and after the change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PredictedOperation {
    /// Name of the first span.
    pub name: String,
    /// Service of the first span. It is empty for all requests.
    pub service: String,
    /// Number of requests behind the numbers.
    pub count: u64,
    /// True if the change concerns some of their calls.
    pub affected: bool,
    /// Measured latency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_ns: Option<LatencyQuantiles>,
    /// Predicted latency. It needs 30 requests. The gain of a merge is an upper limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_ns: Option<LatencyQuantiles>,
}

/// Median and 99th percentile, in ns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyQuantiles {
    pub p50: u64,
    /// It needs 100 values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99: Option<u64>,
}

/// Cost of a new call between processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCallCost {
    /// Number of remote calls in the traces from which it is drawn; 0 if the request stated it.
    pub calls: u64,
    pub cost_ns: LatencyQuantiles,
}

/// Calls from one service, module or broker to another one, or to a database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PricedEdge {
    pub caller: String,
    pub callee: String,
    pub kind: PricedEdgeKind,
    /// True if the requested change removes or adds the overhead of these calls.
    pub changed: bool,
    pub calls: u64,
    /// Average over all requests.
    pub calls_per_request: f64,
    /// Number of calls whose overhead is known.
    pub measured_calls: u64,
    /// Median time on the caller's side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_p50_ns: Option<u64>,
    /// Median time on the callee's side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_p50_ns: Option<u64>,
    /// Client time minus server time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overhead_ns: Option<LatencyQuantiles>,
}

/// What the calls of an edge are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PricedEdgeKind {
    /// Calls between services.
    Service,
    /// Calls between modules of one process.
    Module,
    /// Statements.
    Database,
    /// Messages that are sent or received.
    Message,
    /// Calls to a host that sends no spans.
    Address,
}

/// One possible change, and its effect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RankedBoundary {
    /// What to merge or to split off.
    pub names: Vec<String>,
    /// Average number of calls per request that cross the boundary.
    pub calls_per_request: f64,
    /// Change of the mean latency of all requests. A gain is negative, and an upper limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mean_change_ns: Option<i64>,
    /// Predicted latency of all requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_ns: Option<LatencyQuantiles>,
}

/// A module, with a service whose spans have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceModule {
    pub service: String,
    pub name: String,
}

/// An attribute that divides the spans of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleAttribute {
    /// The value for `by`.
    pub by: String,
    /// The service whose spans have it.
    pub service: String,
    /// At most 100 of its modules, sorted by name.
    pub modules: Vec<String>,
}

/// A call or a statement that one span makes at least five times.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CallLoop {
    pub caller: String,
    pub callee: String,
    /// Name of the call, or the statement without its values.
    pub operation: String,
    /// Average number of repetitions.
    pub repeats: f64,
    /// Number of spans with this loop.
    pub count: u64,
}

/// A table that several services or modules use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommonTable {
    pub database: String,
    pub table: String,
    /// Those that only read it.
    pub readers: Vec<String>,
    /// Those that change it.
    pub writers: Vec<String>,
}

/// Something that the traces lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceGap {
    pub kind: TraceGapKind,
    /// Number of spans that are not usable for this reason. Each span has at most one reason.
    pub spans: u64,
    /// What is lacking, and what follows from that.
    pub text: String,
    pub remedy: String,
}

/// Kinds of [`TraceGap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TraceGapKind {
    NoSpanKinds,
    NoClientSpans,
    NoServerSpans,
    SeveralServerSpans,
    ServerLonger,
    MissingParents,
    CoarseClocks,
    Sampling,
    RepeatedSpans,
    FailedRequests,
}
