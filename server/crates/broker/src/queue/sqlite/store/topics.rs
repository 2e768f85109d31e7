//! SQL statements about topics: their messages, and the positions of the queues that receive them.

use std::ops::RangeInclusive;

use cleave_protocol::QueueName;
use cleave_queue_engines::ReplayFrom;
use cleave_sqlite::Connection;
use sqlx::sqlite::SqlitePool;

use super::{Result, parse_queue};

/// Offsets of a topic lie between two multiples of this number in the ids of `publications`.
const OFFSETS_PER_TOPIC: i64 = 1 << 40;
/// Number of body bytes after which [`publications`] returns no further message.
const PUBLICATION_BYTES_MAX: i64 = 4 << 20;

/// Returns the row id of a topic's message.
pub(crate) fn publication_id(topic: i64, offset: i64) -> i64 {
    topic * OFFSETS_PER_TOPIC + offset
}

/// Row of a topic.
#[derive(Debug, Clone)]
pub(crate) struct TopicRow {
    pub id: i64,
    pub name: QueueName,
    /// Offset of the oldest kept message, or the next one if there is none.
    pub first_offset: i64,
    /// Offset of the newest message, 0 if there never was one.
    pub last_offset: i64,
}

impl TopicRow {
    /// Returns the number of kept messages.
    pub(crate) fn messages(&self) -> u64 {
        (self.last_offset - self.first_offset + 1).unsigned_abs()
    }

    /// Returns the cursor, or the nearest possible one if the next message is deleted or was never published.
    pub(crate) fn clamp_cursor(&self, cursor: i64) -> i64 {
        cursor.clamp(self.first_offset - 1, self.last_offset)
    }
}

/// Returns all topics.
pub(crate) fn topics(connection: &Connection) -> Result<Vec<TopicRow>> {
    connection.query(
        "SELECT id, name, first_offset, last_offset FROM topics",
        (),
        |row| {
            Ok(TopicRow {
                id: row.get(0)?,
                name: parse_queue(row.get(1)?)?,
                first_offset: row.get(2)?,
                last_offset: row.get(3)?,
            })
        },
    )
}

/// Creates a topic unless it exists.
pub(crate) fn insert_topic(connection: &Connection, name: &QueueName) -> Result<()> {
    connection.execute(
        "INSERT INTO topics (name) VALUES (?) ON CONFLICT (name) DO NOTHING",
        [name.as_str()],
    )
}

/// Saves the offsets of topics.
pub(crate) fn save_topics(connection: &Connection, topics: &[TopicRow]) -> Result<()> {
    connection.execute_each(
        "UPDATE topics SET first_offset = ?, last_offset = ? WHERE id = ?",
        topics
            .iter()
            .map(|topic| (topic.first_offset, topic.last_offset, topic.id)),
    )
}

/// Returns all topics for readers, each with the publication time of its oldest kept message.
pub(crate) async fn read_topics(pool: &SqlitePool) -> Result<Vec<(TopicRow, Option<i64>)>> {
    let rows = sqlx::query_as(
        "SELECT t.id, t.name, t.first_offset, t.last_offset, p.published_at \
         FROM topics t LEFT JOIN publications p ON p.id = t.id * ? + t.first_offset",
    );
    let rows = rows.bind(OFFSETS_PER_TOPIC).fetch_all(pool).await?;
    let to_topic = |(id, name, first_offset, last_offset, oldest_ms)| {
        let name = parse_queue(name)?;
        Ok((
            TopicRow {
                id,
                name,
                first_offset,
                last_offset,
            },
            oldest_ms,
        ))
    };
    rows.into_iter().map(to_topic).collect()
}

/// Returns all cursors for readers, as (name of the queue, topic, offset).
pub(crate) async fn read_cursors(pool: &SqlitePool) -> Result<Vec<(String, i64, i64)>> {
    let rows =
        sqlx::query_as("SELECT q.name, c.topic, c.offset FROM cursors c JOIN queues q ON q.id = c.queue");
    Ok(rows.fetch_all(pool).await?)
}

/// Returns all cursors as (queue, topic, offset).
pub(crate) fn cursors(connection: &Connection) -> Result<Vec<(i64, i64, i64)>> {
    connection.rows("SELECT queue, topic, offset FROM cursors", ())
}

