//! Summarizes a comparison of runs. It leads with the operation and the edge that have changed most.

use std::cmp::Reverse;

use cleave_load_analysis::statements::LOOP_MIN;
use cleave_report::format;

use super::{CallsDiff, Change, EdgeTimeDiff, Metric, MetricDiff, OperationDiff, PlacementDiff, RunDiff};

/// Kind of a finding. The summary leads with the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Failures,
    RemovedLoop,
    Other,
}

/// Most open metrics that the summary names, so that it fits on a screen.
const OPEN_MAX: usize = 3;

impl RunDiff {
    /// Summarizes the comparison, and names what is not decided.
    pub fn summary(&self) -> String {
        self.sentences().join(" ")
    }

    /// Returns the summary, the verdict first.
    pub(super) fn sentences(&self) -> Vec<String> {
        self.lead().into_iter().chain(self.remarks()).collect()
    }

    /// Returns the title of a report: how the cost of its split has changed, or else the largest change, if any.
    pub(in crate::reports) fn headline(&self) -> Option<String> {
        let tolerance = self.tolerance.unwrap_or_default();
        let Some(change) = self.split_costs.first() else {
            return self.lead();
        };
        let sentence = change.sentence(tolerance, self.split_costs.len() > 1);
        if self.worse_metrics().any(|diff| diff.metric == Metric::Errors) {
            return Some(format!(
                "More requests fail than in {}. {sentence}",
                self.baseline
            ));
        }

        // The check also covers the times of each side, and decides the exit code.
        Some(if self.has_regression() {
            format!("Worse than {}. {sentence}", self.baseline)
        } else {
            sentence
        })
    }

    /// Returns the part of the summary that the headline does not have.
    pub(in crate::reports) fn below_headline(&self) -> Vec<String> {
        if self.split_costs.is_empty() { self.remarks() } else { vec![self.summary()] }
    }

    /// Names the largest regression, or else the largest improvement of an operation.
    fn lead(&self) -> Option<String> {
        let (word, change) = if self.has_regression() {
            ("Worse", Change::Regression)
        } else {
            ("Better", Change::Improvement)
        };
        let mut findings = self.findings(change);
        if change == Change::Improvement && !self.has_better_operation() {
            findings.clear();
        }

        let (first, rest) = findings.split_first()?;
        let more = if rest.is_empty() {
            String::new()
        } else {
            format!(", and {} more", rest.len())
        };
        Some(format!("{word} than {}: {first}{more}.", self.baseline_text()))
    }

    fn has_better_operation(&self) -> bool {
        let operations = self.placements.iter().flat_map(|placement| &placement.operations);
        let mut metrics = operations.flat_map(|operation| &operation.metrics);
        metrics.any(|diff| diff.change == Change::Improvement) || !self.calls.is_empty()
    }

