//! Accepts and stores new messages.

use std::collections::HashMap;

use cleave_protocol::QueueName;
use cleave_queue_engines::{MessageId, NewMessage, RejectReason};

use super::batch::{Batch, SqlResult};
use super::{Op, QueueState};
use crate::queue::sqlite::QUEUES_MAX;
use crate::queue::sqlite::store::{self, Content, DedupeKey, MessageType, NewRow, QueueRow, State};

/// Number of ready messages from which on new ones with an order key are in the index `messages_lane` at once. So the
/// first message with a priority never has to bring more of them there, which would take long.
const UNINDEXED_MAX: u64 = if cfg!(test) { 20 } else { 50_000 };

/// A new message that gets stored.
struct Accepted<'m> {
    message: &'m NewMessage,
    id: MessageId,
    queue: i64,
    type_id: i64,
}

impl Batch<'_> {
    pub(super) fn enqueue(&mut self, ops: &mut [Op]) -> SqlResult {
        let messages: Vec<&NewMessage> = ops
            .iter()
            .filter_map(|op| match op {
                Op::Enqueue(request) => Some(&*request.input),
                _ => None,
            })
            .collect();
        let outcomes = self.add_messages(&messages)?;
        let requests = ops.iter_mut().filter_map(|op| match op {
            Op::Enqueue(request) => Some(request),
            _ => None,
        });
        for (request, outcome) in requests.zip(outcomes) {
            request.set(outcome);
        }
        Ok(())
    }

    /// Adds messages to their queues. Returns the id of each, or the reason if it is rejected.
    pub(super) fn add_messages(
        &mut self,
        messages: &[&NewMessage],
    ) -> SqlResult<Vec<Result<MessageId, RejectReason>>> {
        let mut seen = self.known_keys(messages)?;
        let mut accepted = Vec::new();
        let mut outcomes = Vec::with_capacity(messages.len());
        for &message in messages {
            if let Some(first) = find_key(&seen, self.state, message) {
                outcomes.push(Ok(first));
                continue;
            }
            let queue = match self.accept(message)? {
                Ok(queue) => queue,
                Err(reason) => {
                    outcomes.push(Err(reason));
                    continue;
                }
            };
            // Counted at once, so that the queue never exceeds its maximum.
            self.state.count(queue, None, Some(initial_state(message)), 1);
            self.state.last_id += 1;
            let id = self.state.last_id;
            if let Some(key) = &message.dedupe_key {
                seen.insert((queue, key.clone()), id);
            }
            self.prepare_priority(queue, message.order_key.as_deref(), message.priority)?;
            let message_type = MessageType::from_message(message);
            let type_id = self.state.types.id_of(self.connection, message_type)?;
            accepted.push(Accepted {
                message,
                id,
                queue,
                type_id,
            });
            outcomes.push(Ok(id));
        }
        self.insert_accepted(&accepted)?;
        Ok(outcomes)
    }

    fn insert_accepted(&mut self, accepted: &[Accepted<'_>]) -> SqlResult {
        let mut rows = Vec::with_capacity(accepted.len());
        let mut keys = Vec::new();
        for new in accepted {
            let message = new.message;
            if let Some(key) = &message.dedupe_key {
                let until_ms = self.after(self.state.queue(new.queue).options.dedupe_window);
                keys.push((new.queue, key.as_str(), new.id, until_ms));
            }
            rows.push(NewRow {
                id: new.id,
                queue: new.queue,
                state: initial_state(message),
                priority: message.priority,
                due_ms: self.after(message.delay),
                enqueued_ms: self.now_ms,
                tries: message.tries,
                type_id: new.type_id,
                order_key: message.order_key.as_deref(),
                in_lane: !message.delay.is_zero(),
                content: Content::new(message.trace, &message.headers, &message.body),
            });
        }
        self.insert(rows)?;
        store::insert_dedupe_keys(self.connection, &keys)
    }

    /// Stores messages, which are already counted in their queues. If a queue needs it, all its messages with an order key
    /// get into the index `messages_lane`, and not only those that wait.
    pub(super) fn insert(&mut self, mut rows: Vec<NewRow<'_>>) -> SqlResult {
        for row in &mut rows {
            let queue = self.state.row_mut(row.queue);
            row.in_lane |= queue.all_in_lane || queue.counts.ready > UNINDEXED_MAX;
            row.in_lane &= row.order_key.is_some();
            queue.last_id = queue.last_id.max(row.id);
            if row.state != State::Ready {
                self.wait_until(row.due_ms);
            }
        }
        store::insert(self.connection, &rows)
    }

    /// Finds the dedupe keys of new messages that their queues remember.
    fn known_keys(&mut self, messages: &[&NewMessage]) -> SqlResult<HashMap<DedupeKey, MessageId>> {
        let keys: Vec<(i64, &str)> = messages
            .iter()
            .filter_map(|message| {
                let key = message.dedupe_key.as_deref()?;
                Some((self.state.queue_id(&message.queue)?, key))
            })
            .collect();
        store::find_dedupe_keys(self.connection, &keys, self.now_ms)
    }

    /// Returns the id of a message's queue, which is created if necessary, or the reason if the message is rejected.
    pub(super) fn accept(&mut self, message: &NewMessage) -> SqlResult<Result<i64, RejectReason>> {
        let calls = message.function.is_some();
        let Some(id) = self.state.queue_id(&message.queue) else {
            if self.state.free_places() == 0 {
                return Ok(Err(RejectReason::TooManyQueues(QUEUES_MAX)));
            }
            return self.create_queue(&message.queue, calls, message.tries).map(Ok);
        };
        let queue = self.state.queue(id);
        let messages_max = queue.options.messages_max;
        if queue.row.calls != calls {
            return Ok(Err(RejectReason::KindMismatch));
        }
        if queue.row.counts.stored() >= messages_max {
            return Ok(Err(RejectReason::Full(messages_max)));
        }
        if queue.row.tries != message.tries {
            self.state.row_mut(id).tries = message.tries;
            self.after_commit.settings_changed = true;
        }
        Ok(Ok(id))
    }

    fn create_queue(&mut self, name: &QueueName, calls: bool, tries: u32) -> SqlResult<i64> {
        let id = store::insert_queue(self.connection, name, calls, tries, self.now_ms)?;
        let row = QueueRow::new(id, name.clone(), calls, tries);
        self.state.insert_queue(row, self.options);
        self.after_commit.settings_changed = true;
        Ok(id)
    }

    /// Prepares a queue for a message with this order key and priority.
    ///
    /// The message could overtake earlier ones with the same key, unless these are all in the index `messages_lane`. So
    /// the first message with an order key and a priority brings them there.
    pub(super) fn prepare_priority(
        &mut self,
        queue: i64,
        order_key: Option<&str>,
        priority: i32,
    ) -> SqlResult {
        if priority == 0 || order_key.is_none() || self.state.queue(queue).row.all_in_lane {
            return Ok(());
        }
        store::index_lanes(self.connection, queue)?;
        self.state.row_mut(queue).all_in_lane = true;
        Ok(())
    }
}

fn initial_state(message: &NewMessage) -> State {
    if message.delay.is_zero() { State::Ready } else { State::Delayed }
}

/// Returns the id of the first message with the same dedupe key.
fn find_key(
    seen: &HashMap<DedupeKey, MessageId>,
    state: &QueueState,
    message: &NewMessage,
) -> Option<MessageId> {
    let key = message.dedupe_key.clone()?;
    let queue = state.queue_id(&message.queue)?;
    seen.get(&(queue, key)).copied()
}
