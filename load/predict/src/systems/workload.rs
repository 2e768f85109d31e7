//! `Workload`: the requests, calls and boundaries in a set of spans, and what they lack.
//!
//! A request begins with a root, or with a span whose untraced caller sent a `traceparent`. Traces with other missing
//! parents are left out, unless too few others remain. Edges count the calls of all selected traces.

mod cold;
mod effects;
mod incomplete;
mod marks;
mod parallel;
mod self_time;
mod usage;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use cleave_protocol::api::predictions::{LatencyQuantiles, PricedEdge, PricedEdgeKind, TraceGapKind};
use cleave_protocol::{SpanKind, TraceId};
use cleave_spans::service_calls::{COARSE_NS, Name, Names, SpanFacts, TraceCalls};

pub(super) use self::effects::{LayerStatement, Rules};
use self::marks::Mark;
use self::usage::{PartTime, Usage};
use super::findings::Findings;
use super::measured_costs::Payload;
use super::modules::Modules;
use super::prices::{self, EdgePrice, Price};
use super::recorded;
use super::simplify::{Exclusions, simplify};
use super::span_set::{Record, SpanSet};
use super::tables::Statements;
use crate::REQUESTS_MIN;
use crate::advice::Needs;
use crate::engine::order::Order;
use crate::engine::outcome::quantiles;
use crate::engine::steps::{Role, Step, StepBuilder, StepId};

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

/// A call of a request across a boundary.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    /// `None` if its tracer says that the response does not wait for it.
    pub step: Option<StepId>,
    /// Index in [`Workload::boundaries`].
    pub boundary: u32,
    /// The operation of the callee.
    pub label: Name,
    /// Number of calls in sequence that it stands for.
    pub count: u32,
    /// Number of those that were made before, since their caller was entered.
    pub repeats: u32,
    /// Number of other calls across its boundary that are running when it begins.
    pub beside: u32,
    pub payload: Payload,
    /// True if the callee has no span.
    pub is_unserved: bool,
    pub overhead_ns: Option<u64>,
    /// The time of the callee that no span of its application explains.
    pub callee_self_ns: Option<u64>,
    pub price: Option<Price>,
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub trace: TraceId,
    pub service: Name,
    pub label: Name,
    /// Hash of its trace and position, for drawing costs.
    pub key: u64,
    start_unix_ns: u64,
    /// Number of other requests that are running when it begins.
    pub beside: u32,
    /// True if it stands for a request that lacks spans.
    pub is_copy: bool,
    /// True if it filled caches or imported code.
    pub is_cold: bool,
    pub steps: Range<usize>,
    pub calls: Range<usize>,
    pub times: Box<[PartTime]>,
    /// If its trace has missing parents: the number of its spans that lack nothing else.
    incomplete_spans: Option<u64>,
}

/// What a step does. For a call, the service is the callee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct StepName {
    pub service: Name,
    pub operation: Name,
}

/// The times of the calls of an edge, in ns.
#[derive(Debug, Default)]
pub(super) struct Edge {
    pub calls: u64,
    /// Number of calls that stand for a statement on a table of the callee.
    pub statements: u64,
    /// Number of calls that begin a trace, as those of a load generator do.
    pub from_outside: u64,
    clients: Vec<u64>,
    servers: Vec<u64>,
    pub overheads: Vec<u64>,
    /// Number of overheads from a coarse clock.
    coarse: usize,
    /// `None` if no overhead is known, or if the clock is too coarse for it.
    pub overhead: Option<LatencyQuantiles>,
    pub price: EdgePrice,
}

impl Edge {
    pub(super) fn is_too_coarse(&self) -> bool {
        self.coarse > 0 && self.overhead.is_none()
    }
}

