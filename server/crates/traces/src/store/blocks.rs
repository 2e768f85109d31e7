//! Queries for the blocks of a trace.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use cleave_protocol::{Span, TraceId};
use cleave_sqlite::{Connection, SqlError};
use futures_util::TryStreamExt;
use sqlx::Row;
use sqlx::sqlite::SqliteConnection;

use super::active::ActiveTrace;
use super::row::{block_id, block_number, corrupt_block, trace_bytes};
use super::strings::StringTable;
use crate::store::block;
use crate::store::block::{BLOCK_SPANS_MAX, Columns, Details, Head, NameResolver, StringIds};
use crate::store::summary::{INGRESS, SpanFacts, Summary};
use crate::view::tree::Tree;

const TRACE_ROW_ID: &str = "SELECT id FROM traces WHERE trace_id = ?";
const HEADS: &str = "SELECT id, head FROM blocks WHERE id >= ? AND id < ? ORDER BY id";

static BLOCKS_READ: AtomicU64 = AtomicU64::new(0);

/// Returns the number of blocks of spans that this process has read for searches and views.
pub fn blocks_read() -> u64 {
    BLOCKS_READ.load(Ordering::Relaxed)
}

/// Returns the row id of a trace.
pub(crate) async fn trace_row_id(
    connection: &mut SqliteConnection,
    trace_id: TraceId,
) -> Result<Option<i64>, sqlx::Error> {
    sqlx::query_scalar(TRACE_ROW_ID)
        .bind(trace_bytes(trace_id))
        .fetch_optional(connection)
        .await
}

/// Returns the number and span count of each block of a trace, in order.
pub(crate) async fn list(
    connection: &mut SqliteConnection,
    trace: i64,
) -> Result<Vec<(u32, u32)>, sqlx::Error> {
    let rows: Vec<(i64, u32)> =
        sqlx::query_as("SELECT id, spans FROM blocks WHERE id >= ? AND id < ? ORDER BY id")
            .bind(block_id(trace, 0))
            .bind(block_id(trace + 1, 0))
            .fetch_all(connection)
            .await?;
    Ok(rows
        .into_iter()
        .map(|(id, spans)| (block_number(id), spans))
        .collect())
}

/// Passes the heads of a trace's blocks to `show`, in order, starting with a block number.
pub(crate) async fn read_heads(
    connection: &mut SqliteConnection,
    trace: i64,
    from: u32,
    mut show: impl FnMut(u32, &Head<'_>),
) -> Result<(), sqlx::Error> {
    let mut rows = sqlx::query(HEADS)
        .bind(block_id(trace, from))
        .bind(block_id(trace + 1, 0))
        .fetch(connection);
    while let Some(row) = rows.try_next().await? {
        BLOCKS_READ.fetch_add(1, Ordering::Relaxed);
        let id: i64 = row.try_get(0)?;
        let head = Head::read(row.try_get(1)?).map_err(|damage| corrupt_block(id, &damage))?;
        show(block_number(id), &head);
    }
    Ok(())
}

/// Passes complete blocks of a trace to `show`, in order, until it returns false.
pub(crate) async fn read_blocks(
    connection: &mut SqliteConnection,
    trace: i64,
    numbers: &[u32],
    mut show: impl FnMut(u32, &Head<'_>, &Details<'_>) -> Result<bool, block::CorruptBlock>,
) -> Result<(), sqlx::Error> {
    let ids: Vec<i64> = numbers.iter().map(|number| block_id(trace, *number)).collect();
    let mut rows = sqlx::query(
        "SELECT b.id, b.head, b.rest FROM json_each(?) w CROSS JOIN blocks b ON b.id = w.value ORDER BY b.id",
    )
    .bind(serde_json::Value::from(ids).to_string())
    .fetch(connection);
    while let Some(row) = rows.try_next().await? {
        BLOCKS_READ.fetch_add(1, Ordering::Relaxed);
        let id: i64 = row.try_get(0)?;
        let fault = |damage| corrupt_block(id, &damage);
        let head = Head::read(row.try_get(1)?).map_err(fault)?;
        let details = Details::read(row.try_get(2)?, head.len()).map_err(fault)?;
        if !show(block_number(id), &head, &details).map_err(fault)? {
            break;
        }
    }
    Ok(())
}

/// A block as it is stored. The details are empty unless they were requested.
pub(crate) struct StoredBlock {
    pub(crate) id: i64,
    pub(crate) head: Vec<u8>,
    pub(crate) details: Vec<u8>,
}

impl StoredBlock {
    pub(crate) fn number(&self) -> u32 {
        block_number(self.id)
    }

    pub(crate) fn head(&self) -> Result<Head<'_>, sqlx::Error> {
        Head::read(&self.head).map_err(|damage| corrupt_block(self.id, &damage))
    }

    pub(crate) fn details(&self, spans: usize) -> Result<Details<'_>, sqlx::Error> {
        Details::read(&self.details, spans).map_err(|damage| self.corrupt_error(&damage))
    }

    /// Decodes all spans.
    pub(crate) fn spans(
        &self,
        resolver: &mut NameResolver<'_>,
    ) -> Result<Vec<(Span, StringIds)>, sqlx::Error> {
        let head = self.head()?;
        let details = self.details(head.len())?;
        let read = |at| Ok((details.read_span(&head, at, resolver)?, head.string_ids(at)));
        let spans: Result<_, _> = (0..head.len()).map(read).collect();
        spans.map_err(|damage| self.corrupt_error(&damage))
    }

    pub(crate) fn corrupt_error(&self, damage: &block::CorruptBlock) -> sqlx::Error {
        corrupt_block(self.id, damage)
    }
}

