//! `Topics`: publishes messages, copies them into the subscribed queues, and deletes old ones.
//!
//! A queue receives the messages of its topic in order, together with its cursor. It gets more only while it has few
//! unfinished ones ([`UNFINISHED_MAX`]), so a slow queue needs little space.
//!
//! A message is deleted only after all subscribed queues have received it. Only queues count whose subscription is in the
//! configuration. The cursor of a removed subscription is kept, but messages do not wait for it: if the subscription
//! returns, it continues with the oldest message that is left.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use cleave_protocol::QueueName;
use cleave_queue_engines::{EngineOptions, NewMessage, RejectReason, ReplayFrom, TOPIC_HEADER, TopicOptions};
use cleave_sqlite::Connection;
use rustc_hash::FxHashMap;

use super::Op;
use super::batch::{Batch, SqlResult};
use crate::queue::sqlite::store::{
    self, Content, MessageType, NewPublication, NewRow, Publication, ROWS_MAX, State, TopicRow,
};

/// Number of unfinished messages up to which a queue receives more.
const UNFINISHED_MAX: u64 = 500;
/// Maximum number of messages that one step copies.
const COPIES_MAX: u64 = 256;

/// A queue that receives the messages of a topic.
#[derive(Debug)]
struct Subscription {
    queue: i64,
    /// Position of the topic.
    topic: usize,
    /// Offset of the last message that the queue has received.
    cursor: i64,
}

/// All topics with their active subscriptions.
#[derive(Debug, Default)]
pub(super) struct Topics {
    rows: Vec<TopicRow>,
    cursors: HashMap<(i64, i64), i64>,
    subscriptions: Vec<Subscription>,
}

/// A published message that gets stored.
struct Accepted<'m> {
    message: &'m NewMessage,
    topic: i64,
    offset: i64,
    type_id: i64,
}

impl Topics {
    pub(super) fn load(connection: &Connection) -> SqlResult<Self> {
        let cursors = store::cursors(connection)?;
        Ok(Self {
            rows: store::topics(connection)?,
            cursors: cursors
                .into_iter()
                .map(|(queue, topic, offset)| ((queue, topic), offset))
                .collect(),
            subscriptions: Vec::new(),
        })
    }

    /// Activates the subscriptions of the configuration.
    pub(super) fn subscribe(&mut self, options: &EngineOptions, queues: &FxHashMap<QueueName, i64>) {
        for (name, queue) in &options.queues {
            let Some(subscription) = &queue.subscription else {
                continue;
            };
            let topic = self.rows.iter().position(|row| row.name == subscription.topic);
            let Some((topic, queue)) = topic.zip(queues.get(name).copied()) else {
                continue;
            };
            let Some(row) = self.rows.get(topic) else { continue };
            if let Some(cursor) = self.cursors.get(&(queue, row.id)) {
                self.subscriptions.push(Subscription {
                    queue,
                    topic,
                    cursor: row.clamp_cursor(*cursor),
                });
            }
        }
    }

    /// Returns the offset up to which all subscribed queues have received the messages of a topic.
    fn received_offset(&self, topic: usize) -> i64 {
        let cursors = self
            .subscriptions
            .iter()
            .filter(|subscription| subscription.topic == topic)
            .map(|subscription| subscription.cursor);
        cursors.min().unwrap_or(i64::MAX)
    }
}

