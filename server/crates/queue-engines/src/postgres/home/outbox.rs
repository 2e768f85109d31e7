//! `Outbox`: the number of messages that wait to be sent to other engines, and a signal for new ones.

use std::sync::atomic::{AtomicI64, Ordering};

use tokio::sync::Notify;

use super::Outgoing;
use crate::{CommitOutcome, OUTBOX_LENGTH_MAX};

/// What is known about the outbox without asking the database.
#[derive(Debug)]
pub(super) struct Outbox {
    /// Can be too low, even negative: messages are also stored if the answer to their commit is lost, and a message can be
    /// removed before it is counted.
    length: AtomicI64,
    added: Notify,
}

impl Outbox {
    pub(super) fn new(length: u64) -> Self {
        Self {
            length: AtomicI64::new(length.cast_signed()),
            added: Notify::new(),
        }
    }

    /// Returns the outcome of an attempt whose messages find no room.
    pub(super) fn refuse(&self, messages: &[Outgoing]) -> Option<CommitOutcome> {
        let is_full = self.length.load(Ordering::Relaxed) >= OUTBOX_LENGTH_MAX.cast_signed();
        (is_full && !messages.is_empty()).then(|| {
            let reason = format!("{OUTBOX_LENGTH_MAX} messages wait for other engines, which is the maximum");
            CommitOutcome::Refused(reason)
        })
    }

    /// Notes that messages were stored.
    pub(super) fn added(&self, count: usize) {
        if count > 0 {
            self.length.fetch_add(count as i64, Ordering::Relaxed);
            self.wake_sender();
        }
    }

    /// Notes that messages were removed.
    pub(super) fn removed(&self, count: u64) {
        self.length.fetch_sub(count.cast_signed(), Ordering::Relaxed);
    }

    /// Makes the sender look for new messages.
    pub(super) fn wake_sender(&self) {
        self.added.notify_one();
    }

    /// Waits for new messages.
    pub(super) async fn wait(&self) {
        self.added.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cleave_protocol::{HandlerName, QueueName};

    use super::*;
    use crate::{NewMessage, QueueOptions};

    #[test]
    fn removing_messages_that_were_not_counted_leaves_room() {
        let queue = QueueName::parse("mail");
        let caller = HandlerName::parse("shop");
        let options = QueueOptions::default();
        let outgoing = Outgoing {
            is_topic: false,
            message: NewMessage::plain(queue.unwrap(), caller.unwrap(), Bytes::new(), &options),
        };
        let outbox = Outbox::new(0);
        outbox.removed(1);
        assert_eq!(outbox.refuse(std::slice::from_ref(&outgoing)), None);
        outbox.added(1_000_001);
        assert!(outbox.refuse(&[outgoing]).is_some());
    }
}
