//! SQL statements about the home node of a cluster, and the files and the document that it keeps for the next one.

use std::time::Duration;

use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{Connection as _, Row};

use super::{Result, to_ms};
use crate::postgres::home::{CurrentHome, StoredFile};

/// Class of the locks that the connections of a home node hold. The number of such a lock is the epoch.
const HOME_LOCK_CLASS: i32 = 1_129_071_938;
/// Start of the numbers of epochs (2026-01-01), in seconds since the Unix epoch.
const EPOCHS_BEGIN_S: i64 = 1_767_225_600;

/// Marks the connection as one of the home node of an epoch, until it ends. Returns false if another node is home.
pub(in crate::postgres) async fn hold_epoch(connection: &mut PgConnection, epoch: u32) -> Result<bool> {
    sqlx::query("SELECT pg_advisory_lock_shared($1, $2)")
        .bind(HOME_LOCK_CLASS)
        .bind(epoch.cast_signed())
        .execute(&mut *connection)
        .await?;
    // Another statement, because it must see what was committed before the lock was taken. So the next home node either
    // finds the lock or is found here.
    sqlx::query_scalar("SELECT EXISTS (SELECT FROM cleave.home WHERE epoch = $1)")
        .bind(i64::from(epoch))
        .fetch_one(connection)
        .await
}

/// Returns the home node, if there has ever been one.
pub(in crate::postgres) async fn current_home(connection: &mut PgConnection) -> Result<Option<CurrentHome>> {
    let row = sqlx::query("SELECT epoch, address, renewed_at::text, takeover_ms FROM cleave.home")
        .fetch_optional(connection)
        .await?;
    let read = |row: PgRow| {
        Ok(CurrentHome {
            epoch: to_epoch(row.try_get(0)?)?,
            address: row.try_get(1)?,
            confirmed_at: row.try_get(2)?,
            takeover_after: Duration::from_millis(row.try_get::<i64, _>(3)?.unsigned_abs()),
        })
    };
    row.map(read).transpose()
}

/// Makes a node home if there is no other that has confirmed within `takeover_after` that it is home, or within its own
/// longer time. Returns the new epoch, which is higher than `former_epoch`.
pub(in crate::postgres) async fn become_home(
    connection: &mut PgConnection,
    address: &str,
    takeover_after: Duration,
    former_epoch: u32,
) -> Result<Option<u32>> {
    let epoch: Option<i64> = sqlx::query_scalar(
        "INSERT INTO cleave.home AS h (id, epoch, address, renewed_at, takeover_ms) \
         SELECT 1, greatest($4 + 1, floor(extract(epoch FROM clock_timestamp()))::bigint - $3), $1, \
           clock_timestamp(), $2 \
         ON CONFLICT (id) DO UPDATE SET epoch = greatest(h.epoch + 1, excluded.epoch), address = excluded.address, \
           renewed_at = excluded.renewed_at, takeover_ms = excluded.takeover_ms \
         WHERE h.renewed_at <= clock_timestamp() - greatest($2, h.takeover_ms) * interval '1 ms' \
         RETURNING h.epoch",
    )
    .bind(address)
    .bind(to_ms(takeover_after))
    .bind(EPOCHS_BEGIN_S)
    .bind(i64::from(former_epoch))
    .fetch_optional(connection)
    .await?;
    epoch.map(to_epoch).transpose()
}

/// Confirms that a node is still home. Returns false if another one is.
pub(in crate::postgres) async fn stay_home(connection: &mut PgConnection, epoch: u32) -> Result<bool> {
    let updated = sqlx::query("UPDATE cleave.home SET renewed_at = clock_timestamp() WHERE epoch = $1")
        .bind(i64::from(epoch))
        .execute(connection)
        .await?;
    Ok(updated.rows_affected() > 0)
}

/// Lets another node become home at once.
pub(in crate::postgres) async fn leave_home(connection: &mut PgConnection, epoch: u32) -> Result<()> {
    sqlx::query("UPDATE cleave.home SET renewed_at = '-infinity' WHERE epoch = $1")
        .bind(i64::from(epoch))
        .execute(connection)
        .await
        .map(drop)
}

