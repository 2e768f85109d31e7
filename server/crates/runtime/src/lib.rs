//! The WASM runtime: a `Dispatch` implementation that runs calls in instances of this node's handlers.
//!
//! Invariants:
//! - Each call gets exactly one reply by its deadline.
//! - A trap, an endless loop or an exceeded limit ends only that call and affects no other store.
//! - A store serves one handler. It serves one call at a time, unless it is shared. It is dropped after a trap.
//! - A component for a platform that gives each request a new instance gets one here too, unless it allows reuse.
//! - A deployment replaces a version atomically. Active calls finish on the old version.
//! - Guests reach queues, state, objects and settings only through calls, so they work the same on every node.
//! - A compilation runs in a process of its own, with limits of memory and time, and ends when nobody waits for it.
//! - No other crate uses wasmtime.
//!
//! To see how:
//! - a call gets an instance: `pool.rs`; `start_gate.rs` if the start is slow, as in Python.
//! - an instance is replaced: `check_leaks` in `instance.rs`, then `memory_limiter.rs`.
//! - a component gets a new instance for each call: `inspect/src/platforms.rs` and `inspect/src/marks.rs`, then `policy`
//!   in `artifact.rs`.
//! - a handler calls another one: `imports.rs`; by HTTP, `host/outgoing_http/to_handler.rs`.
//! - a handler gets its files: `files.rs` for the folders in a component, `host/filesystem.rs` for their use.
//! - the instances of the parts of a file stay together: `parts.rs`; between processes, `node/src/nodes/file_owners.rs`.
//! - a span gets a stack, a profile and the spans of the guest: `failure.rs`, `span_details.rs` and `host/otel.rs`.
//! - memory returns to the system after a peak: `memory_release.rs`.
//! - an interpreter is compiled only once: `function_cache.rs`.
//! - the compiler and the parsers are limited: `job.rs`; the budgets are in `engine.rs` and `node/src/screening.rs`.
//!
//! Not here: reading the WIT of a file (`cleave-inspect`), the providers of imports (`cleave-wiring`), routing between
//! nodes (`cleave-router`), and the choice of files to deploy (`cleave-node`).

mod arguments;
pub mod artifact;
pub mod cache;
mod canary;
pub mod code_cleanup;
mod codec;
mod compilation;
pub mod compile_queue;
mod component_store;
mod deadlines;
mod deployed;
pub mod engine;
mod failure;
mod fault_injection;
pub mod files;
mod function_cache;
pub mod grants;
mod guest_body;
mod guest_response;
mod guest_stack;
pub mod host;
mod idle_instances;
mod imports;
mod incoming_http;
mod instance;
mod instance_stats;
mod invocation;
pub mod job;
mod kill_switch;
mod line_recorder;
pub mod load_component;
pub mod local_dispatch;
mod long_wait;
mod maintenance;
mod markers;
mod memory_limiter;
mod memory_release;
pub mod message_consumer;
mod parts;
mod pool;
mod prewarm;
mod program;
mod reflect;
mod request_body;
mod returned_error;
mod run_clock;
mod scheduling;
mod servable;
mod serve;
mod settings;
mod shared;
mod source_places;
mod span_details;
mod spin_headers;
mod start_gate;
mod store_state;
mod ticker;
mod trial_start;
mod wait_queue;

use std::collections::HashSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use cleave_call::dispatch::Dispatcher;
use cleave_call::faults::Faults;
use cleave_call::policy::Shedding;
use cleave_call::telemetry::Recorder;
use cleave_call::wit_type::FunctionType;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::control::{InstanceMetrics, InstancePolicy};
use cleave_protocol::parts::FileRoute;
use cleave_protocol::{FunctionPath, HandlerName, TypeHash};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use wasmtime::component::Linker;

