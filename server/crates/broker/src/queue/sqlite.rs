//! `SqliteEngine`: the queue engine for one machine. It stores queues and topics in one SQLite file.
//!
//! - An operation is on disk before it is answered. Operations that arrive together share one write.
//! - Only the writer (`writer.rs`) changes the database, and only `store` contains SQL. Lists and searches use their own
//!   connections, so nothing waits for them.
//! - No operation gets slower with the number of waiting messages: the numbers of messages are stored, and leases read
//!   from an index.
//!
//! The file also has the state of the handlers, so that what a handler writes and sends during an attempt is stored
//! together with the end of the message (`commit`).
//!
//! `sweeper` ends leases and delays, `waiting_consumer` gets new messages at once, `selections` finds and changes messages
//! for people, and `subscriptions` has the positions of the queues in their topics.

mod commit;
mod selections;
mod shared;
mod store;
mod subscriptions;
mod sweeper;
mod waiting_consumer;
mod writer;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cleave_call::dispatch::boxed_in_place;
use cleave_common::api_cpu;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::QueueName;
use cleave_protocol::format::plural;
use cleave_queue_engines::{
    Capacity, Durability, Edit, Engine, EngineKind, EngineOptions, Error, Fence, Guarantee, Lease, MessageId,
    NewMessage, QueueStatus, ReplayFrom, Result, Selection, Settled, Settlement, StoreId, StoredMessage,
    TopicStatus, WatchedQueues,
};
use cleave_sqlite::group_commit::{self, OPS_QUEUED_MAX, Request};
use cleave_sqlite::{self as db, Connection, Db, SqlError, Synchronous, Writer};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::queue::QUEUES_MAX;
use crate::state;

use shared::Shared;
use waiting_consumer::WaitingConsumer;
use writer::{ClockChange, EditRequest, LeaseRequest, Op, QueueBatchWriter, SweepResult};

pub(super) use writer::{Commit, Sent};

/// Maximum number of all queues. The name of an unused one stays in the database.
const QUEUE_NAMES_MAX: usize = 10 * QUEUES_MAX;
/// Maximum number of messages in one lease. With the largest bodies, they need 128 MiB.
const LEASES_MAX: u32 = 128;

/// An open database of queues and topics. Clones share it.
#[derive(Debug, Clone)]
pub struct SqliteEngine {
    db: Db,
    /// The same file with readers for searches, which can take long. Nothing else waits for them.
    searches: Db,
    /// The same file with readers for the lists of the API. Their CPU time is not the application's.
    lists: Db,
    ops: mpsc::Sender<Op>,
    shared: Arc<Shared>,
    guarantee: Arc<Guarantee>,
    /// That of the open file. The writer notices if the path leads to another one.
    id: Arc<StoreId>,
    /// Stops the writer after the accepted operations.
    closing: CancellationToken,
    /// The writer, until somebody waits for its end.
    writer: Arc<Mutex<Option<JoinHandle<Option<()>>>>>,
}

impl SqliteEngine {
    /// Opens the file and creates it if it is missing. Leases of the previous process end at once. Imports the file in
    /// which earlier versions had the state of the handlers.
    ///
    /// The writer runs in `tasks` and also ends with them, so drain them after all users of the engine.
    pub async fn open(path: &Path, options: EngineOptions, clock: Clock, tasks: &Tasks) -> Result<Self> {
        let opened = Db::open(path, store::MIGRATIONS, Synchronous::Full).await;
        let (db, mut writer) = opened.map_err(not_opened)?;
        let (id, clock_change) = match prepare(&mut writer, &options, &clock).await {
            Ok(prepared) => prepared,
            Err(error) => {
                // Otherwise the write-ahead log would be left.
                db.close().await;
                let _ = writer.close();
                return Err(failed(error));
            }
        };
        let shared = Arc::new(Shared::new(clock, options));
        let (ops, receiver) = mpsc::channel(OPS_QUEUED_MAX);
        let closing = tasks.token().child_token();
        tasks.spawn("queue-check", db.clone().check_integrity(closing.clone()));
        let batch_writer = QueueBatchWriter::new(Arc::clone(&shared), clock_change);
        let writing = tasks.spawn(
            "queue-writer",
            group_commit::run(writer, batch_writer, receiver, closing.clone()),
        );
        let engine = Self {
            searches: db.with_named_readers(api_cpu::thread_name),
            lists: db.with_named_readers(api_cpu::thread_name),
            db,
            ops,
            shared,
            guarantee: Arc::new(guarantee(path)),
            id: Arc::new(id),
            closing,
            writer: Arc::new(Mutex::new(Some(writing))),
        };
        // This also publishes all queues.
        let swept = engine.sweep().await?;
        if let Some(due_ms) = swept.next_due_ms {
            engine.shared.schedule_sweep(due_ms);
        }
        Ok(engine)
    }

    pub(super) fn file(&self) -> &Db {
        &self.db
    }

    /// Ends expired leases and delays, and deletes messages and keys past their retention.
    async fn sweep(&self) -> Result<SweepResult> {
        self.submit((), Op::Sweep).await
    }

