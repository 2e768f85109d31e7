//! `Db`: one SQLite file with one writer and a small read-only pool.
//!
//! Invariants:
//! - Files use WAL mode, have permissions 0600 and are migrated to the schema version of this program.
//! - Files of a newer version or another program, and damaged, locked or read-only files, are refused and never changed.
//!   The error names the remedy.
//! - Only the task that owns the [`Writer`] writes and checkpoints. [`group_commit`] is the loop of that task.
//! - No operation is answered before its commit. A commit waits for the disk if one of its operations needs that.
//! - A file that was opened with [`Synchronous::Full`] confirms no write after it was deleted, emptied or replaced.
//! - A failed operation does not affect others of its group. A full disk, an I/O error or a foreign lock fails only the
//!   writes of that moment.
//! - Readers and migrations use sqlx, the writer uses rusqlite. Only the documented interface of SQLite is used.
//! - Readers never wait for the writer. [`Health`] reports if writes succeed.
//!
//! Not here: statements about the tables of a store. They are in the module `store` of each.

mod connection;
pub mod drivers;
mod free_space;
pub mod group_commit;
mod health;
mod open_files;
mod origin;
#[cfg(feature = "simulated-disk")]
pub mod simulated_disk;
mod snapshot;
mod writer;
mod writer_thread;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sqlx::sqlite::{
    SqliteConnectOptions, SqliteConnection, SqlitePool, SqlitePoolOptions, SqliteSynchronous,
};
use sqlx::{AssertSqlSafe, Connection as _};
use tokio_util::sync::CancellationToken;

pub use connection::{Connection, Insertion, NewRows};
use health::DatabaseFault;
pub use health::Health;
pub use open_files::FileLoss;
pub use rusqlite::{Row, params, version as sqlite_version};
pub use snapshot::Snapshot;
pub use writer::Writer;
pub use writer_thread::run_on_own_thread;

/// Time that a statement waits for the lock of another process before it fails.
pub const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of read connections: one for a page and one for an event stream.
const READERS_MAX: u32 = 2;
/// Time that a reader waits for a free connection.
const READER_TIMEOUT: Duration = Duration::from_secs(5);
/// Rows that a statement can be ahead of its reader. Each time it has to wait costs two thread switches.
const ROW_BUFFER_SIZE: usize = 1_024;
/// Number of pages in the write-ahead log that triggers a checkpoint: 4 MiB, or some thousand messages.
const WAL_PAGES_MAX: i64 = 1_024;
/// Further growth of the log after which a checkpoint that was blocked by a reader is retried.
const WAL_RETRY_PAGES: i64 = 256;
/// Number of pages that a checkpoint must leave behind to count as blocked: 16 MiB. Short readers cause less.
const WAL_BLOCKED_PAGES: i64 = 4_096;
/// Size to which the file of the log shrinks when the log restarts. It has room for the commit that triggers a
/// checkpoint, because changing the length of a file is slower than overwriting it.
const WAL_KEPT_BYTES: u64 = 6 << 20;
/// Maximum size of a file that is checked for damage before it is used, which takes some hundredths of a second. Larger
/// files are checked in the background ([`Db::check_integrity`]).
const INTEGRITY_CHECK_ON_OPEN_BYTES_MAX: u64 = 64 << 20;
/// Minimum SQLite version. Before 3.51.3, two connections could corrupt a file while one of them made a checkpoint.
const SQLITE_VERSION_MIN: i32 = 3_051_003;

/// One schema migration. It is never edited after it has been merged.
#[derive(Debug, Clone, Copy)]
pub struct Migration {
    /// Version in the form `YYYYMMDDNN`, as in the file name. It becomes the `user_version` of the database.
    pub version: i32,
    pub sql: &'static str,
}

/// Durability of a committed transaction. Ordered from weak to strong.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Synchronous {
    /// Survives the sudden end of the process.
    Normal,
    /// Also survives a power failure: each commit waits for the disk.
    #[default]
    Full,
}

