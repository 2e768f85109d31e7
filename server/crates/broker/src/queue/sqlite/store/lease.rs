//! SQL statements that decide which message is processed next: leases, delays, and the order of messages with the same
//! key.
//!
//! A ready message is leased if no other one with its order key comes first. The index `messages_lane` has only those
//! messages that can come first although they are not leased before it anyway: they wait, have waited or have a
//! priority. So most messages with an order key need no entry, which would be at a random place in the index.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use cleave_protocol::TraceContext;
use cleave_queue_engines::{Fence, Headers, MessageId, lease_expired};
use cleave_sqlite::{Connection, Row};

use super::{ROWS_MAX, Result, State, parse_headers, parse_trace, sequences};

/// A ready message that can be leased if its order key is free.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub id: MessageId,
    pub due_ms: i64,
    pub enqueued_ms: i64,
    /// Numbers of the last lease and the last attempt.
    pub lease_number: u32,
    pub attempt: u32,
    pub tries: u32,
    pub type_id: i64,
    pub order_key: Option<String>,
    /// Number of places of its order key that earlier messages take, which are not leased at the moment. One that never
    /// started takes all places, because messages must start in order.
    pub taken: u32,
    pub trace: Option<TraceContext>,
    pub headers: Headers,
    pub body: Bytes,
}

/// Returns the next ready messages of a queue, by priority, then by age. `key_concurrency` is the number of places of an
/// order key.
pub(crate) fn candidates(
    connection: &Connection,
    queue: i64,
    key_concurrency: u32,
    limit: u32,
) -> Result<Vec<Candidate>> {
    connection.query(
        "SELECT m.id, m.due_at, m.enqueued_at, m.lease, m.attempt, m.tries, m.type, m.order_key, \
         (SELECT sum(CASE lease WHEN 0 THEN ?3 ELSE 1 END) FROM (SELECT lease FROM messages INDEXED BY messages_lane \
           WHERE queue = m.queue AND order_key = m.order_key AND in_lane = 1 AND id < m.id AND state <> 3 \
           ORDER BY id LIMIT ?3)), c.trace, c.headers, c.body \
         FROM messages m CROSS JOIN contents c ON c.id = m.id \
         WHERE m.queue = ?1 AND m.state = 2 ORDER BY m.priority DESC, m.id LIMIT ?2",
        (queue, limit, key_concurrency),
        |row| {
            Ok(Candidate {
                id: row.get(0)?,
                due_ms: row.get(1)?,
                enqueued_ms: row.get(2)?,
                lease_number: row.get(3)?,
                attempt: row.get(4)?,
                tries: row.get(5)?,
                type_id: row.get(6)?,
                order_key: row.get(7)?,
                taken: row.get::<_, Option<u32>>(8)?.unwrap_or(0),
                trace: parse_trace(row.get(9)?),
                headers: parse_headers(row.get(10)?)?,
                body: row.get::<_, Vec<u8>>(11)?.into(),
            })
        },
    )
}

/// Messages that were leased together.
#[derive(Debug, Clone, Default)]
pub(crate) struct NewLeases {
    pub until_ms: i64,
    pub ids: Vec<MessageId>,
}

/// Marks messages as leased.
pub(crate) fn mark_leased(connection: &Connection, leases: &NewLeases) -> Result<()> {
    let rows = sequences(&leases.ids).into_iter();
    connection.execute_each(
        "UPDATE messages SET state = 3, lease = lease + 1, attempt = attempt + 1, due_at = ? \
         WHERE id BETWEEN ? AND ?",
        rows.map(|(first, last)| (leases.until_ms, first, last)),
    )
}

/// Extends leases, given as (id, end).
pub(crate) fn extend(connection: &Connection, leases: &[(MessageId, i64)]) -> Result<()> {
    connection.execute_each(
        "UPDATE messages SET due_at = ?2 WHERE id = ?1",
        leases.iter().copied(),
    )
}

/// Blocks ready messages until another one with their order key has ended.
pub(crate) fn block(connection: &Connection, ids: &[MessageId]) -> Result<()> {
    connection.execute_each(
        "UPDATE messages SET state = 6, in_lane = 1 WHERE id = ? AND state = 2",
        ids.iter().map(|id| [id]),
    )
}

/// Makes ready messages wait, given as (id, due time).
pub(crate) fn defer(connection: &Connection, messages: &[(MessageId, i64)]) -> Result<()> {
    connection.execute_each(
        "UPDATE messages SET state = 5, due_at = ?2, in_lane = order_key IS NOT NULL WHERE id = ?1",
        messages.iter().copied(),
    )
}

