//! SQL statements that end attempts, and that change messages for people.

use cleave_queue_engines::{History, MessageId};
use cleave_sqlite::Connection;

use super::{Result, State, json, sequences};

/// Maximum number of failed attempts that are stored per message. The oldest are deleted first.
pub(crate) const ATTEMPTS_MAX: u32 = 20;

const INSERT_ATTEMPT: &str = "INSERT OR REPLACE INTO attempts \
    (message_id, lease, ended_at, code, message, trace) VALUES (?, ?, ?, ?, ?, ?)";

/// End of an attempt, to be written to the message.
#[derive(Debug, Clone)]
pub(crate) struct StoredOutcome {
    pub id: MessageId,
    /// State that follows.
    pub state: State,
    /// Time of the next attempt, or the end of the message.
    pub due_ms: i64,
    /// True if the attempt never started, so that it does not count.
    pub is_released: bool,
    /// Context of the attempt's span.
    pub trace: Option<String>,
}

/// A failed attempt to store.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub id: MessageId,
    pub lease_number: u32,
    pub code: String,
    pub message: String,
    pub trace: Option<String>,
}

/// Writes the ends of attempts to messages that stay stored.
pub(crate) fn end_attempts(connection: &Connection, outcomes: &[StoredOutcome]) -> Result<()> {
    let rows = outcomes.iter().map(|outcome| {
        (
            outcome.id,
            outcome.state as i64,
            outcome.due_ms,
            outcome.is_released,
            &outcome.trace,
        )
    });
    // Finished messages leave `messages_lane`. All others enter it, because they may be leased again after younger ones
    // with their order key.
    connection.execute_each(
        "UPDATE messages SET state = ?2, due_at = ?3, attempt = attempt - ?4, \
         attempt_trace = coalesce(?5, attempt_trace), in_lane = order_key IS NOT NULL AND ?2 < 7 WHERE id = ?1",
        rows,
    )
}

/// Stores failed attempts that ended now.
pub(crate) fn insert_failures(connection: &Connection, failures: &[Failure], now_ms: i64) -> Result<()> {
    let rows = failures.iter().map(|failure| {
        (
            failure.id,
            failure.lease_number,
            now_ms,
            &failure.code,
            &failure.message,
            &failure.trace,
        )
    });
    connection.execute_each(INSERT_ATTEMPT, rows)?;
    let full = failures
        .iter()
        .filter(|failure| failure.lease_number > ATTEMPTS_MAX);
    connection.execute_each(
        "DELETE FROM attempts WHERE message_id = ?1 AND lease <= (SELECT lease FROM attempts \
         WHERE message_id = ?1 ORDER BY lease DESC LIMIT 1 OFFSET ?2)",
        full.map(|failure| (failure.id, ATTEMPTS_MAX)),
    )
}

/// Deletes messages. `failed` are those that can have failed attempts.
pub(crate) fn delete(connection: &Connection, ids: &[MessageId], failed: &[MessageId]) -> Result<()> {
    let ids = sequences(ids);
    connection.execute_each(
        "DELETE FROM messages WHERE id BETWEEN ? AND ?",
        ids.iter().copied(),
    )?;
    connection.execute_each("DELETE FROM contents WHERE id BETWEEN ? AND ?", ids)?;
    connection.execute_each(
        "DELETE FROM attempts WHERE message_id BETWEEN ? AND ?",
        sequences(failed),
    )
}

/// A message that an operation of a person concerns.
#[derive(Debug)]
pub(crate) struct Selected {
    pub id: MessageId,
    pub state: State,
    pub order_key: Option<String>,
}

/// Returns those messages of a queue that are in one of the states.
pub(crate) fn selected(
    connection: &Connection,
    queue: i64,
    ids: &[MessageId],
    states: &[State],
) -> Result<Vec<Selected>> {
    connection.query(
        "SELECT m.id, m.state, m.order_key FROM json_each(?1) j CROSS JOIN messages m ON m.id = j.value \
         WHERE m.queue = ?2 AND m.state IN (SELECT value FROM json_each(?3))",
        (json(ids), queue, super::select::states_json(states)),
        |row| {
            Ok(Selected {
                id: row.get(0)?,
                state: State::from_number(row.get(1)?)?,
                order_key: row.get(2)?,
            })
        },
    )
}

/// Makes dead messages ready with all their tries. Returns their number. The `+` keeps SQLite from searching through all
/// dead messages of the queue.
pub(crate) fn retry(connection: &Connection, queue: i64, ids: &[MessageId], now_ms: i64) -> Result<u64> {
    connection.execute_counted(
        "UPDATE messages SET state = 2, attempt = 0, due_at = ?1, in_lane = order_key IS NOT NULL \
         WHERE id IN (SELECT value FROM json_each(?2)) AND +queue = ?3 AND +state = 8",
        (now_ms, json(ids), queue),
    )
}

/// New values of a message. `None` keeps the value.
#[derive(Debug)]
pub(crate) struct Edited<'a> {
    pub id: MessageId,
    pub state: State,
    pub due_ms: Option<i64>,
    pub priority: Option<i32>,
    pub tries: Option<u32>,
    pub body: Option<&'a [u8]>,
}

/// Replaces the history of a message that was never leased.
pub(crate) fn set_history(connection: &Connection, id: MessageId, history: &History) -> Result<()> {
    let omitted = history.attempts.len().saturating_sub(ATTEMPTS_MAX as usize);
    let attempts = history.attempts[omitted..].iter().map(|attempt| {
        let trace = attempt.trace.map(|trace| trace.to_header());
        let error = &attempt.error;
        (
            id,
            attempt.lease_number,
            attempt.ended_ms,
            &error.code,
            &error.message,
            trace,
        )
    });
    connection.execute_each(INSERT_ATTEMPT, attempts)?;
    let trace = history.attempts.last().and_then(|attempt| attempt.trace);
    connection.execute(
        "UPDATE messages SET attempt = ?2, lease = ?3, attempt_trace = coalesce(?4, attempt_trace) WHERE id = ?1",
        (id, history.attempt, history.lease_number(), trace.map(|trace| trace.to_header())),
    )
}

/// Changes a message. A new body raises the number of its lease, because a late success concerns the old one.
pub(crate) fn edit(connection: &Connection, edited: &Edited<'_>) -> Result<()> {
    connection.execute(
        "UPDATE messages SET state = ?2, due_at = coalesce(?3, due_at), priority = coalesce(?4, priority), \
         tries = coalesce(?5, tries), lease = lease + (?6 AND lease > 0), \
         in_lane = order_key IS NOT NULL AND ?2 < 7 WHERE id = ?1",
        (
            edited.id,
            edited.state as i64,
            edited.due_ms,
            edited.priority,
            edited.tries,
            edited.body.is_some(),
        ),
    )?;
    connection.execute(
        "UPDATE contents SET body = coalesce(?, body) WHERE id = ?",
        (edited.body, edited.id),
    )
}
