//! `Loading`: a file of the handlers directory that is being read, compiled and started once.
//!
//! Files load at the same time, so that a large component delays no other one. If a file changes while it loads, the
//! earlier load is cancelled.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cleave_call::rejection::Rejection;
use cleave_composition::Part;
use cleave_protocol::HandlerName;
use cleave_protocol::api::event_log::EventKind;
use cleave_runtime::compile_queue::CompileProgress;
use cleave_runtime::load_component::{ComponentFile, read_file};
use tempfile::TempPath;
use tokio::task::spawn_blocking;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::file_names::file_name;
use super::parts::{InnerImport, InnerPart, terms_with};
use super::start::Phase;
use super::upload::{FileIdentity, modified_time};
use super::{Entry, HandlerTable, Handlers, MigrationState, Section, Version};
use crate::databases::Cause;
use crate::folder;
use crate::parts::Layout;
use crate::screening::screen;

/// Interval at which subscribers are notified of the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of files that are read at a time. More would not be faster.
pub(super) const READS_MAX: usize = 4;

/// The latest load of a handler's file, in the table.
pub(super) struct Loading {
    /// Cancels the load when another one replaces it or the file is deleted.
    _replaced: DropGuard,
    /// Progress of the compilation. `None` while the file is read, and if its code is cached.
    pub(super) compiling: Option<Arc<CompileProgress>>,
    /// True if the file is loaded, and waits for the check at the start.
    pub(super) is_held: bool,
}

/// A file to load.
#[derive(Clone)]
pub(crate) struct FileLoad {
    pub(crate) path: PathBuf,
    pub(crate) name: HandlerName,
    replaced: CancellationToken,
    /// True if it has begun before the check at the start.
    is_early: bool,
}

/// How a load has ended.
pub(super) struct LoadResult {
    pub(super) outcome: Result<(Version, MigrationState), Rejection>,
    /// The version that serves instead, after a start.
    pub(super) last_good: Option<Version>,
}

impl HandlerTable {
    pub(super) fn loads(&self) -> impl Iterator<Item = &Loading> {
        self.entries.values().filter_map(|entry| entry.loading.as_ref())
    }

    /// Returns `None` if the load was replaced. Loads are cancelled while the table is locked.
    pub(super) fn loading_mut(&mut self, load: &FileLoad) -> Option<&mut Loading> {
        let loading = self.entries.get_mut(&load.name)?.loading.as_mut();
        loading.filter(|_| !load.replaced.is_cancelled())
    }
}

impl Handlers {
    /// Lists a file that was created or changed as loading, or the successor of a deleted one. Returns `None` if there is
    /// nothing to load.
    pub(crate) fn begin_load(&self, path: PathBuf) -> Option<FileLoad> {
        let path = self.file_to_load(path)?;
        let name = folder::handler_name(&path);
        let replaced = CancellationToken::new();
        let loading = Loading {
            _replaced: replaced.clone().drop_guard(),
            compiling: None,
            is_held: false,
        };
        let identity = FileIdentity::read(&path);

        let mut table = self.table.write();
        let is_early = table.phase == Phase::Loading;
        let entry = table.entries.entry(name.clone()).or_default();
        if identity.is_some() && entry.uploaded == identity {
            return None;
        }
        entry.uploaded = None;

        let was_part = entry.part_of.is_some();
        if was_part {
            *entry = Entry::default();
        }
        entry.loading = Some(loading);
        entry.file = file_name(&path);
        if was_part {
            // The part gets another name.
            self.resolve_table(&mut table);
            self.notify_switched();
        }
        drop(table);
        self.notify_changed();
        Some(FileLoad {
            path,
            name,
            replaced,
            is_early,
        })
    }

    /// Loads a file, and activates its version if its callers can use it. Returns true if that is the first version of a
    /// handler.
    pub(crate) async fn finish_load(&self, load: &FileLoad, is_start: bool) -> bool {
        let loading = Box::pin(self.load_and_migrate(load, is_start));
        let Some(result) = load.replaced.run_until_cancelled(loading).await.flatten() else {
            return false;
        };

        let is_first = result.outcome.is_ok() && self.version(&load.name).is_none();
        let mut table = self.table.write();
        self.record_load_result(&mut table, load, result);
        // Under the same lock, so that nobody sees a loaded handler without its routes.
        self.resolve_table(&mut table);
        drop(table);
        self.notify_changed();
        is_first
    }

    /// Returns `None` if the file waits for the check at the start.
    async fn load_and_migrate(&self, load: &FileLoad, is_start: bool) -> Option<LoadResult> {
        let outcome = match Box::pin(self.load_file(load, is_start)).await {
            Ok(mut version) => {
                if load.is_early {
                    version = Box::pin(self.hold_if_changed(load, version)).await?;
                }
                let migration = Box::pin(self.migrate_for_file(&load.name, &load.path, &version)).await;
                migration.map(|migration| (version, migration))
            }
            Err(rejection) => Err(rejection),
        };

        let mut last_good = None;
        if outcome.is_err() {
            let file_hash = self.hash_file(&load.path).await.unwrap_or_default();
            self.note_refusal(&load.name, &file_hash).await;
            if load.is_early && self.version(&load.name).is_none() {
                let loaded = Box::pin(self.load_last_good(load)).await;
                last_good = self.resume(&load.name, loaded).await;
            }
        }
        Some(LoadResult { outcome, last_good })
    }

