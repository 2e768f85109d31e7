//! `ClusterFiles`: keeps the files that the next home node needs in the database of the cluster.
//!
//! - Home copies them there before it serves, after each deployment, and within a second of any other change.
//! - Before a node becomes home, it gets all of them. Handlers that the cluster does not have are moved aside.
//! - A node with another key than the cluster is refused if it has data of its own. Otherwise its key is moved aside.
//! - The key of the CA is sealed ([`SealingKey`]). A database that has it has all files.
//! - All changes are stored in one transaction, so the next home node has all files of a deployment or none.
//! - A last good version is copied only while it differs from the file of its handler.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use cleave_broker::queue::has_data;
use cleave_cluster_store::{ClusterStore, Role, TokenRecord};
use cleave_common::atomic_file;
use cleave_common::error_chain;
use cleave_protocol::name::file_name::wasm_stem;
use cleave_queue_engines::postgres::home::{HomeFiles, HomeLease, StoredFile};
use parking_lot::Mutex;

use super::cluster_document;
use super::sealing_key::SealingKey;
use crate::data_owner::AUTHORITY;
use crate::documents;
use crate::file_swap::FolderLock;
use crate::folder::handler_name;
use crate::handler_files::HandlerFiles;
use crate::handlers::LAST_GOOD_FOLDER;

const HANDLERS: &str = "handlers/";
/// Folder for handlers that the cluster does not have.
const SET_ASIDE: &str = "handlers.old";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Hashes of files by name.
type Hashes = BTreeMap<String, String>;

/// What changes when a file is written or replaced.
type Fingerprint = [i64; 5];

/// What the database of the cluster lacks.
struct Changes {
    written: Vec<(StoredFile, Vec<u8>)>,
    deleted: Vec<String>,
}

/// Refusal of a node that has been home of another cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "`{}` has state, messages, machines or tokens of its own, but another node has founded the cluster in the database \
     of [store]. To continue with this data, stop all home nodes, give [store] an empty database, and start this node \
     first. To stand by for the other node, choose an empty directory with --data",
    .0.display()
)]
pub(crate) struct OtherCluster(PathBuf);

/// The files of a home node that others need too.
pub(crate) struct ClusterFiles {
    data: PathBuf,
    key: SealingKey,
    /// Hashes of the files in the data directory, valid while their fingerprint is the same.
    known: Mutex<HashMap<String, (Fingerprint, String)>>,
    /// Locked while the files in the database change.
    storing: tokio::sync::Mutex<()>,
}

impl ClusterFiles {
    pub(crate) fn new(data: &Path, key: SealingKey) -> Result<Arc<Self>> {
        let handlers = data.join(HANDLERS);
        fs::create_dir_all(&handlers).with_context(|| format!("cannot create `{}`", handlers.display()))?;
        Ok(Arc::new(Self {
            data: data.to_owned(),
            key,
            known: Mutex::default(),
            storing: tokio::sync::Mutex::default(),
        }))
    }

    /// Returns true if no home node has stored its files yet.
    pub(crate) async fn are_missing(stored: &HomeFiles) -> Result<bool> {
        let listed = stored.list().await?;
        Ok(listed.iter().all(|file| file.name != AUTHORITY))
    }

    /// Returns the components of all handlers in the data directory.
    pub(crate) async fn components(self: &Arc<Self>) -> Result<Vec<PathBuf>> {
        let local = self.run_blocking(|files| Ok(files.hashes()?)).await?;
        let names = local.into_keys().filter(|name| name.starts_with(HANDLERS));
        Ok(names.map(|name| self.data.join(name)).collect())
    }

