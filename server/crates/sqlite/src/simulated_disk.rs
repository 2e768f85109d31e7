//! `SimulatedDisk`: a folder whose files lose changes in a power cut.
//!
//! - Programs see every change at once. A change is safe after a sync of its file, and a new or deleted file after a
//!   sync of the folder.
//! - A power cut keeps a random part of the other changes, down to single sectors. Then every access fails.
//!   [`SimulatedDisk::restart`] returns a disk with what is left.
//! - Databases in the folder use the disk by themselves. `vfs` connects it with SQLite.

mod file_content;
mod vfs;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sqlx::sqlite::SqliteConnectOptions;
use tempfile::TempDir;

use crate::Synchronous;

use file_content::{FileContent, Loss};

/// Disks that exist. SQLite finds them by the folder of a file.
static DISKS: Mutex<Vec<Weak<SimulatedDisk>>> = Mutex::new(Vec::new());

/// Index of a file in [`State::files`]. A deleted file keeps it.
type FileId = usize;

/// A disk with one folder.
pub struct SimulatedDisk {
    folder: TempDir,
    synchronous: Synchronous,
    state: Mutex<State>,
}

struct State {
    random: StdRng,
    /// Number of changes before the power cut. `None` if no cut is planned.
    changes_left: Option<u32>,
    /// What the power cut has left. `None` before it.
    left: Option<BTreeMap<String, Vec<u8>>>,
    files: Vec<FileContent>,
    /// The folder as programs see it.
    names: BTreeMap<String, FileId>,
    /// The folder on the disk.
    synced_names: BTreeMap<String, FileId>,
    /// New and deleted names since the last sync of the folder.
    name_changes: Vec<(String, Option<FileId>)>,
}

impl SimulatedDisk {
    /// Creates an empty disk. All databases on it use `synchronous`, whatever their store requests.
    pub fn new(seed: u64, synchronous: Synchronous) -> Arc<Self> {
        Self::with_files(StdRng::seed_from_u64(seed), synchronous, BTreeMap::new())
    }

    fn with_files(random: StdRng, synchronous: Synchronous, files: BTreeMap<String, Vec<u8>>) -> Arc<Self> {
        // SQLite resolves links in paths.
        let parent = std::env::temp_dir()
            .canonicalize()
            .expect("a temporary folder can be written");
        let folder = tempfile::tempdir_in(parent).expect("a temporary folder can be written");
        for (name, content) in &files {
            std::fs::write(folder.path().join(name), content).expect("a temporary folder can be written");
        }
        let names: BTreeMap<String, FileId> = files.keys().cloned().zip(0..).collect();
        let disk = Arc::new(Self {
            folder,
            synchronous,
            state: Mutex::new(State {
                random,
                changes_left: None,
                left: None,
                files: files.into_values().map(FileContent::synced).collect(),
                synced_names: names.clone(),
                names,
                name_changes: Vec::new(),
            }),
        });
        let mut disks = DISKS.lock();
        disks.retain(|disk| disk.strong_count() > 0);
        disks.push(Arc::downgrade(&disk));
        disk
    }

    /// Returns the disk that has this file.
    fn find(file: &Path) -> Option<Arc<Self>> {
        let folder = file.parent()?;
        let disks = DISKS.lock();
        let mut disks = disks.iter().filter_map(Weak::upgrade);
        disks.find(|disk| disk.folder.path() == folder)
    }

    /// Returns the path of a file.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Cuts the power after this number of changes.
    pub fn cut_after(&self, changes: u32) {
        self.state.lock().changes_left = Some(changes);
    }

    pub fn is_cut(&self) -> bool {
        self.state.lock().left.is_some()
    }

    /// Returns a disk with what the power cut has left. Cuts the power if it is still on.
    pub fn restart(&self) -> Arc<Self> {
        let mut state = self.state.lock();
        state.cut();
        let files = state.left.clone().unwrap_or_default();
        let disk = Self::with_files(state.random.fork(), self.synchronous, files);
        if state.random.random() {
            // The shared memory of a log is a file that is never synced. SQLite must not trust what is left of it.
            for name in state.names.keys().map(|name| format!("{name}-shm")) {
                let _ = std::fs::copy(self.path(&name), disk.path(&name));
            }
        }
        disk
    }

    /// Makes a change, unless the power is cut before it. Returns false without power.
    fn change(&self, change: impl FnOnce(&mut State)) -> bool {
        let mut state = self.state.lock();
        if state.changes_left == Some(0) {
            state.cut();
        }
        state.changes_left = state.changes_left.map(|left| left.saturating_sub(1));
        let has_power = state.left.is_none();
        if has_power {
            change(&mut state);
        }
        has_power
    }

    /// Returns the id of a file. A name that is not known belongs to a new file.
    fn open(&self, name: &str) -> FileId {
        let mut state = self.state.lock();
        if let Some(id) = state.names.get(name) {
            return *id;
        }
        let id = state.files.len();
        state.files.push(FileContent::default());
        state.names.insert(name.to_owned(), id);
        state.name_changes.push((name.to_owned(), Some(id)));
        id
    }

    fn delete(&self, name: &str, syncs_folder: bool) -> bool {
        self.change(|state| {
            if state.names.remove(name).is_some() {
                state.name_changes.push((name.to_owned(), None));
            }
            if syncs_folder {
                state.sync_folder();
            }
        })
    }

    fn write(&self, file: FileId, offset: usize, data: &[u8]) -> bool {
        self.change(|state| state.files[file].write(offset, data.to_vec()))
    }

    fn truncate(&self, file: FileId, length: usize) -> bool {
        self.change(|state| state.files[file].truncate(length))
    }

    fn sync(&self, file: FileId, syncs_folder: bool) -> bool {
        self.change(|state| {
            state.files[file].sync();
            if syncs_folder {
                state.sync_folder();
            }
        })
    }
}

impl State {
    /// Decides what is left. Does nothing after the first power cut.
    fn cut(&mut self) {
        if self.left.is_some() {
            return;
        }
        // Journaling file systems keep the order of new and deleted names.
        let name_changes = self.random.random_range(0..=self.name_changes.len());
        self.sync_names(name_changes);
        let loss = Loss::random(&mut self.random);
        let Self {
            random,
            files,
            synced_names,
            ..
        } = self;
        let names = synced_names.iter();
        let left = names
            .map(|(name, file)| (name.clone(), files[*file].after_cut(loss, random)))
            .collect();
        self.left = Some(left);
    }

    fn sync_folder(&mut self) {
        self.sync_names(self.name_changes.len());
    }

    /// Writes the first changes of names to the disk.
    fn sync_names(&mut self, count: usize) {
        for (name, file) in self.name_changes.drain(..count) {
            match file {
                Some(file) => _ = self.synced_names.insert(name, file),
                None => _ = self.synced_names.remove(&name),
            }
        }
    }
}

/// Returns the durability of a database: that of the disk that has the file, if there is one.
pub fn synchronous(path: &Path, requested: Synchronous) -> Synchronous {
    SimulatedDisk::find(path).map_or(requested, |disk| disk.synchronous)
}

/// Makes a connection use the disk that has the file, if there is one.
pub fn connect_options(path: &Path, options: SqliteConnectOptions) -> SqliteConnectOptions {
    match vfs_of(path) {
        Some(vfs) => options.vfs(vfs),
        None => options,
    }
}

/// Returns the name of the VFS that a file needs, if it is on a simulated disk.
pub(crate) fn vfs_of(path: &Path) -> Option<&'static str> {
    SimulatedDisk::find(path).map(|_| vfs::register())
}
