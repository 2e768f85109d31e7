//! SQL statements that find what is old enough to be deleted.

use cleave_db::BlockingConnection;
use messaging::MessageId;
use sqlx::sqlite::SqliteConnection;

use super::{ROWS_MAX, Result, json};

/// Returns done messages with their queues that ended too early. `limits` has pairs of a queue and a time.
pub(crate) async fn expired_done(
    connection: &mut SqliteConnection,
    limits: &[(i64, i64)],
) -> Result<Vec<(MessageId, i64)>> {
    sqlx::query_as(
        "SELECT m.id, m.queue FROM json_each(?1) j CROSS JOIN messages m \
         ON m.queue = j.value ->> 0 AND m.state = 7 AND m.due_at < j.value ->> 1 LIMIT ?2",
    )
    .bind(json(limits))
    .bind(ROWS_MAX)
    .fetch_all(connection)
    .await
}

/// Returns the oldest done messages of a queue.
pub(crate) fn excess_done(
    connection: &mut BlockingConnection,
    queue: i64,
    limit: u32,
) -> Result<Vec<MessageId>> {
    connection.query(
        "SELECT id FROM messages WHERE queue = ? AND state = 7 ORDER BY id LIMIT ?",
        &[queue.into(), limit.into()],
        |row| row.get(0),
    )
}

/// Deletes start times of order keys that have passed, about [`ROWS_MAX`]. Returns their number.
pub(crate) async fn delete_expired_key_starts(connection: &mut SqliteConnection, now_ms: i64) -> Result<u64> {
    let result = sqlx::query(
        "DELETE FROM key_starts WHERE next_at <= (SELECT max(next_at) FROM ( \
         SELECT next_at FROM key_starts WHERE next_at <= ? ORDER BY next_at LIMIT ?))",
    )
    .bind(now_ms)
    .bind(ROWS_MAX)
    .execute(connection)
    .await?;
    Ok(result.rows_affected())
}
