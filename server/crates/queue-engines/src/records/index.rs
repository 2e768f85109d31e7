//! `Index`: what this machine knows about all queues, from the records that the follower reads in their order.
//!
//! Only the follower writes to it. So it shows a state that the server once had, except during [`Progress::has_gap`], and
//! operations wait with [`Index::wait_for`] until their own records have arrived.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::clock::to_ms;
use super::ids::Ids;
use super::queue_index::{KeyLimits, QueueIndex, Selected};
use super::record::{Head, Phase};
use crate::engine::replace_watched;
use crate::transfer::Activity;
use crate::{
    EngineOptions, MessageId, QueueOptions, QueueStatus, RejectReason, Selection, WatchedQueue, WatchedQueues,
};

/// Silence after which an operation does not wait any longer until its record arrives. The record is stored anyway.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which an operation does not wait any longer for the record that prevented it.
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of queues with settings or messages, and of all queues.
const QUEUES_MAX: usize = 1_000;
const QUEUE_NAMES_MAX: usize = 10 * QUEUES_MAX;

/// Settings of a queue that all machines share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Settings {
    /// True if the messages are calls of an edge, false if they are plain messages.
    pub calls: bool,
    #[serde(default)]
    pub paused: bool,
}

/// Position of a queue in its topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub topic: QueueName,
    /// Offset of the last message that the queue has received.
    pub offset: i64,
    /// Number of replays.
    #[serde(default)]
    pub epoch: u32,
    /// Time at which the topic stored the message with the offset, or 0 if it had none. It shows whether the topic has
    /// lost messages and used their offsets again. Older versions do not write it.
    #[serde(default)]
    pub stored_ms: Option<i64>,
    /// Time of this record. Machines with the subscription renew it.
    #[serde(skip)]
    pub written_ms: i64,
}

/// Rate of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct QueueRate {
    /// Time from which the next attempt may start, in µs since the Unix epoch.
    pub free_us: i64,
}

/// A value with the sequence number of its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Versioned<T> {
    pub seq: u64,
    pub value: T,
}

/// What is known about one queue.
#[derive(Debug)]
pub(super) struct Queue {
    pub messages: QueueIndex,
    /// `None` if the queue does not exist yet.
    pub settings: Option<Versioned<Settings>>,
    pub cursor: Option<Versioned<Cursor>>,
    pub rate: Option<Versioned<QueueRate>>,
    /// Number of messages that this machine is sending.
    sending: u64,
    /// Id and number of tries of the newest message.
    newest: (MessageId, u32),
    /// Notified when messages or settings change.
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    queues: HashMap<QueueName, Queue>,
    /// Queues of the leased messages, because a fence does not name its queue.
    leased: HashMap<MessageId, QueueName>,
    ids: Ids,
}

/// How far the follower has read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Number of starts of the follower.
    pub epoch: u64,
    /// True if all records that existed at the start have been read.
    pub is_loaded: bool,
    /// True while a message may be missing, because its record was replaced before this machine could read it.
    pub has_gap: bool,
    /// Sequence number of the last record.
    pub seq: u64,
}

impl Progress {
    pub(crate) fn is_complete(self) -> bool {
        self.is_loaded && !self.has_gap
    }
}

/// All queues. The lock is never held for long.
#[derive(Debug)]
pub(super) struct Index {
    pub activity: Activity,
    options: EngineOptions,
    state: Mutex<State>,
    progress: watch::Sender<Progress>,
    watched: watch::Sender<WatchedQueues>,
}

/// Messages that this machine is about to lease. Dropping it makes those ready again that are not leased.
#[derive(Debug)]
pub(super) struct Picked<'a> {
    index: &'a Index,
    queue: &'a QueueName,
    pub ids: Vec<MessageId>,
}

/// Place in a queue for a message that this machine is sending.
#[derive(Debug)]
pub(super) struct Reservation<'a> {
    index: &'a Index,
    queue: &'a QueueName,
}

impl Index {
    pub(super) fn new(options: EngineOptions) -> Self {
        Self {
            activity: Activity::new(),
            options,
            state: Mutex::default(),
            progress: watch::Sender::default(),
            watched: watch::Sender::default(),
        }
    }

    /// Calls a function with a queue, or with an empty one if it does not exist.
    pub(super) fn queue<T>(&self, name: &QueueName, function: impl FnOnce(&mut Queue) -> T) -> T {
        match self.state.lock().queues.get_mut(name) {
            Some(queue) => function(queue),
            None => function(&mut Queue::new(self.options.queue(name))),
        }
    }

