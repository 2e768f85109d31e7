//! Compares a run with one or several earlier ones.
//!
//! A difference is a regression only if it is relevant and its interval excludes zero. The interval covers the usual
//! spread between runs, so that equal software seldom fails a check. Calls between handlers are exact, so one additional
//! call is a regression.

use protocol::HandlerName;

use super::welch::{self, Measured};
use crate::format;
use crate::reports::calls::OperationCalls;
use crate::reports::diff::{CallsDiff, Change, Metric, MetricDiff, PlacementDiff, RunDiff};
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
        let mut diff = MetricDiff::new(*metric, measured.value, difference, margin);
        if run.is_shedding() && diff.change == Change::Improvement {
            diff.change = Change::None;
        }
        Some(diff)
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
