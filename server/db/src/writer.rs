//! `Writer`: the only connection that writes a database, with recovery after failed writes.
//!
//! - A failed write does not affect later writes. SQLite ends a transaction by itself when the disk is full or reports
//!   an error, but sqlx still reports an open one. Such a connection is replaced.
//! - While writes fail, a test write runs every second, so that [`Health`] stays correct without other writes.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, Connection, Row, Sqlite, Transaction};
use tokio::time::Instant;

use super::blocking::BlockingConnection;
use super::health::{DatabaseFault, Health};
use super::{Error, Synchronous, WAL_PAGES_MAX, WAL_RETRY_PAGES, user_version};

/// Interval of test writes while the database cannot be written.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// Free space that a test write needs: a few ordinary writes. An almost full disk accepts some pages and refuses the
/// next ones.
const FREE_SPACE_MIN_BYTES: usize = 256 << 10;

/// The only connection that writes a database.
#[derive(Debug)]
pub struct Writer {
    path: PathBuf,
    options: SqliteConnectOptions,
    /// Durability with which the file was opened.
    synchronous: Synchronous,
    /// `user_version` of the file.
    schema: i32,
    connection: BlockingConnection,
    /// The connection reports a transaction that has ended, or does not respond, and could not be replaced yet.
    is_broken: bool,
    health: Health,
    /// Time of the next test write. `None` while writes succeed.
    probe_at: Option<Instant>,
    /// Number of pages in the write-ahead log above which a checkpoint is due.
    checkpoint_pages: i64,
}

impl Writer {
    /// Wraps a connection to a file with this schema version. `options` are used to open a replacement.
    pub(super) fn new(
        path: &Path,
        options: SqliteConnectOptions,
        synchronous: Synchronous,
        connection: BlockingConnection,
        schema: i32,
        health: Health,
    ) -> Self {
        Self {
            path: path.to_owned(),
            options,
            synchronous,
            schema,
            connection,
            is_broken: false,
            health,
            probe_at: None,
            checkpoint_pages: WAL_PAGES_MAX,
        }
    }

