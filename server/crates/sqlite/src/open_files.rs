//! `OpenFiles`: notices that the paths of a database no longer lead to the files that its writer has open.
//!
//! SQLite would go on committing to a deleted file. The checks never open a file, because closing it would release the
//! locks of this process.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// What has happened to an open database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FileLoss {
    #[error("its file was deleted or moved while it was open; restart the node")]
    Deleted,
    #[error("its file was emptied or replaced while it was open; restart the node")]
    Replaced,
    #[error("its write-ahead log was deleted while it was open; restart the node, but do not kill it")]
    Log,
}

#[derive(Debug)]
pub(super) struct OpenFiles {
    database: OpenFile,
    log: Option<OpenFile>,
}

#[derive(Debug)]
struct OpenFile {
    path: PathBuf,
    inode: u64,
}

impl OpenFiles {
    /// Notes the files of a database that has a connection.
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        // SQLite keeps the log beside the target of a link.
        let mut log = fs::canonicalize(path)?.into_os_string();
        log.push("-wal");
        Ok(Self {
            database: OpenFile::new(path.to_owned())?,
            log: OpenFile::new(log.into()).ok(),
        })
    }

    /// Checks the main file, with one system call.
    pub(super) fn check_database(&self) -> Option<FileLoss> {
        match fs::metadata(&self.database.path) {
            Ok(file) => (file.ino() != self.database.inode || file.len() == 0).then_some(FileLoss::Replaced),
            Err(error) => (error.kind() == ErrorKind::NotFound).then_some(FileLoss::Deleted),
        }
    }

    /// Checks the log. Not for each commit: after a `stat`, Linux updates the inode's timestamp on the next write.
    pub(super) fn check_log(&self) -> Option<FileLoss> {
        let log = self.log.as_ref()?;
        let is_lost = match fs::metadata(&log.path) {
            Ok(file) => file.ino() != log.inode,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        is_lost.then_some(FileLoss::Log)
    }
}

impl OpenFile {
    fn new(path: PathBuf) -> io::Result<Self> {
        let inode = fs::metadata(&path)?.ino();
        Ok(Self { path, inode })
    }
}
