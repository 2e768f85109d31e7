//! The edges of foreign services, summed from stored traces. Nothing is counted when spans arrive, so the edges exist
//! for any period and after a restart.
//!
//! `service_calls` finds the calls. Those between handlers are left out, because the router counts all of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_core::telemetry::percentiles::percentile;
use protocol::api::foreign_edges::{
    EdgeEnd, EdgeEndKind, ForeignEdge, ForeignEdges, ForeignEdgesQuery, ForeignOverhead,
};
use protocol::{HandlerName, Span};

use super::detail::run_blocking;
use super::foreign_traces::ForeignTraces;
use crate::otlp::printable_name;
use crate::service_calls::{Name, Names, Party, PartyKind, ServiceCall, SpanFacts, TraceCalls};
use crate::{Error, Traces};

/// Maximum number of traces that are read, and of their spans.
const TRACES_MAX: u32 = 2_000;
const SPANS_MAX: usize = 60_000;
/// Maximum number of edges, and of services without one.
const EDGES_MAX: usize = 2_000;

impl Traces {
    /// Returns the foreign services in the stored traces of a period, with their edges.
    pub async fn foreign_edges(&self, query: ForeignEdgesQuery) -> Result<ForeignEdges, Error> {
        let traces = self
            .foreign_traces(query.since, query.until, TRACES_MAX, SPANS_MAX)
            .await?;
        run_blocking(move || report(&traces)).await
    }
}

type End = (Name, EdgeEndKind);

/// Sums of the traces so far.
#[derive(Default)]
struct Sums {
    names: Names,
    services: BTreeSet<Name>,
    /// The external callee under which handlers call a service.
    known_as: HashMap<Name, HandlerName>,
    edges: BTreeMap<(End, End), EdgeSums>,
}

#[derive(Default)]
struct EdgeSums {
    durations_ns: Vec<u64>,
    overheads_ns: Vec<u64>,
    errors: u64,
    traces: u64,
    /// Total time of the requests in which an overhead was measured, and the overhead in it.
    requests_ns: f64,
    requests_overhead_ns: f64,
}

fn report(read: &ForeignTraces) -> ForeignEdges {
    let mut sums = Sums::default();
    read.traces.iter().for_each(|spans| sums.add_trace(spans));
    let describe = |(name, kind): End| EdgeEnd {
        name: printable_name(sums.names.text(name)),
        kind,
        known_as: sums
            .known_as
            .get(&name)
            .filter(|_| kind == EdgeEndKind::Service)
            .cloned(),
    };
    let mut edges: Vec<ForeignEdge> = sums
        .edges
        .into_iter()
        .map(|((caller, callee), sums)| sums.into_edge(describe(caller), describe(callee)))
        .collect();
    let edges_omitted = edges.len().saturating_sub(EDGES_MAX) as u64;
    edges.sort_by_key(|edge| Reverse(edge.calls));
    edges.truncate(EDGES_MAX);
    edges.sort_by(|a, b| (&a.caller, &a.callee).cmp(&(&b.caller, &b.callee)));
    let senders = sums.services.iter().take(EDGES_MAX);
    let mut services: BTreeSet<EdgeEnd> = senders
        .map(|name| describe((*name, EdgeEndKind::Service)))
        .collect();
    services.extend(
        edges
            .iter()
            .flat_map(|edge| [edge.caller.clone(), edge.callee.clone()]),
    );
    ForeignEdges {
        traces_stored: read.stored,
        traces_read: read.traces.len() as u64,
        range: read.range,
        services: services.into_iter().collect(),
        edges,
        edges_omitted,
    }
}

