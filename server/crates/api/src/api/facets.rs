//! `facets`: the most frequent attribute values of the traces that match the filters of `traces`.

use axum::Json;
use cleave_protocol::api::facets::Facets;
use cleave_protocol::api::traces::TraceQuery;

use super::extract::QueryParams;
use super::{AppState, JsonResult};

pub(super) async fn show(app: AppState, QueryParams(query): QueryParams<TraceQuery>) -> JsonResult<Facets> {
    Ok(Json(app.traces.facets(&query).await?))
}
