//! `EngineOptions`: the settings of queues and topics that engines enforce, from `[queue]` and `[topic]`.

use std::collections::BTreeMap;
use std::time::Duration;

use cleave_protocol::QueueName;

use crate::{Backoff, RatePerSecond, Subscription};

/// Settings of one queue.
#[derive(Debug, Clone, PartialEq)]
pub struct QueueOptions {
    /// Number of attempts of a plain message before it is dead.
    pub tries: u32,
    /// Delay between two attempts of a plain message.
    pub backoff: Backoff,
    /// Timeout of one attempt of a plain message.
    pub timeout: Duration,
    /// Maximum number of messages, including dead ones. A full queue rejects new messages.
    pub messages_max: u64,
    /// Time that a dedupe key is remembered. It is longer if the message takes longer.
    pub dedupe_window: Duration,
    /// Time that done messages are kept for inspection.
    pub keep_done: Duration,
    /// Maximum number of attempts that start per second, over all consumers.
    pub rate: Option<RatePerSecond>,
    /// Number of messages with the same order key that can be processed at the same time. With more than one, they still
    /// start in order.
    pub key_concurrency: u32,
    /// Maximum number of messages per second with the same order key.
    pub key_rate: Option<RatePerSecond>,
    /// Topic whose messages the queue receives.
    pub subscription: Option<Subscription>,
}

impl Default for QueueOptions {
    fn default() -> Self {
        Self {
            tries: 3,
            backoff: Backoff::exponential(Duration::from_secs(10)),
            timeout: Duration::from_secs(60),
            messages_max: 1_000_000,
            dedupe_window: Duration::from_secs(5 * 60),
            keep_done: Duration::from_secs(24 * 3600),
            rate: None,
            key_concurrency: 1,
            key_rate: None,
            subscription: None,
        }
    }
}

/// Settings of one topic.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicOptions {
    /// Time that published messages are kept, also after all queues have received them.
    pub retention: Duration,
    /// Maximum number of kept messages. The oldest are deleted first, but never before all queues have received them: a
    /// topic that is full of such messages rejects new ones.
    pub messages_max: u64,
    /// Time that a dedupe key is remembered.
    pub dedupe_window: Duration,
}

impl Default for TopicOptions {
    fn default() -> Self {
        Self {
            retention: Duration::from_secs(7 * 24 * 3600),
            messages_max: 1_000_000,
            dedupe_window: Duration::from_secs(5 * 60),
        }
    }
}

/// Settings of all queues and topics of an engine.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct EngineOptions {
    /// Settings of queues without own settings.
    pub default: QueueOptions,
    pub queues: BTreeMap<QueueName, QueueOptions>,
    /// All topics, including those that have subscriptions but no settings.
    pub topics: BTreeMap<QueueName, TopicOptions>,
}

impl EngineOptions {
    /// Returns the settings of a queue.
    pub fn queue(&self, name: &QueueName) -> &QueueOptions {
        self.queues.get(name).unwrap_or(&self.default)
    }

    /// Returns the queues that receive the messages of a topic, with their subscriptions.
    pub fn subscribers<'a>(
        &'a self,
        topic: &'a QueueName,
    ) -> impl Iterator<Item = (&'a QueueName, &'a Subscription)> {
        self.queues.iter().filter_map(move |(name, options)| {
            let subscription = options.subscription.as_ref()?;
            (subscription.topic == *topic).then_some((name, subscription))
        })
    }
}
