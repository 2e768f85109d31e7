//! `TemporaryFile`: the content of a new object until it is complete.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use crate::messages::{ObjectId, Response};

use super::Error;
use super::folder::Folder;

/// A file that belongs to no object yet. Dropping it deletes the file and frees its space.
#[derive(Debug)]
pub(super) struct TemporaryFile {
    folder: Arc<Folder>,
    path: PathBuf,
    /// The reserved space in bytes.
    bytes: u64,
}

impl TemporaryFile {
    /// Creates an empty file.
    pub(super) fn create(folder: Arc<Folder>) -> Result<(Self, File), Error> {
        let path = folder.next_temporary_path();
        let file = File::create_new(&path)?;
        let temporary = Self {
            folder,
            path,
            bytes: 0,
        };
        Ok((temporary, file))
    }

    /// Reserves space. Call it before the bytes are written.
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), Error> {
        self.folder.reserve(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Makes the written file an object, which replaces a former one.
    pub(super) fn store(mut self, file: &File, object: &ObjectId) -> Result<Response, Error> {
        // Otherwise, the object could be empty after a power failure.
        file.sync_data()?;
        self.folder.add_object(&self.path, object)?;
        // The object has the space now.
        self.bytes = 0;
        Ok(Response::Nothing)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // The file of an object has another name, so there is nothing to delete.
        let _ = fs::remove_file(&self.path);
        self.folder.release(self.bytes);
    }
}
