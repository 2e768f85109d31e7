//! `Writer`: the only connection that writes a database, with recovery after failed writes.
//!
//! - A failed write is rolled back, and does not affect later writes.
//! - While writes fail, a test write runs every second, so that [`Health`] stays correct without other writes.
//!   A failed or blocked checkpoint is repeated in the same way.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rusqlite::config::DbConfig;
use tokio::time::Instant;

use super::health::{DatabaseFault, Health};
use super::open_files::{FileLoss, OpenFiles};
use super::{
    Connection, Error, SqlError, Synchronous, WAL_BLOCKED_PAGES, WAL_PAGES_MAX, WAL_RETRY_PAGES, free_space,
};

/// Interval of test writes while the database cannot be written.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// The only connection that writes a database.
#[derive(Debug)]
pub struct Writer {
    path: PathBuf,
    /// Durability with which the file was opened.
    synchronous: Synchronous,
    /// `user_version` of the file.
    schema: i32,
    connection: Connection,
    /// The next write needs a new connection, because the file may have been replaced or a rollback has failed.
    is_broken: bool,
    health: Health,
    /// Time of the next test write. `None` while writes succeed.
    probe_at: Option<Instant>,
    /// Number of pages in the write-ahead log above which a checkpoint is due.
    checkpoint_pages: i64,
    /// Time at which a failed or blocked checkpoint is repeated.
    checkpoint_at: Option<Instant>,
    files: Arc<OpenFiles>,
}

impl Writer {
    /// Opens a migrated file that has this schema version.
    pub(super) fn open(
        path: &Path,
        schema: i32,
        synchronous: Synchronous,
        health: Health,
    ) -> Result<Self, SqlError> {
        let connection = Connection::open(path, schema, synchronous)?;
        let files = Arc::new(OpenFiles::new(path)?);
        health.set_files(Arc::clone(&files));
        Ok(Self {
            path: path.to_owned(),
            synchronous,
            schema,
            connection,
            is_broken: false,
            health,
            probe_at: None,
            checkpoint_pages: WAL_PAGES_MAX,
            checkpoint_at: None,
            files,
        })
    }

    /// Runs `write` in a [transaction](Connection::transaction), and reports a fault of the database to [`Health`].
    ///
    /// The commit needs only this durability. That of the file is the maximum. A later commit that waits for the disk also
    /// writes the earlier ones to it.
    pub fn write<T>(
        &mut self,
        needed: Synchronous,
        write: impl FnOnce(&Connection) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        if let Some(loss) = self.health.loss() {
            return Err(SqlError::Lost(loss));
        }

        let outcome = self
            .prepare_connection(needed)
            .and_then(|()| self.connection.transaction(write));
        // After the commit, so that nothing is confirmed that was written after the loss.
        self.check_file()?;
        if let Err(error) = &outcome {
            self.is_broken |= !self.connection.inner.is_autocommit();
            if let Some(fault) = DatabaseFault::from_error(error) {
                self.is_broken |= matches!(
                    fault,
                    DatabaseFault::ReadOnly | DatabaseFault::Io | DatabaseFault::Missing
                );
                self.record_fault(fault, error);
            }
        }
        outcome
    }

    /// Fails if a file that promises durable writes is lost.
    fn check_file(&self) -> Result<(), SqlError> {
        if self.synchronous == Synchronous::Full
            && let Some(loss) = self.files.check_database()
        {
            return Err(SqlError::Lost(self.health.record_loss(loss)));
        }
        Ok(())
    }

    fn prepare_connection(&mut self, needed: Synchronous) -> Result<(), SqlError> {
        if self.is_broken {
            self.check_file()?;
            // The new connection opens before the old one closes: closing the last connection would start a checkpoint.
            self.connection = Connection::open(&self.path, self.schema, self.synchronous)?;
            self.is_broken = false;
        }
        self.connection.set_synchronous(needed.min(self.synchronous))
    }

    /// Returns true if the database itself caused the error, so that other writes would fail too. On a full disk, a
    /// smaller write can still succeed.
    pub(super) fn is_database_fault(error: &SqlError) -> bool {
        matches!(error, SqlError::Lost(_))
            || DatabaseFault::from_error(error).is_some_and(|fault| fault != DatabaseFault::Full)
    }

