//! SQL statements that correct stored times after the machine's clock was changed.
//!
//! Times are stored as wall time, because delays outlive the process. If the clock was wrong when a time was computed,
//! the stored time is wrong by the same amount. All times are in ms.

use std::ops::RangeInclusive;

use cleave_queue_engines::{BACKOFF_MAX, MessageId};
use cleave_sqlite::Connection;

use super::{Result, State, millis};

/// States in which a message waits for its due time. Each has its own index, and so needs its own statement.
const WAITING: [i64; 2] = [State::Delayed as i64, State::Retrying as i64];

/// Ends all leases. Used at the start, when their holders no longer exist.
pub(crate) fn end_leases(connection: &Connection, now_ms: i64) -> Result<u64> {
    connection.execute_counted(
        "UPDATE messages SET due_at = ? WHERE state = 3 AND queue IN (SELECT id FROM queues)",
        [now_ms],
    )
}

/// Shifts the end of all leases.
pub(crate) fn shift_leases(connection: &Connection, by_ms: i64) -> Result<()> {
    connection.execute(
        "UPDATE messages SET due_at = due_at + ? WHERE state = 3 AND queue IN (SELECT id FROM queues)",
        [by_ms],
    )
}

/// Shifts the expiry of dedupe keys that had not expired at `from_ms` and whose message id is above `after`. Offsets of
/// topics cannot be compared with it, so their keys are shifted only if it is 0.
pub(crate) fn shift_dedupe_keys(
    connection: &Connection,
    by_ms: i64,
    from_ms: i64,
    after: MessageId,
) -> Result<()> {
    connection.execute(
        "UPDATE dedupe_keys SET until_at = until_at + ?1 \
         WHERE until_at > ?2 AND message_id > ?3 AND (queue > 0 OR ?3 = 0)",
        (by_ms, from_ms, after),
    )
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
pub(crate) fn shift_delays(connection: &Connection, by_ms: i64, messages: &DelayedMessages) -> Result<()> {
    if by_ms == 0 {
        return Ok(());
    }
    let DelayedMessages {
        ids,
        enqueued_ms,
        due_after_ms,
    } = messages;
    for state in WAITING {
        connection.execute(
            &format!(
                "UPDATE messages SET due_at = due_at + ?1, enqueued_at = enqueued_at + ?1 \
                 WHERE state = {state} AND due_at > ?2 AND id BETWEEN ?3 AND ?4 AND enqueued_at BETWEEN ?5 AND ?6"
            ),
            (by_ms, due_after_ms, ids.start(), ids.end(), enqueued_ms.start(), enqueued_ms.end()),
        )?;
    }
    Ok(())
}

/// Corrects impossible times: of messages that were enqueued in the future. Either the clock was ahead then, or it is
/// behind now.
///
/// Their delays continue as if the last message had been enqueued now. Returns by how much they were shifted. Backoffs
/// are limited to their maximum, and dedupe keys to `window_ms`.
pub(crate) fn clamp_times(connection: &Connection, now_ms: i64, window_ms: i64) -> Result<i64> {
    let last_ms = connection
        .values("SELECT enqueued_at FROM messages ORDER BY id DESC LIMIT 1", ())?
        .pop()
        .unwrap_or(now_ms)
        .max(now_ms);
    if last_ms > now_ms {
        for state in WAITING {
            connection.execute(
                &format!(
                    "UPDATE messages SET due_at = due_at - max(enqueued_at, ?2) + ?1, enqueued_at = ?1 \
                     WHERE state = {state} AND due_at > ?1 AND enqueued_at > ?1"
                ),
                (now_ms, last_ms),
            )?;
        }
    }
    connection.execute(
        "UPDATE messages SET due_at = ?1 + t.backoff_ms FROM message_types t \
         WHERE t.id = messages.type AND messages.state = 5 AND messages.due_at > ?1 + ?2 \
         AND messages.due_at > ?1 + t.backoff_ms",
        (now_ms, millis(BACKOFF_MAX)),
    )?;
    connection.execute(
        "UPDATE dedupe_keys SET until_at = ?1 WHERE until_at > ?1",
        [now_ms.saturating_add(window_ms)],
    )?;
    Ok(last_ms - now_ms)
}
