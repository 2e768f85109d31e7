//! `Connection`: the connection of a writer. Its statements run on the calling thread, and are prepared only once.
//!
//! Readers use sqlx, which has a thread for each connection. Its two switches between threads take longer than a short
//! statement, so writers use rusqlite.

use std::path::Path;
use std::sync::OnceLock;

use rusqlite::config::DbConfig;
use rusqlite::types::FromSql;
use rusqlite::{CachedStatement, Params, Row, ToSql};

use super::{BUSY_TIMEOUT, SqlError, Synchronous, WAL_KEPT_BYTES, drivers};

/// Number of prepared statements that a connection keeps. No store has as many.
const STATEMENTS_MAX: usize = 256;
/// Numbers of rows for which an [`Insertion`] has a statement, the largest first. Any number of rows needs few of them.
const INSERTION_SIZES: [usize; 4] = [64, 16, 4, 1];

type Result<T> = std::result::Result<T, SqlError>;

/// A connection that writes.
#[derive(Debug)]
pub struct Connection {
    pub(super) inner: rusqlite::Connection,
    /// Durability of the next transaction, if it was set.
    synchronous: Option<Synchronous>,
}

/// Opens an existing file with rusqlite.
pub(super) fn connect(path: &Path) -> Result<rusqlite::Connection> {
    let connection = drivers::open(path)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    Ok(connection)
}

impl Connection {
    /// Opens a file that must have this schema version.
    pub(super) fn open(path: &Path, schema: i32, synchronous: Synchronous) -> Result<Self> {
        let inner = connect(path)?;
        inner.set_prepared_statement_cache_capacity(STATEMENTS_MAX);
        // Otherwise SQLite compiles a statement with `LIMIT ?` again for each run.
        inner.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        // The writer makes checkpoints between batches, so that no commit waits for one.
        inner.execute_batch(&format!(
            "PRAGMA foreign_keys = ON; PRAGMA temp_store = MEMORY; PRAGMA wal_autocheckpoint = 0; \
             PRAGMA journal_size_limit = {WAL_KEPT_BYTES}"
        ))?;
        let mut connection = Self {
            inner,
            synchronous: None,
        };
        if connection.value::<i32>("PRAGMA user_version", ())? != schema {
            let message = format!(
                "`{}` was replaced by another file; restart Cleave",
                path.display()
            );
            return Err(SqlError::Unexpected(message));
        }
        connection.set_synchronous(synchronous)?;
        Ok(connection)
    }

    /// Sets the durability of the following transactions.
    pub(super) fn set_synchronous(&mut self, synchronous: Synchronous) -> Result<()> {
        if self.synchronous != Some(synchronous) {
            self.execute_batch(match synchronous {
                Synchronous::Normal => "PRAGMA synchronous = NORMAL",
                Synchronous::Full => "PRAGMA synchronous = FULL",
            })?;
            self.synchronous = Some(synchronous);
        }
        Ok(())
    }

    /// Runs `write` in a transaction, and commits it unless that fails. The transaction takes the write lock at once, so
    /// that it cannot fail later for lack of the lock.
    pub fn transaction<T>(&self, write: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        self.execute("BEGIN IMMEDIATE", ())?;
        let outcome = write(self).and_then(|written| self.execute("COMMIT", ()).map(|()| written));
        // After some errors, SQLite has ended the transaction by itself.
        if !self.inner.is_autocommit() {
            // The first error has the cause. If the transaction stays open, the writer replaces the connection.
            let _ = self.execute("ROLLBACK", ());
        }
        outcome
    }

    /// Runs statements without parameters, and does not keep them prepared.
    pub fn execute_batch(&self, sql: &str) -> Result<()> {
        Ok(self.inner.execute_batch(sql)?)
    }

    pub fn execute(&self, sql: &str, parameters: impl Params) -> Result<()> {
        self.execute_each(sql, [parameters])
    }

