//! The result of a run, as JSON (schema 1) or as a [`Document`](cleave_report::document::Document) for people.
//!
//! The JSON is stable: fields are added, never renamed. A value that was not measured is `null`, never 0. Missing fields
//! have defaults, so reports of earlier versions can be read.

pub(super) mod answers;
mod checks;
mod comparison;
mod cores;
mod description;
mod distribution;
mod edges;
mod json;
pub mod levels;
mod loads;
mod loops;
mod medians;
mod memory;
mod modules;
mod operations;
mod over_time;
mod peak;
mod pictures;
mod placement_map;
mod placements;
mod quality;
mod queries;
mod ranking;
mod shed;
mod summary;
mod unmeasured;
mod variation;
pub mod warnings;

use std::collections::BTreeMap;

use cleave_load_analysis::latency::distribution::Distribution;
use cleave_load_analysis::latency::timeline::{self, TimeSlice};
use cleave_load_analysis::loops::Loop;
use cleave_load_analysis::ranking::Ranking;
use cleave_load_analysis::traced_calls::TracedCalls;
use cleave_load_generator::client::Failure;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::TraceId;
use cleave_protocol::api::Build;
use cleave_protocol::api::experiments::OutsideChange;
use cleave_report::format;
use serde::{Deserialize, Serialize};

use crate::node::machine::Machine;
use crate::node::server_stats::Traffic;
use crate::node::side::Side;
use crate::reports::calls::OperationCalls;
use crate::reports::changed_answers::ChangedAnswers;
use crate::reports::diff::RunDiff;
use crate::reports::experiment::Experiment;
use crate::reports::faults::FaultReport;
use crate::reports::focus::Focus;
use crate::reports::peak::PeakReport;
use crate::reports::plan::{Measurement, RunPlan};
use crate::reports::report::levels::Level;
use crate::reports::scale::ScaleReport;
use crate::reports::sizes::{ServiceUsage, Sizes};
use crate::statistics::bottleneck::Generator;
use crate::statistics::knee::KneeReport;
use crate::statistics::totals::{BlockTotals, Parts, PlacementTotals};

pub use cleave_load_analysis::latency::Latency;
pub use comparison::{ComparedMetric, ComparedOperation, Comparison};
pub use cores::Cores;
pub use modules::ModuleVersion;
pub use operations::OperationStats;
pub use queries::{EdgeQueries, Queries};

/// Version of the JSON schema.
pub const SCHEMA: u32 = 1;
/// Exit code of a command whose result is worse than its baseline.
pub const EXIT_WORSE_THAN_BASELINE: u8 = 5;
/// Exit code of a command that has found other answers in another placement.
pub const EXIT_DIFFERENCES: u8 = 6;
/// Sampling mode in a report if the target is no Cleave with a known API.
pub const UNKNOWN_SAMPLING: &str = "unknown";

