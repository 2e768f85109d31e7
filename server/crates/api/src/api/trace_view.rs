//! `traces/{id}/rows`, `/overview`, `/path`, `/events` and `/spans/{span}`: parts of a trace, for traces of any size.

use axum::Json;
use axum::extract::Path;
use cleave_protocol::api::path::TracePath;
use cleave_protocol::api::rows::{CallDetail, Overview, OverviewQuery, Rows, RowsQuery, TraceEvents};
use cleave_protocol::{SpanId, TraceId};

use super::extract::{PathParam, QueryParams};
use super::recorded_calls;
use super::traces::trace_not_found;
use super::{AppState, JsonResult};
use crate::ApiError;

pub(super) async fn rows(
    app: AppState,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<RowsQuery>,
) -> JsonResult<Rows> {
    let rows = app.traces.rows(id, &query).await?;
    rows.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn overview(
    app: AppState,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<OverviewQuery>,
) -> JsonResult<Overview> {
    let overview = app.traces.overview(id, &query).await?;
    overview.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn path(app: AppState, PathParam(id): PathParam<TraceId>) -> JsonResult<TracePath> {
    let path = app.traces.end_to_end_path(id).await?;
    path.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn events(app: AppState, PathParam(id): PathParam<TraceId>) -> JsonResult<TraceEvents> {
    let events = app.traces.events(id).await?;
    events.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn call(app: AppState, Path((id, span)): Path<(String, String)>) -> JsonResult<CallDetail> {
    let id: TraceId = id.parse().map_err(ApiError::invalid)?;
    let span: SpanId = span.parse().map_err(ApiError::invalid)?;
    let call = app.traces.call(id, span).await?;
    let detail = call.map(|mut call| {
        call.arguments = recorded_calls::recorded_arguments(&app, &call.own.span);
        Json(call)
    });
    detail.ok_or_else(|| ApiError::not_found(format!("there is no span {span} in trace {id}")))
}
