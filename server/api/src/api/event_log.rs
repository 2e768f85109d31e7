//! `event-log`: lifecycle events of nodes, handlers and the placement.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::api::Page;
use protocol::api::event_log::{ENTRIES_MAX, EventLogQuery, LifecycleEvent};

use super::AppState;
use super::extract::QueryParams;

pub(super) async fn list(
    State(shared): State<AppState>,
    QueryParams(query): QueryParams<EventLogQuery>,
) -> Result<Json<Page<LifecycleEvent>>, Failure> {
    if let Some(limit) = query.limit
        && !(1..=ENTRIES_MAX as u32).contains(&limit)
    {
        return Err(Failure::invalid(format!(
            "`limit` is {limit}; write a number from 1 to {ENTRIES_MAX}"
        )));
    }
    Ok(Json(shared.context.home.event_log(&query)))
}
