//! `policies`, `policies/edge`, `policies/route`: the policies against overload and failures.

use axum::Json;
use cleave_protocol::api::policies::{EdgePolicyChange, PolicyChange, PolicySettings, RouteLimit};

use super::extract::JsonBody;
use super::{AppState, JsonResult};
use crate::ApiError;

pub(super) async fn show(app: AppState) -> Json<PolicySettings> {
    Json(app.policies.settings())
}

pub(super) async fn put(
    app: AppState,
    JsonBody(change): JsonBody<PolicyChange>,
) -> JsonResult<PolicySettings> {
    app.policies.change(change)?;
    applied(&app).await
}

pub(super) async fn put_edge(
    app: AppState,
    JsonBody(change): JsonBody<EdgePolicyChange>,
) -> JsonResult<PolicySettings> {
    app.policies.set_edge(&change)?;
    applied(&app).await
}

pub(super) async fn put_route(
    app: AppState,
    JsonBody(change): JsonBody<RouteLimit>,
) -> JsonResult<PolicySettings> {
    let policies = &app.policies;
    policies.set_route(&change)?;
    Ok(Json(policies.settings()))
}

async fn applied(app: &AppState) -> JsonResult<PolicySettings> {
    let policies = &app.policies;
    if policies.wait_until_applied().await {
        Ok(Json(policies.settings()))
    } else {
        Err(ApiError::unavailable(
            "the change is accepted, but not all nodes have confirmed it yet; see `cleave node ls`",
        ))
    }
}
