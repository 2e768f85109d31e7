//! SQL statements that find, list, count and change single messages for the API.

use std::collections::HashMap;

use bytes::Bytes;
use cleave_protocol::api::queues::{LastError, Message, MessageState};
use cleave_protocol::{QueueName, TraceContext};
use serde::{Deserialize, Serialize};
use sqlx::postgres::{PgConnection, PgRow, Postgres};
use sqlx::{QueryBuilder, Row};

use super::{Result, parse, parse_envelope, to_i32, to_ms, to_text, to_u32};
use crate::{
    Edit, FailedAttempt, History, MessageId, PAGE_BODY_BYTES_MAX, QueueStatus, Selection, StoredMessage,
    link_to_span,
};

/// Columns of a message before its failed attempts and its body.
const COLUMNS: &str = "m.id, m.queue, m.state, m.due_ms, m.attempt, m.tries, m.enqueued_ms, m.priority, m.order_key, \
                       m.topic, m.envelope, m.attempt_trace, octet_length(m.body)";

/// A failed attempt as the database stores it.
#[derive(Debug, Serialize, Deserialize)]
struct Failure {
    lease: u32,
    ended_ms: i64,
    code: String,
    message: String,
    trace: Option<String>,
}

/// Returns the stored states of the selected messages.
pub(in crate::postgres) fn stored_states(selection: &Selection) -> &'static [i16] {
    match selection.state {
        None => &[0, 1, 2, 3, 4, 5],
        Some(MessageState::Ready) => match selection.delayed {
            None => &[0, 2, 3],
            Some(false) => &[0],
            Some(true) => &[2, 3],
        },
        Some(MessageState::Leased) => &[1],
        Some(MessageState::Done) => &[4],
        Some(MessageState::Dead) => &[5],
    }
}

/// Adds the conditions of a selection for the messages `m`, except for the state.
fn push_conditions(query: &mut QueryBuilder<Postgres>, selection: &Selection) {
    query.push("m.queue = ").push_bind(selection.queue.as_str());
    if let Some(ids) = selection.ids() {
        query.push(" AND m.id = ANY (").push_bind(ids).push(")");
    }
    if let Some(key) = selection.key() {
        query.push(" AND m.order_key = ").push_bind(to_text(key));
    }
    if let Some(search) = selection.error() {
        let [code, message] = ["code", "message"].map(|field| {
            search.lower_sql(&format!(
                r#"(m.failures[cardinality(m.failures)]::json ->> '{field}') COLLATE "C""#
            ))
        });
        query
            .push(format_args!(" AND (strpos({code}, "))
            .push_bind(to_text(&search.text))
            .push(format_args!(") > 0 OR strpos({message}, "))
            .push_bind(to_text(&search.text))
            .push(") > 0)");
    }
    if let Some(since_ms) = selection.since_ms {
        query.push(" AND m.enqueued_ms >= ").push_bind(since_ms);
    }
    if let Some(until_ms) = selection.until_ms {
        query.push(" AND m.enqueued_ms < ").push_bind(until_ms);
    }
}

/// Returns a statement for the selected messages with ids below `before`, newest first. It reads each state in the
/// order of an index, so its time does not depend on the number of messages.
fn newest(
    selection: &Selection,
    columns: impl std::fmt::Display,
    before: Option<MessageId>,
    limit: u32,
) -> QueryBuilder<Postgres> {
    let mut query = QueryBuilder::new("SELECT ");
    query
        .push(columns)
        .push(" FROM unnest(")
        .push_bind(stored_states(selection))
        .push(") AS s (state) CROSS JOIN LATERAL (SELECT * FROM cleave.messages m WHERE ");
    push_conditions(&mut query, selection);
    query
        .push(" AND m.state = s.state AND -m.id > ")
        .push_bind(before.unwrap_or(MessageId::MAX).saturating_neg())
        .push(" ORDER BY -m.id LIMIT ")
        .push_bind(i64::from(limit))
        .push(") AS m ORDER BY m.id DESC LIMIT ")
        .push_bind(i64::from(limit));
    query
}

/// Returns one page of the selected messages.
pub(in crate::postgres) async fn page(
    connection: &mut PgConnection,
    selection: &Selection,
    before: Option<MessageId>,
    limit: u32,
) -> Result<Vec<StoredMessage>> {
    let columns = format!(
        "{COLUMNS}, m.failures[cardinality(m.failures):], \
         CASE WHEN octet_length(m.body) <= {PAGE_BODY_BYTES_MAX} THEN m.body END"
    );
    let rows = newest(selection, columns, before, limit)
        .build()
        .fetch_all(connection)
        .await?;
    let mut page = rows.iter().map(message_from_row).collect::<Result<Vec<_>>>()?;
    for stored in &mut page {
        stored.attempts.clear();
    }
    Ok(page)
}

