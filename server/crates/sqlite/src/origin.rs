//! Checks of the origin and integrity of a database file before the first write.
//!
//! Files of Cleave have no `application_id`. They are recognized by their version and the first table of their schema.
//! A file of another program or another store is not changed.

use std::path::Path;

use sqlx::sqlite::SqliteConnection;

use super::health::DatabaseFault;
use super::{Error, Migration, SqlError, classify};

/// Maximum number of tables that the error for a foreign file lists.
const TABLES_LISTED_MAX: usize = 5;
/// Reads every page, up to the first damage.
pub(super) const QUICK_CHECK: &str = "PRAGMA quick_check(1)";

/// Returns the schema version of the file, or 0 if it is empty. Fails if another program, another store or a newer
/// version wrote it.
pub(super) async fn check_origin(
    path: &Path,
    connection: &mut SqliteConnection,
    migrations: &[Migration],
) -> Result<i32, Error> {
    let fault = |source| classify(path, source);
    let found = sqlx::query_scalar("PRAGMA user_version")
        .fetch_one(&mut *connection)
        .await
        .map_err(fault)?;
    let application: i64 = sqlx::query_scalar("PRAGMA application_id")
        .fetch_one(&mut *connection)
        .await
        .map_err(fault)?;
    let known = migrations.last().map_or(0, |migration| migration.version);
    if application == 0 && found > known {
        return Err(Error::Newer {
            path: path.to_owned(),
            found,
            known,
        });
    }
    let tables: Vec<String> = sqlx::query_scalar(
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'",
    )
    .fetch_all(connection)
    .await
    .map_err(fault)?;
    let first = migrations
        .first()
        .and_then(|migration| first_table(migration.sql));
    let is_own = match found {
        0 => tables.is_empty(),
        _ => first.is_none_or(|first| tables.iter().any(|table| table == first)),
    };
    if application == 0 && is_own {
        return Ok(found);
    }
    let mut named: Vec<&str> = tables
        .iter()
        .map(String::as_str)
        .take(TABLES_LISTED_MAX)
        .collect();
    if tables.len() > TABLES_LISTED_MAX {
        named.push("…");
    }
    Err(Error::Foreign {
        path: path.to_owned(),
        tables: if named.is_empty() { "none".to_owned() } else { named.join(", ") },
    })
}

/// Returns the name after the first `CREATE TABLE`.
fn first_table(sql: &str) -> Option<&str> {
    let (_, rest) = sql.split_once("CREATE TABLE ")?;
    rest.split(|c: char| !c.is_alphanumeric() && c != '_').next()
}

/// Reads every page. Returns a description of the first damage, if there is any.
pub(super) async fn integrity_error(connection: &mut SqliteConnection) -> Result<Option<String>, SqlError> {
    let found = sqlx::query_scalar(QUICK_CHECK).fetch_one(connection).await;
    describe_damage(found.map_err(SqlError::from))
}

/// Interprets the outcome of [`QUICK_CHECK`].
pub(super) fn describe_damage(found: Result<String, SqlError>) -> Result<Option<String>, SqlError> {
    match found {
        Ok(text) if text == "ok" => Ok(None),
        Ok(text) => Ok(Some(text.trim().replace('\n', " "))),
        Err(error) if DatabaseFault::from_error(&error) == Some(DatabaseFault::Damaged) => {
            Ok(Some(DatabaseFault::Damaged.explain(&error)))
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_table_is_found_after_comments() {
        let sql =
            "-- Notes.\n\nCREATE TABLE some_notes (\n id INTEGER) STRICT;\nCREATE TABLE others (id INTEGER);";
        assert_eq!(first_table(sql), Some("some_notes"));
        assert_eq!(first_table("CREATE INDEX a ON b (c);"), None);
    }
}
