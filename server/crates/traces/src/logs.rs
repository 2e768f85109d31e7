//! `Logs`: log lines of handlers in `logs.db`, whether their calls are traced or not.
//!
//! - Writing a line never waits. Lines that do not fit into the queue are dropped and counted.
//! - A line is stored within about [`BATCH_WAIT`].
//! - If the lines exceed the configured size, the oldest are deleted. Their age does not matter, so that a wrong clock
//!   deletes nothing.
//!
//! The recorder of the home node (`telemetry`) provides the lines of all nodes.

mod store;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cleave_common::api_cpu;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::logs::{LINES_MAX, LogPage, LogQuery, SEARCH_BYTES_MAX};
use cleave_protocol::log_record::LogRecord;
use cleave_sqlite::{self as db, Db, Synchronous, group_commit};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use writer::LogBatchWriter;

/// Default maximum size of all lines, in bytes: some hundred thousand lines.
pub const BYTES_DEFAULT: u64 = 64 << 20;
/// Default number of lines in a page.
const LINES_DEFAULT: u32 = 100;
/// Maximum number of lines in a transaction.
const BATCH_LINES_MAX: usize = 512;
/// Maximum number of batches that wait for the writer.
const BATCHES_QUEUED_MAX: usize = 8;
/// Time between two transactions while there are few lines. It is short enough for people who follow a log.
const BATCH_WAIT: Duration = Duration::from_millis(50);

/// Error of a search.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Db(#[from] db::Error),
    /// A filter is invalid.
    #[error("{0}")]
    Invalid(String),
}

/// The log store of a home node. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Logs {
    db: Db,
    stats: Arc<Stats>,
}

/// Counters since the start of the home node.
#[derive(Debug, Default)]
struct Stats {
    stored: AtomicU64,
    failed: AtomicU64,
}

impl Logs {
    /// Opens `logs.db` and stores the lines that arrive. `bytes_max` limits their size. The writer runs in `tasks`;
    /// when they are cancelled, it stores the accepted lines and closes the file.
    pub async fn open(
        path: &Path,
        bytes_max: u64,
        lines: mpsc::Receiver<LogRecord>,
        tasks: &Tasks,
    ) -> Result<Self, db::Error> {
        let (db, writer) = Db::open(path, store::MIGRATIONS, Synchronous::Normal).await?;
        let db = db.with_named_readers(api_cpu::thread_name);
        let stats = Arc::new(Stats::default());
        let (batches, waiting) = mpsc::channel(BATCHES_QUEUED_MAX);
        tasks.spawn("log-batches", collect(lines, batches, tasks.token()));
        // Ends when `collect` has sent its last batch.
        let ended = CancellationToken::new();
        let journal = LogBatchWriter::new(bytes_max, Arc::clone(&stats));
        tasks.spawn("log-writer", group_commit::run(writer, journal, waiting, ended));
        Ok(Self { db, stats })
    }

    /// Returns a page of the lines that match a query: newest first, or oldest first after a given line.
    pub async fn search(&self, query: &LogQuery) -> Result<LogPage, Error> {
        let limit = query.limit.unwrap_or(LINES_DEFAULT);
        if !(1..=LINES_MAX).contains(&limit) {
            let message = format!("`limit` is {limit}; write a number from 1 to {LINES_MAX}");
            return Err(Error::Invalid(message));
        }
        if query.q.as_ref().is_some_and(|text| text.len() > SEARCH_BYTES_MAX) {
            let message = format!("`q` is too long; write at most {SEARCH_BYTES_MAX} bytes");
            return Err(Error::Invalid(message));
        }
        if query.before.is_some() && query.after.is_some() {
            return Err(Error::Invalid("write `before` or `after`, not both".to_owned()));
        }
        let fault = |error| self.db.error(error);
        // Read before the search: the lines that arrive in between can then still be found with `after`.
        let newest = store::newest(self.db.readers()).await.map_err(fault)?;
        // One more than a page, to detect whether there are more.
        let mut items = store::search(self.db.readers(), query, limit + 1)
            .await
            .map_err(fault)?;
        let newest = items.iter().map(|line| line.id).fold(newest, u64::max);
        let has_more = items.len() > limit as usize;
        items.truncate(limit as usize);
        let next = items.last().filter(|_| has_more).map(|line| line.id.to_string());
        Ok(LogPage { items, next, newest })
    }

    /// Returns the numbers of lines that were stored and that could not be written since the start.
    pub fn counts(&self) -> (u64, u64) {
        (
            self.stats.stored.load(Ordering::Relaxed),
            self.stats.failed.load(Ordering::Relaxed),
        )
    }

    /// Returns the write health of the store.
    pub fn health(&self) -> &db::Health {
        self.db.health()
    }

    /// Closes the readers. Call it before the tasks are drained: the writer then closes the file.
    pub async fn close(&self) {
        self.db.close().await;
    }
}

/// Collects lines into batches until it is cancelled, then sends the accepted ones.
async fn collect(
    mut lines: mpsc::Receiver<LogRecord>,
    batches: mpsc::Sender<Vec<LogRecord>>,
    cancelled: CancellationToken,
) {
    loop {
        let mut batch = Vec::new();
        let received = tokio::select! {
            biased;
            () = cancelled.cancelled(), if !lines.is_closed() => {
                lines.close();
                continue;
            }
            received = lines.recv_many(&mut batch, BATCH_LINES_MAX) => received,
        };
        if received == 0 || batches.send(batch).await.is_err() {
            return;
        }
        if received < BATCH_LINES_MAX && !lines.is_closed() {
            let _ = cancelled
                .run_until_cancelled(tokio::time::sleep(BATCH_WAIT))
                .await;
        }
    }
}

#[cfg(test)]
mod tests;
