//! SQL statements that find what is old enough to be deleted.

use cleave_queue_engines::MessageId;
use cleave_sqlite::Connection;

use super::{ROWS_MAX, Result, json};

/// Returns done messages with their queues that ended too early. `limits` has pairs of a queue and a time.
pub(crate) fn expired_done(connection: &Connection, limits: &[(i64, i64)]) -> Result<Vec<(MessageId, i64)>> {
    connection.rows(
        "SELECT m.id, m.queue FROM json_each(?1) j CROSS JOIN messages m \
         ON m.queue = j.value ->> 0 AND m.state = 7 AND m.due_at < j.value ->> 1 LIMIT ?2",
        (json(limits), ROWS_MAX),
    )
}

/// Returns the oldest done messages of a queue.
pub(crate) fn excess_done(connection: &Connection, queue: i64, limit: u32) -> Result<Vec<MessageId>> {
    connection.values(
        "SELECT id FROM messages WHERE queue = ? AND state = 7 ORDER BY id LIMIT ?",
        (queue, limit),
    )
}

/// Deletes start times of order keys that have passed, about [`ROWS_MAX`]. Returns their number.
pub(crate) fn delete_expired_key_starts(connection: &Connection, now_ms: i64) -> Result<u64> {
    connection.execute_counted(
        "DELETE FROM key_starts WHERE next_at <= (SELECT max(next_at) FROM ( \
         SELECT next_at FROM key_starts WHERE next_at <= ? ORDER BY next_at LIMIT ?))",
        (now_ms, ROWS_MAX),
    )
}
