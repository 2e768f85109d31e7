//! Topics: subscriptions, copies for the subscribed queues, and the deletion of old messages.

use std::collections::{BTreeSet, HashMap};

use cleave_protocol::QueueName;

use super::failure::decode;
use super::message::attempt_options;
use super::script::{self, Call};
use super::settings;
use super::shared::Shared;
use crate::{ReplayFrom, Result, Subscription, TopicStatus};

/// Answer of `lua/feed.lua`: there can be more messages.
const FEED_AGAIN: i64 = 1;
/// Answer of `lua/feed.lua`: there can be more messages, but the queue has enough for now.
const FEED_LATER: i64 = 2;
/// Answer of `lua/feed.lua`: the server has lost the subscription.
const FEED_UNSUBSCRIBED: i64 = 3;

/// Reason for a call of `lua/subscribe.lua`.
#[derive(Clone, Copy)]
pub(super) enum Subscribing {
    First,
    /// This machine has subscribed before.
    Again,
    Replay,
}

impl Shared {
    /// Creates the subscriptions of this machine, or reports that it still has them.
    pub(super) async fn subscribe_all(&self, reason: Subscribing) -> Result<()> {
        for (queue, options) in &self.options.queues {
            if let Some(subscription) = &options.subscription {
                self.subscribe(queue, &subscription.topic, subscription.start, reason)
                    .await?;
            }
        }
        Ok(())
    }

    /// Moves the cursor of a queue and returns the number of messages that it receives again.
    pub(super) async fn replay(&self, queue: &QueueName, from: ReplayFrom) -> Result<Option<u64>> {
        let subscription = self.options.queue(queue).subscription.clone();
        let Some(Subscription { topic, .. }) = subscription else {
            return Ok(None);
        };
        self.subscribe(queue, &topic, from, Subscribing::Replay)
            .await
            .map(Some)
    }

    async fn subscribe(
        &self,
        queue: &QueueName,
        topic: &QueueName,
        from: ReplayFrom,
        reason: Subscribing,
    ) -> Result<u64> {
        let (position, value) = match from {
            ReplayFrom::Earliest => ("earliest", 0),
            ReplayFrom::Latest => ("latest", 0),
            ReplayFrom::Offset(offset) => ("offset", offset),
            ReplayFrom::Time(time_ms) => ("time", time_ms),
            ReplayFrom::SkipBefore(offset) => ("skip", offset),
        };
        let call = self
            .topic_call(&script::SUBSCRIBE, topic)
            .arg(queue.as_str())
            .arg(match reason {
                Subscribing::First => "first",
                Subscribing::Again => "again",
                Subscribing::Replay => "replay",
            })
            .arg(position)
            .arg(value);
        decode(match reason {
            Subscribing::Replay => self.link.commit(call).await?,
            _ => self.link.call(call).await?,
        })
    }

    /// Copies the messages of a topic to the queues of this machine that subscribe to it.
    pub(super) async fn feed(&self, topic: &QueueName) -> Result<()> {
        let queues: Vec<QueueName> = self
            .options
            .subscribers(topic)
            .map(|(queue, _)| queue.clone())
            .collect();
        for queue in queues {
            loop {
                let options = self.options.queue(&queue);
                let settings = settings::of_queue(&queue, options, self.link.keys().channel());
                let mut call = Call::new(&script::FEED, &self.link.keys().of_subscription(&queue, topic))
                    .arg(settings)
                    .arg(topic.as_str());
                for option in attempt_options(options.tries, options.backoff, options.timeout) {
                    call = call.arg(&option[..]);
                }
                let answer: i64 = decode(self.link.call(call).await?)?;
                if answer == FEED_UNSUBSCRIBED {
                    self.subscribe_all(Subscribing::Again).await?;
                    continue;
                }
                if answer == FEED_LATER {
                    self.lagging.lock().insert(queue.clone());
                } else {
                    self.lagging.lock().remove(&queue);
                }
                if answer != FEED_AGAIN {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Deletes old messages of all topics of this machine.
    pub(super) async fn clean_topics(&self) -> Result<()> {
        for topic in self.options.topics.keys() {
            let mut has_more = true;
            while has_more {
                has_more = decode(self.link.call(self.topic_call(&script::CLEAN, topic)).await?)?;
            }
        }
        Ok(())
    }

    /// Returns the state of all topics.
    pub(super) async fn topics(&self) -> Result<Vec<TopicStatus>> {
        let call = Call::command("HGETALL").arg(self.link.keys().subscriptions());
        let entries: HashMap<String, String> = decode(self.link.call(call).await?)?;
        let subscriptions: Vec<_> = entries
            .iter()
            .filter_map(|(queue, entry)| StoredSubscription::parse(queue, entry))
            .collect();
        let names: BTreeSet<&QueueName> = subscriptions
            .iter()
            .map(|(_, subscription)| &subscription.topic)
            .chain(self.options.topics.keys())
            .collect();
        let mut topics = Vec::with_capacity(names.len());
        for name in names {
            let answer = self
                .link
                .call(self.topic_call(&script::TOPIC_STATUS, name))
                .await?;
            let (messages, last_offset, oldest_ms) = decode(answer)?;
            let cursors = subscriptions
                .iter()
                .filter(|(_, subscription)| subscription.topic == *name);
            topics.push(TopicStatus {
                name: name.clone(),
                messages,
                last_offset,
                oldest_ms,
                cursors: cursors
                    .map(|(queue, subscription)| (queue.clone(), subscription.cursor))
                    .collect(),
            });
        }
        Ok(topics)
    }
}

/// A subscription as the server stores it.
#[derive(Debug)]
pub(super) struct StoredSubscription {
    cursor: i64,
    /// Time at which it was last in the settings of a machine.
    pub seen_ms: i64,
    pub topic: QueueName,
}

impl StoredSubscription {
    /// Returns the queue with its subscription.
    pub(super) fn parse(queue: &str, entry: &str) -> Option<(QueueName, Self)> {
        let mut fields = entry.split(' ');
        let subscription = Self {
            cursor: fields.next()?.parse().ok()?,
            seen_ms: fields.next()?.parse().ok()?,
            topic: QueueName::parse(fields.next()?).ok()?,
        };
        Some((QueueName::parse(queue).ok()?, subscription))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_has_cursor_and_topic() {
        let (queue, StoredSubscription { cursor, topic, .. }) =
            StoredSubscription::parse("letters", "41 1766000000000 news").unwrap();
        assert_eq!((queue.as_str(), cursor, topic.as_str()), ("letters", 41, "news"));
        assert!(StoredSubscription::parse("letters", "later").is_none());
    }
}
