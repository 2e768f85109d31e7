//! Cost report: breaks down the latency of each edge's calls and estimates it for other transports. Pure.
//!
//! Promises: a sample contains only calls of the current placement, and states their number. A call belongs to one edge
//! only. Only calls on the critical path of a request count in a share or a change of its time. An estimate states its
//! source: calls of the edge itself, calls of other edges, or the benchmark. The caller chooses the stored requests.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_call::telemetry::fields;
use cleave_common::statistics::{median, percentile};
use cleave_protocol::api::edge_costs::{
    CostSample, EdgeCost, EdgeCosts, EstimateSource, HandlerRequests, TransportCost,
};
use cleave_protocol::api::edges::Edge;
use cleave_protocol::span::Stages;
use cleave_protocol::{
    CallerStages, HandlerName, Span, SpanKind, SpanStatus, Transport, TransportChoice, edge_name,
};

use super::request_samples::RequestSample;
use crate::stage_percentiles::stage_percentiles;

/// Minimum number of an edge's own calls for an estimate; fewer are not representative.
const OWN_CALLS_MIN: usize = 5;
/// Minimum number of another edge's calls for its median to count.
const OTHER_CALLS_MIN: usize = 5;

/// Round trip of 200 bytes per transport, in ns, measured by `cargo xtask bench ladder`.
const BENCHMARK_ROUND_TRIP_NS: [(TransportChoice, u64); 5] = [
    (TransportChoice::Direct, 200),
    (TransportChoice::Codec, 1_150),
    (TransportChoice::Uds, 52_700),
    (TransportChoice::Tcp, 103_000),
    (TransportChoice::Quic, 145_000),
];

/// A stored call along an edge.
#[derive(Clone)]
struct StoredCall<'a> {
    request: usize,
    span: &'a Span,
    stages: CallerStages,
    is_awaited: bool,
}

/// Calls of one edge by transport.
type CallsByTransport<'a> = BTreeMap<Transport, Vec<StoredCall<'a>>>;

/// Creates the report for these edges. Requests before `since_unix_ns` are of earlier placements, and serve only for
/// estimates.
pub fn cost_report(edges: Vec<Edge>, requests: &[RequestSample], since_unix_ns: u64) -> EdgeCosts {
    let mut by_edge = calls_by_edge(&edges, requests);

    for (edge, by_transport) in edges.iter().zip(&mut by_edge) {
        if let Some(calls) = by_transport.get_mut(&edge.transport) {
            calls.retain(|call| requests[call.request].start_unix_ns >= since_unix_ns);
        }
    }
    report(edges, &by_edge, requests, since_unix_ns)
}

/// Creates the report of a period in the past. Edges may use other transports now, so each edge gets the one that most of
/// its stored calls used.
pub fn cost_report_for_period(mut edges: Vec<Edge>, requests: &[RequestSample]) -> EdgeCosts {
    let by_edge = calls_by_edge(&edges, requests);
    for (edge, by_transport) in edges.iter_mut().zip(&by_edge) {
        if let Some((transport, _)) = by_transport.iter().max_by_key(|(_, calls)| calls.len()) {
            edge.transport = *transport;
        }
    }
    report(edges, &by_edge, requests, 0)
}

/// Returns the stored calls of each edge, in the order of `edges`.
fn calls_by_edge<'a>(edges: &[Edge], requests: &'a [RequestSample]) -> Vec<CallsByTransport<'a>> {
    let names: Vec<String> = edges
        .iter()
        .map(|edge| edge_name(&edge.caller, &edge.interface))
        .collect();
    // Spans do not have the version of an interface. Of edges that differ only in it, the busiest gets the calls.
    let mut order: Vec<usize> = (0..edges.len()).collect();
    order.sort_by(|a, b| edges[*a].rate_per_s.total_cmp(&edges[*b].rate_per_s));
    let key = |index: usize| ((names[index].as_str(), &edges[index].callee), index);
    let indexes: HashMap<(&str, &HandlerName), usize> = order.into_iter().map(key).collect();
    let mut by_edge = vec![CallsByTransport::new(); edges.len()];
    for (request, stored) in requests.iter().enumerate() {
        for span in stored.calls.iter() {
            let key = span
                .text_attribute(fields::EDGE)
                .map(|name| &**name)
                .zip(span.peer.as_ref());
            let index = key.and_then(|key| indexes.get(&key).copied());
            if let (Some(index), Some(transport), Some(stages)) = (index, span.transport, caller_stages(span))
            {
                let calls = by_edge[index].entry(transport).or_default();
                calls.push(StoredCall {
                    request,
                    span,
                    stages,
                    is_awaited: stored.awaited.contains(&span.span_id),
                });
            }
        }
    }
    by_edge
}

