//! `LastGood`: a copy of each handler's active file, which serves if a start finds the file itself damaged or refused.
//!
//! A copy is written while its version loads, and gets its name when that version becomes active. It is deleted with its
//! handler. A node works without these copies, so a failure to write one fails no deployment.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cleave_common::{atomic_file, temporary};
use cleave_protocol::HandlerName;
use cleave_runtime::load_component::read_file;
use tempfile::TempPath;

use crate::folder::handler_name;
use crate::former_names;
use crate::handler_files::HandlerFiles;

pub(crate) const FOLDER: &str = "last-good";

/// The folder of the copies.
#[derive(Clone)]
pub(super) struct LastGood(PathBuf);

/// Returns the copy of a handler's active file, if the handlers directory has another file. Blocks.
pub(crate) fn last_good_file(data: &Path, name: &HandlerName) -> Option<PathBuf> {
    LastGood(data.join(FOLDER)).instead_of(name, &HandlerFiles::read(data).path(name))
}

impl LastGood {
    /// Deletes the copies of handlers that were removed while the node was stopped.
    pub(super) fn open(data: &Path) -> Self {
        let copies = Self(data.join(FOLDER));
        let files = HandlerFiles::read(data);
        let known = former_names::read(data);
        for entry in fs::read_dir(&copies.0).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = handler_name(&path);
            let is_copy = path == copies.path(&name) && known.contains(&name);
            if is_copy && files.owner(&name).is_none() {
                let _ = fs::remove_file(path);
            }
        }
        copies
    }

    fn path(&self, name: &HandlerName) -> PathBuf {
        self.0.join(name.default_file_name())
    }

    /// Returns the path of a handler's copy, unless it has the same content as the rejected file. Blocks.
    pub(super) fn instead_of(&self, name: &HandlerName, rejected: &Path) -> Option<PathBuf> {
        let path = self.path(name);
        let kept = read_file(&path).ok()?;
        (read_file(rejected).ok() != Some(kept)).then_some(path)
    }

    /// Copies a file that was loaded, unless it has changed since `modified` or is kept already. Blocks.
    pub(super) fn prepare(&self, name: &HandlerName, file: &Path, modified: SystemTime) -> Option<TempPath> {
        let bytes = read_file(file).ok()?;
        let has_changed = fs::metadata(file).ok()?.modified().ok()? != modified;
        if has_changed || read_file(&self.path(name)).is_ok_and(|kept| kept == bytes) {
            return None;
        }

        self.write_copy(&bytes)
            .inspect_err(|error| self.give_up(name, error))
            .ok()
    }

    fn write_copy(&self, bytes: &[u8]) -> std::io::Result<TempPath> {
        fs::create_dir_all(&self.0)?;
        let copy = temporary::path_in(&self.0)?;
        // An uploaded file is private, because its code can have secrets.
        atomic_file::create_private(&copy)?.write_all(bytes)?;
        Ok(copy)
    }

    /// Makes a prepared copy the one of its handler.
    pub(super) fn commit(&self, name: &HandlerName, copy: &TempPath) {
        if let Err(error) = fs::rename(copy, self.path(name)) {
            self.give_up(name, &error);
        }
    }

    pub(super) fn remove(&self, name: &HandlerName) {
        let _ = fs::remove_file(self.path(name));
    }

    /// Deletes the former copy, because a version that was replaced must not come back.
    fn give_up(&self, name: &HandlerName, error: &std::io::Error) {
        tracing::warn!(handler = %name, %error, "cannot keep a copy of `{name}` in `{}`", self.0.display());
        self.remove(name);
    }
}
