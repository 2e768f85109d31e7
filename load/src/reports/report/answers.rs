//! The answer for each operation, in words and as bars: it takes longer, less time, the same time, or that is not decided.

use cleave_common::statistics::Verdict;
use cleave_load_analysis::latency::distribution::has_quantile;
use cleave_protocol::api::load_tests::{OperationAnswer, OperationChange};
use cleave_report::document::{Bar, BarGroup};
use cleave_report::format::{self, MeasuredChange};

use super::{ComparedMetric, ComparedOperation, Comparison, PlacementResult, Report, edges};

const TOO_FEW: &str = "too few samples";

/// Returns the answers of all comparisons. There are none without a focus.
pub(super) fn all(report: &Report) -> Vec<OperationAnswer> {
    let operations = report.focus().map_or(&[][..], |focus| &focus.operations);
    let comparisons = report.comparisons.iter();
    comparisons
        .flat_map(|comparison| {
            operations
                .iter()
                .map(move |name| answer(report, comparison, name))
        })
        .collect()
}

fn answer(report: &Report, comparison: &Comparison, operation: &str) -> OperationAnswer {
    let metric = comparison.operation(operation).map(|compared| &compared.metric);
    let interval = metric.and_then(|metric| metric.interval);
    let subject = format!("\"{operation}\"");
    let (change, text) = match metric.filter(|_| interval.is_some()) {
        Some(metric) => (
            match metric.verdict {
                Verdict::Longer => OperationChange::Longer,
                Verdict::Shorter => OperationChange::Shorter,
                Verdict::Same | Verdict::Undecided => OperationChange::NoClearDifference,
            },
            format!("{}.", clause(&subject, metric)),
        ),
        None if report.is_cut_short() || metric.is_some_and(is_withdrawn) => (
            OperationChange::Unknown,
            format!("For {subject}, {}.", why_unknown(report, comparison)),
        ),
        None => (
            OperationChange::Unknown,
            format!("{subject} ran too seldom for a result."),
        ),
    };
    OperationAnswer {
        operation: operation.to_owned(),
        placement: comparison.other.clone(),
        change,
        base_ns: metric.map(|metric| metric.base as u64),
        other_ns: metric.map(|metric| metric.other as u64),
        added_ns: interval.map(|(low, high)| (low as i64, high as i64)),
        text,
    }
}

/// Says how the time of `subject` changes: both times, their ratio, and the difference with its interval.
pub(crate) fn clause(subject: &str, metric: &ComparedMetric) -> String {
    let verdict = match metric.verdict {
        Verdict::Longer => format!("{subject} takes longer"),
        Verdict::Shorter => format!("{subject} takes less time"),
        Verdict::Same => format!(
            "the time of {subject} is {}",
            Verdict::Same.describe(metric.resolution)
        ),
        Verdict::Undecided => format!("it is not decided whether {subject} takes longer"),
    };
    let Some(measured) = measured(metric) else {
        let [base, other] = [metric.base, metric.other].map(format::duration_f64);
        return format!("{verdict}: {other} instead of {base}");
    };

    let relative = measured.relative().filter(|_| metric.verdict.has_winner());
    let relative = relative.map(|text| format!(", {text}")).unwrap_or_default();
    format!(
        "{verdict}: {}{relative} ({} with 95 % confidence)",
        measured.times(),
        measured.difference()
    )
}

/// Says the same as [`clause`] in a few words.
pub(crate) fn change(metric: &ComparedMetric) -> String {
    match measured(metric) {
        Some(measured) if metric.verdict.has_winner() => measured.difference(),
        _ if is_withdrawn(metric) => "no result".to_owned(),
        _ if metric.interval.is_none() => TOO_FEW.to_owned(),
        _ => metric.verdict.describe(metric.resolution),
    }
}

