//! `Origin`: what a data directory remembers of its last start, in `identity/origin.json`.
//!
//! With it, a node notices that its directory is a copy or a restored backup, and that servers with its data are no longer
//! configured. The file has no secrets. Deleting it makes the directory an original.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use anyhow::ensure;
use cleave_broker::queue::EngineAddress;
use cleave_common::console::print_line;
use cleave_common::document::{self, Backup, Declaration, Document, Format, RefuseStart};
use cleave_config::{Config, Trial, Withheld};
use serde::{Deserialize, Serialize};

use crate::backup::RESTORING;

pub(crate) const ORIGIN: Document<Origin, RefuseStart> = Document {
    declaration: Declaration {
        name: "identity/origin.json",
        backup: Backup::Always,
        is_replicated: false,
        has_id: false,
        risk: "a copy of a node counts as its original, and uses its servers",
    },
    format: Format::JSON,
    on_damage: RefuseStart,
};

/// Content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Origin {
    /// The folder `identity` from which a home node last controlled machines.
    folder: Option<FolderId>,
    /// Servers of `[store]` and of the queue engines.
    pub(crate) servers: BTreeSet<String>,
    /// True if the directory was restored with `--as-copy`.
    is_copy: bool,
    /// True if queues may have used message ids that `queue.db` does not know.
    pub(crate) raises_ids: bool,
}

/// What a folder keeps when it is renamed or mounted elsewhere, and loses when it is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct FolderId {
    inode: u64,
    /// Not every file system knows it.
    created_ms: Option<u128>,
}

/// How a data directory relates to that of the last start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Directory {
    Same,
    /// Its files were copied by another program.
    Copied,
    /// It is new, restored, or from an earlier version.
    Unknown,
}

impl Origin {
    /// Reads the file. Returns `None` if there is none.
    pub(crate) fn read(data: &Path) -> Result<Option<Self>, document::Error> {
        ORIGIN.read(data)
    }

    pub(crate) fn write(&self, data: &Path) -> Result<(), document::Error> {
        ORIGIN.write(data, self)
    }

    /// Returns the origin of a restored backup of this directory.
    pub(crate) fn restored(self, as_copy: bool) -> Self {
        Self {
            folder: None,
            servers: if as_copy { BTreeSet::new() } else { self.servers },
            is_copy: self.is_copy || as_copy,
            raises_ids: true,
        }
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.is_copy
    }

    pub(crate) fn directory(&self, data: &Path) -> Directory {
        let Some((known, found)) = self.folder.zip(FolderId::read(data)) else {
            return Directory::Unknown;
        };
        let times = known.created_ms.zip(found.created_ms);
        if known.inode == found.inode && times.is_none_or(|(known, found)| known == found) {
            Directory::Same
        } else {
            Directory::Copied
        }
    }

    /// Records this start in the file, whose content is `last`. Call it before the databases are opened.
    pub(crate) fn record(last: Option<&Self>, data: &Path, config: &Config) -> Self {
        let next = Self::next(last, data, config);
        if last != Some(&next) {
            ORIGIN.write_or_warn(data, &next);
        }
        next
    }

    fn next(last: Option<&Self>, data: &Path, config: &Config) -> Self {
        let is_database_lost = last.is_some() && !data.join("queue.db").exists();
        let last = last.cloned().unwrap_or_default();
        let is_copied = last.directory(data) == Directory::Copied;
        let servers = servers(config);
        for server in last.servers.difference(&servers) {
            tracing::warn!("cleave.toml no longer names {server}; what is stored there is not used");
        }
        if is_copied && let Some(server) = last.servers.intersection(&servers).next() {
            tracing::warn!(
                "this data directory is a copy, and shares {server} with its original; to try a backup, use \
                 `cleave restore --as-copy`"
            );
        }
        // A copy remains one until it may control machines.
        let stays_copy =
            is_copied && config.cluster.listen.is_none() && data.join("identity/cluster.json").exists();
        Self {
            folder: if stays_copy { last.folder } else { FolderId::read(data) },
            is_copy: last.is_copy,
            raises_ids: last.raises_ids
                || is_copied
                || is_database_lost
                || queue_servers(config).next().is_some(),
            servers,
        }
    }
}

impl FolderId {
    fn read(data: &Path) -> Option<Self> {
        let metadata = fs::metadata(data.join("identity")).ok()?;
        let created = metadata.created().ok();
        Some(Self {
            inode: metadata.ino(),
            created_ms: created.and_then(|time| Some(time.duration_since(UNIX_EPOCH).ok()?.as_millis())),
        })
    }
}

