//! Migration of the first store format, which had one row per span, to blocks.
//!
//! The migration runs when the file is opened, in transactions of some thousand spans. If it is interrupted, the next
//! start continues it. A row that cannot be read is skipped and logged.

use cleave_call::telemetry::fields;
use cleave_protocol::span::{Attribute, Link, Stages, Value};
use cleave_protocol::{ErrorCode, Span, SpanKind, SpanStatus, TraceId, Transport};
use cleave_spans::stages;
use cleave_sqlite::{Connection, Row, SqlError};

use super::active::ActiveTrace;
use super::insert;
use super::pending_blocks::PendingBlocks;
use super::row::{corrupt_value, handler, node, span_id, trace_id};
use super::strings::StringTable;
use crate::store::block::BLOCK_SPANS_MAX;

/// Number of spans that are packed in one transaction.
const SLICE_SPANS: usize = 20_000;

/// Selects the spans of a trace, with the columns in the order in which they are read.
const SELECT_SPANS: &str = "SELECT trace, span_id, parent_id, kind, handler, node, name, start_at, \
    duration_ns, status, message, peer, transport, cold, edge, placement, link_trace, link_span, lift_ns, \
    send_ns, travel_ns, lower_ns, total_ns, decode_ns, wait_ns, run_ns, outgoing_ns, encode_ns, attributes, logs \
    FROM spans WHERE trace = ? ORDER BY rowid";

/// Index of the first of the ten stage columns.
const STAGES_AT: usize = 18;
const STATUS_OK: i64 = 0;
const STATUS_ERR: i64 = -1;

/// Packs all spans of the old table and drops it. Does nothing if the table does not exist.
pub(super) fn migrate(connection: &Connection, strings: &StringTable) -> Result<(), SqlError> {
    let has_rows: bool = connection.value(
        "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = 'spans')",
        (),
    )?;
    if !has_rows {
        return Ok(());
    }
    let mut packed = 0;
    while let spans @ 1.. = connection.transaction(|connection| migrate_slice(connection, strings))? {
        packed += spans;
    }
    connection.execute_batch("DROP TABLE spans")?;
    if packed > 0 {
        tracing::info!(
            spans.packed = packed,
            "spans of an older store format were migrated"
        );
    }
    Ok(())
}

/// Packs the spans of some of the oldest traces. Returns the number of spans.
fn migrate_slice(connection: &Connection, strings: &StringTable) -> Result<usize, SqlError> {
    let oldest =
        "SELECT t.id, t.trace_id FROM spans s JOIN traces t ON t.id = s.trace ORDER BY s.trace LIMIT 1";
    let mut read_count = 0;
    while read_count < SLICE_SPANS {
        let next: Option<(i64, Vec<u8>)> = connection.rows(oldest, ())?.pop();
        let Some((trace, bytes)) = next else { break };
        read_count += migrate_trace(connection, strings, trace, trace_id(&bytes)?)?.max(1);
    }
    Ok(read_count)
}

fn migrate_trace(
    connection: &Connection,
    strings: &StringTable,
    trace: i64,
    trace_id: TraceId,
) -> Result<usize, SqlError> {
    let rows = connection.query(SELECT_SPANS, [trace], |row| Ok(span(row, trace_id, strings)))?;
    let read_count = rows.len();
    let mut spans = Vec::with_capacity(read_count);
    for row in rows {
        match row {
            Ok(span) => spans.push(span),
            Err(error) => tracing::warn!(%trace_id, %error, "corrupt span skipped"),
        }
    }
    let numbers = strings.intern(&mut spans, |texts| insert::strings(connection, texts))?;
    let rows: Vec<_> = spans.iter().zip(numbers).collect();
    let mut open = ActiveTrace::new(trace);
    let mut pending = PendingBlocks::default();
    for rows in rows.chunks(BLOCK_SPANS_MAX) {
        pending.add(&mut open, rows);
    }
    insert::blocks(connection, &pending.blocks)?;
    insert::links(connection, &pending.links)?;
    connection.execute(
        "UPDATE traces SET missing = ? WHERE id = ?",
        (open.missing(), trace),
    )?;
    connection.execute("DELETE FROM spans WHERE trace = ?", [trace])?;
    Ok(read_count)
}

