//! `predictions`: what merging services or splitting off modules would do to the latency, from the traces of any system.
//!
//! Names are the real ones of the traces. A number that the traces do not support is absent. The median of an even
//! number of values is the mean of the two in the middle.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::advice::{CalledFunction, SourceModule, SplitAdvice, UsedTable, WorkItem};
use super::placement::Placement;
use crate::TraceId;
use crate::format::{count, duration, rough_duration};

/// What to predict. Without `merge`, `split` and `batch`, the report ranks the boundaries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PredictionRequest {
    /// Groups of at least two services, each of which becomes one process. Modules of `split` can form a group too.
    pub merge: Vec<Vec<String>>,
    /// Modules that get a process of their own.
    pub split: Vec<String>,
    /// Edges such as `store->pricing`, whose repeated calls become one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub batch: Vec<String>,
    /// Modules that every side of a split gets a copy of.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<String>,
    /// Services that only forward calls. Those with `component=proxy` are known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxies: Vec<String>,
    /// Conditions that a trace must meet: `KEY=VALUE` or `KEY!=VALUE`, with `*` for any string. The key is an
    /// attribute, or `operation`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub filter: Vec<String>,
    /// Attribute that names the module of a span: any key, or `module`, `namespace`, `scope` or `service`. By default
    /// the first of these that the traces have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Cost of a new call between processes. By default it is drawn from the remote calls in the traces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call_cost_ns: Option<u64>,
    /// Seed for drawing these costs.
    pub seed: u64,
    /// Only traces that started at or after this time, in ms since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Only traces that started before this time, in ms since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}

impl PredictionRequest {
    /// Returns true if it names no change.
    pub fn is_ranking(&self) -> bool {
        self.merge.is_empty() && self.split.is_empty() && self.batch.is_empty()
    }
}

/// Query parameters of `predictions/report`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PredictionReportQuery {
    /// The body of `predictions`, as JSON. Without it, the report ranks the boundaries.
    pub request: Option<String>,
}

/// The response to a [`PredictionRequest`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Prediction {
    /// Version of this format. New fields do not change it.
    pub schema: u32,
    /// The result in one sentence.
    pub headline: String,
    /// Kind of build of the Cleave that was measured, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<super::Build>,
    /// The request, with the attribute in `by` and the modules in `shared` that were used.
    pub request: PredictionRequest,
    /// Number of traces that were read.
    pub traces: u64,
    /// Number of their spans.
    pub spans: u64,
    /// Number of spans that lack nothing. `gaps` explains the others.
    pub usable_spans: u64,
    /// All requests.
    pub total: PredictedOperation,
    /// Mean latency of all requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mean_ns: Option<u64>,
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
    /// Without a requested change: modules to split off, by their verdict, or handlers, by their time.
    pub splits: Vec<RankedBoundary>,
    /// The proposal of `cleave predict --processes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// The modules by the attribute that was used, sorted by service and name; at most 100 per service.
    pub modules: Vec<ServiceModule>,
    /// Attributes of the traces that `by` can name.
    pub attributes: Vec<ModuleAttribute>,
    /// What stands in the way of a change or limits its gain, the most important first.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// Calls and statements that one request repeats, the most frequent first.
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
    /// What a recording could not see or measure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// What the tracers have reported, if the traces are a folder of `cleave record`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recording: Option<RecordingSummary>,
    /// What the numbers rest on besides measurements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub assumptions: Vec<Assumption>,
    /// The verdict on the requested split.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<SplitAdvice>,
    /// What to do before the requested split, or before the first of a ranking.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub work: Vec<WorkItem>,
    /// All functions that one module calls in another.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub functions: Vec<CalledFunction>,
    /// All tables that requests have used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<UsedTable>,
    /// The command that measures the change, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measure_with: Option<String>,
}

/// Something that an estimate takes for granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Assumption {
    pub name: String,
    /// What is assumed, and why.
    pub text: String,
}

