//! Records of messages: their [`Head`], and their [`Content`], which is the payload.
//!
//! A record is the complete state of a message. Each change replaces the record. Machines follow the heads of all
//! records and read a content only when they need it. Machines of different versions share the records, so unknown
//! fields are ignored, and new fields need a default.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use cleave_protocol::TraceContext;
use cleave_protocol::api::queues::{LastError, MessageState};
use serde::{Deserialize, Serialize};

use super::clock::to_ms;
use crate::{
    Envelope, FailedAttempt, Fence, History, NewMessage, RetryDecision, Settled, Settlement, after_failure,
    lease_expired,
};

/// Time that the record of a finished message is kept, so that all machines see it, and so that a repeated copy of a
/// published message is recognized.
pub(crate) const FINISHED_KEPT: Duration = Duration::from_secs(60);
/// Maximum size of the failed attempts in a record. The oldest are dropped first.
const ATTEMPTS_BYTES_MAX: usize = 64 << 10;
/// Maximum size of the text of an error.
const ERROR_BYTES_MAX: usize = 4 << 10;
/// Maximum size of the text by which messages can be found by their error. It covers the 1 KiB that consumers keep.
const SEARCHED_BYTES_MAX: usize = 1_200;
/// Size that a record can gain after it was sent, by attempts and in its head.
pub(super) const GROWTH_BYTES_MAX: usize = ATTEMPTS_BYTES_MAX + (8 << 10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Phase {
    Ready,
    Leased,
    Dead,
    /// The message is done or was deleted. Only its head is left.
    Finished,
}

impl Phase {
    /// Returns the state as the API names it.
    pub(super) fn state(self) -> MessageState {
        match self {
            Self::Ready => MessageState::Ready,
            Self::Leased => MessageState::Leased,
            Self::Dead => MessageState::Dead,
            Self::Finished => MessageState::Done,
        }
    }
}

/// State of a message, without its content.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// Sequence number of the message's first record. 0 in that record, which cannot know it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub id: u64,
    pub phase: Phase,
    /// Time at which the message can be leased (ready), the lease ends (leased), the message died (dead), or the record
    /// is no longer needed (finished), in ms since the Unix epoch.
    pub at_ms: i64,
    pub enqueued_ms: i64,
    pub tries: u32,
    /// Number of attempts so far.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attempt: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub lease_number: u32,
    /// Start of the last attempt, in ms since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub started_ms: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: i32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedupe_key: Option<String>,
    /// Beginning of the last error in lower case, for searches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Size of the payload, which the follower learns from the server.
    #[serde(skip)]
    pub payload_bytes: usize,
}

/// Content of a message, with its failed attempts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Content {
    pub envelope: Envelope,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    attempts: Vec<StoredAttempt>,
    /// Follows the JSON of the other fields.
    #[serde(skip)]
    pub body: Bytes,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StoredAttempt {
    lease_number: u32,
    ended_ms: i64,
    error: LastError,
    /// Context of the attempt's span, as in a `traceparent` header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trace: Option<String>,
}

impl Head {
    /// Returns the head of a new message, which was sent at `enqueued_ms`.
    pub(super) fn new(message: &NewMessage, enqueued_ms: i64) -> Self {
        Self {
            id: 0,
            phase: Phase::Ready,
            at_ms: enqueued_ms.saturating_add(to_ms(message.delay)),
            enqueued_ms,
            tries: message.tries,
            attempt: 0,
            lease_number: 0,
            started_ms: 0,
            priority: message.priority,
            order_key: message.order_key.clone(),
            dedupe_key: message.dedupe_key.clone(),
            error: None,
            payload_bytes: 0,
        }
    }

    /// Starts an attempt.
    pub(super) fn lease(&mut self, now_ms: i64, length: Duration) {
        self.phase = Phase::Leased;
        self.attempt += 1;
        self.lease_number += 1;
        self.started_ms = now_ms;
        self.at_ms = now_ms.saturating_add(to_ms(length));
    }

    /// Returns true if this lease has not ended.
    pub(super) fn is_leased(&self, fence: &Fence, now_ms: i64) -> bool {
        self.phase == Phase::Leased && self.lease_number == fence.lease_number && now_ms < self.at_ms
    }

    /// Returns true if this is the last lease, and its consumer has not settled it. It can have expired.
    pub(super) fn is_unsettled(&self, fence: &Fence, payload: &Bytes) -> bool {
        let has_expired = || {
            let last = Content::decode(payload).and_then(|mut content| content.attempts.pop());
            last.is_some_and(|last| {
                last.lease_number == fence.lease_number && last.error.code == lease_expired().code
            })
        };
        self.lease_number == fence.lease_number && (self.phase == Phase::Leased || has_expired())
    }

    /// Returns the sequence number of the message's first record, if this is the head of the record `seq`.
    pub(crate) fn first_seq(&self, seq: u64) -> u64 {
        match self.id {
            0 => seq,
            first => first,
        }
    }

    /// Ends the message. Its record is kept until `dedupe_window` has passed, if it has a dedupe key.
    pub(crate) fn finish(&mut self, now_ms: i64, dedupe_window: Duration) {
        let window = self.dedupe_key.as_ref().map_or(Duration::ZERO, |_| dedupe_window);
        let kept_until_ms = now_ms.saturating_add(to_ms(FINISHED_KEPT));
        self.phase = Phase::Finished;
        self.at_ms = kept_until_ms.max(self.enqueued_ms.saturating_add(to_ms(window)));
        self.order_key = None;
        self.error = None;
    }

    /// Makes a dead message ready again with all its tries.
    pub(super) fn revive(&mut self, now_ms: i64) {
        self.phase = Phase::Ready;
        self.attempt = 0;
        self.at_ms = now_ms;
    }

