//! `Accepted`: the components that home has accepted, with the checksums of their migrations.
//!
//! The file is part of backups, and standby nodes get it. The checksums are kept for each database, because all of its
//! handlers share one history.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use cleave_common::atomic_file;
use cleave_handler_sql::migrations::Checksums;
use cleave_protocol::HandlerName;
use cleave_queue_engines::StoreId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::former_names;
use crate::handler_files::HandlerFiles;

pub(crate) const MIGRATIONS_FILE: &str = "migrations.json";
/// Folder in which earlier releases kept the last migrated version of each handler.
pub(crate) const MIGRATED_FOLDER: &str = "migrated";
/// Number of accepted components that are remembered for each handler.
const KNOWN_MAX: usize = 20;

/// The migrations of a deployment, by the names of their databases.
pub(crate) type Migrated = BTreeMap<String, Checksums>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Document {
    /// See [`crate::stores::document_id`].
    #[serde(rename = "_cleave_store")]
    id: Option<StoreId>,
    pub(super) handlers: BTreeMap<HandlerName, Component>,
    /// The files of the last accepted deployment.
    pub(super) databases: Migrated,
    /// The files of each database that were pending when a version was refused, by their checksums.
    pub(super) refused: BTreeMap<String, BTreeMap<String, RefusedFile>>,
    /// The hashes of each handler's accepted files, oldest first.
    known: BTreeMap<HandlerName, Vec<String>>,
    /// The hash of each handler's last file in the handlers directory that did not fit its callers.
    pub(super) incompatible: BTreeMap<HandlerName, String>,
}

impl Document {
    pub(super) fn remember(&mut self, handler: &HandlerName, file_hash: &str) {
        let known = self.known.entry(handler.clone()).or_default();
        known.retain(|hash| hash != file_hash);
        known.push(file_hash.to_owned());
        if known.len() > KNOWN_MAX {
            known.remove(0);
        }
    }
}

/// What is known about a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ComponentStatus {
    /// The last accepted one of its handler.
    Accepted,
    /// The handler has served without a record, so the file that a start finds counts as accepted.
    Unrecorded,
    /// It was copied into the handlers directory, and did not fit its callers.
    Incompatible,
    Other,
}

/// The accepted component of a handler.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Component {
    /// The hash of its file.
    File(String),
    /// The hash of its version, from [`MIGRATED_FOLDER`].
    Version(String),
    /// The handler has served without a record.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct RefusedFile {
    pub(super) name: String,
    /// The handler whose version was refused.
    pub(super) handler: HandlerName,
}

#[derive(Default)]
pub(super) struct Accepted {
    /// Unset on a node without databases, which stores nothing.
    path: OnceLock<PathBuf>,
    document: Mutex<Document>,
}

impl Accepted {
    /// Reads the file. Without one, it begins with the handlers that have served in this data directory.
    pub(super) fn open(data: &Path) -> Self {
        let path = data.join(MIGRATIONS_FILE);
        let document = read(&path).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                // The operator may be able to repair it.
                let kept = atomic_file::set_aside(&path, &path.with_added_extension("old"));
                tracing::warn!(
                    "cannot read `{}`, so only the applied migrations count as accepted: {error}",
                    kept.as_ref().unwrap_or(&path).display()
                );
            }
            let document = inherited(data);
            if write(&path, &document) {
                let _ = fs::remove_dir_all(data.join(MIGRATED_FOLDER));
            }
            document
        });
        Self {
            path: OnceLock::from(path),
            document: Mutex::new(document),
        }
    }

    /// Opens the file when a running node gets its first database.
    pub(super) fn open_once(&self, data: &Path) {
        self.path.get_or_init(|| {
            *self.document.lock() = Self::open(data).document.into_inner();
            data.join(MIGRATIONS_FILE)
        });
    }

    pub(super) fn status(
        &self,
        handler: &HandlerName,
        file_hash: &str,
        version_hash: &str,
    ) -> ComponentStatus {
        let document = self.document.lock();
        let is_incompatible = document
            .incompatible
            .get(handler)
            .is_some_and(|hash| hash == file_hash);
        match document.handlers.get(handler) {
            Some(Component::File(hash)) if hash == file_hash => ComponentStatus::Accepted,
            Some(Component::Version(hash)) if hash == version_hash => ComponentStatus::Accepted,
            Some(Component::Unknown) => ComponentStatus::Unrecorded,
            _ if is_incompatible => ComponentStatus::Incompatible,
            _ => ComponentStatus::Other,
        }
    }

    pub(super) fn knows(&self, handler: &HandlerName, file_hash: &str) -> bool {
        let document = self.document.lock();
        document
            .known
            .get(handler)
            .is_some_and(|known| known.iter().any(|hash| hash == file_hash))
    }

    pub(super) fn checksums(&self, database: &str) -> Option<Checksums> {
        self.document.lock().databases.get(database).cloned()
    }

    pub(super) fn refused(&self, database: &str) -> BTreeMap<String, RefusedFile> {
        self.document
            .lock()
            .refused
            .get(database)
            .cloned()
            .unwrap_or_default()
    }

    /// Changes the document, and writes it if the disk has another one. That also repairs a failed write.
    pub(super) fn update(&self, change: impl FnOnce(&mut Document)) {
        let Some(path) = self.path.get() else { return };
        let mut document = self.document.lock();
        change(&mut document);
        document.refused.retain(|_, files| !files.is_empty());
        if !read(path).is_ok_and(|stored| stored == *document) {
            write(path, &document);
        }
    }
}

/// Adds the held files of a data directory to an unpacked backup, because a restore leaves them in their folder.
pub(crate) fn keep_held_migrations(data: &Path, unpacked: &Path) {
    let replaced = read(&data.join(MIGRATIONS_FILE)).unwrap_or_default();
    if replaced.refused.is_empty() {
        return;
    }

    Accepted::open(unpacked).update(|document| {
        for (database, files) in replaced.refused {
            document.refused.entry(database).or_default().extend(files);
        }
        for (handler, hashes) in replaced.known {
            for hash in hashes {
                document.remember(&handler, &hash);
            }
        }
    });
}

fn read(path: &Path) -> io::Result<Document> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

fn inherited(data: &Path) -> Document {
    let mut names = former_names::read(data);
    let files = HandlerFiles::read(data);
    names.retain(|name| files.path(name).exists());
    let handlers = names.into_iter().map(|name| {
        let migrated = fs::read_to_string(data.join(MIGRATED_FOLDER).join(name.as_str()));
        let hash = migrated.ok().filter(|hash| !hash.is_empty());
        (name, hash.map_or(Component::Unknown, Component::Version))
    });
    Document {
        id: Some(StoreId::random()),
        handlers: handlers.collect(),
        ..Document::default()
    }
}

/// Returns false after a failure, which does not keep a version from serving: its databases have already migrated.
fn write(path: &Path, document: &Document) -> bool {
    let json = serde_json::to_vec_pretty(document).map_err(io::Error::from);
    let written = json.and_then(|json| atomic_file::write_private(path, &json));
    if let Err(error) = &written {
        tracing::error!(
            "cannot write `{}`: {error}; correct that, or the next start can apply pending migrations",
            path.display()
        );
    }
    written.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_file_is_kept_and_a_deleted_one_is_written_again() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(MIGRATIONS_FILE);
        fs::write(&path, "{ damaged").unwrap();

        let accepted = Accepted::open(data.path());
        let kept = fs::read_to_string(path.with_added_extension("old")).unwrap();
        assert_eq!(kept, "{ damaged");

        let stored = read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        accepted.update(|_| {});
        assert_eq!(read(&path).unwrap(), stored);
    }
}
