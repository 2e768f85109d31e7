//! `Deployed`: one version of a handler, linked and callable, with its pool of instances.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use cleave_call::dispatch::Dispatcher;
use cleave_call::faults::Faults;
use cleave_call::policy::Shedding;
use cleave_call::telemetry::Recorder;
use cleave_common::shutdown::Tasks;
use cleave_handler_sql::Pools;
use cleave_protocol::control::InstanceMetrics;
use cleave_protocol::{FunctionPath, HandlerName};
use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use wasmtime::component::{InstancePre, Linker};
use wasmtime_wasi_http::p2::bindings::ProxyIndices;

use super::artifact::{Artifact, ExportedFunction};
use super::canary::Role;
use super::engine::{EngineKind, Executor};
use super::grants::HandlerPolicy;
use super::host::Denials;
use super::host::filesystem::FolderSource;
use super::idle_instances::IdleInstances;
use super::imports;
use super::instance_stats::InstanceStats;
use super::kill_switch::KillSwitch;
use super::markers::{Marker, Markers};
use super::parts::Part;
use super::pool::InstancePool;
use super::scheduling::{LoadScore, Turns};
use super::settings::SettingsSource;
use super::shared::{self, HttpExport, InstanceSpec, SharedPool};
use super::source_places::SourcePlaces;
use super::store_state::StoreState;

/// A linked version of a handler.
pub(super) struct Deployed {
    pub(super) name: HandlerName,
    pub(super) artifact: Arc<Artifact>,
    pub(super) role: Role,
    /// Set if it is a part of a composed file.
    pub(super) part: Option<Arc<Part>>,
    pub(super) idle_instances: IdleInstances,
    pub(super) policy: Arc<HandlerPolicy>,
    /// What the handler was denied.
    pub(super) denials: Arc<Denials>,
    pub(super) settings: Arc<SettingsSource>,
    pub(super) folders: Arc<FolderSource>,
    pub(super) pre: InstancePre<StoreState>,
    pub(super) proxy: Option<ProxyIndices>,
    pub(super) pool: InstancePool,
    /// The score of recent long or failed calls.
    pub(super) load_score: Arc<LoadScore>,
    pub(super) turns: Turns,
    /// Grows when the first call of an instance begins, and again when it ends.
    pub(super) first_calls: AtomicU64,
    /// The pool of shared instances, used instead of `pool` if the component has async functions.
    pub(super) shared: Option<SharedPool>,
    pub(super) executor: Arc<Executor>,
    pub(super) router: Dispatcher,
    pub(super) recorder: Arc<Recorder>,
    /// The injected faults of this node.
    pub(super) faults: Arc<Faults>,
    pub(super) kill_switch: Arc<KillSwitch>,
    pub(super) tasks: Tasks,
    /// True if the application starts with the first call of an instance, which is then a cold start.
    pub(super) starts_late: bool,
    /// True if requests get the headers of Spin.
    pub(super) is_for_spin: bool,
    functions: FxHashMap<Arc<FunctionPath>, ExportedEntry>,
    /// True if another version has replaced this one or the handler was undeployed.
    is_replaced: AtomicBool,
}

/// The name, policy and counters of a handler, for its guests and their errors.
#[derive(Clone, Copy)]
pub(super) struct HandlerContext<'d> {
    pub(super) handler: &'d HandlerName,
    pub(super) policy: &'d Arc<HandlerPolicy>,
    /// What the handler was denied. Each is logged once.
    pub(super) denials: &'d Arc<Denials>,
    pub(super) places: &'d Arc<SourcePlaces>,
    /// The counters of the handler's instances.
    pub(super) stats: &'d Arc<InstanceStats>,
    pub(super) kill_switch: &'d Arc<KillSwitch>,
    pub(super) tasks: &'d Tasks,
    pub(super) part: Option<&'d Arc<Part>>,
}

/// The position of an exported function in its artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FunctionIndex {
    interface: usize,
    function: usize,
}