/// The calls that a change concerns in an average request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallSum {
    /// Number of those on the critical path.
    pub in_sequence: f64,
    /// Number of those that run beside it.
    pub in_parallel: f64,
    /// Number of those that the response does not wait for.
    pub in_background: f64,
    /// Number of those of which the traces do not tell whether it waits for them.
    pub unordered: f64,
    /// The change of an average call.
    pub each_ns: ChangeRange,
    /// True if the replay has less than half of the plain sum, because other work runs at the same time.
    pub is_hidden: bool,
}

/// What the tracers of `cleave record` saw and missed. Jobs and tests count as requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordingSummary {
    /// Number of requests that ended: the sum of the next four.
    pub seen: u64,
    /// Number of requests in the recording.
    pub kept: u64,
    /// Number of requests that matched no route.
    pub without_route: u64,
    /// Number of requests that ran no function of a module.
    pub without_module: u64,
    /// Number of requests that were deleted at the limit of the size.
    pub deleted: u64,
    /// Files whose calls are missing, all or some.
    pub not_instrumented: Vec<UnseenFile>,
    /// The tables of the models of an ORM.
    pub tables: Vec<ModelTable>,
    /// Further reasons to distrust the recording.
    pub warnings: Vec<String>,
    /// The modules. They replace those that the spans name.
    pub modules: Vec<SourceModule>,
    /// The folders in which the names of modules repeat.
    pub layers: Vec<String>,
    /// The values of `--modules`, if it has chosen the modules.
    pub patterns: Vec<String>,
}

/// A file that a tracer could not instrument.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnseenFile {
    /// Its path in the project.
    pub file: String,
    pub reason: String,
}

/// A table, and where its model is defined.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ModelTable {
    pub table: String,
    /// The path in the project.
    pub file: String,
    /// The module of that file, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub module: Option<String>,
}

/// Latency of one kind of request, now and after the change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    /// Predicted latency. It needs 30 requests. It has the smaller end of the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_ns: Option<LatencyQuantiles>,
    /// Predicted change of the median.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change_ns: Option<ChangeRange>,
    /// Predicted change of the 99th percentile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_change_ns: Option<ChangeRange>,
    /// The calls behind that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sum: Option<CallSum>,
    /// Latency after the change, if that was made and measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured_ns: Option<LatencyQuantiles>,
    /// A request of medium duration that the change concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<TraceId>,
}

/// An estimated change in ns; a gain is negative. The smaller end has what was measured of the calls, and the larger one
/// adds what is assumed. Both include the sampling error.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChangeRange {
    pub low: i64,
    pub high: i64,
}

impl ChangeRange {
    pub fn exact(ns: i64) -> Self {
        Self { low: ns, high: ns }
    }

    pub fn middle(self) -> i64 {
        self.low.midpoint(self.high)
    }

    /// Returns the range without signs: `1.2 to 2.0 ms`.
    pub fn size(self) -> String {
        self.text(|_| "")
    }

    /// Writes the end that is nearer to 0 first.
    fn text(self, sign: fn(i64) -> &'static str) -> String {
        let ends = if self.high <= 0 { [self.high, self.low] } else { [self.low, self.high] };
        // A third digit means nothing unless the ends agree in the first.
        let is_narrow = self.low.abs_diff(self.high) <= self.middle().unsigned_abs() / 20;
        let size = if is_narrow { duration } else { rough_duration };

        let [first, second] = ends.map(|ns| format!("{}{}", sign(ns), size(ns.unsigned_abs())));
        match first.rsplit_once(' ') {
            _ if first == second => first,
            Some((number, unit)) if number == "0" || second.ends_with(&format!(" {unit}")) => {
                format!("{number} to {second}")
            }
            _ => format!("{first} to {second}"),
        }
    }
}

impl fmt::Display for ChangeRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(|ns| ["-", "", "+"][(ns.signum() + 1) as usize]))
    }
}

