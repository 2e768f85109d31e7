//! `Topics`: publishes messages, and copies them into the subscribed queues.
//!
//! Any machine can copy the next messages: the subject of a
//! copy contains its offset, so a second copy is a duplicate. The cursor of a queue moves after its copies are stored,
//! long before their records are removed. A topic never loses messages that a subscribed queue lacks, on whichever machine.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use futures_util::future::{join_all, try_join_all};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::clock::to_ms;
use super::index::{Cursor, Versioned};
use super::names::{Kind, Token};
use super::queues::{CHANGES_MAX, Queues};
use super::record::{Content, Head};
use super::server::{Server, TopicState};
use super::store::{Draft, Record};
use crate::transfer::next_count;
use crate::{
    Error, NewMessage, RejectReason, ReplayFrom, Result, Subscription, TOPIC_HEADER, TopicOptions,
    TopicStatus,
};

/// Number of messages that are copied before the cursor moves.
const BATCH: u64 = 32;
/// Time after which no further message is read for a batch.
const BATCH_READ_TIME: Duration = Duration::from_secs(1);
/// Time after which no further message is copied before the cursor moves. Together with the last copy, this must be
/// shorter than the time for which records of finished messages are kept.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of messages that can be leased up to which a queue receives more.
const AHEAD_MAX: u64 = 1_000;
/// Size that a copy can have more than the published message, because of its header.
const COPY_GROWTH_BYTES_MAX: usize = 512;
/// Interval in which a machine looks for messages that another machine has published but not copied.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time until a failed copy is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a cursor that no machine has renewed does not keep messages any more.
const ABANDONED: Duration = Duration::from_secs(7 * 24 * 3600);
/// Interval in which a cursor that does not move is renewed.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Debug)]
struct Topic {
    name: QueueName,
    options: TopicOptions,
    /// Notified when this machine publishes a message.
    published: Notify,
}

/// All topics of an engine.
pub(super) struct Topics {
    queues: Arc<Queues>,
    topics: HashMap<QueueName, Topic>,
}

/// What follows after an attempt to copy messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// There may be more messages.
    Continue,
    /// The queue has received all messages.
    WaitForMessages,
    /// The queue has enough messages for now.
    WaitForSpace,
}

impl Topics {
    pub(super) fn new(queues: Arc<Queues>) -> Self {
        let topics = queues.options.topics.iter().map(|(name, options)| {
            let topic = Topic {
                name: name.clone(),
                options: options.clone(),
                published: Notify::new(),
            };
            (name.clone(), topic)
        });
        Self {
            topics: topics.collect(),
            queues,
        }
    }

    fn server(&self) -> &dyn Server {
        &*self.queues.store.server
    }

    async fn state(&self, topic: &Topic) -> Result<TopicState> {
        self.queues
            .store
            .repeat(|| self.server().topic_state(&topic.name))
            .await
    }

    async fn read(&self, topic: &Topic, offset: u64) -> Result<Option<Record>> {
        self.queues
            .store
            .repeat(|| self.server().read_topic(&topic.name, offset))
            .await
            .inspect(|_| self.queues.report_activity())
    }

    /// Reads the first of these messages, as many as arrive soon. Their sizes are not known in advance.
    async fn read_batch(&self, topic: &Topic, mut offsets: Range<u64>) -> Result<Vec<Option<Record>>> {
        let deadline = Instant::now() + BATCH_READ_TIME;
        let mut records = Vec::new();
        let mut count = 1;
        while !offsets.is_empty() && Instant::now() < deadline {
            let reads: Vec<_> = offsets
                .by_ref()
                .take(count)
                .map(|offset| self.read(topic, offset))
                .collect();
            let part = try_join_all(reads).await?;
            count = next_count(
                count,
                part.iter()
                    .flatten()
                    .map(|record| record.data.payload.len())
                    .sum(),
            );
            records.extend(part);
        }
        Ok(records)
    }

