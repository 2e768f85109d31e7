//! `wasi:filesystem`: the read-only folders of a version, the temporary folder of an instance, and the data folder.
//!
//! Wasmtime keeps each path inside its folder. This module replaces the functions that open or change something, for both
//! versions of WASI. Their arguments have the same types, so one definition serves both.

mod mounts;
mod quota;
mod source;
mod streams;

use std::sync::Arc;

use cleave_call::rejection::Rejection;
use cleave_protocol::{Grants, HandlerName};
use tokio::sync::Mutex;
use wasmtime::component::{ComponentNamedList, Lift, Linker, LinkerInstance, Lower, Resource};
use wasmtime_wasi::filesystem::{Descriptor, Dir};
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorFlags, ErrorCode, OpenFlags, PathFlags};
use wasmtime_wasi::p3::bindings::filesystem::types::ErrorCode as AsyncErrorCode;
use wasmtime_wasi::runtime::{AbortOnDropJoinHandle, spawn, spawn_blocking};

use super::Capability;
use super::open_files::OpenFiles;
use crate::artifact::Artifact;
use crate::engine::EngineKind;
use crate::grants::ConfigSection;
use crate::store_state::StoreState;
use mounts::{Mounts, Problem};
use quota::Quota;
pub(crate) use source::{FolderSource, FolderTaken, remove_abandoned};

/// The maximum number of unfinished operations and output streams of an instance. Each can hold data in the host.
const OPERATIONS_MAX: usize = 1_024;

type Handle = Resource<Descriptor>;
/// An operation that has started.
type Pending<T> = AbortOnDropJoinHandle<T>;

pub(super) struct Filesystem;

impl Capability for Filesystem {
    fn check(&self, artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Result<(), Rejection> {
        let writable = || {
            grants
                .temp_folder
                .iter()
                .chain(&grants.data_folder)
                .map(|folder| &folder.path)
        };
        let all = || writable().chain(artifact.files.folders.iter().map(|folder| &folder.path));
        let section = ConfigSection::of(handler, grants);
        match writable().find(|path| all().filter(|other| other == path).count() > 1) {
            Some(path) => Err(Rejection::new(
                format!("it has two folders at `{path}`"),
                format!("give `temp_folder` or `data_folder` in {section} another `path`"),
            )),
            None => Ok(()),
        }
    }
}

#[inline]
pub(super) fn link(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    streams::define(&mut Types::new(linker, false)?)?;
    if engine == EngineKind::Concurrent {
        streams::define_async(&mut Types::new(linker, true)?.instance)?;
    }
    linker.allow_shadowing(false);
    Ok(())
}

/// The folders of an instance.
#[derive(Default)]
pub(crate) struct Folders {
    preopens: Vec<(Dir, String)>,
    /// True if the handler has a folder besides the empty `/`.
    is_granted: bool,
    /// The source of the empty `/`, until the guest asks for its folders. Most guests never do.
    source: Option<Arc<FolderSource>>,
    /// `None` without folders. The lock lets an instance use only one blocking thread at a time.
    mounts: Option<Arc<Mutex<Mounts>>>,
    /// Has one more reference for each listing of WASI 0.3.
    listings: Option<Arc<()>>,
}

impl Folders {
    /// Returns true if the guest has asked for its folders.
    pub(crate) fn are_used(&self) -> bool {
        self.source.is_none()
    }

    fn add(&mut self, dir: Dir, path: &str, quota: Option<Quota>) {
        let mounts = Arc::get_mut(self.mounts.get_or_insert_default())
            .expect("the guest has no descriptor yet")
            .get_mut();
        mounts.add(&dir, path, quota);
        self.preopens.push((dir, path.to_owned()));
    }
}

/// An open file or folder, for operations that do not need the store.
#[derive(Clone)]
struct Target {
    descriptor: Descriptor,
    mounts: Arc<Mutex<Mounts>>,
}

impl Target {
    fn new(guest: &StoreState, handle: &Handle) -> wasmtime::Result<Self> {
        let descriptor = guest.table.get(handle)?.clone();
        let mounts = guest
            .folders
            .mounts
            .clone()
            .expect("a descriptor belongs to a folder");
        wasmtime::ensure!(
            Arc::strong_count(&mounts) <= OPERATIONS_MAX,
            "an instance can have only {OPERATIONS_MAX} unfinished operations on files"
        );
        Ok(Self { descriptor, mounts })
    }

    /// Starts an operation on a blocking thread. If the instance ends meanwhile, its folders stay locked for it.
    fn start<T: Send + 'static>(
        self,
        operation: impl FnOnce(&mut Mounts, &Descriptor) -> T + Send + 'static,
    ) -> Pending<T> {
        spawn(async move {
            let mut mounts = self.mounts.lock_owned().await;
            spawn_blocking(move || operation(&mut mounts, &self.descriptor)).await
        })
    }
}

/// Logs the denials and exceeded limits of the call that ends.
pub(crate) fn end_call(guest: &mut StoreState) {
    let Some(mounts) = guest.folders.mounts.clone() else {
        return;
    };
    let Ok(mut mounts) = mounts.try_lock() else {
        return;
    };
    for problem in mounts.end_call() {
        match problem {
            Problem::Denied(object, Some(line)) => guest.deny(&object, &line),
            Problem::Denied(object, None) => guest.warn_once(&format!("{object} is denied")),
            Problem::Limit(message) => guest.warn_once(&message),
        }
    }
}

