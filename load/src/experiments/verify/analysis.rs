//! Finds the differences between the replays of several placements. Pure.
//!
//! A difference counts only if all replays agree on it. A random value with few possibilities can agree by accident. So
//! a finding also needs more requests with the difference than requests in which the same words differ between equal
//! replays.

use std::collections::{BTreeMap, BTreeSet};

use cleave_load_analysis::answer::{self, AnswerChange, AnswerResult, Comparison};
use cleave_load_generator::workload::Workload;
use cleave_report::format::plural;

use super::calls::CallCounts;
use super::finding::{AffectedRequests, Finding, FindingKind};
use super::replay::{Replay, ReplayPlan, describe_request};

/// Smallest number of complete traces per placement that shows whether a number of calls is stable.
const TRACES_MIN: usize = 2;
/// Replays of each placement.
pub(super) const REPLAYS: usize = 3;
/// Smallest number of requests with the same difference after a restart that is taken for lost state.
const LOST_MIN: usize = 5;

/// What was observed in one placement.
#[derive(Debug, Default)]
pub(super) struct Observations {
    pub(super) placement: String,
    /// Three replays. If the placement splits off processes, they were new at the start of each, and were restarted in
    /// the middle of the last one.
    pub(super) replays: Vec<Replay>,
    /// True if it splits off processes.
    pub(super) has_restarts: bool,
    /// Calls between processes whose functions have no error type.
    pub(super) calls_without_error_type: BTreeSet<String>,
}

/// Compares each placement with the first one. The most harmful findings are first.
pub(super) fn find(work: &Workload, plan: &ReplayPlan, placements: &[Observations]) -> Vec<Finding> {
    let Some((base, others)) = placements.split_first() else {
        return Vec::new();
    };
    let mut steps: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    for (index, request) in plan.requests.iter().enumerate() {
        steps
            .entry((request.operation, request.step))
            .or_default()
            .push(index);
    }
    let mut findings = Vec::new();
    for indexes in steps.values() {
        let step = |observed| StepAnalysis {
            work,
            plan,
            indexes,
            observed,
        };
        for other in others {
            findings.extend(step(other).errors(base));
            findings.extend(step(other).changed_answers(base));
            findings.extend(step(other).repeated_calls(base));
        }
        // Instances have the same state in every placement, so one of them is enough.
        findings.extend(
            placements
                .iter()
                .find_map(|observed| step(observed).instance_state()),
        );
    }
    for other in others {
        let calls = other
            .calls_without_error_type
            .difference(&base.calls_without_error_type);
        findings.extend(calls.map(|call| Finding {
            kind: FindingKind::NoErrorType,
            placement: other.placement.clone(),
            requests: None,
            call: Some(call.clone()),
            expected: "called within one process".to_owned(),
            found: "called in another process".to_owned(),
            remedy: FindingKind::NoErrorType.remedy(),
        }));
    }
    findings.sort_by_key(|finding| finding.kind);
    findings
}

/// Returns the number of requests whose calls cannot be compared, because too few of their traces are complete.
pub(super) fn count_untraced(placements: &[Observations]) -> usize {
    let requests = placements
        .first()
        .and_then(|observed| observed.replays.first())
        .map_or(0, Vec::len);
    let is_untraced = |index: &usize| {
        placements
            .iter()
            .any(|observed| observed.calls(*index).len() < TRACES_MIN)
    };
    (0..requests).filter(is_untraced).count()
}

impl Observations {
    fn outcomes(&self, index: usize) -> Vec<&AnswerResult> {
        self.replays.iter().map(|replay| &replay[index].outcome).collect()
    }

    /// Returns the calls of a request in each replay with a complete trace.
    fn calls(&self, index: usize) -> Vec<&CallCounts> {
        self.replays
            .iter()
            .filter_map(|replay| replay[index].calls.as_ref())
            .collect()
    }
}

/// All requests of one step of an operation, in one placement.
struct StepAnalysis<'a> {
    work: &'a Workload,
    plan: &'a ReplayPlan,
    /// Indexes of the requests.
    indexes: &'a [usize],
    observed: &'a Observations,
}

