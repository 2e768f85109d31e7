//! `RedisEngine`: queues and topics in Redis or Valkey, from version 6.2 on, for any number of machines.
//!
//! A topic is a stream: a log with offsets. A queue needs more than a stream's consumer groups offer: they deliver in one
//! order only, count each delivery as an attempt, and have neither delays, priorities, order keys nor fences. So a queue
//! keeps the content of its messages in a stream, and sorted sets say which message is next. Every change is one script,
//! which the server executes as a whole or not at all, with its own clock. So machines need no locks, and a lost machine
//! leaves nothing half done.
//!
//! - A silent server is noticed within 10 seconds, and then ends all operations. While a server is only slow, an
//!   operation on single messages ends within 20 seconds.
//! - An answer comes after the server has written the change to its log, as [`Guarantee`] says. New
//!   messages and changes by administrators also wait for the replicas. A failover can undo leases and settlements, which
//!   only repeats attempts.
//! - Scripts can free space and settle messages while the memory of the server is full. New messages are refused.

mod address;
mod admin;
mod batch;
mod events;
pub(crate) mod failure;
mod ids;
mod keys;
mod link;
mod message;
mod registry;
mod replicas;
mod script;
mod sentinel;
mod server;
mod settings;
mod shared;
mod store_id;
mod target;
mod topics;
mod upkeep;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ::redis::Value;
use bytes::Bytes;
use cleave_protocol::QueueName;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::batcher::Batcher;
use crate::tasks::Tasks;
use crate::{
    Capacity, Durability, Edit, Engine, EngineKind, EngineOptions, Error, Fence, Guarantee, Lease, MessageId,
    NewMessage, QueueStatus, RejectReason, ReplayFrom, Result, Selection, Settled, Settlement, StoreId,
    StoredMessage, TopicStatus, WatchedQueues,
};
use batch::{Kind, Operation};
use events::Events;
use failure::decode;
use link::ServerLink;
use script::Call;
use shared::Shared;
use target::Target;
use topics::Subscribing;

/// Maximum duration of an operation on single messages.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(20);

/// Connects to the server at `url`, such as `redis://user:password@host:6379/0`. `rediss://` uses TLS, and
/// `redis://one:26379,two:26379?sentinel=NAME` asks Sentinels for the master with this name.
///
/// Waits up to 15 seconds for a server that is starting. Refuses a server that promises less than `required`, or that
/// may delete messages.
pub fn open(
    url: &str,
    options: EngineOptions,
    required: Durability,
) -> BoxFuture<'_, Result<Arc<dyn Engine>>> {
    Box::pin(async move {
        let target = Target::parse(url, required)?;
        let subscriptions = options
            .queues
            .values()
            .filter_map(|queue| queue.subscription.as_ref());
        let events = Arc::new(Events::new(
            subscriptions
                .map(|subscription| subscription.topic.clone())
                .collect(),
        ));
        let link = Arc::new(ServerLink::open(target, Arc::clone(&events)).await?);
        let tasks = Tasks::new(EngineKind::Redis, OPERATION_TIMEOUT);
        tasks.spawn(Arc::clone(&link).maintain());
        let shared = Arc::new(Shared::new(link, events, options));
        shared.subscribe_all(Subscribing::First).await?;
        shared.refresh().await?;
        upkeep::start(&shared, &tasks);
        let batcher = batch::start(&shared, &tasks);
        Ok(Arc::new(RedisEngine {
            shared,
            batcher,
            tasks,
        }) as Arc<dyn Engine>)
    })
}

/// Queues and topics on a Redis server.
#[derive(Debug)]
struct RedisEngine {
    shared: Arc<Shared>,
    batcher: Batcher<Operation, Value>,
    tasks: Tasks,
}

impl RedisEngine {
    async fn store(&self, message: NewMessage) -> Result<MessageId> {
        message.check()?;
        let queue = message.queue.clone();
        let arguments = message::to_enqueue(message);
        let answer = self
            .batcher
            .submit(((Kind::Enqueue, queue.clone()), arguments))
            .await?;
        let id = accepted(&queue, answer, self.shared.options.queue(&queue).messages_max)?;
        self.shared.link.ids.lock().see(id);
        if !self.shared.registry.queues().contains_key(&queue) {
            // The message is stored, and an event announces the new queue too. So an error changes nothing.
            let _ = self.shared.refresh().await;
        }
        Ok(id)
    }

    async fn append(&self, message: NewMessage) -> Result<i64> {
        message.check()?;
        let topic = message.queue.clone();
        let arguments = message::to_publish(message);
        let answer = self
            .batcher
            .submit(((Kind::Publish, topic.clone()), arguments))
            .await?;
        let options = self.shared.options.topics.get(&topic);
        accepted(&topic, answer, options.cloned().unwrap_or_default().messages_max)
    }

    /// Settles or extends a lease.
    async fn end_or_extend(&self, fence: Fence, arguments: Vec<Bytes>) -> Result<Settled> {
        let Some(queue) = self.shared.queue_of(fence).await? else {
            return Ok(Settled::Stale);
        };
        let answer = self.batcher.submit(((Kind::Settle, queue), arguments)).await?;
        Ok(shared::to_settled(decode(answer)?))
    }
}

/// Returns the id of a stored message, or the reason why it was rejected.
fn accepted(queue: &QueueName, answer: Value, messages_max: u64) -> Result<i64> {
    let reason = match decode::<i64>(answer)? {
        id @ 0.. => return Ok(id),
        -1 => RejectReason::Full(messages_max),
        -2 => RejectReason::TooManyQueues(keys::QUEUES_MAX as usize),
        -3 => RejectReason::KindMismatch,
        _ => RejectReason::NoSuchTopic,
    };
    Err(Error::refused(queue, reason))
}

