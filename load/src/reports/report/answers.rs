//! The answer for each operation, in words and as bars: it takes longer, less time, the same time, or that is not decided.

use common::statistics::Verdict;
use protocol::api::load_tests::{OperationAnswer, OperationChange};

use super::{ComparedMetric, ComparedOperation, Comparison, PlacementResult, Report, edges};
use crate::format;
use crate::reports::document::{Bar, BarGroup};
use crate::statistics::distribution::has_quantile;

/// Returns the answers of all comparisons. There are none without a focus.
pub(super) fn all(report: &Report) -> Vec<OperationAnswer> {
    let operations = report.focus().map_or(&[][..], |focus| &focus.operations);
    let comparisons = report.comparisons.iter();
    comparisons
        .flat_map(|comparison| operations.iter().map(move |name| answer(comparison, name)))
        .collect()
}

fn answer(comparison: &Comparison, operation: &str) -> OperationAnswer {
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
        None => (
            OperationChange::Unknown,
            format!("{subject} ran too seldom for an answer."),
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

/// Says how the time of `subject` changes, with the measured value and its interval.
pub(super) fn clause(subject: &str, metric: &ComparedMetric) -> String {
    let (low, high) = metric.interval.unwrap_or_default();
    let difference = metric.other - metric.base;
    let range = |low: f64, high: f64| {
        format!(
            "95 % interval {}",
            format::range(&format::duration_f64(low), &format::duration_f64(high))
        )
    };
    let size = format::duration_f64(difference.abs());
    let measured = format!("{}, {}", format::signed_duration(difference), range(low, high));
    match (metric.verdict, metric.resolution) {
        (Verdict::Longer, _) if low > 0.0 => format!("{subject} takes {size} longer ({})", range(low, high)),
        (Verdict::Shorter, _) if high < 0.0 => {
            format!("{subject} takes {size} less ({})", range(-high, -low))
        }
        (Verdict::Longer, _) => format!("{subject} takes longer, by an uncertain amount ({measured})"),
        (Verdict::Shorter, _) => format!("{subject} takes less time, by an uncertain amount ({measured})"),
        (Verdict::Same, within) => format!("the time of {subject} is {}", Verdict::Same.describe(within)),
        _ => format!("it is not decided whether {subject} takes longer ({measured})"),
    }
}

/// Says the same as [`clause`] in a few words.
pub(super) fn change(metric: &ComparedMetric) -> String {
    match metric.interval.filter(|_| metric.verdict.has_winner()) {
        Some((low, high)) => format!(
            "{} ± {}",
            format::signed_duration((metric.other - metric.base) * metric.unit_ns()),
            format::duration_f64((high - low) / 2.0 * metric.unit_ns())
        ),
        None => metric.verdict.describe(metric.resolution),
    }
}

/// Returns the operations that the answer is about and that have an interval. Clear differences come first, then open
/// ones, the largest of each first.
pub(super) fn ranked<'r>(report: &Report, comparison: &'r Comparison) -> Vec<&'r ComparedOperation> {
    let is_asked = |operation: &&ComparedOperation| {
        operation.metric.interval.is_some()
            && report
                .focus()
                .is_none_or(|focus| focus.operations.contains(&operation.name))
    };
    let mut operations: Vec<&ComparedOperation> = comparison.operations.iter().filter(is_asked).collect();
    operations.sort_by_key(|ComparedOperation { metric, .. }| {
        std::cmp::Reverse(match metric.verdict {
            Verdict::Longer | Verdict::Shorter => (2, (metric.other - metric.base).abs() as u64),
            Verdict::Undecided => (1, (metric.other - metric.base).abs() as u64),
            // So the first of these has a bound that is true for all.
            Verdict::Same => (0, (metric.resolution.unwrap_or_default() * 1e6) as u64),
        })
    });
    operations
}

/// Returns the median of each operation in each placement. Without a comparison, returns its median and its p99.
pub(super) fn bars(report: &Report) -> Vec<BarGroup> {
    let Some(first) = report.comparisons.first() else {
        let single = report.placements.first().filter(|_| report.peak.is_none());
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
            bars.push(Bar {
                label: base.name.clone(),
                ns: base_ns,
                ..Bar::default()
            });
        }
        bars.push(Bar {
            label: other.name.clone(),
            ns: other_ns,
            change: (metric.filter(|metric| metric.interval.is_some()))
                .map_or_else(|| "too few samples".to_owned(), change),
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
            let bar = |(label, ns): (&str, u64)| Bar {
                label: label.to_owned(),
                ns: ns as f64,
                ..Bar::default()
            };
            Some(BarGroup {
                label: operation.name.clone(),
                bars: [("p50", time.p50), tail].map(bar).into(),
            })
        })
        .collect();
    groups.sort_by(|a, b| b.bars[0].ns.total_cmp(&a.bars[0].ns));
    groups
}
