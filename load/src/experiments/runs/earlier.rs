//! Finds earlier runs of the same comparison. Only they show how much its answer varies between runs.

use super::Store;
use crate::reports::plan::{ComparisonPlan, Measurement};
use crate::reports::report::Report;

/// Largest number of earlier runs that are read.
const RUNS_MAX: usize = 10;

/// Adds to each compared operation the differences that stored runs have found.
pub fn add_differences(store: &Store, report: &mut Report) {
    if report.comparisons.is_empty() {
        return;
    }
    // A store that cannot be read shows nothing. Storing the run names the reason.
    let runs = store.list().unwrap_or_default();
    let similar = runs
        .iter()
        .filter(|run| run.scenario == report.scenario && run.placements.len() > 1);
    let stored: Vec<Report> = similar
        .take(RUNS_MAX)
        .filter_map(|run| store.read(run.id).ok())
        .filter(|earlier| is_repetition(earlier, report))
        .collect();
    for (index, comparison) in report.comparisons.iter_mut().enumerate() {
        for operation in &mut comparison.operations {
            let found = |earlier: &Report| stated_difference(earlier, index, &operation.name);
            operation.earlier_differences = stored.iter().filter_map(found).collect();
        }
    }
}

/// Returns the difference that a run has stated itself. Without an interval, it has said that it cannot tell.
fn stated_difference(run: &Report, comparison: usize, operation: &str) -> Option<f64> {
    let metric = &run.comparisons.get(comparison)?.operation(operation)?.metric;
    metric.interval.and(metric.difference)
}

/// Returns true if an earlier run is valid, and has sent the same requests at about the same rate to the same placements.
fn is_repetition(earlier: &Report, report: &Report) -> bool {
    let subject = |run: &Report| {
        let plan = run.plan.clone()?;
        let Measurement::Comparison(ComparisonPlan { sides, focus, .. }) = plan.measurement else {
            return None;
        };
        Some((
            plan.scenario,
            sides,
            focus,
            run.faults.clone(),
            run.machine.model.clone(),
            run.build,
            run.has_switched_placements(),
        ))
    };
    let is_same_rate = (earlier.rate_per_s / report.rate_per_s - 1.0).abs() <= 0.2;
    is_same_rate
        && !earlier.is_spoiled()
        && subject(earlier).is_some_and(|same| Some(same) == subject(report))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::tests::comparison;

    #[test]
    fn run_whose_verdict_was_withdrawn_has_found_nothing() {
        let mut run = comparison();
        assert!(stated_difference(&run, 0, "index").is_some());

        run.comparisons[0].withdraw_verdicts();
        assert_eq!(stated_difference(&run, 0, "index"), None);
    }
}
