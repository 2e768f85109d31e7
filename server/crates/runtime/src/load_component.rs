//! `LoadedComponent`: a file that was read, inspected, compiled and linked, and can be deployed as a handler.
//!
//! Any problem is returned as a `Rejection`. Home loads its folder and `cleave check` its arguments through this
//! module, so both report the same. Everything here blocks, so do not call it on async threads.

mod download;

use std::borrow::Cow;
use std::fs::FileType;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use cleave_call::rejection::{FILE_BYTES_MAX, Rejection};
use cleave_call::wit_interface;
use cleave_inspect::Docs;
use cleave_inspect::{Inspected, inspect_with_comments, refusal};
use cleave_protocol::HandlerName;
use cleave_protocol::api::wit::Interface;

use super::artifact::Artifact;
use super::compile_queue::CompileProgress;
use super::files::{FolderSources, add_folders};
use super::grants::{self, HandlerPolicy};
use super::servable::{check_servable, link_rejection};
use super::{Error, Runtime, job};

/// A component that can be deployed.
pub struct LoadedComponent {
    /// The compiled component.
    pub artifact: Arc<Artifact>,
    /// The world and its interfaces as WIT text.
    pub wit: String,
    /// The same interfaces as structured data.
    pub interfaces: Vec<Interface>,
    /// The exported interfaces, with all their types.
    pub exports: Vec<Arc<wit_interface::Interface>>,
    /// The documentation of the functions.
    pub docs: Docs,
    /// The size of the file, in bytes.
    pub size_bytes: u64,
    /// The duration of the compilation in ms, or 0 if the code came from the cache.
    pub compile_ms: u64,
}

/// A component file that was read and inspected.
pub struct ComponentFile {
    component: Vec<u8>,
    /// The compiled code, if the cache has it.
    code: Option<Arc<Artifact>>,
    /// The progress of the compilation, if the cache has no code.
    progress: Option<Arc<CompileProgress>>,
    wit: String,
    interfaces: Vec<Interface>,
    exports: Vec<Arc<wit_interface::Interface>>,
    docs: Docs,
    size_bytes: u64,
}

impl ComponentFile {
    /// Inspects the bytes of the file at `path`, adds read-only folders to them, and looks for their code in the cache.
    /// `wit_folder` has the comments of its WIT.
    pub fn new(
        runtime: &Runtime,
        bytes: Vec<u8>,
        path: &Path,
        folders: &FolderSources,
        wit_folder: Option<&Path>,
    ) -> Result<Self, Rejection> {
        let size_bytes = bytes.len() as u64;
        let Inspected {
            component,
            wit,
            interfaces,
            exports,
            docs,
        } = inspect_with_comments(&bytes, wit_folder)?;
        let converted = match component {
            Cow::Borrowed(_) => None,
            Cow::Owned(component) => Some(component),
        };
        let mut component = converted.unwrap_or(bytes);
        add_folders(&mut component, folders, Path::new(""), path)?;
        let code = runtime.cached(&component);
        let progress = match &code {
            Some(_) => None,
            None => Some(Arc::new(CompileProgress::new(&component))),
        };
        Ok(Self {
            component,
            code,
            progress,
            wit,
            interfaces,
            exports,
            docs,
            size_bytes,
        })
    }

    /// Returns the progress of the compilation, or `None` if the component is already compiled.
    pub fn compile_progress(&self) -> Option<Arc<CompileProgress>> {
        self.progress.clone()
    }

