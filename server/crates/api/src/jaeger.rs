//! Jaeger's query API under `/jaeger`. Jaeger's current UI searches with `/api/v3` and uses v1 for single traces and
//! dependencies. Grafana and older UIs use only v1.
//!
//! Times in v1 are whole microseconds, which is a limit of that API; v3 has nanoseconds. `trace_search` limits the cost
//! of a search. Each version has its own form of errors.

mod dependencies;
mod params;
mod v1;

use std::collections::BTreeSet;

use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use cleave_protocol::api::traces::TraceSummary;
use cleave_spans::otlp::{self, Encoding, TracesData};
use cleave_traces::SpanColumns;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};

use super::request_guard;
use super::state::AppState;
use super::trace_search::{self, MatchedTrace, TraceSearch};
use crate::ApiError;
use params::{QueryPairs, parse_v3_search};

/// Returns the router for all paths below `/jaeger`.
pub(super) fn router() -> Router<AppState> {
    Router::new()
        .route("/api/v3/services", get(services))
        .route("/api/v3/operations", get(operations))
        .route("/api/v3/traces", get(traces))
        .route("/api/v3/traces/{id}", get(trace))
        .route("/api/v3/trace-summaries", get(summaries))
        .route("/api/v3/dependencies", get(dependencies))
        .route("/api/services", get(v1::services))
        .route("/api/services/{service}/operations", get(v1::operations))
        .route("/api/operations", get(v1::operations_for_service))
        .route("/api/traces", get(v1::traces))
        .route("/api/traces/{id}", get(v1::trace))
        .route("/api/dependencies", get(v1::dependencies))
}

/// Error in the form of Jaeger's v3 gateway.
struct JaegerError(ApiError);

impl<E: Into<ApiError>> From<E> for JaegerError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for JaegerError {
    fn into_response(self) -> Response {
        let status = self.0.status();
        let error = json!({ "httpCode": status.as_u16(), "message": self.0.problem().detail });
        (status, Json(json!({ "error": error }))).into_response()
    }
}

type JaegerResult = Result<Json<Value>, JaegerError>;

async fn services(app: AppState) -> JaegerResult {
    let services = trace_search::services(&app.traces).await?;
    Ok(Json(json!({ "services": services })))
}

async fn operations(app: AppState, Query(parameters): Query<QueryPairs>) -> JaegerResult {
    let service = parameters.get("service");
    let handler = otlp::handler_name_for_service(
        service.ok_or_else(|| ApiError::invalid("parameter `service` is required"))?,
    );
    let kind = params::param_alias(&parameters, "spanKind", "span_kind");
    let operations = trace_search::operations(&app.traces, Some(handler)).await?;
    let operations: Vec<Value> = operations
        .into_iter()
        .filter(|(_, of)| kind.is_none_or(|kind| kind.eq_ignore_ascii_case(of)))
        .map(|(name, kind)| json!({ "name": name, "spanKind": kind }))
        .collect();
    Ok(Json(json!({ "operations": operations })))
}

async fn search(app: &AppState, wanted: &TraceSearch) -> Result<Vec<MatchedTrace>, ApiError> {
    let traces = &app.traces;
    trace_search::load_all(traces, &trace_search::find(traces, wanted).await?).await
}

async fn traces(app: AppState, Query(parameters): Query<QueryPairs>) -> Result<Response, JaegerError> {
    let hits = search(&app, &parse_v3_search(&parameters)?).await?;
    if hits.is_empty() {
        return Err(ApiError::not_found("No traces found").into());
    }
    let resource_spans = hits.into_iter().flat_map(|hit| hit.otlp.resource_spans).collect();
    Ok(wrap_result(&TracesData { resource_spans }))
}

async fn trace(app: AppState, Path(id): Path<String>) -> Result<Response, JaegerError> {
    let hit = trace_search::load_by_id(&app.traces, &id).await?;
    Ok(wrap_result(&hit.otlp))
}

/// Wraps spans in a `result` object, as Jaeger's gateway does.
fn wrap_result(data: &TracesData) -> Response {
    let data = otlp::encode(data, Encoding::Json);
    let body = [&b"{\"result\":"[..], &data, b"}"].concat();
    ([(CONTENT_TYPE, request_guard::APPLICATION_JSON)], body).into_response()
}

async fn summaries(app: AppState, Query(parameters): Query<QueryPairs>) -> JaegerResult {
    let traces = &app.traces;
    let mut summaries = Vec::new();
    for found in trace_search::find(traces, &parse_v3_search(&parameters)?).await? {
        // The trace may have been deleted since the search.
        if let Some(columns) = traces.span_columns(found.trace_id).await? {
            let root_name = trace_search::root_name(traces, &found, &columns).await?;
            summaries.push(summary(&found, &root_name, &columns));
        }
    }
    Ok(Json(json!({ "summaries": summaries })))
}

fn summary(of: &TraceSummary, root_name: &str, columns: &SpanColumns) -> Value {
    let ids: BTreeSet<u64> = columns.id.iter().copied().collect();
    let parents = columns.parent.iter().filter(|parent| **parent != 0);
    let orphans = parents.filter(|parent| !ids.contains(parent)).count();
    let services: Vec<Value> = trace_search::spans_by_handler(columns)
        .into_iter()
        .map(|(name, (count, failed))| json!({ "name": name, "spanCount": count, "errorSpanCount": failed }))
        .collect();
    json!({
        "traceId": of.trace_id,
        "rootServiceName": of.handler,
        "rootOperationName": root_name,
        "minStartTimeUnixNano": of.start_unix_ns.to_string(),
        "maxEndTimeUnixNano": of.start_unix_ns.saturating_add(of.duration_ns).to_string(),
        "spanCount": of.spans,
        "errorSpanCount": of.errors,
        "orphanSpanCount": orphans,
        "services": services,
    })
}

async fn dependencies(app: AppState, Query(parameters): Query<QueryPairs>) -> JaegerResult {
    let dependencies = dependencies::list(&app, &parameters, |calls| calls.to_string().into()).await?;
    Ok(Json(json!({ "dependencies": dependencies })))
}