/// Like [`change`], but names the reason for which a verdict was withdrawn.
pub(super) fn change_in(report: &Report, comparison: &Comparison, metric: &ComparedMetric) -> String {
    match rejection(report, comparison) {
        _ if !is_withdrawn(metric) => change(metric),
        Some(Rejection::GeneratorLimited) => "not valid: generator-limited".to_owned(),
        Some(Rejection::Shed(_)) => "not valid: requests shed".to_owned(),
        None if report.interrupted => "no verdict".to_owned(),
        None => change(metric),
    }
}

/// Says in a clause why a comparison has no interval.
pub(super) fn why_unknown(report: &Report, comparison: &Comparison) -> String {
    let sides = sides_of(report, comparison);
    if let Some(dead) = sides
        .iter()
        .find(|side| side.errors > 0 && side.errors == side.requests)
    {
        return format!(
            "there is no result, because no request to {} succeeded",
            dead.name
        );
    }

    match rejection(report, comparison) {
        Some(Rejection::GeneratorLimited) => {
            "the measurements are not valid, because the load generator was the bottleneck".to_owned()
        }
        Some(Rejection::Shed(side)) => {
            format!("the measurements are not valid, because {side} shed requests")
        }
        None if report.interrupted && report.resilience.is_none() => {
            // Its intervals hold only at the end that the rule chooses, however many requests it has.
            "an unfinished run gives no verdict".to_owned()
        }
        None => "there are too few measurements for a result".to_owned(),
    }
}

/// Why the times of a comparison say nothing about its placements.
enum Rejection<'r> {
    GeneratorLimited,
    /// This side has refused too many requests.
    Shed(&'r str),
}

fn rejection<'r>(report: &'r Report, comparison: &Comparison) -> Option<Rejection<'r>> {
    if report.generator.limited {
        return Some(Rejection::GeneratorLimited);
    }

    let shedding = sides_of(report, comparison)
        .into_iter()
        .find(|side| side.is_shedding())?;
    Some(Rejection::Shed(&shedding.name))
}

fn sides_of<'r>(report: &'r Report, comparison: &Comparison) -> Vec<&'r PlacementResult> {
    let sides = report.compared(comparison);
    sides.map_or_else(Vec::new, |(base, other)| vec![base, other])
}

/// Returns the times with their interval. That of a stored run can contradict its verdict, and is then left out.
fn measured(metric: &ComparedMetric) -> Option<MeasuredChange> {
    let (low, high) = metric.interval?;
    let agrees = metric.verdict == Verdict::Same || metric.verdict.has_winner() == (low > 0.0 || high < 0.0);
    agrees.then(|| MeasuredChange {
        base_ns: metric.base * metric.unit_ns(),
        other_ns: metric.other * metric.unit_ns(),
        low_ns: low.max(-metric.base) * metric.unit_ns(),
        high_ns: high * metric.unit_ns(),
    })
}

/// Returns true if there were enough samples, but they say nothing about the placements.
fn is_withdrawn(metric: &ComparedMetric) -> bool {
    metric.difference.is_some() && metric.interval.is_none()
}

/// Returns the operations that the answer is about and that have an interval, the one of the headline first.
pub(super) fn ranked<'r>(report: &Report, comparison: &'r Comparison) -> Vec<&'r ComparedOperation> {
    comparison.ranked(|name| report.focus().is_none_or(|focus| focus.operations.contains(name)))
}

/// Returns the median of each operation in each placement. Without a comparison, returns its median and its p99.
pub(super) fn bars(report: &Report) -> Vec<BarGroup> {
    let Some(first) = report.comparisons.first() else {
        let single = report
            .placements
            .first()
            .filter(|_| report.peak.is_none() && report.resilience.is_none() && report.scale.is_none());
        return single.map(percentile_bars).unwrap_or_default();
    };
    let ranked = ranked(report, first).into_iter().map(|operation| &operation.name);
    let all = report.placements[0]
        .operations
        .iter()
        .map(|operation| &operation.name);
    let asked = all.filter(|name| report.focus().is_none_or(|focus| focus.operations.contains(name)));
    let mut groups: Vec<BarGroup> = Vec::new();
    for name in ranked.chain(asked) {
        if groups.iter().all(|group| group.label != *name) {
            groups.extend(compared_bars(report, name));
        }
    }

    // An operation that ran too seldom for a verdict can still be the one that changes most.
    if let Some((_headline, others)) = groups.split_first_mut() {
        others.sort_by_key(|group| std::cmp::Reverse((group.bars[1].ns - group.bars[0].ns).abs() as u64));
    }
    groups
}