/// Returns the approximate sizes that the messages have in a [`page`].
pub(in crate::postgres) async fn page_sizes(
    connection: &mut PgConnection,
    selection: &Selection,
    before: Option<MessageId>,
    limit: u32,
) -> Result<Vec<usize>> {
    let size = format!(
        "octet_length(m.envelope) + coalesce(octet_length(m.failures[cardinality(m.failures)]), 0) \
         + CASE WHEN octet_length(m.body) <= {PAGE_BODY_BYTES_MAX} THEN octet_length(m.body) ELSE 0 END"
    );
    let sizes: Vec<i32> = newest(selection, size, before, limit)
        .build_query_scalar()
        .fetch_all(connection)
        .await?;
    Ok(sizes.into_iter().map(|size| to_u32(size) as usize).collect())
}

/// Returns the ids of the selected messages below `before`, highest first.
pub(in crate::postgres) async fn ids(
    connection: &mut PgConnection,
    selection: &Selection,
    before: Option<MessageId>,
    limit: u32,
) -> Result<Vec<MessageId>> {
    newest(selection, "m.id", before, limit)
        .build_query_scalar()
        .fetch_all(connection)
        .await
}

/// Returns the ids above `after` of messages that are not done, lowest first.
pub(in crate::postgres) async fn ids_after(
    connection: &mut PgConnection,
    queue: &QueueName,
    after: MessageId,
    limit: u32,
) -> Result<Vec<MessageId>> {
    sqlx::query_scalar(
        "SELECT m.id FROM unnest('{0,1,2,3,5}'::smallint[]) AS s (state) CROSS JOIN LATERAL ( \
           SELECT o.id FROM cleave.messages o WHERE o.queue = $1 AND o.state = s.state AND -o.id < $2 \
           ORDER BY -o.id DESC LIMIT $3 \
         ) AS m ORDER BY m.id LIMIT $3",
    )
    .bind(queue.as_str())
    .bind(after.saturating_neg())
    .bind(i64::from(limit))
    .fetch_all(connection)
    .await
}

/// Returns a message with its complete body and all its failed attempts.
pub(in crate::postgres) async fn message(
    connection: &mut PgConnection,
    queue: &QueueName,
    id: MessageId,
) -> Result<Option<StoredMessage>> {
    let mut query = QueryBuilder::<Postgres>::new("SELECT ");
    query
        .push(COLUMNS)
        .push(", m.failures, m.body FROM cleave.messages m WHERE m.id = ")
        .push_bind(id)
        .push(" AND m.queue = ")
        .push_bind(queue.as_str());
    let row = query.build().fetch_optional(connection).await?;
    row.as_ref().map(message_from_row).transpose()
}

/// Returns the number of selected messages.
pub(in crate::postgres) async fn count(connection: &mut PgConnection, selection: &Selection) -> Result<u64> {
    let mut query = QueryBuilder::<Postgres>::new("SELECT count(*) FROM cleave.messages m WHERE ");
    push_conditions(&mut query, selection);
    query
        .push(" AND m.state = ANY (")
        .push_bind(stored_states(selection))
        .push(")");
    let count: i64 = query.build_query_scalar().fetch_one(connection).await?;
    Ok(count.unsigned_abs())
}

/// Changes a message that is neither leased nor done. Returns false if there is no such message.
pub(in crate::postgres) async fn edit(
    connection: &mut PgConnection,
    queue: &QueueName,
    id: MessageId,
    edit: &Edit,
) -> Result<bool> {
    if let Some(history) = &edit.history {
        set_history(connection, queue, id, history).await?;
    }
    // A new body raises the number of the lease, because a late success concerns the old one.
    let result = sqlx::query(
        "UPDATE cleave.messages m SET body = coalesce($3, m.body), priority = coalesce($4, m.priority), \
           tries = coalesce($5, m.tries), lease = m.lease + ($3 IS NOT NULL AND m.lease > 0)::integer, \
           due_ms = CASE WHEN $6 IS NULL OR m.state = 5 THEN m.due_ms ELSE cleave.now_ms() + $6 END, \
           state = CASE WHEN $6 IS NULL OR m.state IN (3, 5) THEN m.state WHEN $6 > 0 THEN 2 ELSE 0 END \
         WHERE m.id = $1 AND m.queue = $2 AND m.state IN (0, 2, 3, 5)",
    )
    .bind(id)
    .bind(queue.as_str())
    .bind(edit.body.as_deref())
    .bind(edit.priority)
    .bind(edit.tries.map(to_i32))
    .bind(edit.delay.map(to_ms))
    .execute(connection)
    .await?;
    Ok(result.rows_affected() > 0)
}

async fn set_history(
    connection: &mut PgConnection,
    queue: &QueueName,
    id: MessageId,
    history: &History,
) -> Result<()> {
    let failures: Vec<String> = history.attempts.iter().map(attempt_to_json).collect();
    let last = history.attempts.last();
    let trace = last.and_then(|attempt| Some(attempt.trace?.to_header()));
    sqlx::query("SELECT cleave.set_history($1, $2, $3, $4, $5, $6, $7)")
        .bind(id)
        .bind(queue.as_str())
        .bind(to_i32(history.attempt))
        .bind(to_i32(history.lease_number()))
        .bind(failures)
        .bind(trace)
        .bind(history.is_dead)
        .execute(connection)
        .await
        .map(drop)
}

