//! `Handlers`: the components in the handlers directory, loaded for placement and the API.
//!
//! Each file loads in a task of its own, see `loading.rs`. The files of an upload load together, see `upload.rs`.
//! Databases migrate after all checks, see `checks.rs` and `migration.rs`. After each change, all imports are resolved again.
//!
//! If a new file is rejected or incompatible with its callers, the previous version stays active. A file whose
//! handler name belongs to another file is listed as rejected, under a similar name, see `file_names.rs`.

mod canaries;
mod checks;
mod delivery;
mod describe;
mod file_names;
mod incumbents;
mod last_good;
mod loading;
mod migration;
mod parts;
pub(crate) mod public;
mod removal;
mod section;
mod start;
mod stop;
mod upload;

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cleave_call::rejection::Rejection;
use cleave_common::clock::Clock;
use cleave_config::{Config, EdgeName, EdgeRule};
use cleave_grpc::public::PublicApi;
use cleave_placement::{DeployedHandler, Inventory, PlacementController, plan};
use cleave_protocol::api::attention::Concern;
use cleave_protocol::api::composition::Composition;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::control::EdgeProvider;
use cleave_protocol::control::{InstancePolicy, Limits, ServiceRoute};
use cleave_protocol::{Grants, HandlerName, InterfaceName};
use cleave_runtime::artifact::Artifact;
use cleave_runtime::compile_queue::CompileQueue;
use cleave_runtime::load_component::LoadedComponent;
use cleave_runtime::{HandlerPolicy, Runtime, grants};
use cleave_wiring::{Artifacts, Incumbents, Resolution};
use parking_lot::{Mutex, RwLock};
use tempfile::TempPath;
use tokio::sync::{Notify, Semaphore, watch};

use super::databases::Databases;
use super::event_log::EventLog;
use super::grpc_services::{GrpcServices, Numberings};
use super::local_node::LocalNode;
use crate::handler_files::HandlerFiles;
use checks::{Refusals, Versions};
use file_names::MisnamedFile;
pub(crate) use incumbents::PROVIDERS;
use last_good::LastGood;
pub(crate) use last_good::{FOLDER as LAST_GOOD_FOLDER, last_good_file};
use loading::{Loading, READS_MAX};
use migration::MigrationState;
use parts::{InnerImport, InnerPart};
use public::PublicInterfaces;
use removal::Removals;
use section::Section;
pub(crate) use section::SectionReader;
use start::{ChangedFile, Phase};
use upload::FileIdentity;

/// A component that can be served.
#[derive(Clone)]
pub(super) struct Version {
    pub(super) accepted: Arc<LoadedComponent>,
    since_unix_ms: u64,
    /// Hash of the component without its read-only folders, which a refused release can have changed too. Empty on a node
    /// without databases.
    file_hash: String,
    /// For an inner part, the handler of its file.
    part_of: Option<HandlerName>,
    pub(super) section: Arc<Section>,
    /// A copy of the file, until the version is active.
    copy: Option<Arc<TempPath>>,
    composition: Option<Composition>,
    /// If its file runs as parts, the others. The component is then the part with the file's exports.
    parts: Vec<InnerPart>,
    inner_imports: Vec<InnerImport>,
}

impl Version {
    pub(super) fn artifact(&self) -> &Arc<Artifact> {
        &self.accepted.artifact
    }

    fn grants(&self) -> &Grants {
        &self.section.terms.grants
    }

    /// Returns the limits and grants with which it runs.
    pub(super) fn terms(&self) -> HandlerPolicy {
        let mut terms = parts::terms_with(self.section.terms.clone(), &self.inner_imports);
        terms.grants.section.clone_from(&self.part_of);
        terms
    }

    /// Takes over what another deployment of the same component has read.
    fn renew(&mut self, again: Self) {
        self.file_hash = again.file_hash;
        self.section = again.section;
        self.copy = again.copy;
        self.composition = again.composition;
        self.parts = again.parts;
    }

