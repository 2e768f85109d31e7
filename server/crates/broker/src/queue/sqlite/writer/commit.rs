//! Stores what the handlers of attempts have written and sent, each together with the end of its message.
//!
//! Everything is checked first, so an attempt is stored completely or not at all.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_protocol::QueueName;
use cleave_queue_engines::{
    CommitOutcome, Error, Fence, NewMessage, OUTBOX_LENGTH_MAX, RejectReason, Settled, Settlement,
};
use cleave_sqlite::SqlError;

use super::batch::{Batch, SqlResult};
use super::{Op, Sent};
use crate::queue::sqlite::QUEUES_MAX;
use crate::queue::sqlite::store;
use crate::transactions::Effects;

/// A successful attempt.
#[derive(Debug)]
pub(in crate::queue) struct Commit {
    /// Lease of the message. `None` if another engine has it.
    pub fence: Option<Fence>,
    /// What the handler has written. Its messages are in the other fields.
    pub effects: Arc<Effects>,
    /// Messages to queues of this database.
    pub messages: Vec<NewMessage>,
    /// Messages to topics of this database.
    pub publications: Vec<NewMessage>,
    /// Messages for other engines. True means that the destination is a topic.
    pub outgoing: Vec<(bool, NewMessage)>,
}

impl Batch<'_> {
    pub(super) fn commit(&mut self, ops: &mut [Op]) -> SqlResult {
        for op in ops {
            let Op::Commit(request) = op else { continue };
            let outcome = self.commit_attempt(&request.input)?;
            request.set(outcome);
        }
        Ok(())
    }

    fn commit_attempt(&mut self, attempt: &Commit) -> SqlResult<CommitOutcome> {
        if let Some(fence) = attempt.fence
            && !self.state.leased.is_current(fence, self.now_ms)
        {
            return Ok(CommitOutcome::Settled(Settled::Stale));
        }
        let conflict = self
            .handler_state
            .find_conflict(self.connection, &attempt.effects)?;
        if let Some(key) = conflict {
            return Ok(CommitOutcome::Conflict(key));
        }
        if let Some(error) = self.find_rejection(attempt) {
            return Ok(CommitOutcome::Refused(error));
        }
        let outcome = match attempt.fence {
            Some(fence) => CommitOutcome::Settled(self.settle_one(fence, &Settlement::Done)?),
            None => CommitOutcome::Stored,
        };
        self.handler_state
            .write_effects(self.connection, &attempt.effects, self.now_ms)?;
        self.send_all(attempt)?;
        Ok(outcome)
    }

    fn send_all(&mut self, attempt: &Commit) -> SqlResult {
        let messages: Vec<&NewMessage> = attempt.messages.iter().collect();
        let added = self.add_messages(&messages)?;
        let publications: Vec<&NewMessage> = attempt.publications.iter().collect();
        let appended = self.append_messages(&publications)?;
        if added.iter().any(Result::is_err) || appended.iter().any(Result::is_err) {
            // Impossible after the check. The error rolls the attempt back.
            return Err(SqlError::Unexpected("a message was rejected too late".into()));
        }
        for (is_topic, message) in &attempt.outgoing {
            let due_ms = self.after(message.delay);
            store::insert_outgoing(self.connection, (*is_topic, message), due_ms)?;
            self.state.outbox_length += 1;
        }
        self.after_commit.has_outgoing |= !attempt.outgoing.is_empty();
        Ok(())
    }

    /// Removes messages from the outbox that were sent, and sets those aside that cannot be sent.
    pub(super) fn remove_outgoing(&mut self, sent: &Sent) -> SqlResult {
        let removed = store::delete_outgoing(self.connection, &sent.ids)?;
        self.state.outbox_length = self.state.outbox_length.saturating_sub(removed);
        if sent.refused.is_empty() {
            return Ok(());
        }
        store::refuse_outgoing(self.connection, &sent.refused)
    }

    /// Returns the reason why one of the messages cannot be stored.
    fn find_rejection(&self, attempt: &Commit) -> Option<String> {
        let rejected = self
            .rejected_message(&attempt.messages)
            .or_else(|| self.rejected_publication(&attempt.publications));
        if let Some((queue, reason)) = rejected {
            let queue = queue.clone();
            return Some(Error::Refused { queue, reason }.to_string());
        }
        let is_full = self.state.outbox_length >= OUTBOX_LENGTH_MAX;
        (is_full && !attempt.outgoing.is_empty())
            .then(|| format!("{OUTBOX_LENGTH_MAX} messages wait for other engines, which is the maximum"))
    }

    /// Returns the first message that its queue would reject after the ones before it.
    fn rejected_message<'m>(&self, messages: &'m [NewMessage]) -> Option<(&'m QueueName, RejectReason)> {
        // Computed when it is needed, because it takes the longer, the more queues there are.
        let mut free_places = None;
        // For each queue, whether its messages are calls, and the number of messages that it still accepts.
        let mut destinations: HashMap<&QueueName, (bool, u64)> = HashMap::new();
        for message in messages {
            let name = &message.queue;
            let is_call = message.function.is_some();
            let (calls, room) = match destinations.get(name) {
                Some(known) => *known,
                None => {
                    let known = self.state.queue_id(name).map(|id| self.state.queue(id));
                    if known.is_none_or(|queue| !queue.is_used()) {
                        let free_places = free_places.get_or_insert_with(|| self.state.free_places());
                        if known.is_none() && *free_places == 0 {
                            return Some((name, RejectReason::TooManyQueues(QUEUES_MAX)));
                        }
                        *free_places = free_places.saturating_sub(1);
                    }
                    let messages_max = self.options.queue(name).messages_max;
                    match known.map(|queue| &queue.row) {
                        Some(row) => (row.calls, messages_max.saturating_sub(row.counts.stored())),
                        None => (is_call, messages_max),
                    }
                }
            };
            if calls != is_call {
                return Some((name, RejectReason::KindMismatch));
            }
            if room == 0 {
                return Some((name, RejectReason::Full(self.options.queue(name).messages_max)));
            }
            destinations.insert(name, (calls, room - 1));
        }
        None
    }

    /// The same for messages to topics.
    fn rejected_publication<'m>(&self, messages: &'m [NewMessage]) -> Option<(&'m QueueName, RejectReason)> {
        let mut counts: HashMap<usize, u64> = HashMap::new();
        messages.iter().find_map(|message| {
            let rejected = self.find_topic(message).and_then(|topic| {
                let count = counts.entry(topic).or_default();
                *count += 1;
                self.check_room(topic, *count)
            });
            Some((&message.queue, rejected.err()?))
        })
    }
}
