//! SQL statements about queues: their settings and the numbers of their messages.

use std::collections::HashMap;

use cleave_db::{BlockingConnection, Value};
use messaging::{MessageId, QueueStatus};
use protocol::QueueName;
use protocol::api::queues::MessageState;
use sqlx::Row;
use sqlx::sqlite::{SqliteConnection, SqlitePool};

use super::{Result, State, parse_name};

/// Numbers of a queue's messages by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub ready: u64,
    pub leased: u64,
    /// Messages that wait for a delay or a retry.
    pub waiting: u64,
    /// Messages that wait for another one with the same order key.
    pub blocked: u64,
    pub done: u64,
    pub dead: u64,
}

impl Counts {
    /// Returns the number of messages that are neither done nor dead.
    pub(crate) fn unfinished(&self) -> u64 {
        self.ready + self.leased + self.waiting + self.blocked
    }

    /// Returns the number of messages that count towards the maximum of the queue.
    pub(crate) fn stored(&self) -> u64 {
        self.unfinished() + self.dead
    }

    pub(crate) fn add(&mut self, state: State, messages: u64) {
        *self.number_mut(state) += messages;
    }

    pub(crate) fn remove(&mut self, state: State, messages: u64) {
        let number = self.number_mut(state);
        *number = number.saturating_sub(messages);
    }

    fn number_mut(&mut self, state: State) -> &mut u64 {
        match state {
            State::Ready => &mut self.ready,
            State::Leased => &mut self.leased,
            State::Delayed | State::Retrying => &mut self.waiting,
            State::Blocked => &mut self.blocked,
            State::Done => &mut self.done,
            State::Dead => &mut self.dead,
        }
    }
}

/// Row of a queue.
#[derive(Debug, Clone)]
pub(crate) struct QueueRow {
    pub id: i64,
    pub name: QueueName,
    /// True if the messages are calls.
    pub calls: bool,
    /// Number of tries of the newest message.
    pub tries: u32,
    pub paused: bool,
    /// True if all unfinished messages with an order key are in the index `messages_lane`.
    pub all_in_lane: bool,
    /// Id of the newest message.
    pub last_id: MessageId,
    pub counts: Counts,
}

impl QueueRow {
    pub(crate) fn new(id: i64, name: QueueName, calls: bool, tries: u32) -> Self {
        Self {
            id,
            name,
            calls,
            tries,
            paused: false,
            all_in_lane: false,
            last_id: 0,
            counts: Counts::default(),
        }
    }
}

/// Returns all queues.
pub(crate) async fn queues(connection: &mut SqliteConnection) -> Result<Vec<QueueRow>> {
    let rows = sqlx::query(
        "SELECT id, name, calls, tries, paused, all_in_lane, last_id, ready, leased, waiting, blocked, done, dead \
         FROM queues",
    )
    .fetch_all(connection)
    .await?;
    rows.iter()
        .map(|row| {
            let count = |column: usize| row.try_get::<i64, _>(column).map(i64::unsigned_abs);
            Ok(QueueRow {
                id: row.try_get(0)?,
                name: parse_name(row, 1, QueueName::parse)?,
                calls: row.try_get(2)?,
                tries: row.try_get(3)?,
                paused: row.try_get(4)?,
                all_in_lane: row.try_get(5)?,
                last_id: row.try_get(6)?,
                counts: Counts {
                    ready: count(7)?,
                    leased: count(8)?,
                    waiting: count(9)?,
                    blocked: count(10)?,
                    done: count(11)?,
                    dead: count(12)?,
                },
            })
        })
        .collect()
}

/// Returns the ids of all queues by name.
pub(crate) async fn queue_names(pool: &SqlitePool) -> Result<HashMap<QueueName, i64>> {
    let rows = sqlx::query("SELECT name, id FROM queues").fetch_all(pool).await?;
    rows.iter()
        .map(|row| Ok((parse_name(row, 0, QueueName::parse)?, row.try_get(1)?)))
        .collect()
}

/// Returns the highest id that a message ever had.
pub(crate) fn last_id(queues: &[QueueRow]) -> MessageId {
    queues.iter().map(|queue| queue.last_id).max().unwrap_or(0)
}

