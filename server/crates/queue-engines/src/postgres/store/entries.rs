//! SQL statements about the state of the handlers.

use bytes::Bytes;
use cleave_protocol::HandlerName;
use cleave_protocol::builtin::state::Entry;
use sqlx::Row;
use sqlx::postgres::{PgConnection, PgRow};

use super::{Result, column};
use crate::postgres::home::EntryName;

/// Number of versions that [`next_versions`] returns, as in the migration.
pub(in crate::postgres) const VERSIONS_TAKEN: u64 = 1_000_000;

/// An entry to write, or to delete if it has no value.
#[derive(Debug)]
pub(in crate::postgres) struct NewEntry<'a> {
    pub name: &'a EntryName,
    pub version: u64,
    pub value: Option<&'a [u8]>,
}

/// Returns an entry.
pub(in crate::postgres) async fn entry(
    connection: &mut PgConnection,
    name: &EntryName,
) -> Result<Option<Entry>> {
    let row = sqlx::query(
        "SELECT version, value FROM cleave.entries WHERE handler = $1 AND bucket = $2 AND key = $3",
    )
    .bind(name.handler.as_str())
    .bind(name.bucket.as_bytes())
    .bind(name.key.as_bytes())
    .fetch_optional(connection)
    .await?;
    let read = |row: PgRow| {
        Ok(Entry {
            version: row.try_get::<i64, _>(0)?.unsigned_abs(),
            value: Bytes::from(row.try_get::<Vec<u8>, _>(1)?),
        })
    };
    row.map(read).transpose()
}

/// Returns the keys of a bucket after the given one, in byte order.
pub(in crate::postgres) async fn keys(
    connection: &mut PgConnection,
    handler: &HandlerName,
    bucket: &str,
    after: &str,
    limit: i64,
) -> Result<Vec<String>> {
    let keys: Vec<Vec<u8>> = sqlx::query_scalar(
        "SELECT key FROM cleave.entries WHERE handler = $1 AND bucket = $2 AND key > $3 ORDER BY key LIMIT $4",
    )
    .bind(handler.as_str())
    .bind(bucket.as_bytes())
    .bind(after.as_bytes())
    .bind(limit)
    .fetch_all(connection)
    .await?;
    let to_text = |key| String::from_utf8(key).map_err(|error| sqlx::Error::Decode(error.into()));
    keys.into_iter().map(to_text).collect()
}

/// Returns the entries in the given order. True asks for the value, which is empty otherwise.
pub(in crate::postgres) async fn entries(
    connection: &mut PgConnection,
    names: &[(&EntryName, bool)],
) -> Result<Vec<Option<Entry>>> {
    let rows =
        sqlx::query("SELECT _version, _value FROM cleave.read_entries($1, $2, $3, $4) ORDER BY _place")
            .bind(column(names, |(name, _)| name.handler.as_str()))
            .bind(column(names, |(name, _)| name.bucket.as_bytes()))
            .bind(column(names, |(name, _)| name.key.as_bytes()))
            .bind(column(names, |(_, with_value)| *with_value))
            .fetch_all(connection)
            .await?;
    if rows.len() != names.len() {
        return Err(sqlx::Error::RowNotFound);
    }
    let read = |row: &PgRow| {
        let version = row.try_get::<i64, _>(0)?.unsigned_abs();
        let value: Option<Vec<u8>> = row.try_get(1)?;
        Ok((version > 0).then(|| Entry {
            version,
            value: value.unwrap_or_default().into(),
        }))
    };
    rows.iter().map(read).collect()
}

/// Returns the first of [`VERSIONS_TAKEN`] versions that were never used.
pub(in crate::postgres) async fn next_versions(connection: &mut PgConnection) -> Result<u64> {
    let first: i64 = sqlx::query_scalar("SELECT nextval('cleave.entry_versions')")
        .fetch_one(connection)
        .await?;
    Ok(first.unsigned_abs())
}

/// Returns the number of the last write, 0 if there was none.
pub(in crate::postgres) async fn last_write(connection: &mut PgConnection) -> Result<i64> {
    sqlx::query_scalar("SELECT number FROM cleave.entry_writes")
        .fetch_one(connection)
        .await
}

/// Writes and deletes entries, each at most once. Fails if `number` does not follow that of the last write.
pub(in crate::postgres) async fn write_entries(
    connection: &mut PgConnection,
    number: i64,
    entries: &[NewEntry<'_>],
) -> Result<()> {
    sqlx::query("SELECT cleave.write_entries($1, $2, $3, $4, $5, $6)")
        .bind(number)
        .bind(column(entries, |entry| entry.name.handler.as_str()))
        .bind(column(entries, |entry| entry.name.bucket.as_bytes()))
        .bind(column(entries, |entry| entry.name.key.as_bytes()))
        .bind(column(entries, |entry| entry.version.cast_signed()))
        .bind(column(entries, |entry| entry.value))
        .execute(connection)
        .await
        .map(drop)
}
