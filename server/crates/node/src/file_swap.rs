//! Replaces several files of the handlers folder: all of them or none, also if the node is killed. Blocks.
//!
//! A journal names the files first. Each former file is then renamed to a hidden name, and the new one takes its place.
//! The deletion of the journal is the commit. Until then, a failure or the next start puts the former files back.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cleave_common::atomic_file;
use cleave_protocol::HandlerName;
use cleave_runtime::load_component::read_file;
use serde::{Deserialize, Serialize};

use crate::folder::handler_name;

const JOURNAL: &str = ".deployment.json";

/// Two paths in the folder. The source has a [`temporary_name`], and is on the disk.
pub(crate) struct Replacement {
    pub(crate) source: PathBuf,
    pub(crate) target: PathBuf,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot write `{}`: {cause}", path.display())]
pub(crate) struct Error {
    pub(crate) path: PathBuf,
    pub(crate) cause: io::Error,
}

/// One file in the journal.
#[derive(Serialize, Deserialize)]
struct Change {
    file: String,
    /// Hash of the new content. A file with another one is the user's, and stays.
    hash: String,
    /// The hidden name of the former file, if there is one.
    former: Option<String>,
}

/// A file of a deployment that has not ended.
pub(crate) struct Unfinished {
    pub(crate) file: String,
    /// What belongs in its place.
    pub(crate) former: Option<PathBuf>,
}

/// Keeps the files of the folder from being swapped until it is dropped, also by another process.
pub(crate) struct FolderLock {
    _folder: Option<File>,
}

impl FolderLock {
    /// Waits for the lock. Some network file systems have none, and are used without.
    pub(crate) fn acquire(folder: &Path) -> Self {
        Self {
            _folder: File::open(folder).ok().filter(|file| file.lock().is_ok()),
        }
    }
}

/// Renames each source to its target, and waits for the disk.
pub(crate) fn replace_all(folder: &Path, replacements: &[Replacement]) -> Result<(), Error> {
    let _lock = FolderLock::acquire(folder);
    undo(folder)?;
    if let [Replacement { source, target }] = replacements {
        fs::rename(source, target).map_err(at(target))?;
        return sync(folder);
    }

    let changes: Vec<Change> = replacements.iter().map(plan).collect::<Result<_, _>>()?;
    if let Err(error) = swap(folder, replacements, &changes) {
        // After a failure, the next deployment or start tries again.
        let _ = undo(folder);
        return Err(error);
    }
    for former in changes.iter().filter_map(|change| change.former.as_ref()) {
        // The next start removes a leftover.
        let _ = fs::remove_file(folder.join(former));
    }
    Ok(())
}

/// Undoes the deployment of a killed node, and deletes its hidden files. Needs the lock of the data directory.
pub(crate) fn recover(folder: &Path) -> Result<(), Error> {
    undo(folder)?;

    // After a failure, the next start tries again.
    let _ = atomic_file::remove_leftovers(&folder.join(JOURNAL));
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_temporary_name) {
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

/// Returns the files that a deployment has changed without reaching its commit.
pub(crate) fn unfinished(folder: &Path) -> Result<Vec<Unfinished>, Error> {
    let journal = folder.join(JOURNAL);
    if !journal.exists() {
        return Ok(Vec::new());
    }
    let changes: Vec<Change> = fs::read(&journal)
        .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
        .map_err(at(&journal))?;

    let is_changed = |change: &Change| {
        let path = folder.join(&change.file);
        let is_new = || hash(&path) == change.hash;
        match &change.former {
            _ if change.file.contains('/') => false,
            Some(former) => {
                is_temporary_name(former) && exists(&folder.join(former)) && (!exists(&path) || is_new())
            }
            None => exists(&path) && is_new(),
        }
    };
    let files = changes.into_iter().filter(is_changed).map(|change| Unfinished {
        file: change.file,
        former: change.former.map(|former| folder.join(former)),
    });
    Ok(files.collect())
}

/// Returns a hidden name for a file of a handler.
pub(crate) fn temporary_name(name: &HandlerName) -> String {
    format!(".{name}.{:08x}.upload", rand::random::<u32>())
}

/// Is strict, because the directory also has files of the user.
fn is_temporary_name(file: &str) -> bool {
    let parts: Vec<&str> = file.split('.').collect();
    matches!(parts[..], ["", _, number, "upload"] if number.len() == 8 && u32::from_str_radix(number, 16).is_ok())
}

fn plan(Replacement { source, target }: &Replacement) -> Result<Change, Error> {
    if target.is_dir() && !target.is_symlink() {
        return Err(at(target)(ErrorKind::IsADirectory.into()));
    }
    Ok(Change {
        file: target.file_name().unwrap_or_default().display().to_string(),
        hash: hash(source),
        former: exists(target).then(|| temporary_name(&handler_name(target))),
    })
}

fn swap(folder: &Path, replacements: &[Replacement], changes: &[Change]) -> Result<(), Error> {
    let journal = folder.join(JOURNAL);
    let content = serde_json::to_vec_pretty(changes).expect("a change has only texts");
    atomic_file::write_private(&journal, &content).map_err(at(&journal))?;

    for (Replacement { source, target }, change) in replacements.iter().zip(changes) {
        if let Some(former) = &change.former {
            fs::rename(target, folder.join(former)).map_err(at(target))?;
        }
        fs::rename(source, target).map_err(at(target))?;
    }
    delete_journal(folder)
}

/// Can be repeated, if it is interrupted itself.
fn undo(folder: &Path) -> Result<(), Error> {
    if !folder.join(JOURNAL).exists() {
        return Ok(());
    }

    for Unfinished { file, former } in unfinished(folder)? {
        let path = folder.join(file);
        match former {
            Some(former) => fs::rename(former, &path),
            None => fs::remove_file(&path),
        }
        .map_err(at(&path))?;
    }
    delete_journal(folder)
}

fn delete_journal(folder: &Path) -> Result<(), Error> {
    // The renames must reach the disk before the deletion does.
    sync(folder)?;
    let journal = folder.join(JOURNAL);
    fs::remove_file(&journal).map_err(at(&journal))?;
    sync(folder)
}

fn sync(folder: &Path) -> Result<(), Error> {
    File::open(folder)
        .and_then(|file| file.sync_all())
        .map_err(at(folder))
}

/// Is empty for a file that cannot be read.
fn hash(path: &Path) -> String {
    read_file(path).map_or_default(|bytes| blake3::hash(&bytes).to_string())
}

/// A dangling link exists too.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |cause| Error {
        path: path.to_owned(),
        cause,
    }
}
