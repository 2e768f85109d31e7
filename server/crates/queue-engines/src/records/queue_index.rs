//! `QueueIndex`: the messages of one queue without their contents, sorted by what can happen to them next. Pure.
//!
//! Messages with an order key are blocked, except the first one that is not leased. So a message never overtakes an
//! earlier one with the same key, even if this machine knows only an old state of the queue: then more messages are
//! unfinished than in fact, never fewer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use cleave_protocol::api::queues::MessageState;

use super::record::{Head, Phase};
use crate::transfer::{READ_BYTES_MAX, fitting};
use crate::{MessageId, QueueStatus, Selection};

/// Number of messages that one call of [`QueueIndex::select`] reads at most, because others wait for the index.
const SELECT_MAX: usize = 20_000;

/// Order keys with their last start are dropped when there are more than this many.
const IDLE_KEYS_MAX: usize = 10_000;

/// Where a message is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Ready,
    /// Waits for a time.
    Waiting,
    /// Waits for another message with the same order key, or cannot be read by this machine.
    Blocked,
    Leased,
    Dead,
    Finished,
}

#[derive(Debug, Clone)]
struct Entry {
    /// Sequence number of the newest record.
    seq: u64,
    payload_bytes: usize,
    phase: Phase,
    /// Time of the head, or a later one at which the rate of the order key allows the next attempt.
    at_ms: i64,
    place: Place,
    priority: i32,
    enqueued_ms: i64,
    order_key: Option<Arc<str>>,
    dedupe_key: Option<Arc<str>>,
    error: Option<Arc<str>>,
}

#[derive(Debug, Clone, Default)]
struct OrderKey {
    unfinished: BTreeSet<MessageId>,
    leased: u32,
    /// The message that can be leased next.
    next: Option<MessageId>,
    /// Time from which the rate allows the next attempt.
    free_ms: i64,
}

/// Limits of messages with the same order key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct KeyLimits {
    /// Number of messages that can be leased at the same time.
    pub concurrency: u32,
    /// Time between the starts of two attempts, in ms.
    pub interval_ms: i64,
}

/// Messages of a queue by id, and the ids by place.
#[derive(Debug, Default)]
pub(super) struct QueueIndex {
    limits: KeyLimits,
    now_ms: i64,
    entries: BTreeMap<MessageId, Entry>,
    ready: BTreeSet<(Reverse<i32>, MessageId)>,
    waiting: BTreeSet<(i64, MessageId)>,
    leased: BTreeSet<(i64, MessageId)>,
    dead: BTreeSet<MessageId>,
    finished: BTreeSet<(i64, MessageId)>,
    blocked: BTreeSet<MessageId>,
    /// Messages that are neither dead nor finished.
    pending: BTreeSet<MessageId>,
    order_keys: HashMap<Arc<str>, OrderKey>,
    /// Newest message of each dedupe key.
    dedupe_keys: HashMap<Arc<str>, MessageId>,
    /// Messages that this machine is about to lease.
    picked: HashSet<MessageId>,
}

/// Part of the result of a selection.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Selected {
    /// Newest first.
    pub ids: Vec<MessageId>,
    /// Id below which the selection continues, or `None` if it is complete.
    pub next: Option<MessageId>,
}