/// Creates an empty queue and returns its id.
pub(crate) async fn insert_queue(
    connection: &mut SqliteConnection,
    name: &QueueName,
    calls: bool,
    tries: u32,
    now_ms: i64,
) -> Result<i64> {
    let result = sqlx::query("INSERT INTO queues (name, calls, tries, created_at) VALUES (?, ?, ?, ?)")
        .bind(name.as_str())
        .bind(calls)
        .bind(tries)
        .bind(now_ms)
        .execute(connection)
        .await?;
    Ok(result.last_insert_rowid())
}

/// Saves changed queues.
pub(crate) fn save_queues(connection: &mut BlockingConnection, queues: &[&QueueRow]) -> Result<()> {
    let rows = queues.iter().map(|queue| {
        let counts = &queue.counts;
        [
            Value::from(queue.tries),
            queue.paused.into(),
            queue.all_in_lane.into(),
            queue.last_id.into(),
            counts.ready.into(),
            counts.leased.into(),
            counts.waiting.into(),
            counts.blocked.into(),
            counts.done.into(),
            counts.dead.into(),
            queue.id.into(),
        ]
    });
    connection.execute_each(
        "UPDATE queues SET tries = ?, paused = ?, all_in_lane = ?, last_id = ?, ready = ?, leased = ?, waiting = ?, \
         blocked = ?, done = ?, dead = ? WHERE id = ?",
        rows,
    )
}

/// Returns the numbers of messages of all queues. The oldest ready message is the oldest one of each priority, because
/// the index is sorted by priority first.
pub(crate) async fn status(pool: &SqlitePool) -> Result<HashMap<QueueName, QueueStatus>> {
    let rows = sqlx::query(
        "SELECT q.name, q.ready, q.waiting + q.blocked, q.leased, q.dead, CASE WHEN q.ready > 0 THEN ( \
           WITH RECURSIVE priorities (priority) AS ( \
             SELECT max(priority) FROM messages WHERE queue = q.id AND state = 2 \
             UNION ALL SELECT (SELECT max(priority) FROM messages \
               WHERE queue = q.id AND state = 2 AND priority < p.priority) \
             FROM priorities p WHERE p.priority IS NOT NULL LIMIT ?1) \
           SELECT min((SELECT due_at FROM messages \
             WHERE queue = q.id AND state = 2 AND priority = p.priority ORDER BY id LIMIT 1)) FROM priorities p) \
         END FROM queues q",
    )
    .bind(PRIORITIES_MAX)
    .fetch_all(pool)
    .await?;
    rows.iter()
        .map(|row| {
            let count = |column: usize| row.try_get::<i64, _>(column).map(i64::unsigned_abs);
            let status = QueueStatus {
                ready: count(1)?,
                waiting: count(2)?,
                leased: count(3)?,
                dead: count(4)?,
                oldest_ready_ms: row.try_get(5)?,
            };
            Ok((parse_name(row, 0, QueueName::parse)?, status))
        })
        .collect()
}

/// Returns the number of a queue's messages in a state, or in all states.
pub(crate) async fn count_state(
    pool: &SqlitePool,
    queue: &QueueName,
    state: Option<MessageState>,
) -> Result<u64> {
    let row: Option<(i64, i64, i64, i64)> =
        sqlx::query_as("SELECT ready + waiting + blocked, leased, done, dead FROM queues WHERE name = ?")
            .bind(queue.as_str())
            .fetch_optional(pool)
            .await?;
    let (ready, leased, done, dead) = row.unwrap_or_default();
    let count = match state {
        Some(MessageState::Ready) => ready,
        Some(MessageState::Leased) => leased,
        Some(MessageState::Done) => done,
        Some(MessageState::Dead) => dead,
        None => ready + leased + done + dead,
    };
    Ok(count.unsigned_abs())
}

/// Number of priorities among which the oldest ready message is searched.
const PRIORITIES_MAX: i64 = 100;

/// Returns the version of SQLite.
pub(crate) async fn sqlite_version(connection: &mut SqliteConnection) -> Result<String> {
    sqlx::query_scalar("SELECT sqlite_version()")
        .fetch_one(connection)
        .await
}