/// Makes the next blocked messages of order keys ready. Returns their number.
pub(crate) fn unblock(
    connection: &Connection,
    queue: i64,
    order_keys: &HashSet<Arc<str>>,
    key_concurrency: u32,
) -> Result<u64> {
    let mut unblocked = 0;
    for order_key in order_keys {
        unblocked += connection.execute_counted(
            "UPDATE messages SET state = 2 WHERE state = 6 AND id IN ( \
             SELECT id FROM messages INDEXED BY messages_lane \
             WHERE queue = ?1 AND order_key = ?2 AND in_lane = 1 AND state <> 3 ORDER BY id LIMIT ?3)",
            (queue, order_key, key_concurrency),
        )?;
    }
    Ok(unblocked)
}

/// Puts all ready messages with an order key into `messages_lane`. Necessary before one of them gets a priority.
pub(crate) fn index_lanes(connection: &Connection, queue: i64) -> Result<()> {
    connection.execute(
        "UPDATE messages SET in_lane = 1 \
         WHERE queue = ? AND state = 2 AND order_key IS NOT NULL AND in_lane = 0",
        [queue],
    )
}

/// Makes messages ready whose delay or backoff has ended, and returns their queues, one per message.
pub(crate) fn promote(connection: &Connection, now_ms: i64) -> Result<Vec<i64>> {
    connection.values(
        "UPDATE messages SET state = 2 WHERE id IN ( \
         SELECT id FROM (SELECT id FROM messages WHERE state = 4 AND due_at <= ?1 ORDER BY due_at LIMIT ?2) \
         UNION ALL \
         SELECT id FROM (SELECT id FROM messages WHERE state = 5 AND due_at <= ?1 ORDER BY due_at LIMIT ?2)) \
         RETURNING queue",
        (now_ms, ROWS_MAX),
    )
}

/// Returns the time at which the next delay or backoff ends, or `i64::MAX` if no message waits.
pub(crate) fn next_waiting(connection: &Connection) -> Result<i64> {
    let next: Option<i64> = connection.value(
        "SELECT min(due) FROM (SELECT min(due_at) AS due FROM messages WHERE state = 4 \
         UNION ALL SELECT min(due_at) FROM messages WHERE state = 5)",
        (),
    )?;
    Ok(next.unwrap_or(i64::MAX))
}

/// A leased message, as far as its settlement needs it.
#[derive(Debug, Clone)]
pub(crate) struct LeasedRow {
    pub queue: i64,
    pub lease_number: u32,
    pub attempt: u32,
    pub tries: u32,
    pub type_id: i64,
    pub order_key: Option<Arc<str>>,
    pub until_ms: i64,
}

/// Returns all leased messages with their ids.
pub(crate) fn leased(connection: &Connection) -> Result<Vec<(MessageId, LeasedRow)>> {
    connection.query(
        "SELECT m.id, m.queue, m.lease, m.attempt, m.tries, m.type, m.order_key, m.due_at \
         FROM queues q CROSS JOIN messages m ON m.queue = q.id AND m.state = 3",
        (),
        |row| Ok((row.get(0)?, to_leased(row)?)),
    )
}

/// Returns a message with its state, if this was its last lease, and it has expired.
pub(crate) fn expired_lease(connection: &Connection, fence: Fence) -> Result<Option<(State, LeasedRow)>> {
    let mut found = connection.query(
        "SELECT m.state, m.queue, m.lease, m.attempt, m.tries, m.type, m.order_key, m.due_at \
         FROM messages m CROSS JOIN attempts a ON a.message_id = m.id AND a.lease = m.lease \
         WHERE m.id = ? AND m.lease = ? AND a.code = ? AND m.state NOT IN (3, 7)",
        (fence.id, fence.lease_number, lease_expired().code),
        |row| Ok((State::from_number(row.get(0)?)?, to_leased(row)?)),
    )?;
    Ok(found.pop())
}

fn to_leased(row: &Row<'_>) -> Result<LeasedRow> {
    Ok(LeasedRow {
        queue: row.get(1)?,
        lease_number: row.get(2)?,
        attempt: row.get(3)?,
        tries: row.get(4)?,
        type_id: row.get(5)?,
        order_key: row.get(6)?,
        until_ms: row.get(7)?,
    })
}

/// Returns the times from which the next messages of order keys may start, if their rate is limited.
pub(crate) fn key_starts(
    connection: &Connection,
    queue: i64,
    order_keys: &[&str],
) -> Result<HashMap<String, i64>> {
    let mut starts = HashMap::new();
    for order_key in order_keys {
        starts.extend(connection.rows::<(String, i64)>(
            "SELECT order_key, next_at FROM key_starts WHERE queue = ? AND order_key = ?",
            (queue, order_key),
        )?);
    }
    Ok(starts)
}

/// Stores the times from which the next messages of order keys may start.
pub(crate) fn set_key_starts(
    connection: &Connection,
    queue: i64,
    starts: &HashMap<String, i64>,
) -> Result<()> {
    connection.execute_each(
        "INSERT INTO key_starts (queue, order_key, next_at) VALUES (?, ?, ?) \
         ON CONFLICT (queue, order_key) DO UPDATE SET next_at = excluded.next_at",
        starts
            .iter()
            .map(|(order_key, next_ms)| (queue, order_key, next_ms)),
    )
}
