//! Opens every SQLite connection of Cleave, with either of its two drivers. That includes the databases of handlers.
//!
//! On macOS, `fsync` leaves the data in the cache of the drive. With `fullfsync`, commits and checkpoints wait for the
//! medium. Other systems ignore this setting.

use std::path::Path;

use rusqlite::{Connection, OpenFlags};
use sqlx::sqlite::SqliteConnectOptions;

const FULL_SYNC: &str = "fullfsync";

/// Opens an existing file with rusqlite. The connection needs no mutex, because only one thread can use it at a time.
pub fn open(path: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    #[cfg(feature = "simulated-disk")]
    if let Some(vfs) = super::simulated_disk::vfs_of(path) {
        return Connection::open_with_flags_and_vfs(path, flags, vfs);
    }

    let connection = Connection::open_with_flags(path, flags)?;
    connection.pragma_update(None, FULL_SYNC, true)?;
    Ok(connection)
}

/// Returns the options with which sqlx opens an existing file.
pub fn options(path: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new().filename(path).pragma(FULL_SYNC, "ON")
}

#[cfg(test)]
mod tests {
    use sqlx::ConnectOptions as _;

    use super::*;

    #[tokio::test]
    async fn both_drivers_wait_for_the_medium() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let query = "PRAGMA fullfsync";
        let of_rusqlite: bool = open(file.path())
            .unwrap()
            .query_row(query, (), |row| row.get(0))
            .unwrap();
        let mut connection = options(file.path()).connect().await.unwrap();
        let of_sqlx: bool = sqlx::query_scalar(query)
            .fetch_one(&mut connection)
            .await
            .unwrap();
        assert!(of_rusqlite && of_sqlx);
    }
}
