//! `Registry`: the queues and subscriptions that exist on the server, as this machine knows them.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_protocol::QueueName;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::topics::StoredSubscription;
use crate::engine::replace_watched;
use crate::{WatchedQueue, WatchedQueues};

/// Known queues.
#[derive(Debug, Default)]
pub(super) struct Registry {
    watched: watch::Sender<WatchedQueues>,
    /// Names by number. Numbers change only if the server loses its data.
    names: Mutex<HashMap<u16, QueueName>>,
    /// Subscriptions of all machines by queue, also those that the server has lost since.
    subscriptions: Mutex<HashMap<QueueName, StoredSubscription>>,
}

impl Registry {
    /// Returns all queues and their changes.
    pub(super) fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.watched.subscribe()
    }

    /// Returns all queues.
    pub(super) fn queues(&self) -> WatchedQueues {
        Arc::clone(&self.watched.borrow())
    }

    /// Replaces the known queues by those of the server, given as name and text.
    pub(super) fn update(&self, entries: HashMap<String, String>) {
        let mut queues = HashMap::with_capacity(entries.len());
        let mut names = self.names.lock();
        names.clear();
        for (name, entry) in entries {
            // Other entries are of a later version.
            if let (Ok(name), Some((number, queue))) = (QueueName::parse(&name), parse(&entry)) {
                names.insert(number, name.clone());
                queues.insert(name, queue);
            }
        }
        drop(names);
        replace_watched(&self.watched, queues);
    }

    /// Remembers the number of a queue.
    pub(super) fn learn(&self, number: u16, queue: &QueueName) {
        self.names.lock().insert(number, queue.clone());
    }

    /// Remembers the subscriptions of the server, given as name of the queue and text.
    pub(super) fn remember(&self, entries: &HashMap<String, String>) {
        let parsed = entries
            .iter()
            .filter_map(|(queue, entry)| StoredSubscription::parse(queue, entry));
        self.subscriptions.lock().extend(parsed);
    }

    /// Returns the queues that receive a topic, with the time at which a machine last had them in its settings.
    pub(super) fn subscribers(&self, topic: &QueueName) -> HashMap<String, i64> {
        let subscriptions = self.subscriptions.lock();
        let own = subscriptions
            .iter()
            .filter(|(_, subscription)| subscription.topic == *topic);
        own.map(|(queue, subscription)| (queue.to_string(), subscription.seen_ms))
            .collect()
    }

    /// Returns the queue with a number, if it is known.
    pub(super) fn name_of(&self, number: u16) -> Option<QueueName> {
        self.names.lock().get(&number).cloned()
    }
}

/// Parses the entry of a queue: its number, whether it has calls, whether it is paused, and tries.
fn parse(entry: &str) -> Option<(u16, WatchedQueue)> {
    let mut fields = entry.split(' ');
    let number = fields.next()?.parse().ok()?;
    let queue = WatchedQueue {
        calls: fields.next()? == "1",
        paused: fields.next()? == "1",
        tries: fields.next()?.parse().ok()?,
    };
    Some((number, queue))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_later_versions_are_ignored() {
        let registry = Registry::default();
        let mut watch = registry.watch();
        let entries: HashMap<String, String> = [("mail", "7 1 0 3"), ("Mail", "8 1 0 3"), ("news", "later")]
            .map(|(name, entry)| (name.to_owned(), entry.to_owned()))
            .into();
        registry.update(entries.clone());
        let mail = QueueName::parse("mail").unwrap();
        let expected = WatchedQueue {
            calls: true,
            paused: false,
            tries: 3,
        };
        assert_eq!(
            **watch.borrow_and_update(),
            HashMap::from([(mail.clone(), expected)])
        );
        assert_eq!(registry.name_of(7), Some(mail));
        assert_eq!(registry.name_of(8), None);
        registry.update(entries);
        assert!(!watch.has_changed().unwrap());
    }
}
