//! `schedules`.

use axum::Json;
use axum::extract::State;
use protocol::api::Page;
use protocol::api::schedules::Schedule;

use super::{AppState, single_page};

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<Schedule>> {
    single_page(shared.context.queues.schedules())
}