/// Fails if the directory is restored only in part. If it is a copy, isolates the configuration, which is usually that of the
/// original.
pub(crate) fn check_restored(data: &Path, config: &mut Config) -> anyhow::Result<()> {
    ensure!(
        !data.join(RESTORING).exists(),
        "`cleave restore` was interrupted in `{}`; run it again with --force",
        data.display()
    );
    if !config.isolation.is_active() && Origin::read(data)?.is_some_and(|origin| origin.is_copy) {
        isolate(config, Trial::Copy);
    }
    Ok(())
}

/// Isolates a configuration, and tells the user what the node does without.
pub(crate) fn isolate(config: &mut Config, trial: Trial) {
    let Withheld { allowable, replaced } = config.isolate(trial);
    let node = match trial {
        Trial::Temporary => "this node is temporary",
        Trial::Copy => "this node is a copy",
    };

    if !replaced.is_empty() {
        let names = Vec::from_iter(replaced).join(", ");
        print_line(&format!(
            "{node}, so it runs alone, without {names} of cleave.toml"
        ));
    }
    if !allowable.is_empty() {
        let names = Vec::from_iter(allowable).join(", ");
        print_line(&format!("{node}, so it reaches these only with --allow: {names}"));
    }
}

/// Returns all servers that store data of the node.
fn servers(config: &Config) -> BTreeSet<String> {
    queue_servers(config).chain(config.database_servers()).collect()
}

/// Returns the servers that store messages or state of the node.
fn queue_servers(config: &Config) -> impl Iterator<Item = String> {
    let consumers = config.queue.consumers.values();
    let engines = consumers.filter_map(|queue| queue.engine.as_ref());
    let store = config.store.iter().map(|store| &store.engine);
    let all = engines.chain([&config.queue.engine]).chain(store);
    all.filter_map(EngineAddress::server)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(data: &Path, config: &Config) -> Origin {
        let next = Origin::record(Origin::read(data).unwrap().as_ref(), data, config);
        fs::write(data.join("queue.db"), "").unwrap();
        next
    }

    #[test]
    fn renamed_directory_is_the_same_and_a_copied_one_is_not() {
        let root = tempfile::tempdir().unwrap();
        let [first, renamed, copy] = ["a", "b", "c"].map(|name| root.path().join(name));
        fs::create_dir_all(first.join("identity")).unwrap();
        let origin = start(&first, &Config::default());
        fs::rename(&first, &renamed).unwrap();
        assert_eq!(origin.directory(&renamed), Directory::Same);
        assert!(!start(&renamed, &Config::default()).raises_ids);

        fs::create_dir_all(copy.join("identity")).unwrap();
        origin.write(&copy).unwrap();
        fs::write(copy.join("identity/cluster.json"), "").unwrap();
        let copied = start(&copy, &Config::default());
        assert_eq!(copied.directory(&copy), Directory::Copied);
        assert!(copied.raises_ids);

        fs::remove_file(renamed.join("queue.db")).unwrap();
        assert!(start(&renamed, &Config::default()).raises_ids);
    }

    #[test]
    fn copy_uses_no_server_and_the_file_has_no_password() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join("identity")).unwrap();
        let text = "[queue]\nengine = \"redis://:hidden@cache/2\"\n\
                    [queue.mail]\nengine = \"postgres://ann@db/shop?password=hidden\"\n";
        let mut config = Config::parse(text).unwrap();
        let origin = start(data.path(), &config);
        assert_eq!(
            Vec::from_iter(&origin.servers),
            ["postgres://db/shop", "redis://cache/2"]
        );
        check_restored(data.path(), &mut config).unwrap();
        assert_eq!(servers(&config).len(), 2);
        origin.restored(true).write(data.path()).unwrap();
        check_restored(data.path(), &mut config).unwrap();
        assert!(servers(&config).is_empty());
    }

    #[tokio::test]
    async fn copy_does_not_reach_the_database_of_handlers() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join("identity")).unwrap();
        let mut config =
            Config::parse("[database.orders]\nurl = \"postgres://ann:hidden@db.invalid/orders\"").unwrap();
        let origin = start(data.path(), &config);
        assert_eq!(Vec::from_iter(&origin.servers), ["postgres://db.invalid/orders"]);
        assert!(!origin.raises_ids);
        origin.restored(true).write(data.path()).unwrap();
        check_restored(data.path(), &mut config).unwrap();
        let databases = config
            .locate_databases(&mut Default::default(), data.path())
            .unwrap();
        let migrations = cleave_handler_sql::migrations::Migrations::default();
        let refusal = migrations
            .apply(&databases[0], &|_| {})
            .await
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("--allow db:orders"), "{refusal}");
    }
}