impl Engine for RedisEngine {
    fn guarantee(&self) -> Guarantee {
        self.shared.link.guarantee()
    }

    fn problem(&self) -> Option<String> {
        self.shared.link.problem()
    }

    fn store_id(&self) -> BoxFuture<'_, Result<StoreId>> {
        Box::pin(store_id::read_or_create(&self.shared.link))
    }

    fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.shared.registry.watch()
    }

    fn enqueue(&self, message: NewMessage) -> BoxFuture<'_, Result<MessageId>> {
        self.tasks.limited(self.store(message))
    }

    fn capacity(&self) -> BoxFuture<'_, Result<Capacity>> {
        self.tasks.limited(async move {
            let free = self.shared.link.read_settings().await?.free_bytes();
            Ok(Capacity::with_free(free, "raise `maxmemory`"))
        })
    }

    fn raise_ids(&self, id: MessageId) -> BoxFuture<'_, Result<()>> {
        let link = Arc::clone(&self.shared.link);
        link.ids.lock().see(id);
        // A counter that the server has lost must not begin again below the used ids.
        let bound = link.ids.lock().bound();
        let call = Call::new(&script::RAISE, &[link.keys().floor()])
            .arg(bound)
            .arg(keys::NUMBER_MIN)
            .arg(keys::QUEUES_MAX);
        self.tasks.run(async move { link.commit(call).await.map(drop) })
    }

    fn lease<'a>(
        &'a self,
        queue: &'a QueueName,
        count: u32,
        length: Duration,
    ) -> BoxFuture<'a, Result<Vec<Lease>>> {
        let shared = Arc::clone(&self.shared);
        let queue = queue.clone();
        self.tasks
            .run(async move { shared.lease(&queue, count, length).await })
    }

    fn ready<'a>(&'a self, queue: &'a QueueName) -> BoxFuture<'a, ()> {
        Box::pin(self.shared.wait_until_ready(queue))
    }

    fn extend(&self, fence: Fence, length: Duration) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let extended = self
                .tasks
                .limited(self.end_or_extend(fence, shared::to_extend(fence, length)));
            Ok(extended.await? != Settled::Stale)
        })
    }

    fn settle(&self, fence: Fence, settlement: Settlement) -> BoxFuture<'_, Result<Settled>> {
        self.tasks
            .limited(self.end_or_extend(fence, shared::to_settle(fence, settlement)))
    }

    fn status(&self) -> BoxFuture<'_, Result<HashMap<QueueName, QueueStatus>>> {
        Box::pin(self.shared.status())
    }

    fn messages<'a>(
        &'a self,
        selection: &'a Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<StoredMessage>>> {
        Box::pin(self.shared.messages(selection, before, limit))
    }

    fn message<'a>(
        &'a self,
        queue: &'a QueueName,
        id: MessageId,
    ) -> BoxFuture<'a, Result<Option<StoredMessage>>> {
        Box::pin(self.shared.message(queue, id))
    }

    fn ids_after<'a>(
        &'a self,
        queue: &'a QueueName,
        after: MessageId,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        Box::pin(self.shared.ids_after(queue, after, limit))
    }

    fn ids<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        Box::pin(self.shared.ids(selection))
    }

    fn count<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        Box::pin(self.shared.count(selection))
    }

    fn retry<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        let shared = Arc::clone(&self.shared);
        let selection = selection.clone();
        self.tasks.run(async move { shared.retry(&selection).await })
    }

    fn delete<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        let shared = Arc::clone(&self.shared);
        let selection = selection.clone();
        self.tasks.run(async move { shared.delete(&selection).await })
    }

    fn edit<'a>(&'a self, queue: &'a QueueName, id: MessageId, edit: Edit) -> BoxFuture<'a, Result<bool>> {
        let shared = Arc::clone(&self.shared);
        let queue = queue.clone();
        Box::pin(async move {
            edit.check(&queue)?;
            self.tasks
                .run(async move { shared.edit(&queue, id, edit).await })
                .await
        })
    }

    fn create(&self, first: NewMessage) -> BoxFuture<'_, Result<()>> {
        let shared = Arc::clone(&self.shared);
        let queue = first.queue.clone();
        Box::pin(async move {
            let answer = self.tasks.run(async move { shared.create(&first).await }).await?;
            accepted(&queue, answer, self.shared.options.queue(&queue).messages_max).map(drop)
        })
    }

    fn pause<'a>(&'a self, queue: &'a QueueName, paused: bool) -> BoxFuture<'a, Result<bool>> {
        let shared = Arc::clone(&self.shared);
        let queue = queue.clone();
        self.tasks.run(async move { shared.pause(&queue, paused).await })
    }

    fn publish(&self, message: NewMessage) -> BoxFuture<'_, Result<i64>> {
        self.tasks.limited(self.append(message))
    }

    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicStatus>>> {
        Box::pin(self.shared.topics())
    }

    fn replay<'a>(&'a self, queue: &'a QueueName, from: ReplayFrom) -> BoxFuture<'a, Result<Option<u64>>> {
        let shared = Arc::clone(&self.shared);
        let queue = queue.clone();
        self.tasks.run(async move { shared.replay(&queue, from).await })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.tasks.close().await;
            self.shared.link.close();
            // Waiting consumers learn that they can stop.
            self.shared.events.check_all();
        })
    }
}
