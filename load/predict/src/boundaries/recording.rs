//! `Recording`: the requests, calls and boundaries in a set of spans, and what they lack.
//!
//! A request begins with a root, or with a span whose untraced caller sent a `traceparent`. Traces with other missing
//! parents are left out, unless too few others remain. Edges count the calls of all traces.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use cleave_traces::service_calls::{
    COARSE_NS, Lack, Name, Names, PartyKind, ServiceCall, SpanFacts, TraceCalls,
};
use protocol::SpanKind;
use protocol::api::predictions::{LatencyQuantiles, PricedEdge, PricedEdgeKind, TraceGapKind};

use super::findings::Findings;
use super::modules::Modules;
use super::span_set::{Record, SpanSet};
use super::steps::{Step, Steps};
use super::{REQUESTS_MIN, quantiles};

/// Caller and callee of an edge. A span without a module has the name of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Ends {
    pub kind: PricedEdgeKind,
    pub caller: Name,
    pub callee: Name,
}

/// The calls of an edge that are known to leave their process, or to stay in it, or of which that is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Boundary {
    pub ends: Ends,
    pub is_remote: Option<bool>,
}

/// A call for which a request waits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Crossing {
    /// Position of its step in the request.
    pub step: u32,
    /// Index in [`Recording::boundaries`].
    pub boundary: u32,
    pub overhead_ns: Option<u64>,
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub service: Name,
    pub label: Name,
    pub duration_ns: u64,
    /// Hash of its trace and position, for drawing costs.
    pub key: u64,
    pub steps: Range<usize>,
    pub crossings: Range<usize>,
    /// If its trace has missing parents: the number of its spans that lack nothing else.
    incomplete_spans: Option<u64>,
}

/// The times of the calls of an edge, in ns.
#[derive(Debug, Default)]
pub(super) struct Edge {
    pub calls: u64,
    clients: Vec<u64>,
    servers: Vec<u64>,
    overheads: Vec<u64>,
    /// Number of overheads from a coarse clock.
    coarse: usize,
    /// `None` if no overhead is known, or if the clock is too coarse for it.
    pub overhead: Option<LatencyQuantiles>,
}

#[derive(Debug, Default)]
pub(super) struct Recording {
    pub names: Names,
    pub requests: Vec<Request>,
    pub steps: Vec<Step>,
    pub crossings: Vec<Crossing>,
    pub boundaries: Vec<Boundary>,
    boundary_indexes: HashMap<Boundary, u32>,
    pub edges: HashMap<Ends, Edge>,
    pub findings: Findings,
    pub services: HashSet<Name>,
    pub traces: u64,
    pub spans: u64,
    /// Number of requests, also of those that are left out.
    pub all_requests: u64,
    /// Number of unusable spans by reason.
    pub gaps: BTreeMap<TraceGapKind, u64>,
    /// Number of spans whose duration is a whole number of milliseconds.
    pub coarse_spans: u64,
    /// Number of callees whose position in the caller's span is assumed.
    pub unplaced_calls: u64,
    /// True if requests with missing spans are used.
    pub has_incomplete: bool,
    pub is_sampled: bool,
    /// One of this number of traces was read.
    pub traces_per_read: u64,
}

/// What is known of a span besides its facts.
#[derive(Debug, Clone, Copy, Default)]
struct Mark {
    /// Its module, or that of the span above it in its process.
    module: Option<Name>,
    gap: Option<TraceGapKind>,
    /// True for the callee's side of a call.
    is_entry: bool,
    /// Boundary and overhead of the call that it makes or serves, and of its entry into a module.
    crossings: [Option<(u32, Option<u64>)>; 2],
}

impl Recording {
    pub(super) fn new(mut set: SpanSet, modules: &Modules) -> Self {
        let order =
            |Record { trace, facts, .. }: &Record| (*trace, facts.start_unix_ns, facts.id, facts.duration_ns);
        set.records.sort_unstable_by_key(order);
        let mut recording = Self {
            names: set.names,
            findings: Findings::new(set.tables),
            spans: set.records.len() as u64,
            is_sampled: set.is_sampled,
            traces_per_read: 1 << set.halvings.min(63),
            ..Self::default()
        };
        for records in set.records.chunk_by(|a, b| a.trace == b.trace) {
            recording.add_trace(records, modules);
        }
        recording.drop_incomplete();
        for edge in recording.edges.values_mut() {
            let count = edge.overheads.len();
            let overhead = quantiles(&mut edge.overheads, count);
            edge.overhead = overhead.filter(|overhead| edge.coarse * 2 <= count || overhead.p50 >= COARSE_NS);
        }
        recording
    }

