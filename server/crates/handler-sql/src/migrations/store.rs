//! Statements on the records of migrations, and on their lock.

use crc::{CRC_32_ISO_HDLC, Crc};
use sqlx::{AssertSqlSafe, PgConnection, SqlSafeStr as _, SqlStr, SqliteConnection};

use super::MIGRATIONS_TABLE;
use super::history::Row;

pub(super) const BEGIN: SqlStr = SqlStr::from_static("BEGIN");
pub(super) const COMMIT: SqlStr = SqlStr::from_static("COMMIT");
/// The lock of `sqlx migrate` is this multiple of the CRC of the database's name.
const LOCK_FACTOR: i64 = 0x3d32_ad9e;

/// Returns the statement that marks a migration as ended, or as only begun.
pub(super) fn set_success(number: i64, success: bool) -> SqlStr {
    let text = format!("UPDATE {MIGRATIONS_TABLE} SET success = {success} WHERE version = {number}");
    AssertSqlSafe(text).into_sql_str()
}

/// Returns the statement after which a migration runs again.
pub(super) fn delete(number: i64) -> String {
    format!("DELETE FROM {MIGRATIONS_TABLE} WHERE version = {number}")
}

/// Returns the statement after which a migration counts as applied under another number.
pub(super) fn renumber(from: i64, to: i64) -> String {
    format!("UPDATE {MIGRATIONS_TABLE} SET version = {to} WHERE version = {from}")
}

/// Takes the lock for migrations until the connection closes. Returns false if another session has it.
pub(super) async fn try_lock(connection: &mut PgConnection) -> sqlx::Result<bool> {
    let name: String = sqlx::query_scalar("SELECT current_database()")
        .fetch_one(&mut *connection)
        .await?;
    let crc = Crc::<u32>::new(&CRC_32_ISO_HDLC).checksum(name.as_bytes());
    let lock = sqlx::query_scalar("SELECT pg_try_advisory_lock($1)").bind(LOCK_FACTOR * i64::from(crc));
    lock.fetch_one(connection).await
}

pub(super) async fn postgres_rows(connection: &mut PgConnection) -> sqlx::Result<Vec<Row>> {
    let exists = sqlx::query_scalar("SELECT to_regclass($1) IS NOT NULL").bind(MIGRATIONS_TABLE);
    let exists: bool = exists.fetch_one(&mut *connection).await?;
    if !exists {
        return Ok(Vec::new());
    }
    sqlx::query_as(select_rows()).fetch_all(connection).await
}

pub(super) async fn sqlite_rows(connection: &mut SqliteConnection) -> sqlx::Result<Vec<Row>> {
    let exists =
        sqlx::query_scalar("SELECT count(*) > 0 FROM sqlite_schema WHERE name = ?").bind(MIGRATIONS_TABLE);
    let exists: bool = exists.fetch_one(&mut *connection).await?;
    if !exists {
        return Ok(Vec::new());
    }
    sqlx::query_as(select_rows()).fetch_all(connection).await
}

fn select_rows() -> SqlStr {
    let text = format!("SELECT version, description, checksum, success FROM {MIGRATIONS_TABLE}");
    AssertSqlSafe(text).into_sql_str()
}