    /// Publishes a message and returns its offset.
    pub(super) async fn publish(&self, message: NewMessage) -> Result<i64> {
        message.check()?;
        let name = &message.queue;
        let Some(topic) = self.topics.get(name) else {
            return Err(Error::refused(name, RejectReason::NoSuchTopic));
        };
        let head = Head::new(&message, self.queues.clock.now_ms());
        let draft = Draft::new(&head, Content::new(&message).encode());
        let bytes = draft.payload.len();
        self.queues.check_size(name, bytes + COPY_GROWTH_BYTES_MAX)?;
        let _transfer = self.queues.sends.reserve(bytes).await;
        let admit = || self.queues.admit(bytes, false);
        let append = || self.server().append(name, message.dedupe_key.as_deref(), &draft);
        let full = || Error::refused(name, RejectReason::Full(topic.options.messages_max));
        let mut refusal = full();
        for _ in 0..CHANGES_MAX {
            refusal = match self.queues.store.store(admit, append).await {
                Ok((Some(offset), _)) => {
                    self.queues.report_activity();
                    topic.published.notify_waiters();
                    return Ok(to_offset(offset));
                }
                Ok((None, _)) => full(),
                Err(error) if error.is_lack_of_space() => error,
                Err(error) => return Err(error),
            };
            if !self.make_space(topic).await? {
                break;
            }
        }
        Err(refusal)
    }

    /// Deletes some of the oldest messages that all queues have received. Returns false if there are none.
    async fn make_space(&self, topic: &Topic) -> Result<bool> {
        let state = self.state(topic).await?;
        let surplus = state.messages.saturating_sub(topic.options.messages_max);
        let some = state.first + surplus + (state.messages - surplus) / 10 + 1;
        self.delete_before(topic, &state, some).await
    }

    /// Deletes messages that are older than the retention and that all queues have received.
    pub(super) async fn delete_old(&self) -> Result<()> {
        for topic in self.topics.values() {
            let kept_ms = to_ms(topic.options.retention);
            let oldest_kept_ms = self.queues.clock.now_ms().saturating_sub(kept_ms);
            let state = self.state(topic).await?;
            if state.messages > 0 && state.first_ms < oldest_kept_ms {
                let too_old = self.first_since(topic, &state, oldest_kept_ms).await?;
                self.delete_before(topic, &state, too_old).await?;
            }
        }
        Ok(())
    }

    /// Deletes the messages before an offset that all queues have received. Returns false if there are none.
    async fn delete_before(&self, topic: &Topic, state: &TopicState, before: u64) -> Result<bool> {
        let name = &topic.name;
        // A higher offset would also delete what is published in the meantime.
        let mut before = before.min(state.last + 1);
        let cursors = self.cursors(name).await?;
        let mut subscribers = self.queues.options.subscribers(name);
        if subscribers.any(|(queue, _)| self.cursor(queue, name).is_none()) {
            // The cursor was lost, and will be placed again in a moment.
            return Ok(false);
        }
        for (_, cursor) in cursors {
            before = before.min(self.received(topic, state, &cursor).await? + 1);
        }
        // NATS takes 1 for all messages.
        let has_any = before > state.first.max(1);
        if has_any {
            self.queues
                .store
                .repeat(|| self.server().delete_before(name, before))
                .await?;
        }
        Ok(has_any)
    }

    /// Returns the offset up to which a queue has received the messages. It is below the cursor if the topic has lost some.
    async fn received(&self, topic: &Topic, state: &TopicState, cursor: &Cursor) -> Result<u64> {
        let offset = cursor.offset.unsigned_abs();
        // The state can be older than the cursor, so the message itself decides.
        let is_lost = match self.stored_ms(topic, offset).await? {
            0 => offset > state.last,
            stored_ms => cursor.stored_ms.is_some_and(|known_ms| known_ms != stored_ms),
        };
        if is_lost {
            return Ok(self.first_from(topic, state, after(cursor)).await? - 1);
        }
        Ok(offset)
    }

    /// Returns the time at which a message was stored, or 0 if there is none.
    async fn stored_ms(&self, topic: &Topic, offset: u64) -> Result<i64> {
        if offset == 0 {
            return Ok(0);
        }
        let record = self.read(topic, offset).await?;
        Ok(record.map_or(0, |record| record.stored_ms))
    }

