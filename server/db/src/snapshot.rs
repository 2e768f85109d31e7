//! `Snapshot`: a database file as it is at one moment, while another process continues to write it.
//!
//! The snapshot is a read transaction. The writer does not wait for it, but its write-ahead log grows until the snapshot
//! ends. Only use it for files that this process has not opened otherwise.

use std::ffi::c_int;
use std::io;
use std::path::{Path, PathBuf};

use libsqlite3_sys::{
    SQLITE_DONE, SQLITE_OK, sqlite3_backup_finish, sqlite3_backup_init, sqlite3_backup_pagecount,
    sqlite3_backup_remaining, sqlite3_backup_step, sqlite3_extended_errcode,
};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqliteJournalMode, SqliteSynchronous};
use sqlx::{AssertSqlSafe, Connection};

use super::{BUSY_TIMEOUT, Error, classify, create_private, origin};

/// Number of pages between two reports of the progress.
const STEP_PAGES: c_int = 1_024;

/// An open read transaction.
#[derive(Debug)]
pub struct Snapshot {
    path: PathBuf,
    connection: SqliteConnection,
    page_bytes: u64,
    pages: u64,
}

impl Snapshot {
    /// Opens an existing file. The snapshot has everything that was committed before.
    pub async fn begin(path: &Path) -> Result<Self, Error> {
        let begun = async {
            // Not read-only: such a connection could not remove the write-ahead log that it creates.
            let options = SqliteConnectOptions::new()
                .filename(path)
                .busy_timeout(BUSY_TIMEOUT)
                .pragma("query_only", "ON");
            let mut connection = SqliteConnection::connect_with(&options).await?;
            sqlx::raw_sql("BEGIN").execute(&mut connection).await?;
            let (page_bytes, pages): (i64, i64) =
                sqlx::query_as("SELECT page_size, page_count FROM pragma_page_size, pragma_page_count")
                    .fetch_one(&mut connection)
                    .await?;
            Ok(Self {
                path: path.to_owned(),
                connection,
                page_bytes: page_bytes.unsigned_abs(),
                pages: pages.unsigned_abs(),
            })
        };
        begun.await.map_err(|source| classify(path, source))
    }

    /// Returns the size of a copy.
    pub fn bytes(&self) -> u64 {
        self.pages * self.page_bytes
    }

    /// Returns true if a table exists and is not empty.
    pub async fn has_rows(&mut self, table: &'static str) -> Result<bool, Error> {
        let found = async {
            let exists = sqlx::query_scalar("SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?)");
            let exists: bool = exists.bind(table).fetch_one(&mut self.connection).await?;
            if !exists {
                return Ok(false);
            }
            let statement = AssertSqlSafe(format!("SELECT EXISTS (SELECT 1 FROM {table})"));
            sqlx::query_scalar(statement)
                .fetch_one(&mut self.connection)
                .await
        };
        let found = found.await;
        found.map_err(|source| classify(&self.path, source))
    }

    /// Reads every page of a file, and fails if one is damaged.
    pub async fn check(path: &Path) -> Result<(), Error> {
        let mut snapshot = Self::begin(path).await?;
        let found = origin::integrity_error(&mut snapshot.connection).await;
        snapshot.close().await;
        let path = path.to_owned();
        match found.map_err(|source| classify(&path, source))? {
            Some(reason) => Err(Error::Damaged { path, reason }),
            None => Ok(()),
        }
    }