impl StepAnalysis<'_> {
    /// Finds requests that fail more often. One failure can have any cause.
    fn errors(&self, base: &Observations) -> Option<Finding> {
        // The last replay can also fail because of lost state.
        let failures = |observed: &Observations, index: usize| {
            let outcomes = observed.outcomes(index).into_iter().take(REPLAYS - 1);
            outcomes.filter(|outcome| answer::is_failure(outcome)).count()
        };
        let all = |observed| -> usize { self.indexes.iter().map(|index| failures(observed, *index)).sum() };
        let is_more = |failures: usize, others: usize| failures > 1 + 2 * others;
        let failing = match (all(base), all(self.observed)) {
            (expected, found) if is_more(found, expected) => self.observed,
            (expected, found) if is_more(expected, found) => base,
            _ => return None,
        };
        let mut affected = self.indexes.iter().filter(|index| failures(failing, **index) > 0);
        let first = *affected.next()?;
        let describe = |observed: &Observations| {
            let mut outcomes = observed.outcomes(first).into_iter();
            let is_example =
                |outcome: &&AnswerResult| answer::is_failure(outcome) == std::ptr::eq(observed, failing);
            outcomes
                .find(is_example)
                .map(answer::describe)
                .unwrap_or_default()
        };
        Some(self.finding(
            FindingKind::Error,
            first,
            1 + affected.count(),
            describe(base),
            describe(self.observed),
        ))
    }

    /// Finds answers that differ in the same way in all replays. There is one finding for each kind of difference.
    fn changed_answers(&self, base: &Observations) -> Vec<Finding> {
        let compare = |index: &usize| {
            let comparison = answer::compare(&base.outcomes(*index), &self.observed.outcomes(*index));
            (*index, comparison)
        };
        let compared: Vec<(usize, Comparison)> = self.indexes.iter().map(compare).collect();
        let mut by_kind: BTreeMap<FindingKind, Vec<(usize, &AnswerChange)>> = BTreeMap::new();
        for (index, comparison) in &compared {
            if let Some(change) = &comparison.change {
                by_kind.entry(change.kind).or_default().push((*index, change));
            }
        }
        by_kind.remove(&FindingKind::Error);
        let findings = by_kind.into_iter().filter_map(|(kind, changes)| {
            let is_stable = changes.len() > count_unstable(&compared, &changes);
            let (index, change) = changes.first().filter(|_| is_stable)?;
            Some(self.finding(
                kind,
                *index,
                changes.len(),
                change.expected.clone(),
                change.found.clone(),
            ))
        });
        findings.collect()
    }

    /// Finds answers that change when processes restart. Changes of stored data also concern requests before the
    /// restart, and random values differ between the replays without a restart.
    fn instance_state(&self) -> Option<Finding> {
        if !self.observed.has_restarts {
            return None;
        }
        let compare = |index: &usize| {
            let outcomes = self.observed.outcomes(*index);
            let (undisturbed, restarted) = outcomes.split_at(REPLAYS - 1);
            (*index, answer::compare(undisturbed, restarted))
        };
        let compared: Vec<(usize, Comparison)> = self.indexes.iter().map(compare).collect();
        let changes = compared.iter().filter_map(|(index, comparison)| {
            let change = comparison.change.as_ref()?;
            Some((*index, change))
        });
        let (before, after): (Vec<_>, Vec<_>) = changes.partition(|(index, _)| *index < self.plan.middle);
        let contrary = before.len() + count_unstable(&compared, &after);
        let (index, change) = after.first()?;
        let is_lost = after.len() >= LOST_MIN && after.len() > 2 * contrary;
        is_lost.then(|| {
            self.finding(
                FindingKind::InstanceState,
                *index,
                after.len(),
                change.expected.clone(),
                change.found.clone(),
            )
        })
    }

    /// Finds functions that are called more often for the same requests.
    fn repeated_calls(&self, base: &Observations) -> Vec<Finding> {
        let mut repeated: BTreeMap<&str, Vec<(usize, u32, u32)>> = BTreeMap::new();
        let mut unstable: BTreeMap<&str, usize> = BTreeMap::new();
        for index in self.indexes {
            let expected = base.calls(*index);
            let found = self.observed.calls(*index);
            if expected.len().min(found.len()) < TRACES_MIN {
                continue;
            }
            for call in expected[0].keys() {
                let (least, most) = range(&expected, call);
                let (found, _) = range(&found, call);
                if least != most {
                    *unstable.entry(call).or_default() += 1;
                } else if found > most {
                    repeated.entry(call).or_default().push((*index, most, found));
                }
            }
        }
        let findings = repeated.into_iter().filter_map(|(call, requests)| {
            let unstable = unstable.get(call).copied().unwrap_or_default();
            let (index, expected, found) = *requests.first().filter(|_| requests.len() > unstable)?;
            let calls = |count: u32| plural(count.into(), "call", "calls");
            Some(Finding {
                call: Some(call.to_owned()),
                ..self.finding(
                    FindingKind::Duplicate,
                    index,
                    requests.len(),
                    calls(expected),
                    calls(found),
                )
            })
        });
        findings.collect()
    }

    /// Creates a finding with the index of its first request, the number of its requests, and both results.
    fn finding(
        &self,
        kind: FindingKind,
        index: usize,
        affected: usize,
        expected: String,
        found: String,
    ) -> Finding {
        let request = &self.plan.requests[index];
        let exchanges = self.observed.replays.iter().map(|replay| &replay[index]);
        let traced = exchanges.rev().find(|exchange| exchange.calls.is_some());
        Finding {
            kind,
            placement: self.observed.placement.clone(),
            requests: Some(AffectedRequests {
                operation: self.work.scenario.operations[request.operation].name.clone(),
                first: describe_request(self.work, request),
                trace_id: traced.and_then(|exchange| exchange.trace_id),
                affected,
                compared: self.indexes.len(),
            }),
            call: None,
            expected,
            found,
            remedy: kind.remedy(),
        }
    }
}

/// Returns the number of requests in which words of these changes also differ between equal replays.
pub(super) fn count_unstable(compared: &[(usize, Comparison)], changes: &[(usize, &AnswerChange)]) -> usize {
    let words: BTreeSet<&String> = changes.iter().flat_map(|(_, change)| &change.words).collect();
    let is_unstable = |comparison: &Comparison| comparison.noise.iter().any(|word| words.contains(word));
    compared
        .iter()
        .filter(|(_, comparison)| is_unstable(comparison))
        .count()
}

/// Returns the smallest and the largest number of times that a function was called.
fn range(replays: &[&CallCounts], call: &str) -> (u32, u32) {
    let counts = replays
        .iter()
        .map(|calls| calls.get(call).copied().unwrap_or_default());
    let least = counts.clone().min();
    let most = counts.max();
    (least.unwrap_or_default(), most.unwrap_or_default())
}

#[cfg(test)]
mod tests;
