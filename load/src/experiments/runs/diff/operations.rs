//! Compares each operation of two runs: its median duration, its failures, and the edge that explains a change.
//!
//! False alarms must not grow with the number of operations. So all operations share one risk, and a regression needs
//! its whole interval above the tolerance. Otherwise noise would carry one of many over it whenever the machine is a
//! little slower.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cleave_common::statistics::exact::{self, Failures};
use cleave_common::statistics::{Test, Verdict, mean};

use super::{ERRORS_MARGIN, including_0};
use crate::reports::diff::{Change, EdgeTimeDiff, Metric, MetricDiff, OperationDiff};
use crate::reports::report::{OperationStats, PlacementResult};

/// Smallest share of the change of an operation for which an edge is named.
const EDGE_SHARE_MIN: f64 = 0.5;
/// Largest count for Fisher's test, whose work grows with it. With more, an approximation is as good.
const EXACT_COUNT_MAX: u64 = 10_000;

/// Compares the operations that an earlier run has too, the largest change first. `of_all` are the metrics of all
/// requests.
pub(super) fn compare(
    run: &PlacementResult,
    earlier: &[&PlacementResult],
    of_all: &[MetricDiff],
    test: Test,
) -> Vec<OperationDiff> {
    let compared = run.operations.iter().filter_map(|now| {
        let before = Vec::from_iter(earlier.iter().filter_map(|run| run.operation(&now.name)));
        let newest = before.first()?;

        // If all requests are one operation, both ask the same question, which must have one answer.
        let (median, errors) = if run.operations.len() == 1 && now.latency_ns == now.duration_ns {
            let of = |metric| of_all.iter().copied().find(|diff| diff.metric == metric);
            (of(Metric::P50), of(Metric::Errors))
        } else {
            let median = median(now, &before, test).map(|diff| diff.allowing_for_shed_requests(run));
            (median, errors(now, &before, test))
        };
        Some(OperationDiff {
            name: now.name.clone(),
            metrics: median.into_iter().chain(errors).collect(),
            edge: median.and_then(|median| changed_edge(now, newest, &median)),
        })
    });

    let mut operations = Vec::from_iter(compared);
    operations.sort_by_key(|operation| Reverse(operation.metrics.iter().map(MetricDiff::importance).max()));
    operations
}

/// The durations of an operation in one run, in ns.
struct Durations {
    median: f64,
    p90: f64,
    count: u64,
    /// Medians of consecutive parts. Older stored runs have none.
    parts: Vec<f64>,
}

impl Durations {
    fn of(operation: &OperationStats) -> Option<Self> {
        let duration = operation.duration_ns?;
        let parts = operation.part_medians_ns.iter().take(OperationStats::PARTS);
        Some(Self {
            median: duration.p50.max(1) as f64,
            p90: duration.p90.max(1) as f64,
            count: operation.completed,
            parts: parts.map(|ns| (*ns).max(1) as f64).collect(),
        })
    }

    /// Returns the probability that, of two equal runs, this one has its median above the p90 of the other.
    fn chance_of_median_above_p90_of(&self, other: &Self) -> f64 {
        let [own, others] = [self.count, other.count].map(|count| count.min(EXACT_COUNT_MAX));
        let above = |failed, requests| Failures { failed, requests };
        exact::chance_of_so_many(above(own / 2, own), above(others / 10, others))
    }
}

/// Returns the interval of this run's median ÷ that of the earlier runs, the newest first. Without parts, only the
/// percentiles can bound it, which gives a wider one.
fn ratio_interval(now: &Durations, before: &[Durations], risk: f64) -> Option<(f64, f64)> {
    let earlier_parts: Vec<f64> = before.iter().flat_map(|run| &run.parts).copied().collect();
    if !earlier_parts.is_empty() && !now.parts.is_empty() {
        return exact::ratio_interval(&earlier_parts, &now.parts, risk);
    }

    let newest = before.first()?;
    let chance = now.chance_of_median_above_p90_of(newest) + newest.chance_of_median_above_p90_of(now);
    (chance <= risk).then(|| (now.median / newest.p90, now.p90 / newest.median))
}

