//! `doctor`: tests the connections between the machines of the cluster.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::doctor::TestedConnection;

use super::extract::{EmptyBody, JsonBody};
use super::{AppState, single_page};

/// Returns every tested connection. There is none without a cluster.
pub(super) async fn test(app: AppState, _: JsonBody<EmptyBody>) -> Json<Page<TestedConnection>> {
    single_page(match &app.machines {
        Some(machines) => machines.test_connections().await,
        None => Vec::new(),
    })
}
