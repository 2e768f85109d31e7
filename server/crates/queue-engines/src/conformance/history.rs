//! `History`: what the clients of one queue saw, as a list of events, and its check.
//!
//! [`check`] reads the list twice, so it takes time in proportion to its length. It needs no model of the engine: an
//! operation took effect at some moment between its begin and its answer. An operation without an answer may have taken
//! effect or not. Leases expire without an event, because their end follows from the times.

mod checker;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;

use crate::{Engine, Error, Lease, Selection, Settled, StoredMessage};

pub use checker::check;

/// Number of messages in a page of [`Remaining::list`].
const PAGE: u32 = 100;

/// Number that identifies a message in its history. Producers write it into the body.
pub type Label = u64;

/// Returns the label in a body. A body of nobody gets a label that no message has.
pub fn parse_label(body: &[u8]) -> Label {
    let text = str::from_utf8(body).unwrap_or_default();
    text.parse().unwrap_or(Label::MAX)
}

/// Operation of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    Enqueue {
        message: Label,
        /// Number of the order key.
        key: Option<u32>,
        tries: u32,
    },
    Lease {
        length: Duration,
    },
    Settle {
        message: Label,
        lease_number: u32,
        intent: Intent,
    },
    Extend {
        message: Label,
        lease_number: u32,
        length: Duration,
    },
}

/// Settlement that a consumer requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Done,
    Failed,
    Released,
}

/// Answer to an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Enqueued,
    Leased(Vec<Delivery>),
    Settled(Settled),
    /// False if the lease had ended.
    Extended(bool),
    /// The operation failed without an effect.
    Refused,
    /// The operation failed, and it is unknown whether it took effect.
    Unknown,
}

impl Answer {
    /// Returns the answer for an error: only some errors say that the operation had no effect.
    pub fn from_error(error: &Error) -> Self {
        match error {
            Error::Failed { .. } | Error::Closed => Self::Unknown,
            _ => Self::Refused,
        }
    }
}

/// A leased message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivery {
    pub message: Label,
    pub lease_number: u32,
    pub attempt: u32,
}

impl Delivery {
    pub fn from_lease(lease: &Lease) -> Self {
        Self {
            message: parse_label(&lease.body),
            lease_number: lease.lease_number,
            attempt: lease.attempt,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryStep {
    Begin(Operation),
    /// Answer to the operation that began with the event of this index.
    End(usize, Answer),
    /// The engine was restarted, which may have ended all leases.
    Restart,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Time since the start of the history.
    pub at: Duration,
    /// Number of the client.
    pub client: u32,
    pub step: HistoryStep,
}

/// A message that the engine holds at the end and that is not done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remaining {
    pub message: Label,
    pub state: MessageState,
    /// Number of attempts.
    pub attempt: u32,
    /// True if the engine has the error of the last attempt.
    pub has_error: bool,
}

impl Remaining {
    /// Lists the messages of a queue that are not done.
    pub async fn list(engine: &dyn Engine, queue: &QueueName) -> crate::Result<Vec<Self>> {
        let selection = Selection::all(queue.clone());
        let mut remaining = Vec::new();
        let mut before = None;
        loop {
            let page = engine.messages(&selection, before, PAGE).await?;
            let Some(last) = page.last() else {
                return Ok(remaining);
            };
            before = Some(last.message.id);
            let unfinished = page
                .iter()
                .filter(|stored| stored.message.state != MessageState::Done);
            remaining.extend(unfinished.map(Self::from_stored));
        }
    }

    fn from_stored(stored: &StoredMessage) -> Self {
        Self {
            message: parse_label(stored.body.as_deref().unwrap_or_default()),
            state: stored.message.state,
            attempt: stored.message.attempt,
            has_error: stored.message.last_error.is_some(),
        }
    }
}

/// Events in the order in which they happened, and the messages at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    pub events: Vec<Event>,
    pub remaining: Vec<Remaining>,
}

impl History {
    /// Checks the history. An error contains the broken promises, and the events of the messages in the first one.
    pub fn verify(&self) -> Result<Report, String> {
        let report = check(self);
        let Some(first) = report.violations.first() else {
            return Ok(report);
        };
        let violations = report.violations.iter().map(ToString::to_string);
        let messages = [Some(first.message), first.blocker].into_iter().flatten();
        let events =
            messages.map(|message| format!("events of message {message}:\n{}", self.describe(message)));
        Err(violations.chain(events).collect::<Vec<_>>().join("\n"))
    }

