//! `Folder`: the containers and objects of one handler, as folders and files. Its functions block.
//!
//! A change of names is durable only when their folder is synchronized. So each change does that before it returns.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, DirEntry, File, Metadata};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use crate::messages::{NAMES_MAX, NamePage, ObjectId, ObjectInfo, Request, Response};
use cleave_protocol::limits::format_size;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use super::Error;
use super::names::{escape, unescape};
use super::snapshot;
use super::temporary_file::TemporaryFile;

/// Maximum number of objects of a handler that are read or written at a time. Each has an open file.
pub(super) const TRANSFERS_MAX: usize = 64;
/// Maximum number of containers whose names are kept for further pages.
const LISTINGS_MAX: usize = 8;
/// Folder of temporary files. No container has this name.
const TEMPORARY: &str = ".temporary";

/// The objects of one handler.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// Maximum size of all objects, in bytes.
    bytes_max: u64,
    /// Size of all objects and temporary files.
    bytes: AtomicU64,
    /// Locked while objects appear and disappear, so that `bytes` stays correct.
    changes: Mutex<()>,
    /// Containers that are being listed with their sorted names, the one with the latest page last.
    listings: Mutex<VecDeque<(PathBuf, Vec<String>)>>,
    /// Number of temporary files since the start.
    temporary_files: AtomicU64,
    /// Permits for objects that are read or written.
    pub(super) transfers: Arc<Semaphore>,
}

