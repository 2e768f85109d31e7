//! `CostChange`: what a split adds to an operation in two runs, in time and in calls between processes.

use std::cmp::Reverse;

use cleave_protocol::name::RESERVED;
use cleave_report::document::{Bar, BarGroup};
use cleave_report::format;
use serde::{Deserialize, Serialize};

use crate::reports::report::{Comparison, PlacementResult, Report};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CostChange {
    pub operation: String,
    /// Names of the compared placements.
    pub base: String,
    pub other: String,
    /// The cost in the newest run of the baseline.
    pub baseline: SplitCost,
    pub run: SplitCost,
}

/// The cost in one run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SplitCost {
    /// Median durations of the operation.
    pub base_ns: f64,
    pub other_ns: f64,
    /// 95 % interval of their difference. Without it, the run has no valid result.
    pub interval_ns: Option<(f64, f64)>,
    /// Calls between handlers that only the other placement sends to another process. Not known without traces.
    pub calls: Option<u64>,
}

impl CostChange {
    /// Compares the operations of the first pair of placements, if both runs have that pair.
    pub(crate) fn of_runs(earlier: &Report, run: &Report) -> Vec<Self> {
        let Some(now) = run.comparisons.first() else {
            return Vec::new();
        };
        let before = earlier
            .comparisons
            .iter()
            .find(|before| before.base == now.base && before.other == now.other);
        let all = run
            .placements
            .first()
            .into_iter()
            .flat_map(|placement| &placement.operations);
        let asked = all.filter(|operation| {
            run.focus()
                .is_none_or(|focus| focus.operations.contains(&operation.name))
        });

        let mut changes = Vec::from_iter(asked.filter_map(|operation| {
            Some(Self {
                operation: operation.name.clone(),
                base: now.base.clone(),
                other: now.other.clone(),
                baseline: SplitCost::read(earlier, before?, &operation.name)?,
                run: SplitCost::read(run, now, &operation.name)?,
            })
        }));
        changes.sort_by_key(|change| {
            let size = (change.run.added_ns() - change.baseline.added_ns()).abs() as u64;
            Reverse((
                change.run.calls != change.baseline.calls,
                change.is_clear(0.0),
                size,
            ))
        });
        changes
    }

    /// Returns true if the intervals are apart by more than this share of the earlier cost. They know nothing of the
    /// variation between runs, for which the share stands.
    pub(super) fn is_clear(&self, tolerance: f64) -> Option<bool> {
        let ((low, high), (earlier_low, earlier_high)) =
            self.run.interval_ns.zip(self.baseline.interval_ns)?;
        Some((low - earlier_high).max(earlier_low - high) > tolerance * self.baseline.added_ns().abs())
    }

    /// Describes the change: `The split now costs 2.20 instead of 31.0 ms: 2 calls instead of 20`.
    pub(super) fn sentence(&self, tolerance: f64, names_operation: bool) -> String {
        let subject = if names_operation {
            format!("For \"{}\", the split", self.operation)
        } else {
            "The split".to_owned()
        };
        let [now, before] = [self.run, self.baseline].map(SplitCost::text);
        let cost = match self.is_clear(tolerance) {
            Some(true) => format!(
                "{subject} now costs {}",
                format::pair(&now, "instead of", &before)
            ),
            Some(false) => {
                format!("{subject} costs {now}, which is no clear change from the earlier {before}")
            }
            None => format!("{subject} has no known cost in one of the runs"),
        };

        let calls = |count| format::plural(count, "call", "calls");
        match self.run.calls.zip(self.baseline.calls) {
            Some((now, before)) if now != before => format!("{cost}: {} instead of {before}.", calls(now)),
            Some((same @ 1.., _)) => format!("{cost}, with the same {}.", calls(same)),
            _ => format!("{cost}."),
        }
    }

