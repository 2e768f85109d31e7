//! `CodeCache`: compiled components by content hash, in a private directory.
//!
//! The key consists of the component's BLAKE3 hash and wasmtime's compatibility hash. Deserializing compiled code makes
//! it executable. The directory therefore has mode 0700, files are written to a temporary file and renamed, and code
//! from other places is never loaded. Home compiles; children only load.
//!
//! Files are mapped, so that home and its children share the pages. If mapping fails (a file system mounted `noexec`),
//! the file is read into memory. If writing fails (a full disk), home keeps the code in memory, see [`InMemory`].

use std::fs::{self, File};
use std::hash::{Hash, Hasher};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cleave_common::atomic_file;
use cleave_os::system;
use parking_lot::Mutex;
use wasmtime::Engine;
use wasmtime::component::Component;

/// The directory of compiled code.
#[derive(Debug, Clone)]
pub struct CodeCache {
    directory: PathBuf,
    compatibility: String,
    /// The process ID of home. A child also loads the [`InMemory`] code of that process.
    home: Option<u32>,
    /// True if a file could be read but not mapped.
    has_map_failed: Arc<AtomicBool>,
    /// The reason if the last write failed. Only the first of several failures is logged.
    write_error: Arc<Mutex<Option<String>>>,
}

/// Compiled code that could not be written to the directory, in an anonymous file of this process. Child processes can
/// load it until this value is dropped.
#[derive(Debug)]
pub struct InMemory {
    _file: File,
}

/// A problem with the cache directory.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    /// The directory cannot be created or read.
    #[error("the directory `{path}` for compiled code cannot be used; make it writable for this user")]
    Io {
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Other users could write code into the directory.
    #[error("the directory `{path}` for compiled code is accessible to other users; run `chmod 700 {path}`")]
    InsecurePermissions { path: PathBuf },
}

impl CodeCache {
    /// Opens the directory, and creates it if it does not exist.
    pub fn open(directory: &Path, engine: &Engine) -> Result<Self, CacheError> {
        let io = |source| CacheError::Io {
            path: directory.to_owned(),
            source,
        };
        if !directory.exists() {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)
                .map_err(io)?;
        }
        let metadata = fs::metadata(directory).map_err(io)?;
        if metadata.mode() & 0o077 != 0 {
            return Err(CacheError::InsecurePermissions {
                path: directory.to_owned(),
            });
        }
        let mut hasher = Blake3Hasher(blake3::Hasher::new());
        engine.precompile_compatibility_hash().hash(&mut hasher);
        let compatibility = hasher.0.finalize().to_hex().as_str()[..16].to_owned();
        Ok(Self {
            directory: directory.to_owned(),
            compatibility,
            home: None,
            has_map_failed: Arc::default(),
            write_error: Arc::default(),
        })
    }

    /// Also loads code from the memory of the home process with this ID.
    pub fn with_home(self, process: u32) -> Self {
        Self {
            home: Some(process),
            ..self
        }
    }

    /// Returns a cache in the same directory for the code of the concurrent engine, with distinct file names. The names
    /// do not depend on that engine, because it is created only if such code exists. Loading checks the compatibility.
    pub fn concurrent(&self) -> Self {
        Self {
            compatibility: format!("{}-async", self.compatibility),
            ..self.clone()
        }
    }

    /// Returns true if code with this content hash exists.
    pub fn has(&self, artifact: &str) -> bool {
        self.find(artifact).is_some()
    }

    /// Returns true if a file of the directory contains code for this version of the engine.
    pub fn is_compatible(&self, file_name: &str) -> bool {
        let compatibility = file_name.split_once('-').map(|(_, rest)| rest);
        compatibility.is_some_and(|rest| rest.starts_with(&self.compatibility))
    }

    /// Returns the path of the directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the directory for the code of single functions, which both engines share. See `function_cache.rs`.
    pub(crate) fn functions_directory(&self) -> PathBuf {
        self.directory.join("functions")
    }

    /// Returns true if a file could not be mapped, so that each process has its own copy in memory.
    pub fn is_unmapped(&self) -> bool {
        self.has_map_failed.load(Ordering::Relaxed)
    }

    /// Returns the reason if the last write failed.
    pub fn write_error(&self) -> Option<String> {
        self.write_error.lock().clone()
    }

    /// Loads the compiled component with a content hash, if it exists.
    #[expect(unsafe_code, reason = "compiled code is mapped or read and will be run")]
    pub fn load(&self, engine: &Engine, artifact: &str) -> Option<Component> {
        let path = self.find(artifact)?;
        // SAFETY: only this module writes to the private directory and to home's memory, and it never modifies a file
        // in place.
        let unmapped = match unsafe { Component::deserialize_file(engine, &path) } {
            Ok(component) => return Some(component),
            Err(error) => error,
        };
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::warn!(artifact, %error, "cannot read compiled code from `{}`", path.display());
                return None;
            }
        };
        // SAFETY: as above.
        match unsafe { Component::deserialize(engine, &bytes) } {
            Ok(component) => {
                tracing::debug!(artifact, error = %unmapped, "compiled code cannot be mapped, read it into memory");
                self.has_map_failed.store(true, Ordering::Relaxed);
                Some(component)
            }
            Err(error) => {
                tracing::warn!(artifact, %error, "compiled code is unusable, compiling again");
                let _ = fs::remove_file(&path);
                None
            }
        }
    }

    /// Writes a compiled component to disk. If that fails, keeps it in memory until the returned value is dropped.
    pub fn store_or_keep_in_memory(&self, artifact: &str, component: &Component) -> Option<InMemory> {
        let Err(error) = self.store(artifact, component) else {
            *self.write_error.lock() = None;
            return None;
        };
        let path = self.directory.display();
        let reason = format!("cannot write compiled code to `{path}`: {error:#}");
        if self.write_error.lock().replace(reason.clone()).is_none() {
            tracing::warn!("{reason}; it is kept in memory and compiled again at the next start");
        }
        self.store_in_memory(artifact, component)
            .inspect_err(|error| {
                tracing::warn!("compiled code is not available to child processes: {error:#}")
            })
            .ok()
    }

    /// Writes a compiled component to disk.
    pub fn store(&self, artifact: &str, component: &Component) -> wasmtime::Result<()> {
        let bytes = component.serialize()?;
        Ok(atomic_file::write_private(&self.path(artifact), &bytes)?)
    }

    /// Gives a component the compiled code of another one, if that has any.
    pub(crate) fn share(&self, from: &str, to: &str) {
        // Without the link, the component is compiled.
        let _ = fs::hard_link(self.path(from), self.path(to));
    }

    /// Writes a compiled component to an anonymous file, which child processes can find.
    fn store_in_memory(&self, artifact: &str, component: &Component) -> wasmtime::Result<InMemory> {
        let bytes = component.serialize()?;
        let mut file = system().create_memory_file(&self.memory_name(artifact))?;
        file.write_all(&bytes)?;
        Ok(InMemory { _file: file })
    }

    /// Returns the path of the code with a content hash, in the directory or in home's memory.
    fn find(&self, artifact: &str) -> Option<PathBuf> {
        let path = self.path(artifact);
        if path.is_file() {
            return Some(path);
        }
        system().find_memory_file(self.home?, &self.memory_name(artifact))
    }

    fn memory_name(&self, artifact: &str) -> String {
        format!("cleave-{artifact}-{}", self.compatibility)
    }

    fn path(&self, artifact: &str) -> PathBuf {
        self.directory
            .join(format!("{artifact}-{}.cwasm", self.compatibility))
    }
}

