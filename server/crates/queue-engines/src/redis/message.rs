//! Conversion of messages between Rust and the scripts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::api::queues::{LastError, Message, MessageState};
use cleave_protocol::{QueueName, TraceContext};

use super::failure::failed;
use super::settings::to_ms;
use crate::{
    Backoff, Envelope, FailedAttempt, Growth, Lease, NewMessage, Result, StoredMessage, link_to_span,
};

/// Returns the arguments of `lua/enqueue.lua`.
pub(super) fn to_enqueue(message: NewMessage) -> Vec<Bytes> {
    let mut arguments = vec![number(u8::from(message.function.is_some()))];
    arguments.extend(attempt_options(message.tries, message.backoff, message.timeout));
    arguments.extend(to_publish(message));
    arguments
}

/// Returns the arguments that describe the attempts of a message.
pub(super) fn attempt_options(tries: u32, backoff: Backoff, timeout: Duration) -> [Bytes; 4] {
    [
        number(tries),
        number(to_ms(backoff.first)),
        number(u8::from(backoff.growth == Growth::Fixed)),
        number(to_ms(timeout)),
    ]
}

/// Returns the arguments of `lua/publish.lua`.
pub(super) fn to_publish(message: NewMessage) -> Vec<Bytes> {
    vec![
        number(to_ms(message.delay)),
        number(message.priority),
        text(message.order_key.as_deref()),
        text(message.dedupe_key.as_deref()),
        Envelope::from_message(&message).to_json().into(),
        message.body,
    ]
}

/// Converts a number to an argument.
pub(super) fn number(value: impl ToString) -> Bytes {
    value.to_string().into()
}

/// Converts an optional text to an argument.
pub(super) fn text(value: Option<&str>) -> Bytes {
    Bytes::copy_from_slice(value.unwrap_or_default().as_bytes())
}

/// A lease as `lua/lease.lua` returns it: id, number of the lease, attempt, tries, timeout, time at which the message
/// was sent, time from which the attempt was possible, order key, topic, envelope and body.
pub(super) type LeaseAnswer = (i64, u32, u32, u32, u64, i64, i64, String, String, Bytes, Bytes);

/// Converts a lease.
pub(super) fn to_lease(answer: LeaseAnswer, queue_number: u16, until_ms: i64) -> Result<Lease> {
    let (id, lease_number, attempt, tries, timeout_ms, enqueued_ms, due_ms, key, topic, envelope, body) =
        answer;
    let envelope = parse_envelope(id, &envelope)?;
    Ok(Lease {
        id,
        lease_number,
        queue_number,
        attempt,
        tries,
        until_ms,
        timeout: Duration::from_millis(timeout_ms),
        enqueued_ms,
        due_ms,
        caller: envelope.caller.clone(),
        handler: envelope.handler.clone(),
        function: envelope.function().map(Arc::new),
        type_hash: envelope.type_hash(),
        trace: envelope.trace(),
        headers: envelope.into_headers(non_empty(topic)),
        order_key: non_empty(key),
        body,
    })
}

/// A message as `lua/queue.lua` describes it: numbers and texts, envelope, and body unless it is large.
pub(super) type MessageAnswer = (NumbersAnswer, TextsAnswer, Bytes, Option<Bytes>);
/// Id, state, priority, due time, attempt, tries, time at which the message was sent, and size of the body.
type NumbersAnswer = (i64, String, i32, i64, u32, u32, i64, u64);
/// Order key, topic, trace of the last attempt, and code and text of the last error.
type TextsAnswer = (String, String, String, String, String);

/// Converts a message.
pub(super) fn to_stored(answer: MessageAnswer, queue: &QueueName) -> Result<StoredMessage> {
    let (numbers, texts, envelope, body) = answer;
    let (id, state, priority, due_unix_ms, attempt, tries, enqueued_unix_ms, body_bytes) = numbers;
    let (key, topic, attempt_trace, error_code, error_text) = texts;
    let envelope = parse_envelope(id, &envelope)?;
    let function = envelope.function();
    Ok(StoredMessage {
        message: Message {
            id,
            queue: queue.clone(),
            state: match state.as_str() {
                "leased" => MessageState::Leased,
                "done" => MessageState::Done,
                "dead" => MessageState::Dead,
                _ => MessageState::Ready,
            },
            delayed: matches!(state.as_str(), "delayed" | "blocked"),
            outcome: None,
            function: function.as_ref().map(ToString::to_string).unwrap_or_default(),
            attempt,
            tries,
            enqueued_unix_ms,
            due_unix_ms,
            body_bytes,
            arguments: None,
            last_error: (!error_code.is_empty() || !error_text.is_empty()).then_some(LastError {
                code: error_code,
                message: error_text,
            }),
            trace: envelope.trace().and_then(link_to_span),
            attempt_trace: TraceContext::from_header(&attempt_trace).and_then(link_to_span),
            priority,
            order_key: non_empty(key),
        },
        caller: envelope.caller.clone(),
        handler: envelope.handler.clone(),
        function,
        type_hash: envelope.type_hash(),
        backoff: envelope.backoff(),
        timeout: envelope.timeout(),
        trace: envelope.trace(),
        headers: envelope.into_headers(non_empty(topic)),
        body,
        attempts: Vec::new(),
    })
}

/// A failed attempt: number of the lease, time of the end, code and text of the error, and trace.
pub(super) type AttemptAnswer = (u32, i64, String, String, String);

/// Converts a failed attempt.
pub(super) fn to_attempt(answer: AttemptAnswer) -> FailedAttempt {
    let (lease_number, ended_ms, code, message, trace) = answer;
    FailedAttempt {
        lease_number,
        ended_ms,
        error: LastError { code, message },
        trace: TraceContext::from_header(&trace),
    }
}

fn parse_envelope(id: i64, json: &[u8]) -> Result<Envelope> {
    Envelope::from_json(json).map_err(|error| failed(&format!("message {id} is not readable: {error}")))
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}