impl QueueIndex {
    pub(super) fn new(limits: KeyLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// Applies a record. Returns the sequence number of the record that it replaces.
    pub(super) fn apply(&mut self, id: MessageId, seq: u64, head: &Head) -> Option<u64> {
        let old = self.remove(id);
        let order_key = head.order_key.as_deref().map(|key| self.shared_key(key));
        if let Some(key) = &order_key
            && matches!(head.phase, Phase::Ready | Phase::Leased)
        {
            let state = self.order_keys.entry(Arc::clone(key)).or_default();
            state.unfinished.insert(id);
            state.leased += u32::from(head.phase == Phase::Leased);
            state.free_ms = state
                .free_ms
                .max(head.started_ms.saturating_add(self.limits.interval_ms));
        }
        let dedupe_key: Option<Arc<str>> = head.dedupe_key.as_deref().map(Arc::from);
        if let Some(key) = &dedupe_key
            && self.dedupe_keys.get(key).is_none_or(|newest| *newest <= id)
        {
            self.dedupe_keys.insert(Arc::clone(key), id);
        }
        let entry = Entry {
            seq,
            payload_bytes: head.payload_bytes,
            phase: head.phase,
            at_ms: head.at_ms,
            place: Place::Blocked,
            priority: head.priority,
            enqueued_ms: head.enqueued_ms,
            order_key: order_key.clone(),
            dedupe_key,
            error: head.error.as_deref().map(Arc::from),
        };
        self.entries.insert(id, entry);
        if matches!(head.phase, Phase::Ready | Phase::Leased) {
            self.pending.insert(id);
        }
        self.place(id);
        if let Some(key) = order_key {
            self.choose_next(&key);
        }
        old.map(|old| old.seq)
    }

    /// Drops finished messages whose records are no longer needed. Returns the sequence numbers of these records.
    pub(super) fn drop_finished(&mut self, now_ms: i64) -> Vec<u64> {
        let mut records = Vec::new();
        while let Some(&(at_ms, id)) = self.finished.first()
            && at_ms <= now_ms
        {
            let Some(seq) = self.forget(id) else { break };
            records.push(seq);
        }
        records
    }

    /// Drops a message with its dedupe key. Returns the sequence number of its record.
    pub(super) fn forget(&mut self, id: MessageId) -> Option<u64> {
        let entry = self.remove(id)?;
        if let Some(key) = &entry.dedupe_key
            && self.dedupe_keys.get(key) == Some(&id)
        {
            self.dedupe_keys.remove(key);
        }
        Some(entry.seq)
    }

    /// Sorts messages whose time has come.
    pub(super) fn advance(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
        while let Some(&(at_ms, id)) = self.waiting.first()
            && at_ms <= now_ms
        {
            self.place(id);
        }
        if self.order_keys.len() > IDLE_KEYS_MAX {
            self.order_keys
                .retain(|_, key| !key.unfinished.is_empty() || key.free_ms > now_ms);
        }
    }

    /// Returns up to `count` messages that can be leased, by priority, then by age. They are not returned again before
    /// [`QueueIndex::put_back`].
    pub(super) fn pick(&mut self, count: usize) -> Vec<MessageId> {
        let free = self.ready.iter().map(|(_, id)| *id);
        let mut ids: Vec<MessageId> = free.filter(|id| !self.picked.contains(id)).take(count).collect();
        // The first lease already runs while the others are read.
        ids.truncate(fitting(
            ids.iter().map(|id| self.payload_bytes(*id)),
            READ_BYTES_MAX,
        ));
        self.picked.extend(&ids);
        ids
    }

    pub(super) fn put_back(&mut self, ids: &[MessageId]) {
        for id in ids {
            self.picked.remove(id);
        }
    }

    /// Keeps this machine from leasing a message that it cannot read, until the message changes.
    pub(super) fn set_aside(&mut self, id: MessageId) {
        self.take_from_place(id);
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.place = Place::Blocked;
            self.blocked.insert(id);
        }
    }

    /// Returns the time from which a message can be leased: now or earlier if there is one.
    pub(super) fn next_ready_ms(&self) -> Option<i64> {
        let is_free = |(_, id): &(Reverse<i32>, MessageId)| !self.picked.contains(id);
        if self.ready.iter().any(is_free) {
            Some(self.now_ms)
        } else {
            self.waiting.first().map(|(at_ms, _)| *at_ms)
        }
    }

    pub(super) fn has_order_keys(&self) -> bool {
        !self.order_keys.is_empty()
    }

    /// Returns the messages whose lease ended before this time.
    pub(super) fn expired(&self, before_ms: i64) -> Vec<MessageId> {
        let expired = self.leased.iter().take_while(|(at_ms, _)| *at_ms <= before_ms);
        expired.map(|(_, id)| *id).collect()
    }

    /// Returns the sequence number of a message's newest record.
    pub(super) fn record(&self, id: MessageId) -> Option<u64> {
        self.entries.get(&id).map(|entry| entry.seq)
    }

    pub(super) fn payload_bytes(&self, id: MessageId) -> usize {
        self.entries.get(&id).map_or(0, |entry| entry.payload_bytes)
    }