#[derive(Debug, Default)]
pub(super) struct Workload {
    pub names: Names,
    /// In the order of time.
    pub requests: Vec<Request>,
    pub steps: Vec<Step>,
    /// By the label of a step.
    pub step_names: Vec<StepName>,
    step_labels: HashMap<StepName, u32>,
    pub calls: Vec<Call>,
    pub boundaries: Vec<Boundary>,
    boundary_indexes: HashMap<Boundary, u32>,
    pub edges: HashMap<Ends, Edge>,
    /// The self times of the health checks of each service.
    pub health_checks: HashMap<Name, Vec<u64>>,
    /// By module or service.
    pub usage: HashMap<Name, Usage>,
    /// Numbers of requests.
    pub needs: HashMap<Needs<Name>, u64>,
    pub statements: Statements,
    pub layer_statements: HashSet<LayerStatement>,
    pub findings: Findings,
    /// The statements on tables of other modules, as calls of these.
    pub foreign_statements: Findings,
    pub services: HashSet<Name>,
    pub excluded: Exclusions,
    /// Services that lack the spans of many requests, which nothing could replace. Their calls are not all known.
    pub undercounted: HashSet<Name>,
    pub traces: u64,
    pub spans: u64,
    /// Number of traces that are health checks, and of those that the filter rejects.
    pub probes: u64,
    pub unselected: u64,
    /// Number of traces whose times are those of an injected fault.
    pub faulted: u64,
    /// Number of requests, also of those that are left out.
    pub all_requests: u64,
    /// Number of unusable spans by reason.
    pub gaps: BTreeMap<TraceGapKind, u64>,
    /// Number of spans whose duration is a whole number of milliseconds.
    pub coarse_spans: u64,
    /// Number of callees whose position in the caller's span is assumed.
    pub unplaced_calls: u64,
    /// Number of requests that lack the spans of a callee, and that complete ones stand for.
    pub replaced: u64,
    /// Number of cold requests that are set apart.
    pub cold: u64,
    /// True if requests with missing spans are used.
    pub has_incomplete: bool,
    pub is_sampled: bool,
    pub is_truncated: bool,
    /// Minimum number of requests for a prediction.
    pub requests_min: usize,
    /// One of this number of traces was read.
    pub traces_per_read: u64,
}

/// One simplified trace.
struct Trace<'t> {
    id: TraceId,
    records: &'t [Record],
    spans: &'t [SpanFacts],
    calls: &'t TraceCalls,
    rules: Rules<'t>,
}

impl Workload {
    /// Reads the spans of a set, which must be complete.
    pub(super) fn new(set: &SpanSet, modules: &Modules, rules: Rules<'_>) -> Self {
        let mut workload = Self {
            names: set.names.clone(),
            is_sampled: set.is_sampled,
            is_truncated: set.is_truncated,
            requests_min: if set.is_recorded || set.measured_costs.is_some() {
                recorded::REQUESTS_MIN
            } else {
                REQUESTS_MIN
            },
            traces_per_read: 1 << set.halvings.min(63),
            ..Self::default()
        };
        for records in set.traces() {
            workload.add_trace(records, set, modules, rules);
        }
        for edge in workload.edges.values_mut() {
            let count = edge.overheads.len();
            let overhead = quantiles(&mut edge.overheads, count);
            edge.overhead = overhead.filter(|overhead| edge.coarse * 2 <= count || overhead.p50 >= COARSE_NS);
        }

        workload.set_cold_requests_apart();
        workload.replace_partial_requests();
        workload.drop_incomplete();
        workload
            .requests
            .sort_by_key(|request| (request.start_unix_ns, request.key));
        parallel::count_requests(&workload.steps, &mut workload.requests);

        let mut order = Order::default();
        for request in workload.requests.iter().filter(|request| !request.is_copy) {
            order.learn(&workload.steps[request.steps.clone()]);
        }
        for request in &workload.requests {
            order.link(&mut workload.steps[request.steps.clone()]);
        }
        prices::assign(&mut workload);
        workload
    }

    fn add_trace(&mut self, original: &[Record], set: &SpanSet, modules: &Modules, rules: Rules<'_>) {
        let facts = |records: &[Record]| Vec::from_iter(records.iter().map(|record| record.facts));
        let recorded = TraceCalls::find(&facts(original));
        self.services
            .extend(original.iter().map(|record| record.facts.service));
        let records = simplify(original, &recorded, &mut self.excluded);
        let spans = facts(&records);
        let trace = Trace {
            id: set.trace_ids[&original[0].trace],
            records: &records,
            spans: &spans,
            calls: &TraceCalls::find(&spans),
            rules,
        };

        if original.iter().any(|record| record.has_injected_fault) {
            self.faulted += 1;
            return;
        }

        let self_times = self.self_times(&trace);
        let Some(main) = trace.main() else { return };
        if records[main].is_probe && !set.selection.names_operations() {
            self.probes += 1;
            return;
        }
        if !set
            .selection
            .selects(original, self.names.text(records[main].label))
        {
            self.unselected += 1;
            return;
        }

        self.traces += 1;
        self.spans += original.len() as u64;
        self.coarse_spans += original
            .iter()
            .filter(|record| record.facts.duration_ns.is_multiple_of(COARSE_NS))
            .count() as u64;
        self.add_gap(
            TraceGapKind::RepeatedSpans,
            (original.len() - recorded.order.len()) as u64,
        );
        let marks = self.mark(&trace, &self_times, set, modules);
        self.add_requests(&trace, main, &marks);
    }