/// An adapter that feeds a `Hash` value into BLAKE3, whose output is the same in every build.
struct Blake3Hasher(blake3::Hasher);

impl Hasher for Blake3Hasher {
    fn finish(&self) -> u64 {
        0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{EngineKind, Executor};

    #[test]
    fn ignores_damaged_files() {
        let directory = tempfile::tempdir().unwrap();
        let executor = Executor::new(EngineKind::Sync).unwrap();
        let cache = CodeCache::open(&directory.path().join("code"), executor.engine()).unwrap();
        let component = Component::new(executor.engine(), wat::parse_str("(component)").unwrap()).unwrap();
        assert!(cache.load(executor.engine(), "abc").is_none());
        cache.store("abc", &component).unwrap();
        assert!(cache.load(executor.engine(), "abc").is_some());
        fs::write(cache.path("abc"), b"nonsense").unwrap();
        assert!(cache.load(executor.engine(), "abc").is_none());
        assert!(!cache.path("abc").exists());
    }

    #[test]
    fn loads_unwritable_code_from_home_memory() {
        let directory = tempfile::tempdir().unwrap();
        let executor = Executor::new(EngineKind::Sync).unwrap();
        let cache = CodeCache::open(&directory.path().join("code"), executor.engine()).unwrap();
        let component = Component::new(executor.engine(), wat::parse_str("(component)").unwrap()).unwrap();
        // A directory at the path of the file makes the write fail, as a full disk does.
        fs::create_dir_all(cache.path("abc").join("in the way")).unwrap();
        cache.store("abc", &component).unwrap_err();
        let file_count = fs::read_dir(cache.directory()).unwrap().count();
        assert_eq!(file_count, 1, "the partial file is deleted");
        fs::remove_dir_all(cache.path("abc")).unwrap();

        let child = cache.clone().with_home(std::process::id());
        assert!(child.load(executor.engine(), "abc").is_none());
        let in_memory = cache.store_in_memory("abc", &component).unwrap();
        assert!(child.has("abc") && !child.concurrent().has("abc") && !cache.has("abc"));
        assert!(child.load(executor.engine(), "abc").is_some());
        drop(in_memory);
        assert!(!child.has("abc"), "the code exists only while home keeps it");
    }

    #[test]
    fn rejects_directory_writable_by_others() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("code");
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        let executor = Executor::new(EngineKind::Sync).unwrap();
        let error = CodeCache::open(&path, executor.engine()).unwrap_err();
        assert!(matches!(error, CacheError::InsecurePermissions { .. }), "{error}");
    }
}
