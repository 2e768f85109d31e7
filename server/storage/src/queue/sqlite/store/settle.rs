//! SQL statements that end attempts, and that change messages for people.

use cleave_db::{BlockingConnection, Value};
use messaging::{History, MessageId};
use sqlx::Row;
use sqlx::sqlite::SqliteConnection;

use super::{Result, State, json, sequences};

/// Maximum number of failed attempts that are stored per message. The oldest are deleted first.
pub(crate) const ATTEMPTS_MAX: u32 = 20;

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
pub(crate) fn end_attempts(connection: &mut BlockingConnection, outcomes: &[StoredOutcome]) -> Result<()> {
    let rows = outcomes.iter().map(|outcome| {
        [
            Value::from(outcome.id),
            (outcome.state as i64).into(),
            outcome.due_ms.into(),
            outcome.is_released.into(),
            outcome.trace.as_deref().into(),
        ]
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
pub(crate) fn insert_failures(
    connection: &mut BlockingConnection,
    failures: &[Failure],
    now_ms: i64,
) -> Result<()> {
    let rows = failures.iter().map(|failure| {
        [
            Value::from(failure.id),
            failure.lease_number.into(),
            now_ms.into(),
            failure.code.as_str().into(),
            failure.message.as_str().into(),
            failure.trace.as_deref().into(),
        ]
    });
    connection.execute_each(
        "INSERT OR REPLACE INTO attempts (message_id, lease, ended_at, code, message, trace) \
         VALUES (?, ?, ?, ?, ?, ?)",
        rows,
    )?;
    let full = failures
        .iter()
        .filter(|failure| failure.lease_number > ATTEMPTS_MAX);
    connection.execute_each(
        "DELETE FROM attempts WHERE message_id = ?1 AND lease <= (SELECT lease FROM attempts \
         WHERE message_id = ?1 ORDER BY lease DESC LIMIT 1 OFFSET ?2)",
        full.map(|failure| [Value::from(failure.id), ATTEMPTS_MAX.into()]),
    )
}

/// Deletes messages. `failed` are those that can have failed attempts.
pub(crate) fn delete(
    connection: &mut BlockingConnection,
    ids: &[MessageId],
    failed: &[MessageId],
) -> Result<()> {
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
pub(crate) async fn selected(
    connection: &mut SqliteConnection,
    queue: i64,
    ids: &[MessageId],
    states: &[State],
) -> Result<Vec<Selected>> {
    let rows = sqlx::query(
        "SELECT m.id, m.state, m.order_key FROM json_each(?1) j CROSS JOIN messages m ON m.id = j.value \
         WHERE m.queue = ?2 AND m.state IN (SELECT value FROM json_each(?3))",
    )
    .bind(json(ids))
    .bind(queue)
    .bind(super::select::states_json(states))
    .fetch_all(connection)
    .await?;
    rows.iter()
        .map(|row| {
            Ok(Selected {
                id: row.try_get(0)?,
                state: State::from_row(row, 1)?,
                order_key: row.try_get(2)?,
            })
        })
        .collect()
}

/// Makes dead messages ready with all their tries. Returns their number. The `+` keeps SQLite from searching through all
/// dead messages of the queue.
pub(crate) async fn retry(
    connection: &mut SqliteConnection,
    queue: i64,
    ids: &[MessageId],
    now_ms: i64,
) -> Result<u64> {
    let result = sqlx::query(
        "UPDATE messages SET state = 2, attempt = 0, due_at = ?1, in_lane = order_key IS NOT NULL \
         WHERE id IN (SELECT value FROM json_each(?2)) AND +queue = ?3 AND +state = 8",
    )
    .bind(now_ms)
    .bind(json(ids))
    .bind(queue)
    .execute(connection)
    .await?;
    Ok(result.rows_affected())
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
pub(crate) async fn set_history(
    connection: &mut SqliteConnection,
    id: MessageId,
    history: &History,
) -> Result<()> {
    let omitted = history.attempts.len().saturating_sub(ATTEMPTS_MAX as usize);
    let attempts: Vec<_> = history.attempts[omitted..]
        .iter()
        .map(|attempt| {
            let trace = attempt.trace.map(|trace| trace.to_header());
            let error = &attempt.error;
            (
                attempt.lease_number,
                attempt.ended_ms,
                &error.code,
                &error.message,
                trace,
            )
        })
        .collect();
    let trace = history.attempts.last().and_then(|attempt| attempt.trace);
    sqlx::query(
        "UPDATE messages SET attempt = ?2, lease = ?3, attempt_trace = coalesce(?4, attempt_trace) WHERE id = ?1; \
         INSERT OR REPLACE INTO attempts (message_id, lease, ended_at, code, message, trace) \
         SELECT ?1, j.value ->> 0, j.value ->> 1, j.value ->> 2, j.value ->> 3, j.value ->> 4 FROM json_each(?5) j",
    )
    .bind(id)
    .bind(history.attempt)
    .bind(history.lease_number())
    .bind(trace.map(|trace| trace.to_header()))
    .bind(json(&attempts))
    .execute(connection)
    .await
    .map(drop)
}

/// Changes a message.
pub(crate) async fn edit(connection: &mut SqliteConnection, edited: &Edited<'_>) -> Result<()> {
    sqlx::query(
        "UPDATE messages SET state = ?2, due_at = coalesce(?3, due_at), priority = coalesce(?4, priority), \
         tries = coalesce(?5, tries), in_lane = order_key IS NOT NULL AND ?2 < 7 WHERE id = ?1; \
         UPDATE contents SET body = coalesce(?6, body) WHERE id = ?1",
    )
    .bind(edited.id)
    .bind(edited.state as i64)
    .bind(edited.due_ms)
    .bind(edited.priority)
    .bind(edited.tries)
    .bind(edited.body)
    .execute(connection)
    .await
    .map(drop)
}
