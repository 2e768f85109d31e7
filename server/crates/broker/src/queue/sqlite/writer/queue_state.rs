//! `QueueState`: what the writer knows about the database without reading it. It is loaded again after a rollback.

use std::collections::HashSet;
use std::sync::Arc;

use cleave_protocol::QueueName;
use cleave_queue_engines::{EngineOptions, MessageId, QueueOptions};
use cleave_sqlite::Connection;
use rustc_hash::FxHashMap;

use super::batch::SqlResult;
use super::leased::LeasedMessages;
use super::message_types::MessageTypes;
use super::topics::Topics;
use crate::queue::sqlite::store::{self, NewLeases, QueueRow, State};
use crate::queue::sqlite::{QUEUE_NAMES_MAX, QUEUES_MAX};

/// Maximum number of order keys whose blocked messages are remembered per queue.
const BLOCKED_KEYS_MAX: usize = 10_000;
/// Number of done messages that a queue keeps in [`DONE_WINDOW_MS`]. Above it, they are deleted at once: people cannot
/// look at more, and storing them would slow the queue down.
const DONE_PER_WINDOW_MAX: u32 = 5_000;
const DONE_WINDOW_MS: i64 = 10_000;
/// Maximum number of places of an order key.
const KEY_CONCURRENCY_MAX: u32 = 1_000;

/// A queue with its settings.
#[derive(Debug)]
pub(super) struct Queue {
    pub row: QueueRow,
    pub options: QueueOptions,
    /// True if the queue has settings of its own.
    is_configured: bool,
    /// True if the row must be saved.
    is_changed: bool,
    /// Time of the steady clock from which the rate allows the next attempt.
    pub free_us: i64,
    /// End of the current [`DONE_WINDOW_MS`] on the steady clock, and the number of done messages in it.
    done_window: (i64, u32),
    /// Order keys that can have blocked messages, or `None` if they are not known.
    blocked_keys: Option<HashSet<Arc<str>>>,
}

impl Queue {
    fn new(row: QueueRow, options: &EngineOptions) -> Self {
        let is_configured = options.queues.contains_key(&row.name);
        let options = options.queue(&row.name).clone();
        Self {
            is_configured,
            is_changed: true,
            free_us: 0,
            done_window: (0, 0),
            blocked_keys: (row.counts.blocked == 0).then(HashSet::new),
            row,
            options,
        }
    }

    /// Returns how many of the wanted attempts the rate allows now, and the value of `free_us` after them.
    pub(super) fn starts(&self, steady_ms: i64, wanted: u32) -> (u32, i64) {
        match self.options.rate {
            Some(rate) => rate.take_starts(self.free_us, steady_ms * 1_000, wanted),
            None => (wanted, 0),
        }
    }

    /// Counts a done message. Returns true if it is kept for inspection.
    pub(super) fn keep_done(&mut self, steady_ms: i64) -> bool {
        let (end_ms, count) = &mut self.done_window;
        if *end_ms <= steady_ms {
            (*end_ms, *count) = (steady_ms + DONE_WINDOW_MS, 0);
        }
        *count = count.saturating_add(1);
        !self.options.keep_done.is_zero() && *count <= DONE_PER_WINDOW_MAX
    }

    /// Returns true if the queue counts towards the maximum. A mistyped name does not, once its messages are deleted.
    pub(super) fn is_used(&self) -> bool {
        self.is_configured || self.row.counts.stored() + self.row.counts.done > 0
    }

    /// Returns the number of messages with the same order key that can be processed at a time.
    pub(super) fn key_concurrency(&self) -> u32 {
        self.options.key_concurrency.clamp(1, KEY_CONCURRENCY_MAX)
    }

    /// Remembers that messages with an order key are blocked.
    pub(super) fn add_blocked_key(&mut self, order_key: &Arc<str>) {
        match &mut self.blocked_keys {
            Some(keys) if keys.len() < BLOCKED_KEYS_MAX => {
                keys.insert(Arc::clone(order_key));
            }
            keys => *keys = None,
        }
    }

    /// Returns those order keys that can have blocked messages.
    pub(super) fn blocked_keys(&mut self, mut order_keys: HashSet<Arc<str>>) -> HashSet<Arc<str>> {
        if self.row.counts.blocked == 0 {
            self.blocked_keys = Some(HashSet::new());
            return HashSet::new();
        }
        if let Some(blocked) = &self.blocked_keys {
            order_keys.retain(|key| blocked.contains(key));
        }
        order_keys
    }
}

