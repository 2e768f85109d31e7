//! `event-log`: lifecycle events of nodes, handlers and the placement.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::event_log::{ENTRIES_MAX, EventLogQuery, LifecycleEvent};

use super::extract::{QueryParams, check_range};
use super::{AppState, JsonResult};

pub(super) async fn list(
    app: AppState,
    QueryParams(query): QueryParams<EventLogQuery>,
) -> JsonResult<Page<LifecycleEvent>> {
    if let Some(limit) = query.limit {
        check_range("limit", limit, 1..=ENTRIES_MAX as u32)?;
    }
    Ok(Json(app.home.event_log(&query)))
}
