//! Migration of the first store format, which had one row per span, to blocks.
//!
//! The migration runs when the file is opened, in transactions of some thousand spans. If it is interrupted, the next
//! start continues it. A row that cannot be read is skipped and logged.

use cleave_core::telemetry::fields;
use protocol::span::{Attribute, CallerStages, Link, Stages, Value};
use protocol::{CalleeStages, ErrorCode, Span, SpanKind, SpanStatus, TraceId, Transport};
use sqlx::sqlite::{SqliteConnection, SqliteRow};
use sqlx::{AssertSqlSafe, Connection, Row};

use super::active::ActiveTrace;
use super::pending_blocks::PendingBlocks;
use super::row::{corrupt_value, handler, node, saturating_i64, span_id, trace_bytes, trace_id};
use super::strings::StringTable;
use crate::store::block::BLOCK_SPANS_MAX;

/// Number of spans that are packed in one transaction.
const SLICE_SPANS: usize = 20_000;

/// Columns of a span, in the order in which they are read.
const SPAN_COLUMNS: [&str; 30] = [
    "trace",
    "span_id",
    "parent_id",
    "kind",
    "handler",
    "node",
    "name",
    "start_at",
    "duration_ns",
    "status",
    "message",
    "peer",
    "transport",
    "cold",
    "edge",
    "placement",
    "link_trace",
    "link_span",
    "lift_ns",
    "send_ns",
    "travel_ns",
    "lower_ns",
    "total_ns",
    "decode_ns",
    "wait_ns",
    "run_ns",
    "outgoing_ns",
    "encode_ns",
    "attributes",
    "logs",
];

/// Index of the first of the ten stage columns.
const STAGES_AT: usize = 18;
const STATUS_OK: i64 = 0;
const STATUS_ERR: i64 = -1;

/// Packs all spans of the old table and drops it. Does nothing if the table does not exist.
pub(super) async fn migrate(
    connection: &mut SqliteConnection,
    strings: &StringTable,
) -> Result<(), sqlx::Error> {
    let has_rows: bool = sqlx::query_scalar(
        "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = 'spans')",
    )
    .fetch_one(&mut *connection)
    .await?;
    if !has_rows {
        return Ok(());
    }
    let mut packed = 0;
    loop {
        let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await?;
        let spans = migrate_slice(&mut transaction, strings).await?;
        if spans == 0 {
            sqlx::query("DROP TABLE spans").execute(&mut *transaction).await?;
        }
        transaction.commit().await?;
        packed += spans;
        if spans == 0 {
            break;
        }
    }
    if packed > 0 {
        tracing::info!(
            spans.packed = packed,
            "spans of an older store format were migrated"
        );
    }
    Ok(())
}

/// Packs the spans of some of the oldest traces. Returns the number of spans.
async fn migrate_slice(
    connection: &mut SqliteConnection,
    strings: &StringTable,
) -> Result<usize, sqlx::Error> {
    let mut read_count = 0;
    while read_count < SLICE_SPANS {
        let next: Option<(i64, Vec<u8>)> = sqlx::query_as(
            "SELECT t.id, t.trace_id FROM spans s JOIN traces t ON t.id = s.trace ORDER BY s.trace LIMIT 1",
        )
        .fetch_optional(&mut *connection)
        .await?;
        let Some((trace, bytes)) = next else { break };
        read_count += migrate_trace(connection, strings, trace, trace_id(&bytes)?)
            .await?
            .max(1);
    }
    Ok(read_count)
}

async fn migrate_trace(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    trace: i64,
    trace_id: TraceId,
) -> Result<usize, sqlx::Error> {
    let columns = SPAN_COLUMNS.join(", ");
    let statement = format!("SELECT {columns} FROM spans WHERE trace = ? ORDER BY rowid");
    let rows = sqlx::query(AssertSqlSafe(statement))
        .bind(trace)
        .fetch_all(&mut *connection)
        .await?;
    let read_count = rows.len();
    let mut spans = Vec::with_capacity(read_count);
    for row in rows {
        match span(&row, trace_id, strings) {
            Ok(span) => spans.push(span),
            Err(error) => tracing::warn!(%trace_id, %error, "corrupt span skipped"),
        }
    }
    let numbers = strings.intern(connection, &mut spans).await?;
    let rows: Vec<_> = spans.iter().zip(numbers).collect();
    let mut open = ActiveTrace::new(trace);
    let mut pending = PendingBlocks::default();
    for rows in rows.chunks(BLOCK_SPANS_MAX) {
        pending.add(&mut open, rows);
    }
    insert(connection, pending).await?;
    sqlx::query("UPDATE traces SET missing = ? WHERE id = ?")
        .bind(open.missing())
        .bind(trace)
        .execute(&mut *connection)
        .await?;
    sqlx::query("DELETE FROM spans WHERE trace = ?")
        .bind(trace)
        .execute(connection)
        .await?;
    Ok(read_count)
}