fn compared_bars(report: &Report, operation: &str) -> Option<BarGroup> {
    let mut bars = Vec::new();
    for comparison in &report.comparisons {
        let (base, other) = report.compared(comparison)?;
        let metric = comparison.operation(operation).map(|compared| &compared.metric);
        let median = |of: &PlacementResult| Some(of.operation(operation)?.duration_ns?.p50 as f64);
        let (base_ns, other_ns) = match metric {
            Some(metric) => (metric.base, metric.other),
            None => median(base).zip(median(other))?,
        };
        if bars.is_empty() {
            bars.push(Bar::new(&base.name, base_ns));
        }
        bars.push(Bar {
            label: other.name.clone(),
            ns: other_ns,
            change: metric.map_or_else(
                || TOO_FEW.to_owned(),
                |metric| change_in(report, comparison, metric),
            ),
            interval_ns: metric
                .and_then(|metric| metric.interval)
                .map(|(low, high)| (base_ns + low, base_ns + high)),
            parts: edges::added(report, comparison, operation),
        });
    }
    Some(BarGroup {
        label: operation.to_owned(),
        bars,
    })
}

/// Returns the slowest operations first.
fn percentile_bars(placement: &PlacementResult) -> Vec<BarGroup> {
    let mut groups: Vec<BarGroup> = placement
        .operations
        .iter()
        .filter_map(|operation| {
            let time = operation.duration_ns?;
            let tail = if has_quantile(operation.completed, 0.99) {
                ("p99", time.p99)
            } else {
                ("max", time.max)
            };
            let bar = |(label, ns): (&str, u64)| Bar::new(label, ns as f64);
            Some(BarGroup {
                label: operation.name.clone(),
                bars: [("p50", time.p50), tail].map(bar).into(),
            })
        })
        .collect();
    groups.sort_by(|a, b| b.bars[0].ns.total_cmp(&a.bars[0].ns));
    groups
}

#[cfg(test)]
mod tests {
    use cleave_common::statistics::Test;
    use cleave_load_analysis::latency::distribution::Distribution;

    use super::*;
    use crate::statistics::totals::{BlockTotals, PlacementTotals};

    /// Returns a placement whose only operation takes these times in its rounds.
    fn totals(name: &str, rounds_ms: [u64; 6]) -> PlacementTotals {
        let mut totals = PlacementTotals::new(name, 0);
        for (round, ms) in rounds_ms.into_iter().enumerate() {
            totals.blocks.push(BlockTotals {
                round,
                requests: 20,
                served: 20,
                errors: 0,
                latencies: Distribution::from_values(Vec::new()),
                operations: vec![Distribution::from_values(vec![ms * 1_000_000; 20])],
                schedule_errors: Distribution::from_values(Vec::new()),
                cpu_seconds: None,
            });
        }
        totals
    }

    #[test]
    fn interval_of_an_answer_contains_the_known_delay() {
        let together = totals("together", [20, 23, 19, 22, 21, 21]);
        let apart = totals("apart", [118, 124, 119, 124, 120, 121]);
        let mut comparison = Comparison::default();
        comparison.compare_operations(&together, &apart, &["check out".to_owned()], Test::new(1));

        let found = answer(&Report::default(), &comparison, "check out");
        assert_eq!(found.change, OperationChange::Longer, "{found:?}");
        assert_eq!(found.other_ns.unwrap() - found.base_ns.unwrap(), 100_000_000);
        let (low, high) = found.added_ns.unwrap();
        assert!((95_000_000..100_000_000).contains(&low), "{found:?}");
        assert!((100_000_001..105_000_000).contains(&high), "{found:?}");
    }
}