    /// Returns the bars of the earlier run.
    pub(crate) fn earlier_bars(&self) -> BarGroup {
        let SplitCost {
            base_ns,
            other_ns,
            interval_ns,
            ..
        } = self.baseline;
        let base = Bar::new(&self.base, base_ns);
        let other = Bar {
            change: self
                .baseline
                .with_interval()
                .unwrap_or_else(|| "no result".to_owned()),
            interval_ns: interval_ns.map(|(low, high)| (base_ns + low, base_ns + high)),
            ..Bar::new(&self.other, other_ns)
        };
        BarGroup {
            label: format!("before: {}", self.operation),
            bars: vec![base, other],
        }
    }
}

impl SplitCost {
    fn read(report: &Report, comparison: &Comparison, operation: &str) -> Option<Self> {
        let (base, other) = report.compared(comparison)?;
        let median = |of: &PlacementResult| Some(of.operation(operation)?.duration_ns?.p50 as f64);
        let metric = comparison.operation(operation).map(|compared| &compared.metric);
        let [base_calls, other_calls] = [base, other].map(|side| remote_calls(report, side, operation));
        Some(Self {
            base_ns: metric.map(|metric| metric.base).or_else(|| median(base))?,
            other_ns: metric.map(|metric| metric.other).or_else(|| median(other))?,
            interval_ns: metric.and_then(|metric| metric.interval),
            calls: base_calls
                .zip(other_calls)
                .and_then(|(base, other)| other.checked_sub(base)),
        })
    }

    fn with_interval(self) -> Option<String> {
        let Self {
            base_ns, other_ns, ..
        } = self;
        let (low_ns, high_ns) = self.interval_ns?;
        Some(
            format::MeasuredChange {
                base_ns,
                other_ns,
                low_ns,
                high_ns,
            }
            .difference(),
        )
    }

    /// Formats the added time. One that may be none has its interval, because it is mostly noise.
    fn text(self) -> String {
        let may_be_none = self
            .interval_ns
            .is_some_and(|(low, high)| low <= 0.0 && high >= 0.0);
        self.with_interval()
            .filter(|_| may_be_none)
            .unwrap_or_else(|| format::duration_f64(self.added_ns()))
    }

    fn added_ns(self) -> f64 {
        self.other_ns - self.base_ns
    }
}

/// Counts the calls of an operation between handlers in different processes of a side.
fn remote_calls(report: &Report, side: &PlacementResult, operation: &str) -> Option<u64> {
    let counted = report
        .operation_calls
        .iter()
        .find(|counted| counted.operation == operation)?;
    let is_handler = |name: &str| !RESERVED.contains(&name);
    let edges = side.calls.as_ref()?.edges.iter();
    let remote = edges.filter(|edge| edge.remote && is_handler(&edge.caller) && is_handler(&edge.callee));
    Some(remote.map(|edge| counted.calls(&edge.caller, &edge.callee)).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(added_ms: f64, error_ms: Option<f64>, calls: u64) -> SplitCost {
        SplitCost {
            base_ns: 1e9,
            other_ns: 1e9 + added_ms * 1e6,
            interval_ns: error_ms.map(|error| ((added_ms - error) * 1e6, (added_ms + error) * 1e6)),
            calls: Some(calls),
        }
    }

    #[test]
    fn only_a_clear_change_is_called_one() {
        for (run, expected) in [
            (
                cost(-20.0, Some(60.0), 20),
                "The split costs -20 ± 60 ms, which is no clear change from the earlier 31.0 ms, with the same 20 calls.",
            ),
            (
                cost(2.2, Some(0.3), 2),
                "The split now costs 2.20 instead of 31.0 ms: 2 calls instead of 20.",
            ),
            (
                cost(60.0, Some(3.0), 20),
                "The split now costs 60.0 instead of 31.0 ms, with the same 20 calls.",
            ),
            (
                cost(36.0, Some(1.0), 20),
                "The split costs 36.0 ms, which is no clear change from the earlier 31.0 ms, with the same 20 calls.",
            ),
            (
                cost(2.2, None, 1),
                "The split has no known cost in one of the runs: 1 call instead of 20.",
            ),
        ] {
            let change = CostChange {
                baseline: cost(31.0, Some(2.0), 20),
                run,
                ..CostChange::default()
            };
            assert_eq!(change.sentence(0.1, false), expected);
        }
    }
}
