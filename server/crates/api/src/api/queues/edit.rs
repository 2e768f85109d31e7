//! `PATCH queues/{name}/messages/{id}`: changes a message that waits or is dead.

use std::time::Duration;

use axum::Json;
use bytes::Bytes;
use cleave_call::json;
use cleave_protocol::api::queues::{MessageDetail, MessageEdit};
use cleave_queue_engines::{BODY_BYTES_MAX, DELAY_MAX, Edit, StoredMessage, TRIES_MAX};
use serde_json::Value;

use super::content;
use super::messages::{called_function, detail, find};
use crate::ApiError;
use crate::Context;
use crate::api::extract::{JsonBody, QueueItemParam};
use crate::api::{AppState, JsonResult};

pub(in crate::api) async fn edit(
    app: AppState,
    QueueItemParam { queue, id }: QueueItemParam,
    JsonBody(request): JsonBody<MessageEdit>,
) -> JsonResult<MessageDetail> {
    let stored = find(&app, &queue, id).await?;
    let edit = parse(&app, &stored, request)?;
    if !app.queues.edit(&queue, id, edit).await? {
        return Err(ApiError::message_not_editable(format!(
            "message {id} of `{queue}` is being processed or done; only waiting and dead messages can be changed"
        )));
    }
    let changed = find(&app, &queue, id).await?;
    Ok(Json(detail(&app, changed)))
}

fn parse(context: &Context, stored: &StoredMessage, request: MessageEdit) -> Result<Edit, ApiError> {
    let content = content::decode(request.text, request.base64)?;
    let body = match (request.arguments, content) {
        (None, None) => None,
        (Some(arguments), None) if stored.function.is_some() => {
            Some(encode_arguments(context, stored, &arguments)?)
        }
        (None, Some(content)) if stored.function.is_none() => Some(content),
        _ => {
            return Err(ApiError::invalid(match stored.function {
                Some(_) => "the message is a call; change its `arguments`",
                None => "the message is not a call; change its content with `text` or `base64`",
            }));
        }
    };
    if let Some(bytes) = body
        .as_ref()
        .map(Bytes::len)
        .filter(|bytes| *bytes > BODY_BYTES_MAX)
    {
        let queue = stored.message.queue.clone();
        return Err(cleave_queue_engines::Error::TooLarge { queue, bytes }.into());
    }
    if request
        .tries
        .is_some_and(|tries| !(1..=TRIES_MAX).contains(&tries))
    {
        let detail = format!("`tries` must be 1 to {TRIES_MAX}");
        return Err(ApiError::invalid(detail).with_pointer("/tries"));
    }
    let delay = request.delay_ms.map(Duration::from_millis);
    if delay.is_some_and(|delay| delay > DELAY_MAX) {
        let detail = format!("the delay must be at most {} days", DELAY_MAX.as_secs() / 86_400);
        return Err(ApiError::invalid(detail).with_pointer("/delay_ms"));
    }
    let edit = Edit {
        body,
        priority: request.priority,
        tries: request.tries,
        delay,
        history: None,
    };
    if edit == Edit::default() {
        return Err(ApiError::invalid(
            "the request changes nothing; write `arguments`, `text`, `base64`, `priority`, `tries` or `delay_ms`",
        ));
    }
    Ok(edit)
}

fn encode_arguments(context: &Context, stored: &StoredMessage, arguments: &Value) -> Result<Bytes, ApiError> {
    let called = called_function(context, stored).ok_or_else(|| {
        ApiError::invalid(format!(
            "the arguments of `{}` cannot be changed, because no handler exports it; deploy its handler first",
            stored.message.function
        ))
    })?;
    json::encode_arguments(&called.ty, arguments)
        .map_err(|error| ApiError::from_json_error(&error, "/arguments"))
}