    /// Replaces the history of a message that was never leased.
    pub(super) fn adopt(&mut self, history: &History, now_ms: i64) {
        self.attempt = history.attempt;
        self.lease_number = history.lease_number();
        let last = history.attempts.last();
        self.error = last.map(|attempt| to_searched(&attempt.error));
        if history.is_dead {
            self.phase = Phase::Dead;
            self.at_ms = now_ms;
        }
    }

    /// Applies the end of an attempt, and adds a failure to the content. `random` is in 0..1.
    pub(super) fn settle(
        &mut self,
        content: &mut Content,
        settlement: &Settlement,
        trace: Option<TraceContext>,
        now_ms: i64,
        random: f64,
    ) -> Settled {
        let retry_at = |delay| now_ms.saturating_add(to_ms(delay));
        let (error, decision) = match settlement {
            // The caller finishes the message, because this needs no content.
            Settlement::Done => return Settled::Done,
            Settlement::Released(delay) => {
                self.attempt = self.attempt.saturating_sub(1);
                self.phase = Phase::Ready;
                self.at_ms = retry_at(*delay);
                return Settled::Retry { due_ms: self.at_ms };
            }
            Settlement::Failed(error) => {
                let backoff = content.envelope.backoff();
                let decision = after_failure(now_ms, self.attempt, self.tries, backoff, random);
                (error, decision)
            }
            Settlement::FailedWith { error, retry_after } => {
                let decision = retry_after.map_or(RetryDecision::Dead, |delay| RetryDecision::Retry {
                    due_ms: retry_at(delay),
                });
                (error, decision)
            }
        };
        content.add_attempt(self.lease_number, now_ms, error, trace);
        self.error = Some(to_searched(error));
        match decision {
            RetryDecision::Retry { due_ms } => {
                self.phase = Phase::Ready;
                self.at_ms = due_ms;
                Settled::Retry { due_ms }
            }
            RetryDecision::Dead => {
                self.phase = Phase::Dead;
                self.at_ms = now_ms;
                Settled::Dead
            }
        }
    }
}

impl Content {
    pub(super) fn new(message: &NewMessage) -> Self {
        Self {
            envelope: Envelope::from_message(message),
            attempts: Vec::new(),
            body: message.body.clone(),
        }
    }

    /// Encodes the content as a length, JSON and the body.
    pub(super) fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("names, numbers and texts always serialize");
        let length = u32::try_from(json.len()).expect("messages are much smaller than 4 GiB");
        let mut payload = BytesMut::with_capacity(4 + json.len() + self.body.len());
        payload.put_u32(length);
        payload.put_slice(&json);
        payload.put_slice(&self.body);
        payload.freeze()
    }

    /// Decodes a payload. Returns `None` if it is damaged.
    pub(super) fn decode(payload: &Bytes) -> Option<Self> {
        let (length, rest) = payload.split_first_chunk::<4>()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let json = rest.get(..length)?;
        let content: Self = serde_json::from_slice(json).ok()?;
        Some(Self {
            body: payload.slice(4 + length..),
            ..content
        })
    }

    /// Returns the failed attempts, oldest first.
    pub(super) fn attempts(&self) -> Vec<FailedAttempt> {
        let attempts = self.attempts.iter().map(|attempt| FailedAttempt {
            lease_number: attempt.lease_number,
            ended_ms: attempt.ended_ms,
            error: attempt.error.clone(),
            trace: attempt.trace.as_deref().and_then(TraceContext::from_header),
        });
        attempts.collect()
    }

    fn add_attempt(
        &mut self,
        lease_number: u32,
        now_ms: i64,
        error: &LastError,
        trace: Option<TraceContext>,
    ) {
        self.attempts
            .push(StoredAttempt::new(lease_number, now_ms, error, trace));
        self.limit_attempts();
    }

    /// Replaces the failed attempts.
    pub(super) fn set_attempts(&mut self, attempts: &[FailedAttempt]) {
        let attempts = attempts.iter().map(|attempt| {
            StoredAttempt::new(
                attempt.lease_number,
                attempt.ended_ms,
                &attempt.error,
                attempt.trace,
            )
        });
        self.attempts = attempts.collect();
        self.limit_attempts();
    }

    fn limit_attempts(&mut self) {
        let mut bytes = 0;
        let newest_first = self.attempts.iter().rev();
        let kept = newest_first.take_while(|attempt| {
            bytes += attempt.bytes();
            bytes <= ATTEMPTS_BYTES_MAX
        });
        let dropped = self.attempts.len() - kept.count();
        self.attempts.drain(..dropped);
    }
}

impl StoredAttempt {
    fn new(lease_number: u32, ended_ms: i64, error: &LastError, trace: Option<TraceContext>) -> Self {
        Self {
            lease_number,
            ended_ms,
            error: LastError {
                code: error.code.clone(),
                message: cut(&error.message, ERROR_BYTES_MAX).to_owned(),
            },
            trace: trace.map(|trace| trace.to_header()),
        }
    }

    /// Returns the size of the attempt as JSON.
    fn bytes(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |json| json.len() + 1)
    }
}

/// Returns true if a new message is a duplicate of one that has the same dedupe key and this phase.
pub(crate) fn is_remembered(phase: Phase, enqueued_ms: i64, now_ms: i64, window: Duration) -> bool {
    matches!(phase, Phase::Ready | Phase::Leased) || now_ms < enqueued_ms.saturating_add(to_ms(window))
}

/// Returns the text by which a message can be found by its error.
fn to_searched(error: &LastError) -> String {
    let text = crate::error_search::lower_case(&format!("{}\n{}", error.code, error.message));
    cut(&text, SEARCHED_BYTES_MAX).to_owned()
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests;