    /// Returns the version's name in the API: the first 12 characters of the content hash.
    fn short_hash(&self) -> &str {
        self.artifact().version()
    }
}

#[derive(Default)]
struct Entry {
    /// Name of the handler's file in the directory.
    file: String,
    version: Option<Version>,
    /// Version in the directory that cannot replace the active one yet.
    pending_version: Option<Version>,
    migration: MigrationState,
    /// Reason why the current file cannot be used.
    rejection: Option<Rejection>,
    /// True if the user stopped the handler.
    is_stopped: bool,
    /// Latest load of the file, until it ends.
    loading: Option<Loading>,
    /// Set while the file is that of an upload, which has loaded it already.
    uploaded: Option<FileIdentity>,
    /// For an inner part, the handler of its file.
    part_of: Option<HandlerName>,
}

impl Entry {
    /// Returns the active version, unless the handler is stopped.
    fn serving(&self) -> Option<&Version> {
        self.version.as_ref().filter(|_| !self.is_stopped)
    }

    /// Returns true if the active version can bind callers to its process.
    fn has_local_only_export(&self) -> bool {
        let exports = self
            .version
            .iter()
            .flat_map(|version| &version.artifact().exports);
        let mut functions = exports.flat_map(|export| &export.functions);
        functions.any(|function| !function.ty.is_serializable())
    }

    /// Forgets the former file, and cancels its load.
    fn end_load(&mut self) {
        self.loading = None;
        self.pending_version = None;
        self.rejection = None;
        self.migration = MigrationState::Done;
    }

    /// Adds the version of the file. It is pending if it differs from an active one.
    fn add_version(
        &mut self,
        name: &HandlerName,
        version: Version,
        migration: MigrationState,
        event_log: &EventLog,
    ) {
        match &mut self.version {
            Some(active) if active.artifact().hash == version.artifact().hash => active.renew(version),
            Some(_) => {
                self.migration = migration;
                self.pending_version = Some(version);
            }
            None => {
                let text = format!("version {} deployed", version.short_hash());
                event_log.record_handler(name, EventKind::HandlerServes, text);
                self.version = Some(version);
            }
        }
    }

    fn activate_pending(&mut self, name: &HandlerName, event_log: &EventLog) {
        let Some(mut newer) = self.pending_version.take() else {
            return;
        };

        let version = newer.short_hash();
        tracing::info!(handler = %name, version, "handler `{name}` has a new version");
        let text = format!("version {version} replaced the previous one");
        event_log.record_handler(name, EventKind::HandlerServes, text);
        // Until now, traces were those of the previous version.
        newer.since_unix_ms = event_log.now_ms();
        self.version = Some(newer);
    }

    /// Returns the instance policy of the active version.
    fn policy(&self, limits: Limits) -> Option<InstancePolicy> {
        let artifact = self.version.as_ref()?.artifact();
        Some(artifact.policy(limits))
    }
}

#[derive(Default)]
struct HandlerTable {
    entries: BTreeMap<HandlerName, Entry>,
    /// Files that are rejected for their names.
    misnamed_files: BTreeMap<PathBuf, MisnamedFile>,
    resolution: Resolution,
    /// The edges within the files that run as parts.
    inner_providers: BTreeMap<EdgeName, HandlerName>,
    /// The composed files that run as their parts.
    files: Vec<cleave_protocol::parts::FileRoute>,
    incumbents: Incumbents,
    removals: Removals,
    phase: Phase,
    /// The files that wait for the check at the start.
    changed_files: BTreeMap<HandlerName, ChangedFile>,
    /// Handlers and hashes of pending versions whose migrations are to be started.
    due_migrations: Vec<(HandlerName, String)>,
    /// Last known provider of each import, kept after the provider was removed.
    last_providers: BTreeMap<(HandlerName, InterfaceName), HandlerName>,
    /// `None` in a copy for a check, whose versions do not run.
    grpc_services: Option<Arc<GrpcServices>>,
}