use artifact::Artifact;
use cache::CodeCache;
#[cfg(feature = "fuzzing")]
pub use codec::check_input;
use component_store::ComponentStore;
use deployed::{Deployed, LinkContext};
use engine::{EngineKind, Executor};
pub use grants::HandlerPolicy;
use instance_stats::InstanceStats;
pub use instance_stats::next_cold_start;
use markers::Markers;
pub use parts::FORMER_FOR_MAX;
use parts::{Part, Parts};
use store_state::StoreState;

/// An error that prevents this node from serving a handler.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The engine cannot be created on this machine.
    #[error("cannot start the WASM engine: {0}")]
    Engine(#[source] wasmtime::Error),
    /// The cache of compiled code cannot be used.
    #[error(transparent)]
    Cache(#[from] cache::CacheError),
    /// The component does not compile.
    #[error("cannot compile the component: {0}")]
    Compile(job::Error),
    /// The component compiles, but its instances are beyond a limit of the engine.
    #[error("no instance of the component can be created: {0:#}")]
    TooLarge(wasmtime::Error),
    /// The read-only folders of the component are invalid, or cannot be written.
    #[error("cannot unpack the folders in the component: {0}")]
    Folders(Box<dyn std::error::Error + Send + Sync>),
    /// The handler's instance policy does not match its component.
    #[error("`policy = \"shared\"` is set in {section}, but the component has no async functions")]
    Policy { section: grants::ConfigSection },
    /// The component does not link: an import is unknown or has another type.
    #[error("cannot link `{handler}`: {source:#}")]
    Link {
        handler: HandlerName,
        source: wasmtime::Error,
    },
}

/// The deployed handlers of this node, by name.
type DeployedHandlers = FxHashMap<HandlerName, Arc<Deployed>>;

/// The runtime of one node.
pub struct Runtime {
    executor: Arc<Executor>,
    cache: CodeCache,
    /// Set on the home node of a cluster.
    component_store: Option<ComponentStore>,
    /// The compiled components in use, by content hash.
    artifacts: Mutex<FxHashMap<String, Weak<Artifact>>>,
    base: Linker<StoreState>,
    /// Created with the first handler that has async functions.
    concurrent: OnceLock<ConcurrentEngine>,
    concurrent_init_lock: Mutex<()>,
    /// The registry for background tasks, set by `start_maintenance` or created on first use.
    tasks: OnceLock<Tasks>,
    /// Notified when a pool may need prewarmed instances.
    prewarm_needed: Arc<Notify>,
    router: Dispatcher,
    recorder: Arc<Recorder>,
    clock: Clock,
    deployed: Arc<ArcSwap<DeployedHandlers>>,
    parts: Arc<Parts>,
    link_rarely_used: host::Link,
    markers: Markers,
    faults: Arc<Faults>,
    shedding: Arc<Shedding>,
    /// The connections to the databases of handlers.
    pools: Arc<cleave_handler_sql::Pools>,
}

impl Runtime {
    /// Creates a runtime without handlers. Guests send their calls through `router`. Other crates call
    /// `cleave_host_bindings::runtime`.
    pub fn new(
        cache: &std::path::Path,
        router: Dispatcher,
        recorder: Arc<Recorder>,
        link_rarely_used: host::Link,
    ) -> Result<Self, Error> {
        let executor = Arc::new(Executor::new(EngineKind::Sync).map_err(Error::Engine)?);
        let cache = CodeCache::open(cache, executor.engine())?;
        let base =
            host::linker(executor.engine(), EngineKind::Sync, link_rarely_used).map_err(Error::Engine)?;
        // Fails if no instance has ever had a folder.
        let _ = host::filesystem::remove_abandoned(cache.directory());
        Ok(Self::with_engine(
            executor,
            cache,
            base,
            link_rarely_used,
            router,
            recorder,
        ))
    }

    /// Creates another runtime without handlers. It shares the engine, which reserves terabytes of address space.
    pub fn sibling(&self, router: Dispatcher, recorder: Arc<Recorder>) -> Self {
        let (executor, cache, base) = (Arc::clone(&self.executor), self.cache.clone(), self.base.clone());
        Self::with_engine(executor, cache, base, self.link_rarely_used, router, recorder)
    }

    fn with_engine(
        executor: Arc<Executor>,
        cache: CodeCache,
        base: Linker<StoreState>,
        link_rarely_used: host::Link,
        router: Dispatcher,
        recorder: Arc<Recorder>,
    ) -> Self {
        let clock = recorder.clock().clone();
        let markers = Markers::new(cache.directory());
        Self {
            executor,
            cache,
            component_store: None,
            artifacts: Mutex::default(),
            base,
            link_rarely_used,
            concurrent: OnceLock::new(),
            concurrent_init_lock: Mutex::default(),
            tasks: OnceLock::new(),
            prewarm_needed: Arc::default(),
            router,
            recorder,
            clock,
            deployed: Arc::default(),
            parts: Arc::default(),
            markers,
            faults: Arc::default(),
            shedding: Arc::default(),
            pools: Arc::default(),
        }
    }

    /// Shares the injected faults with the router of this node. Call it before the first deployment.
    pub fn with_faults(mut self, faults: Arc<Faults>) -> Self {
        self.faults = faults;
        self
    }

    /// Shares the setting for shedding with the router of this node. Call it before the first deployment.
    pub fn with_shedding(mut self, shedding: Arc<Shedding>) -> Self {
        self.shedding = shedding;
        self
    }

    /// Configures the runtime of a child node to also load code that exists only in the memory of the home process.
    pub fn with_home_process(mut self, process: u32) -> Self {
        self.cache = self.cache.with_home(process);
        self
    }

    /// Returns true if a component is compiled, so that child processes can load it.
    pub fn has_compiled(&self, hash: &str) -> bool {
        let is_in_use = |artifact: &Weak<Artifact>| artifact.strong_count() > 0;
        self.cache.has(hash)
            || self.cache.concurrent().has(hash)
            || self.artifacts.lock().get(hash).is_some_and(is_in_use)
    }

    /// Returns the reason if compiled code could not be written to disk, so that it is only in memory.
    pub fn code_write_error(&self) -> Option<String> {
        self.cache.write_error()
    }

    /// Returns the directory of compiled code if its files cannot be mapped. Each process then has its own copy in
    /// memory.
    pub fn unmapped_code_directory(&self) -> Option<&std::path::Path> {
        self.cache.is_unmapped().then(|| self.cache.directory())
    }

    /// Returns the type of a function for a callee that has no component. It is that of the caller if that is deployed
    /// here. Otherwise any component in use has it: the sender of a queued call, or an older version of the caller.
    pub fn function_type(
        &self,
        caller: &HandlerName,
        path: &FunctionPath,
        hash: Option<TypeHash>,
    ) -> Option<FunctionType> {
        let own = self.deployed().into_iter().find(|(name, ..)| name == caller);
        let mut others = Vec::from_iter(self.artifacts.lock().values().filter_map(Weak::upgrade));
        // Without a hash, each search must still find the same type.
        others.sort_by(|a, b| a.hash.cmp(&b.hash));
        let mut artifacts = own.map(|(_, artifact, _)| artifact).into_iter().chain(others);
        artifacts.find_map(|artifact| artifact.function_type(path, hash))
    }

    /// Returns the engine of handlers with async functions, and creates it on first use.
    fn concurrent_engine(&self) -> Result<&ConcurrentEngine, Error> {
        if let Some(concurrent) = self.concurrent.get() {
            return Ok(concurrent);
        }
        let _making = self.concurrent_init_lock.lock();
        if let Some(concurrent) = self.concurrent.get() {
            return Ok(concurrent);
        }
        let executor = Arc::new(Executor::new(EngineKind::Concurrent).map_err(Error::Engine)?);
        let base = host::linker(executor.engine(), EngineKind::Concurrent, self.link_rarely_used)
            .map_err(Error::Engine)?;
        Ok(self
            .concurrent
            .get_or_init(|| ConcurrentEngine { executor, base }))
    }

    fn tasks(&self) -> &Tasks {
        self.tasks.get_or_init(Tasks::default)
    }

    /// Links a version under a policy and replaces the deployed one. Active calls finish on the old version.
    pub fn deploy(
        &self,
        name: &HandlerName,
        artifact: &Arc<Artifact>,
        policy: impl Into<HandlerPolicy>,
    ) -> Result<(), Error> {
        self.deploy_part(name, artifact, policy.into(), None)
    }

    /// Like [`Self::deploy`], for a handler that may be a part of a composed `file`.
    pub fn deploy_part(
        &self,
        name: &HandlerName,
        artifact: &Arc<Artifact>,
        policy: HandlerPolicy,
        file: Option<&FileRoute>,
    ) -> Result<(), Error> {
        let before = self.deployed.load().get(name).cloned();
        let part = file.and_then(|file| self.parts.part(name, file, before.as_deref()));
        let stats = before
            .as_ref()
            .map(|before| Arc::clone(before.stats()))
            .unwrap_or_default();
        let mut deployed = self.link_part(name, artifact, policy, stats, &self.router, part)?;
        if let Some(before) = before {
            deployed.role = before.role.clone();
            self.renew_canary(&deployed)?;
        }
        let deployed = Arc::new(deployed);
        let replaced = self.deployed.rcu(|table| {
            let mut table = DeployedHandlers::clone(table);
            table.insert(name.clone(), Arc::clone(&deployed));
            table
        });
        self.prewarm_needed.notify_one();
        maintenance::hand_over_data_folder(&deployed);
        if let Some(replaced) = replaced.get(name) {
            replaced.set_replaced();
            self.parts.retire(replaced);
        }
        Ok(())
    }

    /// Checks that a version can be linked, without deploying it.
    pub fn check_linkable(
        &self,
        name: &HandlerName,
        artifact: &Arc<Artifact>,
        policy: HandlerPolicy,
    ) -> Result<(), Error> {
        self.link(name, artifact, policy, Arc::default(), &self.router)
            .map(|_| ())
    }

    /// Links a version whose guests send their calls through `router`.
    fn link(
        &self,
        name: &HandlerName,
        artifact: &Arc<Artifact>,
        policy: HandlerPolicy,
        stats: Arc<InstanceStats>,
        router: &Dispatcher,
    ) -> Result<Deployed, Error> {
        self.link_part(name, artifact, policy, stats, router, None)
    }

    fn link_part(
        &self,
        name: &HandlerName,
        artifact: &Arc<Artifact>,
        policy: HandlerPolicy,
        stats: Arc<InstanceStats>,
        router: &Dispatcher,
        part: Option<Arc<Part>>,
    ) -> Result<Deployed, Error> {
        let (base, executor) = match artifact.engine {
            EngineKind::Sync if policy.limits.policy == Some(InstancePolicy::Shared) => {
                return Err(Error::Policy {
                    section: policy.section(name),
                });
            }
            EngineKind::Sync => (&self.base, &self.executor),
            EngineKind::Concurrent => {
                let concurrent = self.concurrent_engine()?;
                (&concurrent.base, &concurrent.executor)
            }
        };
        let context = LinkContext {
            base,
            executor,
            router,
            recorder: &self.recorder,
            tasks: self.tasks(),
            prewarm_needed: &self.prewarm_needed,
            markers: &self.markers,
            faults: &self.faults,
            shedding: &self.shedding,
            pools: &self.pools,
            part,
            idle_instances: idle_instances::IdleInstances(Arc::downgrade(&self.deployed)),
            code: self.cache.directory(),
        };
        Deployed::link(&context, name.clone(), Arc::clone(artifact), policy, stats).map_err(|source| {
            Error::Link {
                handler: name.clone(),
                source,
            }
        })
    }

    /// Stops serving a handler. Active calls finish.
    pub fn undeploy(&self, name: &HandlerName) {
        let replaced = self.deployed.rcu(|table| {
            let mut table = DeployedHandlers::clone(table);
            table.remove(name);
            table
        });
        if let Some(replaced) = replaced.get(name) {
            replaced.set_replaced();
            self.parts.retire(replaced);
        }
    }

    /// Replaces the instances of a handler. Active calls finish in the old ones. Returns false if it is not deployed.
    pub fn redeploy(&self, name: &HandlerName) -> Result<bool, Error> {
        let Some(deployed) = self.deployed.load().get(name).cloned() else {
            return Ok(false);
        };
        let policy = HandlerPolicy::clone(&deployed.policy);
        let file = deployed.part.as_ref().map(|part| part.file());
        self.deploy_part(name, &deployed.artifact, policy, file)?;
        self.end_files_with(name);
        Ok(true)
    }

    /// Ends all instances of a handler and fails their calls, as a crash of the process would. New calls get new
    /// instances. The other parts of a composed file end too, also if this node lacks the handler.
    pub fn kill(&self, name: &HandlerName) -> Result<(), Error> {
        let Some(killed) = self.deployed.load().get(name).cloned() else {
            self.end_files_with(name);
            return Ok(());
        };
        let canary = killed.role.canary();
        // First, so that a retry does not reach the killed instances.
        self.redeploy(name)?;
        killed.kill();
        if let Some(canary) = canary {
            canary.deployed.kill();
        }
        Ok(())
    }

    /// Returns the deployed handlers with their artifact and policy.
    pub fn deployed(&self) -> Vec<(HandlerName, Arc<Artifact>, HandlerPolicy)> {
        let table = self.deployed.load();
        table
            .values()
            .map(|d| {
                (
                    d.name.clone(),
                    Arc::clone(&d.artifact),
                    HandlerPolicy::clone(&d.policy),
                )
            })
            .collect()
    }

    /// Removes unused compiled code, except that of the `keep` most recently used versions. Blocks.
    pub fn remove_unused_code(&self, in_use: &HashSet<String>, keep: usize) {
        let mut in_use = in_use.clone();
        // Also keep code that was just compiled and is not deployed yet: children load it from the cache.
        let artifacts = self.artifacts.lock();
        let alive = artifacts
            .iter()
            .filter(|(_, artifact)| artifact.strong_count() > 0);
        in_use.extend(alive.map(|(hash, _)| hash.clone()));
        drop(artifacts);
        if let Some(store) = &self.component_store {
            store.retain(&in_use);
        }
        let now = SystemTime::UNIX_EPOCH + Duration::from_nanos(self.clock.unix_ns());
        match code_cleanup::remove_unused(&self.cache, &in_use, keep, now) {
            Ok(0) => {}
            Ok(files) => tracing::debug!(files, "removed compiled code of old versions"),
            Err(error) => tracing::warn!(%error, "cannot remove compiled code of old versions"),
        }
    }

    /// Returns the instance metrics of each handler, including the instances of its canary.
    pub fn instance_stats(&self) -> Vec<(HandlerName, InstanceMetrics)> {
        let table = self.deployed.load();
        let members = self.count_members();
        let metrics = table.values().map(|deployed| {
            let mut metrics = deployed.instance_stats();
            if let Some((idle, busy)) = members.get(&deployed.name) {
                metrics.idle += idle;
                metrics.busy += busy;
            }
            // The versions share all other counters.
            if let Some(canary) = deployed.role.canary() {
                let of_canary = canary.deployed.instance_stats();
                metrics.idle += of_canary.idle;
                metrics.busy += of_canary.busy;
            }
            (deployed.name.clone(), metrics)
        });
        metrics.collect()
    }
}

/// The engine of handlers with async functions, and its linker.
struct ConcurrentEngine {
    executor: Arc<Executor>,
    base: Linker<StoreState>,
}

#[cfg(test)]
mod tests;
