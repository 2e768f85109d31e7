//! `RecordEngine`: queues and topics on any [`Server`] that changes records by compare-and-swap.
//!
//! - The state of each message is one record: see `store`. So leases and settlements are exact, also when a machine was
//!   cut off.
//! - Every machine follows the heads of all records and keeps them in memory: see `index`. This gives priorities, order
//!   keys, delays and searches, which the servers lack. It needs memory and a short start for each stored message.
//! - Times are those of the server: see `clock`.
//! - A full store rejects new messages, but still lets the queues drain.
//! - Without a server, operations fail within 10 seconds. On a slow link, they last as long as data arrive.

mod admin;
pub(crate) mod clock;
mod follower;
mod ids;
mod index;
mod leases;
pub(crate) mod names;
mod queue_index;
mod queues;
pub(crate) mod record;
mod sending;
pub(crate) mod server;
pub(crate) mod store;
mod store_id;
mod topics;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::timeout;

pub(crate) use self::index::Progress;
use self::names::Names;
pub(crate) use self::queues::Queues;
use self::server::Server;
use self::topics::Topics;
use crate::health::SILENT;
use crate::tasks::Tasks;
use crate::{
    Capacity, Edit, Engine, EngineOptions, Fence, Guarantee, Lease, Limit, MessageId, NewMessage,
    QueueStatus, ReplayFrom, Result, Selection, Settled, Settlement, StoreId, StoredMessage, TopicStatus,
    WatchedQueues,
};

/// Time without any record from the server after which an operation fails.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Interval in which expired leases are ended.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(50);
/// Interval in which records of finished messages are removed.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval in which the server is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval in which old messages of topics are deleted.
const RETENTION_INTERVAL: Duration = Duration::from_secs(60);

/// Reads the records of a connected server, and starts the background tasks.
pub(crate) async fn start(
    server: Arc<dyn Server>,
    names: Names,
    options: EngineOptions,
) -> Result<Arc<dyn Engine>> {
    let tasks = Tasks::new(server.guarantee().engine, SILENCE_MAX);
    let queues = Arc::new(Queues::new(server, names, options));
    let topics = Arc::new(Topics::new(Arc::clone(&queues)));
    tasks.spawn(Arc::clone(&queues).follow());
    queues.wait_for_start().await?;
    topics.create_cursors().await?;
    tasks.repeat(EXPIRY_INTERVAL, &queues, |queues| async move {
        queues.end_expired_leases().await
    });
    tasks.repeat(REMOVAL_INTERVAL, &queues, |queues| async move {
        queues.remove_finished().await;
        Ok(())
    });
    tasks.repeat(CHECK_INTERVAL, &queues, check_server);
    tasks.repeat(RETENTION_INTERVAL, &topics, |topics| async move {
        topics.delete_old().await
    });
    for name in queues.options.queues.keys() {
        let topics = Arc::clone(&topics);
        let name = name.clone();
        tasks.spawn(async move { topics.copy_messages(&name).await });
    }
    Ok(Arc::new(RecordEngine {
        queues,
        topics,
        tasks,
    }))
}

struct RecordEngine {
    queues: Arc<Queues>,
    topics: Arc<Topics>,
    tasks: Tasks,
}

impl RecordEngine {
    /// Starts an operation, which continues if the returned future is dropped. Fails if the connection stays lost, or
    /// after [`SILENCE_MAX`].
    fn run<T, F>(&self, operation: impl FnOnce(Arc<Queues>) -> F) -> BoxFuture<'_, Result<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let queues = Arc::clone(&self.queues);
        let operation = Box::pin(operation(Arc::clone(&queues)));
        self.tasks.run(async move {
            tokio::select! {
                biased;
                error = queues.store.server.health().lost() => Err(error),
                result = operation => result,
                () = queues.index.activity.silence(SILENCE_MAX) => Err(queues.failed(SILENT)),
            }
        })
    }
}

impl fmt::Debug for RecordEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordEngine")
            .field("guarantee", &self.guarantee())
            .finish_non_exhaustive()
    }
}

/// Notices weaker settings, a cluster without a majority, new space, and records that someone has removed.
async fn check_server(queues: Arc<Queues>) -> Result<()> {
    let store = &queues.store;
    let missing = queues.missing.lock().take();
    // A busy server can miss one answer.
    let checked = match store.server.check(&queues).await {
        Ok(last_seq) => Ok(last_seq),
        Err(_) => store.server.check(&queues).await,
    };
    store.set_problem(checked.as_ref().err());
    let last_seq = checked?;
    if store.is_full() {
        // It is full again after a failure.
        let _ = timeout(CHECK_INTERVAL, store.server.admit(store, 0)).await;
    }
    if let Some(missing) = missing {
        let _ = timeout(CHECK_INTERVAL, queues.check_missing(missing, last_seq)).await;
    }
    Ok(())
}

impl Engine for RecordEngine {
    fn guarantee(&self) -> Guarantee {
        self.queues.store.server.guarantee()
    }

