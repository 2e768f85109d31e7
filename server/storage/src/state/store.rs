//! All SQL statements about the state of handlers, one function each. All of them use the primary key.

use std::path::Path;

use bytes::Bytes;
use cleave_db::{BlockingConnection, Migration, Value};
use protocol::HandlerName;
use protocol::builtin::state::Entry;
use sqlx::sqlite::{SqliteConnection, SqlitePool};

use crate::transactions::EntryKey;

/// Migrations of the file in which earlier versions of Cleave had the state. The tables are now in the database of the
/// queues, with its migrations.
pub(super) const FORMER_MIGRATIONS: &[Migration] = &[Migration {
    version: 2_026_112_201,
    sql: include_str!("../../../../migrations/state/2026112201_create_entries.sql"),
}];

type Result<T> = std::result::Result<T, sqlx::Error>;

const SELECT_ENTRY: &str = "SELECT value, version FROM entries WHERE handler = ? AND bucket = ? AND key = ?";

/// Returns the value of a key.
pub(super) async fn get(
    connection: &mut SqliteConnection,
    handler: &HandlerName,
    bucket: &str,
    key: &str,
) -> Result<Option<Entry>> {
    let row: Option<(Vec<u8>, i64)> = sqlx::query_as(SELECT_ENTRY)
        .bind(handler.as_str())
        .bind(bucket)
        .bind(key)
        .fetch_optional(connection)
        .await?;
    Ok(row.map(|(value, version)| Entry {
        value: Bytes::from(value),
        version: version.unsigned_abs(),
    }))
}

/// Returns the value of a key as the writer sees it, with the changes of its transaction.
pub(super) fn get_in_transaction(
    connection: &mut BlockingConnection,
    handler: &HandlerName,
    bucket: &str,
    key: &str,
) -> Result<Option<Entry>> {
    let parameters = [Value::from(handler.as_str()), bucket.into(), key.into()];
    let mut found = connection.query(SELECT_ENTRY, &parameters, |row| {
        Ok(Entry {
            value: Bytes::copy_from_slice(row.get(0)?),
            version: row.get::<i64>(1)?.unsigned_abs(),
        })
    })?;
    Ok(found.pop())
}

/// Returns the version of a key, or `None` if there is no such key.
pub(super) fn version(
    connection: &mut BlockingConnection,
    handler: &HandlerName,
    bucket: &str,
    key: &str,
) -> Result<Option<u64>> {
    let found: Vec<i64> = connection.query(
        "SELECT version FROM entries WHERE handler = ? AND bucket = ? AND key = ?",
        &[handler.as_str().into(), bucket.into(), key.into()],
        |row| row.get(0),
    )?;
    Ok(found.first().map(|version| version.unsigned_abs()))
}

/// Returns the keys after the given one, in byte order.
pub(super) async fn list_keys(
    pool: &SqlitePool,
    handler: &HandlerName,
    bucket: &str,
    after: &str,
    limit: i64,
) -> Result<Vec<String>> {
    sqlx::query_scalar(
        "SELECT key FROM entries WHERE handler = ? AND bucket = ? AND key > ? ORDER BY key LIMIT ?",
    )
    .bind(handler.as_str())
    .bind(bucket)
    .bind(after)
    .bind(limit)
    .fetch_all(pool)
    .await
}

/// Returns the entries of all handlers behind the given one, in the order of their names.
pub(super) async fn entries_after(
    pool: &SqlitePool,
    last: Option<&(HandlerName, EntryKey)>,
    limit: i64,
) -> Result<Vec<(HandlerName, EntryKey, Bytes)>> {
    // Names are never empty, so this is before all of them.
    let last = last.map_or(("", "", ""), |(handler, entry)| {
        (handler.as_str(), entry.bucket.as_str(), entry.key.as_str())
    });
    let rows: Vec<(String, String, String, Vec<u8>)> = sqlx::query_as(
        "SELECT handler, bucket, key, value FROM entries WHERE (handler, bucket, key) > (?, ?, ?) \
         ORDER BY handler, bucket, key LIMIT ?",
    )
    .bind(last.0)
    .bind(last.1)
    .bind(last.2)
    .bind(limit)
    .fetch_all(pool)
    .await?;
    let to_entry = |(handler, bucket, key, value): (String, String, String, Vec<u8>)| {
        let handler = HandlerName::parse(&handler).map_err(|error| sqlx::Error::Decode(error.into()))?;
        Ok((handler, EntryKey { bucket, key }, Bytes::from(value)))
    };
    rows.into_iter().map(to_entry).collect()
}

