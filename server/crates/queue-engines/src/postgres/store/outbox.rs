//! SQL statements about the outbox: messages of successful attempts that wait to be sent to other engines.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::QueueName;
use sqlx::Row;
use sqlx::postgres::{PgConnection, PgRow};

use super::{Result, column, parse, parse_envelope, to_i32, to_ms, to_u32};
use crate::postgres::home::Outgoing;
use crate::{Envelope, NewMessage};

/// Stores messages in their order.
pub(in crate::postgres) async fn insert(connection: &mut PgConnection, messages: &[&Outgoing]) -> Result<()> {
    let sent = Vec::from_iter(messages.iter().map(|outgoing| &outgoing.message));
    sqlx::query(
        "INSERT INTO cleave.outbox \
           (is_topic, destination, tries, due_ms, priority, dedupe_key, order_key, envelope, body) \
         SELECT i.is_topic, i.destination, i.tries, cleave.now_ms() + i.delay_ms, i.priority, i.dedupe_key, \
           i.order_key, i.envelope, i.body \
         FROM unnest($1::boolean[], $2::text[], $3::integer[], $4::bigint[], $5::integer[], $6::text[], $7::text[], \
           $8::text[], $9::bytea[]) WITH ORDINALITY \
         AS i (is_topic, destination, tries, delay_ms, priority, dedupe_key, order_key, envelope, body, place) \
         ORDER BY i.place",
    )
    .bind(column(messages, |outgoing| outgoing.is_topic))
    .bind(column(&sent, |message| message.queue.as_str()))
    .bind(column(&sent, |message| to_i32(message.tries)))
    .bind(column(&sent, |message| to_ms(message.delay)))
    .bind(column(&sent, |message| message.priority))
    .bind(column(&sent, |message| message.dedupe_key.as_deref()))
    .bind(column(&sent, |message| message.order_key.as_deref()))
    .bind(column(&sent, |message| Envelope::from_message(message).to_json()))
    .bind(column(&sent, |message| &message.body[..]))
    .execute(connection)
    .await
    .map(drop)
}

/// Returns the destinations of all waiting messages. Each takes one step in the index, however many messages it has.
/// True means a topic.
pub(in crate::postgres) async fn destinations(
    connection: &mut PgConnection,
) -> Result<Vec<(bool, QueueName)>> {
    let rows = sqlx::query(
        "WITH RECURSIVE found AS ( \
           (SELECT o.is_topic, o.destination FROM cleave.outbox o WHERE NOT o.is_refused \
             ORDER BY o.is_topic, o.destination LIMIT 1) \
           UNION ALL \
           SELECT n.is_topic, n.destination FROM found f CROSS JOIN LATERAL ( \
             SELECT o.is_topic, o.destination FROM cleave.outbox o \
             WHERE NOT o.is_refused AND (o.is_topic, o.destination) > (f.is_topic, f.destination) \
             ORDER BY o.is_topic, o.destination LIMIT 1) AS n) \
         SELECT is_topic, destination FROM found",
    )
    .fetch_all(connection)
    .await?;
    let read = |row: &PgRow| Ok((row.try_get(0)?, parse(row.try_get(1)?, QueueName::parse)?));
    rows.iter().map(read).collect()
}

/// Returns the oldest waiting messages of a destination with their ids.
pub(in crate::postgres) async fn messages(
    connection: &mut PgConnection,
    is_topic: bool,
    destination: &QueueName,
    limit: u32,
) -> Result<Vec<(i64, NewMessage)>> {
    let rows = sqlx::query(
        "SELECT id, envelope, body, tries, greatest(due_ms - cleave.now_ms(), 0), priority, dedupe_key, order_key \
         FROM cleave.outbox WHERE NOT is_refused AND is_topic = $1 AND destination = $2 ORDER BY id LIMIT $3",
    )
    .bind(is_topic)
    .bind(destination.as_str())
    .bind(i64::from(limit))
    .fetch_all(connection)
    .await?;
    let read = |row: &PgRow| Ok((row.try_get(0)?, message_from_row(row, destination)?));
    rows.iter().map(read).collect()
}

fn message_from_row(row: &PgRow, queue: &QueueName) -> Result<NewMessage> {
    let envelope = parse_envelope(row.try_get(1)?)?;
    let delay_ms: i64 = row.try_get(4)?;
    let body = Bytes::from(row.try_get::<Vec<u8>, _>(2)?);
    Ok(NewMessage {
        tries: to_u32(row.try_get(3)?),
        delay: Duration::from_millis(delay_ms.unsigned_abs()),
        priority: row.try_get(5)?,
        dedupe_key: row.try_get(6)?,
        order_key: row.try_get(7)?,
        ..envelope.into_message(queue.clone(), body)
    })
}

/// Deletes messages that were sent, and makes refused ones wait for the next home node. Returns the number of deleted
/// ones.
pub(in crate::postgres) async fn remove(
    connection: &mut PgConnection,
    sent: &[i64],
    refused: &[i64],
) -> Result<u64> {
    if !refused.is_empty() {
        sqlx::query("UPDATE cleave.outbox SET is_refused = true WHERE id = ANY ($1)")
            .bind(refused)
            .execute(&mut *connection)
            .await?;
    }
    let deleted = sqlx::query("DELETE FROM cleave.outbox WHERE id = ANY ($1)")
        .bind(sent)
        .execute(connection)
        .await?;
    Ok(deleted.rows_affected())
}

/// Makes refused messages wait like all others. Returns the number of all messages.
pub(in crate::postgres) async fn retry_refused(connection: &mut PgConnection) -> Result<u64> {
    sqlx::query("UPDATE cleave.outbox SET is_refused = false WHERE is_refused")
        .execute(&mut *connection)
        .await?;
    length(connection).await
}

/// Returns the number of stored messages. Reads the whole table.
pub(in crate::postgres) async fn length(connection: &mut PgConnection) -> Result<u64> {
    let length: i64 = sqlx::query_scalar("SELECT count(*) FROM cleave.outbox")
        .fetch_one(connection)
        .await?;
    Ok(length.unsigned_abs())
}
