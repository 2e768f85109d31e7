//! `Engine`: the contract of queues and topics.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::LastError;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{
    Capacity, Edit, Fence, Guarantee, Lease, MessageId, NewMessage, ReplayFrom, Result, Selection, Settled,
    StoreId, StoredMessage, TopicStatus,
};

/// Settings of a queue that its consumer needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedQueue {
    /// True if the messages are calls of an edge, false if they are plain messages.
    pub calls: bool,
    /// True if no messages are leased.
    pub paused: bool,
    /// Number of tries of the newest message.
    pub tries: u32,
}

/// All queues of an engine.
pub type WatchedQueues = Arc<HashMap<QueueName, WatchedQueue>>;

/// Replaces the queues of an engine. Notifies the receivers only if something has changed.
pub(crate) fn replace_watched(
    watched: &watch::Sender<WatchedQueues>,
    queues: HashMap<QueueName, WatchedQueue>,
) {
    watched.send_if_modified(|known| {
        let is_changed = **known != queues;
        if is_changed {
            *known = Arc::new(queues);
        }
        is_changed
    });
}

/// Numbers of a queue's messages by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueStatus {
    /// Messages that can be leased now.
    pub ready: u64,
    /// Messages that wait for a delay, a backoff or an earlier one with the same order key.
    pub waiting: u64,
    pub leased: u64,
    pub dead: u64,
    /// Done messages that are still kept.
    pub done: u64,
    /// Time at which the oldest ready, waiting or leased message was sent, in ms since the Unix epoch.
    pub oldest_sent_ms: Option<i64>,
    /// Time from which the oldest ready message could be leased, in ms since the Unix epoch.
    pub oldest_ready_ms: Option<i64>,
}

/// Outcome of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settlement {
    Done,
    /// The attempt failed. The tries and the backoff of the message decide what follows.
    Failed(LastError),
    /// The attempt failed, and its consumer decides instead: the message is repeated after this delay, however many
    /// tries it has left, or is dead if there is none.
    FailedWith {
        error: LastError,
        retry_after: Option<Duration>,
    },
    /// The attempt never started: it is not counted, and is repeated after this delay.
    Released(Duration),
}

