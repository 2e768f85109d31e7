//! `logs` and `handlers/{name}/logs`.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::HandlerName;
use protocol::api::logs::{LogPage, LogQuery};

use super::AppState;
use super::extract::{PathParam, QueryParams};
use super::handlers::handler_not_found;

pub(super) async fn list(
    State(shared): State<AppState>,
    QueryParams(query): QueryParams<LogQuery>,
) -> Result<Json<LogPage>, Failure> {
    Ok(Json(shared.context.logs.search(&query).await?))
}

pub(super) async fn of_handler(
    State(shared): State<AppState>,
    PathParam(name): PathParam<HandlerName>,
    QueryParams(query): QueryParams<LogQuery>,
) -> Result<Json<LogPage>, Failure> {
    let context = &shared.context;
    if context.home.handler(&name).is_none() {
        return Err(handler_not_found(&name));
    }
    let query = LogQuery {
        handler: Some(name),
        ..query
    };
    Ok(Json(context.logs.search(&query).await?))
}