    /// Sends an operation to the writer and waits for its result.
    async fn submit<In, Out>(&self, input: In, wrap: impl FnOnce(Request<In, Out>) -> Op) -> Result<Out> {
        let submitted = group_commit::submit(&self.ops, input, wrap, || {});
        submitted.await.map_err(failed)
    }

    /// Like [`SqliteEngine::submit`], but calls `sent` as soon as the writer has the operation.
    async fn submit_then<In, Out>(
        &self,
        input: In,
        wrap: impl FnOnce(Request<In, Out>) -> Op,
        sent: impl FnOnce(),
    ) -> Result<Out> {
        let submitted = group_commit::submit(&self.ops, input, wrap, sent);
        submitted.await.map_err(failed)
    }

    /// Waits for messages, or returns `None` as soon as the writer accepts no more operations. Consumers that wake earlier
    /// would send it further ones, which it must finish first.
    async fn until_closed<T>(&self, messages: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            arrived = messages => Some(arrived),
            () = self.ops.closed() => None,
        }
    }

    /// Converts the error of a read connection.
    fn read_error(&self, error: SqlError) -> Error {
        match error {
            SqlError::Sqlx(sqlx::Error::PoolClosed) => Error::Closed,
            error => failed(self.db.error(error)),
        }
    }
}

/// Makes the data of the previous process usable. Returns the id of the file and the state of the clock.
async fn prepare(
    writer: &mut Writer,
    options: &EngineOptions,
    clock: &Clock,
) -> std::result::Result<(StoreId, ClockChange), db::Error> {
    state::prepare(writer).await?;
    let prepared = writer.connection().transaction(|connection| {
        let id = store::store_id(connection)?;
        Ok((id, prepare_queues(connection, options, clock)?))
    });
    // An id in the log would hide that the file was overwritten. The writer reports a failure.
    let _ = writer.make_checkpoint();
    prepared.map_err(|error| writer.error(error))
}

/// Corrects the times of the previous process, ends its leases, and creates topics and subscribed queues.
fn prepare_queues(
    connection: &Connection,
    options: &EngineOptions,
    clock: &Clock,
) -> store::Result<ClockChange> {
    // Times in the database are not shifted by clock changes before this moment.
    let applied = clock.adjustment();
    let now_ms = clock.unix_ms();
    let clock_change = ClockChange::start(connection, applied, now_ms, options)?;
    let ended = store::end_leases(connection, now_ms)?;
    subscriptions::create(connection, options, now_ms)?;
    store::retry_refused(connection)?;
    if ended > 0 {
        tracing::info!(
            messages = ended,
            "{} being processed when the node stopped; retrying",
            plural(ended, "message was", "messages were")
        );
    }
    Ok(clock_change)
}

fn guarantee(path: &Path) -> Guarantee {
    let settings = [("journal_mode", "wal"), ("synchronous", "full")];
    Guarantee {
        engine: EngineKind::Sqlite,
        address: path.display().to_string(),
        version: db::sqlite_version().to_owned(),
        durability: Durability::Disk,
        settings: settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        advice: None,
        keeps_done: true,
    }
}

/// Warns of the loss if the remedy of an error is to move the file away.
fn not_opened(error: db::Error) -> Error {
    match error {
        db::Error::Damaged { .. } | db::Error::NotADatabase { .. } => Error::Failed {
            engine: EngineKind::Sqlite,
            source: format!("{error}, without the messages and the state of all handlers").into(),
        },
        error => failed(error),
    }
}

fn failed(error: db::Error) -> Error {
    match error {
        db::Error::Closed => Error::Closed,
        error => Error::Failed {
            engine: EngineKind::Sqlite,
            source: error.into(),
        },
    }
}

impl Engine for SqliteEngine {
    fn guarantee(&self) -> Guarantee {
        Guarantee::clone(&self.guarantee)
    }

    fn problem(&self) -> Option<String> {
        self.db.health().fault()
    }

