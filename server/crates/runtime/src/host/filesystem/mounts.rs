//! `Mounts`: the folders and open files of an instance, with the operations that need a check. Its functions block.
//!
//! Wasmtime's implementation resolves all paths. It runs here with a table of its own, on the current thread.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use cleave_protocol::limits::format_size;
use futures_util::FutureExt as _;
use rustix::io::Errno;
use walkdir::WalkDir;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::filesystem::{Descriptor, Dir, WasiFilesystemCtx, WasiFilesystemCtxView};
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DirectoryEntry, ErrorCode, HostDescriptor as _, OpenFlags, PathFlags,
};

use super::Handle;
use super::quota::{NAMES_MAX, Quota, Usage};
use crate::files::check_guest_path;
use crate::host::open_files::{OpenFiles, Permit};

/// The maximum number of denials that one call logs.
const DENIALS_MAX: usize = 16;
/// The maximum length of the path of a folder in bytes. Programs of the host fail in much deeper ones.
const FOLDER_PATH_BYTES_MAX: usize = 1_024;
/// The number of folders that may exceed a quota. SQLite creates one even to read.
const FOLDERS_RESERVE: u64 = 4;

/// A reason for a log line.
#[derive(PartialEq)]
pub(super) enum Problem {
    /// What is denied, and the line of `cleave.toml` that allows it, if there is one.
    Denied(String, Option<String>),
    Limit(String),
}

#[derive(Default)]
pub(super) struct Mounts {
    /// The path of each folder in the guest, with its quota if it is writable.
    all: Vec<(String, Option<Quota>)>,
    /// The open files, with the index of their folder. Streams keep a file open after its descriptor is dropped.
    open: Vec<(Weak<File>, usize, Option<Permit>)>,
    problems: Vec<Problem>,
}

impl Mounts {
    pub(super) fn add(&mut self, dir: &Dir, path: &str, quota: Option<Quota>) {
        self.open.push((Arc::downgrade(&dir.dir), self.all.len(), None));
        self.all.push((path.to_owned(), quota));
    }

    /// Releases the permits of closed files, and returns the problems of the call.
    pub(super) fn end_call(&mut self) -> Vec<Problem> {
        self.open.retain(|(file, ..)| file.strong_count() > 0);
        std::mem::take(&mut self.problems)
    }

