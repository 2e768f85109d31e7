//! SQL statements, one function each. `store/` has those for ids, lists, queues, topics and the schema, and for the home
//! node of a cluster with its state and its outbox.
//!
//! Changes that need more than one statement are functions of the database. `migrations/postgres` has them and the
//! rules for locks. Statements reach a message by its id, or by an index that is the only usable one, because the
//! statistics of a queue are always outdated. `state + 0` keeps other indexes out.

mod counter;
pub(super) mod entries;
pub(super) mod home;
mod list;
pub(super) mod outbox;
mod queues;
mod schema;
mod store_id;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::QueueName;
use cleave_protocol::api::queues::LastError;
use sqlx::postgres::{PgBindIterExt, PgConnection, PgHasArrayType, PgRow, Postgres};
use sqlx::{Connection, Encode, Row, Type};

use crate::transfer::ANSWER_BYTES_MAX;
use crate::{Envelope, Fence, Growth, Lease, MessageId, NewMessage, Settled, Settlement, lease_expired};

pub(super) use counter::{HighestId, has_all, now_ms, raise_ids};
pub(super) use list::{count, edit, ids, ids_after, message, page, page_sizes, status, stored_states};
pub(super) use queues::{all_queues, put_queue, set_paused, set_tries};
pub(super) use schema::{fixed_settings, migrate, prepare_connection};
pub(super) use store_id::store_id;
pub(super) use topics::{feed, keep_subscription, publish, put_topic, replay, subscribe, topics, trim_topic};

type Result<T> = sqlx::Result<T>;

/// Maximum size of a stored error text. Longer ones are truncated.
const ERROR_BYTES_MAX: usize = 4 << 10;
/// Maximum number of messages that one call of a database function changes, so that none takes long.
pub(super) const ROWS_MAX: u32 = 1_000;

/// Stored message, or the reason why it was not stored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stored {
    /// Id of the message, or offset in a topic. If its dedupe key is remembered, that of the earlier one.
    pub id: MessageId,
    /// False if there was no room for the message.
    pub is_accepted: bool,
}

/// Messages that were leased together.
#[derive(Debug)]
pub(super) struct Leased {
    pub leases: Vec<Lease>,
    /// Those whose bodies did not fit into the answer. They must be released.
    pub surplus: Vec<Fence>,
}

/// Result of a settlement.
#[derive(Debug, Clone)]
pub(super) struct Ended {
    pub id: MessageId,
    pub settled: Settled,
    /// Time until the next attempt.
    pub wait: Duration,
    /// The queue, if one of its messages may be ready now.
    pub ready_queue: Option<QueueName>,
}

/// Stores messages. Their queues must exist, and each dedupe key may occur only once.
pub(super) async fn enqueue(
    connection: &mut PgConnection,
    highest: &HighestId,
    messages: &[&NewMessage],
) -> Result<Vec<Stored>> {
    let grows = |message: &&NewMessage| message.backoff.growth == Growth::Exponential;
    let rows = sqlx::query(
        "SELECT _id, _accepted FROM cleave.enqueue($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11) \
         WHERE (SELECT last_value FROM cleave.message_ids) >= $12 ORDER BY _place",
    )
    .bind(column(messages, |message| message.queue.as_str()))
    .bind(column(messages, |message| message.priority))
    .bind(column(messages, |message| to_i32(message.tries)))
    .bind(column(messages, |message| to_ms(message.backoff.first)))
    .bind(column(messages, grows))
    .bind(column(messages, |message| to_ms(message.timeout)))
    .bind(column(messages, |message| to_ms(message.delay)))
    .bind(column(messages, |message| message.dedupe_key.as_deref()))
    .bind(column(messages, |message| message.order_key.as_deref()))
    .bind(column(messages, |message| {
        Envelope::from_message(message).to_json()
    }))
    .bind(column(messages, |message| &message.body[..]))
    .bind(highest.get())
    .fetch_all(connection)
    .await?;
    let stored = stored_from_rows(&rows, messages.len())?;
    stored.iter().for_each(|stored| highest.note(stored.id));
    Ok(stored)
}

/// Reads one [`Stored`] for each sent message.
fn stored_from_rows(rows: &[PgRow], expected: usize) -> Result<Vec<Stored>> {
    if rows.len() != expected {
        // An error of this kind closes the connections, and the next one repairs the database.
        return Err(sqlx::Error::Protocol(
            "the database has lost data; send again".to_owned(),
        ));
    }
    rows.iter()
        .map(|row| {
            Ok(Stored {
                id: row.try_get(0)?,
                is_accepted: row.try_get(1)?,
            })
        })
        .collect()
}