    /// Splits messages into sequences: one for each order key, and one for each message without a key.
    pub(super) fn by_order_key(&self, ids: &[MessageId]) -> Vec<Vec<MessageId>> {
        let mut sequences = Vec::new();
        let mut of_keys: HashMap<&str, Vec<MessageId>> = HashMap::new();
        for id in ids {
            match self.entries.get(id).and_then(|entry| entry.order_key.as_deref()) {
                Some(key) => of_keys.entry(key).or_default().push(*id),
                None => sequences.push(vec![*id]),
            }
        }
        sequences.extend(of_keys.into_values());
        sequences
    }

    /// Returns true if a message with such an id has a record.
    pub(super) fn has_any(&self, ids: Range<MessageId>) -> bool {
        self.entries.range(ids).next().is_some()
    }

    /// Returns the newest message with this dedupe key: its id, its phase, and when it was sent.
    pub(super) fn newest_with_key(&self, dedupe_key: &str) -> Option<(MessageId, Phase, i64)> {
        let id = *self.dedupe_keys.get(dedupe_key)?;
        let entry = self.entries.get(&id)?;
        Some((id, entry.phase, entry.enqueued_ms))
    }

    /// Returns the number of messages that count towards the maximum: all except finished ones.
    pub(super) fn unfinished_count(&self) -> u64 {
        (self.entries.len() - self.finished.len()) as u64
    }

    /// Returns the number of messages that can be leased.
    pub(super) fn ready_count(&self) -> u64 {
        self.ready.len() as u64
    }

    pub(super) fn status(&self) -> QueueStatus {
        let oldest = self.pending.first().and_then(|id| self.entries.get(id));
        QueueStatus {
            ready: self.ready_count(),
            waiting: (self.waiting.len() + self.blocked.len()) as u64,
            leased: self.leased.len() as u64,
            dead: self.dead.len() as u64,
            // Lists have no finished messages.
            done: 0,
            oldest_sent_ms: oldest.map(|entry| entry.enqueued_ms),
            oldest_ready_ms: self.oldest_ready_ms(),
        }
    }

    /// Returns true if a message waits for a time or for another message.
    pub(super) fn is_delayed(&self, id: MessageId) -> bool {
        self.entries.get(&id).is_some_and(Entry::is_delayed)
    }

