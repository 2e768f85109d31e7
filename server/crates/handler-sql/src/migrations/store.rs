//! Statements on the records of migrations, and on their lock.

use cleave_sql_text::MIGRATIONS_TABLE;
use crc::{CRC_32_ISO_HDLC, Crc};
use sqlx::{AssertSqlSafe, PgConnection, SqlSafeStr as _, SqlStr, SqliteConnection};

use super::history::{Row, Tables};

pub(super) const BEGIN: SqlStr = SqlStr::from_static("BEGIN");
pub(super) const COMMIT: SqlStr = SqlStr::from_static("COMMIT");
/// The lock of `sqlx migrate` is this multiple of the CRC of the database's name.
const LOCK_FACTOR: i64 = 0x3d32_ad9e;
/// Finds a table in the search path, or one of the user in another schema. It passes over those of extensions, those of
/// Cleave, and schemas that have migrations of their own. `public` always counts, because a search path can be moved away
/// from it.
const POSTGRES_HAS_TABLES: &str = "
    SELECT EXISTS (
        SELECT FROM pg_catalog.pg_class t JOIN pg_catalog.pg_namespace s ON s.oid = t.relnamespace
        WHERE t.relkind IN ('r', 'p') AND t.relpersistence <> 't'
            AND t.relname NOT IN ('_sqlx_migrations', '_cleave_store')
            AND s.nspname NOT IN ('pg_catalog', 'information_schema', 'cleave')
            AND NOT EXISTS (
                SELECT FROM pg_catalog.pg_depend
                WHERE classid = 'pg_catalog.pg_class'::regclass AND objid = t.oid AND deptype = 'e'
            )
            AND (s.nspname = ANY (current_schemas(false)) OR pg_get_userbyid(t.relowner) = current_user AND NOT EXISTS (
                SELECT FROM pg_catalog.pg_class
                WHERE relnamespace = s.oid AND relname = '_sqlx_migrations' AND s.nspname <> 'public'
            ))
    )";
const SQLITE_HAS_TABLES: &str = "
    SELECT count(*) > 0 FROM sqlite_schema
    WHERE type = 'table' AND name NOT IN ('_sqlx_migrations', '_cleave_store') AND name NOT GLOB 'sqlite_*'";

/// Returns the statement that marks a migration as ended, or as only begun.
pub(super) fn set_success(number: i64, success: bool) -> SqlStr {
    let text = format!("UPDATE {MIGRATIONS_TABLE} SET success = {success} WHERE version = {number}");
    AssertSqlSafe(text).into_sql_str()
}

/// Returns the statement after which a failed migration counts as applied. It forgets the text, which still needs correcting.
pub(super) fn complete(number: i64) -> String {
    format!("UPDATE {MIGRATIONS_TABLE} SET success = true, checksum = '' WHERE version = {number}")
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

/// Looks for the records in the whole search path, because a migration can have created a schema that now comes first.
pub(super) async fn postgres_tables(connection: &mut PgConnection) -> sqlx::Result<Tables> {
    let exists = sqlx::query_scalar("SELECT to_regclass($1) IS NOT NULL").bind(MIGRATIONS_TABLE);
    let records: Option<Vec<Row>> = if exists.fetch_one(&mut *connection).await? {
        Some(sqlx::query_as(select_rows()).fetch_all(&mut *connection).await?)
    } else {
        None
    };
    Ok(Tables {
        records,
        has_others: sqlx::query_scalar(POSTGRES_HAS_TABLES)
            .fetch_one(connection)
            .await?,
    })
}

pub(super) async fn sqlite_tables(connection: &mut SqliteConnection) -> sqlx::Result<Tables> {
    let exists =
        sqlx::query_scalar("SELECT count(*) > 0 FROM sqlite_schema WHERE name = ?").bind(MIGRATIONS_TABLE);
    let records: Option<Vec<Row>> = if exists.fetch_one(&mut *connection).await? {
        Some(sqlx::query_as(select_rows()).fetch_all(&mut *connection).await?)
    } else {
        None
    };
    Ok(Tables {
        records,
        has_others: sqlx::query_scalar(SQLITE_HAS_TABLES)
            .fetch_one(connection)
            .await?,
    })
}

fn select_rows() -> SqlStr {
    let text = format!("SELECT version, description, checksum, success FROM {MIGRATIONS_TABLE}");
    AssertSqlSafe(text).into_sql_str()
}