    /// Runs a statement, and returns the number of rows that it has inserted, changed or deleted.
    pub fn execute_counted(&self, sql: &str, parameters: impl Params) -> Result<u64> {
        self.execute(sql, parameters)?;
        Ok(self.inner.changes())
    }

    /// Runs a statement once for each row of parameters.
    pub fn execute_each(&self, sql: &str, rows: impl IntoIterator<Item: Params>) -> Result<()> {
        let mut statement = self.inner.prepare_cached(sql)?;
        for row in rows {
            statement.execute(row)?;
        }
        Ok(())
    }

    /// Runs a statement to its end, and reads each row that it returns.
    pub fn query<T>(
        &self,
        sql: &str,
        parameters: impl Params,
        read: impl FnMut(&Row<'_>) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.inner
            .prepare_cached(sql)?
            .query_and_then(parameters, read)?
            .collect()
    }

    /// Returns the rows as tuples.
    pub fn rows<T>(&self, sql: &str, parameters: impl Params) -> Result<Vec<T>>
    where
        T: for<'a> TryFrom<&'a Row<'a>, Error = rusqlite::Error>,
    {
        self.query(sql, parameters, |row| Ok(T::try_from(row)?))
    }

    /// Returns the first column of all rows.
    pub fn values<T: FromSql>(&self, sql: &str, parameters: impl Params) -> Result<Vec<T>> {
        self.query(sql, parameters, |row| Ok(row.get(0)?))
    }

    /// Returns the first column of the only row.
    pub fn value<T: FromSql>(&self, sql: &str, parameters: impl Params) -> Result<T> {
        let value = self.values(sql, parameters)?.pop();
        Ok(value.ok_or(rusqlite::Error::QueryReturnedNoRows)?)
    }

    /// Inserts a row for each item, in their order. `add` must add exactly one row.
    pub fn insert<T>(
        &self,
        insertion: &Insertion,
        mut items: &[T],
        mut add: impl FnMut(&mut NewRows<'_>, &T) -> Result<()>,
    ) -> Result<()> {
        for (size, text) in INSERTION_SIZES.into_iter().zip(insertion.texts()) {
            while let Some((part, rest)) = items.split_at_checked(size) {
                let statement = self.inner.prepare_cached(text)?;
                let mut rows = NewRows { statement, values: 0 };
                part.iter().try_for_each(|item| add(&mut rows, item))?;
                debug_assert_eq!(rows.values, rows.statement.parameter_count());
                rows.statement.raw_execute()?;
                items = rest;
            }
        }
        Ok(())
    }
}

/// An `INSERT` statement for any number of rows. A statement with many rows is faster than one for each row.
#[derive(Debug)]
pub struct Insertion {
    head: &'static str,
    row: &'static str,
    texts: OnceLock<[String; INSERTION_SIZES.len()]>,
}

impl Insertion {
    /// Creates a statement from its text before `VALUES`, and the values of one row in parentheses.
    ///
    /// Use `INSERT OR FAIL` in place of a plain `INSERT`. For that, SQLite first copies each page that it changes, so
    /// that it can undo the statement alone. A writer rolls back its whole transaction anyway.
    pub const fn new(head: &'static str, row: &'static str) -> Self {
        Self {
            head,
            row,
            texts: OnceLock::new(),
        }
    }

    fn texts(&self) -> &[String] {
        let text = |size| format!("{} VALUES {}", self.head, vec![self.row; size].join(", "));
        self.texts.get_or_init(|| INSERTION_SIZES.map(text))
    }
}

/// The rows of one statement of an [`Insertion`].
pub struct NewRows<'a> {
    statement: CachedStatement<'a>,
    /// Number of values so far.
    values: usize,
}

impl NewRows<'_> {
    pub fn add(&mut self, row: &[&dyn ToSql]) -> Result<()> {
        for value in row {
            self.values += 1;
            self.statement.raw_bind_parameter(self.values, value)?;
        }
        Ok(())
    }
}