/// Error of opening or using a database.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file was written by a later version of this program.
    #[error(
        "open `{path}`: it was written by a newer version of Cleave (its schema is {found}, this one knows {known}); \
         use that version or choose another data directory"
    )]
    Newer {
        path: PathBuf,
        found: i32,
        /// Newest schema version that this program knows.
        known: i32,
    },
    /// The process has no write permission.
    #[error("open `{path}`: not writable; check the owner and the permissions of the file and its directory")]
    NotWritable {
        path: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// There is no space for the file, or for those that SQLite keeps beside it.
    #[error("use `{path}`: the disk is full or the file size limit is reached; free some space")]
    Full {
        path: PathBuf,
        #[source]
        source: SqlError,
    },
    /// Another process holds the lock.
    #[error("open `{path}`: locked by another process; stop it or choose another data directory")]
    Locked {
        path: PathBuf,
        #[source]
        source: SqlError,
    },
    /// The file is not an SQLite database.
    #[error(
        "open `{path}`: not a database, or a damaged one; restore a backup, or move it away to begin with an empty one"
    )]
    NotADatabase {
        path: PathBuf,
        #[source]
        source: SqlError,
    },
    /// The database belongs to another program or another store.
    #[error(
        "open `{path}`: it belongs to another program or another store (tables: {tables}) and was left as it is; \
         move it away or choose another data directory"
    )]
    Foreign { path: PathBuf, tables: String },
    /// The file has damaged pages.
    #[error(
        "use `{path}`: it is damaged: {reason}; restore a backup, or move it away to begin with an empty one"
    )]
    Damaged { path: PathBuf, reason: String },
    /// The linked SQLite version can corrupt files.
    #[error("open `{path}`: SQLite {found} is linked, 3.51.3 or later is needed; build with the bundled one")]
    OldSqlite { path: PathBuf, found: String },
    /// Any other SQLite error.
    #[error("use `{path}`: {source}")]
    Sqlite { path: PathBuf, source: SqlError },
    /// Any other I/O error.
    #[error("open `{path}`: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// The writer task has ended.
    #[error("write: the store is closed")]
    Closed,
    /// The batch was rolled back.
    #[error("write: {0}")]
    RolledBack(String),
    /// The batch has failed, but may be in the write-ahead log, from which a restart can recover it.
    #[error("write: not confirmed, and it is unknown whether it took effect: {0}")]
    Unconfirmed(String),
}

/// Error of a statement.
#[derive(Debug, thiserror::Error)]
pub enum SqlError {
    /// From a reader or a migration.
    #[error(transparent)]
    Sqlx(#[from] sqlx::Error),
    /// From a writer or a snapshot.
    #[error(transparent)]
    Rusqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the database is lost: {0}")]
    Lost(FileLoss),
    /// The database contradicts what its store knows about it.
    #[error("{0}")]
    Unexpected(String),
}

impl Error {
    /// Converts the error of a transaction. SQLite writes a commit to the log before it waits for the disk.
    fn from_write(error: &SqlError) -> Self {
        if matches!(error, SqlError::Lost(_)) || DatabaseFault::from_error(error) == Some(DatabaseFault::Io) {
            Self::Unconfirmed(error.to_string())
        } else {
            Self::RolledBack(error.to_string())
        }
    }

