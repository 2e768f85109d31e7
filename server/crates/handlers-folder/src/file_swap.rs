//! Replaces several files of the handlers folder: all of them or none, also if the node is killed. Blocks.
//!
//! A journal names the files first. Each former file is then renamed to a hidden name, and the new one takes its place.
//! The deletion of the journal is the commit. Until then, a failure or the next start puts the former files back.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cleave_common::{atomic_file, temporary};
use cleave_runtime::load_component::read_file;
use serde::{Deserialize, Serialize};

const JOURNAL: &str = ".deployment.json";

/// Two paths in the folder. The source has a [`temporary`] name, and is on the disk.
pub struct Replacement {
    pub source: PathBuf,
    pub target: PathBuf,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot write `{}`: {cause}", path.display())]
pub struct Error {
    pub path: PathBuf,
    pub cause: io::Error,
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
pub struct Unfinished {
    pub file: String,
    /// What belongs in its place.
    pub former: Option<PathBuf>,
}

/// Keeps the files of the folder from being swapped until it is dropped, also by another process.
pub struct FolderLock {
    _folder: Option<File>,
}

impl FolderLock {
    /// Waits for the lock. Some network file systems have none, and are used without.
    pub fn acquire(folder: &Path) -> Self {
        Self {
            _folder: File::open(folder).ok().filter(|file| file.lock().is_ok()),
        }
    }
}

/// Renames each source to its target, and waits for the disk.
pub fn replace_all(folder: &Path, replacements: &[Replacement]) -> Result<(), Error> {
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

/// Returns the files that a deployment has changed without reaching its commit.
pub fn unfinished(folder: &Path) -> Result<Vec<Unfinished>, Error> {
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
                is_former_name(former) && exists(&folder.join(former)) && (!exists(&path) || is_new())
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

/// Returns true for a name that a former file can have in a journal. Those of earlier versions end with `.upload`.
fn is_former_name(file: &str) -> bool {
    temporary::is_name(file) || file.starts_with('.') && file.ends_with(".upload") && !file.contains('/')
}

fn plan(Replacement { source, target }: &Replacement) -> Result<Change, Error> {
    if target.is_dir() && !target.is_symlink() {
        return Err(at(target)(ErrorKind::IsADirectory.into()));
    }

    let former = temporary::path_in(&target.with_file_name(".")).map_err(at(target))?;
    Ok(Change {
        file: file_name(target),
        hash: hash(source),
        former: exists(target).then(|| file_name(&former)),
    })
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().display().to_string()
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

/// Undoes an unfinished deployment. Can be repeated, if it is interrupted itself.
pub fn undo(folder: &Path) -> Result<(), Error> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journals_of_this_and_of_earlier_versions_are_undone() {
        for former in [".cleave-0123456789ab.tmp", ".cart.0123abcd.upload"] {
            let folder = tempfile::tempdir().unwrap();
            let journal = format!(r#"[{{"file": "cart.wasm", "hash": "", "former": "{former}"}}]"#);
            fs::write(folder.path().join(JOURNAL), journal).unwrap();
            fs::write(folder.path().join(former), "serving").unwrap();

            undo(folder.path()).unwrap();

            assert_eq!(fs::read(folder.path().join("cart.wasm")).unwrap(), b"serving");
        }
    }
}