/// Something that stands in the way of a change, or limits its gain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Finding {
    pub kind: FindingKind,
    pub text: String,
    /// The services and modules that it concerns.
    pub names: Vec<String>,
    /// A trace that shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<TraceId>,
}

/// Kinds of [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    Waiting,
    HiddenGain,
    Loop,
    SharedTable,
    Transaction,
    NotData,
    Cycle,
}

/// Median and 99th percentile, in ns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LatencyQuantiles {
    pub p50: u64,
    /// It needs 100 values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99: Option<u64>,
}

/// Cost of a new call between processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NewCallCost {
    /// Number of remote calls in the traces from which it is drawn; 0 if the request stated it.
    pub calls: u64,
    /// Its transport.
    pub cost_ns: LatencyQuantiles,
    /// Estimated time of the frameworks on both sides.
    #[serde(default)]
    pub frameworks_ns: u64,
    /// The edges of these calls.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edges: Vec<String>,
    /// The libraries with which `cleave record` has measured it. It then grows with the size of a call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured_with: Option<String>,
}

impl fmt::Display for NewCallCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let low = self.cost_ns.p50 as i64;
        let cost = ChangeRange {
            low,
            high: low.saturating_add_unsigned(self.frameworks_ns),
        }
        .size();
        if let Some(libraries) = &self.measured_with {
            return write!(f, "A small call took {cost} with {libraries}.");
        }
        match &self.edges[..] {
            [] => write!(f, "A new call costs {cost}, as stated."),
            edges if edges.len() > 3 => write!(
                f,
                "A new call is assumed to cost {cost}, like {} calls on {} edges.",
                count(self.calls),
                edges.len()
            ),
            edges => write!(
                f,
                "A new call is assumed to cost {cost}, like {} calls of {}.",
                count(self.calls),
                edges.join(", ")
            ),
        }
    }
}

/// Calls from one service, module or broker to another one, or to a database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    /// Median overhead of the calls that did not wait. It needs 30 calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transport_ns: Option<u64>,
    /// Estimated time of the frameworks on both sides of a call, which lies outside of the overhead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frameworks_ns: Option<u64>,
}

/// What the calls of an edge are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RankedBoundary {
    /// What to merge or to split off.
    pub names: Vec<String>,
    /// Average number of calls per request that cross the boundary.
    pub calls_per_request: f64,
    /// Change of the mean latency of all requests. A gain is negative. It has the smaller end of the range, and ranks the merges.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mean_change_ns: Option<i64>,
    /// The range of that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change_ns: Option<ChangeRange>,
    /// The operation whose median changes most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<PredictedOperation>,
    /// Predicted latency of all requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_ns: Option<LatencyQuantiles>,
    /// The verdict on a split. Handlers have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<SplitAdvice>,
}

/// A module, with a service whose spans have it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceModule {
    pub service: String,
    pub name: String,
    /// Its share of the time of all requests, from 0 to 1.
    #[serde(default)]
    pub time_share: f64,
}

/// An attribute that divides the spans of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ModuleAttribute {
    /// The value for `by`.
    pub by: String,
    /// The service whose spans have it.
    pub service: String,
    /// At most 100 of its modules, sorted by name.
    pub modules: Vec<String>,
}

/// A call or a statement that one request of a service, or one call of a module, makes at least five times.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallLoop {
    pub caller: String,
    pub callee: String,
    /// Name of the call, or the statement without its values.
    pub operation: String,
    /// Average number of repetitions.
    pub repeats: f64,
    /// Number of times that this N+1 pattern occurred.
    pub count: u64,
    /// The function that is repeated or that runs the statement, with file and line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// A trace with this N+1 pattern.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<TraceId>,
}

/// A table that several services or modules use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CommonTable {
    pub database: String,
    pub table: String,
    /// Those that only read it.
    pub readers: Vec<String>,
    /// Those that change it.
    pub writers: Vec<String>,
    /// For each user, a function that uses it, with file and line.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locations: Vec<String>,
    /// A trace that changes it, or else one that reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<TraceId>,
}

/// Something that the traces lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
