//! `traces/{id}/rows`, `/overview`, `/path` and `/spans/{span}`: parts of a trace, for traces of any size.

use axum::Json;
use axum::extract::{Path, State};
use cleave_ingress::error::Failure;
use protocol::api::path::TracePath;
use protocol::api::rows::{CallDetail, Overview, OverviewQuery, Rows, RowsQuery};
use protocol::{SpanId, TraceId};

use super::AppState;
use super::extract::{PathParam, QueryParams};
use super::recorded_calls;
use super::traces::trace_not_found;

pub(super) async fn rows(
    State(shared): State<AppState>,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<RowsQuery>,
) -> Result<Json<Rows>, Failure> {
    let rows = shared.context.traces.rows(id, &query).await?;
    rows.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn overview(
    State(shared): State<AppState>,
    PathParam(id): PathParam<TraceId>,
    QueryParams(query): QueryParams<OverviewQuery>,
) -> Result<Json<Overview>, Failure> {
    let overview = shared.context.traces.overview(id, &query).await?;
    overview.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn path(
    State(shared): State<AppState>,
    PathParam(id): PathParam<TraceId>,
) -> Result<Json<TracePath>, Failure> {
    let path = shared.context.traces.end_to_end_path(id).await?;
    path.map(Json).ok_or_else(|| trace_not_found(id))
}

pub(super) async fn call(
    State(shared): State<AppState>,
    Path((id, span)): Path<(String, String)>,
) -> Result<Json<CallDetail>, Failure> {
    let id: TraceId = parse(&id)?;
    let span: SpanId = parse(&span)?;
    let call = shared.context.traces.call(id, span).await?;
    let detail = call.map(|mut call| {
        call.arguments = recorded_calls::recorded_arguments(&shared.context, &call.own.span);
        Json(call)
    });
    detail.ok_or_else(|| Failure::not_found(format!("there is no span {span} in trace {id}")))
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, Failure> {
    text.parse()
        .map_err(|error: T::Err| Failure::invalid(error.to_string()))
}
