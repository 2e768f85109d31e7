//! `TracedCalls`: the calls between handlers in the traces of a run, and the time that requests waited for them. Pure.
//!
//! The overhead of a call is its time without the work of the callee and its own calls. It is a cost only if the call is
//! on the critical path of a request. So these overheads add up, and their differences show which boundary makes a
//! placement slower. Calls in consumers of messages are counted, but no request waits for them.

use std::collections::{BTreeMap, BTreeSet};

use cleave_call::telemetry::fields::{ARGS_BYTES, VALUE_BYTES};
use cleave_common::statistics::median;
use cleave_load_generator::recorder::StepIndex;
use cleave_protocol::api::traces::{SpanRow, TraceDetail};
use cleave_protocol::name::RESERVED;
use cleave_protocol::span::Stages;
use cleave_protocol::{HandlerName, NodeName, Span, SpanKind, Transport};
use cleave_report::waterfall::Waterfall;
use serde::{Deserialize, Serialize};

/// Calls in the traced requests of a placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TracedCalls {
    /// Number of traced HTTP requests.
    pub requests: u64,
    /// Calls between two handlers, the largest overhead per request first.
    pub edges: Vec<EdgeStats>,
    /// Median time from sending a message to the end of its processing, by the name of the consumer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub delivery_ns: BTreeMap<String, u64>,
    /// The node of each handler that ran. Of replicas, it is the first by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<String, String>,
    /// A request of median duration of each operation, by its index.
    #[serde(skip)]
    pub typical_requests: BTreeMap<usize, Waterfall>,
    /// Arguments and results of the calls between processes, on average for a request.
    #[serde(skip)]
    pub bytes_per_request: f64,
    /// Calls that each operation waits for, by its index. An operation is missing if one of its steps has no trace.
    #[serde(skip)]
    pub critical_paths: BTreeMap<usize, Vec<AwaitedCalls>>,
}

/// Calls from one handler to another.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeStats {
    /// Name of the calling handler.
    pub caller: String,
    /// Name of the called handler.
    pub callee: String,
    /// Average number of calls that a request causes, also in consumers of its messages.
    pub calls_per_request: f64,
    /// Median overhead of one call.
    pub overhead_ns: u64,
    /// Average overhead that a request waits for, over all traced requests.
    pub request_overhead_ns: u64,
    /// True if the calls go to another process, without a queue. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remote: bool,
}

/// Calls from one handler to another on the critical path of an operation. The numbers are averages of the requests
/// between the quartiles of each step, so they describe an operation of about the median duration.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AwaitedCalls {
    pub caller: String,
    pub callee: String,
    /// Number of calls.
    pub calls: f64,
    /// Number of those that go to another process.
    pub remote_calls: f64,
    /// Overhead of all these calls.
    pub overhead_ns: f64,
    /// Time that the operation waits for these calls, without the callee's calls to other handlers. Absent in reports of
    /// versions that did not store it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_ns: Option<f64>,
    /// True if they only store a message. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub queued: bool,
}

impl AwaitedCalls {
    /// Returns true for the way from the ingress, or to the state or a queue. A deployed monolith has these hops too.
    pub fn is_hop_of_cleave(&self) -> bool {
        self.queued
            || [&self.caller, &self.callee]
                .iter()
                .any(|name| RESERVED.contains(&name.as_str()))
    }
}

/// An HTTP request, with the calls that it caused.
#[derive(Debug, Clone, Default)]
pub struct TracedRequest {
    /// Absent for a request that the run did not record.
    step: Option<StepIndex>,
    duration_ns: u64,
    calls: Vec<Call>,
    /// Consumer and time until the end of each message.
    deliveries: Vec<(String, u64)>,
    /// Pairs of a handler and its node.
    nodes: BTreeSet<(String, String)>,
    waterfall: Waterfall,
}

#[derive(Debug, Clone)]
struct Call {
    /// Caller and callee.
    edge: (String, String),
    /// Absent if the call got no answer.
    overhead_ns: Option<u64>,
    /// Part of the critical path in this call, without the callee's calls to other handlers.
    waited_ns: u64,
    is_awaited: bool,
    is_queued: bool,
    /// True if it goes to another process. The queues are on the home node.
    is_remote: bool,
    bytes: i64,
}