/// The shared dependencies for linking a version.
pub(super) struct LinkContext<'r> {
    pub(super) base: &'r Linker<StoreState>,
    pub(super) executor: &'r Arc<Executor>,
    pub(super) router: &'r Dispatcher,
    pub(super) recorder: &'r Arc<Recorder>,
    pub(super) tasks: &'r Tasks,
    pub(super) prewarm_needed: &'r Arc<Notify>,
    pub(super) markers: &'r Markers,
    pub(super) faults: &'r Arc<Faults>,
    pub(super) shedding: &'r Arc<Shedding>,
    pub(super) pools: &'r Arc<Pools>,
    pub(super) part: Option<Arc<Part>>,
    pub(super) idle_instances: IdleInstances,
    /// The directory of compiled code.
    pub(super) code: &'r Path,
}

impl LinkContext<'_> {
    fn instance_spec(
        &self,
        handler_context: HandlerContext<'_>,
        settings: &Arc<SettingsSource>,
        folders: &Arc<FolderSource>,
        pre: &InstancePre<StoreState>,
        artifact: &Artifact,
    ) -> wasmtime::Result<InstanceSpec> {
        Ok(InstanceSpec {
            handler: handler_context.handler.clone(),
            policy: Arc::clone(handler_context.policy),
            denials: Arc::clone(handler_context.denials),
            places: Arc::clone(handler_context.places),
            stats: Arc::clone(handler_context.stats),
            kill_switch: Arc::clone(handler_context.kill_switch),
            settings: Arc::clone(settings),
            folders: Arc::clone(folders),
            pre: pre.clone(),
            part: self.part.clone(),
            idle_instances: self.idle_instances.clone(),
            http: HttpExport::find(artifact, pre)?,
            instance_policy: artifact.policy(handler_context.policy.limits),
            has_blocking_calls: artifact.has_blocking_calls(),
            executor: Arc::clone(self.executor),
            router: Arc::clone(self.router),
            recorder: Arc::clone(self.recorder),
            tasks: self.tasks.clone(),
            prewarm_needed: Arc::clone(self.prewarm_needed),
        })
    }
}

/// The index and the span name of an exported function.
struct ExportedEntry {
    index: FunctionIndex,
    /// The name of its spans, formatted once for all calls.
    name: Arc<str>,
}

