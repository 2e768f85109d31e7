//! `topics`. Messages are published by `queues/send.rs`.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::api::Page;
use protocol::api::queues::Topic;

use super::{AppState, single_page};

pub(super) async fn list(State(shared): State<AppState>) -> Result<Json<Page<Topic>>, Failure> {
    Ok(single_page(shared.context.queues.topics().await?))
}