    fn add_trace(&mut self, records: &[Record], modules: &Modules) {
        let spans = Vec::from_iter(records.iter().map(|record| record.facts));
        let trace = TraceCalls::find(&spans);
        let mut marks = vec![Mark::default(); spans.len()];
        self.traces += 1;
        self.add_gap(
            TraceGapKind::RepeatedSpans,
            (spans.len() - trace.order.len()) as u64,
        );
        for call in &trace.calls {
            self.add_call(call, &mut marks);
        }
        for &index in &trace.order {
            let span = &spans[index];
            self.services.insert(span.service);
            self.coarse_spans += u64::from(span.duration_ns.is_multiple_of(COARSE_NS));
            let parent = trace.parents[index].filter(|_| !marks[index].is_entry);
            let above = parent.map_or_else(Mark::default, |parent| marks[parent]);
            let mark = &mut marks[index];
            mark.gap = mark.gap.or(above.gap);
            mark.module = modules.of(&records[index]).or(above.module);
            if let Some(parent) = parent.filter(|_| mark.module != above.module) {
                let ends = Ends {
                    kind: PricedEdgeKind::Module,
                    caller: above.module.unwrap_or_else(|| modules.rest_of(span.service)),
                    callee: mark.module.unwrap_or(span.service),
                };
                self.count_call(ends).servers.push(span.duration_ns);
                mark.crossings[1] = Some((self.boundary(ends, None), None));
                self.findings.add_call(parent, ends, records[index].label);
            }
        }
        for call in trace
            .calls
            .iter()
            .filter(|call| call.caller.kind == PartyKind::Service)
        {
            let Some(first) = call.client.or(call.server) else {
                continue;
            };
            let Some(parent) = trace.parents[first] else {
                continue;
            };
            let module = marks[call.client.unwrap_or(parent)].module;
            let ends = Ends {
                caller: module.unwrap_or_else(|| modules.rest_of(call.caller.name)),
                ..ends(call)
            };
            self.findings
                .add_call(parent, ends, records[call.server.unwrap_or(first)].label);
        }
        self.findings.end_trace();
        self.add_requests(records, &spans, &trace, &marks);
    }

    fn add_call(&mut self, call: &ServiceCall, marks: &mut [Mark]) {
        let ends = ends(call);
        let edge = self.count_call(ends);
        edge.clients.extend(call.client_ns);
        edge.servers.extend(call.server_ns);
        edge.overheads.extend(call.overhead_ns);
        edge.coarse += usize::from(call.lack == Some(Lack::CoarseClock));
        if let Some(callee) = call.server.or(call.client) {
            marks[callee].is_entry = call.server.is_some();
            marks[callee].gap = call.lack.map(gap_of);
        }
        if let Some(first) = call
            .client
            .or(call.server)
            .filter(|_| ends.kind == PricedEdgeKind::Service)
        {
            self.unplaced_calls += u64::from(call.client.is_none());
            // A span that is the callee of one call and the client of the next keeps the one with an overhead.
            let crossing = (self.boundary(ends, call.is_remote), call.overhead_ns);
            if call.overhead_ns.is_some() || marks[first].crossings[0].is_none() {
                marks[first].crossings[0] = Some(crossing);
            }
        }
    }

    fn count_call(&mut self, ends: Ends) -> &mut Edge {
        let edge = self.edges.entry(ends).or_default();
        edge.calls += 1;
        edge
    }

    fn boundary(&mut self, ends: Ends, is_remote: Option<bool>) -> u32 {
        let boundary = Boundary { ends, is_remote };
        *self.boundary_indexes.entry(boundary).or_insert_with(|| {
            self.boundaries.push(boundary);
            self.boundaries.len() as u32 - 1
        })
    }

    fn add_gap(&mut self, kind: TraceGapKind, spans: u64) {
        if spans > 0 {
            *self.gaps.entry(kind).or_default() += spans;
        }
    }