#[derive(Debug)]
pub(super) struct QueueState {
    pub last_id: MessageId,
    queues: FxHashMap<i64, Queue>,
    ids: FxHashMap<QueueName, i64>,
    pub types: MessageTypes,
    pub leased: LeasedMessages,
    /// Messages that were leased in this transaction and are not marked in the database yet.
    pub new_leases: NewLeases,
    pub topics: Topics,
    /// Number of messages in the outbox.
    pub outbox_length: u64,
    /// Time at which the next delay or backoff ends, or an earlier one.
    pub next_waiting_ms: i64,
    /// Time of the last retention check.
    pub retention_checked_ms: i64,
    /// Expiry from which the next check for expired dedupe keys starts.
    pub dedupe_checked_ms: i64,
}

impl QueueState {
    pub(super) fn load(connection: &Connection, options: &EngineOptions) -> SqlResult<Self> {
        let rows = store::queues(connection)?;
        let mut leased = LeasedMessages::default();
        for (id, message) in store::leased(connection)? {
            leased.insert(id, message);
        }
        let mut state = Self {
            last_id: store::last_id(&rows),
            queues: FxHashMap::default(),
            ids: FxHashMap::default(),
            types: MessageTypes::load(connection)?,
            leased,
            new_leases: NewLeases::default(),
            topics: Topics::load(connection)?,
            outbox_length: store::outbox_length(connection)?,
            next_waiting_ms: store::next_waiting(connection)?,
            retention_checked_ms: 0,
            dedupe_checked_ms: 0,
        };
        for row in rows {
            state.insert_queue(row, options);
        }
        state.topics.subscribe(options, &state.ids);
        Ok(state)
    }

    pub(super) fn insert_queue(&mut self, row: QueueRow, options: &EngineOptions) {
        self.ids.insert(row.name.clone(), row.id);
        self.queues.insert(row.id, Queue::new(row, options));
    }

    pub(super) fn queue_id(&self, name: &QueueName) -> Option<i64> {
        self.ids.get(name).copied()
    }

    /// Returns all queues.
    pub(super) fn queues(&self) -> impl Iterator<Item = &Queue> {
        self.queues.values()
    }

    /// Returns the number of queues that can be created.
    pub(super) fn free_places(&self) -> usize {
        let used = self.queues().filter(|queue| queue.is_used()).count();
        let names = QUEUE_NAMES_MAX.saturating_sub(self.queues.len());
        QUEUES_MAX.saturating_sub(used).min(names)
    }

    pub(super) fn queue(&self, id: i64) -> &Queue {
        self.queues.get(&id).expect("a queue is never deleted")
    }

    /// Returns a queue to change what is only in memory.
    pub(super) fn queue_mut(&mut self, id: i64) -> &mut Queue {
        self.queues.get_mut(&id).expect("a queue is never deleted")
    }

    /// Returns the row of a queue to change it. It is saved before the commit.
    pub(super) fn row_mut(&mut self, id: i64) -> &mut QueueRow {
        let queue = self.queue_mut(id);
        queue.is_changed = true;
        &mut queue.row
    }

    /// Counts messages that changed their state. `None` means that they are new or deleted.
    pub(super) fn count(&mut self, queue: i64, from: Option<State>, to: Option<State>, messages: u64) {
        if messages == 0 {
            return;
        }
        let counts = &mut self.row_mut(queue).counts;
        if let Some(from) = from {
            counts.remove(from, messages);
        }
        if let Some(to) = to {
            counts.add(to, messages);
        }
    }

    pub(super) fn changed_rows(&self) -> Vec<&QueueRow> {
        let changed = self.queues.values().filter(|queue| queue.is_changed);
        changed.map(|queue| &queue.row).collect()
    }

    /// Returns the changed queues that have messages to lease and are not paused.
    pub(super) fn changed_with_ready(&self) -> Vec<i64> {
        let has_ready = |queue: &&Queue| queue.is_changed && queue.row.counts.ready > 0 && !queue.row.paused;
        let found = self.queues.values().filter(has_ready);
        found.map(|queue| queue.row.id).collect()
    }

    /// Returns the changed queues, and forgets that they have changed.
    pub(super) fn take_changed(&mut self) -> impl Iterator<Item = &Queue> {
        self.queues.values_mut().filter_map(|queue| {
            let is_changed = std::mem::take(&mut queue.is_changed);
            is_changed.then_some(&*queue)
        })
    }
}
