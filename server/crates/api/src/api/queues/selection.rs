//! `queues/{name}/messages/count`, `select`, `retry` and `delete`: operations on selected messages.

use axum::Json;
use cleave_broker::queue::Action;
use cleave_protocol::QueueName;
use cleave_protocol::api::queues::{
    CountedMessages, MessageCount, MessageSelector, MessageState, RetryResult,
};
use cleave_queue_engines::{KEY_BYTES_MAX, Selection};

use crate::ApiError;
use crate::Context;
use crate::api::extract::{PathParam, SelectionBody};
use crate::api::{AppState, JsonResult};

/// Maximum number of ids in one selection.
const IDS_MAX: usize = 10_000;

pub(in crate::api) async fn count(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    SelectionBody(request): SelectionBody,
) -> JsonResult<MessageCount> {
    let selection = selection(&app, queue, request).await?;
    let messages = app.queues.count(&selection).await?;
    Ok(Json(MessageCount { messages }))
}

pub(in crate::api) async fn select(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    SelectionBody(request): SelectionBody,
) -> JsonResult<CountedMessages> {
    let selection = selection(&app, queue, request).await?;
    Ok(Json(app.queues.select(selection).await?))
}

pub(in crate::api) async fn retry(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    SelectionBody(request): SelectionBody,
) -> JsonResult<RetryResult> {
    let retried = change(&app, queue, request, Action::Retry).await?;
    Ok(Json(RetryResult { retried }))
}

pub(in crate::api) async fn delete(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    SelectionBody(request): SelectionBody,
) -> JsonResult<MessageCount> {
    let messages = change(&app, queue, request, Action::Delete).await?;
    Ok(Json(MessageCount { messages }))
}

/// Retries or deletes messages, and returns their number.
async fn change(
    context: &Context,
    queue: QueueName,
    mut request: MessageSelector,
    action: Action,
) -> Result<u64, ApiError> {
    let Some(counted) = request.counted.take() else {
        let selection = selection(context, queue, request).await?;
        return Ok(match action {
            Action::Retry => context.queues.retry(&selection).await?,
            Action::Delete => context.queues.delete(&selection).await?,
        });
    };

    super::require_queue(context, &queue).await?;
    if request != MessageSelector::default() {
        let detail = "`counted` cannot be combined with other conditions; send them to `messages/select`";
        return Err(ApiError::invalid(detail).with_pointer("/counted"));
    }

    let changed = context.queues.change_counted(&queue, &counted, action).await?;
    changed.ok_or_else(|| {
        ApiError::not_found(format!(
            "nothing was changed, because the count of the messages of `{queue}` has expired or was used, or the node has restarted since; repeat the action to count them again"
        ))
    })
}

/// Converts a selection of messages of an existing queue, and checks its limits.
pub(super) async fn selection(
    context: &Context,
    queue: QueueName,
    request: MessageSelector,
) -> Result<Selection, ApiError> {
    super::require_queue(context, &queue).await?;
    check(&request)?;

    if request.delayed.is_some() && request.state != Some(MessageState::Ready) {
        return Err(ApiError::invalid(
            "`delayed` applies only to the state `ready`; add that",
        ));
    }

    let mut selection = Selection {
        delayed: request.delayed,
        state: request.state,
        since_ms: request.since_unix_ms,
        until_ms: request.until_unix_ms,
        ..Selection::all(queue)
    };
    if let Some(ids) = request.ids {
        selection = selection.with_ids(ids).map_err(|_| empty("ids"))?;
    }
    if let Some(key) = &request.key {
        selection = selection.with_key(key).map_err(|_| empty("key"))?;
    }
    if let Some(error) = &request.error {
        selection = selection.with_error(error).map_err(|_| empty("error"))?;
    }
    Ok(selection)
}

fn empty(name: &str) -> ApiError {
    ApiError::invalid(format!("the condition `{name}` is empty; give it a value"))
        .with_pointer(format!("/{name}"))
}

fn check(request: &MessageSelector) -> Result<(), ApiError> {
    if request.counted.is_some() {
        let detail = "`counted` applies only to `retry` and `delete`; send conditions instead";
        return Err(ApiError::invalid(detail).with_pointer("/counted"));
    }
    if request.all && request.has_conditions() {
        let detail =
            "`all` cannot be combined with conditions; leave it out to select the messages that match them";
        return Err(ApiError::invalid(detail).with_pointer("/all"));
    }
    if !request.all && !request.has_conditions() {
        return Err(ApiError::invalid(
            r#"the body selects no messages; send conditions such as `{"state": "dead"}`, or `{"all": true}`"#,
        ));
    }

    let ids = request.ids.as_ref().map_or(0, Vec::len);
    if ids > IDS_MAX {
        let detail = format!(
            "{ids} ids are too many, at most {IDS_MAX} are accepted; send several requests, or select by other conditions"
        );
        return Err(ApiError::invalid(detail).with_pointer("/ids"));
    }
    for (name, text) in [("key", &request.key), ("error", &request.error)] {
        if text.as_ref().is_some_and(|text| text.len() > KEY_BYTES_MAX) {
            let detail = format!("`{name}` has more than {KEY_BYTES_MAX} bytes, the maximum");
            return Err(ApiError::invalid(detail).with_pointer(format!("/{name}")));
        }
    }
    Ok(())
}
