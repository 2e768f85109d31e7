//! `RunDiff`: compares a run with one or several earlier ones.
//!
//! A difference is a regression only if it is relevant and its interval excludes zero. The interval covers the usual
//! spread between runs, so that equal software seldom fails a check. Calls between handlers are exact, so one additional
//! call is a regression.

mod description;

use protocol::HandlerName;
use serde::{Deserialize, Serialize};

use super::calls::OperationCalls;
use super::welch::{self, Measured};
use crate::format;
use crate::reports::report::{PlacementResult, Report};
use crate::statistics::timeline::TimeSlice;
use crate::statistics::verdict::MARGIN;

/// Probability that a comparison of equal runs reports any difference.
const FALSE_DIFFERENCES: f64 = 0.05;
/// Assumed standard deviation between runs of the same software, as a share of the value. Equal runs on a shared machine
/// differed by up to 13 %. The rounds of a run cannot show that, because they share the state of the machine.
pub const RUN_SPREAD: f64 = 0.13;
/// Largest increase of the share of failures that does not matter.
const ERRORS_MARGIN: f64 = 0.001;
/// Ratio of two rates that count as the same load.
const SAME_RATE: f64 = 1.05;
/// Maximum number of parts into which the time of a plain run is divided.
const TIME_PARTS_MAX: usize = 12;

/// Earlier runs to compare with.
#[derive(Debug, Clone, PartialEq)]
pub struct Baseline {
    /// Name for people, such as "run 12".
    pub name: String,
    /// The runs, the newest first. Never empty.
    pub runs: Vec<Report>,
}

/// Comparison of a run with a baseline.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunDiff {
    /// Name of the baseline.
    pub baseline: String,
    /// Number of runs in the baseline.
    pub runs: usize,
    /// Compared metrics of each placement.
    pub placements: Vec<PlacementDiff>,
    /// Edges with another number of calls per operation.
    pub calls: Vec<CallsDiff>,
    /// Number of operations whose calls were compared.
    pub compared_operations: usize,
    /// Reasons to distrust the comparison.
    pub notes: Vec<String>,
    /// Runs whose times are not reliable, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreliable: Vec<String>,
}

/// Comparison of one placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementDiff {
    /// Name of the placement.
    pub name: String,
    /// Compared metrics.
    pub metrics: Vec<MetricDiff>,
}

/// Comparison of one metric.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricDiff {
    /// The metric.
    pub metric: Metric,
    /// Mean of the baseline, in ns, seconds or as a share.
    pub baseline: f64,
    /// Value of this run.
    pub run: f64,
    /// Ends of the interval of run − baseline. All intervals of a comparison together hold with 95 % probability.
    pub interval: (f64, f64),
    /// Meaning of the difference.
    pub change: Change,
}

/// A metric that is compared. Lower values are better.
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

impl Metric {
    const LATENCIES_AND_CPU: [Self; 3] = [Self::P50, Self::P99, Self::CpuPerRequest];

    /// Reads the metric of a whole run, and of its parts: the blocks of a comparison, or the time of a plain run, which
    /// is a single block.
    fn read(self, of: &PlacementResult) -> Option<Measured> {
        let value = match self {
            Self::P50 => of.latency_ns?.p50 as f64,
            Self::P99 => of.latency_ns?.p99 as f64,
            Self::CpuPerRequest => of.cpu_seconds_per_request?,
            Self::Errors => return None,
        };
        let blocks = of.blocks.iter().filter_map(|block| match self {
            Self::P50 => Some(block.p50_ns as f64),
            Self::P99 => Some(block.p99_ns as f64),
            _ => block.cpu_seconds_per_request,
        });
        let blocks: Vec<f64> = blocks.collect();
        let parts = match blocks.len() {
            0..welch::PARTS_MIN => self.over_time(&of.timeline),
            _ => blocks,
        };
        Some(Measured::new(value, &parts))
    }

