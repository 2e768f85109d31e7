//! `Step`: the spans of a request as a tree in time. `order` links the steps, and `replay` runs them again.
//!
//! Starts are compared only within one process. A callee is somewhere within its client span, which is all that
//! matters. Callees without a client span ran one after another if their durations allow it, and otherwise at once.
//! Nobody waits for a consumer.

use std::ops::Range;

use cleave_protocol::SpanKind;
use cleave_traces::service_calls::{COARSE_NS, SpanFacts, TraceCalls};

/// Time by which a span may end after the one that waits for it, besides a hundredth of that one's duration.
const LATE_NS: u64 = 20_000;
/// Maximum number of spans above a span that are asked whether they wait for it.
const ANCESTORS_MAX: usize = 32;
/// Maximum time that a replay represents, about three days. It keeps sums from overflowing.
const TIME_NS_MAX: u64 = 1 << 48;

/// What a step does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// Work within a process and a module.
    #[default]
    Work,
    /// It makes a call, or a step below it does.
    Call,
    /// A database or a server works, whose speed no change affects.
    External,
}

/// One span of a request. Times are in ns, and positions are those in the request, whose first step is its root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Step {
    /// Start after the start of its parent.
    pub start: u64,
    pub duration: u64,
    /// Positions of its children, by start.
    pub children: Range<u32>,
    /// Equal for the steps of all requests that do the same.
    pub label: u32,
    pub role: Role,
    /// True if it ended after its parent.
    pub is_late: bool,
    /// The sibling whose end starts it, or 0.
    pub after: u32,
    /// The sibling that is awaited together with it, or 0.
    pub joins: u32,
    /// True if it joins a sibling, but has always ended before that one. No trace shows whether anybody waits for it.
    pub may_be_unawaited: bool,
    /// The child whose end lets it finish, or 0.
    pub last: u32,
}

impl Step {
    pub(crate) fn end(&self) -> u64 {
        self.start + self.duration
    }

    pub(crate) fn children(&self) -> Range<usize> {
        self.children.start as usize..self.children.end as usize
    }
}

/// A span below the one that may wait for it.
#[derive(Debug, Clone, Copy)]
struct Child {
    index: usize,
    /// Known if both are from one process.
    start: Option<u64>,
    is_late: bool,
}

/// Turns the spans of one trace into steps.
#[derive(Debug)]
pub(crate) struct Steps<'t> {
    spans: &'t [SpanFacts],
    children: Vec<Vec<Child>>,
    /// For a client span that ends with the head of a streamed answer, the duration of its server span.
    streams: Vec<Option<u64>>,
}

impl<'t> Steps<'t> {
    pub(crate) fn new(spans: &'t [SpanFacts], trace: &TraceCalls) -> Self {
        let mut children = vec![Vec::new(); spans.len()];
        let mut streams = vec![None; spans.len()];
        for &index in &trace.order {
            if let Some((parent, child)) = waiting_span(spans, &trace.parents, index) {
                children[parent].push(child);
            }
        }
        // The other spans within a client span, such as the lookup of a name, are part of the overhead.
        for call in &trace.calls {
            if let (Some(client), Some(index)) = (call.client, call.server) {
                children[client] = vec![Child {
                    index,
                    start: None,
                    is_late: false,
                }];
                streams[client] =
                    is_streamed(&spans[index], &spans[client]).then_some(spans[index].duration_ns);
            }
        }
        Self {
            spans,
            children,
            streams,
        }
    }

    /// Leaves out the spans of which it is known that nobody waits for them.
    pub(crate) fn leave_out(&mut self, is_unawaited: impl Fn(usize) -> bool) {
        for children in &mut self.children {
            children.retain(|child| !is_unawaited(child.index));
        }
    }

    /// Appends the steps of the request that begins with a span. `describe` gives the label and the role of a span.
    /// Returns the span of each step.
    pub(crate) fn append(
        &mut self,
        root: usize,
        all: &mut Vec<Step>,
        mut describe: impl FnMut(usize) -> (u32, Role),
    ) -> Vec<usize> {
        let mut indexes = vec![root];
        let mut steps = vec![Step {
            duration: self.duration(root),
            ..Step::default()
        }];
        let mut position = 0;
        while let Some(&index) = indexes.get(position) {
            let begin = steps.len() as u32;
            for (child, step) in self.lay_out(index, steps[position].duration) {
                indexes.push(child);
                steps.push(step);
            }
            steps[position].children = begin..steps.len() as u32;
            position += 1;
        }
        for (position, index) in indexes.iter().enumerate().rev() {
            let (label, role) = describe(*index);
            let has_call = steps[steps[position].children()]
                .iter()
                .any(|child| child.role != Role::Work);
            steps[position].label = label;
            steps[position].role = if has_call && role == Role::Work { Role::Call } else { role };
        }
        all.append(&mut steps);
        indexes
    }