    fn record_fault(&mut self, fault: DatabaseFault, error: &SqlError) {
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

    /// Returns the time until the next test write or repeated checkpoint, or `None` while both succeed.
    pub fn until_probe(&self) -> Option<Duration> {
        let at = self.probe_at.into_iter().chain(self.checkpoint_at).min()?;
        Some(at.saturating_duration_since(Instant::now()))
    }

    /// Makes a test write, or repeats a checkpoint, if that is due. Call it between writes and after [`Writer::until_probe`].
    pub fn probe_if_due(&mut self) {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= Instant::now());
        if is_due(self.checkpoint_at) {
            // `Health` gets the failure.
            let _ = self.make_checkpoint();
        }

        if !is_due(self.probe_at) {
            return;
        }
        self.probe_at = Some(Instant::now() + PROBE_EVERY);
        if free_space::check(&self.path).is_err() {
            return;
        }
        // Writes the current version again: this writes one page to the log and changes nothing.
        let statement = format!("PRAGMA user_version = {}", self.schema);
        let written = self.write(self.synchronous, |connection| {
            connection.execute_batch(&statement)
        });
        if written.is_ok() {
            self.probe_at = None;
            self.health.record_write_success();
            let path = self.path.display();
            tracing::info!(db.path = %path, "`{path}` can be written again");
        }
    }

    /// Returns the connection, for queries and for the writes that prepare a store.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Converts the error of a statement and adds the path of the file.
    pub fn error(&self, source: SqlError) -> Error {
        Error::from_statement(&self.path, source)
    }

    /// Makes a checkpoint if the write-ahead log is large enough. Call it between batches.
    pub fn checkpoint_if_due(&mut self) -> Result<(), SqlError> {
        // The length of the file would need `stat`, after which Linux updates the inode's timestamp on the next write.
        let (pages, _) = self.checkpoint("PRAGMA wal_checkpoint(NOOP)")?;
        if pages <= self.checkpoint_pages {
            return Ok(());
        }
        // Used until a checkpoint succeeds, also if this one fails.
        self.checkpoint_pages = pages + WAL_RETRY_PAGES;
        self.make_checkpoint()
    }

    /// Moves the write-ahead log into the file, as far as readers allow. Reports a lack of progress to [`Health`].
    pub fn make_checkpoint(&mut self) -> Result<(), SqlError> {
        if self.is_replaced() {
            self.checkpoint_at = None;
            return Ok(());
        }

        let left = self
            .checkpoint("PRAGMA wal_checkpoint(PASSIVE)")
            .map(|(pages, moved)| pages - moved);
        let problem = match &left {
            Ok(..=0) => {
                self.checkpoint_pages = WAL_PAGES_MAX;
                None
            }
            Ok(WAL_BLOCKED_PAGES..) => Some(
                "a reader blocks its checkpoints, so its write-ahead log keeps growing; wait for a running backup, or end \
                 the program that reads the file"
                    .to_owned(),
            ),
            Ok(_) => None,
            Err(error) => Some(format!("its checkpoints fail, so its write-ahead log keeps growing: {error}; check the disk")),
        };

        if let (Some(problem), None) = (&problem, self.checkpoint_at) {
            let path = self.path.display();
            tracing::warn!(db.path = %path, "`{path}`: {problem}");
        }
        self.checkpoint_at = problem.is_some().then(|| Instant::now() + PROBE_EVERY);
        self.health.record_checkpoint(problem);
        left.map(drop)
    }

    /// Returns true if the file has another content, which the pages of the log would damage.
    fn is_replaced(&self) -> bool {
        self.health.loss().or_else(|| self.files.check_database()) == Some(FileLoss::Replaced)
    }

    /// Runs a statement `wal_checkpoint`. Returns how many pages the log has, and how many of them are in the database.
    fn checkpoint(&self, sql: &str) -> Result<(i64, i64), SqlError> {
        let mut statement = self.connection.inner.prepare_cached(sql)?;
        Ok(statement.query_one((), |row| Ok((row.get(1)?, row.get(2)?)))?)
    }

    /// Closes the connection. The last connection of a file moves the write-ahead log into it.
    pub fn close(mut self) -> Result<(), Error> {
        // SQLite leaves that out for a file that was moved, which would then return without its last commits.
        if self.files.check_database() == Some(FileLoss::Deleted) {
            self.make_checkpoint().map_err(|source| self.error(source))?;
        }
        if self.is_replaced() {
            let kept = self
                .connection
                .inner
                .set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true);
            kept.map_err(|source| self.error(source.into()))?;
        }
        let closed = self.connection.inner.close();
        closed.map_err(|(_, source)| Error::from_statement(&self.path, source.into()))
    }
}