/// Leases the next messages of a queue, by priority, then by age.
///
/// A message that this version cannot read is left out. Its lease runs out, so it ends as a dead message.
pub(super) async fn lease(
    connection: &mut PgConnection,
    queue: &QueueName,
    count: u32,
    length: Duration,
) -> Result<Leased> {
    let rows = sqlx::query(
        "SELECT _id, _lease, _attempt, _tries, _until_ms, _timeout_ms, _enqueued_ms, _due_ms, _order_key, _topic, \
         _envelope, \
         CASE WHEN sum(octet_length(_body)) OVER (ORDER BY _priority DESC, _id) - octet_length(_body) < $4 \
           THEN _body END \
         FROM cleave.lease($1, $2, $3) ORDER BY _priority DESC, _id",
    )
    .bind(queue.as_str())
    .bind(i64::from(count))
    .bind(to_ms(length))
    .bind(ANSWER_BYTES_MAX as i64)
    .fetch_all(connection)
    .await?;
    let mut leases = Vec::with_capacity(rows.len());
    let mut surplus = Vec::new();
    for row in &rows {
        if row.try_get::<Option<&[u8]>, _>(11)?.is_none() {
            surplus.push(Fence {
                id: row.try_get(0)?,
                lease_number: to_u32(row.try_get(1)?),
                queue_number: 0,
                trace: None,
            });
            continue;
        }
        match lease_from_row(row) {
            Ok(lease) => leases.push(lease),
            Err(error) => {
                let id: MessageId = row.try_get(0)?;
                tracing::warn!(queue.name = %queue, message.id = id, %error, "cannot read a message from Postgres");
            }
        }
    }
    Ok(Leased { leases, surplus })
}

fn lease_from_row(row: &PgRow) -> Result<Lease> {
    let envelope = parse_envelope(row.try_get(10)?)?;
    Ok(Lease {
        id: row.try_get(0)?,
        lease_number: to_u32(row.try_get(1)?),
        queue_number: 0,
        attempt: to_u32(row.try_get(2)?),
        tries: to_u32(row.try_get(3)?),
        until_ms: row.try_get(4)?,
        timeout: from_ms(row.try_get(5)?),
        enqueued_ms: row.try_get(6)?,
        due_ms: row.try_get(7)?,
        caller: envelope.caller.clone(),
        handler: envelope.handler.clone(),
        function: envelope.function().map(Arc::new),
        type_hash: envelope.type_hash(),
        trace: envelope.trace(),
        headers: envelope.into_headers(row.try_get(9)?),
        order_key: row.try_get(8)?,
        body: Bytes::from(row.try_get::<Vec<u8>, _>(11)?),
    })
}

/// Ends leases. Each id may occur only once. Leases that had already ended are missing in the result.
pub(super) async fn settle(
    connection: &mut PgConnection,
    settlements: &[&(Fence, Settlement)],
) -> Result<Vec<Ended>> {
    let kind = |(_, settlement): &&(Fence, Settlement)| match settlement {
        Settlement::Done => 0_i16,
        Settlement::Failed(_) => 1,
        Settlement::Released(_) => 2,
        Settlement::FailedWith {
            retry_after: Some(_), ..
        } => 3,
        Settlement::FailedWith {
            retry_after: None, ..
        } => 4,
    };
    let delay = |(_, settlement): &&(Fence, Settlement)| match settlement {
        Settlement::Released(delay)
        | Settlement::FailedWith {
            retry_after: Some(delay),
            ..
        } => to_ms(*delay),
        _ => 0,
    };
    let error = |part: fn(&LastError) -> &str| {
        move |(_, settlement): &&(Fence, Settlement)| match settlement {
            Settlement::Failed(error) | Settlement::FailedWith { error, .. } => {
                let text = part(error);
                Some(to_text(&text[..text.floor_char_boundary(ERROR_BYTES_MAX)]))
            }
            Settlement::Done | Settlement::Released(_) => None,
        }
    };
    let rows = sqlx::query(
        "SELECT _id, _state, _due_ms, _wait_ms, _queue FROM cleave.settle($1, $2, $3, $4, $5, $6, $7, false)",
    )
    .bind(column(settlements, |(fence, _)| fence.id))
    .bind(column(settlements, |(fence, _)| to_i32(fence.lease_number)))
    .bind(column(settlements, kind))
    .bind(column(settlements, delay))
    .bind(column(settlements, |(fence, _)| {
        fence.trace.map(|trace| trace.to_header())
    }))
    .bind(column(settlements, error(|error| &error.code)))
    .bind(column(settlements, error(|error| &error.message)))
    .fetch_all(connection)
    .await?;
    rows.iter().map(ended_from_row).collect()
}