    /// Writes the snapshot to a new file, and blocks meanwhile. `progress` gets the number of bytes since its last call.
    /// Its error ends the copy.
    pub async fn copy_to(
        &mut self,
        target: &Path,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(), Error> {
        create_private(target)?;
        // The copy is useless unless it is complete, so it needs no journal.
        let options = SqliteConnectOptions::new()
            .filename(target)
            .journal_mode(SqliteJournalMode::Off)
            .synchronous(SqliteSynchronous::Off);
        let failed = |source| classify(target, source);
        let mut copy = SqliteConnection::connect_with(&options).await.map_err(failed)?;
        let copied = self.copy_pages(&mut copy, progress).await;
        let closed = copy.close().await;
        copied.and(closed).map_err(failed)
    }

    #[expect(unsafe_code, reason = "sqlx lacks the backup interface of SQLite")]
    async fn copy_pages(
        &mut self,
        copy: &mut SqliteConnection,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(), sqlx::Error> {
        let mut from = self.connection.lock_handle().await?;
        let mut to = copy.lock_handle().await?;
        let source = from.as_raw_handle();
        let target = to.as_raw_handle();
        let main = c"main".as_ptr();
        // SAFETY: both databases are open, and no other thread uses them while their handles are locked.
        let backup = unsafe { sqlite3_backup_init(target.as_ptr(), main, source.as_ptr(), main) };
        let mut reported = 0;
        let mut outcome = Ok(());
        let mut result = if backup.is_null() { SQLITE_DONE } else { SQLITE_OK };
        while result == SQLITE_OK && outcome.is_ok() {
            // SAFETY: the backup exists and is not finished.
            let pages = unsafe {
                result = sqlite3_backup_step(backup, STEP_PAGES);
                sqlite3_backup_pagecount(backup) - sqlite3_backup_remaining(backup)
            };
            outcome = progress(u64::from((pages - reported).unsigned_abs()) * self.page_bytes);
            reported = pages;
        }
        // SAFETY: the backup is null or not used again, and the database is still open.
        let code = unsafe {
            sqlite3_backup_finish(backup);
            sqlite3_extended_errcode(target.as_ptr())
        };
        outcome?;
        if result == SQLITE_DONE && code == SQLITE_OK {
            return Ok(());
        }
        let reason = libsqlite3_sys::Error::new(if code == SQLITE_OK { result } else { code });
        Err(io::Error::other(reason).into())
    }

    /// Ends the snapshot.
    pub async fn close(self) {
        // Nothing was written that an error could lose.
        let _ = self.connection.close().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Db, Migration, Synchronous};

    const NOTES: [Migration; 1] = [Migration {
        version: 2_026_010_101,
        sql: "CREATE TABLE notes (text BLOB); CREATE TABLE others (text BLOB);",
    }];
    /// Adds more pages than one step copies.
    const INSERT: &str = "INSERT INTO notes VALUES (randomblob(5000000))";

    #[tokio::test]
    async fn copy_has_the_commits_before_the_snapshot_and_no_later_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.db");
        let copy = folder.path().join("b.db");
        let (_db, mut writer) = Db::open(&path, &NOTES, Synchronous::Normal).await.unwrap();
        sqlx::raw_sql(INSERT).execute(writer.connection()).await.unwrap();
        let mut snapshot = Snapshot::begin(&path).await.unwrap();
        sqlx::raw_sql(INSERT).execute(writer.connection()).await.unwrap();
        writer.checkpoint_if_due().await.unwrap();
        assert!(snapshot.has_rows("notes").await.unwrap());
        assert!(!snapshot.has_rows("others").await.unwrap());
        assert!(!snapshot.has_rows("missing").await.unwrap());

        let stopped = snapshot
            .copy_to(&copy, &mut |_| Err(io::Error::other("stop")))
            .await;
        assert!(stopped.is_err());
        std::fs::remove_file(&copy).unwrap();
        let mut reported = 0;
        let mut progress = |bytes| {
            reported += bytes;
            Ok(())
        };
        snapshot.copy_to(&copy, &mut progress).await.unwrap();
        assert_eq!(reported, snapshot.bytes());
        assert_eq!(reported, std::fs::metadata(&copy).unwrap().len());
        let (copied, _writer) = Db::open(&copy, &NOTES, Synchronous::Normal).await.unwrap();
        let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM notes");
        assert_eq!(count.fetch_one(copied.readers()).await.unwrap(), 1);
    }
}
