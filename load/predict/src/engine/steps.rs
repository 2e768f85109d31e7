//! `Step`: the spans of a request as a tree in time. `order` links the steps, and `replay` runs them again.
//!
//! Starts are compared only within one process. A callee is somewhere within its client span, which is all that
//! matters. Callees without a client span ran one after another if their durations allow it, and otherwise at once.
//! Nobody waits for a consumer.

use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroU32;
use std::ops::Range;

use cleave_protocol::SpanKind;
use cleave_spans::service_calls::{COARSE_NS, SpanFacts, TraceCalls};

use crate::assumptions::TOLERANCE;

/// Maximum number of ancestors that are looked at. It keeps the time linear in deep trees.
pub(crate) const ANCESTORS_MAX: usize = 32;
/// Maximum time that a replay represents, about three days. It keeps sums from overflowing.
const TIME_NS_MAX: u64 = 1 << 48;

/// The position of a step in its request. Parents come before their children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StepId(NonZeroU32);

impl StepId {
    pub(crate) fn new(index: usize) -> Self {
        Self(NonZeroU32::MIN.saturating_add(index as u32))
    }

    pub(crate) fn index(self) -> usize {
        self.0.get() as usize - 1
    }
}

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

/// How the response waits for a step. A step has at least the value of its parent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    /// It is on the critical path.
    #[default]
    Critical,
    /// It is awaited, but something beside it took longer.
    Parallel,
    /// It ended in time, but too many others of its kind did not.
    Unordered,
    /// It ended after its parent.
    Background,
}

/// One span of a request. Times are in ns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Step {
    /// Start after the start of its parent.
    pub start: u64,
    pub duration: u64,
    pub parent: Option<StepId>,
    /// Indexes of its children, by start.
    children: Range<u32>,
    /// Equal for the steps of all requests that do the same.
    pub label: u32,
    pub role: Role,
    /// True if it ended after its parent.
    pub is_late: bool,
    /// If a sibling has spawned it and it outlived that one: the step within that sibling which ended last before it.
    pub spawned_after: Option<StepId>,
    pub links: Links,
}

/// What `order` has learned about a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Links {
    /// The step whose end starts it.
    pub predecessor: Option<StepId>,
    /// The sibling that is awaited together with it, and ended later.
    pub joins: Option<StepId>,
    /// True if it has always ended before that sibling. No trace shows whether anybody waits for it.
    pub may_be_unawaited: bool,
    /// The child whose end lets it finish.
    pub last_child: Option<StepId>,
    pub wait: Wait,
}

impl Step {
    pub(crate) fn end(&self) -> u64 {
        self.start + self.duration
    }

    /// Returns the earliest time at which its work may have ended. A tracer can end a span after the next has begun.
    pub(crate) fn earliest_end(&self) -> u64 {
        self.end() - lateness_max(self.duration).min(COARSE_NS)
    }

    pub(crate) fn children(&self) -> Range<usize> {
        self.children.start as usize..self.children.end as usize
    }
}

/// Returns a step and those above it, as far as they are below `top`.
pub(crate) fn path_below(steps: &[Step], from: StepId, top: Option<StepId>) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(from), |at| steps[at.index()].parent)
        .take_while(move |at| Some(*at) != top)
        .map(StepId::index)
}

/// Returns the start of each step after the start of the request.
pub(crate) fn offsets(steps: &[Step]) -> Vec<u64> {
    let mut offsets: Vec<u64> = Vec::with_capacity(steps.len());
    for step in steps {
        let parent = step.parent.map_or(0, |parent| offsets[parent.index()]);
        offsets.push((parent + step.start).min(TIME_NS_MAX));
    }
    offsets
}

/// A span below the one that may wait for it.
#[derive(Debug, Clone, Copy)]
struct Child {
    span: usize,
    /// Known if both are from one process.
    start: Option<u64>,
    is_late: bool,
}

