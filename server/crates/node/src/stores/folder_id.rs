//! The id of a folder that has one subfolder for each handler: that of the objects, and that of the data folders.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use cleave_common::atomic_file;
use cleave_queue_engines::StoreId;

use super::registry::Found;

/// No handler has this name. It is not hidden, so that `rm -r blobs/*` deletes it too.
pub(crate) const FILE: &str = "_cleave_store";

pub(crate) fn read(folder: &Path) -> io::Result<Found> {
    match fs::read_to_string(folder.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Found::NoId),
        read => Ok(Found::Id(read?.into())),
    }
}

/// Only one thread may call this at a time.
pub(super) fn read_or_create(folder: &Path) -> io::Result<Found> {
    if read(folder)? == Found::NoId {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        atomic_file::write_private(&folder.join(FILE), StoreId::random().as_str().as_bytes())?;
        // A power cut must not take the folder away after its id is remembered.
        File::open(folder.join(".."))?.sync_all()?;
    }
    read(folder)
}