impl HandlerTable {
    /// Returns the component of the selected version of each handler.
    fn artifacts(&self, select: fn(&Entry) -> Option<&Version>) -> Artifacts {
        self.entries
            .iter()
            .filter_map(|(name, entry)| Some((name.clone(), Arc::clone(select(entry)?.artifact()))))
            .collect()
    }

    /// Returns the active versions, without stopped handlers.
    fn serving(&self) -> Artifacts {
        self.artifacts(Entry::serving)
    }

    /// Returns the versions that wait for activation.
    fn pending_versions(&self) -> Versions {
        self.entries
            .iter()
            .filter_map(|(name, entry)| Some((name.clone(), entry.pending_version.clone()?)))
            .collect()
    }

    /// Activates the pending versions that fit, and finds the provider of each import.
    fn resolve(&mut self, config: &Config, event_log: &EventLog) {
        self.activate_compatible(config, event_log);
        self.list_parts();
        self.resolution = cleave_wiring::resolve(&self.serving(), &self.wiring(config));
        let Self {
            entries,
            resolution,
            last_providers,
            ..
        } = self;
        last_providers.retain(|(importer, _), _| entries.contains_key(importer));
        last_providers.extend(resolution.served_by.clone());
    }

    /// Asks for the migrations of the pending versions that are not `refused`. Returns these versions, without the ones
    /// that need a version whose databases are not migrated yet.
    fn migrated_versions(&mut self, refused: &Refusals, config: &Config) -> Versions {
        let mut migrated = self.pending_versions();
        migrated.retain(|name, version| {
            let entry = self.entries.get_mut(name).filter(|_| !refused.contains_key(name));
            let Some(entry) = entry else { return false };
            if entry.migration == MigrationState::Waiting {
                entry.migration = MigrationState::Running;
                self.due_migrations
                    .push((name.clone(), version.artifact().hash.clone()));
            }
            entry.migration == MigrationState::Done
        });
        let too_early = self.refusals(migrated.clone(), config);
        migrated.retain(|name, _| !too_early.contains_key(name));
        migrated
    }

    /// Activates all pending versions that are compatible with their callers and have their migrations, in one step.
    fn activate_compatible(&mut self, config: &Config, event_log: &EventLog) {
        let mut refused = self.refusals(self.pending_versions(), config);
        let migrated = self.migrated_versions(&refused, config);
        for (name, entry) in &mut self.entries {
            let Some(newer) = &entry.pending_version else {
                continue;
            };
            let rejection = refused.remove(name);
            if migrated.contains_key(name) {
                entry.activate_pending(name, event_log);
            } else if let Some(reason) = rejection.as_ref().filter(|_| entry.rejection != rejection) {
                let version = newer.short_hash();
                tracing::warn!(handler = %name, version, "`{}` cannot replace the running version: {reason}", entry.file);
                let text = format!("version {version} cannot replace the running version: {reason}");
                event_log.record_handler(name, EventKind::HandlerRefused, text);
            }
            entry.rejection = rejection;
        }
    }
}

/// All handlers of a home node.
pub(super) struct Handlers {
    data: PathBuf,
    runtime: Arc<Runtime>,
    /// The configuration at the start. Grants, limits and settings are in the section of each version.
    config: Arc<Config>,
    sections: Arc<SectionReader>,
    last_good: LastGood,
    placement: PlacementController,
    clock: Clock,
    event_log: Arc<EventLog>,
    table: RwLock<HandlerTable>,
    /// It is never locked together with the table.
    files: Mutex<HandlerFiles>,
    /// Held while a deployment replaces its files and versions. It is locked first.
    committing: tokio::sync::Mutex<()>,
    /// The running or the last canary of each handler. It is locked after the table.
    canaries: Mutex<BTreeMap<HandlerName, canaries::Release>>,
    changes: watch::Sender<u64>,
    /// Rules of edges, initially those of the configuration.
    edge_rules: RwLock<BTreeMap<EdgeName, EdgeRule>>,
    leased_edges: Mutex<Vec<delivery::LeasedEdge>>,
    /// Notified when a handler was loaded, removed, stopped or started, or the delivery of an edge changed.
    switched: Notify,
    /// True once all files that existed at startup are loaded and known to the placement.
    is_initial_scan_done: AtomicBool,
    compilations: CompileQueue,
    /// Permits to read files.
    reads: Semaphore,
    pub(crate) databases: Databases,
    grpc_services: Arc<GrpcServices>,
    public: PublicInterfaces,
}

