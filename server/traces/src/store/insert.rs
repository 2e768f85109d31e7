//! Statements that insert the rows of a batch. They run on the thread of the writer.

use std::sync::LazyLock;

use cleave_db::{BlockingConnection, Insertion, Value};
use protocol::TraceId;

use super::active::ActiveTrace;
use super::row::{saturating_i64, trace_bytes};
use crate::store::summary::Summary;

static BLOCKS: Insertion<4> = Insertion::new("blocks (id, spans, head, rest)", "(?, ?, ?, ?)");

static LINKS: Insertion<5> = Insertion::new(
    "links (link_trace, link_span, trace, span, start_at)",
    "(?, ?, ?, ?, ?)",
)
.or_ignore();

static PARTS: Insertion<2> = Insertion::new("parts (word, trace)", "(?, ?)").or_ignore();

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
pub(super) const TRACE_COLUMNS: [&str; 17] = [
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

pub(super) struct TraceRow<'a> {
    trace_id: Vec<u8>,
    trace: &'a ActiveTrace,
    summary: &'a Summary,
    /// String ids, 4 bytes each.
    handlers: Vec<u8>,
}

impl<'a> TraceRow<'a> {
    /// Returns `None` for a trace without spans.
    pub(super) fn new(trace_id: TraceId, trace: &'a ActiveTrace) -> Option<Self> {
        let summary = trace.summary.as_ref()?;
        let handlers = summary.handlers.iter();
        Some(Self {
            trace_id: trace_bytes(trace_id),
            trace,
            summary,
            handlers: handlers.flat_map(|string_id| string_id.to_le_bytes()).collect(),
        })
    }

    /// Returns the values of [`TRACE_COLUMNS`].
    fn values(&self) -> [Value<'_>; TRACE_COLUMNS.len()] {
        let Self { trace, summary, .. } = self;
        let root = &summary.root;
        [
            trace.id.into(),
            self.trace_id.as_slice().into(),
            saturating_i64(summary.start_unix_ns).into(),
            saturating_i64(summary.end_unix_ns).into(),
            summary.spans.into(),
            summary.errors.into(),
            saturating_i64(summary.nodes.len() as u64).into(),
            root.span_id.0.into(),
            (&*root.name).into(),
            root.handler.into(),
            root.node.into(),
            saturating_i64(root.duration_ns).into(),
            root.error.as_deref().into(),
            summary.placement().into(),
            self.handlers.as_slice().into(),
            trace.missing().into(),
            root.http_status.map(u32::from).into(),
        ]
    }
}

/// Inserts blocks.
pub(super) fn blocks(connection: &mut BlockingConnection, rows: &[BlockRow]) -> Result<(), sqlx::Error> {
    let rows = rows.iter().map(|row| {
        [
            Value::from(row.id),
            saturating_i64(row.spans as u64).into(),
            row.head.as_slice().into(),
            row.details.as_slice().into(),
        ]
    });
    connection.insert(&BLOCKS, &rows.collect::<Vec<_>>())
}

/// Inserts links. Existing ones are kept.
pub(super) fn links(connection: &mut BlockingConnection, rows: &[LinkRow]) -> Result<(), sqlx::Error> {
    let traces: Vec<Vec<u8>> = rows.iter().map(|row| trace_bytes(row.link_trace)).collect();
    let rows = rows.iter().zip(&traces).map(|(row, link_trace)| {
        [
            Value::from(link_trace.as_slice()),
            row.link_span.into(),
            row.trace.into(),
            row.span.into(),
            saturating_i64(row.start_unix_ns).into(),
        ]
    });
    connection.insert(&LINKS, &rows.collect::<Vec<_>>())
}

/// Inserts or updates traces. Those from the id `first_new` on are not stored yet.
pub(super) fn traces(
    connection: &mut BlockingConnection,
    rows: &[TraceRow<'_>],
    first_new: i64,
) -> Result<(), sqlx::Error> {
    for (statement, is_new) in [(&KNOWN_TRACE, false), (&NEW_TRACE, true)] {
        let rows = rows.iter().filter(|row| (row.trace.id >= first_new) == is_new);
        connection.execute_each(statement.as_str(), rows.map(TraceRow::values))?;
    }
    Ok(())
}

/// Inserts the handlers and edges of traces. Existing rows are kept.
pub(super) fn parts(
    connection: &mut BlockingConnection,
    mut rows: Vec<(u32, i64)>,
) -> Result<(), sqlx::Error> {
    // In the order of the table, so that neighbouring rows are written together.
    rows.sort_unstable();
    let rows = rows
        .into_iter()
        .map(|(string_id, trace)| [Value::from(string_id), trace.into()]);
    connection.insert(&PARTS, &rows.collect::<Vec<_>>())
}
