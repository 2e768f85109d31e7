//! `ComponentStore`: the WebAssembly files of compiled components, by their hash.
//!
//! Other machines of a cluster get their components from here. The files of the handlers are no source for them,
//! because a handler can serve one version while its file already has another. The files are next to the compiled code,
//! and are removed with it. If one cannot be written (a full disk), the component stays in memory.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cleave_common::atomic_file;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::Runtime;

/// The end of the file names. Compiled code ends with `.cwasm`.
pub(super) const COMPONENT_SUFFIX: &str = ".wasm";

/// The components that this node has compiled.
#[derive(Debug)]
pub(super) struct ComponentStore {
    directory: PathBuf,
    /// Components that could not be written.
    in_memory: Mutex<FxHashMap<String, Bytes>>,
}

impl ComponentStore {
    /// Returns the store in the directory of compiled code.
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            in_memory: Mutex::default(),
        }
    }

    /// Keeps a component. Blocks.
    pub(super) fn insert(&self, hash: &str, wasm: &[u8]) {
        let path = self.path(hash);
        let is_stored = fs::metadata(&path).is_ok_and(|file| file.len() == wasm.len() as u64);
        if is_stored {
            return;
        }
        if let Err(error) = atomic_file::write_private(&path, wasm) {
            tracing::debug!("cannot write `{}`, keeping it in memory: {error}", path.display());
            let mut in_memory = self.in_memory.lock();
            in_memory.insert(hash.to_owned(), Bytes::copy_from_slice(wasm));
        }
    }

    /// Returns a component. Blocks.
    pub(super) fn read(&self, hash: &str) -> io::Result<Bytes> {
        if let Some(wasm) = self.in_memory.lock().get(hash) {
            return Ok(wasm.clone());
        }
        let path = self.path(hash);
        let wasm = fs::read(&path)?;
        if blake3::hash(&wasm).to_hex().as_str() != hash {
            // It is written again when its handler is loaded.
            let _ = fs::remove_file(&path);
            let reason = format!(
                "`{}` is damaged; restart the home node to write it again",
                path.display()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(wasm.into())
    }

    /// Drops components from memory that are no longer in use.
    pub(super) fn retain(&self, in_use: &HashSet<String>) {
        self.in_memory.lock().retain(|hash, _| in_use.contains(hash));
    }

    pub(super) fn path(&self, hash: &str) -> PathBuf {
        self.directory.join(format!("{hash}{COMPONENT_SUFFIX}"))
    }
}

impl Runtime {
    /// Configures the runtime of a cluster's home node to keep all components, for the other machines.
    #[must_use]
    pub fn with_component_store(mut self) -> Self {
        self.component_store = Some(ComponentStore::new(self.cache.directory()));
        self
    }

    /// Returns the WebAssembly file of a component that this runtime has compiled. Blocks.
    pub fn component(&self, hash: &str) -> io::Result<Bytes> {
        match &self.component_store {
            Some(store) => store.read(hash),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_components_from_disk_or_memory_but_no_damaged_ones() {
        let directory = tempfile::tempdir().unwrap();
        let store = ComponentStore::new(directory.path());
        let one = b"one".as_slice();
        let other = b"other".as_slice();
        let hash = |wasm: &[u8]| blake3::hash(wasm).to_hex().to_string();
        store.insert(&hash(one), one);
        assert_eq!(store.read(&hash(one)).unwrap(), one);
        fs::write(store.path(&hash(one)), b"two").unwrap();
        let error = store.read(&hash(one)).unwrap_err();
        assert!(error.to_string().contains("is damaged"), "{error}");
        store.insert(&hash(one), one);
        assert_eq!(store.read(&hash(one)).unwrap(), one);

        // A directory at the path of the file makes the write fail, as a full disk does.
        fs::create_dir_all(store.path(&hash(other)).join("in the way")).unwrap();
        store.insert(&hash(other), other);
        assert_eq!(store.read(&hash(other)).unwrap(), other);
        store.retain(&HashSet::new());
        store.read(&hash(other)).unwrap_err();
    }
}
