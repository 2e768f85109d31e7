//! The id of a folder that has one subfolder for each handler: that of the objects, and that of the data folders.
//!
//! A folder gets its id with its first file.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use cleave_common::atomic_file;
use cleave_queue_engines::StoreId;
use walkdir::WalkDir;

use super::registry::{Entry, Found};

/// No handler has this name. It is not hidden, so that `rm -r blobs/*` deletes it too.
pub(crate) const FILE: &str = "_cleave_store";

pub(crate) fn read(folder: &Path) -> io::Result<Found> {
    match fs::read_to_string(folder.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Found::NoId),
        read => Ok(Found::Id(read?.into())),
    }
}

/// Returns what is in the place of the `known` folder. Only one thread may call this at a time.
pub(super) fn find(folder: &Path, known: Option<&Entry>) -> io::Result<Found> {
    let found = read(folder)?;
    if known.is_some_and(|entry| entry.compare(&found).is_some()) {
        return Ok(found);
    }
    if !has_files(folder) {
        return Ok(Found::Unwatched);
    }

    if found == Found::NoId {
        atomic_file::write_private(&folder.join(FILE), StoreId::random().as_str().as_bytes())?;
        // A power cut must not take the folder away after its id is remembered.
        File::open(folder.join(".."))?.sync_all()?;
    }
    read(folder)
}

/// Returns true if a handler has a file. Those beside the folders of the handlers are Cleave's own.
fn has_files(folder: &Path) -> bool {
    let mut entries = WalkDir::new(folder).min_depth(2).into_iter().flatten();
    entries.any(|entry| entry.file_type().is_file())
}