/// Report of one run or comparison.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Version of the JSON schema, [`SCHEMA`].
    pub schema: u32,
    /// Identity of a stored run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<RunInfo>,
    /// Start of the measurement. Absent in reports of versions that did not store it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_unix_ms: Option<u64>,
    /// The handlers of the node at that time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub modules: Vec<ModuleVersion>,
    /// Name of the scenario.
    pub scenario: String,
    /// Name of its file, if it had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scenario_file: Option<String>,
    /// URL of the target.
    pub target: String,
    /// Planned requests per second. In a comparison at several loads, `placements` and `comparisons` describe this
    /// one: the lowest at which the load generator was not the bottleneck.
    pub rate_per_s: f64,
    /// Distribution of the arrivals: `poisson` or `constant`.
    pub arrivals: Arrivals,
    /// Seed of the schedule and the block order.
    pub seed: u64,
    /// Completed rounds of a comparison; 0 for a plain run.
    pub rounds: usize,
    /// Recorded seconds of each block.
    pub block_seconds: f64,
    /// Results of the placements, the base first.
    #[serde(with = "placement_map")]
    pub placements: Vec<PlacementResult>,
    /// Comparison of each other placement with the base.
    pub comparisons: Vec<Comparison>,
    /// Results of a comparison at each load, the lowest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub levels: Vec<Level>,
    /// Highest rates that meet a latency limit, if they were searched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub knee: Option<KneeReport>,
    /// Results of a load peak, if there was one. Its sides are the placements.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peak: Option<PeakReport>,
    /// What the sides bring when a handler fails, if faults were injected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resilience: Option<FaultReport>,
    /// What each of several cuts costs and brings, if they were ranked. Their sides are the placements.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ranking: Option<Box<Ranking>>,
    /// What replicas bring, if closed loops measured that. Its variants are the placements.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<Box<ScaleReport>>,
    /// The size of each service of one side, if that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sizes: Option<Box<Sizes>>,
    /// Stats of the load generator.
    pub generator: Generator,
    /// Sampling mode of the server's traces, or `unknown`.
    pub sampling: String,
    /// Machine of the load generator.
    pub machine: Machine,
    /// Kind of build of the server, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// Median time of a bare UDP round trip on that machine. Only comparisons with remote calls on it have one, unless
    /// they emulate a network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bare_round_trip_ns: Option<u64>,
    /// Thresholds and their results.
    pub thresholds: Vec<ThresholdResult>,
    /// True if the run was stopped early.
    pub interrupted: bool,
    /// True if the run is still measuring, so that its faults or all results are missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub running: bool,
    /// Injected faults that were active at the start or the end of the run. Absent if there were none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<String>,
    /// What others did to the node during the run. The first change ends a comparison. Absent if there were none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<OutsideChange>,
    /// Requests whose answers the split changes. Absent if there are none, or if that was not checked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_answers: Vec<ChangedAnswers>,
    /// Remarks that limit the validity of the numbers.
    pub notes: Vec<String>,
    /// Those about the sizes, which a new size replaces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub size_notes: Vec<String>,
    /// What the user has asked for. Absent in reports of versions that did not store it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub experiment: Option<Box<Experiment>>,
    /// Everything that is needed to repeat the run.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "super::plan::without_values"
    )]
    pub plan: Option<RunPlan>,
    /// Calls between handlers that each operation causes. Empty if they are unknown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operation_calls: Vec<OperationCalls>,
    /// Comparison with an earlier run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<RunDiff>,
}

/// Identity of a stored run, as part of its report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunInfo {
    /// Number of the run, unique in its store.
    pub id: u32,
    /// Name that the user gave it. Several runs can have the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// End of the run.
    pub ended_unix_ms: u64,
    /// Version of Cleave that measured it.
    pub version: String,
}

