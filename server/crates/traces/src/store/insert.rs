//! Statements that insert the rows of a batch. They run on the thread of the writer.

use std::sync::LazyLock;

use cleave_protocol::TraceId;
use cleave_sqlite::{Connection, Insertion, SqlError, params};

use super::active::ActiveTrace;
use super::outcome;
use super::row::trace_bytes;
use crate::numbers::saturating_i64;

static BLOCKS: Insertion = Insertion::new(
    "INSERT OR FAIL INTO blocks (id, spans, head, rest)",
    "(?, ?, ?, ?)",
);

static LINKS: Insertion = Insertion::new(
    "INSERT OR IGNORE INTO links (link_trace, link_span, trace, span, start_at)",
    "(?, ?, ?, ?, ?)",
);

static PARTS: Insertion = Insertion::new("INSERT OR IGNORE INTO parts (word, trace)", "(?, ?)");

static NEW_TRACE: LazyLock<String> = LazyLock::new(|| {
    let values = ["?"; TRACE_COLUMNS.len()].join(", ");
    format!(
        "INSERT INTO traces ({}) VALUES ({values})",
        TRACE_COLUMNS.join(", ")
    )
});

/// Slower than [`NEW_TRACE`] even without a conflict, because SQLite first copies each page that it changes.
static KNOWN_TRACE: LazyLock<String> = LazyLock::new(|| {
    let updates: Vec<String> = TRACE_COLUMNS[2..]
        .iter()
        .map(|column| format!("{column} = excluded.{column}"))
        .collect();
    format!(
        "{} ON CONFLICT (id) DO UPDATE SET {}",
        *NEW_TRACE,
        updates.join(", ")
    )
});

/// Columns of a trace, in the order of their values. All but the first two change when the trace grows.
pub(super) const TRACE_COLUMNS: [&str; 20] = [
    "id",
    "trace_id",
    "start_at",
    "end_at",
    "spans",
    "errors",
    "nodes",
    "root_span",
    "root_name",
    "root_handler",
    "root_node",
    "root_ns",
    "root_error",
    "placement",
    "handlers",
    "missing",
    "root_http_status",
    "root_outcome",
    "call_outcome",
    "callee_node",
];

/// A packed block.
pub(super) struct BlockRow {
    pub(super) id: i64,
    pub(super) spans: usize,
    pub(super) head: Vec<u8>,
    pub(super) details: Vec<u8>,
}

/// A span that continues a span of another trace.
pub(super) struct LinkRow {
    pub(super) link_trace: TraceId,
    pub(super) link_span: u64,
    pub(super) trace: i64,
    pub(super) span: u64,
    pub(super) start_unix_ns: u64,
}

/// Inserts strings, and returns their ids.
pub(super) fn strings(connection: &Connection, texts: &[String]) -> Result<Vec<u32>, SqlError> {
    let insert = |text: &String| connection.value("INSERT INTO words (text) VALUES (?) RETURNING id", [text]);
    texts.iter().map(insert).collect()
}

/// Inserts blocks.
pub(super) fn blocks(connection: &Connection, rows: &[BlockRow]) -> Result<(), SqlError> {
    connection.insert(&BLOCKS, rows, |new, row| {
        new.add(params![row.id, row.spans, row.head, row.details])
    })
}

/// Inserts links. Existing ones are kept.
pub(super) fn links(connection: &Connection, rows: &[LinkRow]) -> Result<(), SqlError> {
    connection.insert(&LINKS, rows, |new, row| {
        new.add(params![
            trace_bytes(row.link_trace),
            row.link_span.cast_signed(),
            row.trace,
            row.span.cast_signed(),
            saturating_i64(row.start_unix_ns)
        ])
    })
}

/// Inserts or updates the row of a trace, unless it has no spans. Traces from the id `first_new` on are not stored yet.
pub(super) fn trace(
    connection: &Connection,
    trace_id: TraceId,
    trace: &ActiveTrace,
    first_new: i64,
) -> Result<(), SqlError> {
    let Some(summary) = &trace.summary else {
        return Ok(());
    };
    let root = &summary.root;
    let handlers: Vec<u8> = summary
        .handlers
        .iter()
        .flat_map(|string_id| string_id.to_le_bytes())
        .collect();
    connection.execute(
        if trace.id >= first_new { &NEW_TRACE } else { &KNOWN_TRACE },
        params![
            trace.id,
            trace_bytes(trace_id),
            saturating_i64(summary.start_unix_ns),
            saturating_i64(summary.end_unix_ns),
            summary.spans,
            summary.errors,
            summary.nodes.len(),
            root.span_id.0.cast_signed(),
            root.name,
            root.handler,
            root.node,
            saturating_i64(root.duration_ns),
            root.error,
            summary.placement(),
            handlers,
            trace.missing(),
            root.http_status,
            outcome::to_number(root.outcome),
            outcome::to_number(summary.call_outcome()),
            summary.callee_node()
        ],
    )
}

/// Inserts the handlers and edges of traces. Existing rows are kept.
pub(super) fn parts(connection: &Connection, mut rows: Vec<(u32, i64)>) -> Result<(), SqlError> {
    // In the order of the table, so that neighbouring rows are written together.
    rows.sort_unstable();
    connection.insert(&PARTS, &rows, |new, (string_id, trace)| {
        new.add(params![string_id, trace])
    })
}
