//! A stored request of handlers: its steps, and its calls with their stages.
//!
//! A trace can have several requests, and spans of their callers, if these sent a `traceparent`. Only the spans below a
//! request belong to it.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use cleave_call::telemetry::fields;
use cleave_load_analysis::loops::Repeated;
use cleave_protocol::api::traces::{SpanRow, TraceDetail};
use cleave_protocol::span::Stages;
use cleave_protocol::{EdgeName, HandlerName, NodeName, Span, SpanKind, SpanStatus, TraceId, Transport};
use cleave_spans::service_calls::{Names, SpanFacts, TraceCalls};

use super::places::Places;
use crate::engine::order::Order;
use crate::engine::replay::Replay;
use crate::engine::steps::{Role, Step, StepBuilder, StepId, Wait};

/// Attribute with the edge of a call.
const EDGE: &str = "cleave.edge";

/// A request with all its spans.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub trace: TraceId,
    /// Method and path.
    pub name: String,
    /// Start since the Unix epoch.
    pub start_unix_ns: u64,
    /// Work of the consumers of its messages, for which it does not wait.
    pub messages: Vec<Self>,
    steps: Vec<Step>,
    /// In the order of their spans.
    calls: Vec<Call>,
    repeats: Vec<Repeat>,
}

/// A call or a statement that its caller has made before, since it was entered.
#[derive(Debug, Clone, PartialEq)]
struct Repeat {
    /// The caller, and the called handler or database.
    ends: [HandlerName; 2],
    /// The name that the database has in the findings of a prediction, such as `sqlite/shop`.
    database: Option<String>,
    step: StepId,
    /// True if it would be a part of the first one.
    is_batched: bool,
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
    /// Time on the way to the callee and back, without copying arguments and results. It includes an emulated delay.
    pub round_trip_ns: u64,
    /// Time that it adds to the work of its callee.
    pub overhead_ns: u64,
    /// Its step, unless a consumer makes it.
    step: Option<StepId>,
}

