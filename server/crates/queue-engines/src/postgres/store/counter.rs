//! SQL statements about the sequence of message ids, which a restore or a failover can set back.

use std::sync::atomic::{AtomicI64, Ordering};

use sqlx::Connection;
use sqlx::postgres::PgConnection;

use super::Result;
use crate::{MessageId, id_floor};
use cleave_postgres::error::{SCHEMA_MISSING, has_code};

/// Class and number of the lock for raising the sequence.
const RAISE_LOCK: (i32, i32) = (1_129_071_937, 66);
/// Smallest step of a raise. Others take ids between the reading and the setting of the sequence, but never so many.
const RAISE_MIN: i64 = 100_000;

/// Highest id that this machine has seen. Statements assign no ids while the sequence is below it.
#[derive(Debug, Default)]
pub(in crate::postgres) struct HighestId(AtomicI64);

impl HighestId {
    pub fn get(&self) -> MessageId {
        self.0.load(Ordering::Relaxed)
    }

    pub fn note(&self, id: MessageId) {
        self.0.fetch_max(id, Ordering::Relaxed);
    }
}

/// Returns the time of the server, in ms since the Unix epoch.
pub(in crate::postgres) async fn now_ms(connection: &mut PgConnection) -> Result<i64> {
    sqlx::query_scalar("SELECT cleave.now_ms()")
        .fetch_one(connection)
        .await
}

/// Makes all later ids greater than `id`, than those that this machine has seen, and than those of any lost data.
pub(in crate::postgres) async fn raise_ids(
    connection: &mut PgConnection,
    highest: &HighestId,
    id: MessageId,
) -> Result<()> {
    let floor = id_floor(now_ms(connection).await?).max(highest.get()).max(id);
    let mut transaction = connection.begin().await?;
    sqlx::query("SELECT pg_advisory_xact_lock($1, $2)")
        .bind(RAISE_LOCK.0)
        .bind(RAISE_LOCK.1)
        .execute(&mut *transaction)
        .await?;
    sqlx::query(
        "SELECT setval('cleave.message_ids', greatest($1, last_value + $2)) FROM cleave.message_ids \
         WHERE last_value < $1",
    )
    .bind(floor)
    .bind(RAISE_MIN)
    .execute(&mut *transaction)
    .await?;
    transaction.commit().await?;
    highest.note(floor);
    Ok(())
}

/// Returns true if the database has assigned the highest id, and has the queues, topics and subscribed queues.
///
/// Waits for no lock: while a table is locked, as during a restore, it counts as complete.
pub(in crate::postgres) async fn has_all(
    connection: &mut PgConnection,
    highest: &HighestId,
    [queues, topics, subscribed]: [Vec<&str>; 3],
) -> Result<bool> {
    let mut transaction = connection
        .begin_with("BEGIN; SET LOCAL lock_timeout = '100ms'")
        .await?;
    let found = sqlx::query_scalar(
        "SELECT (SELECT last_value FROM cleave.message_ids) >= $1 \
           AND (SELECT count(*) FROM cleave.queues WHERE name = ANY ($2)) = cardinality($2) \
           AND (SELECT count(*) FROM cleave.topics WHERE name = ANY ($3)) = cardinality($3) \
           AND (SELECT count(*) FROM cleave.subscriptions WHERE queue = ANY ($4)) = cardinality($4)",
    )
    .bind(highest.get())
    .bind(queues)
    .bind(topics)
    .bind(subscribed)
    .fetch_one(&mut *transaction)
    .await;
    transaction.rollback().await?;
    match found {
        Err(error) if has_code(&error, &SCHEMA_MISSING) => Ok(false),
        Err(error) if has_code(&error, &["55P03"]) => Ok(true),
        found => found,
    }
}
