//! Finds the handler of a file that was created, changed or deleted.
//!
//! A file whose handler name belongs to another file is listed as rejected. It takes over when that one is deleted.

use std::path::{Path, PathBuf};

use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;
use cleave_protocol::api::event_log::EventKind;

use super::Handlers;
use crate::folder;

/// A file that is rejected for its name.
pub(super) struct MisnamedFile {
    pub(super) rejection: Rejection,
    /// The handler name that it waits for, if another file has it.
    wanted: Option<HandlerName>,
}

impl Handlers {
    /// Records a change of a file. Returns the file to load now: the same one, or the successor of a deleted one.
    pub(super) fn file_to_load(&self, path: PathBuf) -> Option<PathBuf> {
        let file = file_name(&path);
        let name = folder::handler_name(&path);
        if self.table.write().misnamed_files.remove(&path).is_some() {
            self.notify_changed();
        }

        // A dangling link counts as existing, because its target may be about to be built again.
        if path.symlink_metadata().is_err() {
            self.remove(&name, &file);
            // The routes of a deleted handler end, also while its successor loads.
            self.notify_switched();
            let successor = self.successor(&name)?;
            return self.file_to_load(successor);
        }
        if let Err(rejection) = folder::check_file_name(&path) {
            self.reject_file(path, rejection, None);
            return None;
        }

        let mut files = self.files.lock();
        let Some(owner) = files.owner(&name).filter(|owner| *owner != file) else {
            files.set(&name, Some(&file));
            return Some(path);
        };
        drop(files);
        let rejection = Rejection::new(
            format!("its handler name `{name}` belongs to `{owner}`"),
            format!("rename it for a handler of its own, or move it onto `{owner}` for a new version"),
        );
        self.reject_file(path, rejection, Some(name));
        None
    }

    /// Returns the first file that waits for a name.
    pub(crate) fn waiting_file(&self, name: &HandlerName) -> Option<PathBuf> {
        let table = self.table.read();
        let mut files = table.misnamed_files.iter();
        let (path, _) = files.find(|(_, file)| file.wanted.as_ref() == Some(name))?;
        Some(path.clone())
    }

    /// Removes the handler of a file that was deleted, without waiting for the watcher of the folder.
    pub(crate) fn remove_file(&self, path: &Path) {
        self.table.write().misnamed_files.remove(path);
        self.remove(&folder::handler_name(path), &file_name(path));
        self.notify_changed();
    }

    /// Returns the path of the file that is listed under a name.
    pub(crate) fn listed_path(&self, name: &HandlerName) -> PathBuf {
        let table = self.table.read();
        let mut misnamed = table.misnamed_files().into_iter();
        let found = misnamed.find_map(|(listed, path, _)| (listed == *name).then(|| path.to_owned()));
        drop(table);
        found.unwrap_or_else(|| self.files.lock().path(name))
    }

    /// Returns the file that gets a name which no file has now.
    fn successor(&self, name: &HandlerName) -> Option<PathBuf> {
        let is_loaded = self.table.read().entries.contains_key(name);
        self.waiting_file(name).filter(|_| !is_loaded)
    }

    /// Removes a handler, if the deleted file was its own.
    fn remove(&self, name: &HandlerName, file: &str) {
        let mut table = self.table.write();
        if table.entries.get(name).is_none_or(|entry| entry.file != file) {
            return;
        }
        table.entries.remove(name);
        table.removals.add(name.clone());
        drop(table);

        self.files.lock().set(name, None);
        self.last_good.remove(name);
        tracing::info!(handler = %name, "handler `{name}` was removed");
        self.event_log
            .record_handler(name, EventKind::HandlerGone, "its file was deleted");
        self.resolve();
    }

    fn reject_file(&self, path: PathBuf, rejection: Rejection, wanted: Option<HandlerName>) {
        tracing::warn!("`{}` is rejected: {rejection}", file_name(&path));
        let file = MisnamedFile { rejection, wanted };
        self.table.write().misnamed_files.insert(path, file);
        self.notify_changed();
    }
}

impl super::HandlerTable {
    /// Returns the files that are rejected for their names, each with a free name under which it is listed.
    pub(super) fn misnamed_files(&self) -> Vec<(HandlerName, &Path, &Rejection)> {
        let mut listed: Vec<(HandlerName, &Path, &Rejection)> = Vec::new();
        for (path, file) in &self.misnamed_files {
            let is_taken = |name: &HandlerName| {
                self.entries.contains_key(name) || listed.iter().any(|(other, ..)| other == name)
            };
            let name = folder::free_handler_name(path, is_taken);
            listed.push((name, path, &file.rejection));
        }
        listed
    }
}

pub(super) fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}
