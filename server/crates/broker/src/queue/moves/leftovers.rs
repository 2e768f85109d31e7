//! `Leftovers`: which messages cannot move in a pass through the old engine, and why. Pure.

use std::collections::HashSet;

use cleave_protocol::api::queues::{Message, MessageState};
use cleave_protocol::format::plural;
use cleave_queue_engines::StoredMessage;

/// Messages that a pass leaves in the old engine.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Leftovers {
    /// Order keys of running attempts and of refused messages. Later messages with these keys wait for them.
    busy_keys: HashSet<String>,
    /// Number of running attempts, and of messages that wait for them.
    waiting: u64,
    /// Number of messages that the pass moved.
    pub moved: u64,
    /// Number of messages that the new engine refused.
    pub refused: u64,
    /// Reason for the last one.
    reason: Option<String>,
}

impl Leftovers {
    /// Starts a pass. `running` are the leased messages.
    pub(super) fn new(running: &[StoredMessage]) -> Self {
        let keys = running
            .iter()
            .filter_map(|stored| stored.message.order_key.clone());
        Self {
            busy_keys: keys.collect(),
            ..Self::default()
        }
    }

    /// Returns true if a message can move now. Messages must come in their order.
    pub(super) fn can_move(&mut self, message: &Message) -> bool {
        let is_busy = |key: &String| self.busy_keys.contains(key);
        match message.state {
            MessageState::Done => return false,
            // A dead one keeps its place too, because it can be retried.
            MessageState::Ready | MessageState::Dead if !message.order_key.as_ref().is_some_and(is_busy) => {
                return true;
            }
            MessageState::Ready | MessageState::Dead | MessageState::Leased => {}
        }
        self.busy_keys.extend(message.order_key.clone());
        self.waiting += 1;
        false
    }

    /// Counts a message that the new engine refuses.
    pub(super) fn refuse(&mut self, order_key: Option<String>, reason: String) {
        self.busy_keys.extend(order_key);
        self.refused += 1;
        self.reason = Some(reason);
    }

    /// Explains why messages stay in the old engine, if the new one refuses some.
    pub(super) fn describe_refused(&self) -> Option<String> {
        let reason = self.reason.as_ref()?;
        let count = plural(self.refused, "message", "messages");
        Some(format!("the new engine refuses {count}, such as {reason}"))
    }

    /// Returns true if messages with order keys are left that will move later.
    pub(super) fn have_keys(&self) -> bool {
        !self.busy_keys.is_empty()
    }

    /// Returns true if no messages are left.
    pub(super) fn are_none(&self) -> bool {
        self.waiting + self.refused == 0
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::QueueName;

    use super::*;

    fn message(id: i64, state: MessageState, key: Option<&str>) -> Message {
        Message {
            id,
            queue: QueueName::parse("mail").unwrap(),
            state,
            function: String::new(),
            attempt: 0,
            tries: 3,
            enqueued_unix_ms: 0,
            due_unix_ms: 0,
            body_bytes: 0,
            arguments: None,
            last_error: None,
            trace: None,
            attempt_trace: None,
            delayed: false,
            outcome: None,
            priority: 0,
            order_key: key.map(str::to_owned),
        }
    }

    #[test]
    fn messages_wait_for_running_ones_with_their_key() {
        let mut leftovers = Leftovers::default();
        assert!(leftovers.are_none() && !leftovers.have_keys());
        let states = [
            (MessageState::Done, None, false),
            (MessageState::Ready, Some("anna"), true),
            (MessageState::Leased, Some("anna"), false),
            (MessageState::Ready, Some("anna"), false),
            (MessageState::Ready, Some("bert"), true),
            (MessageState::Dead, Some("anna"), false),
            (MessageState::Leased, None, false),
            (MessageState::Ready, None, true),
        ];
        for (id, (state, key, can_move)) in (1..).zip(states) {
            assert_eq!(leftovers.can_move(&message(id, state, key)), can_move, "{id}");
        }
        assert!(leftovers.have_keys() && !leftovers.are_none());
        assert_eq!(leftovers.waiting, 4);
    }

    #[test]
    fn running_attempts_without_keys_do_not_hold_up_new_messages() {
        let mut leftovers = Leftovers::default();
        assert!(!leftovers.can_move(&message(1, MessageState::Leased, None)));
        assert!(!leftovers.have_keys() && !leftovers.are_none());
    }
}
