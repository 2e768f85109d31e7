//! `traces`, `traces/{id}`, its `find` and `links`, and `steps`.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::TraceId;
use protocol::api::Page;
use protocol::api::traces::{
    FindQuery, FoundSpans, LinkedTrace, LinksQuery, StepsQuery, TraceDetail, TracePage, TraceQuery,
    TypicalSteps,
};

use super::extract::{PathParam, QueryParams};
use super::{AppState, single_page};

pub(super) async fn list(
    State(shared): State<AppState>,
    QueryParams(query): QueryParams<TraceQuery>,
) -> Result<Json<TracePage>, Failure> {
    Ok(Json(shared.context.traces.list(&query).await?))
}

pub(super) async fn show(
    State(shared): State<AppState>,
    PathParam(id): PathParam<TraceId>,
) -> Result<Json<TraceDetail>, Failure> {
    let detail = shared.context.traces.get(id).await?;
    detail.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn find(
    State(shared): State<AppState>,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<FindQuery>,
) -> Result<Json<FoundSpans>, Failure> {
    let found = shared.context.traces.find_spans(id, &query).await?;
    found.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn links(
    State(shared): State<AppState>,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<LinksQuery>,
) -> Result<Json<Page<LinkedTrace>>, Failure> {
    let linked = shared.context.traces.linked_traces(id, query.span).await?;
    linked.map(single_page).ok_or_else(|| trace_not_found(id))
}

/// Returns 404 for an unknown trace, with the possible reasons.
pub(super) fn trace_not_found(id: TraceId) -> Failure {
    Failure::not_found(format!(
        "there is no trace {id}; it was not sampled, is not stored yet, or was deleted"
    ))
}

pub(super) async fn steps(
    State(shared): State<AppState>,
    QueryParams(query): QueryParams<StepsQuery>,
) -> Result<Json<Page<TypicalSteps>>, Failure> {
    Ok(single_page(shared.context.traces.typical_stages(&query).await?))
}