/// Compares the median durations. Returns `None` unless both runs have one.
fn median(now: &OperationStats, before: &[&OperationStats], test: Test) -> Option<MetricDiff> {
    let now = Durations::of(now)?;
    let before = Vec::from_iter(before.iter().copied().filter_map(Durations::of));
    if before.is_empty() {
        return None;
    }

    let medians = Vec::from_iter(before.iter().map(|run| run.median));
    let baseline = mean(&medians);
    let measured = now.median / baseline;
    let ratios = ratio_interval(&now, &before, test.verdict_risk())
        .map(|(low, high)| (low.min(measured), high.max(measured)));

    let (verdict, resolution) = ratios.map_or((Verdict::Undecided, None), |ratios| verdict(ratios, test));
    let tolerated = 1.0 + test.margin;
    let diff = MetricDiff {
        metric: Metric::P50,
        baseline,
        run: now.median,
        interval: ratios.map(|(low, high)| ((low - 1.0) * baseline, (high - 1.0) * baseline)),
        between_runs: None,
        verdict,
        resolution,
        change: match ratios {
            Some((low, _)) if low > tolerated => Change::Regression,
            Some((_, high)) if high < 1.0 / tolerated => Change::Improvement,
            _ => Change::None,
        },
    };
    Some(diff.allowing_for_variation_between(&medians, test))
}

/// Reads the verdict and its resolution from the interval of a ratio.
fn verdict((low, high): (f64, f64), test: Test) -> (Verdict, Option<f64>) {
    let within = (high - 1.0).max(1.0 - low);
    if within <= test.margin && high * (1.0 + test.margin) >= 1.0 {
        (Verdict::Same, Some(within))
    } else if low > 1.0 {
        (Verdict::Longer, None)
    } else if high < 1.0 {
        (Verdict::Shorter, None)
    } else {
        (Verdict::Undecided, None)
    }
}

/// Compares the shares of failed requests. Returns `None` if no request has failed.
fn errors(now: &OperationStats, before: &[&OperationStats], test: Test) -> Option<MetricDiff> {
    let [now, before] = [&[now], before].map(|runs| Failures {
        failed: runs.iter().map(|run| run.errors.min(run.requests)).sum(),
        requests: runs.iter().map(|run| run.requests).sum(),
    });
    if now.failed + before.failed == 0 || now.requests.min(before.requests) == 0 {
        return None;
    }

    let diff = MetricDiff::of_failures(now, before, test);
    if now.failed + before.failed > EXACT_COUNT_MAX {
        return Some(diff);
    }

    let is_clear = |worse, better| exact::chance_of_so_many(worse, better) <= test.verdict_risk() / 2.0;
    let verdict = match diff.run - diff.baseline {
        more if more > ERRORS_MARGIN && is_clear(now, before) => Verdict::Longer,
        more if more < -ERRORS_MARGIN && is_clear(before, now) => Verdict::Shorter,
        _ => Verdict::Undecided,
    };
    Some(MetricDiff {
        interval: if verdict.has_winner() {
            diff.interval
        } else {
            diff.interval.map(including_0)
        },
        verdict,
        change: verdict.into(),
        ..diff
    })
}

/// Returns the edge that has most of a clear change, if both runs have traces of the operation.
fn changed_edge(now: &OperationStats, before: &OperationStats, median: &MetricDiff) -> Option<EdgeTimeDiff> {
    if median.change == Change::None {
        return None;
    }

    let mut edges: BTreeMap<(&str, &str), [f64; 2]> = BTreeMap::new();
    for (run, operation) in [before, now].into_iter().enumerate() {
        for calls in operation.critical_path.as_ref()? {
            edges.entry((&calls.caller, &calls.callee)).or_default()[run] = calls.waited_ns?;
        }
    }

    let share = |[before, now]: [f64; 2]| (now - before) / (median.run - median.baseline);
    let ((caller, callee), times) = edges
        .into_iter()
        .max_by(|(_, a), (_, b)| share(*a).total_cmp(&share(*b)))?;
    (share(times) >= EDGE_SHARE_MIN).then(|| EdgeTimeDiff {
        caller: caller.to_owned(),
        callee: callee.to_owned(),
        baseline_ns: times[0],
        run_ns: times[1],
    })
}

#[cfg(test)]
mod tests;