    /// Converts the error of a statement and adds the path of the file.
    fn from_statement(path: &Path, source: SqlError) -> Self {
        let path = path.to_owned();
        match DatabaseFault::from_error(&source) {
            Some(fault @ DatabaseFault::Damaged) => Self::Damaged {
                path,
                reason: fault.explain(&source),
            },
            _ => Self::Sqlite { path, source },
        }
    }
}

/// An open database for readers. Cloning is cheap.
#[derive(Clone)]
pub struct Db {
    path: PathBuf,
    readers: SqlitePool,
    health: Health,
}

impl Db {
    /// Opens the file, creates it if it is missing and applies new `migrations`, which must be sorted by version.
    pub async fn open(
        path: &Path,
        migrations: &[Migration],
        synchronous: Synchronous,
    ) -> Result<(Self, Writer), Error> {
        ignore_file_size_signal(path);
        create_private(path)?;
        #[cfg(feature = "simulated-disk")]
        let synchronous = simulated_disk::synchronous(path, synchronous);
        let options = drivers::options(path)
            .busy_timeout(BUSY_TIMEOUT)
            .foreign_keys(true)
            .synchronous(match synchronous {
                Synchronous::Normal => SqliteSynchronous::Normal,
                Synchronous::Full => SqliteSynchronous::Full,
            })
            .pragma("temp_store", "MEMORY")
            .row_buffer_size(ROW_BUFFER_SIZE);
        #[cfg(feature = "simulated-disk")]
        let options = simulated_disk::connect_options(path, options);
        let mut migrator = SqliteConnection::connect_with(&options)
            .await
            .map_err(|source| classify(path, source))?;
        let health = Health::default();
        let writer = prepare(path, &mut migrator, migrations).await.and_then(|schema| {
            Writer::open(path, schema, synchronous, health.clone()).map_err(|source| classify(path, source))
        });
        // Closed explicitly: a dropped connection is closed by its own thread, and the process may end before that.
        // Closed after the writer has opened the file, because the last connection would start a checkpoint.
        let _ = migrator.close().await;
        let readers = SqlitePoolOptions::new()
            .max_connections(READERS_MAX)
            .acquire_timeout(READER_TIMEOUT)
            .test_before_acquire(false)
            .idle_timeout(None)
            .max_lifetime(None)
            .connect_lazy_with(options.read_only(true));
        let db = Self {
            path: path.to_owned(),
            readers,
            health,
        };
        Ok((db, writer?))
    }

    /// Returns the read-only pool.
    pub fn readers(&self) -> &SqlitePool {
        &self.readers
    }

    /// Returns a handle with a read-only pool of its own, so that its readers do not wait for others.
    #[must_use]
    pub fn with_own_readers(&self) -> Self {
        self.with_readers((*self.readers.connect_options()).clone())
    }

    /// Like [`Self::with_own_readers`]. Each reader has a thread, which gets its name from `name` when it starts.
    #[must_use]
    pub fn with_named_readers(&self, name: fn() -> String) -> Self {
        let options = (*self.readers.connect_options()).clone();
        self.with_readers(options.thread_name(move |_| name()))
    }

    fn with_readers(&self, options: SqliteConnectOptions) -> Self {
        Self {
            readers: self.readers.options().clone().connect_lazy_with(options),
            ..self.clone()
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Converts the error of a statement and adds the path of the file.
    pub fn error(&self, source: impl Into<SqlError>) -> Error {
        let error = Error::from_statement(&self.path, source.into());
        if let Error::Damaged { reason, .. } = &error {
            self.record_damage(reason);
        }
        error
    }

    /// Returns the write health of the database.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Checks that the path leads to the open files, and that these have this [id](Snapshot::store_id). Only the id shows
    /// that a file was overwritten in place. After a loss, all writes fail. Blocks.
    pub fn check_id(&self, id: &str) -> Option<FileLoss> {
        let read_id = || match Snapshot::begin(&self.path).and_then(|snapshot| snapshot.store_id()) {
            Ok(found) => (found.as_deref() != Some(id)).then_some(FileLoss::Replaced),
            Err(Error::NotADatabase { .. }) => Some(FileLoss::Replaced),
            Err(_) => None,
        };
        let loss = self
            .health
            .loss()
            .or_else(|| self.health.check_files())
            .or_else(read_id)?;
        Some(self.health.record_loss(loss))
    }

    /// Checks a file that was too large for the check on open. Uses its own connection.
    pub async fn check_integrity(self, cancelled: CancellationToken) {
        if file_len(&self.path) <= INTEGRITY_CHECK_ON_OPEN_BYTES_MAX {
            return;
        }
        let looked = async {
            let options = drivers::options(&self.path).read_only(true);
            let mut connection = SqliteConnection::connect_with(&options).await?;
            let damage = origin::integrity_error(&mut connection).await;
            connection.close().await?;
            damage
        };
        match cancelled.run_until_cancelled(looked).await {
            Some(Ok(Some(reason))) => self.record_damage(&reason),
            Some(Err(error)) => {
                tracing::warn!(db.path = %self.path.display(), %error, "integrity check could not run");
            }
            Some(Ok(None)) | None => {}
        }
    }

    fn record_damage(&self, reason: &str) {
        if self.health.record_damage(reason.to_owned()) {
            let path = self.path.display();
            tracing::error!(
                db.path = %path,
                "`{path}` is damaged: {reason}; stop Cleave and restore a backup, or move it away"
            );
        }
    }

    /// Closes the readers. Call it before the writer ends, so that the writer can remove the write-ahead log.
    pub async fn close(&self) {
        self.readers.close().await;
    }
}

impl fmt::Debug for Db {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Db").field(&self.path).finish()
    }
}

fn file_len(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |metadata| metadata.len())
}

/// Ignores `SIGXFSZ`. A write beyond the file size limit (`ulimit -f`) then fails as on a full disk; otherwise the
/// signal ends the process.
fn ignore_file_size_signal(path: &Path) {
    use tokio::signal::unix::{SignalKind, signal};
    // The signal handler stays installed when the listener is dropped.
    if let Err(error) = signal(SignalKind::from_raw(libc::SIGXFSZ)) {
        tracing::debug!(db.path = %path.display(), %error, "installing the SIGXFSZ handler failed");
    }
}

/// Creates the file with its final permissions. SQLite copies them to the write-ahead log.
fn create_private(path: &Path) -> Result<(), Error> {
    let mut options = std::fs::OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    match options.open(path) {
        Ok(_) => Ok(()),
        Err(source) => Err(match source.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Error::NotWritable {
                path: path.to_owned(),
                source: source.into(),
            },
            _ => Error::Io {
                path: path.to_owned(),
                source,
            },
        }),
    }
}