impl Batch<'_> {
    pub(super) fn publish(&mut self, ops: &mut [Op]) -> SqlResult {
        let messages: Vec<&NewMessage> = ops
            .iter()
            .filter_map(|op| match op {
                Op::Publish(request) => Some(&*request.input),
                _ => None,
            })
            .collect();
        let outcomes = self.append_messages(&messages)?;
        let requests = ops.iter_mut().filter_map(|op| match op {
            Op::Publish(request) => Some(request),
            _ => None,
        });
        for (request, outcome) in requests.zip(outcomes) {
            request.set(outcome);
        }
        Ok(())
    }

    /// Appends messages to their topics. Returns the offset of each, or the reason if it is rejected.
    pub(super) fn append_messages(
        &mut self,
        messages: &[&NewMessage],
    ) -> SqlResult<Vec<Result<i64, RejectReason>>> {
        if messages.is_empty() {
            return Ok(Vec::new());
        }
        let first_offsets: Vec<i64> = self.topic_rows().iter().map(|row| row.first_offset).collect();
        let mut accepted = Vec::new();
        let mut outcomes = Vec::with_capacity(messages.len());
        for &message in messages {
            let topic = match self.find_topic(message) {
                Ok(topic) => topic,
                Err(reason) => {
                    outcomes.push(Err(reason));
                    continue;
                }
            };
            if let Some(first) = self.find_publication(topic, message)? {
                outcomes.push(Ok(first));
                continue;
            }
            if let Err(reason) = self.make_room(topic) {
                outcomes.push(Err(reason));
                continue;
            }
            self.remember_publication(topic, message)?;
            let message_type = MessageType::from_message(message);
            let type_id = self.state.types.id_of(self.connection, message_type)?;
            let row = &mut self.state.topics.rows[topic];
            row.last_offset += 1;
            accepted.push(Accepted {
                message,
                topic: row.id,
                offset: row.last_offset,
                type_id,
            });
            outcomes.push(Ok(row.last_offset));
        }
        self.insert_publications(&accepted)?;
        for (topic, first_offset) in first_offsets.into_iter().enumerate() {
            self.delete_publications(topic, first_offset)?;
        }
        self.save_topics()?;
        Ok(outcomes)
    }

    fn topic_rows(&self) -> &[TopicRow] {
        &self.state.topics.rows
    }

    /// Returns the position of a message's topic, or the reason if the message is rejected.
    pub(super) fn find_topic(&self, message: &NewMessage) -> Result<usize, RejectReason> {
        let position = self.topic_rows().iter().position(|row| row.name == message.queue);
        let topic = position.filter(|_| self.options.topics.contains_key(&message.queue));
        match (topic, &message.function) {
            (None, _) => Err(RejectReason::NoSuchTopic),
            (Some(_), Some(_)) => Err(RejectReason::KindMismatch),
            (Some(topic), None) => Ok(topic),
        }
    }

    fn topic_options(&self, topic: usize) -> TopicOptions {
        let row = self.topic_rows().get(topic);
        let options = row.and_then(|row| self.options.topics.get(&row.name));
        options.cloned().unwrap_or_default()
    }

    /// Returns the reason if a topic cannot accept this number of messages before its queues have received more.
    pub(super) fn check_room(&self, topic: usize, messages: u64) -> Result<(), RejectReason> {
        let messages_max = self.topic_options(topic).messages_max;
        let received = self.state.topics.received_offset(topic);
        let row = &self.state.topics.rows[topic];
        let kept = row.messages();
        let replaceable = (received.min(row.last_offset) - row.first_offset + 1)
            .max(0)
            .unsigned_abs();
        // Without queues, new messages can replace each other too.
        if received == i64::MAX || messages <= messages_max.saturating_sub(kept) + replaceable {
            Ok(())
        } else {
            Err(RejectReason::Full(messages_max))
        }
    }

    /// Makes a full topic forget its oldest message if all queues have received it. Returns the reason if they have not.
    fn make_room(&mut self, topic: usize) -> Result<(), RejectReason> {
        let messages_max = self.topic_options(topic).messages_max;
        let received = self.state.topics.received_offset(topic);
        let row = &mut self.state.topics.rows[topic];
        if row.messages() < messages_max {
            return Ok(());
        }
        if row.first_offset > received.min(row.last_offset) {
            return Err(RejectReason::Full(messages_max));
        }
        row.first_offset += 1;
        Ok(())
    }

    /// Returns the offset of the first message with the same dedupe key, if the topic remembers it.
    fn find_publication(&mut self, topic: usize, message: &NewMessage) -> SqlResult<Option<i64>> {
        let Some(key) = message.dedupe_key.as_deref() else {
            return Ok(None);
        };
        let owner = -self.topic_rows()[topic].id;
        let found = store::find_dedupe_keys(self.connection, &[(owner, key)], self.now_ms)?;
        Ok(found.into_values().next())
    }

    /// Stores the dedupe key of the next message.
    fn remember_publication(&mut self, topic: usize, message: &NewMessage) -> SqlResult {
        let Some(key) = message.dedupe_key.as_deref() else {
            return Ok(());
        };
        let until_ms = self.after(self.topic_options(topic).dedupe_window);
        let row = &self.topic_rows()[topic];
        let remembered = (-row.id, key, row.last_offset + 1, until_ms);
        store::insert_dedupe_keys(self.connection, &[remembered])
    }

    fn insert_publications(&mut self, accepted: &[Accepted<'_>]) -> SqlResult {
        let mut rows = Vec::with_capacity(accepted.len());
        for new in accepted {
            let message = new.message;
            let mut headers = message.headers.clone();
            headers.push((TOPIC_HEADER.to_owned(), message.queue.as_str().to_owned()));
            rows.push(NewPublication {
                id: store::publication_id(new.topic, new.offset),
                published_ms: self.now_ms,
                due_ms: self.after(message.delay),
                priority: message.priority,
                type_id: new.type_id,
                order_key: message.order_key.as_deref(),
                content: Content::new(message.trace, &headers, &message.body),
            });
        }
        store::insert_publications(self.connection, &rows)
    }

    /// Deletes the messages between an earlier first offset and the current one.
    fn delete_publications(&mut self, topic: usize, earlier_offset: i64) -> SqlResult {
        let row = &self.state.topics.rows[topic];
        if row.first_offset == earlier_offset {
            return Ok(());
        }
        let offsets = earlier_offset..=row.first_offset - 1;
        store::delete_publications(self.connection, row.id, &offsets)
    }

    fn save_topics(&mut self) -> SqlResult {
        store::save_topics(self.connection, &self.state.topics.rows)
    }

    /// Copies messages into the subscribed queues that have few left.
    pub(super) fn feed(&mut self) -> SqlResult {
        for index in 0..self.state.topics.subscriptions.len() {
            let Some((queue, topic, offsets)) = self.next_offsets(index) else {
                continue;
            };
            let publications = store::publications(self.connection, topic, &offsets)?;
            let cursor = match publications.len() {
                // The messages are missing, so the file is damaged. Waiting for them would not help.
                0 => *offsets.end(),
                copies => offsets.start() - 1 + copies as i64,
            };
            self.copy(queue, publications)?;
            self.state.topics.subscriptions[index].cursor = cursor;
            store::save_cursor(self.connection, queue, topic, cursor)?;
            if self.next_offsets(index).is_some() {
                // The next sweep continues, so that other operations do not wait.
                self.after_commit.schedule_sweep(self.now_ms);
            }
        }
        Ok(())
    }

    /// Returns the queue, the topic and the offsets of the messages that a subscription receives next, if there are any.
    fn next_offsets(&self, subscription: usize) -> Option<(i64, i64, RangeInclusive<i64>)> {
        let topics = &self.state.topics;
        let subscription = topics.subscriptions.get(subscription)?;
        let topic = topics.rows.get(subscription.topic)?;
        let missing = (topic.last_offset - subscription.cursor).unsigned_abs();
        let queue = self.state.queue(subscription.queue);
        let counts = &queue.row.counts;
        if missing == 0 || counts.unfinished() > UNFINISHED_MAX {
            return None;
        }
        let room = queue.options.messages_max.saturating_sub(counts.stored());
        let copies = missing.min(room).min(COPIES_MAX) as i64;
        let first = subscription.cursor + 1;
        (copies > 0).then(|| (subscription.queue, topic.id, first..=subscription.cursor + copies))
    }

    /// Stores published messages in a queue, with the settings of the queue.
    fn copy(&mut self, queue: i64, publications: Vec<Publication>) -> SqlResult {
        let options = self.state.queue(queue).options.clone();
        let mut rows = Vec::with_capacity(publications.len());
        for publication in &publications {
            let published = &self.state.types.get(publication.type_id)?.message_type;
            let message_type = published.clone().with_settings(options.backoff, options.timeout);
            let type_id = self.state.types.id_of(self.connection, message_type)?;
            let order_key = publication.order_key.as_deref();
            self.prepare_priority(queue, order_key, publication.priority)?;
            let state = if publication.due_ms > self.now_ms { State::Delayed } else { State::Ready };
            self.state.count(queue, None, Some(state), 1);
            self.state.last_id += 1;
            rows.push(NewRow {
                id: self.state.last_id,
                queue,
                state,
                priority: publication.priority,
                due_ms: publication.due_ms.max(self.now_ms),
                enqueued_ms: self.now_ms,
                tries: options.tries,
                type_id,
                order_key,
                in_lane: state == State::Delayed,
                content: Content {
                    trace: publication.trace.clone(),
                    headers: publication.headers.clone(),
                    body: &publication.body,
                },
            });
        }
        if self.state.queue(queue).row.tries != options.tries {
            self.state.row_mut(queue).tries = options.tries;
            self.after_commit.settings_changed = true;
        }
        self.insert(rows)
    }

    /// Makes a queue receive the messages of its topic again. Returns their number, or `None` if it has no
    /// subscription.
    pub(super) fn replay(&mut self, queue: &QueueName, from: ReplayFrom) -> SqlResult<Option<u64>> {
        let Some(queue) = self.state.queue_id(queue) else {
            return Ok(None);
        };
        let topics = &mut self.state.topics;
        let mut subscriptions = topics.subscriptions.iter_mut();
        let Some(subscription) = subscriptions.find(|subscription| subscription.queue == queue) else {
            return Ok(None);
        };
        let topic = &topics.rows[subscription.topic];
        let offset = store::first_offset(self.connection, topic, from)?;
        let mut cursor = topic.clamp_cursor(offset.saturating_sub(1));
        if matches!(from, ReplayFrom::SkipBefore(_)) {
            cursor = cursor.max(subscription.cursor);
        }
        subscription.cursor = cursor;
        store::save_cursor(self.connection, queue, topic.id, cursor)?;
        Ok(Some((topic.last_offset - cursor).unsigned_abs()))
    }

    /// Deletes published messages that are older than their topic allows, or too many after its maximum was lowered.
    /// Returns true if there is more to delete.
    pub(super) fn delete_old_publications(&mut self) -> SqlResult<bool> {
        let mut has_more = false;
        let mut is_changed = false;
        for index in 0..self.state.topics.rows.len() {
            let received = self.state.topics.received_offset(index);
            let row = &self.state.topics.rows[index];
            let rows_max = i64::from(ROWS_MAX);
            let end = row.last_offset.min(received).min(row.first_offset + rows_max - 1);
            let offsets = row.first_offset..=end;
            if offsets.is_empty() {
                continue;
            }
            let options = self.topic_options(index);
            let before_ms = self.before(options.retention);
            let expired = store::expired_publications(self.connection, row.id, &offsets, before_ms)?;
            let surplus = row.last_offset.saturating_sub_unsigned(options.messages_max);
            let last = expired.unwrap_or(0).max(surplus.min(end));
            if last >= row.first_offset {
                let first_offset = row.first_offset;
                self.state.topics.rows[index].first_offset = last + 1;
                self.delete_publications(index, first_offset)?;
                is_changed = true;
                has_more |= last == end && end == first_offset + rows_max - 1;
            }
        }
        if is_changed {
            self.save_topics()?;
        }
        Ok(has_more)
    }
}
