//! `HandlerFiles`: decides which file in the handlers folder belongs to a handler, if several have its name.
//!
//! The file that came first keeps the name until it is deleted. If that is not `NAME.wasm`, a record in the data directory
//! has it. So the same file serves after a restart, after a restore, and on the next home node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cleave_common::document::{Backup, Declaration, Document, Format, SetAside};
use cleave_protocol::HandlerName;

pub(crate) const HANDLER_FILES: Document<BTreeMap<HandlerName, String>, SetAside> = Document {
    declaration: Declaration {
        name: "handler-files.json",
        backup: Backup::Always,
        is_replicated: true,
        has_id: false,
        risk: "another file with the name of a handler can serve in its place",
    },
    format: Format::JSON,
    on_damage: SetAside,
};

/// The files of the handlers in a data directory.
#[derive(Debug)]
pub(crate) struct HandlerFiles {
    data: PathBuf,
    /// The files that are not `NAME.wasm`.
    recorded: BTreeMap<HandlerName, String>,
}

impl HandlerFiles {
    /// Reads the record. Without it, `NAME.wasm` comes first, and then the file that is loaded first.
    pub(crate) fn read(data: &Path) -> Self {
        let mut recorded = HANDLER_FILES.read(data).unwrap_or_default();
        // Uploads write to these files, so none may be outside of the folder.
        recorded.retain(|name, file| !file.contains('/') && HandlerName::from_file_name(file) == *name);
        Self {
            data: data.to_owned(),
            recorded,
        }
    }

    /// Returns the name of a handler's file, if there is one. A dangling link counts, because its target may be about to
    /// be built again.
    pub(crate) fn owner(&self, name: &HandlerName) -> Option<String> {
        let recorded = self.recorded.get(name).cloned();
        let mut files = recorded.into_iter().chain([name.default_file_name()]);
        files.find(|file| self.in_folder(file).symlink_metadata().is_ok())
    }

    /// Returns the path of a handler's file, or the one that it would get.
    pub(crate) fn path(&self, name: &HandlerName) -> PathBuf {
        self.in_folder(&self.owner(name).unwrap_or_else(|| name.default_file_name()))
    }

    /// Records the file of a handler, or that it has none.
    pub(crate) fn set(&mut self, name: &HandlerName, file: Option<&str>) {
        let file = file.filter(|file| *file != name.default_file_name());
        let before = match file {
            Some(file) => self.recorded.insert(name.clone(), file.to_owned()),
            None => self.recorded.remove(name),
        };
        if before.as_deref() != file {
            HANDLER_FILES.write_or_warn(&self.data, &self.recorded);
        }
    }

    fn in_folder(&self, file: &str) -> PathBuf {
        self.data.join("handlers").join(file)
    }
}
