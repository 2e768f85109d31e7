//! `Selection`: which messages of a queue an operation concerns.
//!
//! Invariant: only [`Selection::all`] selects all messages. A condition cannot be empty, so no engine gives that a meaning.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::{HandlerName, QueueName};

use crate::{Error, ErrorSearch, History, MessageId, NewMessage, QueueOptions, Result};

/// The value of a condition. Only the methods of [`Selection`] create one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NonEmpty<T>(T);

/// Selects messages of a queue: all, or those that match all of its conditions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    pub queue: QueueName,
    pub ids: Option<NonEmpty<Vec<MessageId>>>,
    pub state: Option<MessageState>,
    /// Order key.
    pub key: Option<NonEmpty<String>>,
    /// Text that the code or message of the last error contains, without regard to case.
    pub error: Option<NonEmpty<String>>,
    /// Start and end of the period in which the messages were sent, in ms since the Unix epoch. The end is exclusive.
    pub since_ms: Option<i64>,
    pub until_ms: Option<i64>,
    /// With the state `Ready`: true selects the messages that [`crate::QueueStatus`] counts as waiting, and false the others.
    pub delayed: Option<bool>,
}

impl Selection {
    /// Selects all messages of a queue.
    pub fn all(queue: QueueName) -> Self {
        Self {
            queue,
            ids: None,
            state: None,
            key: None,
            error: None,
            since_ms: None,
            until_ms: None,
            delayed: None,
        }
    }

    /// Selects only the message with this id.
    pub fn with_id(self, id: MessageId) -> Self {
        let ids = Some(NonEmpty(vec![id]));
        Self { ids, ..self }
    }

    /// Selects only the messages with these ids. Fails if there are none.
    pub fn with_ids(self, ids: Vec<MessageId>) -> Result<Self> {
        let ids = Some(self.non_empty("ids", ids.len(), ids)?);
        Ok(Self { ids, ..self })
    }

    /// Selects only the messages with this order key. Fails if it is empty.
    pub fn with_key(self, key: &str) -> Result<Self> {
        let key = Some(self.non_empty("key", key.len(), key.to_owned())?);
        Ok(Self { key, ..self })
    }

    /// Selects only the messages with this text in their last error. Fails if it is empty.
    pub fn with_error(self, text: &str) -> Result<Self> {
        let error = Some(self.non_empty("error", text.len(), text.to_owned())?);
        Ok(Self { error, ..self })
    }

    fn non_empty<T>(&self, name: &str, length: usize, value: T) -> Result<NonEmpty<T>> {
        if length == 0 {
            return Err(Error::Invalid {
                queue: self.queue.clone(),
                reason: format!("the condition `{name}` is empty; give it a value"),
            });
        }
        Ok(NonEmpty(value))
    }

    pub fn ids(&self) -> Option<&[MessageId]> {
        self.ids.as_ref().map(|ids| ids.0.as_slice())
    }

    pub fn key(&self) -> Option<&str> {
        self.key.as_ref().map(|key| key.0.as_str())
    }

    pub fn error(&self) -> Option<ErrorSearch> {
        self.error.as_ref().map(|text| ErrorSearch::new(&text.0))
    }

    /// Selects only the dead ones of these messages. Returns `None` if the selection is for another state.
    pub fn only_dead(&self) -> Option<Self> {
        matches!(self.state, None | Some(MessageState::Dead)).then(|| Self {
            state: Some(MessageState::Dead),
            ..self.clone()
        })
    }
}

/// Changes of a message that is not being processed. `None` keeps the value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Edit {
    pub body: Option<Bytes>,
    pub priority: Option<i32>,
    pub tries: Option<u32>,
    /// Time from now until the next attempt.
    pub delay: Option<Duration>,
    /// Replaces the history of a message that was never leased, and can make it dead.
    pub history: Option<History>,
}

impl Edit {
    /// Returns an error if a new value is out of range. The limits are those of a new message.
    pub fn check(&self, queue: &QueueName) -> Result<()> {
        let body = self.body.clone().unwrap_or_default();
        let options = QueueOptions::default();
        let message = NewMessage {
            tries: self.tries.unwrap_or(options.tries),
            delay: self.delay.unwrap_or_default(),
            ..NewMessage::plain(queue.clone(), HandlerName::queue(), body, &options)
        };
        message.check()
    }
}