/// Like [`settle`], for successes whose leases have expired. It renews those leases first, unless their messages have
/// been leased again.
pub(super) async fn settle_late(
    connection: &mut PgConnection,
    successes: &[&(Fence, Settlement)],
) -> Result<Vec<Ended>> {
    let ids: Vec<MessageId> = successes.iter().map(|(fence, _)| fence.id).collect();
    let mut transaction = connection.begin().await?;
    lock_attempts(&mut transaction, &ids, &[]).await?;

    // A minute is longer than the server lets this transaction last.
    sqlx::query(
        "UPDATE cleave.messages m SET state = 1, due_ms = cleave.now_ms() + 60000 \
         WHERE m.id = ANY ($1::bigint[]) AND m.lease = ($2::integer[])[array_position($1::bigint[], m.id)] \
         AND (m.state + 0 = 1 OR m.state + 0 <> 4 \
           AND m.failures[cardinality(m.failures)]::json ->> 'code' = $3 \
           AND m.failures[cardinality(m.failures)]::json ->> 'lease' = m.lease::text)",
    )
    .bind(&ids)
    .bind(column(successes, |(fence, _)| to_i32(fence.lease_number)))
    .bind(lease_expired().code)
    .execute(&mut *transaction)
    .await?;

    let ended = settle(&mut transaction, successes).await?;
    transaction.commit().await?;
    Ok(ended)
}

fn ended_from_row(row: &PgRow) -> Result<Ended> {
    let ready_queue: Option<&str> = row.try_get(4)?;
    Ok(Ended {
        id: row.try_get(0)?,
        settled: match row.try_get::<i16, _>(1)? {
            4 => Settled::Done,
            5 => Settled::Dead,
            _ => Settled::Retry {
                due_ms: row.try_get(2)?,
            },
        },
        wait: from_ms(row.try_get(3)?),
        ready_queue: ready_queue
            .map(|queue| parse(queue, QueueName::parse))
            .transpose()?,
    })
}

/// Makes leases end at another time. Each id may occur only once. Returns the ids of those that had not ended.
pub(super) async fn extend(
    connection: &mut PgConnection,
    extensions: &[&(Fence, Duration)],
) -> Result<Vec<MessageId>> {
    sqlx::query_scalar(
        "UPDATE cleave.messages m \
         SET due_ms = cleave.now_ms() + ($3::bigint[])[array_position($1::bigint[], m.id)] \
         WHERE m.id = ANY ($1::bigint[]) AND m.state + 0 = 1 \
         AND m.lease = ($2::integer[])[array_position($1::bigint[], m.id)] AND m.due_ms > cleave.now_ms() \
         RETURNING m.id",
    )
    .bind(column(extensions, |(fence, _)| fence.id))
    .bind(column(extensions, |(fence, _)| to_i32(fence.lease_number)))
    .bind(column(extensions, |(_, length)| to_ms(*length)))
    .fetch_all(connection)
    .await
}

/// Lets later messages of order keys start, after those before them were leased. Only needed with a rate per key.
pub(super) async fn start_followers(
    connection: &mut PgConnection,
    queue: &QueueName,
    keys: &[String],
) -> Result<()> {
    sqlx::query("SELECT cleave.start_followers($1, $2)")
        .bind(queue.as_str())
        .bind(keys)
        .execute(connection)
        .await
        .map(drop)
}

/// Makes dead messages ready again with all their tries. Returns their number.
pub(super) async fn retry(connection: &mut PgConnection, ids: &[MessageId]) -> Result<u64> {
    let count: i64 = sqlx::query_scalar("SELECT cleave.retry_messages($1)")
        .bind(ids)
        .fetch_one(connection)
        .await?;
    Ok(count.unsigned_abs())
}

/// Deletes messages that are still in one of the given states. Returns their number.
pub(super) async fn delete(connection: &mut PgConnection, ids: &[MessageId], states: &[i16]) -> Result<u64> {
    let count: i64 = sqlx::query_scalar("SELECT cleave.delete_messages($1, $2)")
        .bind(ids)
        .bind(states)
        .fetch_one(connection)
        .await?;
    Ok(count.unsigned_abs())
}

