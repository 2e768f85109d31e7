//! The edges of external services, summed from stored traces. Nothing is counted when spans arrive, so the edges exist
//! for any period and after a restart. The sums of each trace are kept for the next report.
//!
//! `service_calls` finds the calls. Those between handlers are left out, because the router counts all of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cleave_common::statistics::{median, percentile};
use cleave_protocol::api::external_edges::{
    EdgeEnd, EdgeEndKind, ExternalEdge, ExternalEdges, ExternalEdgesQuery, ExternalOverhead,
};
use cleave_protocol::{HandlerName, Span};
use cleave_spans::otlp::printable_name;
use cleave_spans::service_calls::{Names, Party, PartyKind, ServiceCall, SpanFacts, TraceCalls};

use super::analysis_cache::AnalysisCache;
use super::detail::run_blocking;
use super::external_traces::{ExternalSample, unpack};
use crate::store::StringTable;
use crate::store::blocks::StoredBlock;
use crate::store::versions::TraceVersion;
use crate::{Error, Traces};

/// Maximum number of traces that are read, and of their spans.
const TRACES_MAX: u32 = 2_000;
const SPANS_MAX: usize = 60_000;
/// Maximum number of edges, and of services without one.
const EDGES_MAX: usize = 2_000;

/// The sums of single traces, with room for those of two reports.
pub(crate) type ExternalSumCache = AnalysisCache<Sums, { 2 * SPANS_MAX }>;

impl Traces {
    /// Returns the external services in the stored traces of a period, with their edges.
    pub async fn external_edges(&self, query: ExternalEdgesQuery) -> Result<ExternalEdges, Error> {
        let sample = self
            .external_sample(query.since, query.until, TRACES_MAX, SPANS_MAX)
            .await?;
        let traces = self
            .0
            .external_sums
            .get(&self.0, &sample.traces, sum_trace)
            .await?;
        run_blocking(move || report(&sample, &traces)).await
    }

    /// Returns a number that stays the same only while no trace with external spans is added, changed or deleted.
    pub fn external_version(&self) -> u64 {
        self.0.external_version.load(Ordering::Acquire)
    }
}

type Name = Arc<str>;
type End = (Name, EdgeEndKind);

/// Sums of one trace or of several.
#[derive(Debug, Default)]
pub(crate) struct Sums {
    services: BTreeSet<Name>,
    /// The external callee under which handlers call a service.
    known_as: HashMap<Name, HandlerName>,
    edges: BTreeMap<(End, End), EdgeSums>,
}

#[derive(Debug, Default)]
struct EdgeSums {
    durations_ns: Vec<u64>,
    overheads_ns: Vec<u64>,
    errors: u64,
    traces: u64,
    /// Total time of the requests in which an overhead was measured, and the overhead in it.
    requests_ns: f64,
    requests_overhead_ns: f64,
}

fn sum_trace(
    trace: &TraceVersion,
    blocks: &[StoredBlock],
    strings: &StringTable,
) -> Result<Sums, sqlx::Error> {
    let mut sums = Sums::default();
    sums.add_trace(&unpack(trace.trace_id, blocks, strings)?);
    Ok(sums)
}

fn report(sample: &ExternalSample, traces: &[Arc<Sums>]) -> ExternalEdges {
    let mut sums = Sums::default();
    traces.iter().for_each(|trace| sums.merge(trace));
    let describe = |(name, kind): End| EdgeEnd {
        name: printable_name(&name),
        kind,
        known_as: sums
            .known_as
            .get(&name)
            .filter(|_| kind == EdgeEndKind::Service)
            .cloned(),
    };
    let mut edges: Vec<ExternalEdge> = sums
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
        .map(|name| describe((Arc::clone(name), EdgeEndKind::Service)))
        .collect();
    services.extend(
        edges
            .iter()
            .flat_map(|edge| [edge.caller.clone(), edge.callee.clone()]),
    );
    ExternalEdges {
        traces_stored: sample.stored,
        traces_read: traces.len() as u64,
        range: sample.range,
        services: services.into_iter().collect(),
        edges,
        edges_omitted,
    }
}

impl Sums {
    fn merge(&mut self, other: &Self) {
        self.services.extend(other.services.iter().cloned());
        self.known_as.extend(other.known_as.clone());
        for (edge, sums) in &other.edges {
            self.edges.entry(edge.clone()).or_default().merge(sums);
        }
    }

    fn add_trace(&mut self, spans: &[Span]) {
        let mut names = Names::default();
        let facts: Vec<SpanFacts> = spans
            .iter()
            .map(|span| SpanFacts::new(span, &mut names))
            .collect();
        self.services.extend(
            facts
                .iter()
                .filter(|span| span.is_external)
                .map(|span| names.text(span.service).into()),
        );
        let found = TraceCalls::find(&facts);
        let mut by_edge: BTreeMap<(End, End), Vec<&ServiceCall>> = BTreeMap::new();
        for call in &found.calls {
            // Without a client span, the parent of the callee's span belongs to the caller.
            let from = call.client.or_else(|| found.parents[call.server?]);
            let is_external = |span: Option<usize>| span.map(|index| facts[index].is_external);
            let from_external = is_external(from);
            let to_external = is_external(call.server);
            if from_external != Some(true) && to_external != Some(true) {
                continue;
            }
            let external = from.and_then(|index| {
                spans[index]
                    .peer
                    .as_ref()
                    .filter(|_| spans[index].is_external_call())
            });
            if let Some(external) = external.filter(|peer| peer.as_service().is_some()) {
                self.known_as
                    .insert(names.text(call.callee.name).into(), external.clone());
            }
            let edge = (
                end(call.caller, from_external, &names),
                end(call.callee, to_external, &names),
            );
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

/// Returns an end of an edge. `is_external` describes its span, if it has one.
fn end(party: Party, is_external: Option<bool>, names: &Names) -> End {
    let kind = match party.kind {
        PartyKind::Database => EdgeEndKind::Database,
        PartyKind::Broker => EdgeEndKind::Broker,
        PartyKind::Service if is_external == Some(false) => EdgeEndKind::Handler,
        PartyKind::Service | PartyKind::Address => EdgeEndKind::Service,
    };
    (names.text(party.name).into(), kind)
}

impl EdgeSums {
    fn merge(&mut self, other: &Self) {
        self.durations_ns.extend(&other.durations_ns);
        self.overheads_ns.extend(&other.overheads_ns);
        self.errors += other.errors;
        self.traces += other.traces;
        self.requests_ns += other.requests_ns;
        self.requests_overhead_ns += other.requests_overhead_ns;
    }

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

    fn into_edge(mut self, caller: EdgeEnd, callee: EdgeEnd) -> ExternalEdge {
        let overhead = (!self.overheads_ns.is_empty()).then(|| ExternalOverhead {
            calls: self.overheads_ns.len() as u64,
            p50_ns: median(&mut self.overheads_ns),
            p99_ns: percentile(&mut self.overheads_ns, 990),
            share: self.requests_overhead_ns / self.requests_ns.max(1.0),
        });
        ExternalEdge {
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
