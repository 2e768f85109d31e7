//! `doctor`: tests the connections between the machines of the cluster.

use cleave_protocol::api::Page;
use cleave_protocol::api::doctor::TestedConnection;

use super::extract::{EmptyBody, JsonBody};
use super::machines::refuse_on_kubernetes;
use super::{AppState, JsonResult, single_page};

/// Returns every tested connection. There is none without a cluster.
pub(super) async fn test(app: AppState, _: JsonBody<EmptyBody>) -> JsonResult<Page<TestedConnection>> {
    refuse_on_kubernetes(&app)?;
    Ok(single_page(match &app.machines {
        Some(machines) => machines.test_connections().await,
        None => Vec::new(),
    }))
}
