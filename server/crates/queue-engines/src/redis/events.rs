//! `Events`: what this machine has to do or can continue because of a change, no matter which machine made it.
//!
//! The scripts publish changes on a channel: `ready QUEUE` when a queue gets its first ready message, `due MS` when
//! something is due earlier than before, `topic TOPIC` for a new message, and `queues` for new settings and
//! subscriptions. Machines that were disconnected have missed some, so they check everything afterwards. That makes
//! polling unnecessary.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ::redis::{PushInfo, PushKind, Value};
use cleave_protocol::QueueName;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// Interval at which the timers are checked without an event.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Maintenance that is needed now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Work {
    /// The settings of queues have changed.
    pub queues: bool,
    /// Leases, delays or retention times have ended.
    pub timers: bool,
    /// The server accepts no new messages, so done ones should make room.
    pub space: bool,
    /// Topics with new messages.
    pub topics: HashSet<QueueName>,
}

#[derive(Debug)]
struct Pending {
    queues: bool,
    space: bool,
    topics: HashSet<QueueName>,
    due: Instant,
}

/// Events that were not handled yet, and those who wait for events.
#[derive(Debug)]
pub(super) struct Events {
    /// Topics of which this machine feeds queues.
    subscribed: HashSet<QueueName>,
    /// Consumers that wait for messages.
    consumers: Mutex<HashMap<QueueName, Arc<Notify>>>,
    pending: Mutex<Pending>,
    changed: Notify,
}

impl Events {
    /// Creates the events of a machine that feeds queues from these topics.
    pub(super) fn new(subscribed: HashSet<QueueName>) -> Self {
        let pending = Pending {
            queues: true,
            space: false,
            topics: subscribed.clone(),
            due: Instant::now(),
        };
        Self {
            subscribed,
            consumers: Mutex::default(),
            pending: Mutex::new(pending),
            changed: Notify::new(),
        }
    }

    /// Handles a message of the server.
    pub(super) fn receive(&self, push: &PushInfo) {
        // The data are the channel and the text.
        if push.kind == PushKind::Message
            && let Some(Value::BulkString(text)) = push.data.get(1)
        {
            self.handle(&String::from_utf8_lossy(text));
        }
    }

    fn handle(&self, text: &str) {
        let (kind, value) = text.split_once(' ').unwrap_or((text, ""));
        match kind {
            "ready" => self.wake_consumers_of(value),
            "due" => {
                if let Ok(ms) = value.parse() {
                    self.plan(Duration::from_millis(ms));
                }
            }
            "topic" => {
                if let Some(topic) = self.subscribed.get(value) {
                    self.add(|pending| pending.topics.insert(topic.clone()));
                }
            }
            "queues" => self.add(|pending| std::mem::replace(&mut pending.queues, true)),
            // An event of a later version.
            _ => {}
        }
    }

    /// Requests that a topic is copied to its queues.
    pub(super) fn feed(&self, topic: &QueueName) {
        self.add(|pending| pending.topics.insert(topic.clone()));
    }

    /// Requests that done messages are deleted if the memory is full, and that empty queues get further messages.
    pub(super) fn free_space(&self) {
        self.add(|pending| {
            pending.space = true;
            pending.topics.extend(self.subscribed.iter().cloned());
        });
    }

    /// Requests a check of the timers after this time.
    pub(super) fn plan(&self, after: Duration) {
        let due = Instant::now() + after.min(CHECK_INTERVAL);
        self.add(|pending| {
            pending.due = pending.due.min(due);
            true
        });
    }

    /// Requests a check of everything, because events were missed.
    pub(super) fn check_all(&self) {
        self.add(|pending| {
            pending.queues = true;
            pending.due = Instant::now();
            pending.topics.extend(self.subscribed.iter().cloned());
            true
        });
        for consumer in self.consumers.lock().values() {
            consumer.notify_waiters();
        }
    }

    fn add<T>(&self, change: impl FnOnce(&mut Pending) -> T) {
        change(&mut self.pending.lock());
        self.changed.notify_one();
    }

    /// Waits until there is maintenance to do.
    pub(super) async fn next(&self) -> Work {
        loop {
            let (work, due) = self.take();
            if work != Work::default() {
                return work;
            }
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(due) => {}
            }
        }
    }

    fn take(&self) -> (Work, Instant) {
        let mut pending = self.pending.lock();
        let now = Instant::now();
        let work = Work {
            queues: std::mem::take(&mut pending.queues),
            timers: pending.due <= now,
            space: std::mem::take(&mut pending.space),
            topics: std::mem::take(&mut pending.topics),
        };
        if work.timers {
            pending.due = now + CHECK_INTERVAL;
        }
        (work, pending.due)
    }

    /// Returns what notifies the consumers of a queue when it may have messages.
    pub(super) fn consumers_of(&self, queue: &QueueName) -> Arc<Notify> {
        Arc::clone(self.consumers.lock().entry(queue.clone()).or_default())
    }

    fn wake_consumers_of(&self, queue: &str) {
        if let Some(consumers) = self.consumers.lock().get(queue) {
            consumers.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn name(text: &str) -> QueueName {
        QueueName::parse(text).unwrap()
    }

    #[tokio::test]
    async fn events_become_work_once() {
        let events = Events::new([name("news")].into());
        let all = Work {
            queues: true,
            timers: true,
            space: false,
            topics: [name("news")].into(),
        };
        assert_eq!(events.next().await, all, "everything is checked at the start");
        assert_eq!(events.next().now_or_never(), None);
        for text in [
            "topic news",
            "topic other",
            "queues",
            "ready mail",
            "due x",
            "later 1",
        ] {
            events.handle(text);
        }
        let changes = Work { timers: false, ..all };
        assert_eq!(events.next().await, changes);
        events.handle("due 0");
        assert!(events.next().await.timers);
    }

    #[tokio::test]
    async fn ready_message_wakes_only_consumers_of_its_queue() {
        let events = Events::new(HashSet::new());
        let mail = events.consumers_of(&name("mail"));
        let news = events.consumers_of(&name("news"));
        let mut mail = Box::pin(mail.notified());
        let mut news = Box::pin(news.notified());
        mail.as_mut().enable();
        news.as_mut().enable();
        events.handle("ready mail");
        assert!(mail.as_mut().now_or_never().is_some() && news.as_mut().now_or_never().is_none());
    }
}
