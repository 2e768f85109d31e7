//! `Workload`: the requests, calls and boundaries in a set of spans, and what they lack.
//!
//! A request begins with a root, or with a span whose untraced caller sent a `traceparent`. Traces with other missing
//! parents are left out, unless too few others remain. Edges count the calls of all selected traces.

mod cold;
mod incomplete;
mod marks;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use cleave_protocol::api::predictions::{LatencyQuantiles, PricedEdge, PricedEdgeKind, TraceGapKind};
use cleave_protocol::{SpanKind, TraceId};
use cleave_traces::service_calls::{COARSE_NS, Name, Names, SpanFacts, TraceCalls};

use self::marks::Mark;
use super::findings::Findings;
use super::modules::Modules;
use super::prices::{self, EdgePrice, Served, Times};
use super::recorded;
use super::selection;
use super::simplify::{Exclusions, simplify};
use super::span_set::{Record, SpanSet};
use crate::REQUESTS_MIN;
use crate::engine::order::Order;
use crate::engine::outcome::quantiles;
use crate::engine::steps::{Role, Step, Steps};

/// Maximum number of spans below one of a framework that explain its time. It keeps the time linear in deep trees.
const EXPLAINED_MAX: usize = 256;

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

/// A call of a request. Times are in ns.
#[derive(Debug, Clone, Copy)]
pub(super) struct Crossing {
    /// Position of its step in the request.
    pub step: u32,
    /// Index in [`Workload::boundaries`].
    pub boundary: u32,
    /// The operation of the callee.
    pub label: Name,
    /// Number of calls in sequence that it stands for.
    pub calls: u32,
    /// Number of those that were made before, since their caller was entered.
    pub repeats: u32,
    /// True if the response does not wait for it. It then has no step.
    pub is_background: bool,
    /// The size of its arguments and its result, if that is known.
    pub bytes: u32,
    /// True if the callee has no span.
    pub is_unserved: bool,
    pub overhead_ns: Option<u64>,
    /// The time of the callee that no span of its application explains.
    pub own_ns: Option<u64>,
    /// The part of its overhead that is not transport.
    pub waiting_ns: u64,
    /// What a small call like it would cost, at both ends of the range.
    pub new_cost_ns: [u64; 2],
    /// What a merge removes of it, at both ends of the range.
    pub cost_ns: Option<[u64; 2]>,
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub trace: TraceId,
    pub service: Name,
    pub label: Name,
    /// Hash of its trace and position, for drawing costs.
    pub key: u64,
    /// Its number among the requests of its operation, or that of the request that it is a copy of.
    pub batch: usize,
    /// True if it stands for a request that lacks spans.
    pub is_copy: bool,
    /// True if it filled caches or imported code.
    pub is_cold: bool,
    pub steps: Range<usize>,
    pub crossings: Range<usize>,
    /// If its trace has missing parents: the number of its spans that lack nothing else.
    incomplete_spans: Option<u64>,
}

/// The times of the calls of an edge, in ns.
#[derive(Debug, Default)]
pub(super) struct Edge {
    pub calls: u64,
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
    pub requests: Vec<Request>,
    pub steps: Vec<Step>,
    /// The service or callee and the operation for each label of a step.
    pub step_names: Vec<[Name; 2]>,
    step_labels: HashMap<[Name; 2], u32>,
    pub crossings: Vec<Crossing>,
    pub boundaries: Vec<Boundary>,
    boundary_indexes: HashMap<Boundary, u32>,
    pub edges: HashMap<Ends, Edge>,
    /// The time of served requests that no span of the application explains.
    pub own_times: Times<Served>,
    pub findings: Findings,
    pub services: HashSet<Name>,
    pub excluded: Exclusions,
    /// Services that lack the spans of many requests, which nothing could replace. Their calls are not all known.
    pub undercounted: HashSet<Name>,
    pub traces: u64,
    pub spans: u64,
    /// Number of traces that are health checks, and of those that the filter rejects.
    pub probes: u64,
    pub unselected: u64,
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
}

impl Workload {
    /// Reads the spans of a set, which must be complete.
    pub(super) fn new(set: &SpanSet, modules: &Modules) -> Self {
        let mut workload = Self {
            names: set.names.clone(),
            is_sampled: set.is_sampled,
            is_truncated: set.is_truncated,
            requests_min: if set.is_recorded || set.cost_curve.is_some() {
                recorded::REQUESTS_MIN
            } else {
                REQUESTS_MIN
            },
            traces_per_read: 1 << set.halvings.min(63),
            ..Self::default()
        };
        for records in set.traces() {
            workload.add_trace(records, set, modules);
        }
        for edge in workload.edges.values_mut() {
            let count = edge.overheads.len();
            let overhead = quantiles(&mut edge.overheads, count);
            edge.overhead = overhead.filter(|overhead| edge.coarse * 2 <= count || overhead.p50 >= COARSE_NS);
        }
        workload.set_cold_requests_apart();
        workload.replace_partial_requests();
        workload.drop_incomplete();
        let mut order = Order::default();
        for request in &workload.requests {
            order.learn(&workload.steps[request.steps.clone()]);
        }
        for request in &workload.requests {
            order.link(&mut workload.steps[request.steps.clone()]);
        }
        prices::assign(&mut workload);
        workload
    }