async fn insert(connection: &mut SqliteConnection, pending: PendingBlocks) -> Result<(), sqlx::Error> {
    for block in pending.blocks {
        sqlx::query("INSERT INTO blocks (id, spans, head, rest) VALUES (?, ?, ?, ?)")
            .bind(block.id)
            .bind(saturating_i64(block.spans as u64))
            .bind(block.head)
            .bind(block.details)
            .execute(&mut *connection)
            .await?;
    }
    for link in pending.links {
        let statement = "INSERT OR IGNORE INTO links (link_trace, link_span, trace, span, start_at) \
                         VALUES (?, ?, ?, ?, ?)";
        sqlx::query(statement)
            .bind(trace_bytes(link.link_trace))
            .bind(link.link_span.cast_signed())
            .bind(link.trace)
            .bind(link.span.cast_signed())
            .bind(saturating_i64(link.start_unix_ns))
            .execute(&mut *connection)
            .await?;
    }
    Ok(())
}

/// Reads a span. The attributes that have their own columns come first.
fn span(row: &SqliteRow, trace_id: TraceId, strings: &StringTable) -> Result<Span, sqlx::Error> {
    let kind: i64 = row.try_get(3)?;
    let transport: Option<i64> = row.try_get(12)?;
    let peer: Option<i64> = row.try_get(11)?;
    let name: &str = row.try_get(6)?;
    Ok(Span {
        trace_id,
        span_id: span_id(row.try_get(1)?),
        parent_id: row.try_get::<Option<i64>, _>(2)?.map(span_id),
        kind: span_kind(kind)?,
        handler: handler(row.try_get(4)?, strings)?,
        node: node(row.try_get(5)?, strings)?,
        name: name.into(),
        start_unix_ns: row.try_get::<i64, _>(7)?.unsigned_abs(),
        duration_ns: row.try_get::<i64, _>(8)?.unsigned_abs(),
        status: status(row)?,
        peer: peer.map(|string_id| handler(string_id, strings)).transpose()?,
        transport: transport.map(span_transport).transpose()?,
        cold: row.try_get(13)?,
        stages: stages(row)?,
        link: link(row)?,
        attributes: attributes(row, strings)?,
        logs: match row.try_get::<Option<&[u8]>, _>(29)? {
            Some(bytes) => postcard::from_bytes(bytes).map_err(|_| corrupt_value("the logs of a span"))?,
            None => Vec::new(),
        },
    })
}

fn span_kind(number: i64) -> Result<SpanKind, sqlx::Error> {
    [
        SpanKind::Internal,
        SpanKind::Server,
        SpanKind::Client,
        SpanKind::Producer,
        SpanKind::Consumer,
    ]
    .into_iter()
    .find(|kind| *kind as i64 == number)
    .ok_or_else(|| corrupt_value("the kind of a span"))
}

fn span_transport(number: i64) -> Result<Transport, sqlx::Error> {
    Transport::from_number(number).ok_or_else(|| corrupt_value("the transport of a span"))
}

fn status(row: &SqliteRow) -> Result<SpanStatus, sqlx::Error> {
    Ok(match row.try_get::<i64, _>(9)? {
        STATUS_OK => SpanStatus::Ok,
        STATUS_ERR => SpanStatus::Err,
        code => SpanStatus::Failed {
            code: ErrorCode::from_number(u16::try_from(code).unwrap_or(u16::MAX)),
            message: row.try_get::<Option<String>, _>(10)?.unwrap_or_default(),
        },
    })
}

fn stages(row: &SqliteRow) -> Result<Option<Stages>, sqlx::Error> {
    let mut numbers = [None; 10];
    for (at, number) in numbers.iter_mut().enumerate() {
        *number = row
            .try_get::<Option<i64>, _>(STAGES_AT + at)?
            .map(i64::unsigned_abs);
    }
    let [
        lift,
        send,
        travel,
        lower,
        total,
        decode,
        wait,
        run,
        outgoing,
        encode,
    ] = numbers;
    let Some(total) = total else { return Ok(None) };
    let callee = CalleeStages {
        total,
        decode: decode.unwrap_or_default(),
        wait: wait.unwrap_or_default(),
        run: run.unwrap_or_default(),
        outgoing: outgoing.unwrap_or_default(),
        encode: encode.unwrap_or_default(),
    };
    Ok(Some(match lift {
        None => Stages::Callee(callee),
        Some(lift) => Stages::Caller(CallerStages {
            lift,
            send: send.unwrap_or_default(),
            travel: travel.unwrap_or_default(),
            lower: lower.unwrap_or_default(),
            callee,
        }),
    }))
}

fn link(row: &SqliteRow) -> Result<Option<Link>, sqlx::Error> {
    let Some(bytes) = row.try_get::<Option<&[u8]>, _>(16)? else {
        return Ok(None);
    };
    let linked: Option<i64> = row.try_get(17)?;
    Ok(Some(Link {
        trace_id: trace_id(bytes)?,
        span_id: span_id(linked.unwrap_or_default()),
    }))
}

fn attributes(row: &SqliteRow, strings: &StringTable) -> Result<Vec<Attribute>, sqlx::Error> {
    let mut attributes = Vec::new();
    for (column, key) in [(14, fields::EDGE), (15, fields::PLACEMENT)] {
        if let Some(string_id) = row.try_get::<Option<i64>, _>(column)? {
            attributes.push((key.into(), Value::Text(strings.text(string_id)?)));
        }
    }
    if let Some(bytes) = row.try_get::<Option<&[u8]>, _>(28)? {
        let others: Vec<Attribute> =
            postcard::from_bytes(bytes).map_err(|_| corrupt_value("the attributes of a span"))?;
        attributes.extend(others);
    }
    Ok(attributes)
}