    /// Describes all events of a message and its state at the end, one per line.
    pub fn describe(&self, message: Label) -> String {
        let concerns = |step: &HistoryStep| match step {
            HistoryStep::Begin(operation) => operation.message() == Some(message),
            HistoryStep::End(_, Answer::Leased(deliveries)) => {
                deliveries.iter().any(|delivery| delivery.message == message)
            }
            HistoryStep::End(begin, _) => match self.events.get(*begin).map(|event| &event.step) {
                Some(HistoryStep::Begin(operation)) => operation.message() == Some(message),
                _ => false,
            },
            HistoryStep::Restart => true,
        };
        let events = self.events.iter().enumerate();
        let lines = events
            .filter(|(_, event)| concerns(&event.step))
            .map(|(index, event)| {
                format!(
                    "{index}: {:?} client {}: {:?}",
                    event.at, event.client, event.step
                )
            });
        let remaining = self
            .remaining
            .iter()
            .filter(|remaining| remaining.message == message);
        let states = remaining.map(|remaining| format!("at the end: {remaining:?}"));
        lines.chain(states).collect::<Vec<_>>().join("\n")
    }
}

impl Operation {
    fn message(&self) -> Option<Label> {
        match self {
            Self::Enqueue { message, .. } | Self::Settle { message, .. } | Self::Extend { message, .. } => {
                Some(*message)
            }
            Self::Lease { .. } => None,
        }
    }
}

/// Records the events of concurrent clients.
#[derive(Debug)]
pub struct Recorder {
    started: Instant,
    events: Mutex<Vec<Event>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            events: Mutex::default(),
        }
    }
}

impl Recorder {
    /// Records an event and returns its index. Call it before an operation begins, and again after its answer.
    pub fn record(&self, client: u32, step: HistoryStep) -> usize {
        let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        events.push(Event {
            at: self.started.elapsed(),
            client,
            step,
        });
        events.len() - 1
    }

    /// Describes the last event of each client, one per line.
    pub fn describe_clients(&self) -> String {
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        let last: BTreeMap<u32, &Event> = events.iter().map(|event| (event.client, event)).collect();
        let lines = last
            .into_iter()
            .map(|(client, event)| format!("client {client}, {:?}: {:?}", event.at, event.step));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Returns the history, with the messages that the engine still holds.
    pub fn finish(self, remaining: Vec<Remaining>) -> History {
        History {
            events: self.events.into_inner().unwrap_or_else(PoisonError::into_inner),
            remaining,
        }
    }
}

/// A broken promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Violation {
    pub message: Label,
    pub problem: Problem,
    /// Message with the same order key that had to end first.
    pub blocker: Option<Label>,
}

impl Violation {
    fn new(message: Label, problem: Problem) -> Self {
        Self {
            message,
            problem,
            blocker: None,
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "message {}: {}", self.message, self.problem)?;
        match self.blocker {
            Some(blocker) => write!(f, " (message {blocker})"),
            None => Ok(()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("it was accepted, but it is neither done nor dead nor stored")]
    Lost,
    #[error("it was delivered, but never accepted")]
    NeverSent,
    #[error("it was delivered after it was done or dead")]
    DeliveredAfterEnd,
    #[error("two settlements as done were accepted")]
    DoneTwice,
    #[error("it is done, but the engine still holds it")]
    DoneAndStored,
    #[error("it died twice, or the engine holds it twice")]
    DeadTwice,
    #[error("it is dead, but has tries left or no error")]
    DeadWithoutCause,
    #[error("it was tried more often than allowed")]
    TooManyTries,
    #[error("the number of its attempt did not grow")]
    AttemptRepeated,
    #[error("two consumers got the same lease")]
    LeasedTwice,
    #[error("it was delivered again while its lease was valid")]
    DuplicateWithoutCause,
    #[error("its consumer lost a valid lease")]
    LeaseRevoked,
    #[error("a settlement was accepted after the lease had ended")]
    SettledLate,
    #[error("it was delivered before an earlier message with the same order key had ended")]
    OutOfOrder,
    #[error("it was delivered while another message with the same order key was leased")]
    KeyLeasedTwice,
}

/// Result of [`check`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub violations: Vec<Violation>,
    /// Number of accepted messages.
    pub accepted: usize,
    pub deliveries: usize,
    /// Number of deliveries after the first one of each message.
    pub duplicates: usize,
    pub dead: usize,
}
