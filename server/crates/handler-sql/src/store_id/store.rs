//! The statements of an [`Inspector`](super::Inspector).

use rusqlite::{Connection, OptionalExtension as _};
use sqlx::postgres::PgConnection;
use sqlx::{Connection as _, Executor as _};

use super::{ID_TABLE, Identity};

const READ: &str = "SELECT id FROM _cleave_store";
const CREATE: &str = "CREATE TABLE IF NOT EXISTS _cleave_store (id text NOT NULL)";
const INSERT: &str = "INSERT INTO _cleave_store SELECT $1 WHERE NOT EXISTS (SELECT 1 FROM _cleave_store)";
const TABLE_AND_RIGHT: &str = "
    SELECT to_regclass('_cleave_store') IS NOT NULL,
        coalesce(has_schema_privilege(current_schema(), 'CREATE'), false)
            AND current_setting('transaction_read_only') = 'off'";
/// Replicas have the same numbers.
const NUMBERS: &str = "
    SELECT system_identifier::text || '/' || oid::text
    FROM pg_catalog.pg_control_system(), pg_catalog.pg_database
    WHERE datname = current_database()";

/// Writes the first page of a new file.
pub(super) fn sqlite_begin(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch("PRAGMA journal_mode = wal; PRAGMA synchronous = full")
}

pub(super) fn sqlite_id(connection: &Connection, new_id: Option<&str>) -> rusqlite::Result<Option<String>> {
    let read = || connection.query_row(READ, (), |row| row.get(0)).optional();
    let has_table = connection
        .prepare("SELECT 1 FROM sqlite_schema WHERE name = ?")?
        .exists([ID_TABLE])?;
    let id = if has_table { read()? } else { None };
    let (None, Some(new_id)) = (&id, new_id) else {
        return Ok(id);
    };

    sqlite_begin(connection)?;
    connection.execute(CREATE, ())?;
    connection.execute(INSERT, [new_id])?;
    read()
}

/// Makes a checkpoint. Returns the size of the pages that it could not move.
pub(super) fn checkpoint(connection: &Connection) -> rusqlite::Result<u64> {
    let (_, pages, moved): (i64, i64, i64) =
        connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", (), |row| row.try_into())?;
    let page_bytes: i64 = connection.query_row("PRAGMA page_size", (), |row| row.get(0))?;
    Ok(((pages - moved) * page_bytes).unsigned_abs())
}

pub(super) async fn postgres_id(
    connection: &mut PgConnection,
    known_id: Option<&str>,
    new_id: Option<&str>,
) -> sqlx::Result<Option<String>> {
    // Another user can have created the table since the numbers were read.
    if known_id.is_some_and(Identity::is_of_server) {
        return sqlx::query_scalar(NUMBERS).fetch_optional(connection).await;
    }

    let (has_table, may_create): (bool, bool) = sqlx::query_as(TABLE_AND_RIGHT)
        .fetch_one(&mut *connection)
        .await?;
    if has_table {
        let id = sqlx::query_scalar(READ).fetch_optional(&mut *connection).await?;
        if id.is_some() {
            return Ok(id);
        }
    }
    let Some(new_id) = new_id.filter(|_| may_create) else {
        return sqlx::query_scalar(NUMBERS).fetch_optional(connection).await;
    };

    // Other nodes can use the database at the same time, and with other users.
    let mut transaction = connection.begin().await?;
    transaction.execute(CREATE).await?;
    transaction
        .execute("LOCK _cleave_store IN EXCLUSIVE MODE; GRANT SELECT ON _cleave_store TO PUBLIC")
        .await?;
    sqlx::query(INSERT)
        .bind(new_id)
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await?;
    sqlx::query_scalar(READ).fetch_optional(connection).await
}