    /// Begins a transaction that takes the write lock at once, so that it cannot fail later for lack of the lock. Pass
    /// its outcome to [`Writer::finish_write`].
    pub async fn begin(&mut self) -> Result<Transaction<'_, Sqlite>, sqlx::Error> {
        let synchronous = self.synchronous;
        let connection = self.repaired_connection().await?;
        connection.set_synchronous(synchronous)?;
        connection.begin_with("BEGIN IMMEDIATE").await
    }

    /// Begins a transaction on the calling thread. Commit it with [`BlockingConnection::commit`], and pass its outcome to
    /// [`Writer::finish_write`], which rolls it back after an error.
    ///
    /// The commit needs only this durability. That of the file is the maximum. A later commit that waits for the disk also
    /// writes the earlier ones to it.
    pub async fn begin_blocking(
        &mut self,
        needed: Synchronous,
    ) -> Result<&mut BlockingConnection, sqlx::Error> {
        let synchronous = needed.min(self.synchronous);
        let connection = self.repaired_connection().await?;
        connection.begin(synchronous)?;
        Ok(connection)
    }

    /// Returns the connection. Replaces it first if the last failure broke it.
    pub async fn healthy_connection(&mut self) -> Result<&mut SqliteConnection, sqlx::Error> {
        self.repaired_connection().await?;
        Ok(self.connection())
    }

    async fn repaired_connection(&mut self) -> Result<&mut BlockingConnection, sqlx::Error> {
        if self.is_broken {
            self.reconnect().await?;
        }
        Ok(&mut self.connection)
    }

    /// Ends a write and updates [`Health`]. After a failure, the connection is recovered for the next write.
    pub async fn finish_write<T>(&mut self, outcome: Result<T, sqlx::Error>) -> Result<T, sqlx::Error> {
        let fault = match &outcome {
            Ok(_) => return outcome,
            Err(error) => DatabaseFault::from_error(error).inspect(|fault| self.record_fault(*fault, error)),
        };
        self.recover(fault).await;
        outcome
    }

    /// Returns true if the database itself caused the error, so that other writes would fail too. On a full disk, a
    /// smaller write can still succeed.
    pub(super) fn is_database_fault(error: &sqlx::Error) -> bool {
        DatabaseFault::from_error(error).is_some_and(|fault| fault != DatabaseFault::Full)
    }

    fn record_fault(&mut self, fault: DatabaseFault, error: &sqlx::Error) {
        let reason = fault.explain(error);
        let path = self.path.display();
        if fault == DatabaseFault::Damaged && self.health.record_damage(reason.clone()) {
            tracing::error!(db.path = %path, "`{path}` is damaged: {reason}");
        }
        self.probe_at.get_or_insert_with(|| Instant::now() + PROBE_EVERY);
        if self.health.record_write_failure(reason.clone()) {
            tracing::error!(db.path = %path, "`{path}` cannot be written: {reason}; retrying every {PROBE_EVERY:?}");
        }
    }

    /// Replaces a connection that is broken or whose file may have been replaced.
    async fn recover(&mut self, fault: Option<DatabaseFault>) {
        let has_file = matches!(
            fault,
            None | Some(DatabaseFault::Locked | DatabaseFault::Full | DatabaseFault::Damaged)
        );
        // The connection's thread rolls back a dropped transaction before it answers the ping.
        let has_answered = self.connection.ping().await.is_ok();
        let is_usable = self.connection.roll_back() && !self.connection.is_in_transaction();
        if has_file && has_answered && is_usable {
            return;
        }
        if let Err(error) = self.reconnect().await {
            self.is_broken = true;
            tracing::warn!(db.path = %self.path.display(), %error, "reconnecting failed, the next write tries again");
        }
    }

    async fn reconnect(&mut self) -> Result<(), sqlx::Error> {
        let mut connection = BlockingConnection::connect(&self.options).await?;
        let schema = user_version(&mut connection).await?;
        if schema != self.schema {
            let message = format!(
                "`{}` was replaced by another file; restart Cleave",
                self.path.display()
            );
            return Err(sqlx::Error::Configuration(message.into()));
        }
        // The new connection opens before the old one closes: closing the last connection would start a checkpoint.
        let old = std::mem::replace(&mut self.connection, connection);
        self.is_broken = false;
        if let Err(error) = old.close().await {
            tracing::debug!(db.path = %self.path.display(), %error, "closing a broken connection failed");
        }
        Ok(())
    }

    /// Returns the time until the next test write, or `None` while writes succeed.
    pub fn until_probe(&self) -> Option<Duration> {
        let at = self.probe_at?;
        Some(at.saturating_duration_since(Instant::now()))
    }

    /// Makes a test write if it is due. Call it between writes and after [`Writer::until_probe`].
    pub async fn probe_if_due(&mut self) {
        if self.until_probe().is_none_or(|pause| !pause.is_zero()) {
            return;
        }
        self.probe_at = Some(Instant::now() + PROBE_EVERY);
        if !has_free_space(&self.path).await {
            return;
        }
        // Writes the current version again: this writes one page to the log and changes nothing.
        let statement = format!("PRAGMA user_version = {}", self.schema);
        let written = async {
            let mut transaction = self.begin().await?;
            sqlx::raw_sql(AssertSqlSafe(statement))
                .execute(&mut *transaction)
                .await?;
            transaction.commit().await
        };
        let written = written.await;
        if self.finish_write(written).await.is_ok() {
            self.probe_at = None;
            self.health.record_write_success();
            let path = self.path.display();
            tracing::info!(db.path = %path, "`{path}` can be written again");
        }
    }

    /// Returns the connection, for statements outside a transaction.
    pub fn connection(&mut self) -> &mut SqliteConnection {
        &mut self.connection
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Converts the error of a statement and adds the path of the file.
    pub fn error(&self, source: sqlx::Error) -> Error {
        Error::from_statement(&self.path, source)
    }

    /// Makes a checkpoint if the write-ahead log is large enough. Call it between batches.
    pub async fn checkpoint_if_due(&mut self) -> Result<(), sqlx::Error> {
        // The length of the file would need `stat`, after which Linux updates the inode's timestamp on the next write.
        let pages = match self.connection.take_wal_pages() {
            Some(pages) => pages.into(),
            None => self.checkpoint("PRAGMA wal_checkpoint(NOOP)").await?.0,
        };
        if pages <= self.checkpoint_pages {
            return Ok(());
        }
        // Used until a checkpoint succeeds, also if this one fails.
        self.checkpoint_pages = pages + WAL_RETRY_PAGES;
        let (pages, moved) = self.checkpoint("PRAGMA wal_checkpoint(PASSIVE)").await?;
        if moved >= pages {
            self.checkpoint_pages = WAL_PAGES_MAX;
        }
        Ok(())
    }

    /// Runs a statement `wal_checkpoint`. Returns how many pages the log has, and how many of them are in the database.
    async fn checkpoint(&mut self, statement: &'static str) -> Result<(i64, i64), sqlx::Error> {
        let row = sqlx::query(statement).fetch_one(self.connection()).await?;
        Ok((row.try_get(1)?, row.try_get(2)?))
    }

    /// Closes the connection. The last connection of a file moves the write-ahead log into it.
    pub async fn close(self) -> Result<(), Error> {
        let path = self.path;
        self.connection
            .close()
            .await
            .map_err(|source| Error::Sqlite { path, source })
    }
}

/// Returns true if some writes would fit on the disk. Creates a temporary file next to the database and removes it.
async fn has_free_space(path: &Path) -> bool {
    let mut probe_path = path.as_os_str().to_owned();
    probe_path.push("-room");
    let written = tokio::task::spawn_blocking(move || {
        let written = std::fs::File::create(&probe_path)
            .and_then(|mut file| file.write_all(&vec![1; FREE_SPACE_MIN_BYTES]));
        let removed = std::fs::remove_file(&probe_path);
        written.and(removed)
    });
    matches!(written.await, Ok(Ok(())))
}
