//! `canaries` and `canaries/{name}`: starting, changing, promoting and rolling back the canary of a handler.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::HandlerName;
use protocol::api::Page;
use protocol::api::canaries::{Canary, CanarySettings, CanaryShare};

use super::extract::{EmptyBody, JsonBody, PathParam, QueryParams, WasmBody};
use super::handlers::handler_not_found;
use super::{AppState, single_page};
use crate::CanaryCommand;

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<Canary>> {
    single_page(shared.context.home.canaries())
}

pub(super) async fn show(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
) -> Result<Json<Canary>, Failure> {
    find(&shared, &name)
}

pub(super) async fn start(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
    QueryParams(settings): QueryParams<CanarySettings>,
    WasmBody(file): WasmBody,
) -> Result<Json<Canary>, Failure> {
    check_share(settings.share)?;
    settings.rule().map_err(Failure::invalid)?;
    run(shared, name, CanaryCommand::Start(file, settings)).await
}

pub(super) async fn set_share(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
    JsonBody(CanaryShare { share }): JsonBody<CanaryShare>,
) -> Result<Json<Canary>, Failure> {
    check_share(share)?;
    run(shared, name, CanaryCommand::SetShare(share)).await
}

pub(super) async fn promote(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
    JsonBody(EmptyBody {}): JsonBody<EmptyBody>,
) -> Result<Json<Canary>, Failure> {
    run(shared, name, CanaryCommand::Promote).await
}

pub(super) async fn roll_back(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
    JsonBody(EmptyBody {}): JsonBody<EmptyBody>,
) -> Result<Json<Canary>, Failure> {
    run(shared, name, CanaryCommand::RollBack).await
}

async fn run(shared: AppState, name: HandlerName, command: CanaryCommand) -> Result<Json<Canary>, Failure> {
    match command {
        CanaryCommand::Start(..) => drop(
            shared
                .context
                .home
                .handler(&name)
                .ok_or_else(|| handler_not_found(&name))?,
        ),
        _ => drop(find(&shared, &name)?),
    }
    shared.context.home.control_canary(name.clone(), command).await?;
    find(&shared, &name)
}

fn find(shared: &AppState, name: &HandlerName) -> Result<Json<Canary>, Failure> {
    let mut canaries = shared.context.home.canaries().into_iter();
    match canaries.find(|canary| canary.handler == *name) {
        Some(canary) => Ok(Json(canary)),
        None if shared.context.home.handler(name).is_none() => Err(handler_not_found(name)),
        None => Err(Failure::not_found(format!(
            "`{name}` has no canary; start one with `cleave canary start`"
        ))),
    }
}

fn check_share(share: f64) -> Result<(), Failure> {
    if (0.0..=1.0).contains(&share) {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "the share is {share}; write a number from 0 to 1"
    )))
}