impl Handlers {
    pub(super) fn new(
        (node, placement): (&LocalNode, &PlacementController),
        data: &Path,
        sections: SectionReader,
        clock: Clock,
        event_log: Arc<EventLog>,
        databases: Databases,
        public: PublicInterfaces,
    ) -> Self {
        let table = HandlerTable {
            incumbents: PROVIDERS.read(data).unwrap_or_default(),
            grpc_services: Some(Arc::clone(&node.grpc_services)),
            ..HandlerTable::default()
        };
        let config = Arc::clone(&sections.started);
        let changes = watch::Sender::new(0);
        let edge_rules = RwLock::new(config.edges.clone());
        Self {
            edge_rules,
            leased_edges: Mutex::default(),
            runtime: Arc::clone(&node.runtime),
            config,
            sections: Arc::new(sections),
            last_good: LastGood::open(data),
            placement: placement.clone(),
            clock,
            event_log,
            databases,
            grpc_services: Arc::clone(&node.grpc_services),
            public,
            data: data.to_owned(),
            table: RwLock::new(table),
            committing: tokio::sync::Mutex::default(),
            files: Mutex::new(HandlerFiles::read(data)),
            canaries: Mutex::default(),
            changes,
            switched: Notify::new(),
            is_initial_scan_done: AtomicBool::new(false),
            compilations: CompileQueue::default(),
            reads: Semaphore::new(READS_MAX),
        }
    }

    /// Returns a counter that increases with each change.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Marks the initial scan as done: all files are loaded and known to the placement.
    pub(super) fn set_initial_scan_done(&self) {
        self.is_initial_scan_done.store(true, Ordering::Release);
    }

    pub(super) fn is_initial_scan_done(&self) -> bool {
        self.is_initial_scan_done.load(Ordering::Acquire)
    }

    /// Notifies subscribers of a change that the API shows with the handlers.
    pub(super) fn notify_changed(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    fn resolve(&self) {
        self.resolve_table(&mut self.table.write());
        self.notify_changed();
    }

    fn resolve_table(&self, table: &mut HandlerTable) {
        table.resolve(&self.config, &self.event_log);
        self.record_incumbents(table);
        for (name, entry) in &mut table.entries {
            let Some(version) = &mut entry.version else {
                continue;
            };
            self.sections
                .apply(name, &version.section, entry.part_of.as_ref());
            if let Some(copy) = version.copy.take() {
                self.last_good.commit(name, &copy);
            }
        }

        self.end_outdated_canaries(table);
        self.public.update(table);
        let stopped = self.public.stopped_providers(table);
        table.resolution.edge_providers.extend(stopped);
    }

    /// Returns the functions that other programs may call.
    pub(super) fn public_api(&self) -> Arc<PublicApi> {
        self.public.api()
    }

    /// Returns the names of all handlers.
    pub(super) fn names(&self) -> Vec<HandlerName> {
        self.table.read().entries.keys().cloned().collect()
    }

    /// Returns true if this handler exists, in any state.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.table
            .read()
            .entries
            .keys()
            .any(|known| known.as_str() == name)
    }

    /// Returns the content hashes of all active and pending versions.
    pub(super) fn hashes(&self) -> HashSet<String> {
        let table = self.table.read();
        let versions = table
            .entries
            .values()
            .flat_map(|entry| entry.version.iter().chain(&entry.pending_version));
        versions.map(|version| version.artifact().hash.clone()).collect()
    }