    /// Replaces the files in the data directory by those of the cluster. Changes nothing if the cluster has none yet.
    /// Returns the components that have changed.
    pub(crate) async fn restore(self: &Arc<Self>, stored: &HomeFiles) -> Result<Vec<PathBuf>> {
        let listed = stored.list().await?;
        let Some(authority) = listed.iter().find(|file| file.name == AUTHORITY) else {
            return Ok(Vec::new());
        };
        let local = self.run_blocking(|files| Ok(files.hashes()?)).await?;
        let is_new_member = local.get(AUTHORITY) != Some(&authority.hash);
        if is_new_member {
            self.check_new_member(stored).await?;
        }
        let mut components = Vec::new();
        for file in &listed {
            let name = file.name.clone();
            if !is_cluster_file(&name) || local.get(&name) == Some(&file.hash) {
                continue;
            }
            let Some(content) = stored.read(&name).await? else {
                continue;
            };
            if name.starts_with(HANDLERS) {
                components.push(self.data.join(&name));
            }
            if is_new_member && local.contains_key(&name) && !is_last_good(&name) {
                let name = name.clone();
                self.run_blocking(move |files| files.set_aside(&name)).await?;
            }
            self.run_blocking(move |files| files.write(&name, &content))
                .await?;
        }
        let is_listed = |name: &String| listed.iter().any(|file| file.name == *name);
        for name in local.into_keys().filter(|name| !is_listed(name)) {
            if name.starts_with(HANDLERS) {
                self.run_blocking(move |files| files.set_aside(&name)).await?;
            }
        }

        // Those of an earlier time as home must not come back.
        let local = self.run_blocking(|files| Ok(files.hashes()?)).await?;
        for name in local.keys().filter(|name| is_last_good(name) && !is_listed(name)) {
            let path = self.data.join(name);
            let removed = tokio::fs::remove_file(&path).await;
            removed.with_context(|| format!("cannot delete `{}`", path.display()))?;
        }
        Ok(components)
    }

    /// Fails if this node cannot become a home node of the cluster, or would lose something by that.
    async fn check_new_member(&self, stored: &HomeFiles) -> Result<()> {
        if let Some(sealed) = stored.read(AUTHORITY).await? {
            self.unseal(&sealed)?;
        }
        let own = ClusterStore::open(cluster_document(&self.data)).await?.data();
        let is_of_user = |token: &TokenRecord| token.role != Role::Machine;
        if !own.machines.is_empty()
            || own.tokens.iter().any(is_of_user)
            || has_data(&self.data.join("queue.db"))?
        {
            return Err(OtherCluster(self.data.clone()).into());
        }
        Ok(())
    }

    /// Copies all changes to the database of the cluster.
    pub(crate) async fn store(self: &Arc<Self>, lease: &HomeLease) -> Result<()> {
        let _storing = self.storing.lock().await;
        // Asked each time, because an earlier change can arrive after its connection was given up.
        let listed = lease.files().list().await?.into_iter();
        let stored: Hashes = listed.map(|file| (file.name, file.hash)).collect();
        let Changes { written, deleted } = self.run_blocking(move |files| files.changes(stored)).await?;
        if !written.is_empty() || !deleted.is_empty() {
            lease.change_files(&written, &deleted).await?;
        }
        Ok(())
    }

    /// Compares the data directory with the files in the database, at a moment between two deployments.
    fn changes(&self, stored: Hashes) -> Result<Changes> {
        let _deployments = FolderLock::acquire(&self.data.join(HANDLERS));
        let local = self.hashes()?;
        let mut written = Vec::new();
        for (name, hash) in &local {
            if stored.get(name) != Some(hash) {
                // It can have been deleted meanwhile.
                written.extend(self.read(name.clone())?);
            }
        }

        // Other files are missing only if the data directory was damaged. Then only the database still has them.
        let is_deleted = |name: &String| is_component(name) && !local.contains_key(name);
        let deleted = stored.into_keys().filter(is_deleted).collect();
        Ok(Changes { written, deleted })
    }

