//! `logs` and `handlers/{name}/logs`.

use axum::Json;
use cleave_protocol::HandlerName;
use cleave_protocol::api::logs::{LogPage, LogQuery};

use super::extract::{PathParam, QueryParams};
use super::handlers::find_handler;
use super::{AppState, JsonResult};

pub(super) async fn list(app: AppState, QueryParams(query): QueryParams<LogQuery>) -> JsonResult<LogPage> {
    Ok(Json(app.logs.search(&query).await?))
}

pub(super) async fn of_handler(
    app: AppState,
    PathParam(name): PathParam<HandlerName>,
    QueryParams(query): QueryParams<LogQuery>,
) -> JsonResult<LogPage> {
    find_handler(&app, &name)?;
    let query = LogQuery {
        handler: Some(name),
        ..query
    };
    Ok(Json(app.logs.search(&query).await?))
}