#[derive(Debug)]
pub(super) struct NewEntry<'a> {
    pub handler: &'a HandlerName,
    pub bucket: &'a str,
    pub key: &'a str,
    pub version: u64,
    pub written_at: i64,
    pub value: &'a [u8],
}

/// Inserts or replaces a value.
pub(super) fn put(connection: &mut BlockingConnection, entry: &NewEntry<'_>) -> Result<()> {
    let parameters = [
        Value::from(entry.handler.as_str()),
        entry.bucket.into(),
        entry.key.into(),
        entry.version.into(),
        entry.written_at.into(),
        entry.value.into(),
    ];
    let inserted = connection.execute(
        "INSERT INTO entries (handler, bucket, key, version, written_at, value) VALUES (?, ?, ?, ?, ?, ?) \
         ON CONFLICT (handler, bucket, key) DO UPDATE SET version = excluded.version, \
         written_at = excluded.written_at, value = excluded.value",
        &parameters,
    );
    inserted.map(drop)
}

pub(super) fn delete(
    connection: &mut BlockingConnection,
    handler: &HandlerName,
    bucket: &str,
    key: &str,
) -> Result<()> {
    let deleted = connection.execute(
        "DELETE FROM entries WHERE handler = ? AND bucket = ? AND key = ?",
        &[handler.as_str().into(), bucket.into(), key.into()],
    );
    deleted.map(drop)
}

/// Returns the last version that was assigned.
pub(super) fn last_version(connection: &mut BlockingConnection) -> Result<u64> {
    let last: Vec<i64> = connection.query("SELECT last FROM versions WHERE id = 1", &[], |row| row.get(0))?;
    let last = last.first().ok_or(sqlx::Error::RowNotFound)?;
    Ok(last.unsigned_abs())
}

/// Stores the last assigned version in the transaction that used it.
pub(super) fn set_last_version(connection: &mut BlockingConnection, last: u64) -> Result<()> {
    let updated = connection.execute("UPDATE versions SET last = ? WHERE id = 1", &[last.into()]);
    updated.map(drop)
}

/// Completes the state without any entries. Returns false if it was complete before.
pub(super) async fn begin_empty(connection: &mut SqliteConnection) -> Result<bool> {
    let is_complete = sqlx::query_scalar("SELECT EXISTS (SELECT 1 FROM versions)");
    // No write otherwise, so that a node with a full disk starts.
    if is_complete.fetch_one(&mut *connection).await? {
        return Ok(false);
    }
    sqlx::query("INSERT INTO versions (id, last) VALUES (1, 0)")
        .execute(connection)
        .await?;
    Ok(true)
}

/// Returns true if any handler has state.
pub(super) async fn has_entries(connection: &mut SqliteConnection) -> Result<bool> {
    sqlx::query_scalar("SELECT EXISTS (SELECT 1 FROM main.entries)")
        .fetch_one(connection)
        .await
}

/// Returns true if every entry of the attached file exists with its value.
pub(super) async fn has_former_entries(connection: &mut SqliteConnection) -> Result<bool> {
    sqlx::query_scalar(
        "SELECT NOT EXISTS (SELECT 1 FROM former.entries f WHERE NOT EXISTS (SELECT 1 FROM main.entries e \
         WHERE e.handler = f.handler AND e.bucket = f.bucket AND e.key = f.key AND e.value = f.value))",
    )
    .fetch_one(connection)
    .await
}

/// Makes the tables of another file available as `former`. Call it outside of transactions.
pub(super) async fn attach_former(connection: &mut SqliteConnection, file: &Path) -> Result<()> {
    // The file was opened before, which is possible only if its path is UTF-8.
    let path = file.to_string_lossy();
    sqlx::query("ATTACH DATABASE ? AS former")
        .bind(&*path)
        .execute(connection)
        .await
        .map(drop)
}

pub(super) async fn detach_former(connection: &mut SqliteConnection) -> Result<()> {
    sqlx::query("DETACH DATABASE former")
        .execute(connection)
        .await
        .map(drop)
}

/// Completes the state with everything that the attached file has. Returns the number of entries.
pub(super) async fn import_former(connection: &mut SqliteConnection) -> Result<u64> {
    let entries = sqlx::query(
        "INSERT INTO main.entries (handler, bucket, key, version, written_at, value) \
         SELECT handler, bucket, key, version, written_at, value FROM former.entries",
    )
    .execute(&mut *connection)
    .await?;
    sqlx::query(
        "INSERT INTO main.versions (id, last) SELECT id, last FROM former.versions WHERE true \
         ON CONFLICT (id) DO UPDATE SET last = max(last, excluded.last)",
    )
    .execute(connection)
    .await?;
    Ok(entries.rows_affected())
}
