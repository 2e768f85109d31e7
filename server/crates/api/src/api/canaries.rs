//! `canaries` and `canaries/{name}`: starting, changing, promoting and rolling back the canary of a handler.

use axum::Json;
use cleave_protocol::HandlerName;
use cleave_protocol::api::Page;
use cleave_protocol::api::canaries::{Canary, CanarySettings, CanaryShare};

use super::extract::{EmptyBody, JsonBody, PathParam, QueryParams, WasmBody};
use super::handlers::{find_handler, handler_not_found};
use super::{AppState, JsonResult, single_page};
use crate::{ApiError, CanaryCommand, Precondition};

pub(super) async fn list(app: AppState) -> Json<Page<Canary>> {
    single_page(app.home.canaries())
}

pub(super) async fn show(app: AppState, PathParam(name): PathParam<HandlerName>) -> JsonResult<Canary> {
    find(&app, &name).map(Json)
}

pub(super) async fn start(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    QueryParams(settings): QueryParams<CanarySettings>,
    WasmBody(file): WasmBody,
) -> JsonResult<Canary> {
    check_share(settings.share)?;
    settings.rule().map_err(ApiError::invalid)?;
    run(
        app,
        name,
        CanaryCommand::Start(file, settings),
        Precondition::default(),
    )
    .await
}

pub(super) async fn set_share(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    precondition: Precondition,
    JsonBody(CanaryShare { share }): JsonBody<CanaryShare>,
) -> JsonResult<Canary> {
    check_share(share)?;
    run(app, name, CanaryCommand::SetShare(share), precondition).await
}

pub(super) async fn promote(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    precondition: Precondition,
    _: JsonBody<EmptyBody>,
) -> JsonResult<Canary> {
    run(app, name, CanaryCommand::Promote, precondition).await
}

pub(super) async fn roll_back(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    precondition: Precondition,
    _: JsonBody<EmptyBody>,
) -> JsonResult<Canary> {
    run(app, name, CanaryCommand::RollBack, precondition).await
}

async fn run(
    app: AppState,
    name: HandlerName,
    command: CanaryCommand,
    precondition: Precondition,
) -> JsonResult<Canary> {
    if let CanaryCommand::Start(..) = command {
        find_handler(&app, &name)?;
    } else {
        find(&app, &name)?;
    }
    app.home
        .control_canary(name.clone(), command, precondition)
        .await?;
    find(&app, &name).map(Json)
}

fn find(app: &AppState, name: &HandlerName) -> Result<Canary, ApiError> {
    let mut canaries = app.home.canaries().into_iter();
    match canaries.find(|canary| canary.handler == *name) {
        Some(canary) => Ok(canary),
        None if app.home.handler(name).is_none() => Err(handler_not_found(app, name)),
        None => Err(ApiError::not_found(format!(
            "`{name}` has no canary; start one with `cleave canary start`"
        ))),
    }
}

fn check_share(share: f64) -> Result<(), ApiError> {
    if (0.0..=1.0).contains(&share) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "the share is {share}; write a number from 0 to 1"
    )))
}
