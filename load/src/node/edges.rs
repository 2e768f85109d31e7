//! Calls between handlers, from the traces that the server stored during a run.
//!
//! The overhead of a call is its time without the work of the callee and its own calls. So the overheads of all edges
//! add up, and their differences show which boundary makes a placement slower.
//!
//! The server computes the overheads. Calls are counted here, in complete traces of HTTP requests and of the messages
//! that they sent. So the counts depend neither on the time at which a consumer ran, nor on spans that are still missing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use protocol::api::edge_costs::EdgeCosts;
use protocol::span::SpanStatus;
use protocol::{ErrorCode, SpanKind};
use serde::{Deserialize, Serialize};

use crate::node::api::Api;
use crate::statistics::statements::TracedStatements;

/// Largest number of requests of a placement whose calls are counted. Each is one request to the API.
const COUNTED_MAX: usize = 1_000;
/// Time after a response until the trace of its request can be listed.
const STORE_TIME: Duration = Duration::from_millis(500);
/// Time limit for the last traces to be complete.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Calls in the traced requests of a placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TracedCalls {
    /// Number of traced HTTP requests.
    pub requests: u64,
    /// Calls between two handlers, the largest overhead first.
    pub edges: Vec<EdgeStats>,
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
    /// Average overhead in a request, over all traced requests. Concurrent calls count once.
    pub request_overhead_ns: u64,
    /// True if the calls go to another process, without a queue. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remote: bool,
}

impl TracedCalls {
    /// Returns the average number of calls to another process that a request causes.
    pub fn remote_per_request(&self) -> f64 {
        let remote = self.edges.iter().filter(|edge| edge.remote);
        remote.map(|edge| edge.calls_per_request).sum()
    }
}

/// Reads the calls of requests that started in one of these periods, and adds their traces to `statements`.
pub async fn read(
    api: &Api,
    periods: &[Range<Instant>],
    statements: &mut TracedStatements,
) -> anyhow::Result<TracedCalls> {
    if let Some(last) = periods.last() {
        tokio::time::sleep_until((last.end.min(Instant::now()) + STORE_TIME).into()).await;
    }
    // An empty period costs nothing, and tells the time on the server's clock.
    let server_ms = api.edge_costs(0, 0).await?.now_unix_ms;
    let now = Instant::now();
    let unix_ms = |at: Instant| {
        let ago = now.saturating_duration_since(at).as_millis();
        server_ms.saturating_sub(ago as u64)
    };
    let periods: Vec<Range<u64>> = periods
        .iter()
        .map(|period| unix_ms(period.start)..unix_ms(period.end))
        .collect();
    // If the traces cannot be listed, the counts of the server remain.
    let counted = count(api, &periods, statements).await.unwrap_or_default();
    let mut costs = Vec::with_capacity(periods.len());
    for period in &periods {
        costs.push(api.edge_costs(period.start, period.end).await?);
    }
    let mut calls = combine(&costs);
    for edge in &mut calls.edges {
        if let Some(count) = counted.calls.get(&(edge.caller.clone(), edge.callee.clone())) {
            edge.calls_per_request = *count as f64 / counted.requests as f64;
        }
    }
    Ok(calls)
}

/// Number of HTTP requests, and of the calls that they caused by caller and callee.
#[derive(Debug, Default)]
struct Counted {
    requests: usize,
    calls: BTreeMap<(String, String), u64>,
}

/// Counts the calls of the newest requests of each period.
async fn count(
    api: &Api,
    periods: &[Range<u64>],
    statements: &mut TracedStatements,
) -> anyhow::Result<Counted> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut counted = Counted::default();
    for period in periods {
        let page = api.request_traces(period, COUNTED_MAX.div_ceil(periods.len()), None);
        // The oldest first, because the newest may still be running.
        for summary in page.await?.items.iter().rev() {
            let Some(trace) = api.complete_trace(summary.trace_id, deadline).await else {
                continue;
            };
            // A request that was shed lacks some of its calls.
            let mut statuses = trace.spans.iter().map(|row| &row.span.status);
            if statuses.any(|status| {
                matches!(
                    status,
                    SpanStatus::Failed {
                        code: ErrorCode::Overloaded,
                        ..
                    }
                )
            }) {
                continue;
            }
            let messages = api.message_traces(&trace, deadline).await;
            statements.add_request(&trace, &messages);
            for span in messages.iter().chain([&trace]).flat_map(|trace| &trace.spans) {
                let span = &span.span;
                counted.requests += usize::from(span.is_request());
                if let Some(callee) = span.peer.as_ref().filter(|_| span.kind == SpanKind::Client) {
                    let edge = (span.handler.to_string(), callee.to_string());
                    *counted.calls.entry(edge).or_default() += 1;
                }
            }
        }
    }
    Ok(counted)
}

