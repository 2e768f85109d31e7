//! A stored request as a tree of its spans, and its duration in another placement.
//!
//! A replay keeps the order of the work: what began after a call ended still begins after it, with the same gap. Calls
//! that ran at the same time still do, so only the longest of them counts. A call to a database or a server keeps its time.
//!
//! A trace can have several requests, and spans of their callers, if these sent a `traceparent`. Only the spans below a
//! request belong to it.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt;
use std::ops::Range;

use protocol::api::traces::{SpanRow, TraceDetail};
use protocol::span::Stages;
use protocol::{EdgeName, HandlerName, NodeName, Span, SpanId, SpanKind, SpanStatus, Transport};

/// Attribute with the edge of a call.
const EDGE: &str = "cleave.edge";

/// A request with all its spans, parents before their children.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    /// Method and path.
    pub name: String,
    /// Start since the Unix epoch.
    pub start_unix_ns: u64,
    /// Work of the consumers of its messages, for which it does not wait.
    pub messages: Vec<Self>,
    steps: Vec<ReplayStep>,
}

/// One span of a request. All times are in ns.
#[derive(Debug, Clone, PartialEq)]
struct ReplayStep {
    /// Start after the start of the request.
    start: u64,
    duration: u64,
    /// Indexes of its children, by start.
    children: Vec<usize>,
    call: Option<Call>,
    /// True for the work of a database or a server, which no placement changes.
    is_external: bool,
}

/// A call between two handlers. All times are in ns.
#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    pub edge: EdgeName,
    pub callee: HandlerName,
    /// Nodes of caller and callee.
    pub nodes: [NodeName; 2],
    pub transport: Transport,
    /// True if caller and callee ran in different processes.
    pub is_remote: bool,
    /// Start after the start of the request.
    pub start_ns: u64,
    pub duration_ns: u64,
    /// Time on the way to the callee and back, without copying arguments and results.
    pub round_trip_ns: u64,
}

/// Durations of a replayed request, in ns.
#[derive(Debug, Clone, PartialEq)]
pub struct Replay {
    pub duration: f64,
    /// Duration of each call, in the order of [`Request::calls`].
    pub calls: Vec<f64>,
}

/// Reason why a trace is not used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unusable {
    /// It is not an HTTP request.
    NotARequest,
    /// It or one of its calls failed.
    Failed,
    /// Some of its spans are not stored.
    Incomplete,
    /// It waited for a new instance or connection, as only the first calls after a start do.
    ColdStart,
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotARequest => "not HTTP requests",
            Self::Failed => "failed",
            Self::Incomplete => "incomplete",
            Self::ColdStart => "waited for a new instance or connection",
        })
    }
}

impl Request {
    /// Reads the HTTP requests of a stored trace.
    pub fn all_of(trace: &TraceDetail) -> Vec<Result<Self, Unusable>> {
        let mut trees = Vec::new();
        let mut outside = Vec::new();
        let mut rest = trace.spans.as_slice();
        while let Some((first, others)) = rest.split_first() {
            if first.span.is_request() {
                let below = others.iter().take_while(|row| row.depth > first.depth).count();
                trees.push(&rest[..=below]);
                rest = &others[below..];
            } else {
                outside.push(&first.span);
                rest = others;
            }
        }
        if trees.is_empty() {
            return vec![Err(Unusable::NotARequest)];
        }
        // Spans of other systems have no stages. What they lack does not matter.
        let is_incomplete = trace.truncated > 0
            || (outside.is_empty() && trace.summary.missing > 0)
            || outside.iter().any(|span| span.stages.is_some());
        let read = |rows: &[SpanRow]| {
            let has = |is: fn(&Span) -> bool| rows.iter().any(|row| is(&row.span));
            if has(|span| matches!(span.status, SpanStatus::Failed { .. })) {
                Err(Unusable::Failed)
            } else if is_incomplete || lacks_callee(rows) {
                Err(Unusable::Incomplete)
            } else if has(|span| span.cold == Some(true) || span.connect_ns() > 0) {
                Err(Unusable::ColdStart)
            } else {
                Self::from_tree(rows).ok_or(Unusable::NotARequest)
            }
        };
        trees.into_iter().map(read).collect()
    }

    /// Reads a span and those below it, in tree order. Returns `None` if there is no span.
    pub fn from_tree(spans: &[SpanRow]) -> Option<Self> {
        let root = spans.first()?;
        let step = |row| ReplayStep::new(row, root.offset_ns);
        let mut steps: Vec<ReplayStep> = spans.iter().map(step).collect();
        let rows = spans.iter().enumerate();
        let index: HashMap<SpanId, usize> = rows.map(|(index, row)| (row.span.span_id, index)).collect();
        for (child, row) in spans.iter().enumerate() {
            let parent = row.span.parent_id.and_then(|parent| index.get(&parent).copied());
            // A parent is before its children. Anything else would be a cycle.
            if let Some(parent) = parent.filter(|parent| *parent < child) {
                steps[parent].children.push(child);
                if let Some(call) = &mut steps[parent].call
                    && row.span.kind == SpanKind::Server
                {
                    call.nodes[1] = row.span.node.clone();
                }
            }
        }
        for parent in 0..steps.len() {
            let mut children = std::mem::take(&mut steps[parent].children);
            children.sort_by_key(|child| steps[*child].start);
            steps[parent].children = children;
        }
        Some(Self {
            name: root.span.name.to_string(),
            start_unix_ns: root.span.start_unix_ns,
            messages: Vec::new(),
            steps,
        })
    }

