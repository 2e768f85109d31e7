//! `LogBatchWriter`: inserts batches of lines and deletes the oldest lines beyond the maximum size.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cleave_protocol::log_record::LogRecord;
use cleave_sqlite::group_commit::BatchWriter;
use cleave_sqlite::{self as db, Connection, SqlError};

use super::{Stats, store};

/// Number of lines that one statement deletes.
const DELETE_LINES: i64 = 1_024;

pub(super) struct LogBatchWriter {
    bytes_max: u64,
    stats: Arc<Stats>,
}

impl LogBatchWriter {
    pub(super) fn new(bytes_max: u64, stats: Arc<Stats>) -> Self {
        Self { bytes_max, stats }
    }
}

impl BatchWriter for LogBatchWriter {
    type Op = Vec<LogRecord>;

    fn bytes(batch: &Self::Op) -> usize {
        batch.iter().map(|line| store::line_bytes(line) as usize).sum()
    }

    fn apply(&mut self, connection: &Connection, batches: &mut [Self::Op]) -> Result<(), SqlError> {
        let before = store::total_bytes(connection)?;
        let mut total = before;
        for batch in batches {
            store::insert(connection, batch)?;
            total += Self::bytes(batch) as u64;
        }
        while total > self.bytes_max {
            let deleted = store::delete_oldest(connection, DELETE_LINES)?;
            if deleted == 0 {
                break;
            }
            total = total.saturating_sub(deleted);
        }
        store::set_total_bytes(connection, total)
    }

    fn committed(&mut self, batches: Vec<Self::Op>) {
        let lines: usize = batches.iter().map(Vec::len).sum();
        self.stats.stored.fetch_add(lines as u64, Ordering::Relaxed);
    }

    fn rolled_back(&mut self) {}

    fn failed(&mut self, batch: Self::Op, _: db::Error) {
        self.stats.failed.fetch_add(batch.len() as u64, Ordering::Relaxed);
    }
}
