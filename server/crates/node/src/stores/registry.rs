//! `Registry`: the ids of the stores that a data directory has used, in `identity/stores.json`, and which of them are lost.
//!
//! A loss lasts until the store with the remembered id is back, or the operator accepts it. A store that does not answer
//! keeps its state. The file has no secrets.

mod renames;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use cleave_common::atomic_file;
use cleave_common::document::{Backup, Declaration, Document, Format, RefuseStart};
use cleave_queue_engines::StoreId;
use serde::{Deserialize, Serialize};

use crate::origin::Origin;
use crate::{documents, quoted};

pub(crate) const STORES: Document<Registry, RefuseStart> = Document {
    declaration: Declaration {
        name: "identity/stores.json",
        backup: Backup::Always,
        is_replicated: false,
        has_id: false,
        risk: "all stores count as they are found, and no earlier loss is reported",
    },
    format: Format::JSON,
    on_damage: RefuseStart,
};

/// A copy of the file, which the home nodes of a cluster pass on to each other.
pub(crate) const SHARED_STORES: Document<Registry, RefuseStart> = Document {
    declaration: Declaration {
        name: "shared-stores.json",
        backup: Backup::Never,
        is_replicated: true,
        has_id: false,
        risk: "a loss that another home node has seen is not reported",
    },
    format: Format::JSON,
    on_damage: RefuseStart,
};

/// Names of the store with the state of the handlers: on one machine, and with `[store]`.
pub(super) const QUEUE_FILE: &str = "queue.db";
pub(super) const CLUSTER: &str = "cluster";
/// Cleave writes no id into a database that it has not migrated. In the place of one, it remembers whether that has tables.
pub(super) const WITH_TABLES: &str = "with-tables";
pub(super) const WITHOUT_TABLES: &str = "without-tables";

/// Content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Registry {
    pub(crate) stores: Vec<Entry>,
    /// Former databases of the cluster whose loss was accepted. Other home nodes still remember them.
    accepted: Vec<StoreId>,
}

/// A remembered store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Several queue servers can have the same one.
    pub(crate) name: String,
    pub(crate) place: Place,
    pub(crate) id: StoreId,
    pub(crate) loss: Option<Loss>,
    /// True for a database that no handler may use at the moment.
    #[serde(default)]
    pub(crate) is_unused: bool,
    /// False in the files of earlier releases, which also remembered servers without persistence.
    #[serde(default)]
    pub(super) is_persistent: bool,
    /// True for a database that was used until this start. Its successor can answer later.
    #[serde(skip)]
    is_newly_unused: bool,
    /// True if this process has used it. Then only the end of a move takes it away.
    #[serde(skip)]
    was_used: bool,
}