/// Returns all blocks of several traces, by trace and in order.
pub(crate) async fn read_blocks_of_traces(
    connection: &mut SqliteConnection,
    traces: &[i64],
    with_details: bool,
) -> Result<HashMap<i64, Vec<StoredBlock>>, sqlx::Error> {
    let statement = if with_details {
        "SELECT w.value, b.id, b.head, b.rest FROM json_each(?) w CROSS JOIN blocks b \
         ON b.id >= w.value << 20 AND b.id < (w.value + 1) << 20 ORDER BY b.id"
    } else {
        "SELECT w.value, b.id, b.head, x'' FROM json_each(?) w CROSS JOIN blocks b \
         ON b.id >= w.value << 20 AND b.id < (w.value + 1) << 20 ORDER BY b.id"
    };
    let rows: Vec<(i64, i64, Vec<u8>, Vec<u8>)> = sqlx::query_as(statement)
        .bind(serde_json::Value::from(traces).to_string())
        .fetch_all(connection)
        .await?;
    BLOCKS_READ.fetch_add(rows.len() as u64, Ordering::Relaxed);
    let mut blocks: HashMap<i64, Vec<StoredBlock>> = HashMap::new();
    for (trace, id, head, details) in rows {
        blocks
            .entry(trace)
            .or_default()
            .push(StoredBlock { id, head, details });
    }
    Ok(blocks)
}

/// Like [`trace_row_id`], for the writer.
pub(super) fn known_trace(connection: &Connection, trace_id: TraceId) -> Result<Option<i64>, SqlError> {
    Ok(connection.values(TRACE_ROW_ID, [trace_bytes(trace_id)])?.pop())
}

/// Like [`read_heads`], for the writer and all blocks.
fn load_heads(
    connection: &Connection,
    trace: i64,
    mut show: impl FnMut(u32, &Head<'_>),
) -> Result<(), SqlError> {
    connection.query(HEADS, (block_id(trace, 0), block_id(trace + 1, 0)), |row| {
        let (id, head): (i64, Vec<u8>) = row.try_into()?;
        let head = Head::read(&head).map_err(|damage| corrupt_block(id, &damage))?;
        show(block_number(id), &head);
        Ok(())
    })?;
    Ok(())
}

/// Loads a trace that is no longer cached by the writer.
pub(super) fn load_active_trace(
    connection: &Connection,
    strings: &StringTable,
    trace: i64,
) -> Result<ActiveTrace, SqlError> {
    let ingress = strings.id(INGRESS).unwrap_or_default();
    let mut open = ActiveTrace::new(trace);
    open.may_be_external = true;
    load_heads(connection, trace, |number, head| {
        for at in 0..head.len() {
            open.add(&SpanFacts::from_head(head, at, ingress));
        }
        open.tail.record(number, head.len() as u32);
    })?;
    // Heads have neither the reason of a failure nor the HTTP status. For the root, they are in the row of the trace.
    if let Some(summary) = &mut open.summary {
        let row: Option<(i64, Option<String>, Option<u16>)> = connection
            .rows(
                "SELECT root_span, root_error, root_http_status FROM traces WHERE id = ?",
                [trace],
            )?
            .pop();
        if let Some((root, error, http_status)) = row
            && root.cast_unsigned() == summary.root.span_id.0
        {
            summary.root.error = error;
            summary.root.http_status = http_status;
        }
    }
    Ok(open)
}

/// Corrects the start and the end of a trace for clock skew, so that lists agree with its tree.
pub(super) fn align_summary(
    connection: &Connection,
    trace: i64,
    summary: &mut Summary,
) -> Result<(), SqlError> {
    let mut columns = Columns::default();
    load_heads(connection, trace, |_, head| columns.extend_from(head, 0))?;
    let tree = Tree::build(&columns, Some(summary.root.span_id.0));
    summary.start_unix_ns = tree.start_unix_ns.unsigned_abs();
    summary.end_unix_ns = summary.start_unix_ns.saturating_add(tree.length_ns);
    Ok(())
}

/// Merges the blocks `first` to `last` of a trace into one with the number of the first.
pub(super) fn merge_blocks(
    connection: &Connection,
    strings: &StringTable,
    trace: i64,
    (first, last): (u32, u32),
) -> Result<(), SqlError> {
    let first = block_id(trace, first);
    let last = block_id(trace, last);
    let resolve = |number| strings.get(number);
    // The trace id is not stored in blocks, so any value works.
    let mut resolver = NameResolver::new(TraceId(0), &resolve);
    let mut spans: Vec<(Span, StringIds)> = Vec::new();
    let stored = "SELECT id, head, rest FROM blocks WHERE id BETWEEN ? AND ? ORDER BY id";
    for (id, head, details) in connection.rows(stored, (first, last))? {
        spans.extend(StoredBlock { id, head, details }.spans(&mut resolver)?);
    }
    debug_assert!(spans.len() <= BLOCK_SPANS_MAX, "small blocks are few and small");
    let rows: Vec<_> = spans.iter().map(|(span, numbers)| (span, *numbers)).collect();
    let (head, details) = block::pack(&rows);
    connection.execute(
        "UPDATE blocks SET spans = ?, head = ?, rest = ? WHERE id = ?",
        (rows.len(), head, details, first),
    )?;
    connection.execute("DELETE FROM blocks WHERE id > ? AND id <= ?", (first, last))
}
