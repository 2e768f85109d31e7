//! `traces`, `search`, `traces/{id}`, its `find` and `links`, and `steps`.

use axum::Json;
use axum::extract::RawQuery;
use cleave_protocol::TraceId;
use cleave_protocol::api::Page;
use cleave_protocol::api::search::SearchResult;
use cleave_protocol::api::traces::{
    FindQuery, FoundSpans, LinkedTrace, LinksQuery, StepsQuery, TraceDetail, TracePage, TraceQuery,
    TypicalSteps,
};

use super::extract::{PathParam, QueryParams};
use super::heatmap::parse_grid_size;
use super::{AppState, JsonResult, single_page};
use crate::ApiError;

pub(super) async fn list(
    app: AppState,
    QueryParams(query): QueryParams<TraceQuery>,
) -> JsonResult<TracePage> {
    Ok(Json(app.traces.list(&query).await?))
}

pub(super) async fn search(app: AppState, RawQuery(text): RawQuery) -> JsonResult<SearchResult> {
    let (size, filters) = parse_grid_size(&text.unwrap_or_default())?;
    Ok(Json(app.traces.search(&filters, &size).await?))
}

pub(super) async fn show(app: AppState, PathParam(id): PathParam<TraceId>) -> JsonResult<TraceDetail> {
    let detail = app.traces.get(id).await?;
    detail.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn find(
    app: AppState,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<FindQuery>,
) -> JsonResult<FoundSpans> {
    let found = app.traces.find_spans(id, &query).await?;
    found.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn links(
    app: AppState,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<LinksQuery>,
) -> JsonResult<Page<LinkedTrace>> {
    let linked = app.traces.linked_traces(id, query.span).await?;
    linked.map(single_page).ok_or_else(|| trace_not_found(id))
}

/// Returns 404 for an unknown trace, with the possible reasons.
pub(super) fn trace_not_found(id: TraceId) -> ApiError {
    ApiError::not_found(format!(
        "there is no trace {id}; it was not sampled, was deleted, or is not stored yet, as while its request runs"
    ))
}

pub(super) async fn steps(
    app: AppState,
    QueryParams(query): QueryParams<StepsQuery>,
) -> JsonResult<Page<TypicalSteps>> {
    Ok(single_page(app.traces.typical_stages(&query).await?))
}
