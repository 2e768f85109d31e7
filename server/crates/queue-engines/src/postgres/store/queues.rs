//! SQL statements about queues and their settings.

use std::collections::HashMap;
use std::time::Duration;

use cleave_protocol::QueueName;
use sqlx::Row;
use sqlx::postgres::{PgConnection, PgRow};

use super::{Result, parse, to_i32, to_ms, to_u32};
use crate::{Growth, QueueOptions, RatePerSecond, WatchedQueue};

/// Longest time between two attempts that a rate can demand. It keeps sums of times in range.
const INTERVAL_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// Returns all queues.
pub(in crate::postgres) async fn all_queues(
    connection: &mut PgConnection,
) -> Result<HashMap<QueueName, WatchedQueue>> {
    let rows = sqlx::query("SELECT name, calls, paused, tries FROM cleave.queues")
        .fetch_all(connection)
        .await?;
    rows.iter()
        .map(|row| {
            Ok((
                parse(row.try_get(0)?, QueueName::parse)?,
                watched_from_row(row, 1)?,
            ))
        })
        .collect()
}

fn watched_from_row(row: &PgRow, column: usize) -> Result<WatchedQueue> {
    Ok(WatchedQueue {
        calls: row.try_get(column)?,
        paused: row.try_get(column + 1)?,
        tries: to_u32(row.try_get(column + 2)?),
    })
}

/// Creates a queue, or updates the settings of an existing one. Its kind, pause and tries do not change then.
///
/// Returns `None` if there are already `queues_max` others with messages, or ten times as many in total.
pub(in crate::postgres) async fn put_queue(
    connection: &mut PgConnection,
    queue: &QueueName,
    new: &WatchedQueue,
    options: &QueueOptions,
    queues_max: usize,
) -> Result<Option<WatchedQueue>> {
    let row = sqlx::query(
        "INSERT INTO cleave.queues AS q (name, calls, tries, copy_tries, backoff_ms, backoff_grows, timeout_ms, \
           messages_max, dedupe_ms, keep_done_ms, key_concurrency, interval_us, key_interval_us, paused) \
         SELECT $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $15 \
         WHERE EXISTS (SELECT FROM cleave.queues e WHERE e.name = $1) \
           OR (SELECT count(*) FROM cleave.queues) < $14 \
           OR (SELECT count(*) FROM cleave.queues) < $14 * 10 AND (SELECT count(*) FROM ( \
             SELECT c.queue FROM cleave.counts c GROUP BY c.queue HAVING sum(c.messages) > 0) AS used) < $14 \
         ON CONFLICT (name) DO UPDATE SET copy_tries = excluded.copy_tries, backoff_ms = excluded.backoff_ms, \
           backoff_grows = excluded.backoff_grows, timeout_ms = excluded.timeout_ms, \
           messages_max = excluded.messages_max, dedupe_ms = excluded.dedupe_ms, \
           keep_done_ms = excluded.keep_done_ms, key_concurrency = excluded.key_concurrency, \
           interval_us = excluded.interval_us, key_interval_us = excluded.key_interval_us \
         RETURNING q.calls, q.paused, q.tries",
    )
    .bind(queue.as_str())
    .bind(new.calls)
    .bind(to_i32(new.tries))
    .bind(to_i32(options.tries))
    .bind(to_ms(options.backoff.first))
    .bind(options.backoff.growth == Growth::Exponential)
    .bind(to_ms(options.timeout))
    .bind(i64::try_from(options.messages_max).unwrap_or(i64::MAX))
    .bind(to_ms(options.dedupe_window))
    .bind(to_ms(options.keep_done))
    .bind(to_i32(options.key_concurrency.max(1)))
    .bind(options.rate.map(interval_us))
    .bind(options.key_rate.map(interval_us))
    .bind(i64::try_from(queues_max).unwrap_or(i64::MAX))
    .bind(new.paused)
    .fetch_optional(connection)
    .await?;
    row.map(|row| watched_from_row(&row, 0)).transpose()
}

fn interval_us(rate: RatePerSecond) -> i64 {
    let interval = rate.interval().min(INTERVAL_MAX);
    i64::try_from(interval.as_micros()).unwrap_or(i64::MAX).max(1)
}

/// Sets the number of tries of a queue's newest message.
pub(in crate::postgres) async fn set_tries(
    connection: &mut PgConnection,
    queue: &QueueName,
    tries: u32,
) -> Result<()> {
    sqlx::query("UPDATE cleave.queues SET tries = $2 WHERE name = $1")
        .bind(queue.as_str())
        .bind(to_i32(tries))
        .execute(connection)
        .await
        .map(drop)
}

/// Pauses or resumes a queue. Returns false if it does not exist.
pub(in crate::postgres) async fn set_paused(
    connection: &mut PgConnection,
    queue: &QueueName,
    paused: bool,
) -> Result<bool> {
    let result = sqlx::query("UPDATE cleave.queues SET paused = $2 WHERE name = $1")
        .bind(queue.as_str())
        .bind(paused)
        .execute(connection)
        .await?;
    Ok(result.rows_affected() > 0)
}
