//! All SQL statements about the state of handlers, one function each. All of them use the primary key.

use std::path::Path;

use bytes::Bytes;
use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::Entry;
use cleave_sqlite::{Connection, Migration, SqlError};
use sqlx::sqlite::{SqliteConnection, SqlitePool};

use crate::transactions::EntryKey;

/// Migrations of the file in which earlier versions of Cleave had the state. The tables are now in the database of the
/// queues, with its migrations.
pub(super) const FORMER_MIGRATIONS: &[Migration] = &[Migration {
    version: 2_026_112_201,
    sql: include_str!("../../../../../migrations/state/2026112201_create_entries.sql"),
}];

type Result<T> = std::result::Result<T, SqlError>;

const SELECT_ENTRY: &str = "SELECT value, version FROM entries WHERE handler = ? AND bucket = ? AND key = ?";

/// Returns the value of a key.
pub(super) async fn get(
    connection: &mut SqliteConnection,
    handler: &HandlerName,
    entry: &EntryKey,
) -> sqlx::Result<Option<Entry>> {
    let row = sqlx::query_as(SELECT_ENTRY)
        .bind(handler.as_str())
        .bind(&entry.bucket)
        .bind(&entry.key)
        .fetch_optional(connection)
        .await?;
    Ok(row.map(to_entry))
}

/// Returns the value of a key as the writer sees it, with the changes of its transaction.
pub(super) fn get_in_transaction(
    connection: &Connection,
    handler: &HandlerName,
    entry: &EntryKey,
) -> Result<Option<Entry>> {
    let mut found: Vec<(Vec<u8>, u64)> = connection.rows(SELECT_ENTRY, key_columns(handler, entry))?;
    Ok(found.pop().map(to_entry))
}

fn key_columns<'a>(handler: &'a HandlerName, entry: &'a EntryKey) -> (&'a str, &'a str, &'a str) {
    (handler.as_str(), &entry.bucket, &entry.key)
}

fn to_entry((value, version): (Vec<u8>, u64)) -> Entry {
    Entry {
        value: value.into(),
        version,
    }
}

/// Returns the version of a key, or `None` if there is no such key.
pub(super) fn version(
    connection: &Connection,
    handler: &HandlerName,
    entry: &EntryKey,
) -> Result<Option<u64>> {
    Ok(connection
        .values(
            "SELECT version FROM entries WHERE handler = ? AND bucket = ? AND key = ?",
            key_columns(handler, entry),
        )?
        .pop())
}

/// Returns the keys after the given one, in byte order.
pub(super) async fn list_keys(
    pool: &SqlitePool,
    handler: &HandlerName,
    bucket: &str,
    after: &str,
    limit: i64,
) -> sqlx::Result<Vec<String>> {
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
) -> sqlx::Result<Vec<(HandlerName, EntryKey, Bytes)>> {
    // Names are never empty, so this is before all of them.
    let last = last.map_or(("", "", ""), |(handler, entry)| key_columns(handler, entry));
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
    let convert = |(handler, bucket, key, value): (String, String, String, Vec<u8>)| {
        let handler = HandlerName::parse(&handler).map_err(|error| sqlx::Error::Decode(error.into()))?;
        Ok((handler, EntryKey { bucket, key }, Bytes::from(value)))
    };
    rows.into_iter().map(convert).collect()
}

/// Inserts or replaces a value.
pub(super) fn put(
    connection: &Connection,
    handler: &HandlerName,
    entry: &EntryKey,
    new: &Entry,
    now_ms: i64,
) -> Result<()> {
    connection.execute(
        "INSERT INTO entries (handler, bucket, key, version, written_at, value) VALUES (?, ?, ?, ?, ?, ?) \
         ON CONFLICT (handler, bucket, key) DO UPDATE SET version = excluded.version, \
         written_at = excluded.written_at, value = excluded.value",
        (
            handler.as_str(),
            &entry.bucket,
            &entry.key,
            new.version,
            now_ms,
            &*new.value,
        ),
    )
}

pub(super) fn delete(connection: &Connection, handler: &HandlerName, entry: &EntryKey) -> Result<()> {
    connection.execute(
        "DELETE FROM entries WHERE handler = ? AND bucket = ? AND key = ?",
        key_columns(handler, entry),
    )
}

/// Returns the last version that was assigned.
pub(super) fn last_version(connection: &Connection) -> Result<u64> {
    connection.value("SELECT last FROM versions WHERE id = 1", ())
}

/// Stores the last assigned version in the transaction that used it.
pub(super) fn set_last_version(connection: &Connection, last: u64) -> Result<()> {
    connection.execute("UPDATE versions SET last = ? WHERE id = 1", [last])
}

/// Completes the state without any entries. Returns false if it was complete before.
pub(super) fn begin_empty(connection: &Connection) -> Result<bool> {
    // No write otherwise, so that a node with a full disk starts.
    if connection.value("SELECT EXISTS (SELECT 1 FROM versions)", ())? {
        return Ok(false);
    }
    connection.execute("INSERT INTO versions (id, last) VALUES (1, 0)", ())?;
    Ok(true)
}

/// Returns true if any handler has state.
pub(super) fn has_entries(connection: &Connection) -> Result<bool> {
    connection.value("SELECT EXISTS (SELECT 1 FROM main.entries)", ())
}

/// Returns true if every entry of the attached file exists with its value.
pub(super) fn has_former_entries(connection: &Connection) -> Result<bool> {
    connection.value(
        "SELECT NOT EXISTS (SELECT 1 FROM former.entries f WHERE NOT EXISTS (SELECT 1 FROM main.entries e \
         WHERE e.handler = f.handler AND e.bucket = f.bucket AND e.key = f.key AND e.value = f.value))",
        (),
    )
}

/// Makes the tables of another file available as `former`. Call it outside of transactions.
pub(super) fn attach_former(connection: &Connection, file: &Path) -> Result<()> {
    // The file was opened before, which is possible only if its path is UTF-8.
    connection.execute("ATTACH DATABASE ? AS former", [file.to_string_lossy()])
}

pub(super) fn detach_former(connection: &Connection) -> Result<()> {
    connection.execute_batch("DETACH DATABASE former")
}

/// Completes the state with everything that the attached file has. Returns the number of entries.
pub(super) fn import_former(connection: &Connection) -> Result<u64> {
    let entries = connection.execute_counted(
        "INSERT INTO main.entries (handler, bucket, key, version, written_at, value) \
         SELECT handler, bucket, key, version, written_at, value FROM former.entries",
        (),
    )?;
    connection.execute(
        "INSERT INTO main.versions (id, last) SELECT id, last FROM former.versions WHERE true \
         ON CONFLICT (id) DO UPDATE SET last = max(last, excluded.last)",
        (),
    )?;
    Ok(entries)
}