/// The interface `types` of one version of WASI.
struct Types<'l> {
    instance: LinkerInstance<'l, StoreState>,
    is_async: bool,
}

/// Starts the operation of a function with the arguments `P`.
type Begin<P, T> = fn(&StoreState, P) -> wasmtime::Result<Pending<FsResult<T>>>;

impl<'l> Types<'l> {
    /// Defines all functions that do not use streams.
    #[inline]
    fn new(linker: &'l mut Linker<StoreState>, is_async: bool) -> wasmtime::Result<Self> {
        let version = if is_async { "0.3.0" } else { "0.2.12" };
        let mut preopens = linker.instance(&format!("wasi:filesystem/preopens@{version}"))?;
        preopens.func_wrap("get-directories", |mut store, (): ()| {
            let StoreState { folders, table, .. } = store.data_mut();
            if let Some(root) = folders.source.take().and_then(|source| source.empty_root())
                && folders.preopens.iter().all(|(_, path)| path != "/")
            {
                folders.add(root, "/", None);
            }
            let handles = folders
                .preopens
                .iter()
                .cloned()
                .map(|(dir, path)| Ok((table.push(Descriptor::Dir(dir))?, path)));
            Ok((handles.collect::<wasmtime::Result<Vec<_>>>()?,))
        })?;
        let instance = linker.instance(&format!("wasi:filesystem/types@{version}"))?;
        let mut types = Self { instance, is_async };
        types.define(
            "open-at",
            |guest, (at, follow, path, open, mode): (Handle, PathFlags, String, OpenFlags, DescriptorFlags)| {
                let limit = OpenFiles::of(guest, guest.folders.is_granted).clone();
                Ok(Target::new(guest, &at)?.start(move |all, at| all.open(at, follow, &path, open, mode, &limit)))
            },
            |guest, opened| Ok(guest.table.push(opened)?),
        )?;
        types.change("set-size", |guest, (file, size): (Handle, u64)| {
            Ok(Target::new(guest, &file)?.start(move |all, file| Ok(all.set_size(file, size)?)))
        })?;
        types.change("create-directory-at", |guest, (at, path): (Handle, String)| {
            Ok(Target::new(guest, &at)?.start(move |all, at| all.create_folder(at, &path)))
        })?;
        types.change("remove-directory-at", |guest, (at, path): (Handle, String)| {
            Ok(Target::new(guest, &at)?.start(move |all, at| all.remove(at, &path, true)))
        })?;
        types.change("unlink-file-at", |guest, (at, path): (Handle, String)| {
            Ok(Target::new(guest, &at)?.start(move |all, at| all.remove(at, &path, false)))
        })?;
        types.change(
            "rename-at",
            |guest, (at, old, to, new): (Handle, String, Handle, String)| {
                let to = guest.table.get(&to)?.clone();
                Ok(Target::new(guest, &at)?.start(move |all, at| all.rename(at, &old, &to, &new)))
            },
        )?;
        // Each name of a file would have to count for the quota, because a backup copies it.
        types.change("link-at", |_, _: (Handle, PathFlags, String, Handle, String)| {
            Ok(spawn(async { Err(ErrorCode::Unsupported.into()) }))
        })?;
        // Wasmtime would not follow such a link outside, but programs of the host might.
        types.change("symlink-at", |_, _: (Handle, String, String)| {
            Ok(spawn(async { Err(ErrorCode::Unsupported.into()) }))
        })?;
        Ok(types)
    }

    fn change<P>(&mut self, name: &str, begin: Begin<P, ()>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + Send + 'static,
    {
        self.define(name, begin, |_, ()| Ok(()))
    }

    /// Defines a method of descriptors. `finish` converts the result of its operation for the guest.
    fn define<P, T, R>(
        &mut self,
        name: &str,
        begin: Begin<P, T>,
        finish: fn(&mut StoreState, T) -> wasmtime::Result<R>,
    ) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + Send + 'static,
        T: Send + 'static,
        R: Lower + 'static,
    {
        let name = format!("[method]descriptor.{name}");
        let finish = move |guest: &mut StoreState, outcome: FsResult<T>| match outcome {
            Ok(value) => finish(guest, value).map(Ok),
            Err(error) => error.downcast().map(Err),
        };
        if !self.is_async {
            return self.instance.func_wrap_async(&name, move |mut store, args| {
                Box::new(async move {
                    let pending = begin(store.data(), args)?;
                    let outcome = pending.await;
                    Ok((finish(store.data_mut(), outcome)?,))
                })
            });
        }
        self.instance.func_wrap_concurrent(&name, move |store, args| {
            Box::pin(async move {
                let outcome = store.with(|mut store| begin(store.data_mut(), args))?.await;
                let result = store.with(|mut store| finish(store.data_mut(), outcome))?;
                Ok((result.map_err(async_error),))
            })
        })
    }
}

/// Converts an error to that of WASI 0.3.
fn async_error(code: ErrorCode) -> AsyncErrorCode {
    macro_rules! same {
        ($($name:ident)*) => {
            match code {
                $(ErrorCode::$name => AsyncErrorCode::$name,)*
                _ => AsyncErrorCode::Io,
            }
        };
    }
    same! {
        Access BadDescriptor Busy CrossDevice Exist FileTooLarge IllegalByteSequence InsufficientMemory InsufficientSpace
        Invalid IsDirectory Loop NameTooLong NoEntry NotDirectory NotEmpty NotPermitted Overflow TooManyLinks Unsupported
    }
}