    /// Calls a function with the steps of the ids.
    pub(super) fn ids<T>(&self, function: impl FnOnce(&mut Ids) -> T) -> T {
        function(&mut self.state.lock().ids)
    }

    /// Returns the cursors that any machine has stored for a topic.
    pub(super) fn cursors(&self, topic: &QueueName) -> Vec<(QueueName, Cursor)> {
        let state = self.state.lock();
        let cursors = state
            .queues
            .iter()
            .filter_map(|(name, queue)| Some((name, &queue.cursor.as_ref()?.value)));
        let of_topic = cursors.filter(|(_, cursor)| cursor.topic == *topic);
        of_topic
            .map(|(name, cursor)| (name.clone(), cursor.clone()))
            .collect()
    }

    /// Forgets everything, because the follower starts again.
    pub(super) fn clear(&self) {
        // First of all, so that nobody takes the missing messages for deleted ones.
        let progress = Progress {
            epoch: self.progress().epoch + 1,
            ..Progress::default()
        };
        let before = self.progress.send_replace(progress);
        let mut state = self.state.lock();
        state.ids.clear(before.seq);
        state.leased.clear();
        for (name, queue) in &mut state.queues {
            queue.clear(self.options.queue(name));
        }
    }

    /// Applies the record of a message. Returns the sequence number of the record that it replaces.
    pub(super) fn apply_message(&self, name: &QueueName, seq: u64, head: &Head) -> Option<u64> {
        let mut state = self.state.lock();
        let id = state.ids.id(head.first_seq(seq));
        if head.phase == Phase::Leased {
            state.leased.insert(id, name.clone());
        } else {
            state.leased.remove(&id);
        }
        let queue = state.queue(name, &self.options);
        let replaced = queue.messages.apply(id, seq, head);
        queue.changed.notify_waiters();
        let has_new_tries = id > queue.newest.0 && queue.newest.1 != head.tries;
        if id > queue.newest.0 {
            queue.newest = (id, head.tries);
        }
        drop(state);
        if has_new_tries {
            self.publish_queues();
        }
        replaced
    }

    /// Drops a message whose record is gone. Returns the sequence number of that record.
    pub(super) fn forget_message(&self, name: &QueueName, first_seq: u64) -> Option<u64> {
        let mut state = self.state.lock();
        let id = state.ids.id(first_seq);
        state.leased.remove(&id);
        let queue = state.queues.get_mut(name)?;
        queue.changed.notify_waiters();
        queue.messages.forget(id)
    }

    /// Applies a record that is not a message.
    pub(super) fn apply(&self, name: &QueueName, change: impl FnOnce(&mut Queue)) {
        let mut state = self.state.lock();
        let queue = state.queue(name, &self.options);
        let before = queue.watched();
        change(queue);
        queue.changed.notify_waiters();
        let is_changed = queue.watched() != before;
        drop(state);
        if is_changed {
            self.publish_queues();
        }
    }

    /// Reports how far the follower has read.
    pub(super) fn set_progress(&self, progress: Progress) {
        let before = self.progress.send_replace(progress);
        if progress.seq > before.seq {
            self.activity.note();
        }
        if progress.is_loaded && !before.is_loaded {
            self.publish_queues();
            let State { queues, ids, .. } = &mut *self.state.lock();
            ids.find_unused(|range| queues.values().any(|queue| queue.messages.has_any(range.clone())));
        }
        if progress.is_complete() && !before.is_complete() {
            for queue in self.state.lock().queues.values() {
                queue.changed.notify_waiters();
            }
        }
    }

    pub(super) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Waits until the record with this sequence number has arrived, for as long as earlier ones arrive.
    pub(super) async fn wait_for(&self, seq: u64) {
        let before = self.progress();
        let mut progress = self.progress.subscribe();
        // A server that has lost data may never reach the number.
        let restarted = async {
            sleep(RECORD_TIMEOUT).await;
            while before.is_loaded && self.progress().epoch == before.epoch {
                sleep(NEWS_TIMEOUT).await;
            }
        };

        // After a timeout, the next operation may see an old state. It is no error, because every change is checked.
        tokio::select! {
            biased;
            _ = progress.wait_for(|progress| progress.seq >= seq) => {}
            () = self.activity.silence(RECORD_TIMEOUT) => {}
            () = restarted => {}
        }
    }

