//! Names of the keys, and the ids of messages. Both are part of the data format.
//!
//! All keys and channels begin with the `name` of the URL and `:`. No key ever expires, so the server deletes nothing by
//! itself. `lua/queue.lua` and `lua/topic.lua` describe their content.

use cleave_protocol::QueueName;

use crate::MessageId;

/// Version of the data format. A later version is refused.
pub(super) const FORMAT_VERSION: i64 = 1;

/// Maximum number of queues. The id of a message is its number in the queue times this, plus the number of the queue. So
/// an id alone tells the queue.
pub(super) const QUEUES_MAX: i64 = 1_000;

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

/// Returns the id of a message from its number in its queue, and the number of the queue.
pub(super) fn message_id(number: i64, queue: i64) -> MessageId {
    number.saturating_mul(QUEUES_MAX).saturating_add(queue)
}

/// Returns the number of a message in its queue, and the number of the queue.
pub(super) fn split_id(id: MessageId) -> (i64, i64) {
    (id.div_euclid(QUEUES_MAX), id.rem_euclid(QUEUES_MAX))
}

/// Returns the number of a message as the scripts store it: with a fixed length, so that texts sort like numbers.
pub(super) fn to_field(number: i64) -> String {
    format!("{number:013}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_contains_number_and_queue() {
        for (number, queue, id) in [(1, 0, 1_000), (42, 7, 42_007), (3, 999, 3_999)] {
            assert_eq!(message_id(number, queue), id);
            assert_eq!(split_id(id), (number, queue));
        }
        assert_eq!(to_field(42), "0000000000042");
    }
}
