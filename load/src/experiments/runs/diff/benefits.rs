//! Compares what a side brings in two runs: with faults, or with replicas.

use cleave_common::statistics::mean;

use crate::reports::diff::{Metric, MetricDiff};
use crate::reports::faults::{FaultKind, FaultReport, judge_shares};
use crate::reports::report::Report;

/// Returns the metrics that both runs have for a side.
pub(super) fn metrics(earlier: &Report, run: &Report, side: &str) -> Vec<MetricDiff> {
    let of_faults = FaultKind::FAILURES
        .map(|kind| failures(earlier.resilience.as_ref()?, run.resilience.as_ref()?, side, kind));
    let of_replicas = [Metric::Throughput, Metric::Memory].map(|metric| {
        let value = |report: &Report| {
            let variant = report
                .scale
                .as_ref()?
                .variants
                .iter()
                .find(|variant| variant.name == side)?;
            Some(if metric == Metric::Memory {
                variant.memory_bytes? as f64
            } else {
                variant.throughput_per_s
            })
        };
        Some(MetricDiff {
            metric,
            baseline: value(earlier)?,
            run: value(run)?,
            ..MetricDiff::default()
        })
    });
    of_faults.into_iter().chain(of_replicas).flatten().collect()
}

/// Compares the requests that a kind of fault breaks, over the handlers that had it in both runs.
fn failures(earlier: &FaultReport, run: &FaultReport, side: &str, kind: FaultKind) -> Option<MetricDiff> {
    let results = run.handlers().into_iter().filter_map(|handler| {
        let [before, now] = [earlier.find(kind, side, handler)?, run.find(kind, side, handler)?];
        Some((
            before.success_share?,
            now.success_share?,
            before.success_error.hypot(now.success_error),
        ))
    });
    let (before, now, errors): (Vec<f64>, Vec<f64>, Vec<f64>) = results.collect();

    let [baseline, run] = [&before, &now].map(|shares| 1.0 - mean(shares));
    let verdict = judge_shares(run - baseline, mean(&errors));
    let metric = match kind {
        FaultKind::Killed => Metric::FailedWhileKilled,
        FaultKind::Slow => Metric::FailedWhileSlow,
        FaultKind::Overloaded => Metric::FailedWhileOverloaded,
        FaultKind::Busy => return None,
    };
    (!now.is_empty()).then(|| MetricDiff {
        metric,
        baseline,
        run,
        verdict,
        change: verdict.into(),
        ..MetricDiff::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::diff::Change;
    use crate::reports::faults::Impact;

    fn report(handler: &str, share: f64) -> Report {
        let impact = Impact {
            side: "apart".to_owned(),
            handlers: vec![handler.parse().unwrap()],
            success_share: Some(share),
            ..Impact::default()
        };
        let resilience = Some(FaultReport {
            impacts: vec![impact],
            ..FaultReport::default()
        });
        Report {
            resilience,
            ..Report::default()
        }
    }

    #[test]
    fn more_failures_during_the_same_fault_are_a_regression() {
        let compare = |handler, share| metrics(&report("ad", 0.75), &report(handler, share), "apart");
        for (share, change) in [
            (0.25, Change::Regression),
            (0.72, Change::None),
            (1.0, Change::Improvement),
        ] {
            let found = compare("ad", share)[0];
            assert_eq!(
                (found.baseline, found.run, found.change),
                (0.25, 1.0 - share, change)
            );
        }
        assert_eq!(compare("cart", 0.25), []);
    }
}
