//! `LeasedMessages`: the messages that are leased at the moment. It lets settlements do without reading the database.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_queue_engines::{Fence, MessageId};

use crate::queue::sqlite::store::LeasedRow;

#[derive(Debug, Default)]
pub(super) struct LeasedMessages {
    messages: HashMap<MessageId, LeasedRow>,
    /// Numbers of leased messages by queue and order key.
    order_keys: HashMap<(i64, Arc<str>), u32>,
}

impl LeasedMessages {
    pub(super) fn insert(&mut self, id: MessageId, message: LeasedRow) {
        if let Some(key) = &message.order_key {
            *self
                .order_keys
                .entry((message.queue, Arc::clone(key)))
                .or_default() += 1;
        }
        self.messages.insert(id, message);
    }

    /// Ends a lease, whoever holds it.
    pub(super) fn remove(&mut self, id: MessageId) -> Option<LeasedRow> {
        let message = self.messages.remove(&id)?;
        if let Some(key) = &message.order_key {
            let key = (message.queue, Arc::clone(key));
            if let Some(leased) = self.order_keys.get_mut(&key) {
                *leased -= 1;
                if *leased == 0 {
                    self.order_keys.remove(&key);
                }
            }
        }
        Some(message)
    }

    /// Ends a lease. Returns `None` if it has already ended.
    pub(super) fn settle(&mut self, fence: Fence, now_ms: i64) -> Option<LeasedRow> {
        self.current(fence, now_ms)?;
        self.remove(fence.id)
    }

    /// Returns true if a lease has not ended.
    pub(super) fn is_current(&mut self, fence: Fence, now_ms: i64) -> bool {
        self.current(fence, now_ms).is_some()
    }

    /// Changes the end of a lease. Returns false if it has already ended.
    pub(super) fn extend(&mut self, fence: Fence, now_ms: i64, until_ms: i64) -> bool {
        match self.current(fence, now_ms) {
            Some(message) => {
                message.until_ms = until_ms;
                true
            }
            None => false,
        }
    }

    /// Returns the message of a lease that has not ended. One that has ended belongs to nobody, even before its message is
    /// made ready again.
    fn current(&mut self, fence: Fence, now_ms: i64) -> Option<&mut LeasedRow> {
        let message = self.messages.get_mut(&fence.id)?;
        (message.lease_number == fence.lease_number && message.until_ms > now_ms).then_some(message)
    }

    /// Returns the number of leased messages with an order key.
    pub(super) fn with_key(&self, queue: i64, order_key: &Arc<str>) -> u32 {
        let key = (queue, Arc::clone(order_key));
        self.order_keys.get(&key).copied().unwrap_or(0)
    }

    /// Removes messages whose lease has ended, at most `limit`.
    pub(super) fn take_expired(&mut self, now_ms: i64, limit: usize) -> Vec<(MessageId, LeasedRow)> {
        let expired: Vec<MessageId> = self
            .messages
            .iter()
            .filter(|(_, message)| message.until_ms <= now_ms)
            .map(|(id, _)| *id)
            .take(limit)
            .collect();
        expired
            .into_iter()
            .filter_map(|id| Some((id, self.remove(id)?)))
            .collect()
    }

    /// Returns the end of the next lease.
    pub(super) fn next_end_ms(&self) -> Option<i64> {
        self.messages.values().map(|message| message.until_ms).min()
    }

    /// Shifts the end of all leases after the clock was changed.
    pub(super) fn shift(&mut self, by_ms: i64) {
        for message in self.messages.values_mut() {
            message.until_ms += by_ms;
        }
    }
}
