//! SQL statements about the outbox: messages of attempts that wait to be sent to other engines.

use std::time::Duration;

use bytes::Bytes;
use messaging::{Envelope, NewMessage};
use protocol::QueueName;
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqlitePool, SqliteRow};

use super::{Result, json, parse_name};
use crate::queue::schedule::Destination;

/// Stores a message and the time from which it can be processed.
pub(crate) async fn insert_outgoing(
    connection: &mut SqliteConnection,
    (is_topic, message): (bool, &NewMessage),
    due_ms: i64,
) -> Result<()> {
    sqlx::query(
        "INSERT INTO outbox (is_topic, destination, tries, due_at, priority, dedupe_key, order_key, envelope, body) \
         VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
    )
    .bind(is_topic)
    .bind(message.queue.as_str())
    .bind(message.tries)
    .bind(due_ms)
    .bind(message.priority)
    .bind(message.dedupe_key.as_deref())
    .bind(message.order_key.as_deref())
    .bind(Envelope::from_message(message).to_json())
    .bind(&*message.body)
    .execute(connection)
    .await
    .map(drop)
}

/// Returns the number of stored messages. Reads the whole table.
pub(crate) async fn outbox_length(connection: &mut SqliteConnection) -> Result<u64> {
    let length: i64 = sqlx::query_scalar("SELECT count(*) FROM outbox")
        .fetch_one(connection)
        .await?;
    Ok(length.unsigned_abs())
}

/// Returns the destinations of all waiting messages. Each takes one step in the index, however many messages it has.
pub(crate) async fn outbox_destinations(pool: &SqlitePool) -> Result<Vec<Destination>> {
    let rows = sqlx::query(
        "WITH RECURSIVE found (is_topic, destination) AS ( \
           SELECT * FROM (SELECT is_topic, destination FROM outbox WHERE is_refused = 0 \
             ORDER BY is_topic, destination LIMIT 1) \
           UNION ALL \
           SELECT o.is_topic, o.destination FROM found f JOIN outbox o ON o.id = ( \
             SELECT id FROM outbox WHERE is_refused = 0 AND (is_topic, destination) > (f.is_topic, f.destination) \
             ORDER BY is_topic, destination LIMIT 1)) \
         SELECT is_topic, destination FROM found",
    )
    .fetch_all(pool)
    .await?;
    rows.iter()
        .map(|row| {
            let name = parse_name(row, 1, QueueName::parse)?;
            let is_topic: bool = row.try_get(0)?;
            Ok(if is_topic { Destination::Topic(name) } else { Destination::Queue(name) })
        })
        .collect()
}

/// Returns the oldest waiting messages of a destination with their ids.
pub(crate) async fn outgoing(
    pool: &SqlitePool,
    destination: &Destination,
    now_ms: i64,
    limit: u32,
) -> Result<Vec<(i64, NewMessage)>> {
    let rows = sqlx::query(
        "SELECT id, envelope, body, tries, due_at, priority, dedupe_key, order_key FROM outbox \
         WHERE is_refused = 0 AND is_topic = ? AND destination = ? ORDER BY id LIMIT ?",
    )
    .bind(matches!(destination, Destination::Topic(_)))
    .bind(destination.name().as_str())
    .bind(limit)
    .fetch_all(pool)
    .await?;
    rows.iter()
        .map(|row| Ok((row.try_get(0)?, to_message(row, destination.name(), now_ms)?)))
        .collect()
}

fn to_message(row: &SqliteRow, queue: &QueueName, now_ms: i64) -> Result<NewMessage> {
    let envelope = Envelope::from_json(row.try_get::<&str, _>(1)?.as_bytes())
        .map_err(|error| sqlx::Error::Decode(error.into()))?;
    let due_ms: i64 = row.try_get(4)?;
    let body = Bytes::from(row.try_get::<Vec<u8>, _>(2)?);
    Ok(NewMessage {
        tries: row.try_get(3)?,
        delay: Duration::from_millis((due_ms - now_ms).max(0).unsigned_abs()),
        priority: row.try_get(5)?,
        dedupe_key: row.try_get(6)?,
        order_key: row.try_get(7)?,
        ..envelope.into_message(queue.clone(), body)
    })
}

/// Makes messages wait until the next start.
pub(crate) async fn refuse_outgoing(connection: &mut SqliteConnection, ids: &[i64]) -> Result<()> {
    sqlx::query("UPDATE outbox SET is_refused = 1 WHERE id IN (SELECT value FROM json_each(?))")
        .bind(json(ids))
        .execute(connection)
        .await
        .map(drop)
}

/// Makes refused messages wait like all others.
pub(crate) async fn retry_refused(connection: &mut SqliteConnection) -> Result<()> {
    sqlx::query("UPDATE outbox SET is_refused = 0 WHERE is_refused = 1")
        .execute(connection)
        .await
        .map(drop)
}

/// Deletes messages that were sent. Returns their number.
pub(crate) async fn delete_outgoing(connection: &mut SqliteConnection, ids: &[i64]) -> Result<u64> {
    let result = sqlx::query("DELETE FROM outbox WHERE id IN (SELECT value FROM json_each(?))")
        .bind(json(ids))
        .execute(connection)
        .await?;
    Ok(result.rows_affected())
}