    /// Loads a file with its section, and prepares its copy.
    async fn load_file(&self, load: &FileLoad, is_start: bool) -> Result<Version, Rejection> {
        let modified = modified_time(&load.path).await;
        let section = if is_start {
            self.section(&load.name)
        } else {
            self.read_section(&load.name).await?
        };

        let mut version = self.load(&load.path, &load.name, section, Some(load)).await?;
        version.copy = self.prepare_copy(&load.name, &load.path, modified).await;
        Ok(version)
    }

    /// Returns `None` if the file is the last good version already, or has changed since `modified`.
    pub(super) async fn prepare_copy(
        &self,
        name: &HandlerName,
        path: &Path,
        modified: Option<SystemTime>,
    ) -> Option<Arc<TempPath>> {
        let copies = self.last_good.clone();
        let name = name.clone();
        let path = path.to_owned();
        let copy = spawn_blocking(move || copies.prepare(&name, &path, modified?)).await;
        copy.ok().flatten().map(Arc::new)
    }

    /// Loads the version that served before the file changed.
    pub(super) async fn load_last_good(&self, load: &FileLoad) -> Option<Version> {
        let name = &load.name;
        let copies = self.last_good.clone();
        let own_name = name.clone();
        let path = load.path.clone();
        let found = spawn_blocking(move || copies.instead_of(&own_name, &path)).await;
        let copy = found.ok().flatten()?;
        let version = self
            .load(&copy, name, self.section(name), Some(load))
            .await
            .ok()?;

        // After a restore by an earlier release, the copy can be newer than the tables.
        (version.grants().databases.is_empty() || self.was_accepted(name, &version)).then_some(version)
    }

    /// Prepares the databases for a last good version, and returns it if it can serve.
    pub(super) async fn resume(&self, name: &HandlerName, last_good: Option<Version>) -> Option<Version> {
        let version = last_good?;
        self.prepare_databases(name, &version, Cause::Return).await.ok()?;
        Some(version)
    }

    /// Loads a version without migrating its databases or activating it. `listed` is the load whose progress is shown.
    pub(super) async fn load(
        &self,
        path: &Path,
        name: &HandlerName,
        section: Arc<Section>,
        listed: Option<&FileLoad>,
    ) -> Result<Version, Rejection> {
        self.sections.forget_part(name);
        let Layout {
            composition,
            entry,
            inner,
        } = self.read(path, name, &section).await?;
        let file_hash = self.hash_file(path).await?;
        let load = async |part| self.load_part(part, path, name, &section, listed).await;

        let mut version = load(entry).await?;
        for part in inner {
            let label = part.label.clone();
            let loaded = load(part).await.map_err(|Rejection { reason, remedy }| {
                Rejection::new(format!("in its part `{label}`: {reason}"), remedy)
            });
            version.parts.push(InnerPart {
                label,
                version: Version {
                    part_of: Some(name.clone()),
                    ..loaded?
                },
            });
        }
        Ok(Version {
            file_hash,
            composition,
            ..version
        })
    }

    /// Compiles and starts one component of a handler's file, with the name and the section of that handler.
    async fn load_part(
        &self,
        part: Part,
        path: &Path,
        name: &HandlerName,
        section: &Arc<Section>,
        listed: Option<&FileLoad>,
    ) -> Result<Version, Rejection> {
        let inner_imports = Vec::from_iter(part.wires.iter().filter_map(InnerImport::of));
        let terms = terms_with(section.terms.clone(), &inner_imports);
        let file = self.inspect(part, path, name, section).await?;
        let progress = file.compile_progress();
        let runtime = Arc::clone(&self.runtime);
        let own_name = name.clone();
        let own_terms = terms.clone();
        let compile = move || file.compile(&runtime, &own_name, own_terms);
        let compiled = match progress {
            None => spawn_blocking(compile).await.ok(),
            Some(progress) => {
                if let Some(load) = listed {
                    self.set_compiling(load, &progress);
                }
                self.compile(&progress, compile).await
            }
        };
        let locate =
            |refusal: Rejection| Rejection::new(refusal.reason, self.config.locate_hint(&refusal.remedy));
        let accepted = compiled.ok_or_else(unexpected_failure)?.map_err(locate)?;
        let artifact = &accepted.artifact;
        self.check_objects(artifact)?;
        let settings = section.changed_settings(name);
        let started = self.runtime.try_start_with(name, artifact, terms, settings).await;
        started.map_err(locate)?;
        Ok(Version {
            accepted: Arc::new(accepted),
            since_unix_ms: self.clock.now_ms(),
            file_hash: String::new(),
            part_of: None,
            section: Arc::clone(section),
            copy: None,
            composition: None,
            parts: Vec::new(),
            inner_imports,
        })
    }