/// Returns the user of another home node if this one has no permission to end its connections.
pub(in crate::postgres) async fn protected_home_user(
    connection: &mut PgConnection,
) -> Result<Option<String>> {
    sqlx::query_scalar(
        "SELECT r.rolname::text FROM pg_locks l \
         JOIN pg_stat_activity a ON a.pid = l.pid JOIN pg_roles r ON r.oid = a.usesysid \
         WHERE l.locktype = 'advisory' AND l.objsubid = 2 AND l.classid::bigint = $1 \
           AND a.datname = current_database() AND current_setting('is_superuser') = 'off' \
           AND (r.rolsuper OR NOT (pg_has_role(r.oid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE'))) \
         LIMIT 1",
    )
    .bind(i64::from(HOME_LOCK_CLASS))
    .fetch_optional(connection)
    .await
}

/// Ends the connections of home nodes of other epochs. Returns the number of those that have not ended yet.
pub(in crate::postgres) async fn end_former_homes(connection: &mut PgConnection, epoch: u32) -> Result<i64> {
    sqlx::query_scalar(
        "SELECT count(pg_terminate_backend(l.pid)) FROM pg_locks l \
         WHERE l.locktype = 'advisory' AND l.objsubid = 2 AND l.classid::bigint = $1 AND l.objid::bigint <> $2 \
           AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())",
    )
    .bind(i64::from(HOME_LOCK_CLASS))
    .bind(i64::from(epoch))
    .fetch_one(connection)
    .await
}

/// Returns the document with its revision.
pub(in crate::postgres) async fn document(connection: &mut PgConnection) -> Result<Option<(u64, String)>> {
    let row = sqlx::query("SELECT revision, content FROM cleave.home_document")
        .fetch_optional(connection)
        .await?;
    let read = |row: PgRow| Ok((row.try_get::<i64, _>(0)?.unsigned_abs(), row.try_get(1)?));
    row.map(read).transpose()
}

/// Replaces the document. Returns false if the stored revision is not the one before.
pub(in crate::postgres) async fn replace_document(
    connection: &mut PgConnection,
    revision: u64,
    content: &str,
) -> Result<bool> {
    let replaced = sqlx::query(
        "INSERT INTO cleave.home_document AS d (id, revision, content) \
         SELECT 1, $1, $2 WHERE $1 = 1 OR EXISTS (SELECT FROM cleave.home_document) \
         ON CONFLICT (id) DO UPDATE SET revision = excluded.revision, content = excluded.content \
         WHERE d.revision = excluded.revision - 1",
    )
    .bind(revision.cast_signed())
    .bind(content)
    .execute(connection)
    .await?;
    Ok(replaced.rows_affected() > 0)
}

/// Returns all files without their content, sorted by name.
pub(in crate::postgres) async fn files(connection: &mut PgConnection) -> Result<Vec<StoredFile>> {
    let rows = sqlx::query("SELECT name, hash FROM cleave.home_files ORDER BY name")
        .fetch_all(connection)
        .await?;
    let read = |row: &PgRow| {
        Ok(StoredFile {
            name: row.try_get(0)?,
            hash: row.try_get(1)?,
        })
    };
    rows.iter().map(read).collect()
}

/// Returns the content of a file.
pub(in crate::postgres) async fn file(connection: &mut PgConnection, name: &str) -> Result<Option<Vec<u8>>> {
    sqlx::query_scalar("SELECT content FROM cleave.home_files WHERE name = $1")
        .bind(name)
        .fetch_optional(connection)
        .await
}

/// Creates or replaces some files and deletes others, in one transaction.
pub(in crate::postgres) async fn change_files(
    connection: &mut PgConnection,
    written: &[(StoredFile, Vec<u8>)],
    deleted: &[String],
) -> Result<()> {
    let mut transaction = connection.begin().await?;
    for (file, content) in written {
        sqlx::query(
            "INSERT INTO cleave.home_files (name, hash, content) VALUES ($1, $2, $3) \
             ON CONFLICT (name) DO UPDATE SET hash = excluded.hash, content = excluded.content",
        )
        .bind(&file.name)
        .bind(&file.hash)
        .bind(content)
        .execute(&mut *transaction)
        .await?;
    }

    sqlx::query("DELETE FROM cleave.home_files WHERE name = ANY($1)")
        .bind(deleted)
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await
}

fn to_epoch(number: i64) -> Result<u32> {
    u32::try_from(number).map_err(|error| sqlx::Error::Decode(error.into()))
}
