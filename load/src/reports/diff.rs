//! `RunDiff`: the differences between a run and earlier ones.

mod description;
mod split_cost;
mod summary;

use cleave_common::statistics::Verdict;
use cleave_protocol::api::Build;
use serde::{Deserialize, Serialize};

pub use split_cost::CostChange;

/// Comparison of a run with a baseline.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunDiff {
    /// Name of the baseline.
    pub baseline: String,
    /// Number of runs in the baseline.
    pub runs: usize,
    /// Largest slowdown that is no regression, as a share. Absent in reports that do not name it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerance: Option<f64>,
    /// If both runs are comparisons, how the cost of their split has changed, the largest change first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub split_costs: Vec<CostChange>,
    /// Modules with another version, such as `cart (4c5b6a instead of 1f2e3d)`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_modules: Vec<String>,
    /// A warning, if the runs have different requests, rates or network delays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_load: Option<String>,
    /// Compared metrics of each placement.
    pub placements: Vec<PlacementDiff>,
    /// Edges with another number of calls per operation: those between handlers first, the largest change first.
    pub calls: Vec<CallsDiff>,
    /// Number of operations whose calls were compared.
    pub compared_operations: usize,
    /// Reasons to distrust the comparison.
    pub notes: Vec<String>,
    /// Runs whose times are not reliable, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreliable: Vec<String>,
    /// True if one of the runs was stopped before its times were complete. Then nothing has a verdict.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cut_short: bool,
    /// A warning, if the runs are known to have measured different kinds of build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mixed_builds: Option<String>,
    /// Kind of build of the later run, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
}

/// Comparison of one placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementDiff {
    pub name: String,
    /// Compared metrics of all requests.
    pub metrics: Vec<MetricDiff>,
    /// Operations that both runs have, the largest change first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<OperationDiff>,
}

/// Comparison of one operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationDiff {
    pub name: String,
    /// Its median duration, and its failures if it has any. The intervals of the medians hold for all operations together.
    pub metrics: Vec<MetricDiff>,
    /// The edge that has at least half of a clear change of its duration. Absent without traces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edge: Option<EdgeTimeDiff>,
}

/// The time that an operation waits for the calls of an edge, without the callee's calls to other handlers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeTimeDiff {
    pub caller: String,
    pub callee: String,
    /// The time in the newest run of the baseline.
    pub baseline_ns: f64,
    pub run_ns: f64,
}

/// Comparison of one metric.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricDiff {
    pub metric: Metric,
    /// Mean of the baseline, in ns, seconds or as a share.
    pub baseline: f64,
    /// Value of this run.
    pub run: f64,
    /// Ends of the 95 % interval of run − baseline, from the variation within the runs. `None` if they are too short.
    pub interval: Option<(f64, f64)>,
    /// Standard deviation between the runs of the baseline, as a share of their mean. Absent if they are too few.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub between_runs: Option<f64>,
    /// The same as `change`, but it also tells "the same" from "not decided".
    pub verdict: Verdict,
    /// With `equivalent`, the share within which the runs are the same. With `inconclusive`, the smallest change that
    /// they could detect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolution: Option<f64>,
    /// Meaning of the difference.
    pub change: Change,
}

/// A metric that is compared. Lower values are better, except for the throughput.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// Median latency, in ns.
    #[default]
    P50,
    /// 99th percentile of the latency, in ns.
    P99,
    /// CPU time of the server per request, in seconds.
    CpuPerRequest,
    /// Share of failed requests.
    Errors,
    /// Share of the requests that fail because a handler is killed, on average over the handlers.
    FailedWhileKilled,
    FailedWhileSlow,
    FailedWhileOverloaded,
    /// Requests per second of a closed loop. It has no verdict.
    Throughput,
    /// Bytes of memory in a closed loop. It has no verdict.
    Memory,
}

/// Meaning of a difference.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The run is worse.
    Regression,
    /// The run is better.
    Improvement,
    /// The difference is small, or can be chance.
    #[default]
    None,
}

/// An edge with another number of calls per operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallsDiff {
    /// Name of the operation.
    pub operation: String,
    /// The calling handler.
    pub caller: String,
    /// The called handler.
    pub callee: String,
    /// Calls in the baseline.
    pub baseline: u64,
    /// Calls in this run.
    pub run: u64,
}

impl RunDiff {
    /// Returns true if the run is worse than the baseline in any respect.
    pub fn has_regression(&self) -> bool {
        self.worse_metrics().next().is_some() || self.calls.iter().any(CallsDiff::is_regression)
    }

    fn worse_metrics(&self) -> impl Iterator<Item = &MetricDiff> {
        let all = self.placements.iter().flat_map(|placement| {
            let of_operations = placement.operation_metrics().map(|(_, diff)| diff);
            placement.metrics.iter().chain(of_operations)
        });
        all.filter(|diff| diff.change == Change::Regression)
    }
}

impl PlacementDiff {
    /// Returns the metrics of the operations, except those that only repeat the metrics of all requests.
    pub fn operation_metrics(&self) -> impl Iterator<Item = (&OperationDiff, &MetricDiff)> {
        let all = self
            .operations
            .iter()
            .flat_map(|operation| operation.metrics.iter().map(move |diff| (operation, diff)));
        all.filter(|(_, diff)| !self.is_of_only_operation(diff))
    }

    /// Returns true if all requests are one operation, which has this metric in common with them.
    fn is_of_only_operation(&self, diff: &MetricDiff) -> bool {
        matches!(self.operations.as_slice(), [only] if only.metrics.contains(diff))
            && self.metrics.contains(diff)
    }
}

impl MetricDiff {
    /// Returns a key that is largest for the change that a reader should see first: regressions, then improvements, then
    /// the rest. Among these, clear changes of the failures come first, and then times by their factor.
    pub(crate) fn importance(&self) -> (bool, bool, bool, u64) {
        let is_clear = self.change != Change::None;
        let size = match self.metric {
            Metric::Errors => (self.run - self.baseline).abs(),
            _ => (self.run / self.baseline).ln().abs(),
        };
        (
            self.change == Change::Regression,
            is_clear,
            is_clear && self.metric == Metric::Errors,
            (size * 1e6) as u64,
        )
    }
}

impl CallsDiff {
    /// Returns true if the operation causes more calls than before.
    pub fn is_regression(&self) -> bool {
        self.run > self.baseline
    }
}
