//! `doctor`: tests the connections between the machines of the cluster.

use axum::Json;
use axum::extract::State;
use protocol::api::Page;
use protocol::api::doctor::TestedConnection;

use super::extract::{EmptyBody, JsonBody};
use super::{AppState, single_page};

/// Returns every tested connection. There is none without a cluster.
pub(super) async fn test(
    State(shared): State<AppState>,
    JsonBody(EmptyBody {}): JsonBody<EmptyBody>,
) -> Json<Page<TestedConnection>> {
    single_page(match &shared.context.machines {
        Some(machines) => machines.test_connections().await,
        None => Vec::new(),
    })
}
