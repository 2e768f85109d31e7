//! `queues/{name}/move`: moves a queue to another engine, and shows its last move.

use axum::Json;
use cleave_protocol::QueueName;
use cleave_protocol::api::queues::{MoveRequest, QueueMove};

use crate::ApiError;
use crate::Context;
use crate::api::extract::{JsonBody, PathParam};
use crate::api::{AppState, JsonResult};

pub(in crate::api) async fn start(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<MoveRequest>,
) -> JsonResult<QueueMove> {
    super::require_queue(&app, &queue).await?;
    app.queues.start_move(&queue, &request.to).await?;
    last_move(&app, &queue).await
}

pub(in crate::api) async fn show(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
) -> JsonResult<QueueMove> {
    super::require_queue(&app, &queue).await?;
    last_move(&app, &queue).await
}

async fn last_move(context: &Context, queue: &QueueName) -> JsonResult<QueueMove> {
    let last = context.queues.last_move(queue).await;
    last.map(Json)
        .ok_or_else(|| ApiError::not_found(format!("`{queue}` was not moved to another engine")))
}