    /// Compiles the component if necessary, and checks that a handler with this name can be called.
    pub fn compile(
        self,
        runtime: &Runtime,
        name: &HandlerName,
        policy: HandlerPolicy,
    ) -> Result<LoadedComponent, Rejection> {
        let began = Instant::now();
        let (artifact, compile_ms) = match self.code {
            Some(artifact) => (artifact, 0),
            None => {
                let cancelled = self.progress.map(|progress| progress.cancelled.clone());
                let compiled = runtime.compile_until(&self.component, &cancelled.unwrap_or_default());
                let (artifact, _) = compiled.map_err(|error| compile_rejection(&self.component, error))?;
                let elapsed_ms = began.elapsed().as_millis();
                (artifact, u64::try_from(elapsed_ms).unwrap_or(u64::MAX))
            }
        };
        check_servable(&artifact)?;
        grants::check_imports(&artifact, name, &policy.grants)?;
        check_linkable(runtime, name, &artifact, policy)?;
        Ok(LoadedComponent {
            artifact,
            wit: self.wit,
            interfaces: self.interfaces,
            exports: self.exports,
            docs: self.docs,
            size_bytes: self.size_bytes,
            compile_ms,
        })
    }
}

/// Returns the interfaces that a file exports, without compiling it.
pub fn exported_interfaces(
    path: &Path,
    wit_folder: Option<&Path>,
) -> Result<Vec<Arc<wit_interface::Interface>>, Rejection> {
    Ok(inspect_with_comments(&read_file(path)?, wit_folder)?.exports)
}

/// Reads a regular file that is not too large for a component.
pub fn read_file(path: &Path) -> Result<Vec<u8>, Rejection> {
    let unreadable = |error| {
        Rejection::new(
            format!("the file cannot be read: {error}"),
            "check its path, its owner and its permissions",
        )
    };
    let metadata = std::fs::metadata(path)
        .map_err(|error| download::address_rejection(path).unwrap_or_else(|| unreadable(error)))?;
    check_regular_file(&metadata.file_type())?;
    check_size(metadata.len())?;
    std::fs::read(path).map_err(unreadable)
}

fn compile_rejection(component: &[u8], error: Error) -> Rejection {
    let remedy = match &error {
        Error::Folders(_) => "free space on the disk if it is full, or build the component again",
        Error::Compile(job::Error::Failed(reason)) => return refusal::of_engine(component, reason),
        Error::Compile(error) => error.remedy(),
        Error::TooLarge(_) => {
            "build it with fewer or smaller memories and tables, or deploy its components one by one"
        }
        _ => "see the log of the node",
    };
    Rejection::new(error.to_string(), remedy)
}

fn check_linkable(
    runtime: &Runtime,
    name: &HandlerName,
    artifact: &Arc<Artifact>,
    policy: HandlerPolicy,
) -> Result<(), Rejection> {
    let linked = runtime.check_linkable(name, artifact, policy);
    linked.map_err(|error| match error {
        Error::Link { source, .. } => {
            let detail = format!("{source:#}");
            tracing::debug!(handler = %name, "the component cannot be linked: {detail}");
            link_rejection(artifact, &detail)
        }
        Error::Policy { .. } => Rejection::new(
            error.to_string(),
            "leave `policy` out, or build it with async functions (see docs/handlers/overview.md, \"Async functions\")",
        ),
        _ => Rejection::new(error.to_string(), "see the log of the node"),
    })
}

/// Rejects everything except regular files. Reading a pipe, for example, would block until a writer opens it.
fn check_regular_file(kind: &FileType) -> Result<(), Rejection> {
    let what = match kind {
        kind if kind.is_file() => return Ok(()),
        kind if kind.is_dir() => "a folder",
        kind if kind.is_fifo() => "a named pipe",
        kind if kind.is_socket() => "a socket",
        _ => "a device",
    };
    Err(Rejection::new(
        format!("it is {what}, not a file"),
        "put the component itself there, or a link to it",
    ))
}

/// Rejects a file larger than [`FILE_BYTES_MAX`].
pub fn check_size(bytes: u64) -> Result<(), Rejection> {
    if bytes <= FILE_BYTES_MAX {
        return Ok(());
    }
    Err(Rejection::new(
        format!("the file has {bytes} bytes, but the maximum is {FILE_BYTES_MAX}"),
        "strip it (`wasm-tools strip`) or split the handler",
    ))
}
