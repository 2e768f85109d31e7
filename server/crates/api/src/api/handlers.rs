//! `handlers`, `handlers/{name}`, and restarting, stopping and starting a handler.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::composition::DeployQuery;
use cleave_protocol::api::deployment::DeploymentQuery;
use cleave_protocol::api::handlers::{Handler, HandlerAction, HandlerDetail};
use cleave_protocol::{HandlerName, did_you_mean};
use http::StatusCode;

use super::extract::{EmptyBody, JsonBody, PathParam, QueryParams, WasmBody};
use super::wasm_form::WasmFormBody;
use super::{AppState, JsonResult, single_page};
use crate::{ApiError, Context, Deployment, HandlerFile, Precondition};

pub(super) async fn list(app: AppState) -> Json<Page<Handler>> {
    single_page(app.home.handlers())
}

pub(super) async fn show(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
) -> JsonResult<HandlerDetail> {
    find_handler(&app, &name).map(Json)
}

pub(super) async fn put(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    QueryParams(query): QueryParams<DeployQuery>,
    WasmBody(bytes): WasmBody,
) -> JsonResult<Handler> {
    let as_parts = query.parts == Some(true);
    let deployment = Deployment {
        files: vec![HandlerFile {
            name,
            bytes,
            as_parts,
        }],
        migrates: query.migrate == Some(true),
    };
    deploy_one(&app, deployment).await
}

async fn deploy_one(app: &AppState, deployment: Deployment) -> JsonResult<Handler> {
    let deployed = app.home.put_handlers(deployment).await;
    let mut handlers = deployed.map_err(|error| error.rejection)?;
    Ok(Json(handlers.pop().expect("each file has its handler")))
}

pub(super) async fn put_all(
    app: AppState,
    QueryParams(query): QueryParams<DeploymentQuery>,
    WasmFormBody(components): WasmFormBody,
) -> JsonResult<Page<Handler>> {
    let parts: Vec<&str> = query.parts.iter().flat_map(|names| names.split(',')).collect();
    let is_sent = |wanted: &str| components.iter().any(|(name, _)| name.as_str() == wanted);
    if let Some(name) = parts.iter().find(|name| !is_sent(name)) {
        return Err(ApiError::invalid(format!(
            "`parts` has `{name}`, which is not in the form; list the names of fields, separated by commas"
        )));
    }

    let files = components.into_iter().map(|(name, bytes)| HandlerFile {
        as_parts: parts.contains(&name.as_str()),
        name,
        bytes,
    });
    let deployment = Deployment {
        files: files.collect(),
        migrates: query.migrate == Some(true),
    };
    Ok(single_page(app.home.put_handlers(deployment).await?))
}

pub(super) async fn deploy_parts(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    _: JsonBody<EmptyBody>,
) -> JsonResult<Handler> {
    let handler = find_handler(&app, &name)?.handler;
    if handler.is_apart() {
        return Ok(Json(handler));
    }
    let obstacle = match &handler.composition {
        _ if handler.refused.is_some() || handler.compiling.is_some() => {
            Some("its file in the handlers folder is not the version that serves".to_owned())
        }
        Some(composition) => (!composition.can_come_apart()).then(|| composition.describe()),
        None => Some("it has no composed file".to_owned()),
    };
    if let Some(obstacle) = obstacle {
        return Err(ApiError::invalid(format!(
            "`{name}` cannot be deployed as parts: {obstacle}; deploy a composed file with `cleave deploy FILE --parts`"
        )));
    }

    let file = HandlerFile {
        bytes: app.home.handler_file(name.clone()).await?.into(),
        name,
        as_parts: true,
    };
    let deployment = Deployment {
        files: vec![file],
        migrates: false,
    };
    deploy_one(&app, deployment).await
}

pub(super) async fn delete(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    precondition: Precondition,
) -> Result<StatusCode, ApiError> {
    if app.home.delete_handler(name.clone(), precondition).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(handler_not_found(&app, &name))
    }
}

pub(super) async fn control(
    action: HandlerAction,
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    precondition: Precondition,
    _: JsonBody<EmptyBody>,
) -> Result<StatusCode, ApiError> {
    match app
        .home
        .control_handler(name.clone(), action, precondition)
        .await?
    {
        true => Ok(StatusCode::NO_CONTENT),
        false if app.home.handler(&name).is_none() => Err(handler_not_found(&app, &name)),
        false => Err(ApiError::invalid(format!(
            "`{name}` is not in service, so it cannot {}; see `cleave handler ls`",
            action.as_str()
        ))),
    }
}

/// Returns a handler, or 404 if it does not exist.
pub(super) fn find_handler(app: &AppState, name: &HandlerName) -> Result<HandlerDetail, ApiError> {
    app.home.handler(name).ok_or_else(|| handler_not_found(app, name))
}

pub(super) fn handler_not_found(context: &Context, name: &HandlerName) -> ApiError {
    if name.is_external() {
        return ApiError::not_found(format!(
            "`{name}` is a database or a server, not a handler; name a handler that calls it, see `cleave edge ls`"
        ));
    }
    let handlers = context.home.handlers();
    let hint = did_you_mean(name.as_str(), handlers.iter().map(|known| known.name.as_str()));
    ApiError::not_found(format!(
        "there is no handler `{name}`; see `cleave handler ls`{hint}"
    ))
}