/// Measurements of one placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementResult {
    /// Name of the placement. It is the key in the JSON.
    #[serde(skip)]
    pub name: String,
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Failed requests that the target has refused with status 429 or 503. Absent if there were none.
    #[serde(skip_serializing_if = "is_zero")]
    pub shed: u64,
    /// Attempts after the first one of each request, if the scenario has `retries`. Absent if there were none.
    #[serde(skip_serializing_if = "is_zero")]
    pub retries: u64,
    /// Requests for which a user logged in again. Absent if there were none.
    #[serde(skip_serializing_if = "is_zero")]
    pub logins: u64,
    /// Requests by the status of their last response: `200`, or in gRPC `not-found`. Absent if there were none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub statuses: BTreeMap<String, u64>,
    /// Failures by kind: `status 500`, `timeout`, `unsent`, `connect`, `broken`, `body`.
    pub errors_by_kind: BTreeMap<String, u64>,
    /// The trace of one failed request of each kind, as far as the node has recorded one. Absent if there is none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub error_traces: BTreeMap<String, TraceId>,
    /// Requests per second that were due in the open loop.
    pub offered_per_s: f64,
    /// Successful responses per second within the recorded time, whenever their requests were due.
    pub answered_per_s: f64,
    /// True if more and more requests waited for a response. The target was too slow, or the load generator was.
    pub overloaded: bool,
    /// Highest throughput of the closed loop, in requests per second.
    pub capacity_per_s: Option<f64>,
    /// True if the load generator or its number of users limited the closed loop, so that the target may be faster.
    pub capacity_is_lower_bound: bool,
    /// Latency from the intended send time. Includes timeouts, but no other errors.
    pub latency_ns: Option<Latency>,
    /// Latency from the actual send time.
    pub service_ns: Option<Latency>,
    /// Time from the intended to the actual send, including the wait for a free user.
    pub lag_ns: Option<Latency>,
    /// CPU time of the home node and its children on all machines, without the load generator. Refused requests do not
    /// count as requests here.
    pub cpu_seconds_per_request: Option<f64>,
    /// Requests of the run and of other clients, whose work is part of that CPU time. Absent if there were no others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    /// Arguments and results of the calls between nodes. Without sampling, all bytes between them.
    pub bytes_per_request: Option<f64>,
    /// Number of instances that a request had to wait for.
    pub cold_starts: Option<u64>,
    /// Median time to create an instance, in ns, of the slowest handler.
    pub start_p50_ns: Option<u64>,
    /// Memory of the home node and its children, or of a side: after the load, and before a comparison's warm-up.
    pub memory_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_memory_bytes: Option<u64>,
    /// Number of processes: the home node and its children.
    pub processes: Option<usize>,
    /// What each service has used. Absent unless this is a side.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ServiceUsage>,
    /// Number of other machines of the cluster on which handlers ran. Absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_machines: Option<usize>,
    /// CPU cores that the server and the load generator used, on average.
    pub cores: Cores,
    /// Stats per operation.
    pub operations: Vec<OperationStats>,
    /// Pairs of quantile and response time in ns, the median first.
    pub curve: Vec<(f64, u64)>,
    /// Histogram of the response times: upper ends of its bars in ns, and numbers of requests.
    pub histogram: Vec<(u64, u64)>,
    /// Latency over time, in at most 120 slices.
    pub timeline: Vec<TimeSlice>,
    /// Calls between handlers, from the traces of the run. `null` if there are none.
    pub calls: Option<TracedCalls>,
    /// Calls and statements that are repeated in a loop, the one that could save most first. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub loops: Vec<Loop>,
    /// SQL statements. Absent if no handler has a database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queries: Option<Queries>,
    /// Variation within a run that is a single block.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<Parts>,
    /// Blocks of a comparison.
    pub blocks: Vec<BlockStats>,
}

/// Stats of one block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockStats {
    /// Index of the round, from 0.
    pub round: usize,
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Median response time.
    pub p50_ns: u64,
    /// 99th percentile of the response time.
    pub p99_ns: u64,
    /// CPU time of the server per request.
    pub cpu_seconds_per_request: Option<f64>,
}

/// Result of a threshold for one placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThresholdResult {
    /// The threshold as given.
    pub threshold: String,
    /// Name of the placement.
    pub placement: String,
    /// Measured value in ns, requests per second, seconds or bytes, or as a share or a count. `None` if it was not
    /// measured.
    pub value: Option<f64>,
    /// True if the threshold was met.
    pub held: bool,
    /// Measured value, formatted for people.
    pub found: String,
}

