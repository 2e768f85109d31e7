//! `TraceVersion`: a stored trace with a certain number of spans. The queries here select traces without reading spans.
//!
//! They leave out the traces of the sides of experiments, which `parts` lists under the string id `any_side`.

use cleave_protocol::{SpanId, TraceId};
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::row::{span_id, trace_id};

/// A state of a trace. Spans are only added, so equal versions have equal spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TraceVersion {
    /// Row id, which grows in the order of arrival.
    pub(crate) id: i64,
    pub(crate) trace_id: TraceId,
    pub(crate) spans: usize,
    pub(crate) root: SpanId,
}

impl TraceVersion {
    /// Reads the columns `id`, `trace_id`, `spans` and `root_span`.
    pub(super) fn from_row(row: &SqliteRow) -> Result<Self, sqlx::Error> {
        Ok(Self {
            id: row.try_get(0)?,
            trace_id: trace_id(row.try_get(1)?)?,
            spans: row.try_get::<u32, _>(2)? as usize,
            root: span_id(row.try_get(3)?),
        })
    }
}

/// Returns the row id of the newest trace, or 0.
pub(crate) async fn newest_id(connection: &mut SqliteConnection) -> Result<i64, sqlx::Error> {
    sqlx::query_scalar("SELECT coalesce(max(id), 0) FROM traces")
        .fetch_one(connection)
        .await
}

/// Returns the newest traces for each pair of string ids, in which both took part. The newest trace of every pair comes
/// first, then the second of every pair, so that each beginning of the list covers as many pairs as it can.
pub(crate) async fn newest_with_parts(
    connection: &mut SqliteConnection,
    pairs: &[[u32; 2]],
    any_side: u32,
    limit: u32,
) -> Result<Vec<TraceVersion>, sqlx::Error> {
    let rows = sqlx::query(
        "SELECT id, trace_id, spans, root_span FROM (\
           SELECT t.id, t.trace_id, t.spans, t.root_span, \
             row_number() OVER (PARTITION BY w.key ORDER BY t.id DESC) AS place \
           FROM json_each(?) w CROSS JOIN traces t WHERE t.id IN (\
             SELECT p.trace FROM parts p WHERE p.word = w.value ->> 0 \
             AND EXISTS (SELECT 1 FROM parts q WHERE q.word = w.value ->> 1 AND q.trace = p.trace) \
             AND NOT EXISTS (SELECT 1 FROM parts s WHERE s.word = ? AND s.trace = p.trace) \
             ORDER BY p.trace DESC LIMIT ?)\
         ) GROUP BY id ORDER BY min(place), id DESC",
    )
    .bind(serde_json::json!(pairs).to_string())
    .bind(any_side)
    .bind(limit)
    .fetch_all(connection)
    .await?;
    rows.iter().map(TraceVersion::from_row).collect()
}

/// Returns the newest traces of a placement, among those above the row id `after` and those in `known`.
pub(crate) async fn newest_of_placement(
    connection: &mut SqliteConnection,
    placement: u32,
    after: i64,
    known: &[i64],
    any_side: u32,
    limit: u32,
) -> Result<Vec<TraceVersion>, sqlx::Error> {
    let rows = sqlx::query(
        "SELECT id, trace_id, spans, root_span FROM traces t WHERE id > ?2 AND placement = ?1 \
         AND NOT EXISTS (SELECT 1 FROM parts s WHERE s.word = ?5 AND s.trace = t.id) \
         UNION ALL SELECT id, trace_id, spans, root_span FROM traces \
         WHERE id IN (SELECT value FROM json_each(?3) WHERE value <= ?2) \
         ORDER BY id DESC LIMIT ?4",
    )
    .bind(placement)
    .bind(after)
    .bind(serde_json::Value::from(known).to_string())
    .bind(limit)
    .bind(any_side)
    .fetch_all(connection)
    .await?;
    rows.iter().map(TraceVersion::from_row).collect()
}

/// Returns the newest traces that started in a period.
pub(crate) async fn newest_of_period(
    connection: &mut SqliteConnection,
    from_ns: i64,
    to_ns: i64,
    any_side: u32,
    limit: u32,
) -> Result<Vec<TraceVersion>, sqlx::Error> {
    let rows = sqlx::query(
        "SELECT id, trace_id, spans, root_span FROM traces t WHERE start_at >= ? AND start_at < ? \
         AND NOT EXISTS (SELECT 1 FROM parts s WHERE s.word = ? AND s.trace = t.id) \
         ORDER BY id DESC LIMIT ?",
    )
    .bind(from_ns)
    .bind(to_ns)
    .bind(any_side)
    .bind(limit)
    .fetch_all(connection)
    .await?;
    rows.iter().map(TraceVersion::from_row).collect()
}

/// Maximum number of sets of handlers for which [`examples_of_period`] returns a trace.
const HANDLER_SETS_MAX: u32 = 300;
/// Maximum number of spans of such a trace.
const EXAMPLE_SPANS_MAX: u32 = 20_000;

/// Returns some traces that started in a period, the newest first: the newest for each of these string ids, and
/// the newest for each set of handlers with each outcome.
pub(crate) async fn examples_of_period(
    connection: &mut SqliteConnection,
    from_ns: i64,
    to_ns: i64,
    any_side: u32,
    parts: &[u32],
) -> Result<Vec<TraceVersion>, sqlx::Error> {
    let rows = sqlx::query(
        "WITH kinds AS MATERIALIZED (\
           SELECT min(id) AS oldest, max(id) AS newest FROM traces t \
           WHERE start_at >= ?1 AND start_at < ?2 AND spans <= ?5 \
           AND NOT EXISTS (SELECT 1 FROM parts s WHERE s.word = ?3 AND s.trace = t.id) \
           GROUP BY handlers, call_outcome\
         ) SELECT id, trace_id, spans, root_span FROM traces WHERE id IN (\
           SELECT newest FROM (SELECT newest FROM kinds ORDER BY newest DESC LIMIT ?6) \
           UNION SELECT (\
             SELECT p.trace FROM parts p CROSS JOIN traces t ON t.id = p.trace WHERE p.word = w.value \
             AND p.trace BETWEEN (SELECT min(oldest) FROM kinds) AND (SELECT max(newest) FROM kinds) \
             AND t.start_at >= ?1 AND t.start_at < ?2 AND t.spans <= ?5 \
             AND NOT EXISTS (SELECT 1 FROM parts s WHERE s.word = ?3 AND s.trace = t.id) \
             ORDER BY p.trace DESC LIMIT 1\
           ) FROM json_each(?4) w\
         ) ORDER BY id DESC",
    )
    .bind(from_ns)
    .bind(to_ns)
    .bind(any_side)
    .bind(serde_json::Value::from(parts).to_string())
    .bind(EXAMPLE_SPANS_MAX)
    .bind(HANDLER_SETS_MAX)
    .fetch_all(connection)
    .await?;
    rows.iter().map(TraceVersion::from_row).collect()
}