    fn add_trace(&mut self, original: &[Record], set: &SpanSet, modules: &Modules) {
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
        };
        let own_times = self.add_own_times(&trace);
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
        let marks = self.mark(&trace, &own_times, set, modules);
        self.add_requests(&trace, main, &marks);
    }

    /// Returns the time of each server span in which it neither called anything nor ran a span of the application.
    fn add_own_times(&mut self, trace: &Trace<'_>) -> Vec<Option<u64>> {
        // The times of such spans below each span.
        let mut explained: Vec<Vec<Range<u64>>> = vec![Vec::new(); trace.spans.len()];
        let mut own_times = vec![None; trace.spans.len()];
        for &index in trace.calls.order.iter().rev() {
            let Record {
                facts,
                scope,
                label,
                is_library,
                is_probe,
                ..
            } = trace.records[index];
            let mut times = std::mem::take(&mut explained[index]);
            let end = facts.start_unix_ns.saturating_add(facts.duration_ns);
            // A call that nobody awaits hides the own time beside it.
            let has_late_call = times.iter().any(|time| time.end > end.saturating_add(COARSE_NS));
            if facts.kind == SpanKind::Server && !facts.is_failed && !has_late_call {
                let own = facts.duration_ns.saturating_sub(covered(&mut times));
                own_times[index] = Some(own);
                let is_probe = is_probe && !selection::is_scrape(self.names.text(label));
                self.own_times.add(
                    Served {
                        service: facts.service,
                        library: scope,
                        label,
                        is_probe,
                    },
                    own,
                );
            }
            if !(is_library && facts.kind == SpanKind::Internal && facts.target.is_none()) {
                times = vec![facts.start_unix_ns..end; 1];
            }
            if let Some(parent) = trace.calls.parents[index].filter(|_| facts.kind != SpanKind::Consumer) {
                explained[parent].extend(times.into_iter().take(EXPLAINED_MAX));
            }
        }
        own_times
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
        let mut steps = Steps::new(spans, trace.calls);
        steps.leave_out(|index| marks[index].is_background);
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
            let first_step = self.steps.len();
            let first_crossing = self.crossings.len();
            let describe = |index: usize| {
                let mark = &marks[index];
                let name = mark.call.unwrap_or([spans[index].service, records[index].label]);
                let label = self.step_labels.entry(name).or_insert_with(|| {
                    self.step_names.push(name);
                    self.step_names.len() as u32 - 1
                });
                let is_call = mark.call.is_some() || mark.is_entry || mark.crossings[1].is_some();
                (*label, if is_call { Role::Call } else { Role::Work })
            };
            for (step, index) in (0..).zip(steps.append(top, &mut self.steps, describe)) {
                let crossings = marks[index].crossings.into_iter().flatten();
                self.crossings
                    .extend(crossings.map(|crossing| Crossing { step, ..crossing }));
            }
            let crossings = tree.iter().flat_map(|index| marks[*index].crossings).flatten();
            self.crossings
                .extend(crossings.filter(|crossing| crossing.is_background));

            self.requests.push(Request {
                trace: trace.id,
                service: root.service,
                label: records[top].label,
                key: records[top].trace ^ top as u64,
                batch: 0,
                is_copy: false,
                is_cold: records[top].is_cold,
                steps: first_step..self.steps.len(),
                crossings: first_crossing..self.crossings.len(),
                incomplete_spans: (!is_complete).then(|| (tree.len() - gaps.len()) as u64),
            });
        }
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

/// Returns the length of the union of times. Rounded starts make serial spans overlap a little, so those count fully.
fn covered(times: &mut [Range<u64>]) -> u64 {
    times.sort_unstable_by_key(|time| time.start);
    let mut end: u64 = 0;
    let mut sum: u64 = 0;
    for time in times {
        let is_serial = time.start.is_multiple_of(COARSE_NS) && end.saturating_sub(time.start) < COARSE_NS;
        let start = if is_serial { time.start } else { time.start.max(end) };
        sum = sum.saturating_add(time.end.saturating_sub(start));
        end = end.max(time.end);
    }
    sum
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