impl PlacementResult {
    /// Converts the totals of a placement. `operations` are the names of the scenario's operations.
    pub fn new(totals: &PlacementTotals, operations: &[String]) -> Self {
        let recorder = &totals.recorder;
        let served = recorder.served();
        let each = |sum: Option<f64>| sum.filter(|_| served > 0).map(|sum| sum / served as f64);
        let kind = |failure: &Failure| match failure {
            Failure::Status(_) => failure.to_string(),
            other => other.kind().to_owned(),
        };
        let calls = totals.calls.as_ref().filter(|calls| calls.requests > 0);
        Self {
            name: totals.name.clone(),
            requests: recorder.requests,
            errors: recorder.errors,
            shed: recorder.shed(),
            retries: recorder.retries,
            logins: recorder.logins,
            statuses: (recorder.statuses.iter())
                .map(|(status, count)| (cleave_load_generator::client::status_name(*status), *count))
                .collect(),
            errors_by_kind: recorder
                .failures
                .iter()
                .map(|(failure, count)| (kind(failure), *count))
                .collect(),
            error_traces: recorder
                .failure_traces
                .iter()
                .map(|(failure, id)| (kind(failure), *id))
                .collect(),
            offered_per_s: totals.per_second(totals.due.requests),
            answered_per_s: totals.per_second(recorder.window.answered),
            overloaded: totals.is_overloaded(),
            capacity_per_s: totals.capacity.map(|capacity| capacity.per_s),
            capacity_is_lower_bound: totals.is_capacity_lower_bound(),
            latency_ns: Latency::from_histogram(&recorder.response),
            service_ns: Latency::from_histogram(&recorder.service),
            lag_ns: Latency::from_histogram(&recorder.queue_delay),
            cpu_seconds_per_request: each(totals.cpu_seconds),
            traffic: Some(totals.traffic).filter(|traffic| traffic.other > 0),
            // Without a trace, the nodes have sent no spans. If traces could not be read, the share of spans is unknown.
            bytes_per_request: (calls.map(|calls| calls.bytes_per_request)).or_else(|| {
                let payload = totals.bytes.filter(|bytes| totals.calls.is_some() || *bytes == 0);
                each(payload.map(|bytes| bytes as f64))
            }),
            cold_starts: totals.cold_starts,
            start_p50_ns: totals.start_p50_us.map(|us| us.saturating_mul(1_000)),
            memory_bytes: totals.memory_bytes,
            start_memory_bytes: None,
            processes: totals.processes,
            // If a reading is missing, so is a part of each sum.
            services: totals.services.per_request(None),
            other_machines: Some(totals.other_machines).filter(|count| *count > 0),
            cores: Cores::from_totals(totals),
            operations: operations
                .iter()
                .zip(&recorder.operations)
                .enumerate()
                .map(|(index, (name, record))| OperationStats {
                    critical_path: calls.and_then(|calls| calls.critical_paths.get(&index).cloned()),
                    typical_request: calls.and_then(|calls| calls.typical_requests.get(&index).cloned()),
                    ..OperationStats::new(name, record)
                })
                .collect(),
            curve: distribution::curve(&recorder.response),
            histogram: distribution::bars(&recorder.response),
            timeline: timeline::join(&totals.timelines),
            calls: calls.cloned(),
            loops: totals.statements.loops.ranked(),
            queries: Queries::new(totals),
            parts: (totals.periods.len() == 1).then(|| totals.parts.clone()),
            blocks: totals.blocks.iter().map(BlockStats::from_totals).collect(),
        }
    }

    /// Returns true if other clients have caused a notable part of the CPU time.
    pub(crate) fn has_other_traffic(&self) -> bool {
        self.traffic.is_some_and(Traffic::distorts_cpu)
    }

    /// Returns the CPU time per request, unless other traffic distorts it.
    pub(crate) fn own_cpu_seconds(&self) -> Option<f64> {
        self.cpu_seconds_per_request.filter(|_| !self.has_other_traffic())
    }

    pub(crate) fn operation(&self, name: &str) -> Option<&OperationStats> {
        self.operations.iter().find(|operation| operation.name == name)
    }

    /// Lists the failures by kind: `status 500 × 3, timeout × 1`.
    fn errors_text(&self) -> String {
        format::counts(&self.errors_by_kind)
    }

    /// Returns a sentence with the command that shows an example of each kind of failure.
    fn error_traces_text(&self) -> Option<String> {
        let traces = self.error_traces.iter();
        let examples = Vec::from_iter(traces.map(|(kind, id)| format!("`cleave trace {id}` for {kind}")));
        (!examples.is_empty()).then(|| format!("See {}.", format::list(&examples)))
    }

    /// Returns a sentence with the number of each status, if there were responses.
    fn statuses_text(&self) -> Option<String> {
        (!self.statuses.is_empty()).then(|| format!("Statuses: {}.", format::counts(&self.statuses)))
    }