impl Sums {
    fn add_trace(&mut self, spans: &[Span]) {
        let facts: Vec<SpanFacts> = spans
            .iter()
            .map(|span| SpanFacts::new(span, &mut self.names))
            .collect();
        self.services.extend(
            facts
                .iter()
                .filter(|span| span.is_foreign)
                .map(|span| span.service),
        );
        let found = TraceCalls::find(&facts);
        let mut by_edge: BTreeMap<(End, End), Vec<&ServiceCall>> = BTreeMap::new();
        for call in &found.calls {
            // Without a client span, the parent of the callee's span belongs to the caller.
            let from = call.client.or_else(|| found.parents[call.server?]);
            let is_foreign = |span: Option<usize>| span.map(|index| facts[index].is_foreign);
            let from_foreign = is_foreign(from);
            let to_foreign = is_foreign(call.server);
            if from_foreign != Some(true) && to_foreign != Some(true) {
                continue;
            }
            let external =
                from.and_then(|index| spans[index].peer.as_ref().filter(|_| spans[index].is_external()));
            if let Some(external) = external.filter(|peer| peer.as_service().is_some()) {
                self.known_as.insert(call.callee.name, external.clone());
            }
            let edge = (end(call.caller, from_foreign), end(call.callee, to_foreign));
            by_edge.entry(edge).or_default().push(call);
        }
        // The longest span, because the first start and the last end can be from different clocks.
        let request_ns = facts.iter().map(|span| span.duration_ns).max().unwrap_or(0);
        for (edge, calls) in by_edge {
            self.edges
                .entry(edge)
                .or_default()
                .add(&calls, &facts, request_ns);
        }
    }
}

/// Returns an end of an edge. `is_foreign` describes its span, if it has one.
fn end(party: Party, is_foreign: Option<bool>) -> End {
    let kind = match party.kind {
        PartyKind::Database => EdgeEndKind::Database,
        PartyKind::Broker => EdgeEndKind::Broker,
        PartyKind::Service if is_foreign == Some(false) => EdgeEndKind::Handler,
        PartyKind::Service | PartyKind::Address => EdgeEndKind::Service,
    };
    (party.name, kind)
}

impl EdgeSums {
    /// Adds the calls of one trace.
    fn add(&mut self, calls: &[&ServiceCall], facts: &[SpanFacts], request_ns: u64) {
        self.traces += 1;
        let mut intervals = Vec::new();
        let mut overhead_ns = 0.0;
        for call in calls {
            self.durations_ns
                .push(call.client_ns.or(call.server_ns).unwrap_or(0));
            self.errors += u64::from(call.is_failed);
            if let Some((measured_ns, client)) = call.overhead_ns.zip(call.client) {
                self.overheads_ns.push(measured_ns);
                overhead_ns += measured_ns as f64;
                intervals.push((facts[client].start_unix_ns, facts[client].duration_ns));
            }
        }
        if !intervals.is_empty() {
            self.requests_ns += request_ns as f64;
            self.requests_overhead_ns += (overhead_ns * sequential_share(intervals)).min(request_ns as f64);
        }
    }

    fn into_edge(mut self, caller: EdgeEnd, callee: EdgeEnd) -> ForeignEdge {
        let overhead = (!self.overheads_ns.is_empty()).then(|| ForeignOverhead {
            calls: self.overheads_ns.len() as u64,
            p50_ns: median(&mut self.overheads_ns),
            p99_ns: percentile(&mut self.overheads_ns, 990),
            share: self.requests_overhead_ns / self.requests_ns.max(1.0),
        });
        ForeignEdge {
            caller,
            callee,
            calls: self.durations_ns.len() as u64,
            errors: self.errors,
            traces: self.traces,
            p50_ns: median(&mut self.durations_ns),
            p99_ns: percentile(&mut self.durations_ns, 990),
            overhead,
        }
    }
}

/// Returns the time in which any call ran, divided by the sum of their durations: 1 for a sequence, and 1/n for n calls
/// at once. Each call is given as its start and its duration.
fn sequential_share(mut calls: Vec<(u64, u64)>) -> f64 {
    calls.sort_unstable();
    let mut covered_ns = 0.0;
    let mut total_ns = 0.0;
    let mut last_end_ns = 0;
    for (start_ns, duration_ns) in calls {
        let end_ns = start_ns.saturating_add(duration_ns);
        covered_ns += end_ns.saturating_sub(start_ns.max(last_end_ns)) as f64;
        total_ns += duration_ns as f64;
        last_end_ns = last_end_ns.max(end_ns);
    }
    if total_ns > 0.0 { covered_ns / total_ns } else { 1.0 }
}

/// Returns the middle value, or the mean of the middle two, as predictions do. There is at least one value.
fn median(values: &mut [u64]) -> u64 {
    values.sort_unstable();
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}