    /// Waits until a message has another record than `seq`, for at most [`NEWS_TIMEOUT`].
    pub(super) async fn wait_for_successor(&self, name: &QueueName, id: MessageId, seq: u64) {
        let mut progress = self.progress.subscribe();
        let is_newest = || self.queue(name, |queue| queue.messages.record(id)) == Some(seq);
        let replaced = async { while is_newest() && progress.changed().await.is_ok() {} };
        let _ = timeout(NEWS_TIMEOUT, replaced).await;
    }

    /// Waits until any record after `known` has arrived, for at most [`NEWS_TIMEOUT`].
    pub(super) async fn wait_for_news(&self, known: u64) {
        let _ = timeout(NEWS_TIMEOUT, self.wait_for(known + 1)).await;
    }

    /// Waits until the follower has started again, for at most [`RECORD_TIMEOUT`].
    pub(super) async fn wait_for_restart(&self, epoch: u64) {
        let mut progress = self.progress.subscribe();
        let _ = timeout(
            RECORD_TIMEOUT,
            progress.wait_for(|progress| progress.epoch > epoch),
        )
        .await;
    }

    /// Waits until all existing records have been read. Returns false after the timeout.
    pub(super) async fn wait_until_loaded(&self, limit: Duration) -> bool {
        let mut progress = self.progress.subscribe();
        let is_loaded = progress.wait_for(|progress| progress.is_loaded);
        matches!(timeout(limit, is_loaded).await, Ok(Ok(_)))
    }

    /// Returns what is notified when messages or settings of a queue change.
    pub(super) fn changed(&self, name: &QueueName) -> Arc<Notify> {
        let mut state = self.state.lock();
        Arc::clone(&state.queue(name, &self.options).changed)
    }

    /// Waits until a queue may have messages that can be leased.
    pub(super) async fn ready(&self, name: &QueueName, now_ms: impl Fn() -> i64) {
        loop {
            let changed = self.changed(name);
            // From here on, no notification is missed.
            let notified = changed.notified();
            let now = now_ms();
            match self.queue(name, |queue| queue.next_ready_ms(now, self.progress())) {
                Some(next_ms) if next_ms <= now => return,
                Some(next_ms) => {
                    let wait = Duration::from_millis(next_ms.saturating_sub(now).unsigned_abs());
                    let _ = timeout(wait, notified).await;
                }
                None => notified.await,
            }
        }
    }

    /// Picks messages to lease. Returns none while the queue is paused or its rate is used up.
    pub(super) fn pick<'a>(&'a self, name: &'a QueueName, count: u32, now_ms: i64) -> Picked<'a> {
        let ids = self.queue(name, |queue| match queue.next_ready_ms(now_ms, self.progress()) {
            Some(next_ms) if next_ms <= now_ms => queue.messages.pick(count as usize),
            _ => Vec::new(),
        });
        Picked {
            index: self,
            queue: name,
            ids,
        }
    }

    /// Reserves a place for a new message.
    pub(super) fn reserve<'a>(&'a self, name: &'a QueueName) -> Result<Reservation<'a>, RejectReason> {
        let messages_max = self.options.queue(name).messages_max;
        self.queue(name, |queue| {
            if queue.messages.unfinished_count() + queue.sending >= messages_max {
                return Err(RejectReason::Full(messages_max));
            }
            queue.sending += 1;
            Ok(Reservation {
                index: self,
                queue: name,
            })
        })
    }

    /// Returns an error if there are too many queues for a new one.
    pub(super) fn check_queue_count(&self) -> Result<(), RejectReason> {
        let state = self.state.lock();
        let existing = state.queues.iter().filter(|(_, queue)| queue.settings.is_some());
        let used = existing.clone().filter(|(name, queue)| {
            queue.messages.unfinished_count() > 0 || self.options.queues.contains_key(*name)
        });
        if used.count() < QUEUES_MAX && existing.count() < QUEUE_NAMES_MAX {
            Ok(())
        } else {
            Err(RejectReason::TooManyQueues(QUEUES_MAX))
        }
    }

    /// Returns the queue of a message. This is quick if it is leased.
    pub(super) fn queue_of(&self, id: MessageId) -> Option<QueueName> {
        let state = self.state.lock();
        let search = || {
            state
                .queues
                .iter()
                .find_map(|(name, queue)| queue.messages.record(id).map(|_| name))
        };
        state.leased.get(&id).or_else(search).cloned()
    }