    /// Returns the metric in consecutive parts of a run. Only latency is known over time. Neighbouring slices resemble
    /// each other, so many short parts would show less variation than there is.
    fn over_time(self, timeline: &[TimeSlice]) -> Vec<f64> {
        let slices = timeline.iter().filter_map(|slice| match self {
            Self::P50 => slice.p50_ns,
            Self::P99 => slice.p99_ns,
            Self::CpuPerRequest | Self::Errors => None,
        });
        let slices: Vec<f64> = slices.map(|ns| ns as f64).collect();
        let part_slices = slices.len().div_ceil(TIME_PARTS_MAX).max(1);
        slices.chunks(part_slices).map(welch::mean).collect()
    }
}

impl Baseline {
    /// Fails if a run of this scenario and load cannot be compared.
    pub fn check(&self, scenario: &str, rate_per_s: f64) -> Result<(), String> {
        let newest = self.newest();
        if newest.scenario != scenario {
            return Err(format!(
                "{} has the scenario `{}`, not `{scenario}`",
                self.name, newest.scenario
            ));
        }
        let ratio = rate_per_s / newest.rate_per_s;
        if !(1.0 / SAME_RATE..=SAME_RATE).contains(&ratio) {
            return Err(format!(
                "{} has {} requests/s, not {}",
                self.name,
                format::significant(newest.rate_per_s),
                format::significant(rate_per_s)
            ));
        }
        Ok(())
    }

    /// Returns the newest run.
    pub fn newest(&self) -> &Report {
        self.runs.first().expect("a baseline has at least one run")
    }
}

impl RunDiff {
    /// Compares a run with a baseline. Fails if they have no placement in common.
    pub fn new(baseline: &Baseline, run: &Report) -> Result<Self, String> {
        let pairs = pairs(baseline, run);
        if pairs.is_empty() {
            let names = |run: &Report| {
                let names = run.placements.iter().map(|placement| placement.name.as_str());
                names.collect::<Vec<_>>().join(", ")
            };
            return Err(format!(
                "{} measured {}, and this run {}",
                baseline.name,
                names(baseline.newest()),
                names(run)
            ));
        }
        let questions = pairs.len() * (Metric::LATENCIES_AND_CPU.len() + 1);
        let error = FALSE_DIFFERENCES / questions as f64;
        let placements = pairs.iter().map(|(placement, earlier)| PlacementDiff {
            name: placement.name.clone(),
            metrics: metrics(placement, earlier, error),
        });
        let (calls, compared_operations) = calls(&baseline.newest().operation_calls, &run.operation_calls);
        Ok(Self {
            baseline: baseline.name.clone(),
            runs: baseline.runs.len(),
            placements: placements.collect(),
            calls,
            compared_operations,
            notes: notes(baseline, run),
            unreliable: [(baseline.name.as_str(), baseline.newest()), ("this run", run)]
                .into_iter()
                .filter_map(|(name, run)| {
                    let warning = run.warnings().into_iter().find(|warning| warning.spoils)?;
                    Some(format!("{name} ({})", warning.kind.label()))
                })
                .collect(),
        })
    }

    /// Returns true if the run is worse than the baseline in any respect.
    pub fn has_regression(&self) -> bool {
        let mut metrics = self.placements.iter().flat_map(|placement| &placement.metrics);
        metrics.any(|metric| metric.change == Change::Regression)
            || self.calls.iter().any(CallsDiff::is_regression)
    }
}

impl CallsDiff {
    /// Returns true if the operation causes more calls than before.
    pub fn is_regression(&self) -> bool {
        self.run > self.baseline
    }
}

/// Returns each placement of a run with its earlier results. Two plain runs are compared whatever their placement.
fn pairs<'r>(
    baseline: &'r Baseline,
    run: &'r Report,
) -> Vec<(&'r PlacementResult, Vec<&'r PlacementResult>)> {
    let find = |earlier: &'r Report, name: &str| match earlier.placements.as_slice() {
        [only] if run.placements.len() == 1 => Some(only),
        several => several.iter().find(|placement| placement.name == name),
    };
    let pair = |placement: &'r PlacementResult| {
        let earlier = baseline.runs.iter();
        let earlier: Vec<_> = earlier
            .filter_map(|earlier| find(earlier, &placement.name))
            .collect();
        (!earlier.is_empty()).then_some((placement, earlier))
    };
    run.placements.iter().filter_map(pair).collect()
}

