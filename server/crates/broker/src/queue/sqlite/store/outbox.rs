//! SQL statements about the outbox: messages of attempts that wait to be sent to other engines.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::QueueName;
use cleave_queue_engines::{Envelope, NewMessage};
use cleave_sqlite::Connection;
use sqlx::Row;
use sqlx::sqlite::{SqlitePool, SqliteRow};

use super::{Result, damaged, json, parse_queue};
use crate::queue::schedule::Destination;

const OUTBOX_LENGTH: &str = "SELECT count(*) FROM outbox";

/// Stores a message and the time from which it can be processed.
pub(crate) fn insert_outgoing(
    connection: &Connection,
    (is_topic, message): (bool, &NewMessage),
    due_ms: i64,
) -> Result<()> {
    connection.execute(
        "INSERT INTO outbox (is_topic, destination, tries, due_at, priority, dedupe_key, order_key, \
         envelope, body) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (
            is_topic,
            message.queue.as_str(),
            message.tries,
            due_ms,
            message.priority,
            &message.dedupe_key,
            &message.order_key,
            Envelope::from_message(message).to_json(),
            &*message.body,
        ),
    )
}

/// Returns the number of stored messages. Reads the whole table.
pub(crate) fn outbox_length(connection: &Connection) -> Result<u64> {
    connection.value(OUTBOX_LENGTH, ())
}

/// Like [`outbox_length`], for readers.
pub(crate) async fn read_outbox_length(pool: &SqlitePool) -> Result<u64> {
    Ok(sqlx::query_scalar(OUTBOX_LENGTH).fetch_one(pool).await?)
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
        .map(|row| Ok(Destination::new(row.try_get(0)?, parse_queue(row.try_get(1)?)?)))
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
    let envelope = Envelope::from_json(row.try_get::<&str, _>(1)?.as_bytes()).map_err(damaged)?;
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
pub(crate) fn refuse_outgoing(connection: &Connection, ids: &[i64]) -> Result<()> {
    connection.execute(
        "UPDATE outbox SET is_refused = 1 WHERE id IN (SELECT value FROM json_each(?))",
        [json(ids)],
    )
}

/// Makes refused messages wait like all others.
pub(crate) fn retry_refused(connection: &Connection) -> Result<()> {
    connection.execute("UPDATE outbox SET is_refused = 0 WHERE is_refused = 1", ())
}

/// Deletes messages that were sent. Returns their number.
pub(crate) fn delete_outgoing(connection: &Connection, ids: &[i64]) -> Result<u64> {
    connection.execute_counted(
        "DELETE FROM outbox WHERE id IN (SELECT value FROM json_each(?))",
        [json(ids)],
    )
}
