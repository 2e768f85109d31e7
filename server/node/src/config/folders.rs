//! The folders of a handler: `files` in `[handler.NAME]` and `[dev]`, `temp_folder` and `data_folder`.

use std::path::PathBuf;

use cleave_runtime::files::{FolderSources, check_guest_path};
use common::toml_document::Section;
use common::toml_document::values::text;
use protocol::HandlerName;

use super::Config;

/// Reads the key `files`.
pub(super) fn read_only(section: &mut Section<'_, '_>) -> FolderSources {
    let mut folders = FolderSources::new();
    for (path, folder) in section.entries("files", text(|folder| Ok(PathBuf::from(folder)))) {
        match check_guest_path(&path.value) {
            Ok(()) => _ = folders.insert(path.value, folder),
            Err(reason) => section.report_at(&path, reason),
        }
    }
    folders
}

impl Config {
    /// Returns the folders that are added to the component of a handler when it is loaded.
    pub fn folder_sources(&self, handler: &HandlerName) -> FolderSources {
        let folders = self.files.get(handler).into_iter().flatten();
        folders
            .map(|(path, folder)| (path.clone(), self.resolve_path(folder)))
            .collect()
    }
}
