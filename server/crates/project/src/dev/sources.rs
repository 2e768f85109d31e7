//! `Sources`: a hash of everything from which a handler is built, so that an unchanged one is not built again.
//!
//! The hash covers the keys of the build and the files in `watch`. It is stored with a hash of the build's output, so a
//! deleted or replaced output is built again too. A missing or damaged record only costs a build.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use cleave_common::command_error::{Error, failed};
use cleave_common::output_file::write_with_folders;
use walkdir::WalkDir;

use crate::{Build, Project};

/// Folders that tools write.
const IGNORED_FOLDERS: [&str; 4] = ["__pycache__", "node_modules", "target", "build"];

/// The state of a handler's sources at one time.
pub struct Sources {
    /// `None` if `watch` has no files, or one cannot be read. Then nothing shows that the handler is unchanged.
    hash: Option<blake3::Hash>,
    record: PathBuf,
    output: PathBuf,
}

impl Sources {
    pub fn read(project: &Project, build: &Build) -> Self {
        Self {
            hash: hash_sources(build),
            record: record(project, build),
            output: build.output(),
        }
    }

    /// Returns true if the output was built from these sources.
    pub fn are_built(&self) -> bool {
        let stored = fs::read_to_string(&self.record);
        stored.is_ok_and(|stored| Some(stored) == self.text())
    }

    /// Records that the output was built from these sources.
    pub fn set_built(&self) {
        if let Some(text) = self.text() {
            let _ = write_with_folders(&self.record, text);
        }
    }

    fn text(&self) -> Option<String> {
        Some(format!("{} {}\n", self.hash?, hash_file(&self.output)?))
    }
}

/// Lets the handler count as changed.
pub fn forget(project: &Project, build: &Build) -> Result<(), Error> {
    let record = record(project, build);
    match fs::remove_file(&record) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(failed!("cannot delete `{}`: {error}", record.display()))
        }
        _ => Ok(()),
    }
}

/// Returns true for the name of a file or folder that editors and tools write among the sources.
pub fn is_ignored(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with('.') || name.ends_with('~') || IGNORED_FOLDERS.contains(&&*name)
}

fn record(project: &Project, build: &Build) -> PathBuf {
    project.data().join("builds").join(build.handler.as_str())
}

fn hash_sources(build: &Build) -> Option<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut has_files = false;
    hasher.update(format!("{:?}", build.dev).as_bytes());
    for path in build.watched().filter(|path| path.exists()) {
        let entries = WalkDir::new(&path)
            .follow_links(true)
            .sort_by_file_name()
            .into_iter();
        // Errors are links that lead nowhere or in a circle, and folders that the build cannot read either.
        let entries = entries.filter_entry(|entry| entry.depth() == 0 || !is_ignored(entry.file_name()));
        for entry in entries.flatten().filter(|entry| entry.file_type().is_file()) {
            hasher.update(entry.path().as_os_str().as_encoded_bytes());
            hasher.update(hash_file(entry.path())?.as_bytes());
            has_files = true;
        }
    }
    has_files.then(|| hasher.finalize())
}

pub(super) fn hash_file(path: &Path) -> Option<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(File::open(path).ok()?).ok()?;
    Some(hasher.finalize())
}
