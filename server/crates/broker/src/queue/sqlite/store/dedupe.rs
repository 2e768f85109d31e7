//! SQL statements about dedupe keys. The owner of a key is a queue, or a topic as its negated id.

use std::collections::HashMap;

use cleave_queue_engines::MessageId;
use cleave_sqlite::Connection;

use super::{ROWS_MAX, Result};

/// Owner and text of a dedupe key.
pub(crate) type DedupeKey = (i64, String);

/// Finds the keys that are still remembered, with the ids of their messages.
pub(crate) fn find_dedupe_keys(
    connection: &Connection,
    keys: &[(i64, &str)],
    now_ms: i64,
) -> Result<HashMap<DedupeKey, MessageId>> {
    let mut found = HashMap::new();
    for (owner, key) in keys {
        let ids = connection.values(
            "SELECT d.message_id FROM dedupe_keys d WHERE d.queue = ?1 AND d.key = ?2 \
             AND (d.until_at > ?3 OR EXISTS (SELECT 1 FROM messages m \
               WHERE m.id = d.message_id AND m.queue = d.queue AND m.state < 7))",
            (owner, key, now_ms),
        )?;
        found.extend(ids.into_iter().map(|id| ((*owner, (*key).to_owned()), id)));
    }
    Ok(found)
}

/// Stores dedupe keys, given as (owner, key, message id, expiry).
pub(crate) fn insert_dedupe_keys(
    connection: &Connection,
    keys: &[(i64, &str, MessageId, i64)],
) -> Result<()> {
    connection.execute_each(
        "INSERT INTO dedupe_keys (queue, key, message_id, until_at) VALUES (?, ?, ?, ?) \
         ON CONFLICT (queue, key) DO UPDATE SET message_id = excluded.message_id, until_at = excluded.until_at",
        keys.iter().copied(),
    )
}

/// Result of [`delete_expired_keys`].
#[derive(Debug)]
pub(crate) struct ExpiredKeys {
    /// Number of deleted keys.
    pub deleted: u64,
    /// Expiry from which the next call continues, or `None` after the last key.
    pub next_ms: Option<i64>,
}

/// Deletes keys that expired at `from_ms` or later, unless their message is unfinished. Examines about [`ROWS_MAX`] keys.
pub(crate) fn delete_expired_keys(connection: &Connection, from_ms: i64, now_ms: i64) -> Result<ExpiredKeys> {
    let last_ms: Option<i64> = connection.value(
        "SELECT max(until_at) FROM (SELECT until_at FROM dedupe_keys WHERE until_at >= ?1 AND until_at <= ?2 \
         ORDER BY until_at LIMIT ?3)",
        (from_ms, now_ms, ROWS_MAX),
    )?;
    let deleted = match last_ms {
        None => 0,
        Some(last_ms) => connection.execute_counted(
            "DELETE FROM dedupe_keys WHERE until_at >= ?1 AND until_at <= ?2 \
             AND NOT EXISTS (SELECT 1 FROM messages m \
               WHERE m.id = dedupe_keys.message_id AND m.queue = dedupe_keys.queue AND m.state < 7)",
            (from_ms, last_ms),
        )?,
    };
    Ok(ExpiredKeys {
        deleted,
        next_ms: last_ms.map(|last_ms| last_ms + 1),
    })
}