/// Counts expired leases of a queue as failed attempts. Returns their number, at most [`ROWS_MAX`].
pub(super) async fn end_expired_leases(connection: &mut PgConnection, queue: &QueueName) -> Result<u64> {
    let error = lease_expired();
    let count: i64 = sqlx::query_scalar("SELECT cleave.end_expired_leases($1, $2, $3)")
        .bind(queue.as_str())
        .bind(error.code)
        .bind(error.message)
        .fetch_one(connection)
        .await?;
    Ok(count.unsigned_abs())
}

/// Makes delayed messages of a queue ready whose time has come. Returns their number, at most [`ROWS_MAX`].
pub(super) async fn end_delays(connection: &mut PgConnection, queue: &QueueName) -> Result<u64> {
    let count: i64 = sqlx::query_scalar("SELECT cleave.end_delays($1)")
        .bind(queue.as_str())
        .fetch_one(connection)
        .await?;
    Ok(count.unsigned_abs())
}

/// Returns for each of the queues when a message can be leased or a lease ends, if that will happen by itself.
pub(super) async fn next_events(
    connection: &mut PgConnection,
    queues: &[QueueName],
) -> Result<Vec<(QueueName, Duration)>> {
    let rows = sqlx::query("SELECT _queue, _wait_ms FROM cleave.next_events($1)")
        .bind(column(queues, QueueName::as_str))
        .fetch_all(connection)
        .await?;
    rows.iter()
        .map(|row| {
            Ok((
                parse(row.try_get(0)?, QueueName::parse)?,
                from_ms(row.try_get(1)?),
            ))
        })
        .collect()
}

/// Returns the queues in which a lease or delay has ended, or that can receive messages of their topic.
pub(super) async fn overdue_queues(connection: &mut PgConnection) -> Result<Vec<QueueName>> {
    let rows = sqlx::query("SELECT _queue FROM cleave.overdue_queues()")
        .fetch_all(connection)
        .await?;
    rows.iter()
        .map(|row| parse(row.try_get(0)?, QueueName::parse))
        .collect()
}

/// Deletes what is no longer needed. Returns true if there may be more.
pub(super) async fn purge(connection: &mut PgConnection) -> Result<bool> {
    sqlx::query_scalar("SELECT cleave.purge()")
        .fetch_one(connection)
        .await
}

/// Takes the locks that are needed to store the ends of attempts, see the migration. `keys` are the dedupe keys and
/// order keys of messages with their queues. Returns the messages that are still leased, with the numbers of their
/// leases.
pub(super) async fn lock_attempts(
    connection: &mut PgConnection,
    ids: &[MessageId],
    keys: &[(String, Option<&str>)],
) -> Result<Vec<(MessageId, u32)>> {
    let rows = sqlx::query("SELECT _id, _lease FROM cleave.lock_attempts($1, $2, $3)")
        .bind(ids)
        .bind(column(keys, |(queue, _)| queue.as_str()))
        .bind(column(keys, |(_, key)| *key))
        .fetch_all(connection)
        .await?;
    let read = |row: &PgRow| Ok((row.try_get(0)?, to_u32(row.try_get(1)?)));
    rows.iter().map(read).collect()
}

/// Returns one value of each row as an array, which is how a statement receives a batch.
fn column<'a, R, V>(rows: &'a [R], value: impl Fn(&'a R) -> V) -> impl Encode<'a, Postgres> + Type<Postgres>
where
    V: Encode<'a, Postgres> + Type<Postgres> + PgHasArrayType,
{
    rows.iter().map(value).bind_iter()
}

/// Returns a duration in ms, at most a century, so that its sum with a time is in range.
fn to_ms(duration: Duration) -> i64 {
    const CENTURY_MS: i64 = 100 * 366 * 24 * 3600 * 1000;
    i64::try_from(duration.as_millis()).map_or(CENTURY_MS, |ms| ms.min(CENTURY_MS))
}

fn from_ms(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn to_i32(number: u32) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn to_u32(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(0)
}

/// Replaces NUL, the only character that Postgres cannot store.
fn to_text(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

fn parse<T, E: std::error::Error + Send + Sync + 'static>(
    text: &str,
    parse: impl Fn(&str) -> std::result::Result<T, E>,
) -> Result<T> {
    parse(text).map_err(|error| sqlx::Error::Decode(error.into()))
}

fn parse_envelope(json: &str) -> Result<Envelope> {
    Envelope::from_json(json.as_bytes()).map_err(|error| sqlx::Error::Decode(error.into()))
}
