//! `labs` and `labs/{name}`: deploys and removes the participants of a lab.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use http::StatusCode;
use protocol::api::Page;
use protocol::api::handlers::Lab;

use super::extract::PathParam;
use super::{AppState, single_page};

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<Lab>> {
    single_page(shared.context.home.labs())
}

pub(super) async fn put(
    State(shared): State<AppState>,
    PathParam(name): PathParam<String>,
) -> Result<StatusCode, Failure> {
    set(&shared, name, true).await
}

pub(super) async fn delete(
    State(shared): State<AppState>,
    PathParam(name): PathParam<String>,
) -> Result<StatusCode, Failure> {
    set(&shared, name, false).await
}

async fn set(shared: &AppState, name: String, is_deployed: bool) -> Result<StatusCode, Failure> {
    let home = &shared.context.home;
    let names: Vec<_> = home.labs().into_iter().map(|lab| lab.name).collect();
    if !names.contains(&name) {
        return Err(Failure::not_found(if names.is_empty() {
            "this node has no labs; start one with `cleave demo`".to_owned()
        } else {
            format!("there is no such lab; choose one of {}", names.join(", "))
        }));
    }
    home.set_lab(name, is_deployed).await?;
    Ok(StatusCode::NO_CONTENT)
}
