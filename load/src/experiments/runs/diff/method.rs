//! Keeps the times of two methods of measuring apart, so that no module gets the blame for the method.
//!
//! Experiments of earlier versions switched the placement of the node itself. Their monolith had no process of its own,
//! and their CPU time included the home node.

use super::Baseline;
use crate::reports::diff::{Metric, PlacementDiff};
use crate::reports::report::Report;

impl Report {
    /// Returns true for an experiment whose sides had no processes of their own.
    pub(in crate::experiments::runs) fn has_switched_placements(&self) -> bool {
        let has_sides = self
            .plan
            .as_ref()
            .is_some_and(|plan| plan.measurement.has_overlay());
        has_sides && self.experiment.is_none()
    }
}

/// Returns a warning if only one of the runs has switched placements.
pub(super) fn difference(baseline: &Baseline, run: &Report) -> Option<String> {
    let older = match [baseline.newest(), run].map(Report::has_switched_placements) {
        [true, false] => baseline.name.as_str(),
        [false, true] => "this run",
        _ => return None,
    };
    Some(format!(
        "{older} is from a version whose sides had no processes of their own, so times are not judged; measure it again"
    ))
}

/// Removes the verdicts and intervals of all times.
pub(super) fn leave_times_open(placement: &mut PlacementDiff) {
    let of_operations = placement.operations.iter_mut().flat_map(|operation| {
        operation.edge = None;
        &mut operation.metrics
    });
    let all = placement.metrics.iter_mut().chain(of_operations);
    for diff in all.filter(|diff| Metric::LATENCIES_AND_CPU.contains(&diff.metric)) {
        diff.withdraw_verdict();
        diff.interval = None;
        diff.resolution = None;
    }
}
