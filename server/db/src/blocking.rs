//! `BlockingConnection`: the connection of a writer. It runs statements on the calling thread.
//!
//! sqlx has a thread for each connection, so each of its statements costs two switches between threads. They take longer
//! than the statement itself. Therefore frequent statements of a writer run here. They block the calling thread, which
//! must be that of the writer (`group_commit`).
//!
//! Rare statements use sqlx, because the connection dereferences to that of sqlx. They are part of the same transaction.

mod insertion;
mod statement;
mod value;
mod wal;
mod wal_buffer;

use std::collections::hash_map::Entry;
use std::ops::{Deref, DerefMut};

use rustc_hash::FxHashMap;
use sqlx::Connection;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use super::Synchronous;

pub use insertion::Insertion;
use insertion::SIZES;
use statement::{Row, Statement};
pub use value::Value;
use wal_buffer::WalBuffer;

/// A connection whose statements can run on the calling thread.
#[derive(Debug)]
pub struct BlockingConnection {
    commit: Statement,
    /// All other statements that were used, by their text.
    statements: FxHashMap<&'static str, Statement>,
    /// Behind the statements, because the database can be closed only after they are dropped.
    inner: SqliteConnection,
    /// Durability of the next transaction, if it is known.
    synchronous: Option<Synchronous>,
    has_transaction: bool,
    frames: WalBuffer,
    /// Pages in the write-ahead log after the last commit; 0 if that has written none.
    wal_pages: Option<u32>,
}

impl BlockingConnection {
    pub(super) async fn connect(options: &SqliteConnectOptions) -> Result<Self, sqlx::Error> {
        let options = options.clone().serialized(true);
        let mut inner = SqliteConnection::connect_with(&options).await?;
        Ok(Self {
            commit: Statement::prepare(&mut inner, "COMMIT").await?,
            statements: FxHashMap::default(),
            inner,
            synchronous: None,
            has_transaction: false,
            frames: WalBuffer::default(),
            wal_pages: None,
        })
    }

    /// Runs a statement. Returns the number of rows that it has inserted, changed or deleted.
    pub fn execute(&mut self, sql: &'static str, parameters: &[Value<'_>]) -> Result<u64, sqlx::Error> {
        self.statement(sql)?.execute(parameters)
    }

    /// Runs a statement once for each row of parameters.
    pub fn execute_each<'v, const N: usize>(
        &mut self,
        sql: &'static str,
        rows: impl IntoIterator<Item = [Value<'v>; N]>,
    ) -> Result<(), sqlx::Error> {
        let statement = self.statement(sql)?;
        for row in rows {
            statement.execute(&row)?;
        }
        Ok(())
    }

    /// Inserts rows.
    pub fn insert<const N: usize>(
        &mut self,
        insertion: &'static Insertion<N>,
        mut rows: &[[Value<'_>; N]],
    ) -> Result<(), sqlx::Error> {
        for (position, size) in SIZES.into_iter().enumerate() {
            while let Some((part, rest)) = rows.split_at_checked(size) {
                self.execute(insertion.text(position), part.as_flattened())?;
                rows = rest;
            }
        }
        Ok(())
    }

    /// Runs a statement, and reads each row that it returns.
    pub fn query<T>(
        &mut self,
        sql: &'static str,
        parameters: &[Value<'_>],
        read: impl FnMut(&Row<'_>) -> Result<T, sqlx::Error>,
    ) -> Result<Vec<T>, sqlx::Error> {
        self.statement(sql)?.query(parameters, read)
    }

    /// Returns the prepared statement with this text.
    fn statement(&mut self, sql: &'static str) -> Result<&mut Statement, sqlx::Error> {
        match self.statements.entry(sql) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => Ok(entry.insert(self.commit.prepare_another(sql)?)),
        }
    }

    /// Sets the durability of the following transactions.
    pub(super) fn set_synchronous(&mut self, synchronous: Synchronous) -> Result<(), sqlx::Error> {
        if self.synchronous == Some(synchronous) {
            return Ok(());
        }
        let sql = match synchronous {
            Synchronous::Normal => "PRAGMA synchronous = NORMAL",
            Synchronous::Full => "PRAGMA synchronous = FULL",
        };
        // Takes effect when it is prepared, so it must be prepared each time.
        self.commit.prepare_another(sql)?.execute(&[])?;
        self.synchronous = Some(synchronous);
        Ok(())
    }

    /// Begins a transaction that takes the write lock at once, so that it cannot fail later for lack of the lock.
    pub(super) fn begin(&mut self, synchronous: Synchronous) -> Result<(), sqlx::Error> {
        self.set_synchronous(synchronous)?;
        self.execute("BEGIN IMMEDIATE", &[])?;
        self.has_transaction = true;
        Ok(())
    }

    /// Commits the transaction that was begun on the calling thread.
    pub fn commit(&mut self) -> Result<(), sqlx::Error> {
        self.wal_pages = Some(wal::commit(&mut self.commit, &mut self.frames)?);
        self.has_transaction = false;
        Ok(())
    }

    /// Rolls back the transaction that was begun on the calling thread, if there is one. Returns false if SQLite has already
    /// ended it by itself.
    pub(super) fn roll_back(&mut self) -> bool {
        !std::mem::take(&mut self.has_transaction) || self.execute("ROLLBACK", &[]).is_ok()
    }

    /// Returns the number of pages in the write-ahead log, if [`Self::commit`] has learned it since the last call.
    pub(super) fn take_wal_pages(&mut self) -> Option<u32> {
        self.wal_pages.take()
    }

    pub(super) async fn close(self) -> Result<(), sqlx::Error> {
        let Self {
            commit,
            statements,
            inner,
            ..
        } = self;
        drop((commit, statements));
        inner.close().await
    }
}

impl Deref for BlockingConnection {
    type Target = SqliteConnection;

    fn deref(&self) -> &SqliteConnection {
        &self.inner
    }
}

impl DerefMut for BlockingConnection {
    fn deref_mut(&mut self) -> &mut SqliteConnection {
        &mut self.inner
    }
}
