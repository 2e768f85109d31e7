//! `NewMessage`, `Lease` and `StoredMessage`: a message as it is sent, as it is leased, and as it is listed. Pure.
//!
//! States: ready → leased → done. A failed attempt leads back to ready after a backoff, or to dead after the last try.
//! A message with an order key is blocked while an earlier one with the same key is unfinished.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::api::queues::{LastError, Message};
use cleave_protocol::span::Link;
use cleave_protocol::{FunctionPath, HandlerName, QueueName, TraceContext, TypeHash};

use crate::{Backoff, Error, QueueOptions, Result};

/// Message id. A queue never uses an id twice, even after the message was deleted or the engine has lost its data.
pub type MessageId = i64;

/// Returns an id above all that any engine has assigned until `now_ms`, in ms since the Unix epoch.
///
/// A counter that may have been lost or set back continues from here. The result grows by 4 million per second, which is
/// faster than engines use ids, and stays below 2^53, the limit of JavaScript and Lua, until the year 2097.
pub fn id_floor(now_ms: i64) -> MessageId {
    const START_OF_2026_MS: i64 = 1_767_225_600_000;
    const IDS_PER_MS: i64 = 4_000;
    (now_ms - START_OF_2026_MS).max(0) * IDS_PER_MS
}

/// Content type and further metadata of a message, in the order of the sender.
pub type Headers = Vec<(String, String)>;

/// Maximum size of a body.
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum size of all headers, names and values together.
pub const HEADERS_BYTES_MAX: usize = 16 << 10;
/// Maximum length of a dedupe key or an order key.
pub const KEY_BYTES_MAX: usize = 512;
/// Maximum delay: one year.
pub const DELAY_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
/// Maximum number of attempts.
pub const TRIES_MAX: u32 = 1_000;
/// Maximum timeout of one attempt.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// Maximum `limit` of [`crate::Engine::messages`].
pub const PAGE_MAX: u32 = 200;
/// Maximum size of a body in a page. Larger ones are left out.
pub const PAGE_BODY_BYTES_MAX: usize = 64 << 10;

/// A message to send.
#[derive(Debug, Clone, PartialEq)]
pub struct NewMessage {
    /// Queue, which is created with its first message.
    pub queue: QueueName,
    /// Handler to call. `None` means the provider of the interface.
    pub handler: Option<HandlerName>,
    /// Function to call. `None` for a plain message, which goes to the handler of its queue.
    pub function: Option<FunctionPath>,
    /// Type of the function as the caller knows it. It protects the body from a handler with another type.
    pub type_hash: Option<TypeHash>,
    pub caller: HandlerName,
    /// Encoded arguments, or the content of a plain message.
    pub body: Bytes,
    pub headers: Headers,
    /// Number of attempts before the message is dead, 1 to [`TRIES_MAX`].
    pub tries: u32,
    /// Delay between two attempts.
    pub backoff: Backoff,
    /// Timeout of one attempt, at most [`TIMEOUT_MAX`].
    pub timeout: Duration,
    /// Delay before the first attempt, at most [`DELAY_MAX`].
    pub delay: Duration,
    /// Priority. Higher ones are leased first.
    pub priority: i32,
    /// Key by which duplicates are dropped while the queue remembers it.
    pub dedupe_key: Option<String>,
    /// Key whose messages are processed one after the other.
    pub order_key: Option<String>,
    /// Context of the span that sends the message.
    pub trace: Option<TraceContext>,
}

impl NewMessage {
    /// Creates a plain message with the settings of its queue.
    pub fn plain(queue: QueueName, caller: HandlerName, body: Bytes, options: &QueueOptions) -> Self {
        Self {
            queue,
            handler: None,
            function: None,
            type_hash: None,
            caller,
            body,
            headers: Headers::new(),
            tries: options.tries,
            backoff: options.backoff,
            timeout: options.timeout,
            delay: Duration::ZERO,
            priority: 0,
            dedupe_key: None,
            order_key: None,
            trace: None,
        }
    }

    /// Returns an error if a setting of the message is out of range, or its body is too large.
    pub fn check(&self) -> Result<()> {
        let queue = || self.queue.clone();
        let bytes = self.body.len();
        if bytes > BODY_BYTES_MAX {
            return Err(Error::TooLarge {
                queue: queue(),
                bytes,
            });
        }
        match self.validation_error() {
            Some(reason) => Err(Error::Invalid {
                queue: queue(),
                reason,
            }),
            None => Ok(()),
        }
    }

    /// Returns the setting that is out of range, with its limits.
    fn validation_error(&self) -> Option<String> {
        if !(1..=TRIES_MAX).contains(&self.tries) {
            return Some(format!("tries must be 1 to {TRIES_MAX}, not {}", self.tries));
        }
        if self.delay > DELAY_MAX {
            return Some(format!(
                "the delay must be at most {} days",
                DELAY_MAX.as_secs() / 86_400
            ));
        }
        if self.timeout.is_zero() || self.timeout > TIMEOUT_MAX {
            return Some(format!(
                "the timeout must be above 0 and at most {} s",
                TIMEOUT_MAX.as_secs()
            ));
        }
        for (kind, key) in [("dedupe", &self.dedupe_key), ("order", &self.order_key)] {
            let length = key.as_ref().map(String::len);
            if length.is_some_and(|length| length == 0 || length > KEY_BYTES_MAX) {
                return Some(format!("the {kind} key must be 1 to {KEY_BYTES_MAX} bytes long"));
            }
        }
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        if headers.sum::<usize>() > HEADERS_BYTES_MAX {
            return Some(format!("the headers must have at most {HEADERS_BYTES_MAX} bytes"));
        }
        None
    }
}