impl Deployed {
    pub(super) fn context(&self) -> HandlerContext<'_> {
        HandlerContext {
            handler: &self.name,
            policy: &self.policy,
            denials: &self.denials,
            places: &self.artifact.places,
            stats: self.stats(),
            kill_switch: &self.kill_switch,
            tasks: &self.tasks,
            part: self.part.as_ref(),
        }
    }

    /// Links an artifact. The engine provides the capabilities; the router serves all other imports.
    pub(super) fn link(
        link_context: &LinkContext<'_>,
        name: HandlerName,
        artifact: Arc<Artifact>,
        policy: HandlerPolicy,
        stats: Arc<InstanceStats>,
    ) -> wasmtime::Result<Self> {
        let router = link_context.router;
        let tasks = link_context.tasks;
        let shedding = link_context.shedding;
        let mut linker = crate::host::linker_for(link_context.base, &artifact)?;
        let importer = imports::Importer {
            name: &name,
            part: link_context.part.as_deref(),
            router,
        };
        match artifact.engine {
            EngineKind::Sync => imports::define(&mut linker, &artifact, importer)?,
            EngineKind::Concurrent => shared::define(&mut linker, &artifact, importer, tasks)?,
        }
        let pre = linker.instantiate_pre(&artifact.component)?;
        let is_shared = artifact.engine == EngineKind::Concurrent;
        let has_proxy = artifact.http && !is_shared;
        let proxy = has_proxy.then(|| ProxyIndices::new(&pre)).transpose()?;
        let starts_late = link_context.markers.has(&artifact.hash, Marker::LateStart);
        let pool = InstancePool::new(
            name.clone(),
            &policy,
            artifact.policy(policy.limits),
            starts_late,
            Arc::clone(&stats),
            Arc::clone(link_context.prewarm_needed),
            shedding,
        );
        let settings = SettingsSource::new(
            &name,
            &policy.grants,
            link_context.router,
            link_context.recorder.secrets(),
            link_context.pools,
        );
        let policy = Arc::new(policy);
        let denials = Arc::default();
        let folders = FolderSource::new(&name, &artifact, &policy, link_context.code);
        let kill_switch = Arc::new(KillSwitch::new(link_context.tasks));
        let handler_context = HandlerContext {
            handler: &name,
            policy: &policy,
            denials: &denials,
            places: &artifact.places,
            stats: &stats,
            kill_switch: &kill_switch,
            tasks: link_context.tasks,
            part: link_context.part.as_ref(),
        };
        let shared = if is_shared {
            let spec = link_context.instance_spec(handler_context, &settings, &folders, &pre, &artifact)?;
            Some(SharedPool::new(spec, shedding))
        } else {
            None
        };
        Ok(Self {
            turns: Turns::new(&name, &policy, shedding),
            name,
            functions: index_functions(&artifact),
            is_for_spin: link_context.markers.has(&artifact.hash, Marker::SpinHeaders),
            artifact,
            role: Role::stable(),
            part: link_context.part.clone(),
            idle_instances: link_context.idle_instances.clone(),
            policy,
            denials,
            settings,
            folders,
            pre,
            proxy,
            pool,
            load_score: Arc::default(),
            first_calls: AtomicU64::new(0),
            shared,
            executor: Arc::clone(link_context.executor),
            router: Arc::clone(link_context.router),
            recorder: Arc::clone(link_context.recorder),
            faults: Arc::clone(link_context.faults),
            kill_switch,
            tasks: link_context.tasks.clone(),
            starts_late,
            is_replaced: AtomicBool::new(false),
        })
    }

    /// Returns the counters of the handler's instances, which the next version continues.
    pub(super) fn stats(&self) -> &Arc<InstanceStats> {
        self.pool.stats()
    }

    pub(super) fn instance_stats(&self) -> InstanceMetrics {
        self.shared
            .as_ref()
            .map_or_else(|| self.pool.instance_stats(), SharedPool::instance_stats)
    }

    /// Returns the number of idle instances. Unlike all statistics, it is cheap enough for each new instance.
    pub(super) fn idle_count(&self) -> u64 {
        let count = self
            .shared
            .as_ref()
            .map_or_else(|| self.pool.idle_count(), SharedPool::idle_count);
        count as u64
    }

    /// Drops idle instances and updates the number of instances to prewarm.
    pub(super) fn maintain(&self, now: Instant) {
        if let Some(shared) = &self.shared {
            shared.update_demand();
            shared.drop_idle(now);
        } else {
            self.pool.update_demand();
            self.pool.drop_idle(now);
        }
    }

    /// Ends the idle instances at once, and those that serve many calls after their present ones.
    pub(super) fn retire_instances(&self) {
        match &self.shared {
            Some(shared) => shared.retire_all(),
            None => self.pool.drop_all_idle(),
        }
    }

    /// Returns the index of a function, by its exact path or else by its semver range.
    pub(super) fn function_index(&self, path: &FunctionPath) -> Option<FunctionIndex> {
        if let Some(entry) = self.functions.get(path) {
            return Some(entry.index);
        }
        let (interface, function) = self.artifact.function_position(path)?;
        Some(FunctionIndex { interface, function })
    }

    /// Returns the function with an index of this version.
    pub(super) fn function(&self, index: FunctionIndex) -> Option<&ExportedFunction> {
        let interface = self.artifact.exports.get(index.interface)?;
        interface.functions.get(index.function)
    }

    /// Marks this version as replaced. Active calls finish.
    pub(super) fn set_replaced(&self) {
        self.is_replaced.store(true, Ordering::Release);
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Acquire)
    }

    /// Ends all instances and fails their calls, as a crash of the process would.
    pub(super) fn kill(&self) {
        self.kill_switch.kill();
        self.executor.wake_waiting_guests();
    }

    /// Returns the span name of a function.
    pub(super) fn span_name_for(&self, path: &FunctionPath) -> Arc<str> {
        match self.functions.get(path) {
            Some(entry) => Arc::clone(&entry.name),
            None => path.to_string().into(),
        }
    }
}

/// Returns the exported functions of an artifact by their paths.
fn index_functions(artifact: &Artifact) -> FxHashMap<Arc<FunctionPath>, ExportedEntry> {
    let mut functions = FxHashMap::default();
    for (interface, exported) in artifact.exports.iter().enumerate() {
        for (function, export) in exported.functions.iter().enumerate() {
            let entry = ExportedEntry {
                index: FunctionIndex { interface, function },
                name: export.path.to_string().into(),
            };
            functions.insert(Arc::clone(&export.path), entry);
        }
    }
    functions
}