/// Where a store is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Place {
    /// A SQLite file, relative to the data directory.
    File {
        path: String,
    },
    /// A folder of the data directory, with the name of the store.
    Folder,
    /// A JSON file of the data directory, with the name of the store.
    Document,
    DatabaseServer,
    /// A queue engine, or the database of a cluster. Its name can change with its address.
    QueueServer {
        may_have_data: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Loss {
    /// Its file is gone, and the node has no new one yet.
    Missing,
    Replaced,
    /// The configuration no longer leads to it.
    Abandoned,
}

/// A store that the node uses now.
#[derive(Debug, Clone)]
pub(super) struct Observation {
    pub(super) name: String,
    pub(super) place: Place,
    pub(super) found: Found,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Found {
    Id(StoreId),
    NoId,
    NoFile,
    NoAnswer,
    /// It has nothing to lose, or does not promise to keep it.
    Unwatched,
}

impl Place {
    pub(super) fn queue_file() -> Self {
        Self::File {
            path: QUEUE_FILE.to_owned(),
        }
    }

    fn is_queue_server(&self) -> bool {
        matches!(self, Self::QueueServer { .. })
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::File { .. } | Self::Folder | Self::Document)
    }

    /// Returns true if messages or state would wait there unnoticed.
    fn is_needed(&self) -> bool {
        matches!(self, Self::QueueServer { may_have_data: true })
    }
}

impl Entry {
    fn new(name: &str, place: Place, id: StoreId) -> Self {
        Self {
            name: name.to_owned(),
            place,
            id,
            loss: None,
            is_persistent: true,
            is_newly_unused: false,
            is_unused: false,
            was_used: true,
        }
    }

    /// Returns false for a database into which Cleave has written no id.
    pub(crate) fn has_id(&self) -> bool {
        !is_placeholder(&self.id)
    }

    pub(crate) fn is_empty_database(&self) -> bool {
        self.id.as_str() == WITHOUT_TABLES
    }

    /// Returns the loss if this is found in the place of the store.
    pub(crate) fn compare(&self, found: &Found) -> Option<Loss> {
        match found {
            Found::Id(id) if *id == self.id => None,
            Found::Id(_) | Found::NoId => Some(Loss::Replaced),
            Found::NoFile => Some(Loss::Missing),
            Found::NoAnswer => self.loss,
            Found::Unwatched => None,
        }
    }

    /// Describes a loss with its remedy.
    pub(crate) fn explain(&self, loss: Loss) -> String {
        let accept = format!("`cleave accept-loss {}`", quoted(Path::new(&self.name)));
        let document = documents::all().find(|document| document.declaration().name == self.name);
        let text = match (document, loss) {
            (Some(document), _) => &format!(
                "it was deleted or replaced, so {}; stop the node and put it back, or",
                document.declaration().risk
            ),
            (None, Loss::Missing) => {
                "its file is missing, empty or replaced; put it back and restart the node, restore a backup, or restart and"
            }
            (None, Loss::Replaced) if !self.has_id() => {
                return format!(
                    "it had tables, and was found without any; when its data is back, or if you can do without it, \
                     run {accept}"
                );
            }
            (None, Loss::Replaced) => {
                "it was deleted, emptied or exchanged for another one; put it back or restore a backup, or"
            }
            (None, Loss::Abandoned) => {
                "it may still have data, but cleave.toml now leads to another store; name it there again, or"
            }
        };
        format!("{text} go on without its data: {accept}")
    }

    fn is_same(&self, seen: &Observation) -> bool {
        let may_be_renamed = self.place.is_queue_server() && seen.place.is_queue_server();
        matches!(&seen.found, Found::Id(id) if *id == self.id) && (may_be_renamed || self.name == seen.name)
    }
}

impl Registry {
    /// Reads the file. Call it before the databases are opened.
    pub(crate) fn read(data: &Path) -> Result<Self> {
        if let Some(registry) = STORES.read(data)? {
            return Ok(registry);
        }

        // Earlier releases remember no ids. But they create both files together, unless Postgres has the state.
        let is_alone = |origin: Origin| {
            !origin.is_copy() && !origin.servers.iter().any(|url| url.starts_with("postgres"))
        };
        let mut registry = Self::default();
        if data.join("logs.db").exists()
            && is_missing(&data.join(QUEUE_FILE))
            && Origin::read(data)?.is_some_and(is_alone)
        {
            registry
                .stores
                .push(Entry::new(QUEUE_FILE, Place::queue_file(), StoreId::random()));
        }
        Ok(registry)
    }

    /// Like [`Registry::read`], with what the last home node of the cluster knew about the servers.
    pub(super) fn read_in_cluster(data: &Path) -> Result<Self> {
        let mut registry = Self::read(data)?;
        if let Some(shared) = SHARED_STORES.read(data)? {
            registry.adopt(shared);
        }
        Ok(registry)
    }

    fn adopt(&mut self, shared: Self) {
        // The copy comes from the database of the cluster. If that was exchanged, it is that of another cluster.
        let is_known =
            |id: &StoreId| shared.accepted.contains(id) || shared.stores.iter().any(|entry| entry.id == *id);
        if self
            .stores
            .iter()
            .any(|own| own.name == CLUSTER && !is_known(&own.id))
        {
            return;
        }

        // The documents have just come from the cluster, in the place of this node's own.
        self.stores
            .retain(|entry| entry.place != Place::Document || entry.loss.is_some());
        self.stores.retain(|entry| entry.place.is_local());
        self.stores
            .extend(shared.stores.into_iter().filter(|entry| !entry.place.is_local()));
        self.accepted = shared.accepted;
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.stores.iter().any(|entry| entry.name == name)
    }

    pub(super) fn entry(&self, name: &str) -> Option<&Entry> {
        self.stores.iter().find(|entry| entry.name == name)
    }

    /// Renames the write-ahead logs of missing files. SQLite would delete them, and with them the last commits of a file
    /// that was only moved.
    pub(super) fn save_orphaned_logs(&self, data: &Path) -> Result<()> {
        for entry in &self.stores {
            let Place::File { path } = &entry.place else {
                continue;
            };
            let log = data.join(format!("{path}-wal"));
            if is_missing(&data.join(path)) && !is_missing(&log) {
                let saved = atomic_file::set_aside(&log, &log.with_added_extension("old"));
                let saved = saved.with_context(|| format!("cannot rename `{}`", log.display()))?;
                tracing::warn!(
                    "`{}` has the last changes of the lost `{path}`; if you put that back, rename this to `{path}-wal`",
                    saved.display()
                );
            }
        }
        Ok(())
    }

    pub(super) fn losses(&self) -> impl Iterator<Item = (&Entry, Loss)> {
        self.stores.iter().filter_map(|entry| Some((entry, entry.loss?)))
    }

    /// Forgets a lost store. What is in its place then counts as new.
    pub(super) fn accept(&mut self, name: &str) {
        let lost = self
            .stores
            .extract_if(.., |entry| entry.name == name && entry.loss.is_some());
        self.accepted
            .extend(lost.filter(|entry| entry.name == CLUSTER).map(|entry| entry.id));
    }

    /// Compares the registry with all stores that the node uses.
    pub(super) fn update(&mut self, all: &[Observation]) {
        self.follow_renames(all);
        self.follow_changes_of_use(all);

        let mut former = std::mem::take(&mut self.stores);
        let (same, others): (Vec<_>, Vec<_>) = all
            .iter()
            .partition(|seen| former.iter().any(|entry| entry.is_same(seen)));
        for seen in same {
            former.retain(|entry| !entry.is_same(seen));
            self.add(seen);
        }

        let mut has_unknown_server = false;
        for seen in others {
            if let Some(index) = former.iter().position(|entry| entry.name == seen.name) {
                let mut entry = former.remove(index);
                entry.loss = entry.compare(&seen.found);
                entry.is_unused = false;
                self.stores.push(entry);
            } else {
                has_unknown_server |= seen.place.is_queue_server() && seen.found == Found::NoAnswer;
                self.add(seen);
            }
        }

        for mut entry in former {
            // It can be the server that has not answered, in another spelling.
            let is_undecided = has_unknown_server && entry.place.is_queue_server();
            if entry.loss == Some(Loss::Missing)
                || (entry.place.is_needed() && !entry.was_used && !is_undecided)
            {
                entry.loss = Some(Loss::Abandoned);
            }
            entry.is_unused = !entry.place.is_queue_server() && entry.name != QUEUE_FILE;
            if entry.loss.is_some() || is_undecided || entry.is_unused {
                self.stores.push(entry);
            }
        }
        self.stores.sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// Forgets the stores that are no longer watched, and follows the databases that get or lose their id or their tables.
    fn follow_changes_of_use(&mut self, all: &[Observation]) {
        for seen in all {
            match &seen.found {
                Found::Unwatched => self.stores.retain(|entry| entry.name != seen.name),
                Found::Id(id) => {
                    let entry = self.stores.iter_mut().find(|entry| entry.name == seen.name);
                    let is_changed = |entry: &&mut Entry| is_placeholder(id) || !entry.has_id();
                    if let Some(entry) = entry.filter(|entry| entry.loss.is_none()).filter(is_changed) {
                        entry.id = id.clone();
                    }
                }
                Found::NoId | Found::NoFile | Found::NoAnswer => {}
            }
        }
    }

    fn add(&mut self, seen: &Observation) {
        let Found::Id(id) = &seen.found else { return };
        match self.stores.iter_mut().find(|entry| entry.is_same(seen)) {
            Some(entry) if seen.place.is_needed() => entry.place = seen.place.clone(),
            Some(_) => {}
            None => self
                .stores
                .push(Entry::new(&seen.name, seen.place.clone(), id.clone())),
        }
    }
}

fn is_placeholder(id: &StoreId) -> bool {
    [WITH_TABLES, WITHOUT_TABLES].contains(&id.as_str())
}

/// Returns true if a database is certain to have no file, or one without bytes.
pub(crate) fn is_missing(file: &Path) -> bool {
    fs::metadata(file).map_or_else(
        |error| error.kind() == ErrorKind::NotFound,
        |file| file.len() == 0,
    )
}

#[cfg(test)]
mod tests;
