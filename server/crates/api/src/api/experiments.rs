//! `experiments`: the lease of a running experiment, and its sides.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::experiments::{Experiment, ExperimentProgress, NewExperiment, Overlay, Side};
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::side_figures::{SideFigures, SideFiguresQuery};
use http::StatusCode;

use super::extract::{JsonBody, PathParam, QueryParams};
use super::{AppState, JsonResult, faults, single_page};
use crate::ApiError;

pub(super) async fn begin(
    app: AppState,
    JsonBody(new): JsonBody<NewExperiment>,
) -> Result<(StatusCode, Json<Experiment>), ApiError> {
    Ok((StatusCode::CREATED, Json(app.experiments.begin(&new).await?)))
}

pub(super) async fn renew(
    app: AppState,
    PathParam(id): PathParam<String>,
    JsonBody(ExperimentProgress { progress }): JsonBody<ExperimentProgress>,
) -> JsonResult<Experiment> {
    app.experiments.renew(&id, &progress).await.map(Json)
}

pub(super) async fn set_overlay(
    app: AppState,
    PathParam(id): PathParam<String>,
    JsonBody(overlay): JsonBody<Overlay>,
) -> Result<(StatusCode, Json<Side>), ApiError> {
    // Only the side knows its replicas.
    let fault = overlay.fault.clone().map(|fault| HandlerFault {
        replica: None,
        ..fault
    });
    faults::check(&app, fault.as_slice())?;

    let side = app.experiments.set_overlay(&id, overlay).await?;
    Ok((StatusCode::ACCEPTED, Json(side)))
}

pub(super) async fn sides(app: AppState, PathParam(id): PathParam<String>) -> JsonResult<Page<Side>> {
    app.experiments.sides(&id).map(single_page)
}

pub(super) async fn side_figures(
    app: AppState,
    PathParam(id): PathParam<String>,
    QueryParams(query): QueryParams<SideFiguresQuery>,
) -> JsonResult<SideFigures> {
    app.experiments.side_figures(&id, query).await.map(Json)
}

pub(super) async fn end(app: AppState, PathParam(id): PathParam<String>) -> JsonResult<Experiment> {
    app.experiments.end(&id).await.map(Json)
}