    /// Returns the sentences that follow the lead.
    fn remarks(&self) -> Vec<String> {
        let drift = "The machine's speed also varies between runs: measure again to confirm.";
        let drift = self.may_be_drift().then(|| drift.to_owned());
        let unreliable = (!self.unreliable.is_empty())
            .then(|| format!("Not reliable: {}.", self.unreliable.join(" and ")));
        [self.without_regression(), self.further_calls(), drift, unreliable]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Names the first edge with more calls, if the lead is about another regression and so only counts it.
    fn further_calls(&self) -> Option<String> {
        let edge = self.calls.iter().find(|edge| edge.is_regression())?;
        let is_named = self.lead()?.contains(&edge.sentence());
        (!is_named).then(|| format!("{}.", edge.statement()))
    }

    /// Says that no regression was found, unless one was, or the lead implies it.
    pub(in crate::reports) fn without_regression(&self) -> Option<String> {
        let open = self.open_questions();
        let has_lead = self.lead().is_some();
        let against = if has_lead {
            String::new()
        } else {
            format!(" against {}", self.baseline_text())
        };
        match open.as_slice() {
            _ if self.has_regression() => None,
            _ if self.cut_short => Some(format!(
                "There is no verdict against {}, because a run was stopped.",
                self.baseline
            )),
            [] => (!has_lead).then(|| format!("No regression{against}.")),
            // Short rounds leave most tails open. The headline has the answer, and the tables have these.
            _ if !self.split_costs.is_empty() => Some(format!(
                "No regression was found{against}, but not every metric is decided."
            )),
            _ => Some(format!(
                "No regression was found{against}, but {}.",
                open.join("; ")
            )),
        }
    }

    fn baseline_text(&self) -> String {
        let tolerance = self
            .tolerance
            .map(|share| format!(" (tolerance {} %)", format::round_number(share * 100.0)));
        format!("{}{}", self.baseline, tolerance.unwrap_or_default())
    }

    /// Describes all changes in one direction. Failed requests distort the other metrics, so they come first. Then come
    /// the times of operations, their calls, and the metrics of all requests. A loop that is gone leads the gains, because
    /// it also shortens the waits of other operations.
    fn findings(&self, change: Change) -> Vec<String> {
        let mut of_operations = Vec::new();
        let mut of_all = Vec::new();
        for placement in &self.placements {
            for operation in &placement.operations {
                let changed = operation.metrics.iter().filter(|diff| diff.change == change);
                of_operations.extend(changed.map(|diff| (placement, operation, diff)));
            }
            let changed = placement.metrics.iter().filter(|diff| diff.change == change);
            let own = changed.filter(|diff| !placement.is_of_only_operation(diff));
            of_all.extend(own.map(|diff| (diff.metric, diff.statement(&placement.name))));
        }
        of_operations.sort_by_key(|(.., diff)| Reverse(diff.importance()));

        let is_worse = change == Change::Regression;
        let mut calls = Vec::from_iter(self.calls.iter().filter(|edge| edge.is_regression() == is_worse));
        let mut findings = Vec::new();
        for (placement, operation, diff) in of_operations {
            let subject = self.operation_text(placement, operation);
            if diff.metric == Metric::Errors {
                findings.push((Precedence::Failures, diff.statement(&subject)));
                continue;
            }

            let changed_calls = take_calls(operation, &mut calls);
            let cause = changed_calls
                .map(CallsDiff::sentence)
                .or_else(|| operation.edge.as_ref().map(EdgeTimeDiff::sentence))
                .map(|edge| format!(" ({edge})"));
            findings.push((
                changed_calls.map_or(Precedence::Other, CallsDiff::precedence),
                format!("{subject} takes {}{}", diff.sentence(), cause.unwrap_or_default()),
            ));
        }

        findings.extend(calls.iter().map(|edge| (edge.precedence(), edge.statement())));
        findings.extend(of_all.into_iter().map(|(metric, text)| match metric {
            Metric::Errors => (Precedence::Failures, text),
            _ => (Precedence::Other, text),
        }));
        findings.sort_by_key(|(precedence, _)| *precedence);
        findings.into_iter().map(|(_, text)| text).collect()
    }

    fn operation_text(&self, placement: &PlacementDiff, operation: &OperationDiff) -> String {
        match self.placements.len() {
            1 => format!("`{}`", operation.name),
            _ => format!("`{}` in {}", operation.name, placement.name),
        }
    }

    /// Describes the metrics for which a regression is neither found nor excluded.
    fn open_questions(&self) -> Vec<String> {
        let mut open = Vec::new();
        let mut operations = Vec::new();
        for placement in &self.placements {
            let of = match self.placements.len() {
                1 => String::new(),
                _ => format!(" of {}", placement.name),
            };
            let metrics = placement
                .metrics
                .iter()
                .filter(|diff| diff.is_open(self.tolerance));
            open.extend(metrics.map(|diff| format!("{}{of} is {}", diff.metric.label(), diff.answer())));

            let metrics = placement
                .operation_metrics()
                .filter(|(_, diff)| diff.is_open(self.tolerance));
            operations.extend(metrics.map(|(operation, diff)| {
                format!(
                    "{} is {}",
                    self.operation_text(placement, operation),
                    diff.answer()
                )
            }));
        }

        if operations.len() > 1 {
            operations = vec![format!("{} operations are not decided", operations.len())];
        }
        open.splice(..0, operations);
        if open.len() > OPEN_MAX {
            let more = open.split_off(OPEN_MAX - 1).len();
            open.push(format!("{more} more are open"));
        }
        open
    }

    /// Returns true if a split with the same calls is only slower, and too few runs show how much times usually vary.
    fn may_be_drift(&self) -> bool {
        !self.split_costs.is_empty()
            && self.calls.is_empty()
            && self.has_regression()
            && self
                .worse_metrics()
                .all(|diff| Metric::LATENCIES_AND_CPU.contains(&diff.metric) && diff.between_runs.is_none())
    }
}

/// Removes the changed calls that explain the new time of an operation from `calls`, and returns them.
fn take_calls<'c>(operation: &OperationDiff, calls: &mut Vec<&'c CallsDiff>) -> Option<&'c CallsDiff> {
    let is_cause = |calls: &&CallsDiff| {
        let edge = operation.edge.as_ref();
        calls.operation == operation.name
            && edge.is_none_or(|edge| edge.caller == calls.caller && edge.callee == calls.callee)
    };
    let index = calls.iter().position(is_cause)?;
    Some(calls.remove(index))
}

impl CallsDiff {
    /// Describes the change with its operation.
    fn statement(&self) -> String {
        let amount = if self.is_regression() { "more" } else { "fewer" };
        format!("`{}` causes {amount} calls, {}", self.operation, self.sentence())
    }

    fn precedence(&self) -> Precedence {
        // One call takes the place of a loop.
        if self.baseline + 1 >= self.run + LOOP_MIN as u64 {
            Precedence::RemovedLoop
        } else {
            Precedence::Other
        }
    }
}

impl MetricDiff {
    /// Describes the change with its subject: `p50 of together is 2.00 ms instead of 1.00 ms`.
    fn statement(&self, subject: &str) -> String {
        let verb = if self.metric == Metric::Errors { "are" } else { "is" };
        format!("{} of {subject} {verb} {}", self.metric.label(), self.sentence())
    }
}
