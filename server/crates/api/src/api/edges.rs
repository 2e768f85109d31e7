//! `edges`: call metrics of all edges, with the depth of their queues. `edges/delivery`: direct or queued calls.
//! `edges/foreign`: the edges of other programs, from stored traces.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::edges::{DeliveryChange, Edge};
use cleave_protocol::api::external_edges::{ExternalEdges, ExternalEdgesQuery};
use http::StatusCode;

use super::extract::{JsonBody, QueryParams};
use super::{AppState, JsonResult, single_page};
use crate::ApiError;
use crate::edge_list::edge_list;

pub(super) async fn list(app: AppState) -> Json<Page<Edge>> {
    single_page(edge_list(&app).await)
}

pub(super) async fn external(
    app: AppState,
    QueryParams(query): QueryParams<ExternalEdgesQuery>,
) -> JsonResult<ExternalEdges> {
    app.external_edges.get(&app, query).await.map(Json)
}

pub(super) async fn set_delivery(
    app: AppState,
    JsonBody(DeliveryChange { edge, via }): JsonBody<DeliveryChange>,
) -> Result<StatusCode, ApiError> {
    app.home.set_delivery(&edge, via)?;
    Ok(StatusCode::NO_CONTENT)
}