    /// Returns a remark if the target could not keep up with the load.
    pub fn overload_note(&self, generator: &Generator) -> Option<String> {
        let cause = if generator.limited {
            "the target or the load generator"
        } else {
            "the target"
        };
        self.overloaded.then(|| {
            format!(
                "{} of {} offered requests/s got a response: {cause} is overloaded",
                format::count(self.answered_per_s.round() as u64),
                format::count(self.offered_per_s.round() as u64)
            )
        })
    }
}

impl BlockStats {
    fn from_totals(block: &BlockTotals) -> Self {
        let latency =
            |quantile| Distribution::pooled_quantile(std::iter::once(&block.latencies), quantile) as u64;
        Self {
            round: block.round,
            requests: block.requests,
            errors: block.errors,
            p50_ns: latency(0.5),
            p99_ns: latency(0.99),
            cpu_seconds_per_request: block.cpu_seconds.map(|cpu| cpu / block.served.max(1) as f64),
        }
    }
}

impl Report {
    /// Returns the largest number of other machines on which handlers ran.
    pub(crate) fn other_machines(&self) -> usize {
        let counts = self
            .placements
            .iter()
            .filter_map(|placement| placement.other_machines);
        counts.max().unwrap_or_default()
    }

    /// Returns what a comparison spent its time on, unless that is the whole scenario.
    pub fn focus(&self) -> Option<&Focus> {
        match &self.plan.as_ref()?.measurement {
            Measurement::Comparison(comparison) => comparison.focus.as_ref(),
            _ => None,
        }
    }

    /// Returns the sides that the user has chosen.
    pub fn sides(&self) -> &[Side] {
        self.plan.as_ref().map_or(&[], |plan| plan.measurement.sides())
    }

    /// Returns the change of the node that has ended the experiment.
    pub fn ended_by(&self) -> Option<&OutsideChange> {
        let has_overlay = self.plan.as_ref()?.measurement.has_overlay();
        self.changes.first().filter(|_| has_overlay)
    }

    /// Returns true if the run was stopped before its times were complete. A stop during later faults leaves them valid.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.interrupted && !self.comparisons.iter().any(Comparison::has_interval)
    }

    /// Returns true if the server may have recorded traces of this run.
    pub fn has_traces(&self) -> bool {
        !matches!(self.sampling.as_str(), UNKNOWN_SAMPLING | "off")
    }

    /// Returns the exit code: 0 success, 1 all requests failed, 3 threshold missed, 4 limited by the generator, 5
    /// worse than the baseline. 4 takes precedence over 3 and 5, because such a measurement says nothing about them. A
    /// run that was cut short has not passed its baseline, and gets 1. So does one that a change of the node has ended,
    /// or whose faults could not be measured. Changed answers give 6, before all others.
    pub fn exit_code(&self) -> u8 {
        let is_dead = self
            .placements
            .iter()
            .any(|placement| placement.requests == placement.errors);
        if !self.changed_answers.is_empty() {
            EXIT_DIFFERENCES
        } else if is_dead && !self.interrupted {
            1
        } else if self.generator.limited && self.ended_by().is_none() {
            4
        } else if self.thresholds.iter().any(|threshold| !threshold.held) {
            3
        } else if self.baseline.as_ref().is_some_and(RunDiff::has_regression) {
            EXIT_WORSE_THAN_BASELINE
        } else {
            let lacks_benefits = match self.plan.as_ref().map(|plan| &plan.measurement) {
                Some(Measurement::Comparison(plan)) => plan.faults.is_some() && self.resilience.is_none(),
                _ => false,
            };
            u8::from(
                (self.interrupted && self.baseline.is_some()) || self.ended_by().is_some() || lacks_benefits,
            )
        }
    }
}

pub(crate) fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Formats any report as indented JSON that ends with a newline.
pub fn indented_json(report: &impl Serialize) -> String {
    let mut text = serde_json::to_string_pretty(report).expect("a report is plain data");
    text.push('\n');
    text
}

#[cfg(test)]
pub(crate) mod tests;