    /// Returns selected messages with ids below `before`, at most `count`.
    pub(super) fn select(&self, selection: &Selection, before: MessageId, count: usize) -> Selected {
        let mut candidates: Box<dyn Iterator<Item = MessageId> + '_> = if let Some(ids) = selection.ids() {
            let mut ids = ids.to_vec();
            ids.sort_unstable_by_key(|id| Reverse(*id));
            ids.dedup();
            Box::new(ids.into_iter().skip_while(move |id| *id >= before))
        } else if selection.state == Some(MessageState::Dead) {
            Box::new(self.dead.range(..before).rev().copied())
        } else {
            Box::new(self.entries.range(..before).rev().map(|(id, _)| *id))
        };
        let error = selection.error().map(|search| search.text);
        let mut ids = Vec::new();
        for read in 0.. {
            let Some(id) = candidates.next() else { break };
            if read == SELECT_MAX || ids.len() == count {
                return Selected {
                    ids,
                    next: Some(id + 1),
                };
            }
            let entry = self.entries.get(&id);
            if entry.is_some_and(|entry| entry.matches(selection, error.as_deref())) {
                ids.push(id);
            }
        }
        Selected { ids, next: None }
    }

    /// Returns the ids above `after` of messages that are not done, oldest first.
    pub(super) fn ids_after(&self, after: MessageId, count: usize) -> Vec<MessageId> {
        let later = self.entries.range(after.saturating_add(1)..);
        let unfinished = later.filter(|(_, entry)| entry.phase != Phase::Finished);
        unfinished.take(count).map(|(id, _)| *id).collect()
    }

    /// Returns the time from which the oldest ready message could be leased.
    fn oldest_ready_ms(&self) -> Option<i64> {
        let mut oldest: Option<MessageId> = None;
        let mut next = self.ready.first();
        // The first message of each priority is its oldest.
        while let Some(&(priority, id)) = next {
            oldest = Some(oldest.map_or(id, |oldest| oldest.min(id)));
            next = self.ready.range((priority, MessageId::MAX)..).next();
        }
        let entry = self.entries.get(&oldest?)?;
        Some(entry.at_ms)
    }

    /// Returns the key as it is already stored, so that all messages share one text.
    fn shared_key(&self, key: &str) -> Arc<str> {
        let stored = self.order_keys.get_key_value(key).map(|(key, _)| Arc::clone(key));
        stored.unwrap_or_else(|| key.into())
    }

    fn remove(&mut self, id: MessageId) -> Option<Entry> {
        self.take_from_place(id);
        self.pending.remove(&id);
        let entry = self.entries.remove(&id)?;
        if let Some(key) = &entry.order_key
            && let Some(state) = self.order_keys.get_mut(key)
            && state.unfinished.remove(&id)
        {
            state.leased -= u32::from(entry.phase == Phase::Leased);
            if state.next == Some(id) {
                state.next = None;
            }
            self.choose_next(key);
        }
        Some(entry)
    }

    /// Chooses the message with this order key that can be leased next.
    fn choose_next(&mut self, key: &Arc<str>) {
        let Some(state) = self.order_keys.get_mut(key) else {
            return;
        };
        let is_leased = |id: &MessageId| {
            let entry = self.entries.get(id);
            entry.is_some_and(|entry| entry.phase == Phase::Leased)
        };
        let next = if state.leased < self.limits.concurrency {
            state.unfinished.iter().find(|id| !is_leased(id)).copied()
        } else {
            None
        };
        let previous = std::mem::replace(&mut state.next, next);
        if state.unfinished.is_empty() && state.free_ms <= self.now_ms {
            self.order_keys.remove(key);
        }
        for id in [previous, next].into_iter().flatten() {
            self.place(id);
        }
    }

    /// Sorts a message into its place.
    fn place(&mut self, id: MessageId) {
        self.take_from_place(id);
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        let key = entry.order_key.as_ref().and_then(|key| self.order_keys.get(key));
        entry.place = match entry.phase {
            Phase::Leased => Place::Leased,
            Phase::Dead => Place::Dead,
            Phase::Finished => Place::Finished,
            Phase::Ready if key.is_some_and(|key| key.next != Some(id)) => Place::Blocked,
            Phase::Ready => {
                entry.at_ms = entry.at_ms.max(key.map_or(i64::MIN, |key| key.free_ms));
                if entry.at_ms > self.now_ms { Place::Waiting } else { Place::Ready }
            }
        };
        match entry.place {
            Place::Ready => self.ready.insert((Reverse(entry.priority), id)),
            Place::Waiting => self.waiting.insert((entry.at_ms, id)),
            Place::Blocked => self.blocked.insert(id),
            Place::Leased => self.leased.insert((entry.at_ms, id)),
            Place::Dead => self.dead.insert(id),
            Place::Finished => self.finished.insert((entry.at_ms, id)),
        };
    }

    fn take_from_place(&mut self, id: MessageId) {
        let Some(entry) = self.entries.get(&id) else {
            return;
        };
        match entry.place {
            Place::Ready => self.ready.remove(&(Reverse(entry.priority), id)),
            Place::Waiting => self.waiting.remove(&(entry.at_ms, id)),
            Place::Blocked => self.blocked.remove(&id),
            Place::Leased => self.leased.remove(&(entry.at_ms, id)),
            Place::Dead => self.dead.remove(&id),
            Place::Finished => self.finished.remove(&(entry.at_ms, id)),
        };
    }
}

impl Entry {
    fn is_delayed(&self) -> bool {
        matches!(self.place, Place::Waiting | Place::Blocked)
    }

    /// `error` is that of the selection in lower case.
    fn matches(&self, selection: &Selection, error: Option<&str>) -> bool {
        let key = selection.key();
        let mut code_and_message = self.error.iter().flat_map(|text| text.splitn(2, '\n'));
        self.phase != Phase::Finished
            && selection.state.is_none_or(|state| state == self.phase.state())
            && key.is_none_or(|key| self.order_key.as_deref() == Some(key))
            && error.is_none_or(|error| code_and_message.any(|text| text.contains(error)))
            && selection.since_ms.is_none_or(|since| self.enqueued_ms >= since)
            && selection.until_ms.is_none_or(|until| self.enqueued_ms < until)
            && selection
                .delayed
                .is_none_or(|delayed| delayed == self.is_delayed())
    }
}

#[cfg(test)]
mod tests;
