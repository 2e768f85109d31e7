//! `edges`: call metrics of all edges, with the depth of their queues. `edges/delivery`: direct or queued calls.
//! `edges/foreign`: the edges of other programs, from stored traces.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use http::StatusCode;
use protocol::api::Page;
use protocol::api::edges::{DeliveryChange, Edge};
use protocol::api::foreign_edges::{ForeignEdges, ForeignEdgesQuery};

use super::extract::{JsonBody, QueryParams};
use super::{AppState, single_page};
use crate::edge_list::edge_list;

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<Edge>> {
    single_page(edge_list(&shared.context).await)
}

pub(super) async fn foreign(
    State(shared): State<AppState>,
    QueryParams(query): QueryParams<ForeignEdgesQuery>,
) -> Result<Json<ForeignEdges>, Failure> {
    shared.foreign_edges.get(&shared.context, query).await.map(Json)
}

pub(super) async fn set_delivery(
    State(shared): State<AppState>,
    JsonBody(DeliveryChange { edge, via }): JsonBody<DeliveryChange>,
) -> Result<StatusCode, Failure> {
    shared.context.home.set_delivery(&edge, via)?;
    Ok(StatusCode::NO_CONTENT)
}
