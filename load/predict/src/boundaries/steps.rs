//! `Steps`: the spans for which a request waits, and its duration if some of them change.
//!
//! Starts are compared only within one process. A callee is somewhere within its client span, which is all that
//! matters. Callees without a client span ran one after another if their durations allow it, and otherwise at once.
//! Nobody waits for a consumer, or for a span that ends after all spans above it in its process.

use std::ops::Range;

use cleave_traces::service_calls::{COARSE_NS, SpanFacts, TraceCalls};
use protocol::SpanKind;

use super::super::request::Timeline;

/// Time by which a span may end after the one that waits for it, besides a hundredth of that one's duration.
const LATE_NS: u64 = 20_000;
/// Maximum number of spans above a span that are asked whether they wait for it.
const ANCESTORS_MAX: usize = 8;
/// Maximum time that a replay represents, about three days. It keeps sums from overflowing.
const TIME_NS_MAX: u64 = 1 << 48;

/// One span of a request. All times are in ns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    /// Start after the start of its parent.
    start: u64,
    duration: u64,
    /// Positions of its children in the request, by start.
    children: Range<u32>,
}

/// Turns the spans of one trace into steps.
#[derive(Debug)]
pub(super) struct Steps<'t> {
    spans: &'t [SpanFacts],
    /// For each span, those for which it waits. They have a start if they are from the same process.
    awaited: Vec<Vec<(Option<u64>, usize)>>,
}

impl<'t> Steps<'t> {
    pub(super) fn new(spans: &'t [SpanFacts], trace: &TraceCalls) -> Self {
        let mut awaited = vec![Vec::new(); spans.len()];
        for &index in &trace.order {
            if let Some((parent, start)) = waiting_span(spans, &trace.parents, index) {
                awaited[parent].push((start, index));
            }
        }
        // The other spans within a client span, such as the lookup of a name, are part of the overhead.
        for call in &trace.calls {
            if let (Some(client), Some(server)) = (call.client, call.server) {
                awaited[client].clear();
                awaited[client].extend(fits(&spans[server], &spans[client]).then_some((None, server)));
            }
        }
        Self { spans, awaited }
    }

    /// Appends the steps of the request that begins with a span. Returns the span of each step.
    pub(super) fn append(&mut self, root: usize, steps: &mut Vec<Step>) -> Vec<usize> {
        let spans = self.spans;
        let step = |start, index: usize| Step {
            start,
            duration: spans[index].duration_ns.min(TIME_NS_MAX),
            children: 0..0,
        };
        let first = steps.len();
        let mut indexes = vec![root];
        steps.push(step(0, root));
        let mut position = 0;
        while let Some(&index) = indexes.get(position) {
            let begin = indexes.len() as u32;
            for (start, child) in self.lay_out(index) {
                steps.push(step(start, child));
                indexes.push(child);
            }
            steps[first + position].children = begin..indexes.len() as u32;
            position += 1;
        }
        indexes
    }

    /// Returns the children of a span with their starts, in the order of these.
    fn lay_out(&mut self, parent: usize) -> Vec<(u64, usize)> {
        let mut children = std::mem::take(&mut self.awaited[parent]);
        let duration = |index: usize| self.spans[index].duration_ns.min(TIME_NS_MAX);
        children.sort_unstable_by_key(|(start, index)| (start.is_none(), *start, duration(*index), *index));
        let sum = children
            .iter()
            .fold(0u64, |sum, (_, index)| sum.saturating_add(duration(*index)));
        let can_be_serial = sum <= duration(parent);
        let mut end: u64 = 0;
        let place = |(start, index): (Option<u64>, usize)| {
            let is_rounded = has_coarse_start(&self.spans[index]) && has_coarse_start(&self.spans[parent]);
            let start = match start {
                // JavaScript's SDK rounds starts down to milliseconds, so that serial spans seem to overlap.
                Some(start) if is_rounded && start < end && end - start < COARSE_NS => end,
                Some(start) => start,
                None if can_be_serial => end,
                None => 0,
            };
            let start = start.min(TIME_NS_MAX);
            end = end.max(start + duration(index));
            (start, index)
        };
        let mut placed = Vec::from_iter(children.into_iter().map(place));
        placed.sort_by_key(|(start, _)| *start);
        placed
    }
}

/// Returns the span that waits for a span, and the start after that one's if both are from one process.
fn waiting_span(
    spans: &[SpanFacts],
    parents: &[Option<usize>],
    index: usize,
) -> Option<(usize, Option<u64>)> {
    let span = &spans[index];
    let mut parent = parents[index]?;
    if span.kind == SpanKind::Consumer {
        return None;
    }
    if span.is_entered_from(&spans[parent]) {
        let is_awaited = spans[parent].kind != SpanKind::Producer && fits(span, &spans[parent]);
        return is_awaited.then_some((parent, None));
    }
    // The span of an asynchronous function can end before its work, for which its caller then waits.
    for _ in 0..ANCESTORS_MAX {
        let above = &spans[parent];
        let start = span.start_unix_ns.saturating_sub(above.start_unix_ns);
        let rounding = if has_coarse_start(span) && has_coarse_start(above) {
            COARSE_NS - 1
        } else {
            0
        };
        let latest = above
            .duration_ns
            .saturating_add(above.duration_ns / 100 + LATE_NS.max(rounding));
        if start.saturating_add(span.duration_ns) <= latest {
            return Some((parent, Some(start)));
        }
        parent = parents[parent]
            .filter(|next| above.kind != SpanKind::Consumer && !above.is_entered_from(&spans[*next]))?;
    }
    None
}

/// Returns true if a caller can have waited for a callee. The callee's span often ends a moment after its answer.
fn fits(callee: &SpanFacts, caller: &SpanFacts) -> bool {
    callee.duration_ns
        <= caller
            .duration_ns
            .saturating_add(caller.duration_ns / 10 + LATE_NS)
}

fn has_coarse_start(span: &SpanFacts) -> bool {
    span.start_unix_ns.is_multiple_of(COARSE_NS)
}

/// Returns the duration of a request in ns. `extra` has the additional ns of each step, which can be negative. It is
/// overwritten with the change of each step's duration.
pub(super) fn replay(steps: &[Step], extra: &mut [f64]) -> u64 {
    for (index, step) in steps.iter().enumerate().rev() {
        let children = step.children.start as usize..step.children.end as usize;
        let (children, changes) = (&steps[children.clone()], &extra[children]);
        if changes.iter().all(|change| *change == 0.0) {
            continue;
        }
        let mut timeline = Timeline::new(1.0);
        let mut end = step.duration;
        for (child, change) in children.iter().zip(changes) {
            let recorded = child.start..child.start + child.duration;
            end = end.max(recorded.end);
            timeline.run(recorded, (child.duration as f64 + change).max(0.0));
        }
        extra[index] += timeline.advance(end) - end as f64;
    }
    (steps[0].duration as f64 + extra[0]) as u64
}
