//! `topics`. Messages are published by `queues/send.rs`.

use cleave_protocol::api::Page;
use cleave_protocol::api::queues::Topic;

use super::{AppState, JsonResult, single_page};

pub(super) async fn list(app: AppState) -> JsonResult<Page<Topic>> {
    Ok(single_page(app.queues.topics().await?))
}
