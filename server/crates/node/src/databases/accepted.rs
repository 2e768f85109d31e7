//! `Accepted`: what home remembers to tell a new component from a known one. The databases have their own history.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use cleave_common::document::{Backup, Declaration, Document, SetAside};
use cleave_protocol::HandlerName;
use cleave_runtime::load_component::read_file;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::former_names;
use crate::handler_files::HandlerFiles;
use crate::stores::document_id::Identified;

pub(crate) const MIGRATIONS: Document<Identified<Record>, SetAside> = Document {
    declaration: Declaration {
        name: "migrations.json",
        backup: Backup::Always,
        is_replicated: true,
        has_id: true,
        risk: "a rollback can count as a new component, and apply pending migrations",
    },
    format: Identified::FORMAT,
    on_damage: SetAside,
};
/// Folder in which earlier releases kept the last migrated version of each handler.
pub(crate) const MIGRATED_FOLDER: &str = "migrated";
/// Number of accepted components that are remembered for each handler.
const KNOWN_MAX: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    handlers: BTreeMap<HandlerName, Component>,
    /// The hashes of each handler's accepted files, oldest first.
    known: BTreeMap<HandlerName, Vec<String>>,
    /// The hash of each handler's last file in the handlers directory that was refused: for its callers, or its migrations.
    #[serde(rename = "incompatible")]
    refused_files: BTreeMap<HandlerName, String>,
    /// The databases that this node has used with migrations.
    databases: BTreeMap<String, Mark>,
    /// The databases that have had pending files ever since a refusal, a rollback or a restore.
    refused: BTreeMap<String, Mark>,
    /// The names of the files that this node has applied to each database. One that is pending again was undone.
    applied: BTreeMap<String, BTreeSet<String>>,
}

/// An object without content. Earlier releases have stored files in it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Mark {}

/// What is known about a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ComponentStatus {
    /// The last accepted one of its handler.
    Current,
    /// One that was accepted before that.
    Earlier,
    /// The handler has served without a record, so the file that a start finds counts as accepted.
    Unrecorded,
    /// It was copied into the handlers directory, and did not fit its callers or failed to migrate.
    Refused,
    New,
}

/// The accepted component of a handler.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Component {
    /// The hash of its file.
    File(String),
    /// The hash of its version, from [`MIGRATED_FOLDER`].
    Version(String),
    /// The handler has served without a record.
    Unknown,
}

#[derive(Default)]
pub(super) struct Accepted {
    /// Unset on a node without databases, which stores nothing.
    data: OnceLock<PathBuf>,
    record: Mutex<Identified<Record>>,
}

impl Accepted {
    /// Reads the file when the node gets its first database. Without one, it begins with the handlers that have served.
    pub(super) fn open_once(&self, data: &Path) {
        self.data.get_or_init(|| {
            *self.record.lock() = MIGRATIONS.read(data).unwrap_or_else(|| inherit(data));
            data.to_owned()
        });
    }

    pub(super) fn status(
        &self,
        handler: &HandlerName,
        file_hash: &str,
        version_hash: &str,
    ) -> ComponentStatus {
        let record = &self.record.lock().content;
        let is_file = |hash: &String| hash == file_hash;
        match record.handlers.get(handler) {
            Some(Component::File(hash)) if is_file(hash) => ComponentStatus::Current,
            Some(Component::Version(hash)) if hash == version_hash => ComponentStatus::Current,
            Some(Component::Unknown) => ComponentStatus::Unrecorded,
            _ if record.knows(handler, file_hash) => ComponentStatus::Earlier,
            _ if record.refused_files.get(handler).is_some_and(is_file) => ComponentStatus::Refused,
            _ => ComponentStatus::New,
        }
    }

    pub(super) fn knows(&self, handler: &HandlerName, file_hash: &str) -> bool {
        self.record.lock().content.knows(handler, file_hash)
    }

    pub(super) fn accept(&self, handler: &HandlerName, file_hash: &str) {
        self.update(|record| {
            let current = Component::File(file_hash.to_owned());
            record.handlers.insert(handler.clone(), current);
            record
                .refused_files
                .retain(|name, hash| name != handler || hash != file_hash);

            let known = record.known.entry(handler.clone()).or_default();
            known.retain(|hash| hash != file_hash);
            known.push(file_hash.to_owned());
            known.drain(..known.len().saturating_sub(KNOWN_MAX));
        });
    }

    pub(super) fn set_refused_file(&self, handler: &HandlerName, file_hash: &str) {
        self.update(|record| {
            record.refused_files.insert(handler.clone(), file_hash.to_owned());
        });
    }

    pub(super) fn has_used(&self, database: &str) -> bool {
        self.record.lock().content.databases.contains_key(database)
    }

    pub(super) fn set_used(&self, database: &str) {
        self.update(|record| {
            record.databases.insert(database.to_owned(), Mark {});
        });
    }