    /// Adds the requests of a trace, and the gaps of all its spans.
    fn add_requests(&mut self, records: &[Record], spans: &[SpanFacts], trace: &TraceCalls, marks: &[Mark]) {
        let trees = Vec::from_iter(trace.order.chunk_by(|_, next| trace.parents[*next].is_some()));
        let tops = || trees.iter().map(|tree| tree[0]);
        // The trees with the parent of the main one are requests, and the others have lost their parents.
        let Some(main) =
            tops().min_by_key(|top| (spans[*top].parent_id != 0, Reverse(spans[*top].duration_ns)))
        else {
            return;
        };
        let is_complete = tops().all(|top| spans[top].parent_id == spans[main].parent_id);
        let mut steps = Steps::new(spans, trace);
        for tree in &trees {
            let top = tree[0];
            let root = &spans[tree[0]];
            if root.parent_id != spans[main].parent_id {
                self.add_gap(TraceGapKind::MissingParents, tree.len() as u64);
                continue;
            }
            let is_request = top == main || matches!(root.kind, SpanKind::Server | SpanKind::Consumer);
            self.all_requests += u64::from(is_request);
            if root.is_failed {
                self.add_gap(TraceGapKind::FailedRequests, tree.len() as u64);
                continue;
            }
            let is_orphan =
                |index: usize| (index == top && root.parent_id != 0).then_some(TraceGapKind::MissingParents);
            let gaps = Vec::from_iter(
                tree.iter()
                    .filter_map(|index| is_orphan(*index).or(marks[*index].gap)),
            );
            gaps.iter().for_each(|gap| self.add_gap(*gap, 1));
            if !is_request {
                continue;
            }
            let first_step = self.steps.len();
            let first_crossing = self.crossings.len();
            for (step, index) in (0..).zip(steps.append(top, &mut self.steps)) {
                let crossings = marks[index].crossings.into_iter().flatten();
                self.crossings
                    .extend(crossings.map(|(boundary, overhead_ns)| Crossing {
                        step,
                        boundary,
                        overhead_ns,
                    }));
            }
            self.requests.push(Request {
                service: root.service,
                label: records[top].label,
                duration_ns: root.duration_ns,
                key: records[top].trace ^ top as u64,
                steps: first_step..self.steps.len(),
                crossings: first_crossing..self.crossings.len(),
                incomplete_spans: (!is_complete).then(|| (tree.len() - gaps.len()) as u64),
            });
        }
    }

    fn drop_incomplete(&mut self) {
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

    /// Returns an average per request.
    pub(super) fn per_request(&self, calls: u64) -> f64 {
        calls as f64 / self.all_requests.max(1) as f64
    }

    /// Returns the edges for the report. `is_changed` tells which boundaries the request concerns.
    pub(super) fn priced_edges(&self, is_changed: impl Fn(usize) -> bool) -> Vec<PricedEdge> {
        let mut changed: HashMap<Ends, bool> = HashMap::new();
        for (index, boundary) in self.boundaries.iter().enumerate() {
            *changed.entry(boundary.ends).or_default() |= is_changed(index);
        }
        let median = |times: &[u64]| Some(quantiles(&mut times.to_vec(), 0)?.p50);
        let mut edges = Vec::from_iter(self.edges.iter().map(|(ends, edge)| PricedEdge {
            caller: self.names.text(ends.caller).to_owned(),
            callee: self.names.text(ends.callee).to_owned(),
            kind: ends.kind,
            changed: changed.get(ends) == Some(&true),
            calls: edge.calls,
            calls_per_request: self.per_request(edge.calls),
            measured_calls: edge.overhead.map_or(0, |_| edge.overheads.len() as u64),
            client_p50_ns: median(&edge.clients),
            server_p50_ns: median(&edge.servers),
            overhead_ns: edge.overhead,
        }));
        edges.sort_by_cached_key(|edge| {
            let overhead = edge
                .overhead_ns
                .map_or(0, |overhead| overhead.p50.saturating_mul(edge.calls));
            (
                Reverse((edge.changed, overhead, edge.calls)),
                edge.kind,
                edge.caller.clone(),
                edge.callee.clone(),
            )
        });
        edges
    }
}

fn ends(call: &ServiceCall) -> Ends {
    let kind = match call.callee.kind {
        _ if call.is_message => PricedEdgeKind::Message,
        PartyKind::Service => PricedEdgeKind::Service,
        PartyKind::Database => PricedEdgeKind::Database,
        PartyKind::Broker => PricedEdgeKind::Message,
        PartyKind::Address => PricedEdgeKind::Address,
    };
    Ends {
        kind,
        caller: call.caller.name,
        callee: call.callee.name,
    }
}

fn gap_of(lack: Lack) -> TraceGapKind {
    match lack {
        Lack::NoKinds => TraceGapKind::NoSpanKinds,
        Lack::NoClientSpan => TraceGapKind::NoClientSpans,
        Lack::NoServerSpan => TraceGapKind::NoServerSpans,
        Lack::SeveralServerSpans => TraceGapKind::SeveralServerSpans,
        Lack::ServerLonger => TraceGapKind::ServerLonger,
        Lack::CoarseClock => TraceGapKind::CoarseClocks,
    }
}
