//! Changes by people: retries, deletions, edits and pauses.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_queue_engines::MessageId;

use super::batch::{Batch, SqlResult};
use super::{DeleteRequest, EditRequest};
use crate::queue::sqlite::store::{self, Edited, State};

impl Batch<'_> {
    /// Makes dead messages ready again. Returns their number.
    pub(super) fn retry(&mut self, queue: &QueueName, ids: &[MessageId]) -> SqlResult<u64> {
        let Some(queue) = self.state.queue_id(queue) else {
            return Ok(0);
        };
        let retried = store::retry(self.connection, queue, ids, self.now_ms)?;
        self.state
            .count(queue, Some(State::Dead), Some(State::Ready), retried);
        Ok(retried)
    }

    /// Deletes messages. Those that are being processed lose their lease. Returns their number.
    pub(super) fn delete(&mut self, request: &DeleteRequest) -> SqlResult<u64> {
        let Some(queue) = self.state.queue_id(&request.queue) else {
            return Ok(0);
        };
        let states = store::states(request.state);
        let messages = store::selected(self.connection, queue, &request.ids, states)?;
        let ids: Vec<MessageId> = messages.iter().map(|message| message.id).collect();
        if ids.is_empty() {
            return Ok(0);
        }
        store::delete(self.connection, &ids, &ids)?;
        let mut order_keys = HashSet::new();
        for message in messages {
            self.state.leased.remove(message.id);
            self.state.count(queue, Some(message.state), None, 1);
            order_keys.extend(message.order_key.map(Arc::<str>::from));
        }
        self.unblock(queue, order_keys)?;
        Ok(ids.len() as u64)
    }

    /// Changes a message that is neither leased nor done. Returns false if there is no such message.
    pub(super) fn edit(&mut self, request: &EditRequest) -> SqlResult<bool> {
        let Some(queue) = self.state.queue_id(&request.queue) else {
            return Ok(false);
        };
        let editable = [
            State::Ready,
            State::Delayed,
            State::Retrying,
            State::Blocked,
            State::Dead,
        ];
        let found = store::selected(self.connection, queue, &[request.id], &editable)?;
        let Some(message) = found.into_iter().next() else {
            return Ok(false);
        };
        let edit = &request.edit;
        if let Some(priority) = edit.priority {
            self.prepare_priority(queue, message.order_key.as_deref(), priority)?;
        }
        // A dead message has no next attempt that could be delayed.
        let due_ms = edit
            .delay
            .filter(|_| message.state != State::Dead)
            .map(|delay| self.after(delay));
        let becomes_dead = edit.history.as_ref().is_some_and(|history| history.is_dead);
        let (state, due_ms) = match due_ms {
            _ if becomes_dead => (State::Dead, Some(self.now_ms)),
            Some(due_ms) => (self.waiting_state(due_ms, Duration::ZERO), Some(due_ms)),
            None => (message.state, None),
        };
        let edited = Edited {
            id: request.id,
            state,
            due_ms,
            priority: edit.priority,
            tries: edit.tries,
            body: edit.body.as_deref(),
        };
        store::edit(self.connection, &edited)?;
        self.state.count(queue, Some(message.state), Some(state), 1);
        if let Some(history) = &edit.history {
            store::set_history(self.connection, request.id, history)?;
        }
        if becomes_dead {
            let order_key = message.order_key.map(Arc::<str>::from);
            self.unblock(queue, order_key.into_iter().collect())?;
        }
        Ok(true)
    }

    /// Pauses or resumes a queue. Returns false if it does not exist.
    pub(super) fn pause(&mut self, queue: &QueueName, paused: bool) -> bool {
        let Some(queue) = self.state.queue_id(queue) else {
            return false;
        };
        self.state.row_mut(queue).paused = paused;
        self.after_commit.settings_changed = true;
        true
    }
}
