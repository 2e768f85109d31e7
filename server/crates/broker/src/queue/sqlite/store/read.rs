//! SQL statements that read messages for people. They use the read-only pool, so the writer never waits for them.

use bytes::Bytes;
use cleave_protocol::api::queues::{LastError, Message, MessageState};
use cleave_queue_engines::{FailedAttempt, MessageId, StoredMessage, link_to_span};
use sqlx::sqlite::{SqliteExecutor, SqlitePool, SqliteRow};
use sqlx::{FromRow, Row};

use super::select::DELAYED;
use super::{MessageType, Order, Result, Scope, State, find, json, parse_headers, parse_queue, parse_trace};

/// Returns the newest messages of a scope, like [`messages`].
pub(crate) async fn page(
    pool: &SqlitePool,
    scope: &Scope<'_>,
    limit: u32,
    body_bytes_max: i64,
) -> Result<Vec<StoredMessage>> {
    // Without one snapshot for both statements, a list of ready messages could show a leased one.
    let mut snapshot = pool.begin().await?;
    let ids = find(&mut *snapshot, scope, Order::NewestFirst, limit).await?;
    let page = messages(&mut *snapshot, &ids, body_bytes_max).await?;
    snapshot.commit().await?;
    Ok(page)
}

/// Returns messages, newest first, without their failed attempts. Bodies above `body_bytes_max` are omitted.
pub(crate) async fn messages(
    reader: impl SqliteExecutor<'_>,
    ids: &[MessageId],
    body_bytes_max: i64,
) -> Result<Vec<StoredMessage>> {
    let rows = sqlx::query(
        "SELECT t.caller, t.handler, t.interface, t.function, t.type_hash, t.backoff_ms, t.growth, t.timeout_ms, \
         m.id, q.name, m.state, m.due_at, m.attempt, m.tries, m.enqueued_at, m.priority, m.order_key, m.attempt_trace, \
         c.trace, c.headers, length(c.body), CASE WHEN length(c.body) <= ?2 THEN c.body END, a.code, a.message \
         FROM json_each(?1) j CROSS JOIN messages m ON m.id = j.value \
         CROSS JOIN queues q ON q.id = m.queue CROSS JOIN message_types t ON t.id = m.type \
         CROSS JOIN contents c ON c.id = m.id \
         LEFT JOIN attempts a ON a.message_id = m.id \
           AND a.lease = (SELECT max(lease) FROM attempts WHERE message_id = m.id)",
    )
    .bind(json(ids))
    .bind(body_bytes_max)
    .fetch_all(reader)
    .await?;
    let mut messages = rows.iter().map(message_from_row).collect::<Result<Vec<_>>>()?;
    // Sorting in the statement would copy the bodies.
    messages.sort_by_key(|stored| std::cmp::Reverse(stored.message.id));
    Ok(messages)
}

/// Returns the space in the file that deleted rows have left.
pub(crate) async fn unused_bytes(pool: &SqlitePool) -> Result<u64> {
    let query =
        sqlx::query_scalar("SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size");
    Ok(query.fetch_one(pool).await?)
}

fn message_from_row(row: &SqliteRow) -> Result<StoredMessage> {
    let message_type = MessageType::from_columns(FromRow::from_row(row)?)?;
    let trace = parse_trace(row.try_get(18)?);
    let body: Option<Vec<u8>> = row.try_get(21)?;
    let state = State::from_number(row.try_get(10)?)?;
    let error = row.try_get::<Option<String>, _>(22)?;
    let last_error = match error {
        Some(code) => Some(LastError {
            code,
            message: row.try_get(23)?,
        }),
        None => None,
    };
    Ok(StoredMessage {
        message: Message {
            id: row.try_get(8)?,
            queue: parse_queue(row.try_get(9)?)?,
            state: to_api_state(state),
            delayed: DELAYED.contains(&state),
            outcome: None,
            function: message_type
                .function
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
            attempt: row.try_get(12)?,
            tries: row.try_get(13)?,
            enqueued_unix_ms: row.try_get(14)?,
            due_unix_ms: row.try_get(11)?,
            body_bytes: row.try_get::<i64, _>(20)?.unsigned_abs(),
            arguments: None,
            last_error,
            trace: trace.and_then(link_to_span),
            attempt_trace: parse_trace(row.try_get(17)?).and_then(link_to_span),
            priority: row.try_get(15)?,
            order_key: row.try_get(16)?,
        },
        type_hash: message_type.type_hash,
        backoff: message_type.backoff(),
        timeout: message_type.timeout(),
        trace,
        caller: message_type.caller,
        handler: message_type.handler,
        function: message_type.function,
        headers: parse_headers(row.try_get(19)?)?,
        body: body.map(Bytes::from),
        attempts: Vec::new(),
    })
}

/// Delayed and blocked messages are ready ones with a later due time.
fn to_api_state(state: State) -> MessageState {
    match state {
        State::Ready | State::Delayed | State::Retrying | State::Blocked => MessageState::Ready,
        State::Leased => MessageState::Leased,
        State::Done => MessageState::Done,
        State::Dead => MessageState::Dead,
    }
}

/// Returns the stored failed attempts of a message, oldest first.
pub(crate) async fn attempts(pool: &SqlitePool, id: MessageId) -> Result<Vec<FailedAttempt>> {
    let rows = sqlx::query(
        "SELECT lease, ended_at, code, message, trace FROM attempts WHERE message_id = ? ORDER BY lease",
    )
    .bind(id)
    .fetch_all(pool)
    .await?;
    rows.iter()
        .map(|row| {
            Ok(FailedAttempt {
                lease_number: row.try_get(0)?,
                ended_ms: row.try_get(1)?,
                error: LastError {
                    code: row.try_get(2)?,
                    message: row.try_get(3)?,
                },
                trace: parse_trace(row.try_get(4)?),
            })
        })
        .collect()
}