/// Stores the offset of the last message that a queue has received from a topic.
pub(crate) fn save_cursor(connection: &Connection, queue: i64, topic: i64, offset: i64) -> Result<()> {
    connection.execute(
        "INSERT INTO cursors (queue, topic, offset) VALUES (?, ?, ?) \
         ON CONFLICT (queue, topic) DO UPDATE SET offset = excluded.offset",
        (queue, topic, offset),
    )
}

/// A stored message of a topic. Trace and headers are copied as they are stored.
#[derive(Debug)]
pub(crate) struct Publication {
    id: i64,
    pub due_ms: i64,
    pub priority: i32,
    pub type_id: i64,
    pub order_key: Option<String>,
    pub trace: Option<String>,
    pub headers: Option<String>,
    pub body: Vec<u8>,
}

/// Returns messages of a topic from the start of the range on: at least one, and fewer than asked for if they are large.
pub(crate) fn publications(
    connection: &Connection,
    topic: i64,
    offsets: &RangeInclusive<i64>,
) -> Result<Vec<Publication>> {
    let mut publications = connection.query(
        "SELECT p.id, p.due_at, p.priority, p.type, p.order_key, p.trace, p.headers, p.body \
         FROM (SELECT id, sum(bytes) OVER (ORDER BY id) - bytes AS bytes_before \
           FROM (SELECT id, length(body) AS bytes FROM publications WHERE id BETWEEN ?1 AND ?2)) s \
         CROSS JOIN publications p ON p.id = s.id WHERE s.bytes_before < ?3",
        (
            publication_id(topic, *offsets.start()),
            publication_id(topic, *offsets.end()),
            PUBLICATION_BYTES_MAX,
        ),
        |row| {
            Ok(Publication {
                id: row.get(0)?,
                due_ms: row.get(1)?,
                priority: row.get(2)?,
                type_id: row.get(3)?,
                order_key: row.get(4)?,
                trace: row.get(5)?,
                headers: row.get(6)?,
                body: row.get(7)?,
            })
        },
    )?;
    // Sorting in the statement would copy the bodies.
    publications.sort_by_key(|publication| publication.id);
    Ok(publications)
}

/// Deletes messages of a topic.
pub(crate) fn delete_publications(
    connection: &Connection,
    topic: i64,
    offsets: &RangeInclusive<i64>,
) -> Result<()> {
    connection.execute(
        "DELETE FROM publications WHERE id BETWEEN ? AND ?",
        (
            publication_id(topic, *offsets.start()),
            publication_id(topic, *offsets.end()),
        ),
    )
}

/// Returns the offset of the last message in the range that was published before `before_ms`, if there is one.
pub(crate) fn expired_publications(
    connection: &Connection,
    topic: i64,
    offsets: &RangeInclusive<i64>,
    before_ms: i64,
) -> Result<Option<i64>> {
    let last: Option<i64> = connection.value(
        "SELECT max(id) FROM publications WHERE id BETWEEN ? AND ? AND published_at < ?",
        (
            publication_id(topic, *offsets.start()),
            publication_id(topic, *offsets.end()),
            before_ms,
        ),
    )?;
    Ok(last.map(|id| id - publication_id(topic, 0)))
}

/// Returns the offset of the first message that a queue receives. It can lie outside of the kept messages.
pub(crate) fn first_offset(connection: &Connection, topic: &TopicRow, from: ReplayFrom) -> Result<i64> {
    match from {
        ReplayFrom::Earliest => Ok(0),
        ReplayFrom::Latest => Ok(i64::MAX),
        ReplayFrom::Offset(offset) | ReplayFrom::SkipBefore(offset) => Ok(offset),
        ReplayFrom::Time(time_ms) => offset_since(connection, topic, time_ms),
    }
}

/// Returns the offset of the first kept message that was published at `time_ms` or later, or the next offset if there is
/// none.
fn offset_since(connection: &Connection, topic: &TopicRow, time_ms: i64) -> Result<i64> {
    let id: i64 = connection.value(
        "WITH RECURSIVE search (low, high) AS ( \
           SELECT ?1, ?2 + 1 \
           UNION ALL \
           SELECT CASE WHEN p.published_at < ?3 THEN (low + high) / 2 + 1 ELSE low END, \
             CASE WHEN p.published_at < ?3 THEN high ELSE (low + high) / 2 END \
           FROM search CROSS JOIN publications p ON p.id = (low + high) / 2 WHERE low < high) \
         SELECT low FROM search WHERE low >= high",
        (
            publication_id(topic.id, topic.first_offset),
            publication_id(topic.id, topic.last_offset),
            time_ms,
        ),
    )?;
    Ok(id - publication_id(topic.id, 0))
}