    async fn read(&self, path: &Path, name: &HandlerName, section: &Section) -> Result<Layout, Rejection> {
        let _permit = self.reads.acquire().await;
        let path = path.to_owned();
        let name = name.clone();
        let config = Arc::clone(&section.config);
        let runtime = Arc::clone(&self.runtime);
        let cancelled = CancellationToken::new();
        let _cancel = cancelled.clone().drop_guard();
        let read = move || {
            let file = read_file(&path)?;
            // A file with compiled code was screened before.
            if !runtime.has_compiled(&blake3::hash(&file).to_hex()) {
                screen(&file, &cancelled)?;
            }
            Layout::new(file, &name, &config)
        };
        spawn_blocking(read)
            .await
            .unwrap_or_else(|_| Err(unexpected_failure()))
    }

    async fn inspect(
        &self,
        part: Part,
        path: &Path,
        name: &HandlerName,
        section: &Section,
    ) -> Result<ComponentFile, Rejection> {
        let _permit = self.reads.acquire().await;
        let runtime = Arc::clone(&self.runtime);
        let path = path.to_owned();
        let folders = section.config.folder_sources(name);
        // The folder describes the exports of the file, which only the part without a label has.
        let wit = section.config.wit_folder(name).filter(|_| part.label.is_empty());
        let read = spawn_blocking(move || {
            ComponentFile::new(&runtime, part.component, &path, &folders, wit.as_deref())
        });
        read.await.unwrap_or_else(|_| Err(unexpected_failure()))
    }

    async fn hash_file(&self, path: &Path) -> Result<String, Rejection> {
        if self.databases.is_empty() {
            return Ok(String::new());
        }
        let _permit = self.reads.acquire().await;
        let path = path.to_owned();
        let hashed = spawn_blocking(move || read_file(&path).map(|file| blake3::hash(&file).to_string()));
        hashed.await.unwrap_or_else(|_| Err(unexpected_failure()))
    }

    /// Runs a compilation, and notifies subscribers of its progress.
    async fn compile<T: Send + 'static>(
        &self,
        progress: &CompileProgress,
        compile: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let mut compiled = pin!(self.compilations.run(progress, compile));
        let mut interval = tokio::time::interval(PROGRESS_INTERVAL);
        loop {
            tokio::select! {
                biased;
                compiled = &mut compiled => return compiled,
                _ = interval.tick() => self.notify_changed(),
            }
        }
    }

    fn set_compiling(&self, load: &FileLoad, progress: &Arc<CompileProgress>) {
        if let Some(loading) = self.table.write().loading_mut(load) {
            loading.compiling = Some(Arc::clone(progress));
        }
    }

    /// Records the result of a load, unless another load has replaced it.
    pub(super) fn record_load_result(&self, table: &mut HandlerTable, load: &FileLoad, result: LoadResult) {
        let name = &load.name;
        let entry = table.entries.get_mut(name);
        let Some(entry) = entry.filter(|_| !load.replaced.is_cancelled()) else {
            return;
        };

        entry.end_load();
        if entry.version.is_none() && result.last_good.is_some() {
            tracing::warn!(handler = %name, "`{name}` serves its last good version instead of `{}`", entry.file);
            entry.version = result.last_good;
        }
        match result.outcome {
            Ok((version, migration)) => entry.add_version(name, version, migration, &self.event_log),
            Err(rejection) => {
                self.log_rejection(name, &entry.file, &rejection);
                entry.rejection = Some(rejection);
            }
        }
    }

    pub(super) fn log_rejection(&self, name: &HandlerName, file: &str, rejection: &Rejection) {
        tracing::warn!(handler = %name, "`{file}` is rejected: {rejection}");
        self.event_log
            .record_handler(name, EventKind::HandlerRefused, rejection.to_string());
    }

    /// Returns the handlers whose files are being loaded.
    pub(crate) fn loading(&self) -> Vec<HandlerName> {
        let table = self.table.read();
        let loading = table.entries.iter().filter(|(_, entry)| entry.loading.is_some());
        loading.map(|(name, _)| name.clone()).collect()
    }

    /// Waits until each file is loaded, or is being compiled and `may_remain`, or waits for such a file.
    pub(crate) async fn wait_for_loads(&self, may_remain: impl Fn(&CompileProgress) -> bool) {
        let mut changes = self.changes();
        let is_awaited = |loading: &Loading| !loading.compiling.as_deref().is_some_and(&may_remain);
        loop {
            let is_done = {
                let table = self.table.read();
                let (held, others): (Vec<_>, Vec<_>) = table.loads().partition(|loading| loading.is_held);
                if others.is_empty() {
                    held.is_empty()
                } else {
                    !others.into_iter().any(is_awaited)
                }
            };
            if is_done || changes.changed().await.is_err() {
                return;
            }
        }
    }
}

pub(super) fn unexpected_failure() -> Rejection {
    Rejection::new("loading the file failed unexpectedly", "report this as a bug")
}