/// Reads a span. The attributes that have their own columns come first.
fn span(row: &Row<'_>, trace_id: TraceId, strings: &StringTable) -> Result<Span, SqlError> {
    let kind: i64 = row.get(3)?;
    let transport: Option<i64> = row.get(12)?;
    let peer: Option<i64> = row.get(11)?;
    Ok(Span {
        trace_id,
        span_id: span_id(row.get(1)?),
        parent_id: row.get::<_, Option<i64>>(2)?.map(span_id),
        kind: span_kind(kind)?,
        handler: handler(row.get(4)?, strings)?,
        node: node(row.get(5)?, strings)?,
        name: row.get(6)?,
        start_unix_ns: row.get::<_, i64>(7)?.unsigned_abs(),
        duration_ns: row.get::<_, i64>(8)?.unsigned_abs(),
        status: status(row)?,
        peer: peer.map(|string_id| handler(string_id, strings)).transpose()?,
        transport: transport.map(span_transport).transpose()?,
        cold: row.get(13)?,
        stages: stages(row)?,
        link: link(row)?,
        attributes: attributes(row, strings)?,
        logs: match row.get::<_, Option<Vec<u8>>>(29)? {
            Some(bytes) => postcard::from_bytes(&bytes).map_err(|_| corrupt_value("the logs of a span"))?,
            None => Vec::new(),
        },
    })
}

fn span_kind(number: i64) -> sqlx::Result<SpanKind> {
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

fn span_transport(number: i64) -> sqlx::Result<Transport> {
    Transport::from_number(number).ok_or_else(|| corrupt_value("the transport of a span"))
}

fn status(row: &Row<'_>) -> Result<SpanStatus, SqlError> {
    Ok(match row.get::<_, i64>(9)? {
        STATUS_OK => SpanStatus::Ok,
        STATUS_ERR => SpanStatus::Err,
        code => SpanStatus::Failed {
            code: ErrorCode::from_number(u16::try_from(code).unwrap_or(u16::MAX)),
            message: row.get::<_, Option<String>>(10)?.unwrap_or_default(),
        },
    })
}

fn stages(row: &Row<'_>) -> Result<Option<Stages>, SqlError> {
    let caller = durations(row, STAGES_AT)?;
    let callee = durations(row, STAGES_AT + stages::CALLER_KEYS.len())?;
    Ok(callee.map(|callee| stages::from_lists(caller, callee)))
}

/// Reads adjacent columns. Returns `None` if the first one has no value.
fn durations<const N: usize>(row: &Row<'_>, first: usize) -> Result<Option<[u64; N]>, SqlError> {
    let mut numbers = [None; N];
    for (number, at) in numbers.iter_mut().zip(first..) {
        *number = row.get::<_, Option<i64>>(at)?.map(i64::unsigned_abs);
    }
    Ok(numbers[0].map(|_| numbers.map(Option::unwrap_or_default)))
}

fn link(row: &Row<'_>) -> Result<Option<Link>, SqlError> {
    let Some(bytes) = row.get::<_, Option<Vec<u8>>>(16)? else {
        return Ok(None);
    };
    let linked: Option<i64> = row.get(17)?;
    Ok(Some(Link {
        trace_id: trace_id(&bytes)?,
        span_id: span_id(linked.unwrap_or_default()),
    }))
}

fn attributes(row: &Row<'_>, strings: &StringTable) -> Result<Vec<Attribute>, SqlError> {
    let mut attributes = Vec::new();
    for (column, key) in [(14, fields::EDGE), (15, fields::PLACEMENT)] {
        if let Some(string_id) = row.get::<_, Option<i64>>(column)? {
            attributes.push((key.into(), Value::Text(strings.text(string_id)?)));
        }
    }
    if let Some(bytes) = row.get::<_, Option<Vec<u8>>>(28)? {
        let others: Vec<Attribute> =
            postcard::from_bytes(&bytes).map_err(|_| corrupt_value("the attributes of a span"))?;
        attributes.extend(others);
    }
    Ok(attributes)
}