impl TracedRequest {
    /// Reads the trace of a request, and those of its messages.
    pub fn new(step: Option<StepIndex>, trace: &TraceDetail, messages: &[TraceDetail]) -> Self {
        let own = trace
            .spans
            .iter()
            .zip(waited_ns(&trace.spans))
            .map(|(row, waited_ns)| (&row.span, !row.critical.is_empty(), waited_ns));
        let later = messages.iter().flat_map(|message| &message.spans);
        let spans = own.chain(later.map(|row| (&row.span, false, 0)));
        let calls = spans.filter_map(|(span, is_awaited, waited_ns)| {
            let callee = called_handler(span)?;
            let sizes = [ARGS_BYTES, VALUE_BYTES].map(|key| span.int_attribute(key).unwrap_or_default());
            let is_queued = span.transport == Some(Transport::Queue);
            Some(Call {
                edge: (span.handler.to_string(), callee.to_string()),
                overhead_ns: match span.stages {
                    Some(Stages::Caller(stages)) => Some(stages.overhead()),
                    _ => None,
                },
                waited_ns,
                is_awaited,
                is_queued,
                is_remote: span.transport.is_some_and(Transport::is_between_nodes)
                    || (is_queued && span.node != NodeName::home()),
                bytes: sizes.iter().sum(),
            })
        });
        let deliveries = messages.iter().filter_map(|message| {
            let consumer = &message.spans.first()?.span;
            let mut rows = messages.iter().chain([trace]).flat_map(|trace| &trace.spans);
            let sent = rows.find(|row| consumer.link.is_some_and(|link| link.span_id == row.span.span_id))?;
            let end_ns = consumer.start_unix_ns + consumer.duration_ns;
            Some((
                consumer.peer.as_ref()?.to_string(),
                end_ns.saturating_sub(sent.span.start_unix_ns),
            ))
        });
        let all = messages
            .iter()
            .chain([trace])
            .flat_map(|trace| &trace.spans)
            .map(|row| &row.span);
        let served = all.filter(|span| span.kind == SpanKind::Server);
        Self {
            nodes: served
                .map(|span| (span.handler.to_string(), span.node.to_string()))
                .collect(),
            waterfall: Waterfall::new(trace),
            step,
            duration_ns: trace.summary.duration_ns,
            calls: calls.collect(),
            deliveries: deliveries.collect(),
        }
    }
}

/// Returns the callee if a span is the call of a handler. No placement changes the calls to a database or a server.
fn called_handler(span: &Span) -> Option<&HandlerName> {
    let callee = span.peer.as_ref()?;
    (span.kind == SpanKind::Client && !callee.is_external()).then_some(callee)
}

/// Returns a time for each row. Each part of the critical path counts for the innermost call of a handler around it.
fn waited_ns(rows: &[SpanRow]) -> Vec<u64> {
    let mut waited = vec![0; rows.len()];
    let mut open_calls: Vec<usize> = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        open_calls.retain(|call| rows[*call].depth < row.depth);
        if called_handler(&row.span).is_some() {
            open_calls.push(index);
        }
        if let Some(call) = open_calls.last() {
            let parts = row.critical.iter().map(|(start, end)| end.saturating_sub(*start));
            waited[*call] += parts.sum::<u64>();
        }
    }
    waited
}

