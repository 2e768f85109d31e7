//! What becomes of requests that lack spans.
//!
//! Leaving out those without the spans of a callee would also leave out most of its calls, and keep the requests that do
//! not call it. So complete requests of the same operation that call it stand for them.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use cleave_protocol::api::predictions::TraceGapKind;
use cleave_spans::service_calls::Name;

use super::{Request, Workload};
use crate::REQUESTS_MIN;
use crate::assumptions::TOLERANCE;

/// Minimum number of complete requests that can stand for others.
const STAND_INS_MIN: usize = 5;
/// Maximum number of steps in the copies for one operation and callee, each of which is replayed.
const COPIED_STEPS_MAX: usize = 5_000_000;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    service: Name,
    operation: Name,
    callee: Name,
}

/// The requests of an operation that call one callee: those that lack its spans, and the others.
#[derive(Default)]
struct Group {
    partial: Vec<usize>,
    complete: Vec<usize>,
}

impl Workload {
    pub(super) fn replace_partial_requests(&mut self) {
        let callees = |request: &Request, is_unserved: bool| {
            let calls = self.calls[request.calls.clone()]
                .iter()
                .filter(move |call| call.is_unserved == is_unserved);
            BTreeSet::from_iter(calls.map(|call| self.boundaries[call.boundary as usize].ends.callee))
        };
        let traced: HashSet<Name> = self
            .requests
            .iter()
            .flat_map(|request| callees(request, false))
            .collect();
        let lacking = |request: &Request| {
            let lacking = callees(request, true)
                .into_iter()
                .filter(|callee| traced.contains(callee));
            lacking.min_by_key(|callee| self.names.text(*callee))
        };

        let mut groups: BTreeMap<GroupKey, Group> = BTreeMap::new();
        for (index, request) in self.requests.iter().enumerate() {
            let key = |callee| GroupKey {
                service: request.service,
                operation: request.label,
                callee,
            };
            if let Some(callee) = lacking(request) {
                groups.entry(key(callee)).or_default().partial.push(index);
                continue;
            }
            for callee in callees(request, false) {
                groups.entry(key(callee)).or_default().complete.push(index);
            }
        }

        let requests = &mut self.requests;
        for (
            GroupKey { callee, .. },
            Group {
                partial,
                mut complete,
            },
        ) in groups
        {
            // An abandoned request must not count many times.
            let is_ordinary = |index: &usize| {
                self.steps[requests[*index].steps.clone()]
                    .iter()
                    .all(|step| !step.is_late)
            };
            if complete.iter().filter(|index| is_ordinary(index)).count()
                >= STAND_INS_MIN.max(complete.len() * 3 / 4)
            {
                complete.retain(is_ordinary);
            }

            let largest = complete
                .iter()
                .map(|index| requests[*index].steps.len())
                .max()
                .unwrap_or(0);
            if complete.len() >= STAND_INS_MIN && largest * partial.len() <= COPIED_STEPS_MAX {
                self.replaced += partial.len() as u64;
                for (index, stand_in) in partial.into_iter().zip(complete.iter().cycle()) {
                    requests[index] = Request {
                        is_copy: true,
                        ..requests[*stand_in].clone()
                    };
                }
            } else if partial.len() as f64 > requests.len() as f64 * TOLERANCE {
                self.undercounted.insert(callee);
            }
        }
    }

    /// Leaves out the requests of traces with missing parents, unless too few others remain.
    pub(super) fn drop_incomplete(&mut self) {
        let incomplete = Vec::from_iter(
            self.requests
                .iter()
                .filter_map(|request| request.incomplete_spans),
        );
        let complete = self.requests.len() - incomplete.len();
        if complete >= REQUESTS_MIN.max(incomplete.len()) {
            self.requests.retain(|request| request.incomplete_spans.is_none());
            self.add_gap(TraceGapKind::MissingParents, incomplete.iter().sum());
        } else {
            self.has_incomplete = !incomplete.is_empty();
        }
    }
}
