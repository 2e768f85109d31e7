//! `TraceFile`: `traces.db` after it was opened and before its writer starts.
//!
//! The writer stores the time as soon as it runs. On a full disk, that can take the space that another database needs to
//! open. So opening and [starting](crate::Traces::start) are two steps.

use std::path::Path;

use cleave_sqlite::Db;

use crate::Error;
use crate::store::Store;

/// An open and migrated trace store to which nothing writes.
#[must_use = "start or close it, or its write-ahead log is left"]
pub struct TraceFile {
    pub(crate) db: Db,
    pub(crate) store: Store,
}

impl TraceFile {
    /// Opens the file, and creates it if it is missing.
    pub async fn open(path: &Path) -> Result<Self, Error> {
        let (db, store) = Store::open(path).await?;
        Ok(Self { db, store })
    }

    /// Closes the file, which moves the write-ahead log into it.
    pub async fn close(self) {
        self.db.close().await;
        if let Err(error) = self.store.close() {
            tracing::warn!(db.path = %self.db.path().display(), %error, "trace store did not close cleanly");
        }
    }
}
