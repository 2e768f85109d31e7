//! `handlers`, `handlers/{name}`, and restarting, stopping and starting a handler.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use http::StatusCode;
use protocol::HandlerName;
use protocol::api::Page;
use protocol::api::handlers::{Handler, HandlerAction, HandlerDetail};

use super::extract::{EmptyBody, JsonBody, PathParam, WasmBody};
use super::{AppState, single_page};

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<Handler>> {
    single_page(shared.context.home.handlers())
}

pub(super) async fn show(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
) -> Result<Json<HandlerDetail>, Failure> {
    shared
        .context
        .home
        .handler(&name)
        .map(Json)
        .ok_or_else(|| handler_not_found(&name))
}

pub(super) async fn put(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
    WasmBody(bytes): WasmBody,
) -> Result<Json<Handler>, Failure> {
    Ok(Json(shared.context.home.put_handler(name, bytes).await?))
}

pub(super) async fn delete(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
) -> Result<StatusCode, Failure> {
    if shared.context.home.delete_handler(name.clone()).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(handler_not_found(&name))
    }
}

pub(super) fn control(
    action: HandlerAction,
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
    JsonBody(EmptyBody {}): JsonBody<EmptyBody>,
) -> Result<StatusCode, Failure> {
    match shared.context.home.control_handler(&name, action)? {
        true => Ok(StatusCode::NO_CONTENT),
        false if shared.context.home.handler(&name).is_none() => Err(handler_not_found(&name)),
        false => Err(Failure::invalid(format!(
            "`{name}` is not in service, so it cannot {}; see `cleave handler ls`",
            action.as_str()
        ))),
    }
}

pub(super) fn handler_not_found(name: &HandlerName) -> Failure {
    if name.is_external() {
        return Failure::not_found(format!(
            "`{name}` is a database or a server, not a handler; name a handler that calls it, see `cleave edge ls`"
        ));
    }
    Failure::not_found(format!("there is no handler `{name}`; see `cleave handler ls`"))
}
