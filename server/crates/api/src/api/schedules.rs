//! `schedules`.

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::schedules::Schedule;

use super::{AppState, single_page};

pub(super) async fn list(app: AppState) -> Json<Page<Schedule>> {
    single_page(app.queues.schedules())
}