    fn report(&mut self, problem: Problem) {
        let has_room = self.problems.len() < DENIALS_MAX || matches!(problem, Problem::Limit(_));
        if has_room && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    fn admit(&mut self, limit: &OpenFiles) -> Result<Permit, ErrorCode> {
        self.open.retain(|(file, ..)| file.strong_count() > 0);
        limit.admit().map_err(|message| {
            self.report(Problem::Limit(message));
            ErrorCode::InsufficientMemory
        })
    }

    pub(super) fn open(
        &mut self,
        at: &Descriptor,
        follow: PathFlags,
        path: &str,
        open: OpenFlags,
        mode: DescriptorFlags,
        limit: &OpenFiles,
    ) -> FsResult<Descriptor> {
        let run = || open_at(at, follow, path, open, mode);
        let creates = open.contains(OpenFlags::CREATE);
        let (opened, permit);
        if creates || open.contains(OpenFlags::TRUNCATE) || mode.contains(DescriptorFlags::WRITE) {
            let cost = Usage {
                names: u64::from(creates && !exists(at, path)),
                content_bytes: 0,
            };
            permit = self.admit(limit)?;
            opened = self.change(at, path, cost, 0, run)?;
        } else {
            // A search for files that do not exist needs no permits.
            opened = run()?;
            permit = self.admit(limit)?;
        }
        self.open
            .push((Arc::downgrade(file(&opened)), self.index(at), Some(permit)));
        Ok(opened)
    }

    /// Writes at an offset, or at the end.
    pub(super) fn write(&mut self, to: &Descriptor, bytes: &[u8], offset: Option<u64>) -> io::Result<()> {
        let before = file(to).metadata()?;
        let offset = offset.unwrap_or(before.len());
        let cost = growth(&before, offset.saturating_add(bytes.len() as u64));
        self.change(to, "", cost, 0, || file(to).write_all_at(bytes, offset))
    }

    pub(super) fn set_size(&mut self, of: &Descriptor, size: u64) -> io::Result<()> {
        // No quota could allow it, so raising one would not help.
        i64::try_from(size).map_err(|_| Errno::FBIG)?;
        let cost = growth(&file(of).metadata()?, size);
        self.change(of, "", cost, 0, || file(of).set_len(size))
    }

    pub(super) fn create_folder(&mut self, at: &Descriptor, path: &str) -> FsResult<()> {
        // Programs create the parents of a folder before they use it.
        let (folder, quota) = &self.all[self.index(at)];
        let new = Path::new(folder).join(path);
        let is_parent = self
            .all
            .iter()
            .any(|(other, _)| Path::new(other).starts_with(&new));
        if (quota.is_none() && is_parent) || exists(at, path) {
            return Err(ErrorCode::Exist.into());
        }
        let cost = Usage {
            names: 1,
            content_bytes: 0,
        };
        // A denial names the folder of the file, which is the new one here.
        self.change(at, &format!("{path}/file"), cost, FOLDERS_RESERVE, || {
            call([at], async |host, [at]| {
                host.create_directory_at(at, path.into()).await
            })
        })?;
        self.check_depth(at, path, |mounts| mounts.remove(at, path, true))
    }

    pub(super) fn remove(&mut self, at: &Descriptor, path: &str, is_folder: bool) -> FsResult<()> {
        self.change(at, path, Usage::default(), 0, || {
            if is_folder {
                call([at], async |host, [at]| {
                    host.remove_directory_at(at, path.into()).await
                })
            } else {
                call([at], async |host, [at]| {
                    host.unlink_file_at(at, path.into()).await
                })
            }
        })
    }

    pub(super) fn rename(&mut self, at: &Descriptor, old: &str, to: &Descriptor, new: &str) -> FsResult<()> {
        // As for two disks, so that programs copy the file instead.
        if self.index(at) != self.index(to) {
            return Err(ErrorCode::CrossDevice.into());
        }
        let rename = |at, old: &str, to, new: &str| {
            call([at, to], async |host, [at, to]| {
                host.rename_at(at, old.into(), to, new.into()).await
            })
        };
        self.change(to, new, Usage::default(), 0, || rename(at, old, to, new))?;
        self.check_depth(to, new, |_| rename(to, new, at, old))
    }

    /// Makes a change, if the folder of a descriptor is writable and has room for it.
    fn change<T, E: From<io::Error>>(
        &mut self,
        at: &Descriptor,
        path: &str,
        cost: Usage,
        reserve: u64,
        change: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let index = self.index(at);
        let (folder, quota) = &mut self.all[index];
        let Some(quota) = quota else {
            // Python tries to cache each module that it imports, and works without that.
            if !path.contains("__pycache__") {
                self.report(self.denial(index, path));
            }
            return Err(io::Error::from(Errno::PERM).into());
        };
        let open = self.open.iter().filter(|(_, folder, _)| *folder == index);
        if !quota.charge(cost, reserve, open.filter_map(|(file, ..)| file.upgrade()))? {
            let key = if quota.changes.is_some() { "data_folder" } else { "temp_folder" };
            let message = format!(
                "the folder `{folder}` is full: it holds at most {} in {NAMES_MAX} files; delete files, or raise `{key}` \
                 in cleave.toml and deploy it again",
                format_size(quota.bytes_max)
            );
            self.report(Problem::Limit(message));
            return Err(io::Error::from(Errno::NOSPC).into());
        }
        quota.changes.as_ref().map_or(Ok(()), File::lock_shared)?;
        let changed = change();
        quota.changes.as_ref().map_or(Ok(()), File::unlock)?;
        changed
    }

    /// Undoes a change that has put a folder too deep.
    fn check_depth(
        &mut self,
        at: &Descriptor,
        path: &str,
        undo: impl FnOnce(&mut Self) -> FsResult<()>,
    ) -> FsResult<()> {
        let folder = open_at(
            at,
            PathFlags::empty(),
            path,
            OpenFlags::DIRECTORY,
            DescriptorFlags::READ,
        );
        let (Ok(folder), (_, Some(quota))) = (folder, &self.all[self.index(at)]) else {
            return Ok(());
        };
        let bytes_max = quota.root.as_os_str().len() + FOLDER_PATH_BYTES_MAX;
        let is_short = |entry: walkdir::DirEntry| {
            !entry.file_type().is_dir() || entry.path().as_os_str().len() <= bytes_max
        };
        let real = cleave_os::system().folder_path(file(&folder), &quota.root);
        if real.is_ok_and(|real| {
            WalkDir::new(real)
                .into_iter()
                .all(|entry| entry.is_ok_and(is_short))
        }) {
            return Ok(());
        }
        undo(self).and(Err(ErrorCode::NameTooLong.into()))
    }

    /// Describes an attempt to write at `path` in the read-only folder with an index.
    fn denial(&self, index: usize, path: &str) -> Problem {
        let folder = self.all[index].0.as_str();
        let file: PathBuf = Path::new(folder).join(path).components().collect();
        let parent = file
            .parent()
            .filter(|parent| parent.starts_with(folder))
            .and_then(Path::to_str)
            .filter(|parent| check_guest_path(parent).is_ok())
            .unwrap_or(folder);
        let is_free = |path: &str| self.all.iter().all(|(taken, _)| taken != path);
        let quotas = || {
            self.all
                .iter()
                .filter_map(|(path, quota)| Some((path, quota.as_ref()?)))
        };
        let lacks = |is_data: bool| quotas().all(|(_, quota)| quota.changes.is_some() != is_data);
        let writable: Vec<_> = quotas().map(|(path, _)| format!("`{path}`")).collect();
        let mut object = format!("writing in `{parent}`");
        if !writable.is_empty() {
            object = format!("{object} instead of {}", writable.join(" or "));
        }
        let line = if Path::new(parent).starts_with("/tmp") && is_free("/tmp") && lacks(false) {
            Some("temp_folder = \"64MiB\"".to_owned())
        } else if is_free(parent) && lacks(true) {
            Some(format!("data_folder = {{ size = \"1GiB\", path = {parent:?} }}"))
        } else if is_free("/data") && writable.is_empty() {
            object = format!("writing files (`{parent}` is read-only, use `/data`)");
            Some("data_folder = \"1GiB\"".to_owned())
        } else {
            None
        };
        Problem::Denied(object, line)
    }

    fn index(&self, descriptor: &Descriptor) -> usize {
        let mut open = self.open.iter();
        let found = open.find(|(open, ..)| open.as_ptr() == Arc::as_ptr(file(descriptor)));
        found.expect("each descriptor was opened here").1
    }
}

/// Returns the entries of a folder.
pub(super) fn list(folder: &Descriptor) -> FsResult<Vec<DirectoryEntry>> {
    call([folder], async |host, [folder]| {
        let entries = host.read_directory(folder).await?;
        host.table.delete(entries)?.into_iter().collect()
    })
}

/// Returns the cost of making a file at least this long.
fn growth(file: &fs::Metadata, size: u64) -> Usage {
    Usage {
        names: 0,
        content_bytes: size.saturating_sub(file.len()),
    }
}

fn file(descriptor: &Descriptor) -> &Arc<File> {
    match descriptor {
        Descriptor::File(file) => &file.file,
        Descriptor::Dir(dir) => &dir.dir,
    }
}

fn exists(at: &Descriptor, path: &str) -> bool {
    let stat = call([at], async |host, [at]| {
        host.stat_at(at, PathFlags::empty(), path.into()).await
    });
    stat.is_ok()
}

fn open_at(
    at: &Descriptor,
    follow: PathFlags,
    path: &str,
    open: OpenFlags,
    mode: DescriptorFlags,
) -> FsResult<Descriptor> {
    call([at], async |host, [at]| {
        let opened = host.open_at(at, follow, path.into(), open, mode).await?;
        Ok(host.table.delete(opened)?)
    })
}

/// Calls wasmtime's implementation with copies of folders that let it block.
fn call<T, const N: usize>(
    folders: [&Descriptor; N],
    function: impl AsyncFnOnce(&mut WasiFilesystemCtxView<'_>, [Handle; N]) -> FsResult<T>,
) -> FsResult<T> {
    let mut ctx = WasiFilesystemCtx::default();
    let mut table = ResourceTable::new();
    let mut handles = Vec::new();
    for folder in folders {
        let Descriptor::Dir(dir) = folder else {
            return Err(ErrorCode::NotDirectory.into());
        };
        let copy = Dir::new(dir.dir.try_clone()?, dir.perms, dir.open_mode, true);
        handles.push(table.push(Descriptor::Dir(copy))?);
    }
    let handles = handles.try_into().expect("each folder has a handle");
    let mut host = WasiFilesystemCtxView {
        ctx: &mut ctx,
        table: &mut table,
    };
    let called = function(&mut host, handles).now_or_never();
    called.expect("a function that may block does not wait")
}
