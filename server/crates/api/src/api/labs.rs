//! `labs` and `labs/{name}`: deploys and removes the participants of a lab.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::handlers::Lab;
use cleave_protocol::api::lessons::LabQuery;
use http::StatusCode;

use super::extract::{PathParam, QueryParams};
use super::{AppState, single_page};
use crate::ApiError;

pub(super) async fn list(app: AppState) -> Json<Page<Lab>> {
    single_page(app.home.labs())
}

pub(super) async fn put(
    app: AppState,
    PathParam(name): PathParam<String>,
    QueryParams(LabQuery { lesson }): QueryParams<LabQuery>,
) -> Result<StatusCode, ApiError> {
    let lab = find(&app, &name)?;
    match lesson {
        Some(id) => app.lessons.start_lab(id, lab).await?,
        None => set_for_operator(&app, lab, true).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn delete(
    app: AppState,
    PathParam(name): PathParam<String>,
) -> Result<StatusCode, ApiError> {
    set_for_operator(&app, find(&app, &name)?, false).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn set_for_operator(app: &AppState, lab: Lab, is_deployed: bool) -> Result<(), ApiError> {
    app.lessons.release(lab.handlers).await;
    Ok(app.home.set_lab(lab.name, is_deployed).await?)
}

fn find(app: &AppState, name: &str) -> Result<Lab, ApiError> {
    let labs = app.home.labs();
    let names: Vec<_> = labs.iter().map(|lab| lab.name.as_str()).collect();
    let found = labs.iter().find(|lab| lab.name == name).cloned();
    found.ok_or_else(|| {
        ApiError::not_found(if names.is_empty() {
            "this node has no labs; start one with `cleave demo`".to_owned()
        } else {
            format!("there is no such lab; choose one of {}", names.join(", "))
        })
    })
}
