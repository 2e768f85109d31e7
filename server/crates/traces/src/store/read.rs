//! Queries for rows of `traces`: pages and single traces.

use std::fmt;
use std::sync::Arc;

use cleave_protocol::api::traces::{TraceSort, TraceSummary};
use cleave_protocol::{SpanId, TraceId};
use sqlx::sqlite::{SqliteConnection, SqliteRow};
use sqlx::{AssertSqlSafe, QueryBuilder, Row, Sqlite};

use super::awaited_roots::AwaitedRoots;
use super::insert::TRACE_COLUMNS;
use super::outcome;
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
    /// True for only the traces of the sides of experiments, false for none of them.
    pub(crate) is_of_side: Option<bool>,
    /// Range of start times.
    pub(crate) from_ns: Option<i64>,
    pub(crate) to_ns: Option<i64>,
    /// Only the traces with these row ids.
    pub(crate) ids: Option<Vec<i64>>,
    /// Only the traces whose ids are between these two, inclusive.
    pub(crate) trace_ids: Option<(TraceId, TraceId)>,
    pub(crate) sort: TraceSort,
    /// Last trace of the previous page. `None` starts with the first trace.
    pub(crate) after: Option<Position>,
    pub(crate) limit: u32,
}

/// Position of a trace in a sorted list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    /// Value by which the list is sorted. The order of arrival has none.
    key: Option<i64>,
    id: i64,
}

impl Position {
    /// Returns the position of a row in the order of arrival.
    pub(crate) fn by_arrival(id: i64) -> Self {
        Self { key: None, id }
    }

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
#[derive(Debug, Clone)]
pub(crate) struct StoredTrace {
    pub(crate) id: i64,
    pub(crate) root: SpanId,
    pub(crate) root_ns: u64,
    pub(crate) summary: TraceSummary,
}

/// Returns a page of traces. With strings in the filter, it reads `parts` in key order; otherwise `traces` by id or, for
/// failed traces, the index `traces_failed`. Only the order of arrival can stop after a page: the others read the row of
/// every trace that matches. Traces that wait for their root are omitted.
pub(crate) async fn list(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    awaited_roots: &AwaitedRoots,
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
    let mut sql = QueryBuilder::<Sqlite>::new(format!("SELECT {} FROM ", trace_columns(strings)));
    match (parts.first(), filter.has_failed) {
        (None, Some(true)) => sql.push("traces t INDEXED BY traces_failed WHERE t.errors > 0"),
        (None, _) => sql.push("traces t WHERE true"),
        (Some(string_id), _) => sql
            .push("parts p CROSS JOIN traces t ON t.id = p.trace WHERE p.word = ")
            .push_bind(*string_id),
    };
    let id = if parts.is_empty() { "t.id" } else { "p.trace" };
    let key = match filter.sort {
        TraceSort::Newest => None,
        TraceSort::Duration => Some("t.end_at - t.start_at"),
        TraceSort::Errors => Some("t.errors"),
        TraceSort::Spans => Some("t.spans"),
    };
    if let Some(after) = filter.after {
        match key.zip(after.key) {
            None => sql.push(format!(" AND {id} < ")).push_bind(after.id),
            Some((key, value)) => sql
                .push(format!(" AND ({key}, {id}) < ("))
                .push_bind(value)
                .push(", ")
                .push_bind(after.id)
                .push(")"),
        };
    }
    omit_awaited(&mut sql, awaited_roots);
    if let Some(ids) = &filter.ids {
        sql.push(format!(" AND {id} IN (SELECT value FROM json_each("))
            .push_bind(serde_json::Value::from(ids.as_slice()).to_string())
            .push("))");
    }
    if let Some((first, last)) = filter.trace_ids {
        sql.push(" AND t.trace_id BETWEEN ")
            .push_bind(trace_bytes(first))
            .push(" AND ")
            .push_bind(trace_bytes(last));
    }
    for string_id in parts.iter().skip(1) {
        sql.push(" AND EXISTS (SELECT 1 FROM parts q WHERE q.word = ")
            .push_bind(*string_id)
            .push(" AND q.trace = t.id)");
    }
    for (condition, bound) in [
        (" AND t.end_at - t.start_at >= ", filter.min_ns),
        (" AND t.end_at - t.start_at <= ", filter.max_ns),
        (" AND t.placement = ", placement),
        (" AND t.start_at >= ", filter.from_ns),
        (" AND t.start_at < ", filter.to_ns),
    ] {
        if let Some(bound) = bound {
            sql.push(condition).push_bind(bound);
        }
    }
    if let Some(is_of_side) = filter.is_of_side {
        sql.push(" AND EXISTS (SELECT 1 FROM parts s WHERE s.trace = t.id AND s.word = ")
            .push_bind(strings.any_side_id())
            .push(") = ")
            .push_bind(is_of_side);
    }
    if let Some(has_failed) = filter.has_failed {
        sql.push(if has_failed { " AND t.errors > 0" } else { " AND t.errors = 0" });
    }
    let key = key.map(|key| format!("{key} DESC, ")).unwrap_or_default();
    sql.push(format!(" ORDER BY {key}{id} DESC LIMIT "))
        .push_bind(filter.limit);
    let rows = sql.build().fetch_all(connection).await?;
    rows.iter().map(|row| trace_from_row(row, strings)).collect()
}

fn omit_awaited(sql: &mut QueryBuilder<Sqlite>, awaited_roots: &AwaitedRoots) {
    let (end, omitted) = awaited_roots.unlisted();
    // With the plus sign, SQLite does not seek to this bound in place of the cursor.
    sql.push(" AND +t.id < ").push_bind(end);
    if !omitted.is_empty() {
        sql.push(" AND t.id NOT IN (SELECT value FROM json_each(")
            .push_bind(serde_json::Value::from(omitted).to_string())
            .push("))");
    }
}

/// Returns one trace, using the index on its id.
pub(crate) async fn trace(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    id: TraceId,
) -> Result<Option<StoredTrace>, sqlx::Error> {
    let statement = format!(
        "SELECT {} FROM traces t WHERE t.trace_id = ?",
        trace_columns(strings)
    );
    let row = sqlx::query(AssertSqlSafe(statement))
        .bind(trace_bytes(id))
        .fetch_optional(connection)
        .await?;
    row.map(|row| trace_from_row(&row, strings)).transpose()
}

/// Returns the stored columns, followed by whether the trace has a returned error.
fn trace_columns(strings: &StringTable) -> String {
    let stored = TRACE_COLUMNS.map(|column| format!("t.{column}")).join(", ");
    match strings.returned_error_id() {
        Some(id) => {
            format!("{stored}, EXISTS (SELECT 1 FROM parts e WHERE e.word = {id} AND e.trace = t.id)")
        }
        None => format!("{stored}, 0"),
    }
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
    let errors: u32 = row.try_get(5)?;
    let error: Option<String> = row.try_get(12)?;
    let has_returned_error = row.try_get(TRACE_COLUMNS.len())?;
    let has_failed_call = errors > u32::from(error.is_some());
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
            outcome: outcome::from_stored(row.try_get(17)?, error.is_some(), false),
            call_outcome: outcome::from_stored(row.try_get(18)?, has_failed_call, has_returned_error),
            errors,
            has_returned_error,
            nodes: row.try_get(6)?,
            handlers,
            placement: placement.as_deref().unwrap_or_default().to_owned(),
            error,
            http_status: row.try_get(16)?,
            missing: row.try_get(15)?,
        },
    })
}
