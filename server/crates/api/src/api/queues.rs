//! `queues`, `queues/{name}`, `queues/{name}/paused` and `queues/{name}/replay`. The files below have the messages, the
//! moves to other engines, and the consumer of `cleave queue work`.

mod content;
pub(super) mod edit;
pub(super) mod messages;
pub(super) mod moves;
pub(super) mod selection;
pub(super) mod send;
pub(super) mod work;

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::queues::{MessageCount, Paused, Queue, QueueDetail, ReplayRequest, Subscriber};
use cleave_protocol::{QueueName, did_you_mean};
use cleave_queue_engines::ReplayFrom;

use super::extract::{JsonBody, PathParam};
use super::{AppState, JsonResult, single_page};
use crate::{ApiError, Context, Precondition};

pub(super) async fn list(app: AppState) -> JsonResult<Page<Queue>> {
    Ok(single_page(app.queues.list().await?))
}

pub(super) async fn show(app: AppState, PathParam(queue): PathParam<QueueName>) -> JsonResult<QueueDetail> {
    match app.queues.detail(&queue).await? {
        Some(detail) => Ok(Json(detail)),
        None => Err(queue_not_found(&app, &queue).await),
    }
}

pub(super) async fn pause(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<Paused>,
) -> JsonResult<Paused> {
    if app.queues.pause(&queue, request.paused).await? {
        if app.queues.end_leased_pauses(&queue) {
            app.consumers.routes_changed();
        }
        Ok(Json(request))
    } else if app.queues.contains(&queue) {
        Err(ApiError::invalid(format!(
            "`{queue}` has no message, no handler and no queued edge yet; set its `handler`, or wait for one of them"
        )))
    } else {
        Err(queue_not_found(&app, &queue).await)
    }
}

pub(super) async fn replay(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    precondition: Precondition,
    JsonBody(request): JsonBody<ReplayRequest>,
) -> JsonResult<MessageCount> {
    require_queue(&app, &queue).await?;
    if precondition.is_present() {
        let current = find_subscriber(&app, &queue).await?;
        let subject = format!("the subscription of `{queue}`");
        precondition.check(subject, || current.map(|subscriber| subscriber.etag))?;
    }

    let from = match request {
        ReplayRequest::Earliest => ReplayFrom::Earliest,
        ReplayRequest::Latest => ReplayFrom::Latest,
        ReplayRequest::Offset(offset) if offset < 1 => {
            return Err(ApiError::invalid("offsets count from 1").with_pointer("/offset"));
        }
        ReplayRequest::Offset(offset) => ReplayFrom::Offset(offset),
        ReplayRequest::TimeUnixMs(time) => ReplayFrom::Time(time),
        ReplayRequest::SkipBefore(offset) => {
            check_is_behind(&app, &queue, offset).await?;
            ReplayFrom::SkipBefore(offset)
        }
    };
    let messages = app.queues.replay(&queue, from).await?.ok_or_else(|| {
        ApiError::invalid(format!(
            "`{queue}` does not receive the messages of a topic; set `topic` in its section of cleave.toml"
        ))
    })?;
    Ok(Json(MessageCount { messages }))
}

async fn find_subscriber(context: &Context, queue: &QueueName) -> Result<Option<Subscriber>, ApiError> {
    let topics = context.queues.topics().await?;
    let mut subscribers = topics.into_iter().flat_map(|topic| topic.queues);
    Ok(subscribers.find(|subscriber| subscriber.queue == *queue))
}

/// Tells the sender that a skip comes too late. If the queue passes the offset after this, its engine leaves it there.
async fn check_is_behind(context: &Context, queue: &QueueName, offset: i64) -> Result<(), ApiError> {
    let subscriber = find_subscriber(context, queue).await?;
    if subscriber.is_some_and(|subscriber| subscriber.cursor >= offset.saturating_sub(1)) {
        return Err(ApiError::precondition_failed(format!(
            "`{queue}` has already received the messages before the offset {offset}, so none was skipped"
        )));
    }
    Ok(())
}

async fn require_queue(context: &Context, name: &QueueName) -> Result<(), ApiError> {
    if context.queues.contains(name) {
        return Ok(());
    }
    Err(queue_not_found(context, name).await)
}

async fn queue_not_found(context: &Context, name: &QueueName) -> ApiError {
    let queues = context.queues.list().await.unwrap_or_default();
    let hint = did_you_mean(name.as_str(), queues.iter().map(|known| known.name.as_str()));
    ApiError::not_found(format!(
        "there is no queue `{name}`; a queue is created with its first message, see `cleave queue ls`{hint}"
    ))
}
