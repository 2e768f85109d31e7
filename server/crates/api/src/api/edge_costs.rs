//! `edges/costs`: the cost report of all edges. The report of the newest requests is cached for all clients.

mod period;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use cleave_ingress::blocking::run_blocking;
use cleave_protocol::api::edge_costs::{EdgeCosts, EdgeCostsQuery};
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::external_edges::ExternalEdgesQuery;
use cleave_protocol::{HandlerName, edge_name};
use cleave_traces::cost_report;
use tokio::time::Instant;

use super::extract::QueryParams;
use super::{AppState, JsonResult};
use crate::ApiError;
use crate::Context;
use crate::edge_list::edge_list;

/// Time for which a report is reused. The next one reads only the traces that are new.
const CACHE_TTL: Duration = Duration::from_secs(2);
/// Maximum time to wait for the newest spans. If the store is slower, the report goes without them.
const WRITER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn show(
    app: AppState,
    QueryParams(query): QueryParams<EdgeCostsQuery>,
) -> JsonResult<EdgeCosts> {
    let EdgeCostsQuery { since, until } = query;
    // This also checks the period.
    let external = app
        .external_edges
        .get(&app, ExternalEdgesQuery { since, until })
        .await?;
    Ok(Json(EdgeCosts {
        counted_since_unix_ms: app.edges.counted_since_unix_ms(),
        external: (!external.services.is_empty()).then_some(external),
        ..Arc::unwrap_or_clone(of_handlers(&app, query).await?)
    }))
}

async fn of_handlers(app: &AppState, query: EdgeCostsQuery) -> Result<Arc<EdgeCosts>, ApiError> {
    // One report is computed at a time.
    let mut newest = app.cost_report.lock().await;
    if query != EdgeCostsQuery::default() {
        return Ok(Arc::new(period::compute(app, query).await?));
    }
    let placed_ms = app.edges.placed_since_unix_ns().div_ceil(1_000_000);
    let fresh = newest
        .as_ref()
        .filter(|(computed, report)| computed.elapsed() < CACHE_TTL && report.now_unix_ms > placed_ms);
    if let Some((_, report)) = fresh {
        return Ok(Arc::clone(report));
    }
    let report = Arc::new(compute(app).await?);
    *newest = Some((Instant::now(), Arc::clone(&report)));
    Ok(report)
}

async fn compute(context: &Context) -> Result<EdgeCosts, ApiError> {
    // Read first, so that the report is older than a change of the placement that it may have missed.
    let now_unix_ms = context.recorder.clock().now_ms();
    let since_unix_ns = context.edges.placed_since_unix_ns();
    let listed = edge_list(context).await;
    wait_for_spans(context).await;
    let requests = context.traces.request_samples(search_keys(&listed)).await?;
    let costs = run_blocking(move || cost_report(listed, &requests, since_unix_ns)).await?;
    Ok(EdgeCosts { now_unix_ms, ..costs })
}

/// Spans are stored in batches. Without this, an edge that was just called would have calls, but no sample.
async fn wait_for_spans(context: &Context) {
    let _ = tokio::time::timeout(WRITER_TIMEOUT, context.traces.wait_for_writer()).await;
}

/// Returns the name of each edge, with its callee if the name alone also stands for other edges. The index of the
/// traces has no external callees.
fn search_keys(edges: &[Edge]) -> Vec<(String, Option<HandlerName>)> {
    let mut callees: BTreeMap<String, Vec<&HandlerName>> = BTreeMap::new();
    for edge in edges {
        let name = edge_name(&edge.caller, &edge.interface);
        callees.entry(name).or_default().push(&edge.callee);
    }
    let keys = callees.iter().flat_map(|(name, callees)| {
        let callees = callees
            .iter()
            .map(|callee| (callees.len() > 1 && !callee.is_external()).then(|| (*callee).clone()));
        callees.map(|callee| (name.clone(), callee))
    });
    keys.collect()
}