impl TracedCalls {
    /// Adds up the calls of some requests. `steps` has the number of steps of each operation.
    pub fn new(requests: &[TracedRequest], steps: &[usize]) -> Self {
        let count = requests.len().max(1) as f64;
        let calls = || requests.iter().flat_map(|request| &request.calls);
        let mut edges: Vec<EdgeStats> = grouped(calls().map(|call| (&call.edge, call)))
            .into_iter()
            .map(|((caller, callee), calls)| {
                let mut overheads: Vec<u64> = calls.iter().filter_map(|call| call.overhead_ns).collect();
                let awaited = calls.iter().filter(|call| call.is_awaited);
                EdgeStats {
                    caller: caller.clone(),
                    callee: callee.clone(),
                    calls_per_request: calls.len() as f64 / count,
                    overhead_ns: median(&mut overheads),
                    request_overhead_ns: (awaited.filter_map(|call| call.overhead_ns).sum::<u64>() as f64
                        / count) as u64,
                    remote: calls.iter().any(|call| call.is_remote && !call.is_queued),
                }
            })
            .collect();
        edges.sort_by_key(|edge| std::cmp::Reverse(edge.request_overhead_ns));
        let deliveries = grouped(requests.iter().flat_map(|request| request.deliveries.clone())).into_iter();
        let remote = calls().filter(|call| call.is_remote);
        let paths = steps.iter().enumerate();
        let nodes = BTreeSet::from_iter(requests.iter().flat_map(|request| &request.nodes));
        let typical = |operation| Some((operation, typical_request(requests, operation)?));
        Self {
            nodes: nodes.into_iter().rev().cloned().collect(),
            typical_requests: (0..steps.len()).filter_map(typical).collect(),
            requests: requests.len() as u64,
            edges,
            delivery_ns: deliveries
                .map(|(consumer, mut times)| (consumer, median(&mut times)))
                .collect(),
            bytes_per_request: remote.map(|call| call.bytes).sum::<i64>() as f64 / count,
            critical_paths: paths
                .filter_map(|(operation, steps)| {
                    Some((operation, critical_path(requests, operation, *steps)?))
                })
                .collect(),
        }
    }

    /// Returns the average number of calls to another process that a request causes.
    pub fn remote_per_request(&self) -> f64 {
        let remote = self.edges.iter().filter(|edge| edge.remote);
        remote.map(|edge| edge.calls_per_request).sum()
    }
}

/// Returns the calls that an operation waits for, or `None` if one of its steps has no trace.
fn critical_path(requests: &[TracedRequest], operation: usize, steps: usize) -> Option<Vec<AwaitedCalls>> {
    let mut weighted = Vec::new();
    for step in 0..steps {
        let is_own = |request: &&TracedRequest| request.step == Some(StepIndex { operation, step });
        let mut own: Vec<&TracedRequest> = requests.iter().filter(is_own).collect();
        own.sort_by_key(|request| request.duration_ns);
        let usual = Some(&own[own.len() / 4..own.len() - own.len() / 4]).filter(|usual| !usual.is_empty())?;
        let calls = usual.iter().flat_map(|request| &request.calls);
        let awaited = calls.filter(|call| call.is_awaited);
        weighted.extend(awaited.map(|call| (&call.edge, (call, 1.0 / usual.len() as f64))));
    }
    let edges = grouped(weighted).into_iter().map(|((caller, callee), calls)| {
        let sum = |value: fn(&Call) -> f64| calls.iter().map(|(call, weight)| value(call) * weight).sum();
        AwaitedCalls {
            caller: caller.clone(),
            callee: callee.clone(),
            queued: calls.iter().all(|(call, _)| call.is_queued),
            calls: sum(|_| 1.0),
            remote_calls: sum(|call| f64::from(call.is_remote)),
            overhead_ns: sum(|call| call.overhead_ns.unwrap_or_default() as f64),
            waited_ns: Some(sum(|call| call.waited_ns as f64)),
        }
    });
    Some(edges.collect())
}

/// Returns the request of median duration. Of several steps, it is from the one with the most calls.
fn typical_request(requests: &[TracedRequest], operation: usize) -> Option<Waterfall> {
    let own = requests.iter().filter_map(|request| {
        let index = request.step.filter(|index| index.operation == operation)?;
        Some((index.step, request))
    });
    let medians = grouped(own).into_values().map(|mut of_step| {
        of_step.sort_by_key(|request| request.duration_ns);
        of_step[of_step.len() / 2]
    });
    Some(
        medians
            .max_by_key(|request| request.calls.len())?
            .waterfall
            .clone(),
    )
}

fn grouped<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, Vec<V>> {
    let mut groups: BTreeMap<K, Vec<V>> = BTreeMap::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().push(value);
    }
    groups
}

#[cfg(test)]
pub mod tests;
