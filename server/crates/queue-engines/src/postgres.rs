//! `PostgresEngine`: queues and topics in a Postgres database that several machines share.
//!
//! - Every change is one call of a database function, or one statement. So it is one transaction, and a machine that
//!   disappears leaves no lock behind. The database's clock decides about all times.
//! - A change of an order key's messages holds the lock of the key. So two machines never start two of them at once,
//!   and the next one always starts. Leasing takes ready messages with `SKIP LOCKED` and needs no such lock.
//! - Locks are taken in one order: subscription, keys, messages by id, counters. So transactions never wait in a
//!   circle. `migrations/postgres` has the details.
//! - There is no NOTIFY, because it serializes commits. `wakeups.rs` describes how consumers learn of messages.
//! - An operation ends after at most [`OPERATION_TIMEOUT`]. It ends earlier if `monitor.rs` finds the server silent.
//!   Changes of many messages take place in steps of 1,000.

mod batcher;
mod batches;
mod catalog;
mod connections;
mod failure;
mod guarantee;
pub mod home;
mod monitor;
mod operations;
mod store;
mod upkeep;
mod wakeups;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use sqlx::postgres::PgConnection;
use tokio::sync::watch;

use crate::batcher::Batcher;
use crate::tasks::Tasks;
use crate::{
    Durability, Edit, Engine, EngineKind, EngineOptions, Error, Fence, Guarantee, Lease, MessageId,
    NewMessage, PAGE_MAX, QueueStatus, RejectReason, ReplayFrom, Result, Selection, Settled, Settlement,
    StoreId, StoredMessage, TopicStatus, WatchedQueues,
};

use batcher::BatcherOf;
use batches::{Enqueues, Extensions, Publications, Settlements};
use catalog::Catalog;
use connections::Connections;
use operations::{CachedStatus, Change};
use wakeups::Wakeups;

/// Time after which an operation fails, wherever it waits. The server ends single statements after 10 s.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for a batch or a poll, after which its connection counts as lost even if others answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);

/// Parts that operations and background tasks share.
struct Shared {
    connections: Arc<Connections>,
    catalog: Arc<Catalog>,
    wakeups: Arc<Wakeups>,
    cached_status: Mutex<CachedStatus>,
    /// Number of messages that fit into one answer, as the last leases of each queue suggest.
    fitting_leases: Mutex<HashMap<QueueName, u32>>,
}

/// Engine that stores queues and topics in Postgres.
struct PostgresEngine {
    shared: Arc<Shared>,
    enqueues: BatcherOf<Enqueues>,
    publications: BatcherOf<Publications>,
    settlements: BatcherOf<Settlements>,
    extensions: BatcherOf<Extensions>,
    tasks: Tasks,
}

/// Connects to the database of a URL such as `postgres://user:password@host/database`, and creates or updates the
/// schema `cleave`.
///
/// Fails if the server promises less than `required`, and names the setting to change. Waits 15 s for a server
/// that is not reachable yet.
pub fn open(
    url: &str,
    options: EngineOptions,
    required: Durability,
) -> BoxFuture<'_, Result<Arc<dyn Engine>>> {
    Box::pin(async move {
        let engine = PostgresEngine::open(Connections::new(url, required)?, options).await?;
        Ok(engine as Arc<dyn Engine>)
    })
}

/// Returns the error of a message that the database cannot store.
fn check(message: &NewMessage) -> Result<()> {
    message.check()?;
    let mut keys = [&message.dedupe_key, &message.order_key].into_iter().flatten();
    if keys.any(|key| key.contains('\0')) {
        Err(Error::Invalid {
            queue: message.queue.clone(),
            reason: "Postgres cannot store a key with a NUL character".to_owned(),
        })
    } else {
        Ok(())
    }
}