    pub(super) fn status(&self, now_ms: i64) -> HashMap<QueueName, QueueStatus> {
        let mut state = self.state.lock();
        let existing = state
            .queues
            .iter_mut()
            .filter(|(_, queue)| queue.settings.is_some());
        let status = existing.map(|(name, queue)| {
            queue.messages.advance(now_ms);
            (name.clone(), queue.messages.status())
        });
        status.collect()
    }

    /// Returns selected messages with ids below `before`, at most `count`.
    pub(super) fn select(&self, selection: &Selection, before: MessageId, count: usize) -> Selected {
        self.queue(&selection.queue, |queue| {
            queue.messages.select(selection, before, count)
        })
    }

    /// Calls a function with each queue.
    pub(super) fn for_each(&self, mut function: impl FnMut(&QueueName, &mut QueueIndex)) {
        let mut state = self.state.lock();
        for (name, queue) in &mut state.queues {
            function(name, &mut queue.messages);
        }
    }

    /// Returns the queues with their settings, and their changes.
    pub(super) fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.watched.subscribe()
    }

    fn publish_queues(&self) {
        if !self.progress().is_loaded {
            return;
        }
        let state = self.state.lock();
        let queues: HashMap<QueueName, WatchedQueue> = state
            .queues
            .iter()
            .filter_map(|(name, queue)| Some((name.clone(), queue.watched()?)))
            .collect();
        // The lock is held until the end, so that an older state never follows a newer one.
        replace_watched(&self.watched, queues);
    }
}

impl State {
    fn queue(&mut self, name: &QueueName, options: &EngineOptions) -> &mut Queue {
        if !self.queues.contains_key(name) {
            self.queues.insert(name.clone(), Queue::new(options.queue(name)));
        }
        self.queues
            .get_mut(name)
            .expect("the queue was inserted if it was missing")
    }
}

impl Queue {
    fn new(options: &QueueOptions) -> Self {
        let interval = options.key_rate.map_or(Duration::ZERO, |rate| rate.interval());
        let limits = KeyLimits {
            concurrency: options.key_concurrency,
            interval_ms: to_ms(interval),
        };
        Self {
            messages: QueueIndex::new(limits),
            settings: None,
            cursor: None,
            rate: None,
            sending: 0,
            newest: (0, 0),
            changed: Arc::default(),
        }
    }

    /// Forgets all records, but keeps who waits and what this machine is sending.
    fn clear(&mut self, options: &QueueOptions) {
        *self = Self {
            sending: self.sending,
            changed: Arc::clone(&self.changed),
            ..Self::new(options)
        };
    }

    /// Returns the time from which a message can be leased, or `None` if that depends on other events.
    fn next_ready_ms(&mut self, now_ms: i64, progress: Progress) -> Option<i64> {
        let is_paused = self.settings.is_none_or(|settings| settings.value.paused);
        // The missing message could be an earlier one with the same order key.
        let may_overtake = progress.has_gap && self.messages.has_order_keys();
        if is_paused || may_overtake || !progress.is_loaded {
            return None;
        }
        self.messages.advance(now_ms);
        // Rounded up, or the queue would seem ready too early.
        let free_ms = self.rate.map_or(0, |rate| rate.value.free_us / 1_000 + 1);
        Some(self.messages.next_ready_ms()?.max(free_ms))
    }

    fn watched(&self) -> Option<WatchedQueue> {
        let settings = self.settings?.value;
        Some(WatchedQueue {
            calls: settings.calls,
            paused: settings.paused,
            tries: self.newest.1,
        })
    }
}

impl Picked<'_> {
    /// Gives up all messages after the first `count`.
    pub(super) fn truncate(&mut self, count: usize) {
        let surplus = self.ids.split_off(count.min(self.ids.len()));
        self.index
            .queue(self.queue, |queue| queue.messages.put_back(&surplus));
    }
}

impl Drop for Picked<'_> {
    fn drop(&mut self) {
        if !self.ids.is_empty() {
            self.index.queue(self.queue, |queue| {
                queue.messages.put_back(&self.ids);
                queue.changed.notify_waiters();
            });
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.index.queue(self.queue, |queue| {
            queue.sending = queue.sending.saturating_sub(1)
        });
    }
}