    /// Copies changes until the future is dropped.
    pub(crate) async fn keep_storing(self: Arc<Self>, lease: &HomeLease) {
        let mut logged = String::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let problem = self
                .store(lease)
                .await
                .err()
                .map(|error| error_chain::describe(&*error))
                .unwrap_or_default();
            if !problem.is_empty() && problem != logged {
                tracing::warn!(
                    "the next home node does not have the newest handlers yet, trying again: {problem}"
                );
            }
            logged = problem;
        }
    }

    async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let files = Arc::clone(self);
        tokio::task::spawn_blocking(move || work(&files)).await?
    }

    /// Returns the hashes of all files in the data directory.
    fn hashes(&self) -> io::Result<Hashes> {
        let mut known = self.known.lock();
        let mut hashes = Hashes::new();
        let mut names = Vec::from_iter(other_files().map(str::to_owned));
        for entry in fs::read_dir(self.data.join(HANDLERS))? {
            let name = entry?.file_name().into_string();
            names.extend(name.ok().map(|name| format!("{HANDLERS}{name}")));
        }
        for entry in fs::read_dir(self.data.join(LAST_GOOD_FOLDER))
            .into_iter()
            .flatten()
        {
            let name = entry?.file_name().into_string();
            names.extend(name.ok().map(|name| format!("{LAST_GOOD_FOLDER}/{name}")));
        }
        for name in names.into_iter().filter(|name| is_cluster_file(name)) {
            let path = self.data.join(&name);
            let Some(fingerprint) = found(fs::metadata(&path))?.map(|metadata| fingerprint(&metadata)) else {
                continue;
            };
            let hash = match known.get(&name) {
                Some((same, hash)) if *same == fingerprint => hash.clone(),
                _ => match found(fs::read(&path))? {
                    Some(content) => to_hash(&content),
                    None => continue,
                },
            };
            known.insert(name.clone(), (fingerprint, hash.clone()));
            hashes.insert(name, hash);
        }
        self.leave_out_equal_copies(&mut hashes);
        Ok(hashes)
    }

    /// Leaves only those last good versions that differ from the files of their handlers.
    fn leave_out_equal_copies(&self, hashes: &mut Hashes) {
        let copies: Hashes = hashes.extract_if(.., |name, _| is_last_good(name)).collect();
        if copies.is_empty() {
            return;
        }

        let files = HandlerFiles::read(&self.data);
        for (name, hash) in copies {
            let file = files.owner(&handler_name(Path::new(&name)));
            if file.is_some_and(|file| hashes.get(&format!("{HANDLERS}{file}")) != Some(&hash)) {
                hashes.insert(name, hash);
            }
        }
    }

    /// Returns a file as the database stores it, or `None` if it does not exist.
    fn read(&self, name: String) -> Result<Option<(StoredFile, Vec<u8>)>> {
        let Some(content) = found(fs::read(self.data.join(&name)))? else {
            return Ok(None);
        };
        let hash = to_hash(&content);
        let content = if name == AUTHORITY { self.key.seal(&content) } else { content };
        Ok(Some((StoredFile { name, hash }, content)))
    }

    /// Writes a file of the database into the data directory.
    fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.data.join(name);
        let failed = || format!("cannot write `{}`", path.display());
        if is_last_good(name) {
            fs::create_dir_all(self.data.join(LAST_GOOD_FOLDER)).with_context(failed)?;
        }
        if name != AUTHORITY {
            return atomic_file::write(&path, content).with_context(failed);
        }
        let opened = self.unseal(content)?;
        if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
            created.with_context(|| format!("cannot create `{}`", folder.display()))?;
        }
        atomic_file::write_private(&path, &opened).with_context(failed)
    }

    fn unseal(&self, sealed: &[u8]) -> Result<Vec<u8>> {
        self.key.open(sealed).context(
            "the key of the cluster cannot be read; write the same `secret` into [store] of all home nodes",
        )
    }

    /// Moves a file away that the cluster does not have, or has with other content.
    fn set_aside(&self, name: &str) -> Result<()> {
        let path = self.data.join(name);
        let moved = match name.strip_prefix(HANDLERS) {
            Some(handler) => {
                let folder = self.data.join(SET_ASIDE);
                fs::create_dir_all(&folder)
                    .and_then(|()| atomic_file::set_aside(&path, &folder.join(handler)))
            }
            None => atomic_file::set_aside(&path, &path.with_added_extension("old")),
        };
        let target = moved.with_context(|| format!("cannot move `{}` aside", path.display()))?;
        tracing::warn!(
            "the cluster does not have this `{name}`; it is now `{}`",
            target.display()
        );
        Ok(())
    }
}

impl fmt::Debug for ClusterFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterFiles").field(&self.data).finish()
    }
}

/// Returns the names of the files beside the handlers.
fn other_files() -> impl Iterator<Item = &'static str> {
    let declarations = documents::all().map(|document| document.declaration());
    let replicated = declarations.filter(|one| one.is_replicated);
    replicated.map(|one| one.name).chain([AUTHORITY])
}

/// Returns true for the names of files that this module copies. Others, such as paths outside of the data directory,
/// are never written.
fn is_cluster_file(name: &str) -> bool {
    other_files().any(|other| other == name) || is_component(name)
}

/// Returns true for the file of a handler, and for its last good version.
fn is_component(name: &str) -> bool {
    let is_visible = |file: &str| wasm_stem(file).is_some() && !file.starts_with('.') && !file.contains('/');
    (name.starts_with(HANDLERS) || is_last_good(name))
        && name.split_once('/').is_some_and(|(_, file)| is_visible(file))
}