    /// Returns the subscribed queues of all machines with their cursors.
    async fn cursors(&self, name: &QueueName) -> Result<Vec<(QueueName, Cursor)>> {
        let mut cursors = self.queues.read(|index| index.cursors(name)).await?;
        let abandoned_ms = self.queues.clock.now_ms() - to_ms(ABANDONED);
        cursors
            .retain(|(queue, cursor)| cursor.written_ms > abandoned_ms || self.subscription(queue).is_some());
        Ok(cursors)
    }

    /// Returns the cursor of a queue if it belongs to this topic.
    fn cursor(&self, queue: &QueueName, topic: &QueueName) -> Option<Versioned<Cursor>> {
        let cursor = self.queues.index.queue(queue, |queue| queue.cursor.clone());
        cursor.filter(|cursor| cursor.value.topic == *topic)
    }

    /// Returns the state of all topics.
    pub(super) async fn status(&self) -> Result<Vec<TopicStatus>> {
        // After a new connection, this also waits until the server has the topics.
        self.queues.wait_until_loaded().await?;
        let names: Vec<&QueueName> = self.topics.keys().collect();
        let states: Vec<_> = self.topics.values().map(|topic| self.state(topic)).collect();
        let mut topics = Vec::new();
        for (name, state) in names.into_iter().zip(join_all(states).await) {
            let state = state?;
            let cursors = self.cursors(name).await?.into_iter();
            topics.push(TopicStatus {
                name: name.clone(),
                messages: state.messages,
                last_offset: to_offset(state.last),
                oldest_ms: (state.messages > 0).then_some(state.first_ms),
                cursors: cursors.map(|(queue, cursor)| (queue, cursor.offset)).collect(),
            });
        }
        topics.iter_mut().for_each(|topic| topic.cursors.sort());
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Returns the sequence number of the first message that was published at or after this time.
    async fn first_since(&self, topic: &Topic, state: &TopicState, time_ms: i64) -> Result<u64> {
        let mut low = state.first.max(1);
        let mut high = state.last + 1;
        while low < high {
            let middle = low + (high - low) / 2;
            let record = self.read(topic, middle).await?;
            // A missing message was deleted in the meantime, so it is too old.
            if record.is_some_and(|record| record.stored_ms >= time_ms) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(low)
    }

    /// Returns the sequence number of the first message from a position on.
    async fn first_from(&self, topic: &Topic, state: &TopicState, from: ReplayFrom) -> Result<u64> {
        let first = state.first.max(1);
        let end = state.last + 1;
        let position = match from {
            ReplayFrom::Earliest => first,
            ReplayFrom::Latest => end,
            ReplayFrom::Offset(offset) | ReplayFrom::SkipBefore(offset) => u64::try_from(offset).unwrap_or(0),
            ReplayFrom::Time(time_ms) => self.first_since(topic, state, time_ms).await?,
        };
        Ok(position.clamp(first.min(end), end))
    }

    /// Makes a queue receive messages again. Returns their number, or `None` if the queue has no subscription.
    pub(super) async fn replay(&self, name: &QueueName, from: ReplayFrom) -> Result<Option<u64>> {
        if self.subscription(name).is_none() {
            return Ok(None);
        }
        for _ in 0..CHANGES_MAX {
            let known = self.queues.index.progress().seq;
            if let Some(count) = self.place_cursor(name, from).await? {
                return Ok(Some(count));
            }
            self.queues.index.wait_for_news(known).await;
        }
        Err(self
            .queues
            .failed(format!("other machines keep moving the cursor of `{name}`")))
    }

    /// Creates the cursors of new subscriptions.
    pub(super) async fn create_cursors(&self) -> Result<()> {
        self.queues.wait_until_loaded().await?;
        for name in self.queues.options.queues.keys() {
            if let Some((subscription, _)) = self.subscription(name)
                && self.cursor(name, &subscription.topic).is_none()
            {
                // If another machine creates the cursor at the same time, its position is as good.
                self.place_cursor(name, subscription.start).await?;
            }
        }
        Ok(())
    }

    /// Writes the cursor of a queue with a subscription. Returns the number of messages after it, or `None` if another
    /// machine has written a cursor.
    async fn place_cursor(&self, name: &QueueName, from: ReplayFrom) -> Result<Option<u64>> {
        let Some((subscription, topic)) = self.subscription(name) else {
            return Ok(None);
        };
        let current = self.queues.index.queue(name, |queue| queue.cursor.clone());
        let state = self.state(topic).await?;
        let mut first = self.first_from(topic, &state, from).await?;
        let is_skip = matches!(from, ReplayFrom::SkipBefore(_));
        if let Some(current) = current.as_ref().filter(|_| is_skip) {
            first = first.max(current.value.offset.unsigned_abs() + 1);
        }

        let cursor = Cursor {
            topic: subscription.topic.clone(),
            offset: to_offset(first - 1),
            // Repeated copies get new subjects, or they would be duplicates of the earlier ones. A skip repeats none.
            epoch: current
                .as_ref()
                .map_or(0, |cursor| cursor.value.epoch + u32::from(!is_skip)),
            stored_ms: Some(self.stored_ms(topic, first - 1).await?),
            written_ms: 0,
        };
        let is_placed = self.move_cursor(name, current, &cursor).await?;
        topic.published.notify_waiters();
        Ok(is_placed.then_some((state.last + 1).saturating_sub(first)))
    }

    fn subscription(&self, name: &QueueName) -> Option<(&Subscription, &Topic)> {
        let subscription = self.queues.options.queue(name).subscription.as_ref()?;
        Some((subscription, self.topics.get(&subscription.topic)?))
    }

    /// Writes a cursor. Returns false if another machine has written one.
    async fn move_cursor(
        &self,
        name: &QueueName,
        current: Option<Versioned<Cursor>>,
        cursor: &Cursor,
    ) -> Result<bool> {
        let subject = self.queues.names.record(name, Kind::Cursor);
        let replaced = current.map_or(0, |current| current.seq);
        let stored = self.queues.store.put_head(&subject, replaced, cursor).await?;
        if let Some(seq) = stored {
            self.queues.index.wait_for(seq).await;
        }
        Ok(stored.is_some())
    }

    /// Copies published messages into a queue, for as long as it is polled.
    pub(super) async fn copy_messages(&self, name: &QueueName) {
        let Some((subscription, topic)) = self.subscription(name) else {
            return;
        };
        let mut last_problem = None;
        // Where the queue continues if its cursor is lost.
        let mut resume = ReplayFrom::Earliest;
        loop {
            let published = topic.published.notified();
            let changed = self.queues.index.changed(name);
            let has_space = changed.notified();
            if let Some(cursor) = self.cursor(name, &subscription.topic) {
                resume = after(&cursor.value);
            }
            let copied = self.copy_batch(name, subscription, topic, resume).await;
            let problem = copied.as_ref().err().map(ToString::to_string);
            if let Some(problem) = problem.as_ref().filter(|_| problem != last_problem) {
                tracing::warn!(queue = %name, "cannot copy messages of a topic, trying again: {problem}");
            }
            last_problem = problem;
            match copied {
                Ok(Next::Continue) => {}
                Ok(Next::WaitForMessages) => {
                    let _ = timeout(CHECK_INTERVAL, published).await;
                }
                Ok(Next::WaitForSpace) => {
                    let _ = timeout(CHECK_INTERVAL, has_space).await;
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn copy_batch(
        &self,
        name: &QueueName,
        subscription: &Subscription,
        topic: &Topic,
        resume: ReplayFrom,
    ) -> Result<Next> {
        let Some(current) = self
            .queues
            .read(|_| self.cursor(name, &subscription.topic))
            .await?
        else {
            self.place_cursor(name, resume).await?;
            return Ok(Next::Continue);
        };
        if self.queues.clock.now_ms() - current.value.written_ms > to_ms(RENEWAL_INTERVAL) {
            self.move_cursor(name, Some(current.clone()), &current.value)
                .await?;
            return Ok(Next::Continue);
        }
        if !self.has_space(name) {
            return Ok(Next::WaitForSpace);
        }
        let state = self.state(topic).await?;
        let received = self.received(topic, &state, &current.value).await?;
        if to_offset(received) != current.value.offset {
            self.place_cursor(name, ReplayFrom::Offset(to_offset(received + 1)))
                .await?;
            return Ok(Next::Continue);
        }
        if received >= state.last {
            return Ok(Next::WaitForMessages);
        }
        let first = state.first.max(received + 1);
        let end = (state.last + 1).min(first + BATCH);
        let deadline = Instant::now() + BATCH_TIMEOUT;
        let records = self.read_batch(topic, first..end).await?;
        let mut cursor = current.value.clone();
        if first > received + 1 {
            (cursor.offset, cursor.stored_ms) = (to_offset(first - 1), Some(0));
        }
        let mut next = Next::Continue;
        for (seq, record) in (first..end).zip(records) {
            if !self.has_space(name) {
                next = Next::WaitForSpace;
                break;
            }
            if let Some(record) = &record
                && !self.copy(name, &cursor, record).await?
            {
                next = Next::WaitForSpace;
                break;
            }
            cursor.offset = to_offset(seq);
            cursor.stored_ms = Some(record.map_or(0, |record| record.stored_ms));
            if Instant::now() >= deadline {
                break;
            }
        }
        if cursor != current.value {
            let known = self.queues.index.progress().seq;
            if !self.move_cursor(name, Some(current), &cursor).await? {
                self.queues.index.wait_for_news(known).await;
            }
            if self.queues.store.is_full() {
                self.make_space(topic).await?;
            }
        }
        Ok(next)
    }

    /// Returns true if a queue should receive more messages. In a full store, it gets one at a time.
    fn has_space(&self, name: &QueueName) -> bool {
        let messages_max = self.queues.options.queue(name).messages_max;
        let now_ms = self.queues.clock.now_ms();
        let is_full = self.queues.store.is_full();
        self.queues.index.queue(name, |queue| {
            queue.messages.advance(now_ms);
            let status = queue.messages.status();
            let is_busy = status.ready + status.leased > 0;
            !(is_full && is_busy)
                && queue.messages.ready_count() < AHEAD_MAX
                && queue.messages.unfinished_count() < messages_max
        })
    }

    /// Copies a message. Returns false if the queue is full.
    async fn copy(&self, name: &QueueName, cursor: &Cursor, record: &Record) -> Result<bool> {
        let head: Head = record.head()?;
        let content = Content::decode(&record.data.payload);
        let Content { envelope, body, .. } =
            content.ok_or_else(|| record.damaged("its content is incomplete"))?;
        let options = self.queues.options.queue(name);
        let mut headers = envelope.headers.clone();
        headers.retain(|(header, _)| header != TOPIC_HEADER);
        headers.push((TOPIC_HEADER.to_owned(), cursor.topic.to_string()));
        let message = NewMessage {
            headers,
            handler: envelope.handler.clone(),
            function: envelope.function(),
            type_hash: envelope.type_hash(),
            trace: envelope.trace(),
            delay: Duration::from_millis((head.at_ms - head.enqueued_ms).max(0).unsigned_abs()),
            priority: head.priority,
            order_key: head.order_key.clone(),
            ..NewMessage::plain(name.clone(), envelope.caller, body, options)
        };
        let token = Token::Copy {
            epoch: cursor.epoch,
            offset: to_offset(record.seq),
        };
        match self.queues.send(&message, token, head.enqueued_ms).await {
            Ok(_) => Ok(true),
            Err(Error::Refused {
                reason: RejectReason::Full(_),
                ..
            }) => Ok(false),
            Err(error) if error.is_lack_of_space() => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Returns the position after a cursor in a form that stays valid if the topic uses its offsets again.
fn after(cursor: &Cursor) -> ReplayFrom {
    ReplayFrom::Time(cursor.stored_ms.unwrap_or(0) + 1)
}

fn to_offset(seq: u64) -> i64 {
    i64::try_from(seq).unwrap_or(i64::MAX)
}
