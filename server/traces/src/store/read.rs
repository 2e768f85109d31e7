//! Queries for rows of `traces`: pages and single traces.

use std::fmt;
use std::sync::Arc;

use protocol::api::traces::{TraceSort, TraceSummary};
use protocol::{SpanId, TraceId};
use sqlx::sqlite::{SqliteConnection, SqliteRow};
use sqlx::{AssertSqlSafe, Row};

use super::insert::TRACE_COLUMNS;
use super::row::{corrupt_value, handler, span_id, trace_bytes, trace_id};
use super::strings::StringTable;

/// Filter for a page of traces.
#[derive(Debug, Clone, Default)]
pub(crate) struct Filter {
    /// Handlers and edges that must be part of the trace.
    pub(crate) strings: Vec<String>,
    pub(crate) min_ns: Option<i64>,
    pub(crate) max_ns: Option<i64>,
    pub(crate) has_failed: Option<bool>,
    pub(crate) placement: Option<String>,
    /// Range of start times.
    pub(crate) from_ns: Option<i64>,
    pub(crate) to_ns: Option<i64>,
    pub(crate) sort: TraceSort,
    /// Last trace of the previous page. `None` starts with the first trace.
    pub(crate) after: Option<Position>,
    pub(crate) limit: u32,
}

/// Position of a trace in a sorted list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// Value by which the list is sorted. The order of arrival has none.
    key: Option<i64>,
    id: i64,
}

impl Position {
    pub(crate) fn from_trace(trace: &StoredTrace, sort: TraceSort) -> Self {
        let summary = &trace.summary;
        let key = match sort {
            TraceSort::Newest => None,
            TraceSort::Duration => Some(i64::try_from(summary.duration_ns).unwrap_or(i64::MAX)),
            TraceSort::Errors => Some(summary.errors.into()),
            TraceSort::Spans => Some(summary.spans.into()),
        };
        Self { key, id: trace.id }
    }

    /// Parses a cursor. Returns `None` if it is invalid or belongs to another order.
    pub(crate) fn parse(cursor: &str, sort: TraceSort) -> Option<Self> {
        let (key, id) = match cursor.split_once('-') {
            None => (None, cursor),
            Some((key, id)) => (Some(key.parse().ok()?), id),
        };
        let id = id.parse().ok()?;
        (key.is_some() == (sort != TraceSort::Newest)).then_some(Self { key, id })
    }
}

/// The cursor of the next page: `ID` or `KEY-ID`.
impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key {
            None => write!(out, "{}", self.id),
            Some(key) => write!(out, "{key}-{}", self.id),
        }
    }
}

/// A row of `traces`.
#[derive(Debug)]
pub(crate) struct StoredTrace {
    pub(crate) id: i64,
    pub(crate) root: SpanId,
    pub(crate) root_ns: u64,
    pub(crate) summary: TraceSummary,
}

/// Returns a page of traces. With strings in the filter, it reads `parts` in key order; otherwise `traces` by id or, for
/// failed traces, the index `traces_failed`. Only the order of arrival can stop after a page: the others read the row of
/// every trace that matches.
pub(crate) async fn list(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    filter: &Filter,
) -> Result<Vec<StoredTrace>, sqlx::Error> {
    let mut parts = Vec::new();
    for text in &filter.strings {
        let Some(string_id) = strings.id(text) else {
            return Ok(Vec::new());
        };
        parts.push(string_id);
    }
    let placement = match &filter.placement {
        None => None,
        Some(text) => match strings.id(text) {
            Some(string_id) => Some(i64::from(string_id)),
            None => return Ok(Vec::new()),
        },
    };
    let mut query = sqlx::query(AssertSqlSafe(list_statement(filter, parts.len())));
    if let Some(string_id) = parts.first() {
        query = query.bind(*string_id);
    }
    if let Some(after) = filter.after {
        query = match after.key {
            Some(key) => query.bind(key).bind(after.id),
            None => query.bind(after.id),
        };
    }
    for string_id in parts.iter().skip(1) {
        query = query.bind(*string_id);
    }
    let bounds = [
        filter.min_ns,
        filter.max_ns,
        placement,
        filter.from_ns,
        filter.to_ns,
    ];
    for bound in bounds.into_iter().flatten() {
        query = query.bind(bound);
    }
    let rows = query.bind(filter.limit).fetch_all(connection).await?;
    rows.iter().map(|row| trace_from_row(row, strings)).collect()
}

