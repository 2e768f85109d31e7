//! Backups of a data directory: one archive with everything that home has stored, and its restoration.
//!
//! A backup reads the files of the node, so it needs the rights of the node's user and no part of the API. It works while
//! the node runs. Queues, state and objects in it are those of one moment. Memory does not grow with the data.
//!
//! The functions block, and need a Tokio runtime whose thread they do not occupy.

mod archive;
mod create;
pub(crate) mod data_folders;
mod gaps;
mod queue_moves;
mod restore;
mod revocations;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use cleave_common::document::Backup;
use cleave_config::{DATA_FOLDERS, DATABASES_FOLDER};
use cleave_protocol::format::size;

use crate::databases::MIGRATED_FOLDER;
use crate::documents;
use crate::handlers::LAST_GOOD_FOLDER;

pub use archive::{Content, Gap, Manifest};
pub use create::{Destination, create};
pub(crate) use restore::RESTORING;
pub use restore::{RestoreOptions, Restored, restore};

/// Database of queues and state, and that of the state of earlier versions.
const DATABASES: [&str; 2] = ["queue.db", "state.db"];
/// Databases that a backup has only on request.
const TRACE_DATABASES: [&str; 2] = ["traces.db", "logs.db"];
/// Folders whose files are copied one by one.
const FOLDERS: [&str; 2] = ["handlers", "identity"];
pub(crate) const OBJECTS: &str = "blobs";

/// Returns the names of the documents that a backup copies at the same step. Those in [`FOLDERS`] come with them.
fn document_names(backup: Backup) -> impl Iterator<Item = &'static str> {
    let declarations = documents::all().map(|document| document.declaration());
    declarations
        .filter(move |one| one.backup == backup)
        .map(|one| one.name)
}

/// Returns true for the names of other files in a backup.
fn is_plain_file(name: &str) -> bool {
    document_names(Backup::Always).any(|known| known == name) || name.starts_with("audit.log")
}

/// Returns true for all names in a data directory that a backup can have, or replaces.
fn is_backed_up(name: &str) -> bool {
    let others = [DATABASES, TRACE_DATABASES, FOLDERS].into_iter().flatten();
    let mut names = others.chain(document_names(Backup::BeforeQueues));
    [
        OBJECTS,
        LAST_GOOD_FOLDER,
        MIGRATED_FOLDER,
        DATA_FOLDERS,
        DATABASES_FOLDER,
    ]
    .contains(&name)
        || is_plain_file(name)
        || names.any(|known| known == name)
}

/// Returns the paths of the SQLite databases of handlers, relative to a data directory.
fn sql_databases(data: &Path) -> Result<Vec<String>> {
    // The check of a file evaluates its constraints.
    cleave_handler_sql::register_math_functions();
    let folder = data.join(DATABASES_FOLDER);
    let names = if folder.is_dir() { names_in(&folder)? } else { Vec::new() };
    let names = names
        .iter()
        .filter(|name| Path::new(name).extension().is_some_and(|end| end == "db"));
    Ok(names.map(|name| format!("{DATABASES_FOLDER}/{name}")).collect())
}

/// Receives the progress of a backup or a restoration.
pub trait Progress {
    /// Begins a step with this number of bytes, or 0 if it is unknown.
    fn begin(&mut self, step: &str, bytes: u64);

    /// Counts finished bytes. An error ends the work.
    fn advance(&mut self, bytes: u64) -> io::Result<()>;
}

/// A private folder that is deleted when it is dropped.
struct TemporaryFolder(PathBuf);

impl TemporaryFolder {
    /// Creates the folder, in the place of one that a killed process has left.
    fn create(path: PathBuf) -> Result<Self> {
        let _ = fs::remove_dir_all(&path);
        let parent = path.parent().unwrap_or(&path).display().to_string();
        create_private_folder(&path).with_context(|| format!("cannot write into `{parent}`"))?;
        Ok(Self(path))
    }

    /// Fails unless the disk has this much space. A full disk would also stop a node that uses it.
    fn check_space(&self, bytes: u64) -> Result<()> {
        let disk = rustix::fs::statvfs(&self.0)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        ensure!(
            bytes <= free || disk.f_blocks == 0,
            "the disk of `{}` has {} free, but {} are needed; make room, or choose another disk",
            self.0.parent().unwrap_or(&self.0).display(),
            size(free),
            size(bytes)
        );
        Ok(())
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn create_private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Returns the names in a folder that are UTF-8, as all of Cleave's are.
fn names_in(folder: &Path) -> Result<Vec<String>> {
    let names = || -> io::Result<Vec<_>> {
        fs::read_dir(folder)?
            .map(|entry| Ok(entry?.file_name()))
            .collect()
    };
    let names = names().with_context(|| format!("cannot read `{}`", folder.display()))?;
    Ok(names
        .into_iter()
        .filter_map(|name| name.into_string().ok())
        .collect())
}

#[cfg(test)]
mod tests;