    /// Returns the active version of a handler.
    pub(super) fn version(&self, name: &HandlerName) -> Option<Version> {
        self.table.read().entries.get(name)?.version.clone()
    }

    /// Returns the components of all active versions, also those of stopped handlers.
    pub(super) fn artifacts(&self) -> Artifacts {
        self.table.read().artifacts(|entry| entry.version.as_ref())
    }

    /// Returns the provider of each import.
    pub(super) fn resolution(&self) -> Resolution {
        self.table.read().resolution.clone()
    }

    pub(super) fn edge_providers(&self) -> Vec<EdgeProvider> {
        self.table.read().resolution.edge_providers.clone()
    }

    /// Returns the imports whose provider the operator has to choose.
    pub(super) fn wiring_concerns(&self) -> Vec<Concern> {
        let table = self.table.read();
        let unsettled = table.resolution.unsettled.iter();
        Vec::from_iter(
            unsettled.map(|(name, reason)| Concern::new("handler", name, self.config.locate_hint(reason))),
        )
    }

    /// Returns the current provider of an import.
    pub(super) fn provider(&self, importer: &HandlerName, import: &InterfaceName) -> Option<HandlerName> {
        let table = self.table.read();
        let key = (importer.clone(), import.clone());
        table.resolution.served_by.get(&key).cloned()
    }

    /// Returns the last known provider of an import.
    pub(super) fn last_provider(
        &self,
        importer: &HandlerName,
        import: &InterfaceName,
    ) -> Option<HandlerName> {
        let table = self.table.read();
        let key = (importer.clone(), import.clone());
        table.last_providers.get(&key).cloned()
    }

    /// Binds the active versions and the canaries to the gRPC services, and returns the routes of these.
    fn bind_services(&self, table: &HandlerTable) -> Vec<ServiceRoute> {
        let canaries = self.canaries.lock();
        let active = table
            .entries
            .iter()
            .map(|(name, entry)| (name, entry.version.as_ref()));
        let versions = active.chain(canaries.iter().map(|(name, release)| (name, release.version())));
        let components = versions.filter_map(|(name, version)| Some((name, &*version?.accepted)));
        self.grpc_services.bind(&Vec::from_iter(components))
    }

    /// Returns what the queued calls of a version and its canary need to keep their field numbers in a gRPC service.
    pub(super) fn numberings(
        &self,
        name: &HandlerName,
        version: &Version,
        import: &InterfaceName,
    ) -> Numberings {
        let canary = self
            .canaries
            .lock()
            .get(name)
            .and_then(canaries::Release::version)
            .cloned();
        let versions = canary.iter().chain([version]);
        versions
            .flat_map(|version| self.grpc_services.numberings(name, &version.accepted, import))
            .collect()
    }

    /// Returns the input of the placement. `queued_edges` adds the queued edges.
    pub(super) fn inventory(&self) -> Inventory {
        let listed = self.list_with_callers(|_, entry| entry.has_local_only_export());
        let bound = plan::members(&listed);
        let table = self.table.read();
        let mut inventory = Inventory {
            interfaces: table.resolution.interfaces.clone(),
            edge_providers: table.resolution.edge_providers.clone(),
            services: self.bind_services(&table),
            files: table.files.clone(),
            ..Inventory::default()
        };
        let stopped = table.entries.iter().filter(|(_, entry)| entry.is_stopped);
        inventory.stopped = stopped.map(|(name, _)| name.clone()).collect();
        for (name, entry) in &table.entries {
            let Some(version) = entry.serving() else { continue };
            let member = bound.iter().find(|member| member.name == *name);
            let HandlerPolicy { limits, grants } = version.terms();
            inventory.handlers.push(DeployedHandler {
                name: name.clone(),
                artifact: version.artifact().hash.clone(),
                http: version.artifact().http,
                limits,
                calls: grants::allowed_functions(version.artifact(), &grants),
                grants,
                local_edges: member.map(|member| member.bound_to.clone()).unwrap_or_default(),
            });
        }
        inventory
    }
}
