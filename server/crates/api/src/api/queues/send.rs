//! `POST queues/{name}/messages` and `POST topics/{name}/messages`: send plain messages with the sender `cli`.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response};
use cleave_broker::queue::Destination;
use cleave_call::telemetry::{OpenSpan, fields};
use cleave_protocol::api::queues::{SEND_MAX, SendRequest, SendResult, Sent};
use cleave_protocol::builtin::queue::RESERVED_HEADER_PREFIX;
use cleave_protocol::span::Value;
use cleave_protocol::{HandlerName, QueueName, SpanKind, Transport};
use cleave_queue_engines::NewMessage;
use futures_util::future::join_all;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::content;
use crate::ApiError;
use crate::Context;
use crate::api::AppState;
use crate::api::extract::{JsonBody, PathParam};

pub(in crate::api) async fn enqueue(
    app: AppState,
    PathParam(queue): PathParam<QueueName>,
    JsonBody(messages): JsonBody<Messages>,
) -> Result<Response, ApiError> {
    respond(&app, &Destination::Queue(queue), messages).await
}

pub(in crate::api) async fn publish(
    app: AppState,
    PathParam(topic): PathParam<QueueName>,
    JsonBody(messages): JsonBody<Messages>,
) -> Result<Response, ApiError> {
    respond(&app, &Destination::Topic(topic), messages).await
}

async fn respond(
    context: &Context,
    destination: &Destination,
    messages: Messages,
) -> Result<Response, ApiError> {
    match messages {
        Messages::One(request) => {
            let sent = send(context, destination, request).await?;
            Ok(Json(sent).into_response())
        }
        Messages::Many(requests) if requests.len() > SEND_MAX => Err(ApiError::invalid(format!(
            "the list has {} messages; send at most {SEND_MAX} together",
            requests.len()
        ))),
        Messages::Many(requests) => {
            let results = send_all(context, destination, requests).await;
            Ok(Json(results).into_response())
        }
    }
}

/// Sends the messages of a list at the same time, except those with the same order key. Returns the results in the order
/// of the list.
async fn send_all(
    context: &Context,
    destination: &Destination,
    requests: Vec<SendRequest>,
) -> Vec<SendResult> {
    let mut sending = Vec::new();
    for sequence in in_sequences(requests) {
        sending.push(send_sequence(context, destination, sequence));
    }
    let mut results: Vec<(usize, SendResult)> = join_all(sending).await.into_iter().flatten().collect();
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Sends messages one after the other. After a failure, the others are not sent, because they would overtake it.
async fn send_sequence(
    context: &Context,
    destination: &Destination,
    sequence: Vec<(usize, SendRequest)>,
) -> Vec<(usize, SendResult)> {
    let mut results = Vec::with_capacity(sequence.len());
    let mut has_failed = false;
    for (index, request) in sequence {
        let sent = if has_failed {
            Err(ApiError::not_sent(
                "an earlier message with the same order key was not sent; send both again",
            ))
        } else {
            send(context, destination, request).await
        };
        let result = match sent {
            Ok(sent) => SendResult::Sent(sent),
            Err(failure) => {
                has_failed = true;
                SendResult::Failed {
                    error: failure.problem().clone(),
                }
            }
        };
        results.push((index, result));
    }
    results
}

/// Groups messages with the same order key. Each message has its index in the list.
fn in_sequences(requests: Vec<SendRequest>) -> Vec<Vec<(usize, SendRequest)>> {
    let mut sequences: Vec<Vec<(usize, SendRequest)>> = Vec::new();
    let mut of_keys: HashMap<String, usize> = HashMap::new();
    for (index, request) in requests.into_iter().enumerate() {
        let next = sequences.len();
        let sequence = match request.order_key.clone() {
            Some(key) => *of_keys.entry(key).or_insert(next),
            None => next,
        };
        if sequence == next {
            sequences.push(Vec::new());
        }
        sequences[sequence].push((index, request));
    }
    sequences
}

/// Sends a message to a queue or a topic.
async fn send(context: &Context, destination: &Destination, request: SendRequest) -> Result<Sent, ApiError> {
    let has_dedupe_key = request.dedupe_key.is_some();
    let (message, span) = prepare(context, destination.name().clone(), request)?;
    let trace = message.trace;
    let sent = match destination {
        Destination::Queue(_) => context.queues.enqueue(message).await,
        Destination::Topic(_) => context.queues.publish(message).await,
    };
    let id = finish(span, sent)?;
    let duplicate = match (destination, trace) {
        (Destination::Queue(queue), Some(trace)) if has_dedupe_key => {
            context.queues.is_duplicate(queue, id, trace).await
        }
        _ => None,
    };
    Ok(Sent { id, duplicate })
}

/// Creates the message, and starts the trace to which its attempts are linked.
fn prepare(
    context: &Context,
    destination: QueueName,
    request: SendRequest,
) -> Result<(NewMessage, Option<OpenSpan>), ApiError> {
    let body = content::decode(request.text, request.base64)?.ok_or_else(|| {
        ApiError::invalid("the message has no content; write `text`, or `base64` for bytes")
    })?;
    let head = context.sampler.sample(None);
    let name: Arc<str> = format!("send {destination}").into();
    let mut span = OpenSpan::begin_root(
        &context.recorder,
        &head,
        SpanKind::Producer,
        &HandlerName::cli(),
        &name,
    );
    if let Some(span) = &mut span {
        let span = span.span_mut();
        span.transport = Some(Transport::Queue);
        let destination = Value::Text(destination.as_str().into());
        span.attributes
            .push((fields::MESSAGING_DESTINATION_NAME.into(), destination));
    }
    let options = context.queues.options(&destination);
    // As for handlers, so that a client can send a received message again.
    let mut headers = request.headers;
    headers.retain(|(name, _)| !name.starts_with(RESERVED_HEADER_PREFIX));
    let message = NewMessage {
        headers,
        delay: Duration::from_millis(request.delay_ms),
        priority: request.priority,
        dedupe_key: request.dedupe_key,
        order_key: request.order_key,
        trace: Some(head),
        ..NewMessage::plain(destination, HandlerName::cli(), body, options)
    };
    Ok((message, span))
}

/// Body of a request: a message, or a list of them.
pub(in crate::api) enum Messages {
    One(SendRequest),
    Many(Vec<SendRequest>),
}

impl<'de> Deserialize<'de> for Messages {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrMany;
        impl<'de> Visitor<'de> for OneOrMany {
            type Value = Messages;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a message or a list of messages")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Messages, A::Error> {
                SendRequest::deserialize(MapAccessDeserializer::new(map)).map(Messages::One)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Messages, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(seq)).map(Messages::Many)
            }
        }
        deserializer.deserialize_any(OneOrMany)
    }
}

/// Ends the span. A message that was not sent leaves no trace, because its sender gets the error.
fn finish(span: Option<OpenSpan>, sent: cleave_queue_engines::Result<i64>) -> Result<i64, ApiError> {
    match sent {
        Ok(id) => {
            if let Some(mut span) = span {
                let id = Value::Text(id.to_string().into());
                let attributes = &mut span.span_mut().attributes;
                attributes.push((fields::MESSAGING_MESSAGE_ID.into(), id));
            }
            Ok(id)
        }
        Err(error) => {
            if let Some(span) = span {
                span.discard();
            }
            Err(error.into())
        }
    }
}
