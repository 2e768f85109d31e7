//! Completes the state in the database of the queues: with the content of `state.db` if an earlier version of Cleave
//! has left one, otherwise without entries.
//!
//! The import is one transaction. Afterwards `state.db` gets another name. If the process is killed before that, the
//! next start finds the same entries in both files, and only changes the name. If both have entries and differ, the
//! start fails, because only the operator knows which are right.

use std::io;
use std::path::Path;

use cleave_common::atomic_file;
use cleave_sqlite::{Db, Error, SqlError, Synchronous, Writer};

use super::store;

/// File with the state of earlier versions, beside the database of the queues.
pub(crate) const FORMER_FILE: &str = "state.db";
/// Name of this file after the import.
const IMPORTED_FILE: &str = "state.db.old";

/// Makes the state usable. Call it before the first operation.
pub async fn prepare(writer: &mut Writer) -> Result<(), Error> {
    let former = writer.path().with_file_name(FORMER_FILE);
    let has_former = former.try_exists().map_err(|source| Error::Io {
        path: former.clone(),
        source,
    })?;
    if has_former {
        import(writer, &former).await?;
        set_aside(&former);
        return Ok(());
    }
    let is_new = store::begin_empty(writer.connection());
    let imported = former.with_file_name(IMPORTED_FILE);
    if is_new.map_err(|error| writer.error(error))? && imported.exists() {
        tracing::warn!(
            "the handlers begin without state; to import that of `{}`, rename it to `{FORMER_FILE}` and restart",
            imported.display()
        );
    }
    Ok(())
}

/// Ensures that the database has the entries of the former file.
async fn import(writer: &mut Writer, former: &Path) -> Result<(), Error> {
    // Checks the file, updates its schema, and moves its write-ahead log into it.
    let (db, former_writer) = Db::open(former, store::FORMER_MIGRATIONS, Synchronous::Normal).await?;
    db.close().await;
    former_writer.close()?;
    if copy_entries(writer, former).map_err(|error| writer.error(error))? {
        return Ok(());
    }
    let reason = format!(
        "it has state of an earlier version that `{0}` lacks, and `{0}` has state of its own; move the file away whose \
         state you do not need, with its `-wal` file. `{0}` also has the messages",
        writer.path().display()
    );
    Err(Error::Io {
        path: former.to_owned(),
        source: io::Error::other(reason),
    })
}

/// Copies the entries of the former file, unless the database has its own. Returns true if it has all of them then.
fn copy_entries(writer: &Writer, former: &Path) -> Result<bool, SqlError> {
    store::attach_former(writer.connection(), former)?;
    let is_imported = writer.connection().transaction(|connection| {
        if !store::has_entries(connection)? {
            let entries = store::import_former(connection)?;
            tracing::info!(
                entries,
                "the state of the handlers is now in `{}`",
                writer.path().display()
            );
        }
        store::has_former_entries(connection)
    })?;
    store::detach_former(writer.connection())?;
    Ok(is_imported)
}

/// Renames the imported file, so that nobody takes it for the current state.
fn set_aside(former: &Path) {
    match atomic_file::set_aside(former, &former.with_file_name(IMPORTED_FILE)) {
        Ok(imported) => tracing::info!("`{}` was imported, and can be deleted", imported.display()),
        Err(error) => tracing::warn!(
            %error,
            "`{}` was imported, but cannot be renamed; move it away before the next start",
            former.display()
        ),
    }
}
