//! `Accepted`: the components that home has accepted, with the checksums of their migrations.
//!
//! The file is part of backups, and standby nodes get it. The checksums are kept for each database, because all of its
//! handlers share one history.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cleave_core::atomic_file;
use cleave_sql::migrations::Checksums;
use parking_lot::Mutex;
use protocol::HandlerName;
use serde::{Deserialize, Serialize};

use crate::former_names;

pub(crate) const MIGRATIONS_FILE: &str = "migrations.json";
/// Folder in which earlier releases kept the last migrated version of each handler.
pub(crate) const MIGRATED_FOLDER: &str = "migrated";

/// The migrations of a deployment, by the names of their databases.
pub(crate) type Migrated = BTreeMap<String, Checksums>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Document {
    pub(super) handlers: BTreeMap<HandlerName, Component>,
    /// The files of the last accepted deployment.
    pub(super) databases: Migrated,
    /// The files of each database that were pending when a version was refused, by their checksums.
    pub(super) refused: BTreeMap<String, BTreeMap<String, RefusedFile>>,
}

/// The accepted component of a handler.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Component {
    /// The hash of its file.
    File(String),
    /// The hash of its version, from [`MIGRATED_FOLDER`].
    Version(String),
    /// The handler has served without a record, so its present file counts as accepted.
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
    /// `None` on a node without databases, which stores nothing.
    path: Option<PathBuf>,
    document: Mutex<Document>,
}

impl Accepted {
    /// Reads the file. Without one, it begins with the handlers that have served in this data directory.
    pub(super) fn open(data: &Path) -> Self {
        let path = data.join(MIGRATIONS_FILE);
        let read = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<Document>(&bytes)?));
        let document = read.unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                let path = path.display();
                tracing::warn!(
                    "cannot read `{path}`, so only the applied migrations count as accepted: {error}"
                );
            }
            let document = inherited(data);
            if write(&path, &document) {
                let _ = fs::remove_dir_all(data.join(MIGRATED_FOLDER));
            }
            document
        });
        Self {
            path: Some(path),
            document: Mutex::new(document),
        }
    }

    pub(super) fn has(&self, handler: &HandlerName, file_hash: &str, version_hash: &str) -> bool {
        match self.document.lock().handlers.get(handler) {
            Some(Component::File(hash)) => hash == file_hash,
            Some(Component::Version(hash)) => hash == version_hash,
            Some(Component::Unknown) => true,
            None => false,
        }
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

    /// Changes the document, and writes it to the disk if it is different.
    pub(super) fn update(&self, change: impl FnOnce(&mut Document)) {
        let Some(path) = &self.path else { return };
        let mut document = self.document.lock();
        let before = document.clone();
        change(&mut document);
        document.refused.retain(|_, files| !files.is_empty());
        if *document != before {
            write(path, &document);
        }
    }
}

fn inherited(data: &Path) -> Document {
    let handlers = former_names::read(data).into_iter().map(|name| {
        let migrated = fs::read_to_string(data.join(MIGRATED_FOLDER).join(name.as_str()));
        let hash = migrated.ok().filter(|hash| !hash.is_empty());
        (name, hash.map_or(Component::Unknown, Component::Version))
    });
    Document {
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
