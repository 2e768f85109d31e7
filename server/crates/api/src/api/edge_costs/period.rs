//! The cost report of a chosen period. Its edges are those of the counters and those of the period's traces.
//!
//! Each number of errors is the length of the search to which the web UI links. A search that has not reached its end is
//! marked as cut, also if it has found nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use cleave_ingress::blocking::run_blocking;
use cleave_protocol::api::edge_costs::{EdgeCost, EdgeCosts, EdgeCostsQuery, FailedTraces};
use cleave_protocol::api::edges::{Edge, Latency};
use cleave_protocol::{ErrorCounts, Outcome, edge_name, http_call};
use cleave_router::edges::{EdgeKey, is_counted};
use cleave_traces::{TracedEdge, cost_report_for_period};
use tokio::time::Instant;

use super::wait_for_spans;
use crate::edge_list::edge_list;
use crate::{ApiError, Context};

/// Time after which the searches of a report read only their first page.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) async fn compute(context: &Context, query: EdgeCostsQuery) -> Result<EdgeCosts, ApiError> {
    let EdgeCostsQuery { since, until } = query;
    let counted = edge_list(context).await;
    wait_for_spans(context).await;
    let listed = with_traced(counted, context.traces.edges_of_period(since, until).await?);
    let requests = context.traces.requests_of_period(since, until).await?;
    let mut costs = run_blocking(move || cost_report_for_period(listed, &requests)).await?;

    let searches = Searches {
        context,
        period: query,
        deadline: Instant::now() + SEARCH_TIME_MAX,
    };
    for edge in &mut costs.edges {
        // The rate of an edge without counters is unknown, and not 0.
        if edge.calls > 0 {
            let key = EdgeKey::new(&edge.caller, &edge.callee, &edge.interface);
            edge.period_rate_per_s = context.edges.rate_between(&key, since, until);
        }
        searches.add_errors(edge).await?;
    }

    costs.now_unix_ms = context.recorder.clock().now_ms();
    Ok(costs)
}

/// Adds the edges that have no counters, because the node has restarted or their handler was deleted.
fn with_traced(mut edges: Vec<Edge>, traced: Vec<TracedEdge>) -> Vec<Edge> {
    let key = |edge: &Edge| (edge_name(&edge.caller, &edge.interface), edge.callee.clone());
    let known = BTreeSet::from_iter(edges.iter().map(key));

    let traced = traced.into_iter().map(without_counters);
    edges.extend(traced.filter(|edge| is_counted(&edge.interface) && !known.contains(&key(edge))));
    edges.sort_by_cached_key(|edge| EdgeKey::new(&edge.caller, &edge.callee, &edge.interface));
    edges
}

fn without_counters(edge: TracedEdge) -> Edge {
    let is_http = edge.name.is_http();
    Edge {
        caller: edge.name.caller,
        callee: edge.callee,
        interface: if is_http { http_call::interface().clone() } else { edge.name.interface },
        transport: edge.transport,
        configured_transport: None,
        calls: 0,
        errors: 0,
        errors_by_outcome: ErrorCounts::default(),
        returned_errors: 0,
        rate_per_s: 0.0,
        error_rate_per_s: 0.0,
        recent_errors: ErrorCounts::default(),
        bytes_in: 0,
        bytes_out: 0,
        latency_ns: Latency::default(),
        placements: Vec::new(),
        queue: None,
        policy: None,
        policy_status: None,
        policy_actions: Vec::new(),
    }
}

/// The searches for the errors of one report.
struct Searches<'a> {
    context: &'a Context,
    period: EdgeCostsQuery,
    deadline: Instant,
}

impl Searches<'_> {
    async fn add_errors(&self, edge: &mut EdgeCost) -> Result<(), ApiError> {
        let mut all = self.count(edge, None).await?;
        if all.traces > 0 {
            let mut counts = [0; ErrorCounts::OUTCOMES.len()];
            for (count, outcome) in counts.iter_mut().zip(ErrorCounts::OUTCOMES) {
                let found = self.count(edge, Some(outcome)).await?;
                *count = u64::from(found.traces);
                all.is_cut |= found.is_cut;
            }
            edge.period_failures_by_outcome = counts.into();
        }
        edge.period_failures = Some(all);

        if edge.is_delivery() {
            edge.period_returned_errors = Some(self.count(edge, Some(Outcome::ReturnedError)).await?);
        }
        Ok(())
    }

    /// Counts the traces of a search over several pages, because a page ends after some time, however few it has found.
    async fn count(&self, edge: &EdgeCost, outcome: Option<Outcome>) -> Result<FailedTraces, ApiError> {
        let mut search = edge.failure_query(outcome, self.period.since, self.period.until);
        let mut traces = 0;
        loop {
            search.limit = Some(FailedTraces::COUNTED_MAX - traces);
            let page = self.context.traces.list(&search).await?;
            let found = FailedTraces::from(&page);
            traces += found.traces;

            if !found.is_cut || traces >= FailedTraces::COUNTED_MAX || Instant::now() >= self.deadline {
                return Ok(FailedTraces { traces, ..found });
            }
            search.before = page.next;
        }
    }
}
