//! Topics: logs of published messages. A queue that subscribes to a topic receives every message once.
//!
//! A consumer group is a queue with a subscription. So a group has attempts, dead messages, order keys and limits like
//! any other queue, and a slow group does not hold up the others. Its cursor is the offset of the last message that it
//! has received.

use cleave_protocol::QueueName;

/// Header of a message that a queue received from a topic. Its value is the name of the topic.
pub const TOPIC_HEADER: &str = "cleave-topic";

/// Position from which a queue receives the messages of its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayFrom {
    /// The oldest message that is kept.
    Earliest,
    /// Only messages that are published from now on.
    Latest,
    /// The message with this offset. Offsets count the messages of a topic from 1.
    Offset(i64),
    /// Messages that were published at or after this time, in ms since the Unix epoch.
    Time(i64),
    /// Like [`Self::Offset`], but a queue that has passed the offset stays where it is.
    SkipBefore(i64),
}

/// Subscription of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    pub topic: QueueName,
    /// Start of a new subscription. An existing one continues at its cursor.
    pub start: ReplayFrom,
}

/// State of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicStatus {
    pub name: QueueName,
    /// Number of kept messages.
    pub messages: u64,
    /// Offset of the newest message, 0 if there never was one.
    pub last_offset: i64,
    /// Publication time of the oldest kept message, in ms since the Unix epoch.
    pub oldest_ms: Option<i64>,
    /// Subscribed queues with their cursors.
    pub cursors: Vec<(QueueName, i64)>,
}
