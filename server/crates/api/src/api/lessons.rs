//! `lessons`: the leases of the tour and the labs. The node keeps them, see [`crate::LessonApi`].

use std::time::Duration;

use axum::Json;
use cleave_protocol::api::lessons::{EXPIRES_IN_MS_MAX, ID_BYTES_MAX, Lesson, LessonChange, LessonRenewal};
use http::StatusCode;

use super::extract::{JsonBody, PathParam, check_range};
use super::{AppState, JsonResult, faults};
use crate::ApiError;

pub(super) async fn renew(
    app: AppState,
    PathParam(id): PathParam<String>,
    JsonBody(LessonRenewal { expires_in_ms }): JsonBody<LessonRenewal>,
) -> JsonResult<Lesson> {
    if id.len() > ID_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "the id of the lesson has {} bytes; use at most {ID_BYTES_MAX}",
            id.len()
        )));
    }
    check_range("expires_in_ms", expires_in_ms, 1..=EXPIRES_IN_MS_MAX)?;

    app.lessons
        .renew(id, Duration::from_millis(expires_in_ms))
        .map(Json)
}

pub(super) async fn change(
    app: AppState,
    PathParam(id): PathParam<String>,
    JsonBody(change): JsonBody<LessonChange>,
) -> JsonResult<Lesson> {
    match &change {
        LessonChange::Inject(injected) => faults::check(&app, injected)?,
        LessonChange::Pause { expires_in_ms, .. } => {
            check_range("expires_in_ms", *expires_in_ms, 0..=EXPIRES_IN_MS_MAX)?;
        }
        LessonChange::Place(_)
        | LessonChange::Kill(_)
        | LessonChange::Queue(_)
        | LessonChange::EndFaults(_)
        | LessonChange::OwnMessage { .. } => {}
    }
    app.lessons.change(id, change).await.map(Json)
}

pub(super) async fn end(app: AppState, PathParam(id): PathParam<String>) -> Result<StatusCode, ApiError> {
    if !app.lessons.end(id.clone()).await {
        return Err(ApiError::not_found(format!(
            "there is no lesson `{id}`; if its lease has ended, so have its changes"
        )));
    }
    Ok(StatusCode::NO_CONTENT)
}
