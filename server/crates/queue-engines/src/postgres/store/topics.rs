//! SQL statements about topics and subscriptions.

use std::collections::HashMap;

use cleave_protocol::QueueName;
use sqlx::Row;
use sqlx::postgres::PgConnection;

use super::{HighestId, Result, Stored, column, parse, stored_from_rows, to_ms};
use crate::{Envelope, NewMessage, ReplayFrom, Subscription, TopicOptions, TopicStatus};

/// Creates a topic or updates its settings.
pub(in crate::postgres) async fn put_topic(
    connection: &mut PgConnection,
    topic: &QueueName,
    options: &TopicOptions,
) -> Result<()> {
    sqlx::query(
        "INSERT INTO cleave.topics (name, retention_ms, messages_max, dedupe_ms) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (name) DO UPDATE SET retention_ms = excluded.retention_ms, \
           messages_max = excluded.messages_max, dedupe_ms = excluded.dedupe_ms",
    )
    .bind(topic.as_str())
    .bind(to_ms(options.retention))
    .bind(i64::try_from(options.messages_max).unwrap_or(i64::MAX))
    .bind(to_ms(options.dedupe_window))
    .execute(connection)
    .await
    .map(drop)
}

/// Subscribes a queue to a topic. An existing subscription to this topic continues at its cursor.
pub(in crate::postgres) async fn subscribe(
    connection: &mut PgConnection,
    queue: &QueueName,
    subscription: &Subscription,
) -> Result<()> {
    let (kind, value) = position(subscription.start);
    sqlx::query(
        "INSERT INTO cleave.subscriptions AS s (queue, topic, received, seen_ms) \
         VALUES ($1, $2, cleave.offset_before($2, $3, $4), cleave.now_ms()) \
         ON CONFLICT (queue) DO UPDATE SET topic = excluded.topic, seen_ms = excluded.seen_ms, \
           received = CASE WHEN s.topic = excluded.topic THEN s.received ELSE excluded.received END",
    )
    .bind(queue.as_str())
    .bind(subscription.topic.as_str())
    .bind(kind)
    .bind(value)
    .execute(connection)
    .await
    .map(drop)
}

/// Notes that a machine still has a subscription in its configuration.
pub(in crate::postgres) async fn keep_subscription(
    connection: &mut PgConnection,
    queue: &QueueName,
) -> Result<()> {
    sqlx::query("UPDATE cleave.subscriptions SET seen_ms = cleave.now_ms() WHERE queue = $1")
        .bind(queue.as_str())
        .execute(connection)
        .await
        .map(drop)
}

/// Appends messages to topics. Each dedupe key may occur only once.
pub(in crate::postgres) async fn publish(
    connection: &mut PgConnection,
    messages: &[&NewMessage],
) -> Result<Vec<Stored>> {
    let rows = sqlx::query(
        "SELECT _offset, _accepted FROM cleave.publish($1, $2, $3, $4, $5, $6, $7) ORDER BY _place",
    )
    .bind(column(messages, |message| message.queue.as_str()))
    .bind(column(messages, |message| message.priority))
    .bind(column(messages, |message| to_ms(message.delay)))
    .bind(column(messages, |message| message.dedupe_key.as_deref()))
    .bind(column(messages, |message| message.order_key.as_deref()))
    .bind(column(messages, |message| {
        Envelope::from_message(message).to_json()
    }))
    .bind(column(messages, |message| &message.body[..]))
    .fetch_all(connection)
    .await?;
    stored_from_rows(&rows, messages.len())
}

/// Copies the next messages of its topic into a queue. Returns their number.
pub(in crate::postgres) async fn feed(
    connection: &mut PgConnection,
    highest: &HighestId,
    queue: &QueueName,
) -> Result<u64> {
    let count: i64 = sqlx::query_scalar(
        "SELECT CASE WHEN last_value >= $2 THEN cleave.feed($1) ELSE 0 END FROM cleave.message_ids",
    )
    .bind(queue.as_str())
    .bind(highest.get())
    .fetch_one(connection)
    .await?;
    Ok(count.unsigned_abs())
}

/// Moves the cursor of a queue. Returns the number of messages that it then receives, or `None` without a subscription.
pub(in crate::postgres) async fn replay(
    connection: &mut PgConnection,
    queue: &QueueName,
    from: ReplayFrom,
) -> Result<Option<u64>> {
    let (kind, value) = position(from);
    let count: Option<i64> = sqlx::query_scalar(
        "UPDATE cleave.subscriptions s \
         SET received = GREATEST(cleave.offset_before(s.topic, $2, $3), CASE WHEN $4 THEN s.received END) \
         FROM cleave.topics t WHERE s.queue = $1 AND t.name = s.topic RETURNING t.last_offset - s.received",
    )
    .bind(queue.as_str())
    .bind(kind)
    .bind(value)
    .bind(matches!(from, ReplayFrom::SkipBefore(_)))
    .fetch_optional(connection)
    .await?;
    Ok(count.map(i64::unsigned_abs))
}

/// Returns a position as the functions of the database expect it: its kind and its value.
fn position(from: ReplayFrom) -> (i16, i64) {
    match from {
        ReplayFrom::Earliest => (0, 0),
        ReplayFrom::Latest => (1, 0),
        ReplayFrom::Offset(offset) | ReplayFrom::SkipBefore(offset) => (2, offset),
        ReplayFrom::Time(ms) => (3, ms),
    }
}

/// Returns the state of all topics.
pub(in crate::postgres) async fn topics(connection: &mut PgConnection) -> Result<Vec<TopicStatus>> {
    let rows = sqlx::query("SELECT topic, queue, received FROM cleave.subscriptions ORDER BY queue")
        .fetch_all(&mut *connection)
        .await?;
    let mut cursors: HashMap<QueueName, Vec<(QueueName, i64)>> = HashMap::new();
    for row in &rows {
        let topic = parse(row.try_get(0)?, QueueName::parse)?;
        let queue = parse(row.try_get(1)?, QueueName::parse)?;
        cursors.entry(topic).or_default().push((queue, row.try_get(2)?));
    }
    let rows = sqlx::query(
        "SELECT t.name, t.last_offset, o.message_offset, o.published_ms FROM cleave.topics t \
         LEFT JOIN LATERAL ( \
           SELECT m.message_offset, m.published_ms FROM cleave.topic_messages m WHERE m.topic = t.name \
           ORDER BY m.message_offset LIMIT 1 \
         ) AS o ON true ORDER BY t.name",
    )
    .fetch_all(connection)
    .await?;
    rows.iter()
        .map(|row| {
            let name = parse(row.try_get(0)?, QueueName::parse)?;
            let last_offset: i64 = row.try_get(1)?;
            let oldest: Option<i64> = row.try_get(2)?;
            Ok(TopicStatus {
                cursors: cursors.remove(&name).unwrap_or_default(),
                name,
                messages: oldest.map_or(0, |oldest| (last_offset - oldest + 1).unsigned_abs()),
                last_offset,
                oldest_ms: row.try_get(3)?,
            })
        })
        .collect()
}

/// Deletes messages of a topic that are too old or too many. Returns their number, at most [`super::ROWS_MAX`].
pub(in crate::postgres) async fn trim_topic(connection: &mut PgConnection, topic: &QueueName) -> Result<u64> {
    let count: i64 = sqlx::query_scalar("SELECT cleave.trim_topic($1)")
        .bind(topic.as_str())
        .fetch_one(connection)
        .await?;
    Ok(count.unsigned_abs())
}
