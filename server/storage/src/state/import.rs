//! Completes the state in the database of the queues: with the content of `state.db` if an earlier version of Cleave
//! has left one, otherwise without entries.
//!
//! The import is one transaction. Afterwards `state.db` gets another name. If the process is killed before that, the
//! next start sees that the state is complete and only changes the name.

use std::path::Path;

use cleave_db::{Db, Error, Synchronous, Writer};

use super::store;

/// File with the state of earlier versions, beside the database of the queues.
const FORMER_FILE: &str = "state.db";
/// Name of this file after the import.
const IMPORTED_FILE: &str = "state.db.old";

/// Makes the state usable. Call it before the first operation.
pub async fn prepare(writer: &mut Writer) -> Result<(), Error> {
    let former = writer.path().with_file_name(FORMER_FILE);
    let has_former = former.try_exists().map_err(|source| Error::Io {
        path: former.clone(),
        source,
    })?;
    let is_complete = store::is_complete(writer.connection()).await;
    if !is_complete.map_err(|error| writer.error(error))? {
        if has_former {
            import(writer, &former).await?;
        } else {
            let begun = store::begin_empty(writer.connection()).await;
            begun.map_err(|error| writer.error(error))?;
        }
    }
    if has_former {
        set_aside(&former);
    }
    Ok(())
}

async fn import(writer: &mut Writer, former: &Path) -> Result<(), Error> {
    // Checks the file, updates its schema, and moves its write-ahead log into it.
    let (db, former_writer) = Db::open(former, store::FORMER_MIGRATIONS, Synchronous::Normal).await?;
    db.close().await;
    former_writer.close().await?;
    let copied = async {
        store::attach_former(writer.connection(), former).await?;
        let mut transaction = writer.begin().await?;
        let entries = store::import_former(&mut transaction).await?;
        transaction.commit().await?;
        store::detach_former(writer.connection()).await?;
        Ok::<_, sqlx::Error>(entries)
    };
    let copied = copied.await;
    let entries = copied.map_err(|error| writer.error(error))?;
    tracing::info!(
        entries,
        "the state of the handlers is now in `{}`",
        writer.path().display()
    );
    Ok(())
}

/// Renames the file, so that nobody takes it for the current state.
fn set_aside(former: &Path) {
    let imported = former.with_file_name(IMPORTED_FILE);
    match std::fs::rename(former, &imported) {
        Ok(()) => tracing::info!(
            "`{}` has the state of an earlier version, and can be deleted",
            imported.display()
        ),
        Err(error) => tracing::warn!(
            %error,
            "`{}` has the state of an earlier version; it is not used, but cannot be renamed",
            former.display()
        ),
    }
}
