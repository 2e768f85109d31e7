//! SQL statements that find selected messages. They use the read-only pool, so the writer never waits for
//! them.
//!
//! No index has the messages of a queue in the order of their ids, because every message would pay for it. Instead, the
//! first messages of each state and priority are merged: `messages_queue` has them in order. A queue has few priorities.

use std::ops::Range;

use cleave_protocol::api::queues::MessageState;
use cleave_queue_engines::{MessageId, Selection};
use sqlx::query::Query;
use sqlx::sqlite::{Sqlite, SqliteArguments, SqliteExecutor, SqlitePool};
use sqlx::{AssertSqlSafe, Row};

use super::{Result, State, json};

/// Messages that an operation concerns.
///
/// The parameters of its statements are: 1 name of the queue, 2 states, 3 and 4 first id and id after the last one,
/// 5 limit, 6 order key, 7 and 8 start and end of the period, 9 ids, 10 text of the error. Not every statement uses all.
pub(crate) struct Scope<'a> {
    selection: &'a Selection,
    states: &'static [State],
    ids: Range<MessageId>,
}

/// All states except [`State::Done`].
const NOT_DONE: &[State] = &[
    State::Ready,
    State::Leased,
    State::Delayed,
    State::Retrying,
    State::Blocked,
    State::Dead,
];

/// States of messages that wait for a time or for another message.
pub(super) const DELAYED: &[State] = &[State::Delayed, State::Retrying, State::Blocked];

/// Returns the stored states of a state of the API, or all.
pub(crate) const fn states(state: Option<MessageState>) -> &'static [State] {
    match state {
        None => &State::ALL,
        Some(MessageState::Ready) => &[State::Ready, State::Delayed, State::Retrying, State::Blocked],
        Some(MessageState::Leased) => &[State::Leased],
        Some(MessageState::Done) => &[State::Done],
        Some(MessageState::Dead) => &[State::Dead],
    }
}

/// Returns the stored numbers of states as JSON.
pub(super) fn states_json(states: &[State]) -> String {
    let numbers: Vec<i64> = states.iter().map(|state| *state as i64).collect();
    json(&numbers)
}

impl<'a> Scope<'a> {
    /// Creates a scope of the selected messages that have an id in `ids`.
    pub(crate) fn new(selection: &'a Selection, ids: Range<MessageId>) -> Self {
        let states: &[State] = match (selection.state, selection.delayed) {
            (Some(MessageState::Ready), Some(false)) => &[State::Ready],
            (Some(MessageState::Ready), Some(true)) => DELAYED,
            (state, _) => states(state),
        };
        Self {
            states,
            selection,
            ids,
        }
    }

    /// Excludes done messages, whatever states the selection has.
    pub(crate) fn without_done(self) -> Self {
        Self {
            states: NOT_DONE,
            ..self
        }
    }

    /// Returns the conditions that concern a message `m` itself.
    fn conditions(&self) -> String {
        let selection = self.selection;
        let mut sql = String::from(" AND m.id >= ?3 AND m.id < ?4");
        for (is_used, condition) in [
            (selection.key.is_some(), " AND m.order_key = ?6"),
            (selection.since_ms.is_some(), " AND m.enqueued_at >= ?7"),
            (selection.until_ms.is_some(), " AND m.enqueued_at < ?8"),
        ] {
            if is_used {
                sql.push_str(condition);
            }
        }
        sql
    }

    /// Returns the part of a statement from `FROM` on that selects messages `m` by their errors or ids, and the column that
    /// has them in order. Returns `None` if the selection has neither.
    fn few_messages(&self) -> Option<(String, &'static str)> {
        let (source, order, ids) = match (&self.selection.error, self.selection.ids.is_none()) {
            (None, true) => return None,
            (None, false) => (
                "(SELECT DISTINCT value AS id FROM json_each(?9)) s CROSS JOIN messages m ON m.id = s.id WHERE true",
                "s.id",
                "",
            ),
            (Some(_), is_any_id) => (
                "attempts a CROSS JOIN messages m ON m.id = a.message_id WHERE a.message_id >= ?3 \
                 AND a.message_id < ?4 \
                 AND NOT EXISTS (SELECT 1 FROM attempts n WHERE n.message_id = a.message_id AND n.lease > a.lease)",
                "a.message_id",
                if is_any_id { "" } else { " AND m.id IN (SELECT value FROM json_each(?9))" },
            ),
        };
        let error = self.selection.error().map_or_else(String::new, |search| {
            let [code, message] = ["a.code", "a.message"].map(|column| search.lower_sql(column));
            format!(" AND (instr({code}, ?10) > 0 OR instr({message}, ?10) > 0)")
        });
        let conditions = self.conditions();
        let sql = format!(
            "FROM {source}{error}{ids} AND m.queue = (SELECT id FROM queues WHERE name = ?1) \
             AND m.state IN (SELECT value FROM json_each(?2)){conditions}"
        );
        Some((sql, order))
    }

