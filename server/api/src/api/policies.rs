//! `policies`, `policies/edge`, `policies/route`: the policies against overload and failures.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::api::policies::{EdgePolicyChange, PolicyChange, PolicySettings, RouteLimit};

use super::AppState;
use super::extract::JsonBody;

pub(super) async fn show(State(shared): State<AppState>) -> Json<PolicySettings> {
    Json(shared.context.policies.settings())
}

pub(super) async fn put(
    State(shared): State<AppState>,
    JsonBody(change): JsonBody<PolicyChange>,
) -> Result<Json<PolicySettings>, Failure> {
    shared.context.policies.change(change).map_err(Failure::invalid)?;
    applied(&shared).await
}

pub(super) async fn put_edge(
    State(shared): State<AppState>,
    JsonBody(change): JsonBody<EdgePolicyChange>,
) -> Result<Json<PolicySettings>, Failure> {
    shared
        .context
        .policies
        .set_edge(&change)
        .map_err(Failure::invalid)?;
    applied(&shared).await
}

pub(super) async fn put_route(
    State(shared): State<AppState>,
    JsonBody(change): JsonBody<RouteLimit>,
) -> Result<Json<PolicySettings>, Failure> {
    let policies = &shared.context.policies;
    policies.set_route(&change).map_err(Failure::invalid)?;
    Ok(Json(policies.settings()))
}

async fn applied(shared: &AppState) -> Result<Json<PolicySettings>, Failure> {
    let policies = &shared.context.policies;
    if policies.wait_until_applied().await {
        Ok(Json(policies.settings()))
    } else {
        Err(Failure::policies_not_applied())
    }
}