impl Folder {
    /// Opens a folder, or creates it.
    pub(super) fn open(path: PathBuf, bytes_max: u64) -> Result<Self, Error> {
        let temporary = path.join(TEMPORARY);
        // A previous process may have left files.
        existing(fs::remove_dir_all(&temporary))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&temporary)?;
        // The folder of all handlers can be new too.
        path.ancestors().take(2).try_for_each(sync_parent)?;
        let mut bytes = 0;
        for container in fs::read_dir(&path)? {
            let container = container?;
            if container.file_type()?.is_dir() {
                for object in objects(&container.path())? {
                    bytes += object?.1.metadata()?.len();
                }
            }
        }
        Ok(Self {
            path,
            bytes_max,
            bytes: AtomicU64::new(bytes),
            changes: Mutex::default(),
            listings: Mutex::default(),
            temporary_files: AtomicU64::new(0),
            transfers: Arc::new(Semaphore::new(TRANSFERS_MAX)),
        })
    }

    /// Executes a request that needs no streamed body.
    pub(super) fn execute(self: Arc<Self>, request: Request) -> Result<Response, Error> {
        match request {
            Request::CreateContainer { container } => {
                let path = self.container_path(&container)?;
                if let Err(error) = fs::create_dir(&path)
                    && error.kind() != io::ErrorKind::AlreadyExists
                {
                    return Err(error.into());
                }
                sync_parent(&path)?;
            }
            Request::GetContainer { container } => {
                let found = existing(fs::metadata(self.container_path(&container)?))?;
                let created_at = found.map(|metadata| created_at(&metadata));
                return Ok(Response::Container(created_at.transpose()?));
            }
            Request::DeleteContainer { container } => {
                let path = self.container_path(&container)?;
                let _changes = self.begin_change()?;
                if existing(fs::metadata(&path))?.is_some() {
                    self.clear(&path)?;
                    fs::remove_dir_all(&path)?;
                    sync_parent(&path)?;
                }
            }
            Request::ClearContainer { container } => {
                let path = self.container_path(&container)?;
                let _changes = self.begin_change()?;
                self.clear(&path)
                    .map_err(|error| no_container(error, &container))?;
                sync(&path)?;
            }
            Request::ListObjects { container, after } => {
                let page = self.list(&container, after.as_deref().unwrap_or_default())?;
                return Ok(Response::Names(page));
            }
            Request::DeleteObjects { container, names } => {
                let container = self.container_path(&container)?;
                let _changes = self.begin_change()?;
                for name in names {
                    self.remove(&container.join(escape(&name)?))?;
                }
                sync(&container)?;
            }
            Request::GetObject { object } => {
                let found = existing(fs::metadata(self.object_path(&object)?))?;
                let info = found.map(|metadata| {
                    Ok::<_, io::Error>(ObjectInfo {
                        created_at: created_at(&metadata)?,
                        size: metadata.len(),
                    })
                });
                return Ok(Response::Object(info.transpose()?));
            }
            Request::CopyObject { from, to } => return self.copy(&from, &to),
            Request::MoveObject { from, to } => {
                let path = self.object_path(&from)?;
                fs::metadata(&path).map_err(|error| no_object(error, &from))?;
                if from != to {
                    self.add_object(&path, &to)?;
                    sync_parent(&path)?;
                }
            }
            Request::Read { .. } | Request::Write => {
                return Err(Error::Refused(
                    "the content of an object needs a streamed body".to_owned(),
                ));
            }
        }
        Ok(Response::Nothing)
    }

    /// Opens an object at the first byte of a range. Returns also the size of the range, which ends with the object or
    /// before.
    pub(super) fn open_object(
        &self,
        object: &ObjectId,
        (start, end): (u64, u64),
    ) -> Result<(File, u64), Error> {
        let opened = File::open(self.object_path(object)?);
        let mut file = opened.map_err(|error| no_object(error, object))?;
        let size = file.metadata()?.len();
        file.seek(SeekFrom::Start(start.min(size)))?;
        Ok((file, end.saturating_add(1).min(size).saturating_sub(start)))
    }

    /// Gives a file the name of an object, which replaces a former one.
    pub(super) fn add_object(&self, file: &Path, object: &ObjectId) -> Result<(), Error> {
        let path = self.object_path(object)?;
        let changes = self.begin_change()?;
        let replaced = existing(fs::metadata(&path))?.map_or(0, |metadata| metadata.len());
        snapshot::preserve(self.store(), file)?;
        snapshot::preserve(self.store(), &path)?;
        fs::rename(file, &path).map_err(|error| no_container(error.into(), &object.container))?;
        self.release(replaced);
        drop(changes);
        Ok(sync_parent(&path)?)
    }

    /// Returns the path of a new temporary file.
    pub(super) fn next_temporary_path(&self) -> PathBuf {
        let number = self.temporary_files.fetch_add(1, Ordering::Relaxed);
        self.path.join(TEMPORARY).join(number.to_string())
    }

    /// Reserves space for new content.
    pub(super) fn reserve(&self, bytes: u64) -> Result<(), Error> {
        let add = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= self.bytes_max);
        match self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Refused(format!(
                "the objects of this handler would have more than {}; delete some, or raise `max_bytes` under [blobs] \
                 in cleave.toml",
                format_size(self.bytes_max)
            ))),
        }
    }

    /// Frees space.
    pub(super) fn release(&self, bytes: u64) {
        // Files that another program has added are not counted.
        let subtract = |used: u64| Some(used.saturating_sub(bytes));
        let _ = self
            .bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
    }

    /// Locks `changes`, and keeps backups from beginning.
    fn begin_change(&self) -> io::Result<(MutexGuard<'_, ()>, File)> {
        Ok((self.changes.lock(), snapshot::begin_change(self.store())?))
    }

    /// Returns the folder with the objects of all handlers.
    fn store(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn container_path(&self, container: &str) -> Result<PathBuf, Error> {
        Ok(self.path.join(escape(container)?))
    }

    fn object_path(&self, object: &ObjectId) -> Result<PathBuf, Error> {
        Ok(self
            .container_path(&object.container)?
            .join(escape(&object.name)?))
    }

    /// Returns the next names after `after`, which is empty for the first page.
    ///
    /// The first page reads the folder, and further ones use its names. So a list has all objects that exist from its
    /// start to its end, and need not have newer ones.
    fn list(&self, container: &str, after: &str) -> Result<NamePage, Error> {
        let path = self.container_path(container)?;
        let mut listings = self.listings.lock();
        let kept = listings
            .iter()
            .position(|(listed, _)| *listed == path)
            .and_then(|at| listings.remove(at))
            .filter(|_| !after.is_empty());
        let is_fresh = kept.is_none();
        let (path, all) = match kept {
            Some(listing) => listing,
            None => {
                let found = objects(&path).map_err(|error| no_container(error.into(), container))?;
                let mut all = found
                    .map(|object| Ok(object?.0))
                    .collect::<io::Result<Vec<_>>>()?;
                all.sort_unstable();
                (path, all)
            }
        };
        let exists = |name: &&String| is_fresh || escape(name).is_ok_and(|file| path.join(file).exists());
        let mut next = all[all.partition_point(|name| name.as_str() <= after)..]
            .iter()
            .filter(exists);
        let names = next.by_ref().take(NAMES_MAX).cloned().collect();
        let has_more = next.next().is_some();
        if has_more {
            if listings.len() == LISTINGS_MAX {
                listings.pop_front();
            }
            listings.push_back((path, all));
        }
        Ok(NamePage { names, has_more })
    }

    fn copy(self: Arc<Self>, from: &ObjectId, to: &ObjectId) -> Result<Response, Error> {
        let (mut source, size) = self.open_object(from, (0, u64::MAX))?;
        let (mut temporary, mut file) = TemporaryFile::create(self)?;
        temporary.reserve(size)?;
        io::copy(&mut source, &mut file)?;
        temporary.store(&file, to)
    }

    /// Deletes all objects of a container. The caller has locked `changes`.
    fn clear(&self, container: &Path) -> Result<(), Error> {
        for object in objects(container)? {
            self.remove(&object?.1.path())?;
        }
        Ok(())
    }

    /// Deletes an object if it exists. The caller has locked `changes`.
    fn remove(&self, path: &Path) -> Result<(), Error> {
        if let Some(metadata) = existing(fs::metadata(path))? {
            snapshot::preserve(self.store(), path)?;
            fs::remove_file(path)?;
            self.release(metadata.len());
        }
        Ok(())
    }
}