    fn add_gap(&mut self, kind: TraceGapKind, spans: u64) {
        if spans > 0 {
            *self.gaps.entry(kind).or_default() += spans;
        }
    }

    /// Adds the requests of a trace, and the gaps of all its spans.
    fn add_requests(&mut self, trace: &Trace<'_>, main: usize, marks: &[Mark]) {
        let Trace { records, spans, .. } = *trace;
        // The trees with the parent of the main one are requests, and the others have lost their parents.
        let is_complete = trace
            .trees()
            .all(|tree| spans[tree[0]].parent_id == spans[main].parent_id);
        let mut builder = StepBuilder::new(spans, trace.calls);
        builder.leave_out(|index| marks[index].is_background);

        for tree in trace.trees() {
            let top = tree[0];
            let root = &spans[top];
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

            let (first_step, first_call) = (self.steps.len(), self.calls.len());
            self.add_steps(trace, tree, marks, &mut builder);
            parallel::count_calls(&self.steps[first_step..], &mut self.calls[first_call..]);
            let times = self.add_usage(trace, tree, marks);
            self.requests.push(Request {
                trace: trace.id,
                service: root.service,
                label: records[top].label,
                key: records[top].trace ^ top as u64,
                start_unix_ns: root.start_unix_ns,
                beside: 0,
                is_copy: false,
                is_cold: records[top].is_cold,
                steps: first_step..self.steps.len(),
                calls: first_call..self.calls.len(),
                times,
                incomplete_spans: (!is_complete).then(|| (tree.len() - gaps.len()) as u64),
            });
        }
    }

    /// Adds the steps and the calls of one request.
    fn add_steps(
        &mut self,
        trace: &Trace<'_>,
        tree: &[usize],
        marks: &[Mark],
        builder: &mut StepBuilder<'_>,
    ) {
        let describe = |span: usize| {
            let mark = &marks[span];
            let own = StepName {
                service: trace.spans[span].service,
                operation: trace.records[span].label,
            };
            let label = self
                .step_labels
                .entry(mark.callee.unwrap_or(own))
                .or_insert_with_key(|name| {
                    self.step_names.push(*name);
                    self.step_names.len() as u32 - 1
                });
            let is_call = mark.callee.is_some() || mark.is_entry || !mark.module_calls.is_empty();
            (*label, if is_call { Role::Call } else { Role::Work })
        };

        for (position, span) in builder
            .append(tree[0], &mut self.steps, describe)
            .into_iter()
            .enumerate()
        {
            let step = Some(StepId::new(position));
            self.calls
                .extend(marks[span].calls().map(|call| Call { step, ..call }));
        }
        let background = tree
            .iter()
            .map(|span| &marks[*span])
            .filter(|mark| mark.is_background);
        self.calls.extend(background.flat_map(Mark::calls));
    }

    pub(super) fn calls_of(&self, request: &Request) -> &[Call] {
        &self.calls[request.calls.clone()]
    }

    pub(super) fn ends(&self, call: &Call) -> Ends {
        self.boundaries[call.boundary as usize].ends
    }

    /// Returns the name of an edge for people.
    pub(super) fn edge_name(&self, ends: Ends) -> String {
        format!(
            "{} → {}",
            self.names.text(ends.caller),
            self.names.text(ends.callee)
        )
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
            transport_ns: edge.price.transport,
            frameworks_ns: edge.price.frameworks,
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

impl Trace<'_> {
    /// Returns the spans of each tree, with its top first.
    fn trees(&self) -> impl Iterator<Item = &[usize]> {
        self.calls
            .order
            .chunk_by(|_, next| self.calls.parents[*next].is_some())
    }

    /// Returns the longest root, or without a root the longest span whose parent is missing.
    fn main(&self) -> Option<usize> {
        let tops = self.trees().map(|tree| tree[0]);
        tops.min_by_key(|top| {
            (
                self.spans[*top].parent_id != 0,
                Reverse(self.spans[*top].duration_ns),
            )
        })
    }
}