/// The samples come from the requests since `since_unix_ns`.
fn report(
    edges: Vec<Edge>,
    by_edge: &[CallsByTransport<'_>],
    requests: &[RequestSample],
    since_unix_ns: u64,
) -> EdgeCosts {
    let is_current =
        |request: &&RequestSample| request.start_unix_ns >= since_unix_ns && !request.is_continuation;
    let medians = medians(by_edge);
    let durations: Vec<u64> = requests.iter().map(|request| request.duration_ns).collect();
    let sampled: Vec<&[StoredCall<'_>]> = edges
        .iter()
        .zip(by_edge)
        .map(|(edge, by_transport)| calls_over(by_transport, edge.transport))
        .collect();
    let handlers = requests_by_handler(&edges, &sampled);
    let costs = edges.into_iter().enumerate();
    EdgeCosts {
        now_unix_ms: 0,
        counted_since_unix_ms: 0,
        requests: count(requests.iter().filter(is_current).count()),
        calls: count(sampled.iter().map(|calls| calls.len()).sum()),
        handlers,
        external: None,
        edges: costs
            .map(|(index, edge)| edge_costs(edge, &by_edge[index], index, &medians, &durations))
            .collect(),
    }
}

fn calls_over<'c, 'a>(by_transport: &'c CallsByTransport<'a>, transport: Transport) -> &'c [StoredCall<'a>] {
    by_transport.get(&transport).map_or(&[], Vec::as_slice)
}

/// Counts the requests in which each handler called others or was called.
fn requests_by_handler(edges: &[Edge], sampled: &[&[StoredCall<'_>]]) -> Vec<HandlerRequests> {
    let mut by_handler: BTreeMap<&HandlerName, BTreeSet<usize>> = BTreeMap::new();
    for (edge, calls) in edges.iter().zip(sampled) {
        let both = [&edge.caller, &edge.callee];
        for handler in both.into_iter().filter(|name| !name.is_external()) {
            let requests = calls.iter().map(|call| call.request);
            by_handler.entry(handler).or_default().extend(requests);
        }
    }
    let used = by_handler
        .into_iter()
        .filter(|(_, requests)| !requests.is_empty());
    used.map(|(name, requests)| HandlerRequests {
        name: name.clone(),
        requests: count(requests.len()),
    })
    .collect()
}

/// Median overhead by transport, for each edge with enough calls: (index of the edge, median in ns, number of calls).
type Medians = BTreeMap<Transport, Vec<(usize, u64, usize)>>;

fn medians(by_edge: &[CallsByTransport<'_>]) -> Medians {
    let mut medians = Medians::new();
    for (edge, by_transport) in by_edge.iter().enumerate() {
        for (transport, calls) in by_transport
            .iter()
            .filter(|(_, calls)| calls.len() >= OTHER_CALLS_MIN)
        {
            let overhead_ns = overhead_percentile(calls, 500);
            let edges = medians.entry(*transport).or_default();
            edges.push((edge, overhead_ns, calls.len()));
        }
    }
    medians
}

fn edge_costs(
    edge: Edge,
    by_transport: &CallsByTransport<'_>,
    index: usize,
    medians: &Medians,
    durations: &[u64],
) -> EdgeCost {
    let per_call = |bytes: u64| bytes / edge.calls.max(1);
    let current_calls = calls_over(by_transport, edge.transport);
    let sample = (!current_calls.is_empty()).then(|| sample(current_calls, durations));
    let transport_costs = match edge.transport {
        Transport::Queue | Transport::External => Vec::new(),
        _ => TransportChoice::ALL
            .into_iter()
            .map(|transport| {
                transport_cost(
                    transport,
                    edge.transport,
                    by_transport,
                    index,
                    medians,
                    sample.as_ref(),
                )
            })
            .collect(),
    };
    EdgeCost {
        call_bytes: per_call(edge.bytes_in),
        reply_bytes: per_call(edge.bytes_out),
        p50_ns: edge.latency_ns.p50,
        p99_ns: edge.latency_ns.p99,
        caller: edge.caller,
        callee: edge.callee,
        interface: edge.interface,
        transport: edge.transport,
        configured_transport: edge.configured_transport,
        calls: edge.calls,
        errors: edge.errors,
        errors_by_outcome: edge.errors_by_outcome,
        returned_errors: edge.returned_errors,
        period_returned_errors: None,
        rate_per_s: edge.rate_per_s,
        period_rate_per_s: None,
        period_failures: None,
        period_failures_by_outcome: Default::default(),
        queue: edge.queue,
        sample,
        transport_costs,
    }
}

fn sample(calls: &[StoredCall<'_>], durations: &[u64]) -> CostSample {
    let mut by_request: BTreeMap<usize, Vec<&StoredCall<'_>>> = BTreeMap::new();
    for call in calls {
        by_request.entry(call.request).or_default().push(call);
    }
    let mut total_ns = 0.0;
    let mut busy_ns = 0.0;
    let mut overhead_ns = 0.0;
    for (request, calls) in &by_request {
        let duration = durations.get(*request).copied().unwrap_or_default();
        let awaited = calls.iter().filter(|call| call.is_awaited);
        total_ns += duration as f64;
        // Calls of one edge can be nested in each other.
        busy_ns += awaited
            .clone()
            .map(|call| call.span.duration_ns)
            .sum::<u64>()
            .min(duration) as f64;
        overhead_ns += awaited
            .map(|call| call.stages.overhead())
            .sum::<u64>()
            .min(duration) as f64;
    }
    let per_request = |sum: f64| sum / by_request.len().max(1) as f64;
    let share = |ns: f64| if total_ns > 0.0 { ns / total_ns } else { 0.0 };
    let stages = calls.iter().map(|call| &call.stages);
    let mut lengths: Vec<u64> = calls.iter().map(|call| call.span.duration_ns).collect();
    CostSample {
        duration_p50_ns: percentile(&mut lengths, 500),
        duration_p99_ns: percentile(&mut lengths, 990),
        calls: count(calls.len()),
        requests: count(by_request.len()),
        calls_per_request: per_request(calls.len() as f64),
        awaited_per_request: per_request(calls.iter().filter(|call| call.is_awaited).count() as f64),
        p50: stage_percentiles(stages.clone(), 500),
        p99: stage_percentiles(stages, 990),
        overhead_p50_ns: overhead_percentile(calls, 500),
        overhead_p99_ns: overhead_percentile(calls, 990),
        request_overhead_ns: per_request(overhead_ns) as u64,
        share: share(busy_ns),
        overhead_share: share(overhead_ns),
    }
}

fn transport_cost(
    choice: TransportChoice,
    current: Transport,
    by_transport: &CallsByTransport<'_>,
    edge: usize,
    medians: &Medians,
    sample: Option<&CostSample>,
) -> TransportCost {
    let transport = choice.transport();
    let own = calls_over(by_transport, transport);
    let sample = sample.filter(|sample| sample.is_sufficient());
    // A split only adds work to a call. Other edges can cost less even when split, because their values are smaller.
    let is_split = transport.is_between_nodes() && !current.is_between_nodes();
    let unsplit_ns = sample
        .filter(|_| is_split)
        .map_or(0, |sample| sample.overhead_p50_ns);
    let others =
        median_of_other_edges(edge, medians.get(&transport)).filter(|(median, _)| *median >= unsplit_ns);

    let (overhead_ns, basis, calls) = if own.len() >= OWN_CALLS_MIN {
        (overhead_percentile(own, 500), EstimateSource::Edge, own.len())
    } else if let Some((median, calls)) = others {
        (median, EstimateSource::Edges, calls)
    } else {
        let local_ns = sample.map_or(0, copy_ns).max(unsplit_ns);
        (
            benchmark_round_trip_ns(choice) + local_ns,
            EstimateSource::Benchmark,
            0,
        )
    };
    let request_ns = sample.map_or(0, |sample| {
        let difference = overhead_ns as f64 - sample.overhead_p50_ns as f64;
        (difference * sample.awaited_per_request).round() as i64
    });
    TransportCost {
        transport: choice,
        overhead_ns,
        request_ns,
        basis,
        calls: count(calls),
    }
}

/// Returns the median of the other edges' medians, with the number of calls behind it. Each edge has the same weight,
/// so that a busy edge with large arguments does not dominate.
fn median_of_other_edges(edge: usize, medians: Option<&Vec<(usize, u64, usize)>>) -> Option<(u64, usize)> {
    let others: Vec<_> = medians?.iter().filter(|(other, ..)| *other != edge).collect();
    let mut overheads: Vec<u64> = others.iter().map(|(_, overhead, _)| *overhead).collect();
    let calls = others.iter().map(|(_, _, calls)| calls).sum();
    (!others.is_empty()).then(|| (median(&mut overheads), calls))
}

fn benchmark_round_trip_ns(choice: TransportChoice) -> u64 {
    let benchmark = BENCHMARK_ROUND_TRIP_NS
        .iter()
        .find(|(transport, _)| *transport == choice);
    benchmark.map_or(0, |(_, ns)| *ns)
}

/// Returns the time to copy an edge's values out of and into both handlers, which is the same on any transport.
fn copy_ns(sample: &CostSample) -> u64 {
    let CallerStages {
        lift, lower, callee, ..
    } = sample.p50;
    lift + callee.decode + callee.encode + lower
}

/// Returns a percentile of the overhead, given in thousandths.
fn overhead_percentile(calls: &[StoredCall<'_>], permille: usize) -> u64 {
    let mut overheads: Vec<u64> = calls.iter().map(|call| call.stages.overhead()).collect();
    percentile(&mut overheads, permille)
}

/// Returns the stages of a call that was answered. Those of an external call are 0, so it has no overhead.
fn caller_stages(span: &Span) -> Option<CallerStages> {
    if span.kind != SpanKind::Client || matches!(span.status, SpanStatus::Failed { .. }) {
        return None;
    }
    match span.stages {
        Some(Stages::Caller(stages)) => Some(stages),
        _ => span.is_external_call().then(CallerStages::default),
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
