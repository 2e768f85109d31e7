//! SQL statements about queues: their settings and the numbers of their messages.

use std::collections::HashMap;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use cleave_queue_engines::{MessageId, QueueStatus};
use cleave_sqlite::Connection;
use sqlx::Row;
use sqlx::sqlite::SqlitePool;

use super::{Result, State, parse_queue};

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
pub(crate) fn queues(connection: &Connection) -> Result<Vec<QueueRow>> {
    connection.query(
        "SELECT id, name, calls, tries, paused, all_in_lane, last_id, ready, leased, waiting, \
         blocked, done, dead FROM queues",
        (),
        |row| {
            Ok(QueueRow {
                id: row.get(0)?,
                name: parse_queue(row.get(1)?)?,
                calls: row.get(2)?,
                tries: row.get(3)?,
                paused: row.get(4)?,
                all_in_lane: row.get(5)?,
                last_id: row.get(6)?,
                counts: Counts {
                    ready: row.get(7)?,
                    leased: row.get(8)?,
                    waiting: row.get(9)?,
                    blocked: row.get(10)?,
                    done: row.get(11)?,
                    dead: row.get(12)?,
                },
            })
        },
    )
}

/// Returns the highest id that a message ever had.
pub(crate) fn last_id(queues: &[QueueRow]) -> MessageId {
    queues.iter().map(|queue| queue.last_id).max().unwrap_or(0)
}

/// Creates an empty queue and returns its id.
pub(crate) fn insert_queue(
    connection: &Connection,
    name: &QueueName,
    calls: bool,
    tries: u32,
    now_ms: i64,
) -> Result<i64> {
    connection.value(
        "INSERT INTO queues (name, calls, tries, created_at) VALUES (?, ?, ?, ?) RETURNING id",
        (name.as_str(), calls, tries, now_ms),
    )
}

/// Saves changed queues.
pub(crate) fn save_queues(connection: &Connection, queues: &[&QueueRow]) -> Result<()> {
    let rows = queues.iter().map(|queue| {
        let counts = &queue.counts;
        (
            queue.tries,
            queue.paused,
            queue.all_in_lane,
            queue.last_id,
            counts.ready,
            counts.leased,
            counts.waiting,
            counts.blocked,
            counts.done,
            counts.dead,
            queue.id,
        )
    });
    connection.execute_each(
        "UPDATE queues SET tries = ?, paused = ?, all_in_lane = ?, last_id = ?, ready = ?, \
         leased = ?, waiting = ?, blocked = ?, done = ?, dead = ? WHERE id = ?",
        rows,
    )
}

/// Returns the numbers of messages of all queues. The oldest message is among the first ones of each state and priority,
/// because the index is sorted by these.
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
         END, q.done, CASE WHEN q.ready + q.waiting + q.blocked + q.leased > 0 THEN ( \
           WITH RECURSIVE parts (state, priority) AS ( \
             SELECT j.value, (SELECT min(priority) FROM messages WHERE queue = q.id AND state = j.value) \
             FROM json_each('[2, 3, 4, 5, 6]') j \
             UNION ALL SELECT p.state, (SELECT min(priority) FROM messages \
               WHERE queue = q.id AND state = p.state AND priority > p.priority) \
             FROM parts p WHERE p.priority IS NOT NULL LIMIT ?2) \
           SELECT min((SELECT enqueued_at FROM messages \
             WHERE queue = q.id AND state = p.state AND priority = p.priority ORDER BY id LIMIT 1)) FROM parts p) \
         END FROM queues q",
    )
    .bind(PRIORITIES_MAX)
    .bind(PARTS_MAX)
    .fetch_all(pool)
    .await?;
    rows.iter()
        .map(|row| {
            let status = QueueStatus {
                ready: row.try_get(1)?,
                waiting: row.try_get(2)?,
                leased: row.try_get(3)?,
                dead: row.try_get(4)?,
                oldest_ready_ms: row.try_get(5)?,
                done: row.try_get(6)?,
                oldest_sent_ms: row.try_get(7)?,
            };
            Ok((parse_queue(row.try_get(0)?)?, status))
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
/// Number of pairs of a state and a priority among which the oldest message is searched. Low priorities come first, because
/// they wait longest.
const PARTS_MAX: i64 = 5_000;