/// Returns the objects of a container with their names.
fn objects(container: &Path) -> io::Result<impl Iterator<Item = io::Result<(String, DirEntry)>>> {
    let entries = fs::read_dir(container)?;
    Ok(entries.filter_map(|entry| match entry {
        Ok(entry) => {
            let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
            let name = unescape(&entry.file_name()).filter(|_| is_file)?;
            Some(Ok((name, entry)))
        }
        Err(error) => Some(Err(error)),
    }))
}

/// Makes the names in a folder durable, unless it was deleted.
fn sync(folder: &Path) -> io::Result<()> {
    existing(File::open(folder))?.map_or(Ok(()), |folder| folder.sync_all())
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), sync)
}

/// Returns `None` if the file does not exist.
fn existing<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the time at which a file was created, in seconds since 1970.
fn created_at(metadata: &Metadata) -> io::Result<u64> {
    // Not every file system knows it, and a restored file has only its former time of modification.
    let modified = metadata.modified()?;
    let time = metadata
        .created()
        .map_or(modified, |created| created.min(modified));
    Ok(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
}

fn no_container(error: Error, container: &str) -> Error {
    missing(error, || {
        format!("there is no container `{container}`; create it first")
    })
}

fn no_object(error: io::Error, ObjectId { container, name }: &ObjectId) -> Error {
    missing(error.into(), || {
        format!("there is no object `{name}` in the container `{container}`")
    })
}

/// Explains the error of a missing file. Returns others unchanged.
fn missing(error: Error, reason: impl FnOnce() -> String) -> Error {
    match error {
        Error::Io(error) if error.kind() == io::ErrorKind::NotFound => Error::Refused(reason()),
        error => error,
    }
}