    pub(super) fn set_applied(&self, database: &str, file: &str) {
        self.update(|record| {
            record.databases.insert(database.to_owned(), Mark {});
            let applied = record.applied.entry(database.to_owned()).or_default();
            applied.insert(file.to_owned());
        });
    }

    pub(super) fn has_applied(&self, database: &str, file: &str) -> bool {
        let record = &self.record.lock().content;
        record
            .applied
            .get(database)
            .is_some_and(|files| files.contains(file))
    }

    pub(super) fn follows_refusal(&self, database: &str) -> bool {
        self.record.lock().content.refused.contains_key(database)
    }

    pub(super) fn set_refusal(&self, database: &str) {
        self.update(|record| {
            record.refused.insert(database.to_owned(), Mark {});
        });
    }

    pub(super) fn clear_refusal(&self, database: &str) {
        if self.follows_refusal(database) {
            self.update(|record| {
                record.refused.remove(database);
            });
        }
    }

    /// Changes the record, and writes it if the disk has another one. That also repairs a failed write.
    fn update(&self, change: impl FnOnce(&mut Record)) {
        let Some(data) = self.data.get() else { return };
        let mut record = self.record.lock();
        change(&mut record.content);
        if MIGRATIONS.read(data).as_ref() != Some(&record) {
            MIGRATIONS.write_or_warn(data, &record);
        }
    }
}

impl Record {
    fn knows(&self, handler: &HandlerName, file_hash: &str) -> bool {
        let mut known = self.known.get(handler).into_iter().flatten();
        known.any(|hash| hash == file_hash)
    }
}

/// Tells an unpacked backup of the components, refusals and migrations since then, because a restore leaves their files in the folder.
pub(crate) fn keep_later_migrations(data: &Path, unpacked: &Path) {
    let Record {
        known,
        refused,
        applied,
        ..
    } = MIGRATIONS.read(data).unwrap_or_default().content;
    if known.is_empty() && refused.is_empty() && applied.is_empty() && !MIGRATIONS.path(unpacked).exists() {
        return;
    }

    let restored = Accepted::default();
    restored.open_once(unpacked);
    restored.update(|record| {
        for (handler, mut hashes) in known {
            let own = record.known.entry(handler).or_default();
            hashes.retain(|hash| !own.contains(hash));
            own.extend(hashes);
        }
        record.refused.extend(refused);
        // On another machine, nothing tells which of the pending files have run before.
        record.refused.extend(record.databases.clone());
        for (database, files) in applied {
            record.applied.entry(database).or_default().extend(files);
        }
    });
}

/// Returns the handlers whose file in the handlers directory was refused.
pub(crate) fn refused_handlers(data: &Path) -> Vec<HandlerName> {
    let files = HandlerFiles::read(data);
    let refused = MIGRATIONS.read(data).unwrap_or_default().content.refused_files;
    let present = refused.into_iter().filter(|(name, hash)| {
        read_file(&files.path(name)).is_ok_and(|file| blake3::hash(&file).to_string() == *hash)
    });
    present.map(|(name, _)| name).collect()
}

/// Removes the files in which earlier versions kept the record, one for each handler.
fn remove_migrated(data: &Path) {
    let folder = data.join(MIGRATED_FOLDER);
    for name in former_names::read(data) {
        let _ = fs::remove_file(folder.join(name.as_str()));
    }
    let _ = fs::remove_dir(folder);
}

/// Writes the first record of a data directory.
fn inherit(data: &Path) -> Identified<Record> {
    let mut names = former_names::read(data);
    let files = HandlerFiles::read(data);
    names.retain(|name| files.path(name).exists());
    let handlers = names.into_iter().map(|name| {
        let migrated = fs::read_to_string(data.join(MIGRATED_FOLDER).join(name.as_str()));
        let hash = migrated.ok().filter(|hash| !hash.is_empty());
        (name, hash.map_or(Component::Unknown, Component::Version))
    });
    let content = Record {
        handlers: handlers.collect(),
        ..Record::default()
    };

    let record = Identified { id: None, content }.with_id();
    match MIGRATIONS.write(data, &record) {
        Ok(()) => remove_migrated(data),
        Err(error) => tracing::warn!("{error}"),
    }
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_of_an_earlier_release_keeps_its_meaning() {
        let data = tempfile::tempdir().unwrap();
        let earlier = r#"{"_cleave_store": "a", "handlers": {"cart": {"file": "2"}}, "known": {"cart": ["1", "2"]},
            "databases": {"app": {"1": "ab"}}, "refused": {"app": {"cd": {"name": "2.sql", "handler": "cart"}}}}"#;
        fs::write(MIGRATIONS.path(data.path()), earlier).unwrap();

        let accepted = Accepted::default();
        accepted.open_once(data.path());
        let status = |hash| accepted.status(&HandlerName::parse("cart").unwrap(), hash, "");
        let expected = [
            ComponentStatus::Earlier,
            ComponentStatus::Current,
            ComponentStatus::New,
        ];
        assert_eq!(["1", "2", "3"].map(status), expected);
        assert!(accepted.has_used("app") && accepted.follows_refusal("app"));
    }
}
