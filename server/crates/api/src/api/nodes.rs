//! `nodes`, `nodes/usage`, `nodes/{name}/kill`: lists the processes with their resource usage, and kills one to show the effects of a crash.
//!
//! `placement` has draining, which loses no calls.

use axum::Json;
use cleave_protocol::NodeName;
use cleave_protocol::api::Page;
use cleave_protocol::api::nodes::{Node, UsageHistory};
use http::StatusCode;

use super::extract::{EmptyBody, JsonBody, PathParam};
use super::{AppState, single_page};
use crate::ApiError;

pub(super) async fn list(app: AppState) -> Json<Page<Node>> {
    app.home.measure_memory().await;
    single_page(app.home.nodes())
}

pub(super) async fn usage(app: AppState) -> Json<UsageHistory> {
    Json(app.home.node_usage())
}

pub(super) async fn kill(
    app: AppState,
    PathParam(node): PathParam<NodeName>,
    _: JsonBody<EmptyBody>,
) -> Result<StatusCode, ApiError> {
    app.placement.refuse_pod(&node, " --force")?;
    if node == NodeName::home() {
        let detail = "the home node cannot be killed, because it serves this request; stop it with Ctrl-C in its terminal";
        return Err(ApiError::invalid(detail));
    }
    if app.home.kill_node(&node) {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::not_found(format!(
            "node `{node}` is not running; see `cleave node ls`"
        )))
    }
}
