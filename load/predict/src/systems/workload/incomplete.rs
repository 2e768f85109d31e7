//! What becomes of requests that lack spans.
//!
//! Leaving out those without the spans of a callee would also leave out most of its calls, and keep the requests that do
//! not call it. So complete requests of the same operation that call it stand for them.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use cleave_protocol::api::predictions::TraceGapKind;
use cleave_traces::service_calls::Name;

use super::{Request, Workload};
use crate::REQUESTS_MIN;

/// Minimum number of complete requests that can stand for others.
const STAND_INS_MIN: usize = 5;
/// Maximum number of steps in the copies for one operation and callee, each of which is replayed.
const COPIED_STEPS_MAX: usize = 5_000_000;

impl Workload {
    /// Also numbers the requests of each operation.
    pub(super) fn replace_partial_requests(&mut self) {
        let callees = |request: &Request, is_unserved: bool| {
            let crossings = self.crossings[request.crossings.clone()]
                .iter()
                .filter(move |crossing| crossing.is_unserved == is_unserved);
            BTreeSet::from_iter(
                crossings.map(|crossing| self.boundaries[crossing.boundary as usize].ends.callee),
            )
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
        // By operation and callee: the requests that lack its spans, and the complete ones that call it.
        let mut groups: BTreeMap<[Name; 3], [Vec<usize>; 2]> = BTreeMap::new();
        let mut numbers: BTreeMap<[Name; 2], usize> = BTreeMap::new();
        let mut requests = self.requests.clone();
        for (index, request) in requests.iter_mut().enumerate() {
            let key = |callee| [request.service, request.label, callee];
            if let Some(callee) = lacking(request) {
                groups.entry(key(callee)).or_default()[0].push(index);
                request.batch = index;
                continue;
            }
            callees(request, false)
                .into_iter()
                .for_each(|callee| groups.entry(key(callee)).or_default()[1].push(index));
            // Rare operations begin in different batches.
            let first = numbers.len();
            let number = numbers.entry([request.service, request.label]).or_insert(first);
            request.batch = *number;
            *number += 1;
        }
        for ([.., callee], [partial, complete]) in groups {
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
            } else if partial.len() * 20 > requests.len() {
                self.undercounted.insert(callee);
            }
        }
        self.requests = requests;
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
