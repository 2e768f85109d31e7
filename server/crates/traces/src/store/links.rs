//! Links between traces, in both directions.
//!
//! Both directions use an index of `links`. The wait time between two traces is known only if the span that was
//! continued is stored. It is read from the heads of its trace.

use cleave_protocol::api::traces::LinkedTrace;
use cleave_protocol::{SpanId, TraceId};
use rustc_hash::FxHashMap;
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::row::{handler, node, span_id, trace_bytes, trace_id};
use super::strings::StringTable;
use super::{blocks, outcome};

/// Maximum number of linked traces per direction.
const LINKED_MAX: i64 = 100;

/// A link to another trace, before its wait time is known.
struct PendingLink {
    trace: LinkedTrace,
    /// Row id of the trace that was continued, and the span in it.
    continued: (i64, u64),
    /// Start of the span that continues it.
    start_at: i64,
}

/// Returns the traces that a trace continues, then those that continue it, each sorted by time. With `span`, only links
/// of that span count.
pub(crate) async fn linked_traces(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    trace: i64,
    trace_id: TraceId,
    span: Option<SpanId>,
) -> Result<Vec<LinkedTrace>, sqlx::Error> {
    let span = span.map(|span| span.0.cast_signed());
    let before = sqlx::query(
        "SELECT t.trace_id, t.root_name, t.root_handler, t.root_node, t.root_ns, t.errors, \
         l.span, l.start_at, t.id, l.link_span, t.root_outcome, t.root_error IS NOT NULL, t.callee_node \
         FROM links l INDEXED BY links_trace CROSS JOIN traces t ON t.trace_id = l.link_trace \
         WHERE l.trace = ?1 AND (?2 IS NULL OR l.span = ?2) AND t.id <> l.trace ORDER BY l.start_at LIMIT ?3",
    )
    .bind(trace)
    .bind(span)
    .bind(LINKED_MAX)
    .fetch_all(&mut *connection)
    .await?;
    let filter = if span.is_some() { "AND l.link_span = ?2" } else { "AND ?2 IS NULL" };
    let after = sqlx::query(sqlx::AssertSqlSafe(format!(
        "SELECT t.trace_id, t.root_name, t.root_handler, t.root_node, t.root_ns, t.errors, \
         l.link_span, l.start_at, ?3, l.link_span, t.root_outcome, t.root_error IS NOT NULL, t.callee_node \
         FROM links l CROSS JOIN traces t ON t.id = l.trace \
         WHERE l.link_trace = ?1 {filter} AND l.trace <> ?3 ORDER BY l.start_at LIMIT ?4"
    )))
    .bind(trace_bytes(trace_id))
    .bind(span)
    .bind(trace)
    .bind(LINKED_MAX)
    .fetch_all(&mut *connection)
    .await?;
    let before = before.iter().map(|row| read(row, false, strings));
    let after = after.iter().map(|row| read(row, true, strings));
    let links: Result<Vec<PendingLink>, _> = before.chain(after).collect();
    add_waits(connection, links?).await
}

fn read(row: &SqliteRow, follows: bool, strings: &StringTable) -> Result<PendingLink, sqlx::Error> {
    let callee_node: Option<i64> = row.try_get(12)?;
    Ok(PendingLink {
        trace: LinkedTrace {
            trace_id: trace_id(row.try_get(0)?)?,
            name: row.try_get(1)?,
            here: span_id(row.try_get(6)?),
            duration_ns: row.try_get::<i64, _>(4)?.unsigned_abs(),
            wait_ns: 0,
            follows,
            handler: handler(row.try_get(2)?, strings)?,
            node: node(row.try_get(3)?, strings)?,
            callee_node: callee_node.map(|id| node(id, strings)).transpose()?,
            outcome: outcome::from_stored(row.try_get(10)?, row.try_get(11)?, false),
            errors: row.try_get(5)?,
        },
        continued: (row.try_get(8)?, row.try_get::<i64, _>(9)?.cast_unsigned()),
        start_at: row.try_get(7)?,
    })
}

/// Adds the wait times. A link has none if the span that was continued was dropped or has not arrived yet.
async fn add_waits(
    connection: &mut SqliteConnection,
    links: Vec<PendingLink>,
) -> Result<Vec<LinkedTrace>, sqlx::Error> {
    let mut ends: FxHashMap<(i64, u64), Option<u64>> =
        links.iter().map(|link| (link.continued, None)).collect();
    let mut traces: Vec<i64> = ends.keys().map(|(trace, _)| *trace).collect();
    traces.sort_unstable();
    traces.dedup();
    for trace in traces {
        blocks::read_heads(&mut *connection, trace, 0, |_, head| {
            for at in 0..head.len() {
                if let Some(end) = ends.get_mut(&(trace, head.id[at])) {
                    *end = Some(head.start_ns[at].saturating_add(head.duration_ns[at]));
                }
            }
        })
        .await?;
    }
    let links = links.into_iter().map(|link| {
        let end = ends.get(&link.continued).copied().flatten();
        let wait_ns = end.map_or(0, |end| link.start_at.unsigned_abs().saturating_sub(end));
        LinkedTrace {
            wait_ns,
            ..link.trace
        }
    });
    Ok(links.collect())
}
