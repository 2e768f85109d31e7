//! SQL statements that correct stored times after the machine's clock was changed.
//!
//! Times are stored as wall time, because delays outlive the process. If the clock was wrong when a time was computed,
//! the stored time is wrong by the same amount. All times are in ms.

use std::ops::RangeInclusive;

use messaging::{BACKOFF_MAX, MessageId};
use sqlx::sqlite::SqliteConnection;

use super::Result;

/// Ends all leases. Used at the start, when their holders no longer exist.
pub(crate) async fn end_leases(connection: &mut SqliteConnection, now_ms: i64) -> Result<u64> {
    let result =
        sqlx::query("UPDATE messages SET due_at = ? WHERE state = 3 AND queue IN (SELECT id FROM queues)")
            .bind(now_ms)
            .execute(connection)
            .await?;
    Ok(result.rows_affected())
}

/// Shifts the end of all leases.
pub(crate) async fn shift_leases(connection: &mut SqliteConnection, by_ms: i64) -> Result<()> {
    sqlx::query(
        "UPDATE messages SET due_at = due_at + ? WHERE state = 3 AND queue IN (SELECT id FROM queues)",
    )
    .bind(by_ms)
    .execute(connection)
    .await
    .map(drop)
}

/// Shifts the expiry of dedupe keys that had not expired at `from_ms` and whose message id is above `after`. Offsets of
/// topics cannot be compared with it, so their keys are shifted only if it is 0.
pub(crate) async fn shift_dedupe_keys(
    connection: &mut SqliteConnection,
    by_ms: i64,
    from_ms: i64,
    after: MessageId,
) -> Result<()> {
    sqlx::query(
        "UPDATE dedupe_keys SET until_at = until_at + ?1 \
         WHERE until_at > ?2 AND message_id > ?3 AND (queue > 0 OR ?3 = 0)",
    )
    .bind(by_ms)
    .bind(from_ms)
    .bind(after)
    .execute(connection)
    .await
    .map(drop)
}

/// Messages whose delays are shifted together.
#[derive(Debug)]
pub(crate) struct DelayedMessages {
    pub(crate) ids: RangeInclusive<MessageId>,
    pub(crate) enqueued_ms: RangeInclusive<i64>,
    /// Delays that end later are unfinished.
    pub(crate) due_after_ms: i64,
}

/// Shifts unfinished delays and backoffs.
pub(crate) async fn shift_delays(
    connection: &mut SqliteConnection,
    by_ms: i64,
    messages: &DelayedMessages,
) -> Result<()> {
    if by_ms == 0 {
        return Ok(());
    }
    sqlx::query(
        "UPDATE messages SET due_at = due_at + ?1, enqueued_at = enqueued_at + ?1 \
         WHERE state = 4 AND due_at > ?2 AND id BETWEEN ?3 AND ?4 AND enqueued_at BETWEEN ?5 AND ?6; \
         UPDATE messages SET due_at = due_at + ?1, enqueued_at = enqueued_at + ?1 \
         WHERE state = 5 AND due_at > ?2 AND id BETWEEN ?3 AND ?4 AND enqueued_at BETWEEN ?5 AND ?6",
    )
    .bind(by_ms)
    .bind(messages.due_after_ms)
    .bind(*messages.ids.start())
    .bind(*messages.ids.end())
    .bind(*messages.enqueued_ms.start())
    .bind(*messages.enqueued_ms.end())
    .execute(connection)
    .await
    .map(drop)
}

/// Corrects impossible times: of messages that were enqueued in the future. Either the clock was ahead then, or it is
/// behind now.
///
/// Their delays continue as if the last message had been enqueued now. Returns by how much they were shifted. Backoffs
/// are limited to their maximum, and dedupe keys to `window_ms`.
pub(crate) async fn clamp_times(
    connection: &mut SqliteConnection,
    now_ms: i64,
    window_ms: i64,
) -> Result<i64> {
    let last_ms: Option<i64> =
        sqlx::query_scalar("SELECT enqueued_at FROM messages ORDER BY id DESC LIMIT 1")
            .fetch_optional(&mut *connection)
            .await?;
    let last_ms = last_ms.unwrap_or(now_ms).max(now_ms);
    if last_ms > now_ms {
        sqlx::query(
            "UPDATE messages SET due_at = due_at - max(enqueued_at, ?2) + ?1, enqueued_at = ?1 \
             WHERE state = 4 AND due_at > ?1 AND enqueued_at > ?1; \
             UPDATE messages SET due_at = due_at - max(enqueued_at, ?2) + ?1, enqueued_at = ?1 \
             WHERE state = 5 AND due_at > ?1 AND enqueued_at > ?1",
        )
        .bind(now_ms)
        .bind(last_ms)
        .execute(&mut *connection)
        .await?;
    }
    sqlx::query(
        "UPDATE messages SET due_at = ?1 + t.backoff_ms FROM message_types t \
         WHERE t.id = messages.type AND messages.state = 5 AND messages.due_at > ?1 + ?2 \
         AND messages.due_at > ?1 + t.backoff_ms; \
         UPDATE dedupe_keys SET until_at = ?1 + ?3 WHERE until_at > ?1 + ?3",
    )
    .bind(now_ms)
    .bind(BACKOFF_MAX.as_millis() as i64)
    .bind(window_ms)
    .execute(connection)
    .await?;
    Ok(last_ms - now_ms)
}
