//! `DataDirectory`: a directory of the user, or a temporary one that is deleted on drop.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use cleave_common::console::print_line;
use tempfile::Builder;

use crate::data_lock::is_abandoned;

const PREFIX: &str = "cleave-temp-";
/// Maximum time for retries of a deletion. A process that is about to exit can still create files.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);
const DELETE_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Data directory of a demo or of `cleave up FILE`, or the temporary files of `cleave record`.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    is_temporary: bool,
}

impl DataDirectory {
    /// Uses the given directory, or creates a temporary one.
    pub fn open(requested: Option<&Path>) -> anyhow::Result<Self> {
        if let Some(path) = requested {
            return Ok(Self {
                path: path.to_owned(),
                is_temporary: false,
            });
        }
        let parent = std::path::absolute(std::env::temp_dir())?;
        // Compiled code is trusted when it is loaded, so no other user may write here.
        let private = Permissions::from_mode(0o700);
        let created = Builder::new()
            .prefix(PREFIX)
            .permissions(private)
            .tempdir_in(&parent)
            .map_err(|error| {
                anyhow!(
                    "cannot create a temporary directory in `{}`: {}; set TMPDIR to a writable directory, or \
                     choose one with --data",
                    parent.display(),
                    error.kind()
                )
            })?;
        let directory = Self {
            path: created.keep(),
            is_temporary: true,
        };
        delete_abandoned(&parent, &directory.path);
        Ok(directory)
    }

    /// Returns its path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        if self.is_temporary
            && let Err(error) = delete(&self.path)
        {
            let path = self.path.display();
            print_line(&format!(
                "cannot delete the temporary directory `{path}`: {error}; delete it yourself"
            ));
        }
    }
}

fn delete(path: &Path) -> io::Result<()> {
    let began = Instant::now();
    loop {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(_) if began.elapsed() < DELETE_TIMEOUT => std::thread::sleep(DELETE_RETRY_PAUSE),
            outcome => return outcome,
        }
    }
}

/// Deletes temporary directories of this user's killed processes.
fn delete_abandoned(parent: &Path, own: &Path) {
    let Ok(user) = fs::metadata(own).map(|metadata| metadata.uid()) else {
        return;
    };
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_temporary = entry
            .file_name()
            .as_encoded_bytes()
            .starts_with(PREFIX.as_bytes());
        // `DirEntry::metadata` does not follow links, so a link to a directory is skipped.
        let is_own = |metadata: fs::Metadata| metadata.is_dir() && metadata.uid() == user;
        if is_temporary && entry.metadata().is_ok_and(is_own) && is_abandoned(&entry.path()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
