//! `Snapshot`: a database file as it is at one moment, while another process continues to write it.
//!
//! The snapshot is a read transaction. The writer does not wait for it, but its write-ahead log grows until the snapshot
//! ends. Its functions block. Only copy it to a file that this process has not opened otherwise.

use std::io;
use std::path::{Path, PathBuf};

use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};

use super::connection::connect;
use super::{Error, SqlError, classify, create_private, origin};

/// Number of pages between two reports of the progress.
const STEP_PAGES: i32 = 1_024;

/// An open read transaction. Dropping it ends the snapshot.
#[derive(Debug)]
pub struct Snapshot {
    path: PathBuf,
    connection: Connection,
    page_bytes: u64,
    pages: u64,
}

impl Snapshot {
    /// Opens an existing file. The snapshot has everything that was committed before.
    pub fn begin(path: &Path) -> Result<Self, Error> {
        // Not read-only: such a connection could not remove the write-ahead log that it creates.
        let begun = connect(path).and_then(|connection| {
            connection.execute_batch("PRAGMA query_only = ON; BEGIN")?;
            let size = "SELECT page_size, page_count FROM pragma_page_size, pragma_page_count";
            let (page_bytes, pages) = connection.query_one(size, (), |row| row.try_into())?;
            Ok(Self {
                path: path.to_owned(),
                connection,
                page_bytes,
                pages,
            })
        });
        begun.map_err(|source| classify(path, source))
    }

    /// Returns the size of a copy.
    pub fn bytes(&self) -> u64 {
        self.pages * self.page_bytes
    }

    /// Returns true if a table exists and is not empty.
    pub fn has_rows(&self, table: &'static str) -> Result<bool, Error> {
        let exists = |rows: String| {
            let found = self
                .connection
                .prepare(&rows)
                .and_then(|mut rows| rows.exists(()));
            found.map_err(|source| classify(&self.path, source))
        };
        Ok(
            exists(format!("SELECT 1 FROM sqlite_schema WHERE name = '{table}'"))?
                && exists(format!("SELECT 1 FROM {table}"))?,
        )
    }

    /// Returns the id in the table `_cleave_store`, which files with state, messages or the data of handlers have.
    pub fn store_id(&self) -> Result<Option<String>, Error> {
        if !self.has_rows("_cleave_store")? {
            return Ok(None);
        }
        let id = self
            .connection
            .query_row("SELECT id FROM _cleave_store", (), |row| row.get(0));
        id.map_err(|source| classify(&self.path, source))
    }

    /// Reads every page of a file, and fails if one is damaged.
    pub fn check(path: &Path) -> Result<(), Error> {
        let snapshot = Self::begin(path)?;
        let found = snapshot
            .connection
            .query_row(origin::QUICK_CHECK, (), |row| row.get(0));
        let damage = origin::describe_damage(found.map_err(SqlError::from));
        let path = path.to_owned();
        match damage.map_err(|source| classify(&path, source))? {
            Some(reason) => Err(Error::Damaged { path, reason }),
            None => Ok(()),
        }
    }

    /// Writes the snapshot to a new file. `progress` gets the bytes since its last call. Its error ends the copy.
    pub fn copy_to(
        &self,
        target: &Path,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(), Error> {
        create_private(target)?;
        self.copy_pages(target, progress)
            .map_err(|source| classify(target, source))
    }

    fn copy_pages(
        &self,
        target: &Path,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(), SqlError> {
        let mut copy = connect(target)?;
        // The copy is useless unless it is complete, so it needs no journal.
        copy.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
        let backup = Backup::new(&self.connection, &mut copy)?;
        let mut left = self.pages;
        loop {
            let step = backup.step(STEP_PAGES)?;
            let remaining = backup.progress().remaining.unsigned_abs().into();
            progress(left.saturating_sub(remaining) * self.page_bytes)?;
            left = remaining;
            match step {
                StepResult::More => {}
                StepResult::Done => return Ok(()),
                _ => return Err(SqlError::Unexpected("another program has locked it".into())),
            }
        }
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
        writer.connection().execute_batch(INSERT).unwrap();
        let snapshot = Snapshot::begin(&path).unwrap();
        writer.connection().execute_batch(INSERT).unwrap();
        writer.checkpoint_if_due().unwrap();
        assert!(snapshot.has_rows("notes").unwrap());
        assert!(!snapshot.has_rows("others").unwrap());
        assert!(!snapshot.has_rows("missing").unwrap());

        let stopped = snapshot.copy_to(&copy, &mut |_| Err(io::Error::other("stop")));
        assert!(stopped.is_err());
        std::fs::remove_file(&copy).unwrap();
        let mut reported = 0;
        let mut progress = |bytes| {
            reported += bytes;
            Ok(())
        };
        snapshot.copy_to(&copy, &mut progress).unwrap();
        assert_eq!(reported, snapshot.bytes());
        assert_eq!(reported, std::fs::metadata(&copy).unwrap().len());
        let (copied, _writer) = Db::open(&copy, &NOTES, Synchronous::Normal).await.unwrap();
        let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM notes");
        assert_eq!(count.fetch_one(copied.readers()).await.unwrap(), 1);
    }
}
