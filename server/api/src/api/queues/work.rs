//! `queues/{name}/consumers` and `queues/{name}/consumers/{id}`: start and stop a foreground consumer.

use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use cleave_ingress::error::Failure;
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderValue, StatusCode};
use messaging::{DELAY_MAX, TIMEOUT_MAX, TRIES_MAX};
use protocol::QueueName;
use protocol::api::endpoints;
use protocol::api::queues::WorkRequest;

use crate::api::AppState;
use crate::api::extract::{JsonBody, PathParam, QueueItemParam};
use crate::work_streams::STREAMS_MAX;

/// Media type of a document with one JSON value per line.
const JSON_LINES: &str = "application/x-ndjson";
/// Maximum number of messages that a foreground consumer processes at the same time.
const CONCURRENCY_MAX: u32 = 128;

pub(in crate::api) async fn start(
    State(shared): State<AppState>,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(request): JsonBody<WorkRequest>,
) -> Result<Response, Failure> {
    check(&request)?;
    let registration = shared
        .work_streams
        .register(queue.clone())
        .ok_or_else(|| Failure::too_many_consumers(STREAMS_MAX))?;
    let location = endpoints::STOP_CONSUMER.at(&queue).at(registration.id());
    let events = shared
        .context
        .consumers
        .work(queue, request)
        .map_err(|error| Failure::from_call_error(&error))?;
    let mut response = registration.into_body(events).into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON_LINES));
    let location = HeaderValue::try_from(location.url()).expect("a URL is a valid header");
    headers.insert(LOCATION, location);
    Ok(response)
}

/// Stops leasing. The response of the consumer ends after its running attempts.
pub(in crate::api) async fn stop(
    State(shared): State<AppState>,
    QueueItemParam { queue, id }: QueueItemParam,
) -> Result<StatusCode, Failure> {
    if shared.work_streams.stop(queue.clone(), id) {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(Failure::not_found(format!(
            "`{queue}` has no foreground consumer {id}; it has ended"
        )))
    }
}

fn check(request: &WorkRequest) -> Result<(), Failure> {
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
        if let Some(value) = value
            && !range.contains(&value)
        {
            let detail = format!(
                "`{name}` is {value}; write a number from {} to {}",
                range.start(),
                range.end()
            );
            return Err(Failure::invalid(detail).with_pointer(format!("/{name}")));
        }
    }
    Ok(())
}