    fn problem(&self) -> Option<String> {
        self.queues.problem()
    }

    fn store_id(&self) -> BoxFuture<'_, Result<StoreId>> {
        self.run(|queues| async move { queues.store_id().await })
    }

    fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.queues.index.watch()
    }

    fn enqueue(&self, message: NewMessage) -> BoxFuture<'_, Result<MessageId>> {
        self.run(|queues| async move { queues.enqueue(message).await })
    }

    fn capacity(&self) -> BoxFuture<'_, Result<Capacity>> {
        self.run(|queues| async move {
            let server = &queues.store.server;
            let (record_bytes, remedy) = server.record_limit();
            let bytes = record_bytes.saturating_sub(record::GROWTH_BYTES_MAX) as u64;
            Ok(Capacity {
                message: Some(Limit { bytes, remedy }),
                ..server.free_space().await?
            })
        })
    }

    fn raise_ids(&self, id: MessageId) -> BoxFuture<'_, Result<()>> {
        self.run(|queues| async move { queues.raise_ids(id).await })
    }

    fn lease<'a>(
        &'a self,
        queue: &'a QueueName,
        count: u32,
        length: Duration,
    ) -> BoxFuture<'a, Result<Vec<Lease>>> {
        let queue = queue.clone();
        self.run(|queues| async move { queues.lease(&queue, count, length).await })
    }

    fn ready<'a>(&'a self, queue: &'a QueueName) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let ready = self.queues.index.ready(queue, || self.queues.clock.now_ms());
            self.tasks.closing.run_until_cancelled(ready).await;
        })
    }

    fn extend(&self, fence: Fence, length: Duration) -> BoxFuture<'_, Result<bool>> {
        self.run(|queues| async move { queues.extend(fence, length).await })
    }

    fn settle(&self, fence: Fence, settlement: Settlement) -> BoxFuture<'_, Result<Settled>> {
        self.run(|queues| async move { queues.settle(fence, settlement).await })
    }

    fn status(&self) -> BoxFuture<'_, Result<HashMap<QueueName, QueueStatus>>> {
        self.run(|queues| async move {
            // The numbers come from this machine's index, which is only current while the server answers.
            queues.store.newest(&queues.names.other("unused")).await?;
            queues.status().await
        })
    }

    fn messages<'a>(
        &'a self,
        selection: &'a Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<StoredMessage>>> {
        let selection = selection.clone();
        self.run(|queues| async move { queues.messages(&selection, before, limit).await })
    }

    fn message<'a>(
        &'a self,
        queue: &'a QueueName,
        id: MessageId,
    ) -> BoxFuture<'a, Result<Option<StoredMessage>>> {
        let queue = queue.clone();
        self.run(|queues| async move { queues.message(&queue, id).await })
    }

    fn ids_after<'a>(
        &'a self,
        queue: &'a QueueName,
        after: MessageId,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        let queue = queue.clone();
        self.run(|queues| async move { queues.ids_after(&queue, after, limit).await })
    }

    fn ids<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        let selection = selection.clone();
        self.run(|queues| async move { queues.selected(&selection).await })
    }

    fn count<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        let selection = selection.clone();
        self.run(|queues| async move { queues.count(&selection).await })
    }

    fn retry<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        let selection = selection.clone();
        self.run(|queues| async move { queues.retry(&selection).await })
    }

    fn delete<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        let selection = selection.clone();
        self.run(|queues| async move { queues.delete(&selection).await })
    }

    fn edit<'a>(&'a self, queue: &'a QueueName, id: MessageId, edit: Edit) -> BoxFuture<'a, Result<bool>> {
        let queue = queue.clone();
        self.run(|queues| async move { queues.edit(&queue, id, edit).await })
    }

    fn create(&self, first: NewMessage) -> BoxFuture<'_, Result<()>> {
        self.run(|queues| async move {
            queues.wait_until_loaded().await?;
            queues.create(&first.queue, first.function.is_some()).await
        })
    }

    fn pause<'a>(&'a self, queue: &'a QueueName, paused: bool) -> BoxFuture<'a, Result<bool>> {
        let queue = queue.clone();
        self.run(|queues| async move { queues.pause(&queue, paused).await })
    }

    fn publish(&self, message: NewMessage) -> BoxFuture<'_, Result<i64>> {
        let topics = Arc::clone(&self.topics);
        self.run(|_| async move { topics.publish(message).await })
    }

    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicStatus>>> {
        let topics = Arc::clone(&self.topics);
        self.run(|_| async move { topics.status().await })
    }

    fn replay<'a>(&'a self, queue: &'a QueueName, from: ReplayFrom) -> BoxFuture<'a, Result<Option<u64>>> {
        let topics = Arc::clone(&self.topics);
        let queue = queue.clone();
        self.run(|_| async move { topics.replay(&queue, from).await })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.tasks.close().await;
            self.queues.store.server.close().await;
        })
    }
}