    fn duration(&self, index: usize) -> u64 {
        self.spans[index].duration_ns.min(TIME_NS_MAX)
    }

    /// Returns the children of a span that lasts for `length`, in the order of their starts.
    fn lay_out(&mut self, parent: usize, length: u64) -> Vec<(usize, Step)> {
        let mut children = std::mem::take(&mut self.children[parent]);
        children.sort_unstable_by_key(|child| {
            (
                child.start.is_none(),
                child.start,
                self.duration(child.index),
                child.index,
            )
        });
        let sum = children
            .iter()
            .fold(0u64, |sum, child| sum.saturating_add(self.duration(child.index)));
        let mut end: u64 = 0;
        let mut placed = Vec::with_capacity(children.len());
        for Child {
            index,
            start,
            is_late,
        } in children
        {
            let is_rounded = has_coarse_start(&self.spans[index]) && has_coarse_start(&self.spans[parent]);
            // A callee can go on after its caller has stopped waiting.
            let duration = self.duration(index).min(start.map_or(length, |_| u64::MAX));
            let start = match start {
                // JavaScript's SDK rounds starts down to milliseconds, so that serial spans seem to overlap.
                Some(start) if is_rounded && start < end && end - start < COARSE_NS => end,
                Some(start) => start,
                None if sum <= length => end,
                None => 0,
            };
            let start = start.min(TIME_NS_MAX);
            let is_late = is_late || (length < self.duration(parent) && start + duration > length);
            end = end.max(start + duration);
            placed.push((
                index,
                Step {
                    start,
                    duration,
                    is_late,
                    ..Step::default()
                },
            ));
        }
        placed.sort_by_key(|(_, step)| step.start);
        // A caller that does nothing else until a streamed answer has ended reads all of it.
        let mut next = length;
        for (index, step) in placed.iter_mut().rev() {
            let stream = self.streams[*index].filter(|stream| step.start.saturating_add(*stream) <= next);
            step.duration = stream.unwrap_or(step.duration);
            next = step.start;
        }
        placed
    }
}

/// Returns the span that may wait for a span.
fn waiting_span(spans: &[SpanFacts], parents: &[Option<usize>], index: usize) -> Option<(usize, Child)> {
    let span = &spans[index];
    let direct = parents[index].filter(|_| span.kind != SpanKind::Consumer)?;
    let is_own_call =
        span.kind == SpanKind::Client && spans[direct].kind != SpanKind::Client && !span.is_foreign;
    if span.is_entered_from(&spans[direct]) && !is_own_call {
        let is_awaited = spans[direct].kind != SpanKind::Producer && !is_streamed(span, &spans[direct]);
        return is_awaited.then_some((
            direct,
            Child {
                index,
                start: None,
                is_late: false,
            },
        ));
    }
    let below = |parent: usize, is_late| {
        let start = span.start_unix_ns.saturating_sub(spans[parent].start_unix_ns);
        (
            parent,
            Child {
                index,
                start: Some(start),
                is_late,
            },
        )
    };
    // The span of an asynchronous function can end before its work, for which its caller then waits.
    let in_process = |&at: &usize| {
        parents[at]
            .filter(|next| spans[at].kind != SpanKind::Consumer && !spans[at].is_entered_from(&spans[*next]))
    };
    let mut ancestors = std::iter::successors(Some(direct), in_process).take(ANCESTORS_MAX);
    let waiting = ancestors.find(|above| ends_within(span, &spans[*above]));
    Some(below(waiting.unwrap_or(direct), waiting.is_none()))
}

fn ends_within(span: &SpanFacts, above: &SpanFacts) -> bool {
    let start = span.start_unix_ns.saturating_sub(above.start_unix_ns);
    let rounding = if has_coarse_start(span) && has_coarse_start(above) {
        COARSE_NS - 1
    } else {
        0
    };
    let latest = above
        .duration_ns
        .saturating_add(above.duration_ns / 100 + LATE_NS.max(rounding));
    start.saturating_add(span.duration_ns) <= latest
}

/// Returns true if a callee went on after its caller's span. The span of any callee can end a moment after its answer.
pub(crate) fn is_streamed(callee: &SpanFacts, caller: &SpanFacts) -> bool {
    callee.duration_ns
        > caller
            .duration_ns
            .saturating_add(caller.duration_ns / 10 + LATE_NS)
}

fn has_coarse_start(span: &SpanFacts) -> bool {
    span.start_unix_ns.is_multiple_of(COARSE_NS)
}