/// Returns the numbers of messages of all queues. Reads only an index, but completely.
pub(in crate::postgres) async fn status(
    connection: &mut PgConnection,
) -> Result<HashMap<QueueName, QueueStatus>> {
    let rows = sqlx::query(
        "SELECT g.queue, g.state, g.messages, CASE WHEN g.state = 0 THEN ( \
           SELECT m.due_ms FROM cleave.messages m WHERE m.queue = g.queue AND m.state = 0 ORDER BY -m.id DESC LIMIT 1 \
         ) END, CASE WHEN g.state < 4 THEN ( \
           SELECT m.enqueued_ms FROM cleave.messages m WHERE m.queue = g.queue AND m.state = g.state \
           ORDER BY -m.id DESC LIMIT 1 \
         ) END FROM ( \
           SELECT queue, state, count(*) AS messages FROM cleave.messages GROUP BY queue, state \
         ) AS g",
    )
    .fetch_all(connection)
    .await?;
    let mut queues: HashMap<QueueName, QueueStatus> = HashMap::new();
    for row in &rows {
        let status = queues
            .entry(parse(row.try_get(0)?, QueueName::parse)?)
            .or_default();
        let messages = row.try_get::<i64, _>(2)?.unsigned_abs();
        let sent_ms: Option<i64> = row.try_get(4)?;
        status.oldest_sent_ms = status.oldest_sent_ms.into_iter().chain(sent_ms).min();

        match row.try_get::<i16, _>(1)? {
            0 => {
                status.ready = messages;
                status.oldest_ready_ms = row.try_get(3)?;
            }
            1 => status.leased = messages,
            2 | 3 => status.waiting += messages,
            4 => status.done = messages,
            5 => status.dead = messages,
            _ => {}
        }
    }
    Ok(queues)
}

fn message_from_row(row: &PgRow) -> Result<StoredMessage> {
    let envelope = parse_envelope(row.try_get(10)?)?;
    let function = envelope.function();
    let attempts = row
        .try_get::<Vec<String>, _>(13)?
        .iter()
        .map(|json| attempt_from_json(json))
        .collect::<Result<Vec<_>>>()?;
    let attempt_trace: Option<&str> = row.try_get(11)?;
    let body: Option<Vec<u8>> = row.try_get(14)?;
    Ok(StoredMessage {
        message: Message {
            id: row.try_get(0)?,
            queue: parse(row.try_get(1)?, QueueName::parse)?,
            state: match row.try_get::<i16, _>(2)? {
                1 => MessageState::Leased,
                4 => MessageState::Done,
                5 => MessageState::Dead,
                _ => MessageState::Ready,
            },
            delayed: matches!(row.try_get::<i16, _>(2)?, 2 | 3),
            outcome: None,
            function: function.as_ref().map(ToString::to_string).unwrap_or_default(),
            attempt: to_u32(row.try_get(4)?),
            tries: to_u32(row.try_get(5)?),
            enqueued_unix_ms: row.try_get(6)?,
            due_unix_ms: row.try_get(3)?,
            body_bytes: u64::from(to_u32(row.try_get(12)?)),
            arguments: None,
            last_error: attempts.last().map(|attempt| attempt.error.clone()),
            trace: envelope.trace().and_then(link_to_span),
            attempt_trace: attempt_trace
                .and_then(TraceContext::from_header)
                .and_then(link_to_span),
            priority: row.try_get(7)?,
            order_key: row.try_get(8)?,
        },
        caller: envelope.caller.clone(),
        handler: envelope.handler.clone(),
        function,
        type_hash: envelope.type_hash(),
        backoff: envelope.backoff(),
        timeout: envelope.timeout(),
        trace: envelope.trace(),
        headers: envelope.into_headers(row.try_get(9)?),
        body: body.map(Bytes::from),
        attempts,
    })
}

fn attempt_from_json(json: &str) -> Result<FailedAttempt> {
    let failure: Failure = serde_json::from_str(json).map_err(|error| sqlx::Error::Decode(error.into()))?;
    Ok(FailedAttempt {
        lease_number: failure.lease,
        ended_ms: failure.ended_ms,
        error: LastError {
            code: failure.code,
            message: failure.message,
        },
        trace: failure.trace.as_deref().and_then(TraceContext::from_header),
    })
}

fn attempt_to_json(attempt: &FailedAttempt) -> String {
    let failure = Failure {
        lease: attempt.lease_number,
        ended_ms: attempt.ended_ms,
        code: to_text(&attempt.error.code),
        message: to_text(&attempt.error.message),
        trace: attempt.trace.map(|trace| trace.to_header()),
    };
    serde_json::to_string(&failure).expect("numbers and texts always serialize")
}