impl PostgresEngine {
    /// Makes the first connection, prepares the database and starts the tasks of the engine.
    async fn open(connections: Connections, options: EngineOptions) -> Result<Arc<Self>> {
        let connections = Arc::new(connections);
        connections.open().await?;
        let shared = Arc::new(Shared {
            connections: Arc::clone(&connections),
            catalog: Arc::new(Catalog::new(options)),
            wakeups: Arc::default(),
            cached_status: Mutex::default(),
            fitting_leases: Mutex::default(),
        });
        // This also updates the schema.
        connections
            .query(async |connection| shared.catalog.store(connection).await)
            .await?;
        connections.maintain(&shared.catalog);
        let tasks = Tasks::new(EngineKind::Postgres, OPERATION_TIMEOUT);
        tasks.spawn(Arc::clone(&shared.wakeups).run(Arc::clone(&connections)));
        tasks.spawn(monitor::run(Arc::clone(&shared)));
        upkeep::start(&shared, &tasks);
        Ok(Arc::new(Self {
            enqueues: batcher::start(Enqueues(Arc::clone(&shared)), &connections, &tasks),
            publications: batcher::start(Publications(Arc::clone(&shared)), &connections, &tasks),
            settlements: batcher::start(Settlements(Arc::clone(&shared)), &connections, &tasks),
            extensions: batcher::start(Extensions, &connections, &tasks),
            tasks,
            shared,
        }))
    }

    /// Returns an operation for [`Tasks::run`]. Also reads need a task, because dropping them would close their connection.
    fn query<T, W>(&self, work: W) -> impl Future<Output = Result<T>> + use<T, W>
    where
        W: AsyncFnOnce(&mut PgConnection, &Shared) -> sqlx::Result<T>,
    {
        let shared = Arc::clone(&self.shared);
        async move {
            shared
                .connections
                .query(async |connection| work(connection, &shared).await)
                .await
        }
    }

    /// Stores a message for a queue or a topic.
    async fn send(
        &self,
        batcher: &Batcher<NewMessage, std::result::Result<i64, RejectReason>>,
        message: NewMessage,
    ) -> Result<i64> {
        let queue = message.queue.clone();
        let outcome = self.shared.connections.durably(batcher.submit(message)).await?;
        outcome.map_err(|reason| Error::Refused { queue, reason })
    }

    fn change(&self, change: Change, selection: Option<Selection>) -> BoxFuture<'_, Result<u64>> {
        let shared = Arc::clone(&self.shared);
        self.tasks.run(async move {
            match selection {
                Some(selection) => shared.change(change, &selection).await,
                None => Ok(0),
            }
        })
    }
}

impl Engine for PostgresEngine {
    fn guarantee(&self) -> Guarantee {
        self.shared.connections.guarantee()
    }

    fn problem(&self) -> Option<String> {
        self.shared.connections.problem()
    }

