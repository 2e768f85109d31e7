//! `queues/{name}/move`: moves a queue to another engine, and shows its last move.

use axum::Json;
use axum::extract::State;
use cleave_ingress::error::Failure;
use protocol::QueueName;
use protocol::api::queues::{MoveRequest, QueueMove};

use crate::Context;
use crate::api::AppState;
use crate::api::extract::{JsonBody, PathParam};

pub(in crate::api) async fn start(
    State(shared): State<AppState>,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<MoveRequest>,
) -> Result<Json<QueueMove>, Failure> {
    super::require_queue(&shared.context, &queue)?;
    shared.context.queues.start_move(&queue, &request.to).await?;
    last_move(&shared.context, &queue).await
}

pub(in crate::api) async fn show(
    State(shared): State<AppState>,
    PathParam(queue): PathParam<QueueName>,
) -> Result<Json<QueueMove>, Failure> {
    super::require_queue(&shared.context, &queue)?;
    last_move(&shared.context, &queue).await
}

async fn last_move(context: &Context, queue: &QueueName) -> Result<Json<QueueMove>, Failure> {
    let last = context.queues.last_move(queue).await;
    last.map(Json)
        .ok_or_else(|| Failure::not_found(format!("`{queue}` was not moved to another engine")))
}
