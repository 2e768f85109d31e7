//! All SQL statements about log lines, one function each.
//!
//! A search reads lines by number, or by handler or trace and number. In the worst case it reads all lines once, which
//! the maximum size of the store limits.

use std::collections::BTreeSet;

use cleave_protocol::api::logs::{LogLine, LogQuery, Severity};
use cleave_protocol::log_record::LogRecord;
use cleave_protocol::readable::decode_letters;
use cleave_protocol::{HandlerName, NodeName, SpanId, TraceId};
use cleave_sqlite::{Connection, Migration, SqlError};
use sqlx::sqlite::{SqlitePool, SqliteRow};
use sqlx::{QueryBuilder, Row, Sqlite};

use crate::numbers::{ms_to_ns, saturating_i64};

pub(super) const MIGRATIONS: &[Migration] = &[
    Migration {
        version: 2_026_122_101,
        sql: include_str!("../../../../../migrations/logs/2026122101_create_lines.sql"),
    },
    Migration {
        version: 2_026_122_403,
        sql: include_str!("../../../../../migrations/logs/2026122403_index_traces.sql"),
    },
];

/// Approximate size of a stored line without its message and function, including indexes.
const LINE_OVERHEAD_BYTES: u64 = 160;

type Result<T> = std::result::Result<T, SqlError>;

/// Returns the approximate size of a stored line.
pub(super) fn line_bytes(line: &LogRecord) -> u64 {
    (line.message.len() + line.function.len()) as u64 + LINE_OVERHEAD_BYTES
}

pub(super) fn total_bytes(connection: &Connection) -> Result<u64> {
    connection.value("SELECT bytes FROM sizes WHERE id = 1", ())
}

pub(super) fn set_total_bytes(connection: &Connection, bytes: u64) -> Result<()> {
    connection.execute("UPDATE sizes SET bytes = ? WHERE id = 1", [bytes])
}

pub(super) fn insert(connection: &Connection, lines: &[LogRecord]) -> Result<()> {
    let rows = lines.iter().map(|line| {
        (
            line.unix_ns.cast_signed(),
            Severity::from_level(&line.level) as i64,
            &*line.level,
            line.handler.as_str(),
            line.node.as_str(),
            &*line.function,
            line.trace_id.0.to_be_bytes(),
            line.span_id.0.cast_signed(),
            line.sampled,
            &line.message,
        )
    });
    connection.execute_each(
        "INSERT INTO lines (logged_at, severity, level, handler, node, function, trace_id, span_id, sampled, \
         message) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        rows,
    )
}

/// Deletes the oldest lines, but never the newest one, so that no number is used twice. Returns their size.
pub(super) fn delete_oldest(connection: &Connection, lines: i64) -> Result<u64> {
    let sizes: Vec<u64> = connection.values(
        "DELETE FROM lines WHERE id IN (SELECT id FROM lines ORDER BY id LIMIT ?) \
         AND id < (SELECT max(id) FROM lines) RETURNING octet_length(message) + octet_length(function)",
        [lines],
    )?;
    Ok(sizes.iter().map(|bytes| bytes + LINE_OVERHEAD_BYTES).sum())
}

/// Returns the number of the newest line, or 0 if there is none.
pub(super) async fn newest(pool: &SqlitePool) -> sqlx::Result<u64> {
    let newest: i64 = sqlx::query_scalar("SELECT coalesce(max(id), 0) FROM lines")
        .fetch_one(pool)
        .await?;
    Ok(newest.unsigned_abs())
}

pub(super) async fn search(pool: &SqlitePool, query: &LogQuery, limit: u32) -> sqlx::Result<Vec<LogLine>> {
    let mut sql = QueryBuilder::<Sqlite>::new(
        "SELECT id, logged_at, level, handler, node, function, trace_id, span_id, sampled, message FROM lines \
         WHERE true",
    );
    if let Some(handler) = &query.handler {
        sql.push(" AND handler = ").push_bind(handler.as_str());
    }
    if let Some(trace) = query.trace {
        sql.push(" AND trace_id = ")
            .push_bind(trace.0.to_be_bytes().to_vec());
    }
    if let Some(node) = &query.node {
        sql.push(" AND node = ").push_bind(node.as_str());
    }
    if let Some(level) = query.level {
        sql.push(" AND severity >= ").push_bind(level as i64);
    }
    if let Some(text) = &query.q {
        let mut any = sql.push(" AND (").separated(" OR ");
        for form in forms(text) {
            any.push("message LIKE ")
                .push_bind_unseparated(format!("%{}%", escape_pattern(&form)))
                .push_unseparated(" ESCAPE '\\'");
        }
        sql.push(")");
    }
    if let Some(from) = query.from {
        sql.push(" AND logged_at >= ").push_bind(ms_to_ns(from));
    }
    if let Some(to) = query.to {
        sql.push(" AND logged_at < ").push_bind(ms_to_ns(to));
    }
    if let Some(before) = query.before {
        sql.push(" AND id < ").push_bind(saturating_i64(before));
    }
    match query.after {
        Some(after) => sql
            .push(" AND id > ")
            .push_bind(saturating_i64(after))
            .push(" ORDER BY id"),
        None => sql.push(" ORDER BY id DESC"),
    };
    sql.push(" LIMIT ").push_bind(i64::from(limit));
    let rows = sql.build().persistent(false).fetch_all(pool).await?;
    rows.iter().map(read_line).collect()
}

/// Returns a text with its letters decoded and percent-encoded, because lines are shown decoded.
fn forms(text: &str) -> BTreeSet<String> {
    let decoded = decode_letters(text).into_owned();
    let encode = |letter: char| match letter.to_string() {
        text if text.is_ascii() => text,
        text => cleave_protocol::url::encode(&text),
    };
    [text.to_owned(), decoded.chars().map(encode).collect(), decoded].into()
}

/// Escapes the wildcards of `LIKE`.
fn escape_pattern(text: &str) -> String {
    text.replace('\\', r"\\").replace('%', r"\%").replace('_', r"\_")
}

fn read_line(row: &SqliteRow) -> sqlx::Result<LogLine> {
    let invalid = |error: &dyn std::fmt::Display| sqlx::Error::Decode(error.to_string().into());
    let trace_id: Vec<u8> = row.try_get("trace_id")?;
    let trace_id: [u8; 16] = trace_id
        .try_into()
        .map_err(|_| invalid(&"a trace id that is not 16 bytes long"))?;
    let record = LogRecord {
        unix_ns: row.try_get::<i64, _>("logged_at")?.unsigned_abs(),
        level: row.try_get::<&str, _>("level")?.into(),
        message: row.try_get("message")?,
        handler: HandlerName::parse(row.try_get("handler")?).map_err(|error| invalid(&error))?,
        node: NodeName::parse(row.try_get("node")?).map_err(|error| invalid(&error))?,
        function: row.try_get::<&str, _>("function")?.into(),
        trace_id: TraceId(u128::from_be_bytes(trace_id)),
        span_id: SpanId(row.try_get::<i64, _>("span_id")?.cast_unsigned()),
        sampled: row.try_get("sampled")?,
    };
    Ok(LogLine {
        id: row.try_get::<i64, _>("id")?.unsigned_abs(),
        record,
    })
}