    fn store_id(&self) -> BoxFuture<'_, Result<StoreId>> {
        self.tasks
            .run(self.query(async move |connection, _| store::store_id(connection).await))
    }

    fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.shared.catalog.watch()
    }

    fn enqueue(&self, message: NewMessage) -> BoxFuture<'_, Result<MessageId>> {
        self.tasks.limited(async move {
            check(&message)?;
            self.send(&self.enqueues, message).await
        })
    }

    fn raise_ids(&self, id: MessageId) -> BoxFuture<'_, Result<()>> {
        self.tasks.run(self.query(async move |connection, shared| {
            store::raise_ids(connection, &shared.catalog.highest_id, id).await
        }))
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
        let options = self.shared.catalog.options.queue(queue);
        let has_rate = options.rate.or(options.key_rate).is_some();
        Box::pin(self.shared.wakeups.ready(queue, has_rate))
    }

    fn extend(&self, fence: Fence, length: Duration) -> BoxFuture<'_, Result<bool>> {
        self.tasks.limited(self.extensions.submit((fence, length)))
    }

    fn settle(&self, fence: Fence, settlement: Settlement) -> BoxFuture<'_, Result<Settled>> {
        self.tasks.limited(self.settlements.submit((fence, settlement)))
    }

    fn status(&self) -> BoxFuture<'_, Result<HashMap<QueueName, QueueStatus>>> {
        let shared = Arc::clone(&self.shared);
        self.tasks.run(async move { shared.status().await })
    }

    fn messages<'a>(
        &'a self,
        selection: &'a Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<StoredMessage>>> {
        let selection = selection.clone();
        let shared = Arc::clone(&self.shared);
        self.tasks
            .run(async move { shared.page(&selection, before, limit.min(PAGE_MAX)).await })
    }

    fn message<'a>(
        &'a self,
        queue: &'a QueueName,
        id: MessageId,
    ) -> BoxFuture<'a, Result<Option<StoredMessage>>> {
        let queue = queue.clone();
        self.tasks
            .run(self.query(async move |connection, _| store::message(connection, &queue, id).await))
    }

    fn ids_after<'a>(
        &'a self,
        queue: &'a QueueName,
        after: MessageId,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        let queue = queue.clone();
        self.tasks.run(
            self.query(async move |connection, _| store::ids_after(connection, &queue, after, limit).await),
        )
    }

    fn ids<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        let selection = selection.clone();
        let shared = Arc::clone(&self.shared);
        self.tasks.run(async move { shared.selected(&selection).await })
    }

    fn count<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        let selection = selection.clone();
        self.tasks
            .run(self.query(async move |connection, _| store::count(connection, &selection).await))
    }

    fn retry<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.change(Change::Retry, selection.only_dead())
    }

    fn delete<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.change(Change::Delete, Some(selection.clone()))
    }

    fn edit<'a>(&'a self, queue: &'a QueueName, id: MessageId, edit: Edit) -> BoxFuture<'a, Result<bool>> {
        if let Err(error) = edit.check(queue) {
            return Box::pin(std::future::ready(Err(error)));
        }
        let queue = queue.clone();
        self.tasks.run(self.query(async move |connection, shared| {
            let is_changed = store::edit(connection, &queue, id, &edit).await?;
            shared.wakeups.arrived(&queue);
            Ok(is_changed)
        }))
    }

    fn create(&self, first: NewMessage) -> BoxFuture<'_, Result<()>> {
        let queue = first.queue.clone();
        let admit =
            self.query(async move |connection, shared| shared.catalog.admit(connection, &[&first]).await);
        self.tasks.run(async move {
            let reason = admit.await?.pop().flatten();
            reason.map_or(Ok(()), |reason| Err(Error::Refused { queue, reason }))
        })
    }

    fn pause<'a>(&'a self, queue: &'a QueueName, paused: bool) -> BoxFuture<'a, Result<bool>> {
        let queue = queue.clone();
        self.tasks.run(self.query(async move |connection, shared| {
            let exists = store::set_paused(connection, &queue, paused).await?;
            shared.catalog.update(store::all_queues(connection).await?);
            shared.wakeups.arrived(&queue);
            Ok(exists)
        }))
    }

    fn publish(&self, message: NewMessage) -> BoxFuture<'_, Result<i64>> {
        self.tasks.limited(async move {
            check(&message)?;
            if !self.shared.catalog.options.topics.contains_key(&message.queue) {
                return Err(Error::refused(&message.queue, RejectReason::NoSuchTopic));
            }
            self.send(&self.publications, message).await
        })
    }

    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicStatus>>> {
        self.tasks
            .run(self.query(async move |connection, _| store::topics(connection).await))
    }

    fn replay<'a>(&'a self, queue: &'a QueueName, from: ReplayFrom) -> BoxFuture<'a, Result<Option<u64>>> {
        let queue = queue.clone();
        self.tasks.run(self.query(async move |connection, shared| {
            let count = store::replay(connection, &queue, from).await?;
            shared.wakeups.arrived(&queue);
            Ok(count)
        }))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.tasks.close().await;
            self.shared.connections.close().await;
            self.shared.wakeups.close();
        })
    }
}

impl fmt::Debug for PostgresEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresEngine")
            .field("address", &self.shared.connections.address())
            .finish_non_exhaustive()
    }
}
