//! `queues/{name}/messages` and `queues/{name}/messages/{id}`: lists messages, and shows one with its content.

use axum::Json;
use cleave_broker::queue::BAGGAGE_HEADER;
use cleave_broker::queue::PAGE_MAX;
use cleave_call::json;
use cleave_ingress::CallableFunction;
use cleave_protocol::api::Page;
use cleave_protocol::api::queues::{Attempt, Body, Message, MessageDetail, MessageQuery, MessageSelector};
use cleave_protocol::span::Link;
use cleave_protocol::{QueueName, TraceContext};
use cleave_queue_engines::{MessageId, StoredMessage};
use serde_json::Value;

use super::content;
use super::selection::selection;
use crate::ApiError;
use crate::Context;
use crate::api::extract::{PathParam, QueryParams, QueueItemParam, check_range};
use crate::api::{AppState, JsonResult};

/// Default number of messages in a page.
const PAGE_DEFAULT: u32 = 50;

pub(in crate::api) async fn list(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    QueryParams(query): QueryParams<MessageQuery>,
) -> JsonResult<Page<Message>> {
    let limit = query.limit.unwrap_or(PAGE_DEFAULT);
    check_range("limit", limit, 1..=PAGE_MAX)?;
    let filters = MessageSelector {
        all: false,
        counted: None,
        ids: None,
        state: query.state,
        delayed: query.delayed,
        key: query.key,
        error: query.error,
        since_unix_ms: query.since_unix_ms,
        until_unix_ms: query.until_unix_ms,
    };
    let selection = selection(&app, queue, filters.or_all()).await?;
    // If the last page is full, it is followed by an empty one.
    let stored = app.queues.messages(&selection, query.before, limit).await?;
    let is_full = stored.len() as u64 == u64::from(limit);
    let next = stored
        .last()
        .filter(|_| is_full)
        .map(|last| last.message.id.to_string());
    let items = stored
        .into_iter()
        .map(|stored| with_preview(&app, stored))
        .collect();
    Ok(Json(Page { items, next }))
}

pub(in crate::api) async fn show(
    app: AppState,
    QueueItemParam { queue, id }: QueueItemParam,
) -> JsonResult<MessageDetail> {
    let stored = find(&app, &queue, id).await?;
    Ok(Json(detail(&app, stored)))
}

/// Returns a message, or 404 if it does not exist.
pub(super) async fn find(
    context: &Context,
    queue: &QueueName,
    id: MessageId,
) -> Result<StoredMessage, ApiError> {
    super::require_queue(context, queue).await?;
    let stored = context.queues.message(queue, id).await?;
    stored.ok_or_else(|| {
        ApiError::not_found(format!(
            "`{queue}` has no message {id}; it was deleted, or it was processed and is no longer kept"
        ))
    })
}

/// Converts a message with its content and its failed attempts.
pub(super) fn detail(context: &Context, stored: StoredMessage) -> MessageDetail {
    let arguments = decode_arguments(context, &stored);
    let body = stored
        .body
        .as_deref()
        .filter(|_| arguments.is_none())
        .map(|body| match stored.function {
            None => content::encode(body),
            Some(_) => content::encode_as_base64(body),
        });
    let attempts = stored.attempts.into_iter().map(|attempt| Attempt {
        ended_unix_ms: attempt.ended_ms,
        error: attempt.error,
        trace: attempt.trace.as_ref().map(link),
    });
    let refusals = context.queues.refusals(&stored.message.queue, stored.message.id);
    MessageDetail {
        message: Message {
            arguments,
            ..stored.message.with_outcome()
        },
        caller: stored.caller,
        headers: Vec::from_iter(
            stored
                .headers
                .into_iter()
                .filter(|(name, _)| name != BAGGAGE_HEADER),
        ),
        body,
        attempts: attempts.collect(),
        refusals,
    }
}

/// Returns a message for a list: with the arguments of a call, or the text of a plain message.
fn with_preview(context: &Context, stored: StoredMessage) -> Message {
    let arguments = match (&stored.function, &stored.body) {
        (None, Some(body)) => match content::encode(body) {
            Body::Text(text) => Some(Value::String(text)),
            Body::Base64(_) => None,
        },
        _ => decode_arguments(context, &stored),
    };
    Message {
        arguments,
        ..stored.message.with_outcome()
    }
}

/// Returns the arguments of a call if the types of its function are known.
fn decode_arguments(context: &Context, stored: &StoredMessage) -> Option<Value> {
    let body = stored.body.as_ref()?;
    let called = called_function(context, stored)?;
    json::decode_arguments(&called.ty, body).ok()
}

/// Returns the function that a message calls, or `None` if no handler exports it.
pub(super) fn called_function(context: &Context, stored: &StoredMessage) -> Option<CallableFunction> {
    let path = stored.function.as_ref()?;
    let handler = stored.handler.as_ref();
    context.home.function(handler, &path.interface, &path.function)
}

fn link(context: &TraceContext) -> Link {
    Link {
        trace_id: context.trace_id,
        span_id: context.span_id,
    }
}
