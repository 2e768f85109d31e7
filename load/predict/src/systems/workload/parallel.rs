//! Counts the requests, and the calls across one boundary, that run at the same time. They may share one thread.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};

use super::{Call, Request};
use crate::engine::steps::{ANCESTORS_MAX, Step, offsets, path_below};

/// Sets `beside` in requests that are in the order of time.
pub(super) fn count_requests(steps: &[Step], requests: &mut [Request]) {
    let mut ends = BinaryHeap::new();
    for request in requests {
        while ends
            .peek()
            .is_some_and(|Reverse(end)| *end <= request.start_unix_ns)
        {
            ends.pop();
        }
        request.beside = ends.len() as u32;
        ends.push(Reverse(
            request
                .start_unix_ns
                .saturating_add(steps[request.steps.start].duration),
        ));
    }
}

/// Sets `beside` in the calls of one request.
pub(super) fn count_calls(steps: &[Step], calls: &mut [Call]) {
    let starts = offsets(steps);
    let mut calls = Vec::from_iter(calls.iter_mut().filter_map(|call| Some((call.step?, call))));
    calls.sort_unstable_by_key(|(step, call)| (call.boundary, starts[step.index()], *step));

    for calls in calls.chunk_by_mut(|(_, a), (_, b)| a.boundary == b.boundary) {
        let mut ends = BinaryHeap::new();
        let mut begun = HashSet::new();
        for (id, call) in calls {
            let (step, start) = (&steps[id.index()], starts[id.index()]);
            while ends.peek().is_some_and(|Reverse(end)| *end <= start) {
                ends.pop();
            }

            // In a cycle of modules, a call can be within another one of its boundary.
            let around = path_below(steps, *id, None)
                .take(ANCESTORS_MAX)
                .filter(|above| begun.contains(above));
            call.beside = ends.len().saturating_sub(around.count()) as u32;

            ends.push(Reverse(start + step.earliest_end() - step.start));
            begun.insert(id.index());
        }
    }
}
