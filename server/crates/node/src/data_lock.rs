//! Lock on a data directory. It allows one home node at a time and contains the pid of that process.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use cleave_common::temporary;

use crate::data_owner;
use crate::handlers::LAST_GOOD_FOLDER;

/// Suffix after the pid in the lock file of a temporary directory.
const TEMPORARY_MARK: &str = " temporary";

/// Exclusive lock, released on drop. The system also releases it if the process is killed.
#[derive(Debug)]
pub(super) struct DataLock {
    file: File,
}

/// Reason why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum LockError {
    #[error("the data directory `{path}` cannot be written: {reason}; choose another one with --data")]
    NotWritable { path: PathBuf, reason: std::io::Error },
    #[error("an interrupted deployment cannot be undone: {0}; check the permissions of the directory")]
    Undo(#[from] crate::file_swap::Error),
    #[error(
        "Cleave is already running on `{path}` (pid {pid}); stop it, or choose another directory with --data"
    )]
    AlreadyRunning { path: PathBuf, pid: String },
    #[error(
        "`{path}` is not a data directory, and a node would change `{entry}`; choose an empty directory with --data"
    )]
    Foreign { path: PathBuf, entry: PathBuf },
}

impl DataLock {
    /// Creates the directory if necessary and locks it. Removes the half-written documents and deployments of the former holder.
    pub(super) fn acquire(directory: &Path) -> Result<Self, LockError> {
        if let Some(entry) = data_owner::foreign_entry(directory) {
            let path = directory.to_owned();
            return Err(LockError::Foreign { path, entry });
        }

        let failed = |reason| LockError::NotWritable {
            path: directory.to_owned(),
            reason,
        };
        std::fs::create_dir_all(directory).map_err(failed)?;
        let path = directory.join("lock");
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map_err(failed)?;
        match file.try_lock() {
            Ok(()) => {
                crate::file_swap::undo(&directory.join("handlers"))?;
                // Only now, because an unfinished deployment has the former files under temporary names.
                for folder in ["", "handlers", "identity", LAST_GOOD_FOLDER] {
                    temporary::remove_leftovers(&directory.join(folder));
                }
                file.set_len(0).and_then(|()| file.rewind()).map_err(failed)?;
                write!(file, "{}", std::process::id()).map_err(failed)?;
                Ok(Self { file })
            }
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                let _ = file.read_to_string(&mut pid);
                Err(LockError::AlreadyRunning {
                    path: directory.to_owned(),
                    pid: pid.trim_end_matches(TEMPORARY_MARK).to_owned(),
                })
            }
            Err(TryLockError::Error(reason)) => Err(failed(reason)),
        }
    }

    /// Marks the directory as temporary. If another home locks it later, the mark is removed.
    pub(super) fn mark_temporary(&mut self) -> std::io::Result<()> {
        self.file.write_all(TEMPORARY_MARK.as_bytes())
    }
}

impl Drop for DataLock {
    fn drop(&mut self) {
        // Closing is not enough: a process that another thread is starting has the file open too, until it runs its program.
        let _ = self.file.unlock();
    }
}

/// Returns true for the content of a lock file.
pub(super) fn is_lock(text: &str) -> bool {
    text.trim_end_matches(TEMPORARY_MARK).parse::<u32>().is_ok()
}

/// Returns true if a directory is deleted when its node ends. Only the process that created the directory writes the
/// mark, after it took the lock. Directories without it belong to the user.
pub(super) fn is_temporary(directory: &Path) -> bool {
    std::fs::read_to_string(directory.join("lock")).is_ok_and(|text| text.ends_with(TEMPORARY_MARK))
}

/// Returns true if a temporary directory is left over from a killed process.
pub(super) fn is_abandoned(directory: &Path) -> bool {
    let is_free = |file: File| file.try_lock().is_ok() && file.unlock().is_ok();
    is_temporary(directory) && File::open(directory.join("lock")).is_ok_and(is_free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_error_names_the_running_pid() {
        let directory = tempfile::tempdir().unwrap();
        let mut first = DataLock::acquire(directory.path()).unwrap();
        first.mark_temporary().unwrap();
        let error = DataLock::acquire(directory.path()).unwrap_err();
        assert!(
            error
                .to_string()
                .contains(&format!("(pid {})", std::process::id())),
            "{error}"
        );
        assert!(!is_abandoned(directory.path()));
        drop(first);
        assert!(is_abandoned(directory.path()));
        assert!(DataLock::acquire(directory.path()).is_ok());
        assert!(!is_abandoned(directory.path()), "a later lock removes the mark");
    }

    #[test]
    fn lock_ends_although_a_starting_child_has_its_file_open() {
        let directory = tempfile::tempdir().unwrap();
        let lock = DataLock::acquire(directory.path()).unwrap();
        let _inherited = lock.file.try_clone().unwrap();

        drop(lock);

        DataLock::acquire(directory.path()).unwrap();
    }

    #[test]
    fn running_node_knows_that_its_directory_is_temporary() {
        let directory = tempfile::tempdir().unwrap();
        let mut lock = DataLock::acquire(directory.path()).unwrap();
        assert!(!is_temporary(directory.path()));

        lock.mark_temporary().unwrap();
        assert!(is_temporary(directory.path()) && !is_abandoned(directory.path()));
    }
}