    fn query(&self, sql: String, limit: u32) -> Query<'static, Sqlite, SqliteArguments> {
        let selection = self.selection;
        sqlx::query(AssertSqlSafe(sql))
            .bind(selection.queue.as_str())
            .bind(states_json(self.states))
            .bind(self.ids.start)
            .bind(self.ids.end)
            .bind(limit)
            .bind(selection.key())
            .bind(selection.since_ms)
            .bind(selection.until_ms)
            .bind(selection.ids().map(json))
            .bind(selection.error().map(|search| search.text))
    }
}

/// Order in which messages are found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    NewestFirst,
    OldestFirst,
}

/// Returns the first messages of a scope.
pub(crate) async fn find(
    reader: impl SqliteExecutor<'_>,
    scope: &Scope<'_>,
    order: Order,
    limit: u32,
) -> Result<Vec<MessageId>> {
    let direction = match order {
        Order::NewestFirst => "DESC",
        Order::OldestFirst => "ASC",
    };
    let sql = match scope.few_messages() {
        Some((messages, column)) => format!("SELECT m.id {messages} ORDER BY {column} {direction} LIMIT ?5"),
        None => format!(
            "WITH RECURSIVE target AS MATERIALIZED (SELECT id AS queue FROM queues WHERE name = ?1), \
             parts (queue, state, priority) AS ( \
               SELECT t.queue, j.value, (SELECT max(priority) FROM messages WHERE queue = t.queue AND state = j.value) \
               FROM target t CROSS JOIN json_each(?2) j \
               UNION ALL \
               SELECT queue, state, (SELECT max(m.priority) FROM messages m \
                 WHERE m.queue = p.queue AND m.state = p.state AND m.priority < p.priority) \
               FROM parts p WHERE priority IS NOT NULL) \
             SELECT found.id FROM parts p CROSS JOIN messages found ON found.id IN ( \
               SELECT m.id FROM messages m WHERE m.queue = p.queue AND m.state = p.state AND m.priority = p.priority\
               {} ORDER BY m.id {direction} LIMIT ?5) \
             ORDER BY found.id {direction} LIMIT ?5",
            scope.conditions()
        ),
    };
    let rows = scope.query(sql, limit).fetch_all(reader).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Returns the number of messages of a scope.
pub(crate) async fn count(pool: &SqlitePool, scope: &Scope<'_>) -> Result<u64> {
    let sql = match scope.few_messages() {
        Some((messages, _)) => format!("SELECT count(*) {messages}"),
        None => format!(
            "SELECT count(*) FROM messages m WHERE m.queue = (SELECT id FROM queues WHERE name = ?1) \
             AND m.state IN (SELECT value FROM json_each(?2)){}",
            scope.conditions()
        ),
    };
    let row = scope.query(sql, 0).fetch_one(pool).await?;
    Ok(row.try_get(0)?)
}

/// Returns the first id from which all messages were sent at `time_ms` or later. It is exact unless the clock was set
/// back between two messages, so the period is always checked too.
pub(crate) async fn ids_since(pool: &SqlitePool, time_ms: i64) -> Result<MessageId> {
    let search = sqlx::query_scalar(
        "WITH RECURSIVE search (low, high) AS ( \
           SELECT coalesce((SELECT min(id) FROM messages), 0), coalesce((SELECT max(id) FROM messages), 0) + 1 \
           UNION ALL \
           SELECT CASE WHEN (SELECT enqueued_at FROM messages WHERE id >= (low + high) / 2 ORDER BY id LIMIT 1) < ?1 \
               THEN (low + high) / 2 + 1 ELSE low END, \
             CASE WHEN (SELECT enqueued_at FROM messages WHERE id >= (low + high) / 2 ORDER BY id LIMIT 1) < ?1 \
               THEN high ELSE (low + high) / 2 END \
           FROM search WHERE low < high) \
         SELECT low FROM search WHERE low >= high",
    );
    Ok(search.bind(time_ms).fetch_one(pool).await?)
}
