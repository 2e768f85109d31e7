//! Errors of engines.

use std::error::Error as StdError;

use cleave_protocol::QueueName;

use crate::records::server::NoSpace;
use crate::{BODY_BYTES_MAX, Durability, EngineKind};

/// Result of an operation of an engine.
pub type Result<T> = std::result::Result<T, Error>;

/// Error of an operation of an engine.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A setting of the message is out of range.
    #[error("message for `{queue}`: {reason}")]
    Invalid { queue: QueueName, reason: String },
    /// The body is longer than [`BODY_BYTES_MAX`].
    #[error("message for `{queue}`: the body has {bytes} bytes, at most {BODY_BYTES_MAX} are accepted")]
    TooLarge { queue: QueueName, bytes: usize },
    /// The queue or topic does not accept the message.
    #[error("message for `{queue}`: {reason}")]
    Refused { queue: QueueName, reason: RejectReason },
    /// The engine promises less than the configuration requires.
    #[error(
        "{engine} at {address} promises `{}`, but the configuration requires `{}`; {advice}",
        promised.as_str(),
        required.as_str()
    )]
    TooWeak {
        engine: EngineKind,
        address: String,
        promised: Durability,
        required: Durability,
        advice: String,
    },
    /// The engine cannot be reached or failed. It is unknown whether the operation took effect.
    #[error("{engine}: {source}")]
    Failed {
        engine: EngineKind,
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The engine was closed because the node stops.
    #[error("the node is stopping")]
    Closed,
}

impl Error {
    pub(crate) fn failed(engine: EngineKind, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        let source = source.into();
        Self::Failed { engine, source }
    }

    pub(crate) fn refused(queue: &QueueName, reason: RejectReason) -> Self {
        let queue = queue.clone();
        Self::Refused { queue, reason }
    }

    /// Returns true if a server has answered that it has reached its limit in bytes.
    pub fn is_lack_of_space(&self) -> bool {
        matches!(self, Self::Failed { source, .. } if source.is::<NoSpace>())
    }

    /// Returns the text without the name of the engine.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Failed { source, .. } => source.to_string(),
            other => other.to_string(),
        }
    }
}

/// Reason why a queue or topic rejects a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RejectReason {
    /// The queue holds as many messages as its settings allow.
    #[error(
        "it holds {0} messages, its maximum; wait until some are processed, or retry or delete the dead ones"
    )]
    Full(u64),
    /// The message needs a new queue, but there is a maximum number of queues.
    #[error("there are {0} queues, the maximum; use an existing one, or purge those that are not needed")]
    TooManyQueues(usize),
    /// The queue holds calls and this is a plain message, or the reverse.
    #[error("a queue holds either calls of an edge or plain messages; choose another queue name")]
    KindMismatch,
    /// No queue subscribes to the topic, and it has no settings.
    #[error("there is no such topic; add `[topic.NAME]` or a queue with `topic = \"NAME\"` to cleave.toml")]
    NoSuchTopic,
}