    /// Returns the recorded duration in ns.
    pub fn duration_ns(&self) -> u64 {
        self.steps.first().map_or(0, |root| root.duration)
    }

    /// Returns the calls between handlers.
    pub fn calls(&self) -> impl Iterator<Item = &Call> {
        self.steps.iter().filter_map(|step| step.call.as_ref())
    }

    /// Returns its calls, and those of the consumers of its messages.
    pub fn calls_with_messages(&self) -> impl Iterator<Item = &Call> {
        self.calls().chain(self.messages.iter().flat_map(Self::calls))
    }

    /// Replays the request. `slowdown` multiplies all recorded times. `extra` has the additional ns of each call, in the
    /// order of [`Request::calls`], and can be negative.
    pub fn replay(&self, slowdown: f64, extra: &[f64]) -> Replay {
        let mut extra = extra.iter().rev().copied();
        let mut durations = vec![0.0f64; self.steps.len()];
        for (index, step) in self.steps.iter().enumerate().rev() {
            durations[index] = self.replay_step(step, slowdown, &durations);
            if step.call.is_some() {
                durations[index] = (durations[index] + extra.next().unwrap_or_default()).max(0.0);
            }
        }
        let calls = self
            .steps
            .iter()
            .zip(&durations)
            .filter(|(step, _)| step.call.is_some());
        Replay {
            duration: durations.first().copied().unwrap_or_default(),
            calls: calls.map(|(_, duration)| *duration).collect(),
        }
    }

    /// Returns the duration of a step if its children have these durations.
    fn replay_step(&self, step: &ReplayStep, slowdown: f64, durations: &[f64]) -> f64 {
        if step.is_external {
            return step.duration as f64;
        }
        let mut timeline = Timeline::new(slowdown);
        for child in &step.children {
            let start = self.start_in(step, *child);
            let end = (start + self.steps[*child].duration).min(step.duration);
            timeline.run(start..end, durations[*child]);
        }
        timeline.advance(step.duration)
    }

    /// Returns the recorded start of a child, relative to its parent.
    fn start_in(&self, parent: &ReplayStep, child: usize) -> u64 {
        let start = self.steps[child].start.saturating_sub(parent.start);
        start.min(parent.duration)
    }
}

/// Maps the recorded times within a step to the times of its replay.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    slowdown: f64,
    /// Running children by their recorded end, with their new end.
    running: BinaryHeap<Reverse<(u64, u64)>>,
    /// Recorded end of the last child that ended.
    ended: u64,
    /// New time at which the step continued after it.
    continued: f64,
}

impl Timeline {
    /// `slowdown` multiplies the times between children.
    pub(super) fn new(slowdown: f64) -> Self {
        Self {
            slowdown,
            ..Self::default()
        }
    }

    /// Starts a child that ran at these times, and now has another duration. Starts must not decrease.
    pub(super) fn run(&mut self, recorded: Range<u64>, duration: f64) {
        let new_end = self.advance(recorded.start) + duration;
        self.running.push(Reverse((recorded.end, new_end as u64)));
    }

    /// Returns the new time for a recorded one. Recorded times must not decrease.
    pub(super) fn advance(&mut self, at: u64) -> f64 {
        while let Some(Reverse((end, new_end))) = self.running.peek().copied()
            && end <= at
        {
            self.running.pop();
            self.ended = end;
            self.continued = self.continued.max(new_end as f64);
        }
        self.continued + (at - self.ended) as f64 * self.slowdown
    }
}

impl ReplayStep {
    /// `root_ns` is the offset of the request in its trace.
    fn new(row: &SpanRow, root_ns: u64) -> Self {
        let start = row.offset_ns.saturating_sub(root_ns);
        Self {
            start,
            duration: row.span.duration_ns,
            children: Vec::new(),
            call: call(&row.span, start),
            is_external: row.span.is_external(),
        }
    }
}

/// Returns true if the span of a callee has not arrived. In tree order, it would follow its call.
fn lacks_callee(rows: &[SpanRow]) -> bool {
    rows.iter().enumerate().any(|(index, row)| {
        let is_answered = matches!(row.span.stages, Some(Stages::Caller(_)))
            && row.span.transport != Some(Transport::Queue);
        is_answered && rows.get(index + 1).is_none_or(|next| next.depth <= row.depth)
    })
}

/// Returns the call of a client span that has stages.
fn call(span: &Span, start_ns: u64) -> Option<Call> {
    let Some(Stages::Caller(stages)) = &span.stages else {
        return None;
    };
    if matches!(span.status, SpanStatus::Failed { .. }) {
        return None;
    }
    let transport = span.transport?;
    Some(Call {
        edge: span.text_attribute(EDGE)?.parse().ok()?,
        callee: span.peer.clone()?,
        // The callee's span shows if it ran on another node.
        nodes: [span.node.clone(), span.node.clone()],
        transport,
        // Queues are at home.
        is_remote: match transport {
            Transport::Queue => span.node != NodeName::home(),
            transport => transport.is_between_nodes(),
        },
        start_ns,
        duration_ns: span.duration_ns,
        round_trip_ns: stages.send + stages.travel,
    })
}

#[cfg(test)]
pub(super) mod tests;