    fn store_id(&self) -> BoxFuture<'_, Result<StoreId>> {
        Box::pin(async { Ok(StoreId::clone(&self.id)) })
    }

    fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.shared.watch()
    }

    fn has_queue(&self, queue: &QueueName) -> bool {
        self.shared.has_queue(queue)
    }

    fn enqueue(&self, message: NewMessage) -> BoxFuture<'_, Result<MessageId>> {
        let message = Box::new(message);
        boxed_in_place(|| async move {
            message.check()?;
            let queue = message.queue.clone();
            let is_ready = message.delay.is_zero();
            let announce = || {
                if is_ready {
                    self.shared.announce(&queue);
                }
            };
            let outcome = self.submit_then(message, Op::Enqueue, announce).await?;
            outcome.map_err(|reason| Error::Refused { queue, reason })
        })
    }

    fn capacity(&self) -> BoxFuture<'_, Result<Capacity>> {
        Box::pin(async move {
            let unused = store::unused_bytes(self.lists.readers()).await;
            let unused = unused.map_err(|error| self.read_error(error))?;
            let disk = rustix::fs::statvfs(self.guarantee.address.as_str()).ok();
            let free = disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(unused));
            Ok(Capacity::with_free(
                free,
                "free space on the disk of the data directory",
            ))
        })
    }

    fn raise_ids(&self, id: MessageId) -> BoxFuture<'_, Result<()>> {
        // The next message stores it.
        self.shared.id_floor.fetch_max(id, Ordering::SeqCst);
        Box::pin(async { Ok(()) })
    }

    fn lease<'a>(
        &'a self,
        queue: &'a QueueName,
        count: u32,
        length: Duration,
    ) -> BoxFuture<'a, Result<Vec<Lease>>> {
        let request = LeaseRequest {
            queue: queue.clone(),
            count: count.min(LEASES_MAX),
            length,
        };
        Box::pin(self.submit(request, Op::Lease))
    }

    fn ready<'a>(&'a self, queue: &'a QueueName) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let signal = self.shared.signal(queue);
            self.until_closed(signal.compete(&self.shared)).await;
        })
    }

    fn lease_when_ready<'a>(
        &'a self,
        queue: &'a QueueName,
        count: u32,
        length: Duration,
    ) -> BoxFuture<'a, Vec<Lease>> {
        Box::pin(async move {
            let signal = self.shared.signal(queue);
            let (consumer, offer) = WaitingConsumer::new(count.min(LEASES_MAX), length, &self.ops);
            signal.add_consumer(consumer);
            let leases = async {
                if let Ok(offer) = offer.await {
                    return offer.accept();
                }
                signal.wait(&self.shared).await;
                Vec::new()
            };
            self.until_closed(leases).await.unwrap_or_default()
        })
    }

    fn extend(&self, fence: Fence, length: Duration) -> BoxFuture<'_, Result<bool>> {
        Box::pin(self.submit((fence, length), Op::Extend))
    }

    fn settle(&self, fence: Fence, settlement: Settlement) -> BoxFuture<'_, Result<Settled>> {
        Box::pin(self.submit((fence, settlement), Op::Settle))
    }

    fn status(&self) -> BoxFuture<'_, Result<HashMap<QueueName, QueueStatus>>> {
        Box::pin(async move {
            let status = store::status(self.lists.readers()).await;
            status.map_err(|error| self.read_error(error))
        })
    }

    fn messages<'a>(
        &'a self,
        selection: &'a Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<StoredMessage>>> {
        Box::pin(self.list(selection, before, limit))
    }

    fn message<'a>(
        &'a self,
        queue: &'a QueueName,
        id: MessageId,
    ) -> BoxFuture<'a, Result<Option<StoredMessage>>> {
        Box::pin(self.find_message(queue, id))
    }

    fn ids_after<'a>(
        &'a self,
        queue: &'a QueueName,
        after: MessageId,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        Box::pin(self.find_after(queue, after, limit))
    }

    fn ids<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        Box::pin(self.find_selected(selection))
    }

    fn count<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        Box::pin(self.count_selected(selection))
    }

    fn retry<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        Box::pin(self.retry_selected(selection))
    }

    fn delete<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        Box::pin(self.delete_selected(selection))
    }

    fn edit<'a>(&'a self, queue: &'a QueueName, id: MessageId, edit: Edit) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            edit.check(queue)?;
            let queue = queue.clone();
            self.submit(EditRequest { queue, id, edit }, Op::Edit).await
        })
    }

    fn create(&self, first: NewMessage) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let queue = first.queue.clone();
            let outcome = self.submit(Box::new(first), Op::Create).await?;
            outcome.map_err(|reason| Error::Refused { queue, reason })
        })
    }

    fn pause<'a>(&'a self, queue: &'a QueueName, paused: bool) -> BoxFuture<'a, Result<bool>> {
        Box::pin(self.submit((queue.clone(), paused), Op::Pause))
    }

    fn publish(&self, message: NewMessage) -> BoxFuture<'_, Result<i64>> {
        let message = Box::new(message);
        boxed_in_place(|| async move {
            message.check()?;
            let topic = message.queue.clone();
            let announce = || {
                for (queue, _) in self.shared.options.subscribers(&topic) {
                    self.shared.announce(queue);
                }
            };
            let outcome = self.submit_then(message, Op::Publish, announce).await?;
            outcome.map_err(|reason| Error::Refused { queue: topic, reason })
        })
    }

    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicStatus>>> {
        Box::pin(self.topic_status())
    }

    fn replay<'a>(&'a self, queue: &'a QueueName, from: ReplayFrom) -> BoxFuture<'a, Result<Option<u64>>> {
        Box::pin(self.submit((queue.clone(), from), Op::Replay))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The readers close first, so that the writer can remove the write-ahead log.
            tokio::join!(self.db.close(), self.searches.close(), self.lists.close());
            self.closing.cancel();
            let writer = self.writer.lock().take();
            if let Some(writer) = writer {
                let _ = writer.await;
            }
        })
    }
}

#[cfg(test)]
mod tests;