/// A leased message. Its [`Fence`] settles it once.
#[derive(Debug, Clone, PartialEq)]
pub struct Lease {
    pub id: MessageId,
    /// Number of this lease, counted per message. Together with the id it is the fence.
    pub lease_number: u32,
    /// Number of the queue, for an engine that cannot find a message by its id alone. Otherwise 0.
    pub queue_number: u16,
    /// Number of this attempt, from 1.
    pub attempt: u32,
    /// Number of attempts before the message is dead.
    pub tries: u32,
    /// End of the lease unless it is extended, in ms since the Unix epoch.
    pub until_ms: i64,
    /// Timeout of the attempt.
    pub timeout: Duration,
    /// Time at which the message was sent, in ms since the Unix epoch.
    pub enqueued_ms: i64,
    /// Time from which this attempt was possible, in ms since the Unix epoch. The difference to now is the time that
    /// the message waited for a consumer.
    pub due_ms: i64,
    pub caller: HandlerName,
    /// Handler to call. `None` means the provider of the interface.
    pub handler: Option<HandlerName>,
    /// Function to call. `None` for a plain message.
    pub function: Option<Arc<FunctionPath>>,
    /// Type of the function as the caller knew it.
    pub type_hash: Option<TypeHash>,
    /// Context of the span that sent the message.
    pub trace: Option<TraceContext>,
    pub headers: Headers,
    pub order_key: Option<String>,
    /// Encoded arguments, or the content of a plain message.
    pub body: Bytes,
}

impl Lease {
    /// Returns the fence that settles this lease.
    pub fn fence(&self) -> Fence {
        Fence {
            id: self.id,
            lease_number: self.lease_number,
            queue_number: self.queue_number,
            trace: None,
        }
    }
}

/// Identifies one lease of one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence {
    pub id: MessageId,
    pub lease_number: u32,
    /// See [`Lease::queue_number`].
    pub queue_number: u16,
    /// Context of the attempt's span, which is stored with the message.
    pub trace: Option<TraceContext>,
}

/// Result of a settlement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// The message is done.
    Done,
    /// The message will be tried again.
    Retry {
        /// Time of the next attempt, in ms since the Unix epoch.
        due_ms: i64,
    },
    /// The message has used all its tries.
    Dead,
    /// The lease had already ended, so nothing changed.
    Stale,
}

/// A failed attempt of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedAttempt {
    /// Number of the lease, counted per message. Unlike the number of the attempt, it does not start again after a
    /// manual retry.
    pub lease_number: u32,
    /// End of the attempt, in ms since the Unix epoch.
    pub ended_ms: i64,
    pub error: LastError,
    /// Context of the attempt's span.
    pub trace: Option<TraceContext>,
}

/// What has happened to a message in the engine from which it was moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// Number of attempts that count towards its tries.
    pub attempt: u32,
    /// Failed attempts, oldest first.
    pub attempts: Vec<FailedAttempt>,
    /// True if the message is dead.
    pub is_dead: bool,
}

impl History {
    /// Returns the number of the last lease. The next one must have a higher number.
    pub fn lease_number(&self) -> u32 {
        let last = self.attempts.last().map_or(0, |attempt| attempt.lease_number);
        last.max(self.attempt)
    }
}

/// A stored message with the data to show its content, and to send it again through another engine.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredMessage {
    /// Message as in the API, without arguments and attempts.
    pub message: Message,
    pub caller: HandlerName,
    /// Handler to call. `None` means the provider of the interface.
    pub handler: Option<HandlerName>,
    /// Function to call. `None` for a plain message.
    pub function: Option<FunctionPath>,
    /// Type of the function as the caller knew it.
    pub type_hash: Option<TypeHash>,
    /// Delay between two attempts.
    pub backoff: Backoff,
    /// Timeout of one attempt.
    pub timeout: Duration,
    /// Context of the span that sent the message, even if the span was not sampled.
    pub trace: Option<TraceContext>,
    pub headers: Headers,
    /// Encoded arguments or content, unless it is too large for a page.
    pub body: Option<Bytes>,
    /// Failed attempts, oldest first. Empty in lists.
    pub attempts: Vec<FailedAttempt>,
}

/// Returns a link to the span if it was sampled. Other spans are not stored.
pub fn link_to_span(context: TraceContext) -> Option<Link> {
    context.sampled.then_some(Link {
        trace_id: context.trace_id,
        span_id: context.span_id,
    })
}

/// Returns the error of an attempt whose lease expired.
pub fn lease_expired() -> LastError {
    LastError {
        code: "lease-expired".into(),
        message: "the consumer neither settled the message nor extended its lease in time".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message() -> NewMessage {
        NewMessage::plain(
            QueueName::parse("mail").unwrap(),
            HandlerName::parse("shop").unwrap(),
            Bytes::from_static(b"x"),
            &QueueOptions::default(),
        )
    }

    #[test]
    fn validation_error_names_exceeded_limit() {
        assert_eq!(message().validation_error(), None);
        type Change = fn(&mut NewMessage);
        let changes: [(&str, Change); 7] = [
            ("tries", |message| message.tries = 0),
            ("tries", |message| message.tries = TRIES_MAX + 1),
            ("delay", |message| message.delay = DELAY_MAX * 2),
            ("timeout", |message| message.timeout = Duration::ZERO),
            ("dedupe key", |message| message.dedupe_key = Some(String::new())),
            ("order key", |message| {
                message.order_key = Some("x".repeat(KEY_BYTES_MAX + 1));
            }),
            ("headers", |message| {
                message.headers = vec![("x".into(), "x".repeat(HEADERS_BYTES_MAX))];
            }),
        ];
        for (part, change) in changes {
            let mut faulty = message();
            change(&mut faulty);
            assert!(faulty.validation_error().unwrap().contains(part), "{part}");
        }
    }
}