fn list_statement(filter: &Filter, parts: usize) -> String {
    let columns = trace_columns();
    let mut statement = match (parts, filter.has_failed) {
        (0, Some(true)) => {
            format!("SELECT {columns} FROM traces t INDEXED BY traces_failed WHERE t.errors > 0")
        }
        (0, _) => format!("SELECT {columns} FROM traces t WHERE true"),
        _ => {
            format!("SELECT {columns} FROM parts p CROSS JOIN traces t ON t.id = p.trace WHERE p.word = ?")
        }
    };
    let id = if parts > 0 { "p.trace" } else { "t.id" };
    let key = match filter.sort {
        TraceSort::Newest => None,
        TraceSort::Duration => Some("t.end_at - t.start_at"),
        TraceSort::Errors => Some("t.errors"),
        TraceSort::Spans => Some("t.spans"),
    };
    if filter.after.is_some() {
        statement.push_str(&match key {
            None => format!(" AND {id} < ?"),
            Some(key) => format!(" AND ({key}, {id}) < (?, ?)"),
        });
    }
    for _ in 1..parts {
        statement.push_str(" AND EXISTS (SELECT 1 FROM parts q WHERE q.word = ? AND q.trace = t.id)");
    }
    let bounds = [
        (filter.min_ns.is_some(), " AND t.end_at - t.start_at >= ?"),
        (filter.max_ns.is_some(), " AND t.end_at - t.start_at <= ?"),
        (filter.placement.is_some(), " AND t.placement = ?"),
        (filter.from_ns.is_some(), " AND t.start_at >= ?"),
        (filter.to_ns.is_some(), " AND t.start_at < ?"),
        (filter.has_failed == Some(true), " AND t.errors > 0"),
        (filter.has_failed == Some(false), " AND t.errors = 0"),
    ];
    for (_, bound) in bounds.into_iter().filter(|(is_asked, _)| *is_asked) {
        statement.push_str(bound);
    }
    let key = key.map(|key| format!("{key} DESC, ")).unwrap_or_default();
    statement.push_str(&format!(" ORDER BY {key}{id} DESC LIMIT ?"));
    statement
}

/// Returns one trace, using the index on its id.
pub(crate) async fn trace(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    id: TraceId,
) -> Result<Option<StoredTrace>, sqlx::Error> {
    let statement = format!("SELECT {} FROM traces t WHERE t.trace_id = ?", trace_columns());
    let row = sqlx::query(AssertSqlSafe(statement))
        .bind(trace_bytes(id))
        .fetch_optional(connection)
        .await?;
    row.map(|row| trace_from_row(&row, strings)).transpose()
}

fn trace_columns() -> String {
    TRACE_COLUMNS.map(|column| format!("t.{column}")).join(", ")
}

fn trace_from_row(row: &SqliteRow, strings: &StringTable) -> Result<StoredTrace, sqlx::Error> {
    let start_at: i64 = row.try_get(2)?;
    let end_at: i64 = row.try_get(3)?;
    let placement: Option<i64> = row.try_get(13)?;
    let placement: Option<Arc<str>> = placement.map(|string_id| strings.text(string_id)).transpose()?;
    let packed: &[u8] = row.try_get(14)?;
    let (handlers, rest) = packed.as_chunks::<4>();
    if !rest.is_empty() {
        return Err(corrupt_value("the handlers of a trace"));
    }
    let handlers: Result<Vec<_>, _> = handlers
        .iter()
        .map(|string_id| handler(u32::from_le_bytes(*string_id).into(), strings))
        .collect();
    let mut handlers = handlers?;
    handlers.sort_unstable();
    Ok(StoredTrace {
        id: row.try_get(0)?,
        root: span_id(row.try_get(7)?),
        root_ns: row.try_get::<i64, _>(11)?.unsigned_abs(),
        summary: TraceSummary {
            trace_id: trace_id(row.try_get(1)?)?,
            name: row.try_get(8)?,
            handler: handler(row.try_get(9)?, strings)?,
            start_unix_ns: start_at.unsigned_abs(),
            duration_ns: end_at.saturating_sub(start_at).unsigned_abs(),
            spans: row.try_get(4)?,
            errors: row.try_get(5)?,
            nodes: row.try_get(6)?,
            handlers,
            placement: placement.as_deref().unwrap_or_default().to_owned(),
            error: row.try_get(12)?,
            http_status: row.try_get(16)?,
            missing: row.try_get(15)?,
        },
    })
}