fn is_last_good(name: &str) -> bool {
    name.split_once('/')
        .is_some_and(|(folder, _)| folder == LAST_GOOD_FOLDER)
}

/// Returns `None` if a file does not exist.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn fingerprint(metadata: &fs::Metadata) -> Fingerprint {
    [
        metadata.ino() as i64,
        metadata.size() as i64,
        metadata.mtime_nsec(),
        metadata.ctime(),
        metadata.ctime_nsec(),
    ]
}

fn to_hash(content: &[u8]) -> String {
    blake3::hash(content).to_hex().to_string()
}

#[cfg(test)]
mod tests {
    use cleave_queue_engines::Durability;
    use cleave_queue_engines::conformance::servers;
    use cleave_queue_engines::postgres::home::HomeStore;

    use super::*;

    const SECRET: &str = "the same on all home nodes";

    fn write(data: &Path, files: &[(&str, &str)]) {
        for (name, content) in files {
            let path = data.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
    }

    #[tokio::test]
    #[ignore = "needs postgres"]
    async fn next_home_node_has_exactly_the_files_of_the_last_one() {
        let server = servers::postgres(&[]);
        let store = HomeStore::open(&server.url(), Durability::Disk, CHECK_INTERVAL)
            .await
            .unwrap();
        let lease = store.stand_by("a").await;
        let one = tempfile::tempdir().unwrap();
        let two = tempfile::tempdir().unwrap();
        let open = |data: &Path, secret| ClusterFiles::new(data, SealingKey::derive(secret)).unwrap();
        let first = open(one.path(), SECRET);
        let second = open(two.path(), SECRET);
        write(
            two.path(),
            &[
                ("handlers/own.wasm", "own"),
                ("handlers/cart.wasm", "own"),
                ("last-good/cart.wasm", "own"),
            ],
        );
        second.restore(&lease.files()).await.unwrap();
        assert!(
            two.path().join("handlers/own.wasm").exists(),
            "a new cluster has no files"
        );

        let files = [
            (AUTHORITY, "key"),
            ("handlers/cart.wasm", "old"),
            ("handlers/gone.wasm", "1"),
            ("handlers/.cart.upload", "half"),
            ("traces.db", "own"),
        ];
        write(one.path(), &files);
        for document in documents::all() {
            write(one.path(), &[(document.declaration().name, "{}")]);
        }
        first.store(&lease).await.unwrap();
        write(one.path(), &[("handlers/cart.wasm", "newer")]);
        fs::remove_file(one.path().join("handlers/gone.wasm")).unwrap();
        fs::remove_dir_all(one.path().join("identity")).unwrap();
        first.store(&lease).await.unwrap();
        let stored = lease.files().read(AUTHORITY).await.unwrap().unwrap();
        assert!(!stored.windows(3).any(|part| part == b"key"));

        let changed = second.restore(&lease.files()).await.unwrap();
        assert_eq!(changed, [two.path().join("handlers/cart.wasm")]);
        let read = |name: &str| fs::read_to_string(two.path().join(name)).ok();
        assert_eq!(read("handlers/cart.wasm").as_deref(), Some("newer"));
        assert_eq!(read(AUTHORITY).as_deref(), Some("key"));
        assert_eq!(read("handlers.old/own.wasm").as_deref(), Some("own"));
        assert_eq!(read("handlers.old/cart.wasm").as_deref(), Some("own"));
        assert_eq!(fs::read_dir(two.path().join(HANDLERS)).unwrap().count(), 1);
        assert_eq!(read("traces.db"), None);
        assert_eq!(read("last-good/cart.wasm"), None);
        for declared in documents::all().map(|document| document.declaration()) {
            let expected = declared.is_replicated.then_some("{}");
            assert_eq!(read(declared.name).as_deref(), expected, "{}", declared.name);
        }

        write(one.path(), &[("last-good/cart.wasm", "serving")]);
        first.store(&lease).await.unwrap();
        second.restore(&lease.files()).await.unwrap();
        assert_eq!(read("last-good/cart.wasm").as_deref(), Some("serving"));

        let other = tempfile::tempdir().unwrap();
        let refused = open(other.path(), "another one").restore(&lease.files()).await;
        let refused = format!("{:#}", refused.unwrap_err());
        assert!(refused.contains("the same `secret`"), "{refused}");
    }
}
