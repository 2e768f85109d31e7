//! `facets`: the most frequent attribute values of the traces that match the filters of `traces`.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::api::facets::Facets;
use protocol::api::traces::TraceQuery;

use super::AppState;
use super::extract::QueryParams;

pub(super) async fn show(
    State(shared): State<AppState>,
    QueryParams(query): QueryParams<TraceQuery>,
) -> Result<Json<Facets>, Failure> {
    Ok(Json(shared.context.traces.facets(&query).await?))
}
