//! `Quota`: a writable folder with its size limit. Its functions block.
//!
//! The count is an upper bound: each change adds its cost, and nothing is subtracted. When the count reaches the limit,
//! the folder is measured again. So it does not matter how space became free, or who freed it.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use walkdir::WalkDir;

/// What each name counts besides the length of its file, in bytes.
const NAME_BYTES: u64 = 4 << 10;
/// The maximum number of names. It limits the time to measure the folder.
pub(super) const NAMES_MAX: u64 = 100_000;

/// The space that files take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) names: u64,
    pub(super) content_bytes: u64,
}

impl Usage {
    fn plus(self, other: Self) -> Self {
        Self {
            names: self.names + other.names,
            content_bytes: self.content_bytes.saturating_add(other.content_bytes),
        }
    }

    /// Returns the usage of one name. Holes count, because a backup has none.
    fn of(is_folder: bool, bytes: u64) -> Self {
        // A folder keeps its size when its files are deleted.
        let included_bytes = if is_folder { NAME_BYTES } else { 0 };
        Self {
            names: 1,
            content_bytes: bytes.saturating_sub(included_bytes),
        }
    }
}

/// A writable folder.
pub(super) struct Quota {
    /// The absolute path on this machine, without links.
    pub(super) root: PathBuf,
    pub(super) bytes_max: u64,
    used: Usage,
    /// A locked file that marks the folder as used by this instance.
    _lock: File,
    /// For a data folder, the folder itself. Its lock is shared during each change, and a backup takes it exclusively.
    pub(super) changes: Option<File>,
}

impl Quota {
    /// Takes an empty folder, which is deleted when this value is dropped.
    pub(super) fn temporary(root: PathBuf, bytes_max: u64, lock: File) -> Self {
        Self {
            root,
            bytes_max,
            used: Usage::default(),
            _lock: lock,
            changes: None,
        }
    }

    /// Measures a data folder, and removes the locks that an earlier instance has left.
    pub(super) fn data(root: PathBuf, bytes_max: u64, lock: File) -> io::Result<Self> {
        let changes = File::open(&root)?;
        let mut used = Usage::default();
        for entry in WalkDir::new(&root).min_depth(1).contents_first(true) {
            let entry = entry?;
            // WASI has no file locks, so SQLite creates an empty folder `FILE.lock`.
            let locked = entry.path().to_str().and_then(|path| path.strip_suffix(".lock"));
            let is_lock = locked.is_some_and(|path| fs::metadata(path).is_ok_and(|file| file.is_file()));
            if is_lock {
                changes.lock_shared()?;
            }
            if !(is_lock && fs::remove_dir(entry.path()).is_ok()) {
                let file = entry.metadata()?;
                used = used.plus(Usage::of(file.is_dir(), file.len()));
            }
        }
        changes.unlock()?;
        Ok(Self {
            root,
            bytes_max,
            used,
            _lock: lock,
            changes: Some(changes),
        })
    }

    /// Counts the cost of a change, and returns false if it does not fit. `reserve` is a number of names that may exceed
    /// the limit. `open` has the open files, which take space although they are deleted.
    pub(super) fn charge(
        &mut self,
        cost: Usage,
        reserve: u64,
        open: impl Iterator<Item = Arc<File>>,
    ) -> io::Result<bool> {
        let fits = |used: Usage| {
            let total = used.plus(cost);
            let names = total.names.saturating_sub(reserve);
            let has_names = cost.names == 0 || names <= NAMES_MAX;
            has_names && total.content_bytes.saturating_add(names * NAME_BYTES) <= self.bytes_max
        };
        if cost != Usage::default() && !fits(self.used) {
            let deleted: HashMap<_, _> = open
                .filter_map(|file| file.metadata().ok().filter(|file| file.nlink() == 0))
                .map(|file| (file.ino(), Usage::of(file.is_dir(), file.len())))
                .collect();
            let mut used = deleted.into_values().fold(Usage::default(), Usage::plus);
            for entry in WalkDir::new(&self.root).min_depth(1) {
                let file = entry?.metadata()?;
                used = used.plus(Usage::of(file.is_dir(), file.len()));
            }
            self.used = used;
            if !fits(used) {
                return Ok(false);
            }
        }
        self.used = self.used.plus(cost);
        Ok(true)
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // What remains without a runtime, or after a crash, the next process removes.
        if let (None, Ok(runtime)) = (&self.changes, tokio::runtime::Handle::try_current()) {
            let root = std::mem::take(&mut self.root);
            runtime.spawn_blocking(move || fs::remove_dir_all(root));
        }
    }
}
