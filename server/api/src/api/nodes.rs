//! `nodes`, `nodes/usage`, `nodes/{name}/kill`: lists the processes with their resource usage, and kills one to show the effects of a crash.
//!
//! `placement` has draining, which loses no calls.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use http::StatusCode;
use protocol::NodeName;
use protocol::api::Page;
use protocol::api::nodes::{Node, UsageHistory};

use super::extract::{EmptyBody, JsonBody, PathParam};
use super::{AppState, single_page};

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<Node>> {
    single_page(shared.context.home.nodes())
}

pub(super) async fn usage(State(shared): State<AppState>) -> Json<UsageHistory> {
    Json(shared.context.home.node_usage())
}

pub(super) async fn kill(
    State(shared): State<AppState>,
    PathParam(node): PathParam<NodeName>,
    JsonBody(EmptyBody {}): JsonBody<EmptyBody>,
) -> Result<StatusCode, Failure> {
    if node == NodeName::home() {
        let detail = "the home node cannot be killed, because it serves this request; stop it with Ctrl-C in its terminal";
        return Err(Failure::invalid(detail));
    }
    if shared.context.home.kill_node(&node) {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(Failure::not_found(format!(
            "node `{node}` is not running; see `cleave node ls`"
        )))
    }
}
