//! `queues/{name}/count`, `queues/{name}/retry` and `queues/{name}/delete`: operations on selected messages.

use axum::Json;
use cleave_ingress::error::Failure;
use messaging::{KEY_BYTES_MAX, Selection};
use protocol::QueueName;
use protocol::api::queues::{MessageCount, MessageSelection, RetryResult};

use crate::Context;
use crate::api::extract::{JsonBody, PathParam};
use crate::api::{AppState, JsonResult};

/// Maximum number of ids in one selection.
const IDS_MAX: usize = 10_000;

pub(in crate::api) async fn count(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<MessageSelection>,
) -> JsonResult<MessageCount> {
    let selection = selection(&app, queue, request).await?;
    let messages = app.queues.count(&selection).await?;
    Ok(Json(MessageCount { messages }))
}

pub(in crate::api) async fn retry(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<MessageSelection>,
) -> JsonResult<RetryResult> {
    let selection = selection(&app, queue, request).await?;
    let retried = app.queues.retry(&selection).await?;
    Ok(Json(RetryResult { retried }))
}

pub(in crate::api) async fn delete(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<MessageSelection>,
) -> JsonResult<MessageCount> {
    let selection = selection(&app, queue, request).await?;
    let messages = app.queues.delete(&selection).await?;
    Ok(Json(MessageCount { messages }))
}

/// Converts a selection of messages of an existing queue, and checks its limits.
pub(super) async fn selection(
    context: &Context,
    queue: QueueName,
    request: MessageSelection,
) -> Result<Selection, Failure> {
    super::require_queue(context, &queue).await?;
    if request.ids.len() > IDS_MAX {
        let detail = format!(
            "{} ids are too many, at most {IDS_MAX} are accepted; send several requests, or select by other conditions",
            request.ids.len()
        );
        return Err(Failure::invalid(detail).with_pointer("/ids"));
    }
    for (name, text) in [("key", &request.key), ("error", &request.error)] {
        if text.as_ref().is_some_and(|text| text.len() > KEY_BYTES_MAX) {
            let detail = format!("`{name}` has more than {KEY_BYTES_MAX} bytes, the maximum");
            return Err(Failure::invalid(detail).with_pointer(format!("/{name}")));
        }
    }
    Ok(Selection {
        queue,
        ids: request.ids,
        state: request.state,
        key: request.key,
        error: request.error,
        since_ms: request.since_unix_ms,
        until_ms: request.until_unix_ms,
    })
}
