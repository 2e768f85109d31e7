//! `labs` and `labs/{name}`: deploys and removes the participants of a lab.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::handlers::Lab;
use http::StatusCode;

use super::extract::PathParam;
use super::{AppState, single_page};
use crate::ApiError;

pub(super) async fn list(app: AppState) -> Json<Page<Lab>> {
    single_page(app.home.labs())
}

pub(super) async fn put(app: AppState, PathParam(name): PathParam<String>) -> Result<StatusCode, ApiError> {
    set(&app, name, true).await
}

pub(super) async fn delete(
    app: AppState,
    PathParam(name): PathParam<String>,
) -> Result<StatusCode, ApiError> {
    set(&app, name, false).await
}

async fn set(app: &AppState, name: String, is_deployed: bool) -> Result<StatusCode, ApiError> {
    let home = &app.home;
    let names: Vec<_> = home.labs().into_iter().map(|lab| lab.name).collect();
    if !names.contains(&name) {
        return Err(ApiError::not_found(if names.is_empty() {
            "this node has no labs; start one with `cleave demo`".to_owned()
        } else {
            format!("there is no such lab; choose one of {}", names.join(", "))
        }));
    }
    home.set_lab(name, is_deployed).await?;
    Ok(StatusCode::NO_CONTENT)
}