fn metrics(run: &PlacementResult, earlier: &[&PlacementResult], error: f64) -> Vec<MetricDiff> {
    let compared = Metric::LATENCIES_AND_CPU.iter().filter_map(|metric| {
        let measured = metric.read(run)?;
        let earlier: Vec<Measured> = earlier
            .iter()
            .filter_map(|earlier| metric.read(earlier))
            .collect();
        let difference = welch::compare(measured, &earlier, RUN_SPREAD, error)?;
        let margin = difference.base * MARGIN;
        Some(MetricDiff::new(*metric, measured.value, difference, margin))
    });
    let mut metrics: Vec<MetricDiff> = compared.collect();
    let counts = |of: &PlacementResult| (of.errors, of.requests);
    let sum = earlier.iter().map(|earlier| counts(earlier));
    let sum = sum.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    let difference = welch::compare_shares(counts(run), sum, error);
    let share = run.errors as f64 / run.requests.max(1) as f64;
    metrics.push(MetricDiff::new(Metric::Errors, share, difference, ERRORS_MARGIN));
    metrics
}

impl MetricDiff {
    fn new(metric: Metric, run: f64, difference: welch::Difference, margin: f64) -> Self {
        let change = match run - difference.base {
            more if more > margin && difference.interval.0 > 0.0 => Change::Regression,
            less if less < -margin && difference.interval.1 < 0.0 => Change::Improvement,
            _ => Change::None,
        };
        Self {
            metric,
            baseline: difference.base,
            run,
            interval: difference.interval,
            change,
        }
    }
}

/// Returns the edges with another number of calls, and the number of operations that both runs have.
fn calls(earlier: &[OperationCalls], run: &[OperationCalls]) -> (Vec<CallsDiff>, usize) {
    let (mut changed, mut compared) = (Vec::new(), 0);
    for now in run {
        let Some(before) = earlier.iter().find(|before| before.operation == now.operation) else {
            continue;
        };
        compared += 1;
        let mut edges: Vec<(&str, &str)> = before
            .edges
            .iter()
            .chain(&now.edges)
            .map(|edge| (edge.caller.as_str(), edge.callee.as_str()))
            // Some stored runs count each message once more, as a call from `queue` to its sender.
            .filter(|(caller, _)| *caller != HandlerName::queue().as_str())
            .collect();
        edges.sort_unstable();
        edges.dedup();
        let differences = edges.into_iter().map(|(caller, callee)| CallsDiff {
            operation: now.operation.clone(),
            caller: caller.to_owned(),
            callee: callee.to_owned(),
            baseline: before.calls(caller, callee),
            run: now.calls(caller, callee),
        });
        changed.extend(differences.filter(|edge| edge.baseline != edge.run));
    }
    (changed, compared)
}

/// Returns the reasons to distrust a comparison.
fn notes(baseline: &Baseline, run: &Report) -> Vec<String> {
    let earlier = baseline.newest();
    let mut notes: Vec<String> = baseline
        .check(&run.scenario, run.rate_per_s)
        .err()
        .into_iter()
        .collect();
    let machine = |run: &Report| format!("{}, {}", run.machine.cores_text(), run.machine.model);
    if machine(earlier) != machine(run) {
        notes.push(format!(
            "{} ran on another machine ({}), so its times can differ",
            baseline.name,
            machine(earlier)
        ));
    }
    if let ([before], [now]) = (earlier.placements.as_slice(), run.placements.as_slice())
        && before.name != now.name
    {
        notes.push(format!(
            "{} ran {}, this run {}",
            baseline.name, before.name, now.name
        ));
    }
    if let (Some(before), Some(now)) = (&earlier.plan, &run.plan)
        && before.schedule_hash != now.schedule_hash
    {
        notes.push(
            "the runs have different schedules; `cleave load repeat` sends the identical one".to_owned(),
        );
    }
    if earlier.focus() != run.focus() {
        notes.push("the runs weight the operations differently, because of --split or --focus".to_owned());
    }
    if run.interrupted || earlier.interrupted {
        notes.push("one of the runs ended early".to_owned());
    }
    notes
}

#[cfg(test)]
mod tests;
