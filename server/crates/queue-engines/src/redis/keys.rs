//! Names of the keys, and the constants of the data format.
//!
//! All keys and channels begin with the `name` of the URL and `:`. No key ever expires, so the server deletes nothing by
//! itself. `lua/queue.lua` and `lua/topic.lua` describe their content.

use cleave_protocol::QueueName;

use crate::MessageId;

/// Version of the data format. A later version is refused.
pub(super) const FORMAT_VERSION: i64 = 2;

/// Maximum number of queues. The ids of messages of format 1 depend on it, see `lua/queue.lua`.
pub(super) const QUEUES_MAX: i64 = 1_000;
/// The ids of new messages are above this. Scripts tell the messages of format 1 by their lower numbers.
pub(super) const NUMBER_MIN: MessageId = 10_000_000_000_000;

/// Parts of a queue, in the order in which `lua/queue.lua` expects their keys.
const QUEUE_PARTS: [&str; 15] = [
    "info", "messages", "states", "bodies", "attempts", "ready", "delayed", "leased", "dead", "done",
    "blocked", "slots", "starts", "dedupe", "forget",
];
/// Parts of a topic, in the order in which `lua/topic.lua` expects their keys.
const TOPIC_PARTS: [&str; 4] = ["info", "log", "dedupe", "forget"];

/// Names of the keys of one installation.
#[derive(Debug)]
pub(super) struct Keys {
    name: String,
    channel: String,
}

impl Keys {
    pub(super) fn new(name: &str, database: i64) -> Self {
        Self {
            name: name.to_owned(),
            channel: format!("{name}:events:{database}"),
        }
    }

    /// Returns the channel on which machines tell each other about changes. Other databases of the server have others.
    pub(super) fn channel(&self) -> &str {
        &self.channel
    }

    pub(super) fn format(&self) -> String {
        format!("{}:format", self.name)
    }

    pub(super) fn store_id(&self) -> String {
        format!("{}:store", self.name)
    }

    pub(super) fn queues(&self) -> String {
        format!("{}:queues", self.name)
    }

    pub(super) fn timers(&self) -> String {
        format!("{}:timers", self.name)
    }

    pub(super) fn floor(&self) -> String {
        format!("{}:floor", self.name)
    }

    pub(super) fn subscriptions(&self) -> String {
        format!("{}:subscriptions", self.name)
    }

    /// Returns the keys of the scripts about a queue.
    pub(super) fn of_queue(&self, queue: &QueueName) -> Vec<String> {
        let own = QUEUE_PARTS.map(|part| format!("{}:queue:{queue}:{part}", self.name));
        let common = [self.queues(), self.timers(), self.floor()];
        common.into_iter().chain(own).collect()
    }

    /// Returns the keys of the scripts about a topic.
    pub(super) fn of_topic(&self, topic: &QueueName) -> Vec<String> {
        let own = TOPIC_PARTS.map(|part| format!("{}:topic:{topic}:{part}", self.name));
        [self.subscriptions()].into_iter().chain(own).collect()
    }

    /// Returns the keys of the script that copies messages from a topic to a queue.
    pub(super) fn of_subscription(&self, queue: &QueueName, topic: &QueueName) -> Vec<String> {
        let mut keys = self.of_queue(queue);
        keys.extend([self.subscriptions(), format!("{}:topic:{topic}:log", self.name)]);
        keys
    }
}
