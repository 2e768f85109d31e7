//! `queues/{name}/consumers` and `queues/{name}/consumers/{id}`: start and stop a foreground consumer.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::WorkRequest;
use cleave_queue_engines::{DELAY_MAX, TIMEOUT_MAX, TRIES_MAX};
use http::StatusCode;
use http::header::{CONTENT_TYPE, LOCATION};

use crate::ApiError;
use crate::api::extract::{JsonBody, PathParam, QueueItemParam, check_range};
use crate::api::{AppState, JSON_LINES};
use crate::work_streams::STREAMS_MAX;

/// Maximum number of messages that a foreground consumer processes at the same time.
const CONCURRENCY_MAX: u32 = 128;

pub(in crate::api) async fn start(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<WorkRequest>,
) -> Result<Response, ApiError> {
    check(&request)?;
    let registration = app.work_streams.register(queue.clone()).ok_or_else(|| {
        ApiError::too_many_consumers(format!(
            "{STREAMS_MAX} foreground consumers are running, which is the maximum; stop one"
        ))
    })?;
    let location = endpoints::STOP_CONSUMER.at(&queue).at(registration.id());
    let events = app
        .consumers
        .work(queue, request)
        .map_err(|error| ApiError::from_call_error(&error))?;
    let headers = [(CONTENT_TYPE, JSON_LINES), (LOCATION, location.url())];
    Ok((headers, registration.into_body(events)).into_response())
}

/// Stops leasing. The response of the consumer ends after its running attempts.
pub(in crate::api) async fn stop(
    app: AppState,
    QueueItemParam { queue, id }: QueueItemParam,
) -> Result<StatusCode, ApiError> {
    if app.work_streams.stop(queue.clone(), id) {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::not_found(format!(
            "`{queue}` has no foreground consumer {id}; it has ended"
        )))
    }
}

fn check(request: &WorkRequest) -> Result<(), ApiError> {
    let ms = |duration: Duration| duration.as_millis() as u64;
    for (name, value, range) in [
        ("tries", request.tries.map(u64::from), 1..=u64::from(TRIES_MAX)),
        ("backoff_ms", request.backoff_ms, 0..=ms(DELAY_MAX)),
        ("timeout_ms", request.timeout_ms, 1..=ms(TIMEOUT_MAX)),
        (
            "concurrency",
            request.concurrency.map(u64::from),
            1..=u64::from(CONCURRENCY_MAX),
        ),
    ] {
        if let Some(value) = value {
            check_range(name, value, range).map_err(|failure| failure.with_pointer(format!("/{name}")))?;
        }
    }
    Ok(())
}