/// The durations in one replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replayed {
    pub request_ns: u64,
    pub calls_ns: Vec<u64>,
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
    /// An injected fault affected one of its calls.
    Fault,
    /// It is from a load test whose times are not reliable.
    SpoiledRun,
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotARequest => "not HTTP requests",
            Self::Failed => "failed",
            Self::Incomplete => "incomplete",
            Self::ColdStart => "waited for a new instance or connection",
            Self::Fault => "had an injected fault",
            Self::SpoiledRun => "from a spoiled load test",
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
            // A fault comes first, because it also causes failures, missing spans and new instances.
            if has(|span| span.text_attribute(fields::FAULT).is_some()) {
                Err(Unusable::Fault)
            } else if has(|span| matches!(span.status, SpanStatus::Failed { .. })) {
                Err(Unusable::Failed)
            } else if is_incomplete || lacks_callee(rows) || has(Span::is_unsampled) {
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
    pub fn from_tree(rows: &[SpanRow]) -> Option<Self> {
        let root = rows.first()?;
        let mut names = Names::default();
        let spans = Vec::from_iter(rows.iter().map(|row| SpanFacts::new(&row.span, &mut names)));
        let trace = TraceCalls::find(&spans);
        let mut calls = Vec::from_iter(
            rows.iter()
                .map(|row| call(&row.span, row.offset_ns.saturating_sub(root.offset_ns))),
        );
        for (row, parent) in rows
            .iter()
            .zip(&trace.parents)
            .filter(|(row, _)| row.span.kind == SpanKind::Server)
        {
            if let Some(call) = parent.and_then(|parent| calls[parent].as_mut()) {
                call.nodes[1] = row.span.node.clone();
            }
        }
        let mut steps = Vec::new();
        let indexes =
            StepBuilder::new(&spans, &trace).append(0, &mut steps, |index| describe(&rows[index].span));
        let mut made = BTreeSet::new();
        let mut repeats = Vec::new();
        for (position, index) in indexes.into_iter().enumerate() {
            let (span, step) = (&rows[index].span, StepId::new(position));
            calls[index].iter_mut().for_each(|call| call.step = Some(step));

            let what = Repeated::of_span(span);
            if let Some(callee) = &span.peer
                && (what.is_some() || calls[index].is_some())
                && !made.insert((span.parent_id, callee, &span.name, what))
            {
                let party = spans[index].target.filter(|_| callee.as_database().is_some());
                repeats.push(Repeat {
                    ends: [span.handler.clone(), callee.clone()],
                    database: party.map(|party| names.text(party.name).to_owned()),
                    step,
                    is_batched: false,
                });
            }
        }

        let mut request = Self {
            trace: root.span.trace_id,
            name: root.span.name.to_string(),
            start_unix_ns: root.span.start_unix_ns,
            messages: Vec::new(),
            steps,
            calls: calls.into_iter().flatten().collect(),
            repeats,
        };
        Self::learn_order(std::slice::from_mut(&mut request));
        Some(request)
    }

    /// Links the steps of requests by the order that all of them show.
    pub fn learn_order(requests: &mut [Self]) {
        let mut order = Order::default();
        requests.iter().for_each(|request| order.learn(&request.steps));
        requests
            .iter_mut()
            .for_each(|request| order.link(&mut request.steps));
    }

    /// Returns the recorded duration in ns.
    pub fn duration_ns(&self) -> u64 {
        self.steps.first().map_or(0, |root| root.duration)
    }

    /// Returns the calls between handlers.
    pub fn calls(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter()
    }

    /// Returns its calls, and those of the consumers of its messages.
    pub fn calls_with_messages(&self) -> impl Iterator<Item = &Call> {
        self.calls().chain(self.messages.iter().flat_map(Self::calls))
    }

    pub(crate) fn wait_for(&self, call: &Call) -> Wait {
        call.step
            .map_or(Wait::Background, |step| self.steps[step.index()].links.wait)
    }

    /// Returns the caller and the callee of each repeated call and statement, also in the consumers of its messages.
    pub fn repeated_edges(&self) -> impl Iterator<Item = [&str; 2]> {
        let parts = self.messages.iter().chain([self]);
        parts.flat_map(|part| &part.repeats).map(Repeat::edge)
    }

    /// Lets the repeated calls and statements of an edge become a part of the first one. Returns false if there are none.
    pub fn batch(&mut self, edge: [&str; 2]) -> bool {
        let mut is_found = false;
        for repeat in self.repeats.iter_mut().filter(|repeat| repeat.is_on(edge)) {
            repeat.is_batched = true;
            is_found = true;
        }
        for message in &mut self.messages {
            is_found |= message.batch(edge);
        }
        is_found
    }

    pub fn is_batched(&self, call: &Call) -> bool {
        let mut batched = self.repeats.iter().filter(|repeat| repeat.is_batched);
        batched.any(|repeat| Some(repeat.step) == call.step)
    }

    /// Returns the steps of the statements that a batch saves.
    pub(crate) fn batched_statements(&self) -> impl Iterator<Item = (StepId, &Step)> {
        let batched = self
            .repeats
            .iter()
            .filter(|repeat| repeat.is_batched && repeat.is_statement());
        batched.map(|repeat| (repeat.step, &self.steps[repeat.step.index()]))
    }

    /// Makes it a request of another placement, in which each call takes so many ns longer.
    pub fn move_to(&mut self, places: &Places, extra: &[f64]) {
        let (replay, replayed) = self.run(1.0, extra);
        replay.record(&mut self.steps);

        for ((call, extra), duration_ns) in self.calls.iter_mut().zip(extra).zip(replayed.calls_ns) {
            let route = places.route(call);
            call.nodes = places.nodes_of(call);
            call.is_remote = route.is_remote();
            if call.transport != Transport::Queue {
                call.transport = route.transport;
            }
            call.duration_ns = duration_ns;
            call.round_trip_ns = call.round_trip_ns.saturating_add_signed(*extra as i64);
            call.overhead_ns = call.overhead_ns.saturating_add_signed(*extra as i64);
        }
    }

    /// Returns the durations without the round trips of the remote calls that `is_local` selects.
    pub fn without_round_trips(&self, is_local: impl Fn(&Call) -> bool) -> Replayed {
        let extra = |call: &Call| {
            if call.is_remote && is_local(call) {
                -(call.round_trip_ns as f64)
            } else {
                0.0
            }
        };
        let extras: Vec<f64> = self.calls().map(extra).collect();
        self.replay(1.0, &extras)
    }

    /// `slowdown` multiplies all recorded times. `extra` has the
    /// additional ns of each call, which can be negative.
    pub fn replay(&self, slowdown: f64, extra: &[f64]) -> Replayed {
        self.run(slowdown, extra).1
    }

    fn run(&self, slowdown: f64, extra: &[f64]) -> (Replay, Replayed) {
        let mut replay = Replay::default();
        replay.begin(&self.steps);
        for (id, statement) in self.batched_statements() {
            replay.lengthen(id, -(statement.duration as f64));
        }
        for (call, extra) in self.calls().zip(extra) {
            call.step
                .into_iter()
                .for_each(|step| replay.lengthen(step, *extra));
        }
        let duration = replay.run(&self.steps, slowdown);
        let call = |call: &Call| call.step.map_or(call.duration_ns, |step| replay.duration(step));
        let replayed = Replayed {
            request_ns: duration,
            calls_ns: self.calls().map(call).collect(),
        };
        (replay, replayed)
    }
}

impl Repeat {
    fn edge(&self) -> [&str; 2] {
        self.ends.each_ref().map(HandlerName::as_str)
    }

    fn is_on(&self, [caller, callee]: [&str; 2]) -> bool {
        let [own_caller, own_callee] = self.edge();
        caller == own_caller && (callee == own_callee || Some(callee) == self.database.as_deref())
    }

    fn is_statement(&self) -> bool {
        self.ends[1].as_database().is_some()
    }
}

/// Returns the label and the role of a span.
fn describe(span: &Span) -> (u32, Role) {
    let mut hasher = DefaultHasher::new();
    (&span.handler, &span.name).hash(&mut hasher);
    let role = match span.kind {
        _ if span.is_external_call() => Role::External,
        SpanKind::Internal => Role::Work,
        _ => Role::Call,
    };
    (hasher.finish() as u32, role)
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
        overhead_ns: stages.overhead(),
        step: None,
    })
}

#[cfg(test)]
pub(super) mod tests;