/// Adds up the calls of several periods. Medians are averaged by their number of calls.
fn combine(periods: &[EdgeCosts]) -> TracedCalls {
    #[derive(Default)]
    struct Sum {
        calls: f64,
        overhead_ns: f64,
        request_overhead_ns: f64,
        remote: bool,
    }
    let mut sums: BTreeMap<(&str, &str), Sum> = BTreeMap::new();
    // No placement changes the calls to a database or a server.
    let edges = periods.iter().flat_map(|costs| &costs.edges);
    for edge in edges.filter(|edge| !edge.callee.is_external()) {
        let Some(sample) = &edge.sample else { continue };
        let sum = sums
            .entry((edge.caller.as_str(), edge.callee.as_str()))
            .or_default();
        sum.remote |= edge.transport.is_between_nodes();
        sum.calls += f64::from(sample.calls);
        sum.overhead_ns += f64::from(sample.calls) * sample.overhead_p50_ns as f64;
        sum.request_overhead_ns += f64::from(sample.requests) * sample.request_overhead_ns as f64;
    }
    let requests: u64 = periods.iter().map(|costs| u64::from(costs.requests)).sum();
    let each = requests.max(1) as f64;
    let stats = |((caller, callee), sum): ((&str, &str), Sum)| EdgeStats {
        caller: caller.to_owned(),
        callee: callee.to_owned(),
        calls_per_request: sum.calls / each,
        overhead_ns: (sum.overhead_ns / sum.calls.max(1.0)) as u64,
        request_overhead_ns: (sum.request_overhead_ns / each) as u64,
        remote: sum.remote,
    };
    let mut edges: Vec<EdgeStats> = sums.into_iter().map(stats).collect();
    edges.sort_by_key(|edge| std::cmp::Reverse(edge.request_overhead_ns));
    TracedCalls { requests, edges }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a period with 10 requests, of which 5 call the catalog twice.
    fn period(overhead_ns: u64) -> EdgeCosts {
        let stages = serde_json::to_value(protocol::CallerStages::default()).unwrap();
        let edge = |interface: &str| {
            serde_json::json!({
                "caller": "frontend", "callee": "catalog", "interface": interface, "transport": "quic",
                "calls": 99, "errors": 0, "rate_per_s": 1.0, "call_bytes": 1, "reply_bytes": 1, "p50_ns": 1,
                "p99_ns": 1,
                "sample": {
                    "calls": 10, "requests": 5, "calls_per_request": 2.0, "p50": stages, "p99": stages,
                    "carried_p50_ns": overhead_ns, "carried_p99_ns": overhead_ns, "share": 0.5, "carried_share": 0.1,
                    "request_overhead_ns": 2 * overhead_ns,
                },
            })
        };
        let edges = [
            edge("shop:catalog/catalog@0.1.0"),
            edge("shop:catalog/search@0.1.0"),
        ];
        serde_json::from_value(serde_json::json!({ "requests": 10, "calls": 20, "edges": edges })).unwrap()
    }

    #[test]
    fn edges_cover_all_periods_and_interfaces() {
        let calls = combine(&[period(100), period(300)]);
        assert_eq!((calls.requests, calls.edges.len()), (20, 1));
        let edge = &calls.edges[0];
        assert_eq!((edge.calls_per_request, edge.overhead_ns), (2.0, 200));
        // Two interfaces × half of the requests × two calls × 200 ns.
        assert_eq!(edge.request_overhead_ns, 400);
        assert_eq!(calls.remote_per_request(), 2.0);
        assert_eq!(combine(&[]), TracedCalls::default());
    }
}