/// Maps the faults of an opened file to the errors that have their own remedy.
fn classify(path: &Path, source: impl Into<SqlError>) -> Error {
    let source = source.into();
    let path = path.to_owned();
    match DatabaseFault::from_error(&source) {
        Some(DatabaseFault::Locked) => Error::Locked { path, source },
        Some(DatabaseFault::ReadOnly | DatabaseFault::Missing) => Error::NotWritable {
            path,
            source: source.into(),
        },
        Some(DatabaseFault::Damaged) => Error::NotADatabase { path, source },
        Some(DatabaseFault::Full) => Error::Full { path, source },
        // SQLite reports an I/O error if the index of the write-ahead log cannot grow.
        Some(DatabaseFault::Io) if free_space::is_exhausted(&path) => Error::Full { path, source },
        _ => Error::Sqlite { path, source },
    }
}

/// Checks and migrates a new or existing file. Returns its schema version.
async fn prepare(
    path: &Path,
    connection: &mut SqliteConnection,
    migrations: &[Migration],
) -> Result<i32, Error> {
    check_sqlite(path)?;
    let found = origin::check_origin(path, connection, migrations).await?;
    if found > 0
        && file_len(path) <= INTEGRITY_CHECK_ON_OPEN_BYTES_MAX
        && let Some(reason) = origin::integrity_error(connection)
            .await
            .map_err(|source| classify(path, source))?
    {
        let path = path.to_owned();
        return Err(Error::Damaged { path, reason });
    }
    sqlx::raw_sql("PRAGMA journal_mode = WAL")
        .execute(&mut *connection)
        .await
        .map_err(|source| classify(path, source))?;
    migrate(path, connection, migrations, found).await
}

fn check_sqlite(path: &Path) -> Result<(), Error> {
    if rusqlite::version_number() >= SQLITE_VERSION_MIN {
        return Ok(());
    }
    Err(Error::OldSqlite {
        path: path.to_owned(),
        found: sqlite_version().to_owned(),
    })
}

/// Applies the missing migrations, each in one transaction with its version. Returns the newest version.
async fn migrate(
    path: &Path,
    connection: &mut SqliteConnection,
    migrations: &[Migration],
    found: i32,
) -> Result<i32, Error> {
    let fault = |source| classify(path, source);
    for migration in migrations.iter().filter(|migration| migration.version > found) {
        let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await.map_err(fault)?;
        sqlx::raw_sql(migration.sql)
            .execute(&mut *transaction)
            .await
            .map_err(fault)?;
        let version = format!("PRAGMA user_version = {}", migration.version);
        sqlx::raw_sql(AssertSqlSafe(version))
            .execute(&mut *transaction)
            .await
            .map_err(fault)?;
        transaction.commit().await.map_err(fault)?;
    }
    Ok(migrations.last().map_or(found, |migration| migration.version))
}

#[cfg(test)]
pub(crate) mod tests;
