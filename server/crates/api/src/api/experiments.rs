//! `experiments`: the lease of a running experiment, and its overlay.

use axum::Json;
use cleave_protocol::api::experiments::{Experiment, ExperimentProgress, NewExperiment, Overlay};
use cleave_protocol::api::placement::Accepted;
use http::StatusCode;

use super::extract::{JsonBody, PathParam};
use super::{AppState, JsonResult, faults};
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
) -> Result<(StatusCode, Json<Accepted>), ApiError> {
    faults::check(&app, overlay.fault.as_slice())?;
    let accepted = app.experiments.set_overlay(&id, overlay).await?;
    if !app.policies.wait_until_applied().await {
        return Err(ApiError::unavailable(
            "not all nodes have confirmed the settings of the experiment; see `cleave node ls`",
        ));
    }
    Ok((StatusCode::ACCEPTED, Json(accepted)))
}

pub(super) async fn end(app: AppState, PathParam(id): PathParam<String>) -> JsonResult<Experiment> {
    app.experiments.end(&id).await.map(Json)
}