/// Turns the spans of one trace into steps.
#[derive(Debug)]
pub(crate) struct StepBuilder<'t> {
    spans: &'t [SpanFacts],
    parents: &'t [Option<usize>],
    children: Vec<Vec<Child>>,
    /// For a client span that ends with the head of a streamed response, the duration of its server span.
    streams: Vec<Option<u64>>,
}

impl<'t> StepBuilder<'t> {
    pub(crate) fn new(spans: &'t [SpanFacts], trace: &'t TraceCalls) -> Self {
        let mut children = vec![Vec::new(); spans.len()];
        for &index in &trace.order {
            if let Some((parent, child)) = waiting_span(spans, &trace.parents, index) {
                children[parent].push(child);
            }
        }

        // The other spans within a client span, such as the lookup of a name, are part of the overhead.
        let mut streams = vec![None; spans.len()];
        for call in &trace.calls {
            if let (Some(client), Some(span)) = (call.client, call.server) {
                children[client] = vec![Child {
                    span,
                    start: None,
                    is_late: false,
                }];
                streams[client] =
                    is_streamed(&spans[span], &spans[client]).then_some(spans[span].duration_ns);
            }
        }
        Self {
            spans,
            parents: &trace.parents,
            children,
            streams,
        }
    }

    /// Leaves out the spans of which it is known that nobody waits for them.
    pub(crate) fn leave_out(&mut self, is_unawaited: impl Fn(usize) -> bool) {
        for children in &mut self.children {
            children.retain(|child| !is_unawaited(child.span));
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
        let mut spans = vec![root];
        let mut steps = vec![Step {
            duration: self.duration(root),
            ..Step::default()
        }];
        let mut position = 0;
        while let Some(&span) = spans.get(position) {
            let begin = steps.len() as u32;
            for (child, step) in self.lay_out(span, steps[position].duration) {
                spans.push(child);
                steps.push(Step {
                    parent: Some(StepId::new(position)),
                    ..step
                });
            }
            steps[position].children = begin..steps.len() as u32;
            position += 1;
        }

        for (position, span) in spans.iter().enumerate().rev() {
            let (label, role) = describe(*span);
            let has_call = steps[steps[position].children()]
                .iter()
                .any(|child| child.role != Role::Work);
            steps[position].label = label;
            steps[position].role = if has_call && role == Role::Work { Role::Call } else { role };
        }

        self.find_spawns(&spans, &mut steps);
        all.append(&mut steps);
        spans
    }

    /// Sets `spawned_after` in the steps that have moved up from the span of their parent.
    fn find_spawns(&self, spans: &[usize], steps: &mut [Step]) {
        let has_moved =
            |at: &usize| steps[*at].parent.map(|parent| spans[parent.index()]) != self.parents[spans[*at]];
        let moved = Vec::from_iter((1..steps.len()).filter(has_moved));
        if moved.is_empty() {
            return;
        }

        let ids: HashMap<usize, StepId> = spans.iter().copied().zip((0..).map(StepId::new)).collect();
        let offsets = offsets(steps);
        for at in moved {
            let Some(spawner) = self.parents[spans[at]].and_then(|span| ids.get(&span)) else {
                continue;
            };
            let path = Vec::from_iter(path_below(steps, *spawner, steps[at].parent).take(ANCESTORS_MAX));
            let is_running_sibling = |top: &usize| {
                steps[*top].parent == steps[at].parent && *top < at && steps[*top].end() > steps[at].start
            };
            let ended_before = |above: &usize| {
                let children = steps[*above].children();
                let begun = offsets[children.clone()].partition_point(|start| *start < offsets[at]);
                let last = children.start + begun.checked_sub(1)?;
                (offsets[last] + steps[last].duration <= offsets[at]).then(|| StepId::new(last))
            };
            if path.last().is_some_and(is_running_sibling) {
                steps[at].spawned_after = path.iter().find_map(ended_before);
            }
        }
    }

    fn duration(&self, span: usize) -> u64 {
        self.spans[span].duration_ns.min(TIME_NS_MAX)
    }

    /// Returns the children of a span that lasts for `length`, in the order of their starts.
    fn lay_out(&mut self, parent: usize, length: u64) -> Vec<(usize, Step)> {
        let mut children = std::mem::take(&mut self.children[parent]);
        children.sort_unstable_by_key(|child| {
            (
                child.start.is_none(),
                child.start,
                self.duration(child.span),
                child.span,
            )
        });
        let sum = children
            .iter()
            .fold(0u64, |sum, child| sum.saturating_add(self.duration(child.span)));

        let mut ends = BTreeSet::new();
        let mut placed = Vec::with_capacity(children.len());
        for child in children {
            let is_rounded =
                has_rounded_start(&self.spans[child.span]) && has_rounded_start(&self.spans[parent]);
            let start = match child.start {
                // JavaScript's SDK rounds starts down to milliseconds. What ends within that one has come before.
                Some(start) if is_rounded => *ends
                    .range(start..start.saturating_add(COARSE_NS))
                    .next_back()
                    .unwrap_or(&start),
                Some(start) => start,
                None if sum <= length => *ends.last().unwrap_or(&0),
                None => 0,
            };
            let start = start.min(TIME_NS_MAX);
            // A callee can go on after its caller has stopped waiting.
            let duration = self
                .duration(child.span)
                .min(child.start.map_or(length, |_| u64::MAX));
            let is_late = child.is_late || (length < self.duration(parent) && start + duration > length);

            ends.insert(start + duration);
            placed.push((
                child.span,
                Step {
                    start,
                    duration,
                    is_late,
                    ..Step::default()
                },
            ));
        }
        placed.sort_by_key(|(_, step)| step.start);

        // A caller that does nothing else until a streamed response has ended reads all of it.
        let mut next = length;
        for (span, step) in placed.iter_mut().rev() {
            let stream = self.streams[*span].filter(|stream| step.start.saturating_add(*stream) <= next);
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
        span.kind == SpanKind::Client && spans[direct].kind != SpanKind::Client && !span.is_external;
    if span.is_entered_from(&spans[direct]) && !is_own_call {
        let is_awaited = spans[direct].kind != SpanKind::Producer && !is_streamed(span, &spans[direct]);
        let child = Child {
            span: index,
            start: None,
            is_late: false,
        };
        return is_awaited.then_some((direct, child));
    }

    // The span of an asynchronous function can end before its work, for which its caller then waits.
    let in_process = |&at: &usize| {
        parents[at]
            .filter(|next| spans[at].kind != SpanKind::Consumer && !spans[at].is_entered_from(&spans[*next]))
    };
    let mut ancestors = std::iter::successors(Some(direct), in_process).take(ANCESTORS_MAX);
    let waiting = ancestors.find(|above| ends_within(span, &spans[*above]));

    let parent = waiting.unwrap_or(direct);
    let child = Child {
        span: index,
        start: Some(span.start_unix_ns.saturating_sub(spans[parent].start_unix_ns)),
        is_late: waiting.is_none(),
    };
    Some((parent, child))
}

fn ends_within(span: &SpanFacts, above: &SpanFacts) -> bool {
    let start = span.start_unix_ns.saturating_sub(above.start_unix_ns);
    let slack = if has_rounded_start(span) && has_rounded_start(above) {
        COARSE_NS - 1
    } else {
        lateness_max(span.duration_ns).min(COARSE_NS)
    };
    start.saturating_add(span.duration_ns) <= above.duration_ns.saturating_add(slack)
}

/// Returns true if a callee went on after its caller's span.
pub(crate) fn is_streamed(callee: &SpanFacts, caller: &SpanFacts) -> bool {
    callee.duration_ns - lateness_max(callee.duration_ns) > caller.duration_ns
}

/// Returns the time by which a span of this duration may end after its work.
fn lateness_max(duration_ns: u64) -> u64 {
    (duration_ns as f64 * TOLERANCE) as u64
}

fn has_rounded_start(span: &SpanFacts) -> bool {
    span.start_unix_ns.is_multiple_of(COARSE_NS)
}