/// Stores messages and delivers them at least once.
///
/// - An operation that returned `Ok` is durable, as far as [`Engine::guarantee`] promises. After [`crate::Error::Failed`]
///   it is unknown whether it took effect.
/// - A leased message belongs to its consumer until the lease ends. Then the attempt counts as failed with
///   [`crate::lease_expired`], and a later settlement returns [`Settled::Stale`] and changes nothing. The exception is
///   [`Settlement::Done`]: it ends the message, even a dead one, unless that has been leased again or has a new body.
/// - Ready messages are leased by priority, then by age.
/// - Messages with the same order key are leased in the order in which they were sent, one at a time. Other messages do
///   not wait for them. A dead message does not hold up its successors.
/// - Dropping the future of an operation does not cancel it. Messages that were already leased stay leased until the
///   lease ends.
pub trait Engine: fmt::Debug + Send + Sync + 'static {
    /// Returns the promise of the engine, as last read from its settings.
    fn guarantee(&self) -> Guarantee;

    /// Returns the reason why the engine cannot store messages at the moment, or `None` if it can.
    fn problem(&self) -> Option<String>;

    /// Reads the id of the store, and gives it one if it has none. All addresses that lead to the same queues have the
    /// same id.
    fn store_id(&self) -> BoxFuture<'_, Result<StoreId>>;

    /// Returns all queues. The receiver is notified of new queues and of changed settings. Changes by other machines can
    /// take a few seconds.
    fn watch(&self) -> watch::Receiver<WatchedQueues>;

    /// Returns true if [`Engine::watch`] has the queue. This is asked for each message.
    fn has_queue(&self, queue: &QueueName) -> bool {
        self.watch().borrow().contains_key(queue)
    }

    /// Stores a message. If the queue still remembers its dedupe key, the message is dropped and the id of the first one
    /// is returned.
    fn enqueue(&self, message: NewMessage) -> BoxFuture<'_, Result<MessageId>>;

    /// Returns the largest message and the free space, as far as the server tells them.
    fn capacity(&self) -> BoxFuture<'_, Result<Capacity>> {
        Box::pin(async { Ok(Capacity::default()) })
    }

    /// Makes the ids of all later messages greater than `id`. A queue that comes from another engine needs this.
    fn raise_ids(&self, id: MessageId) -> BoxFuture<'_, Result<()>>;

    /// Leases up to `count` messages for `length`. Returns none while the queue is paused or its rate is used up.
    /// Returns fewer if the messages are large.
    fn lease<'a>(
        &'a self,
        queue: &'a QueueName,
        count: u32,
        length: Duration,
    ) -> BoxFuture<'a, Result<Vec<Lease>>>;

    /// Waits until the queue may have messages that can be leased. Can return too early, but never waits while there are
    /// such messages and no other consumer leases them.
    fn ready<'a>(&'a self, queue: &'a QueueName) -> BoxFuture<'a, ()>;

    /// Waits like [`Engine::ready`]. An engine can lease messages for the waiting consumer, up to `count` for `length`, and
    /// return them. If there are none, the consumer must call [`Engine::lease`].
    ///
    /// Dropping the future releases messages that it has not returned yet.
    fn lease_when_ready<'a>(
        &'a self,
        queue: &'a QueueName,
        _count: u32,
        _length: Duration,
    ) -> BoxFuture<'a, Vec<Lease>> {
        Box::pin(async move {
            self.ready(queue).await;
            Vec::new()
        })
    }

    /// Makes a lease end after `length` from now. Returns false if it had already ended.
    fn extend(&self, fence: Fence, length: Duration) -> BoxFuture<'_, Result<bool>>;

    /// Ends a lease.
    fn settle(&self, fence: Fence, settlement: Settlement) -> BoxFuture<'_, Result<Settled>>;

    /// Returns the numbers of messages of all queues.
    fn status(&self) -> BoxFuture<'_, Result<HashMap<QueueName, QueueStatus>>>;

    /// Returns the selected messages with ids below `before`, newest first, at most `limit`.
    fn messages<'a>(
        &'a self,
        selection: &'a Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<StoredMessage>>>;

    /// Returns a message with its complete body and all its failed attempts, or `None` if there is none.
    fn message<'a>(
        &'a self,
        queue: &'a QueueName,
        id: MessageId,
    ) -> BoxFuture<'a, Result<Option<StoredMessage>>>;

    /// Returns the ids above `after` of all messages that are not done, oldest first, at most `limit`. Together with
    /// [`Engine::message`], this reads a queue completely.
    fn ids_after<'a>(
        &'a self,
        queue: &'a QueueName,
        after: MessageId,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<MessageId>>>;

    /// Returns the ids of all selected messages, newest first.
    fn ids<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<Vec<MessageId>>>;

    /// Returns the number of selected messages.
    fn count<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>>;

    /// Makes selected dead messages ready again with all their tries, in the order of each key. Returns their number.
    fn retry<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>>;

    /// Deletes selected messages. Running attempts lose their lease. Returns their number.
    fn delete<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>>;

    /// Changes a message that is neither leased nor done. Returns false if there is no such message.
    fn edit<'a>(&'a self, queue: &'a QueueName, id: MessageId, edit: Edit) -> BoxFuture<'a, Result<bool>>;

    /// Creates the queue of a message as [`Engine::enqueue`] would, but does not store the message. So a queue can be
    /// paused before its first one.
    fn create(&self, first: NewMessage) -> BoxFuture<'_, Result<()>>;

    /// Pauses or resumes leasing from a queue. Returns false if the queue does not exist.
    fn pause<'a>(&'a self, queue: &'a QueueName, paused: bool) -> BoxFuture<'a, Result<bool>>;

    /// Appends a message to a topic and returns its offset. `message.queue` is the topic. Every subscribed queue receives
    /// the message once, also those that are unreachable or paused at the moment.
    ///
    /// If the topic still remembers the dedupe key, the message is dropped and the offset of the first one is returned.
    ///
    /// A copy has the tries, backoff and timeout of its queue's settings, and everything else of the message except the
    /// dedupe key, which would prevent a replay. A delay counts from the publication.
    fn publish(&self, message: NewMessage) -> BoxFuture<'_, Result<i64>>;

    /// Returns the state of all topics.
    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicStatus>>>;

    /// Moves the cursor of a subscribed queue. It then receives the messages from there again. Returns their number, or
    /// `None` if the queue has no subscription.
    fn replay<'a>(&'a self, queue: &'a QueueName, from: ReplayFrom) -> BoxFuture<'a, Result<Option<u64>>>;

    /// Finishes accepted operations, closes the connections and wakes the consumers that wait for messages.
    fn close(&self) -> BoxFuture<'_, ()>;
}
