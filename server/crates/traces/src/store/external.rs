//! Marks traces that came from outside, and selects those with spans of other programs.

use cleave_protocol::Span;
use cleave_spans::otlp::is_external;
use cleave_sqlite::{Connection, SqlError};
use sqlx::sqlite::SqliteConnection;

use super::versions::TraceVersion;
use crate::numbers::saturating_i64;

/// Time between the end of a span and its arrival, from which its age counts from the arrival.
const LATE_NS: u64 = 60_000_000_000;

/// What a batch tells about the origin of a trace.
pub(super) struct Origin {
    trace: i64,
    pub(super) has_external: bool,
    /// Time of the batch if it has a late span, otherwise 0.
    received_ns: u64,
}

impl Origin {
    /// Returns `None` if Cleave has just recorded all these spans, which is the usual case.
    pub(super) fn new<'a>(trace: i64, spans: impl Iterator<Item = &'a Span>, now_ns: u64) -> Option<Self> {
        let mut has_external = false;
        let mut is_late = false;
        for span in spans {
            has_external = has_external || (span.transport.is_none() && is_external(span));
            is_late |= now_ns.saturating_sub(span.start_unix_ns.saturating_add(span.duration_ns)) > LATE_NS;
        }
        (has_external || is_late).then_some(Self {
            trace,
            has_external,
            received_ns: if is_late { now_ns } else { 0 },
        })
    }
}

/// Stores origins in the rows of their traces.
pub(super) fn mark(connection: &Connection, origins: &[Origin]) -> Result<(), SqlError> {
    connection.execute_each(
        "UPDATE traces SET has_foreign = max(has_foreign, ?), received_at = max(received_at, ?) WHERE id = ?",
        origins.iter().map(|origin| {
            (
                origin.has_external,
                saturating_i64(origin.received_ns),
                origin.trace,
            )
        }),
    )
}

/// Returns true if a trace up to this row id has spans of other programs.
pub(super) fn exists_up_to(connection: &Connection, last: i64) -> Result<bool, SqlError> {
    connection.value(
        "SELECT coalesce(max(has_foreign), 0) FROM traces WHERE id <= ?",
        [last],
    )
}

/// Returns the number of external traces that started in a period, with their first and their last start.
pub(crate) async fn count(
    connection: &mut SqliteConnection,
    (from_ns, to_ns): (i64, i64),
) -> Result<(u64, Option<(u64, u64)>), sqlx::Error> {
    let (count, first, last): (i64, Option<i64>, Option<i64>) = sqlx::query_as(
        "SELECT count(*), min(start_at), max(start_at) FROM traces \
         WHERE has_foreign = 1 AND start_at >= ? AND start_at < ?",
    )
    .bind(from_ns)
    .bind(to_ns)
    .fetch_one(connection)
    .await?;
    let starts = first.map(i64::unsigned_abs).zip(last.map(i64::unsigned_abs));
    Ok((count.unsigned_abs(), starts))
}

/// Returns external traces that started in a period. Every beginning of the list is an even sample, which changes little
/// when traces are added.
pub(crate) async fn sample(
    connection: &mut SqliteConnection,
    (from_ns, to_ns): (i64, i64),
    limit: u32,
) -> Result<Vec<TraceVersion>, sqlx::Error> {
    // Fibonacci hashing. Taking every n-th trace would miss operations that clients send in turn.
    let rows = sqlx::query(
        "SELECT t.id, t.trace_id, t.spans, t.root_span FROM (\
         SELECT id, id % 2147483648 * 2654435769 % 4294967296 AS place FROM traces \
         WHERE has_foreign = 1 AND start_at >= ? AND start_at < ? ORDER BY place LIMIT ?\
         ) s CROSS JOIN traces t ON t.id = s.id ORDER BY s.place",
    )
    .bind(from_ns)
    .bind(to_ns)
    .bind(limit)
    .fetch_all(connection)
    .await?;
    rows.iter().map(TraceVersion::from_row).collect()
}
