//! The wasmtime engines with their settings, and the threads that end guests at their deadlines.
//!
//! The *sync* engine runs components without async functions. Their host functions can still wait, on a fiber. The
//! *concurrent* engine runs components with async functions (WASI 0.3). It is created for the first such component,
//! because concurrency support is expensive: in a measurement an empty call took 1,109 ns instead of 295 ns.

use std::ffi::OsStr;
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use cleave_common::clock::Clock;
use cleave_inspect::required_engine;
pub use cleave_protocol::api::handlers::Engine as EngineKind;
use tokio_util::sync::CancellationToken;
use wasmtime::component::Component;
use wasmtime::{
    Config, Engine, InstanceAllocationStrategy, PoolingAllocationConfig, Store, WasmBacktraceDetails,
};

use super::Error;
use super::compile_queue::code_bytes;
use super::deadlines::{DeadlineTimer, Deadlines};
use super::function_cache::{CACHED_CODE_BYTES_MIN, FunctionCache};
use super::job::{Budget, Job};
use super::scheduling::{CpuPermit, CpuPermits, wait_for_first};
pub use super::ticker::TICK;
use super::ticker::{RunningGuest, Ticker};

/// The maximum number of component instances in the pooling allocator. Further calls fail with `Overloaded`.
pub const INSTANCES_MAX: u32 = 1_000;
/// The same limit for the concurrent engine, whose instances each serve many calls at a time.
pub const CONCURRENT_INSTANCES_MAX: u32 = 250;
/// The number of fibers of the concurrent engine. Each call that waits in a sync-lowered import uses one.
const CONCURRENT_STACKS_MAX: u32 = 4 * CONCURRENT_INSTANCES_MAX;
/// The maximum number of core instances in one component. Python has 14. The pool reserves nothing for them.
const CORE_INSTANCES_MAX: u32 = 200;
/// The maximum memory limit of a handler, in bytes.
pub const MEMORY_BYTES_MAX: u64 = 512 << 20;
/// The maximum number of elements in one table. It is also the maximum limit for all tables of an instance.
pub const TABLE_ELEMENTS_MAX: u32 = 400_000;
/// The stack size of a guest in bytes. The engine has one size for all guests.
pub const STACK_BYTES: usize = 512 << 10;
/// The most frames of a captured stack, from the innermost one. A panic in Rust needs about ten for itself.
pub(super) const FRAMES_MAX: usize = 256;
/// The most written memory in bytes that a slot of the pool restores in place for its next instance. The rest costs a page
/// fault for each page. A request to Flask writes about 5 MiB, and twice as much with a body of 1 MiB.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// The same if the kernel cannot list the written pages. A slot then restores so much, whether it was written or not.
const KEPT_BYTES_WITHOUT_SCAN: usize = 1 << 20;
/// The address space in bytes that the trial reservation requests. Small containers refuse it.
const RESERVATION_PROBE_BYTES: usize = 1 << 42;

/// Compiles a component for the engine that it needs. The input is the directory of the `FunctionCache`, a zero byte, and
/// the component.
pub static COMPILE: Job = Job {
    name: "compile",
    work: compile_input,
};

/// An engine with its ticker.
#[derive(Debug)]
pub struct Executor {
    kind: EngineKind,
    engine: Engine,
    /// The number of instances that have begun to start.
    starts: AtomicU64,
    pub(super) cpu_permits: Arc<CpuPermits>,
    ticker: Ticker,
    deadlines: Arc<Deadlines>,
    deadline_thread: Option<JoinHandle<()>>,
}

impl Executor {
    /// Creates an engine, with the pooling allocator if there is enough address space.
    pub fn new(kind: EngineKind) -> wasmtime::Result<Self> {
        let engine = if has_enough_address_space() {
            Engine::new(&engine_config(kind, true)).or_else(|_| Engine::new(&engine_config(kind, false)))?
        } else {
            Engine::new(&engine_config(kind, false))?
        };
        let ticker = Ticker::start(&engine).map_err(wasmtime::Error::new)?;
        let deadlines = Arc::<Deadlines>::default();
        let interrupted = engine.clone();
        // A guest that runs at its deadline need not wait for the next tick.
        let thread = deadlines.start_thread(move || interrupted.increment_epoch());
        Ok(Self {
            kind,
            engine,
            starts: AtomicU64::new(0),
            cpu_permits: Arc::default(),
            ticker,
            deadline_thread: Some(thread.map_err(wasmtime::Error::new)?),
            deadlines,
        })
    }

    /// Returns the kind of the engine.
    pub fn kind(&self) -> EngineKind {
        self.kind
    }

    /// Returns the wasmtime engine.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Creates the store of an instance that is about to start.
    pub(super) fn new_store<T: 'static>(&self, guest: T) -> Store<T> {
        self.starts.fetch_add(1, Ordering::Relaxed);
        Store::new(&self.engine, guest)
    }

    /// Returns the number of instances that have begun to start.
    pub(super) fn starts(&self) -> u64 {
        self.starts.load(Ordering::Relaxed)
    }

    /// Compiles a component that needs this engine. `functions` is the directory of the [`FunctionCache`]. Blocks.
    #[expect(unsafe_code, reason = "compiled code is loaded and will be run")]
    pub(super) fn compile(
        &self,
        wasm: &[u8],
        functions: &Path,
        cancelled: &CancellationToken,
    ) -> Result<Component, Error> {
        let input = [functions.as_os_str().as_bytes(), &[0], wasm].concat();
        let code = COMPILE
            .run(&input, compile_budget(wasm), cancelled)
            .map_err(Error::Compile)?;
        // SAFETY: wasmtime has just created these bytes, in a process of this program.
        unsafe { Component::deserialize(&self.engine, code) }.map_err(Error::TooLarge)
    }

    /// Registers a running guest until the returned guard is dropped, which must happen when it waits or ends.
    pub fn enter_guest(&self) -> RunningGuest<'_> {
        self.ticker.enter_guest()
    }

    /// Creates a timer for a guest that waits.
    pub(super) fn deadline_timer(&self, moment: Instant) -> DeadlineTimer<'_> {
        self.deadlines.timer_at(moment)
    }

    /// Wakes all guests that wait, so that they notice a killed handler.
    pub(super) fn wake_waiting_guests(&self) {
        self.deadlines.wake_all();
    }

    /// Waits for a CPU permit before a call starts. Returns false if the deadline passes first.
    pub(super) async fn acquire_permit(&self, cpu_permit: &CpuPermit, deadline: Instant) -> bool {
        let mut timer = self.deadline_timer(deadline);
        tokio::select! {
            biased;
            () = wait_for_first(cpu_permit, &self.cpu_permits) => true,
            () = timer.expired() => false,
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.deadlines.stop_thread();
        if let Some(thread) = self.deadline_thread.take() {
            let _ = thread.join();
        }
    }
}

fn compile_input(input: &[u8]) -> Result<Vec<u8>, String> {
    let end = memchr::memchr(0, input).ok_or("the input names no directory")?;
    let (directory, wasm) = (Path::new(OsStr::from_bytes(&input[..end])), &input[end + 1..]);

    let is_cached = code_bytes(wasm) >= CACHED_CODE_BYTES_MIN;
    let functions = is_cached.then(|| Arc::new(FunctionCache::open(directory)));
    let code = precompile(wasm, functions.clone()).map_err(|error| format!("{error:#}"))?;

    if let Some(functions) = functions {
        functions.finish(SystemTime::UNIX_EPOCH + Duration::from_nanos(Clock::system().unix_ns()));
    }
    Ok(code)
}

/// Compiles a component in this process. The result is the same with and without a cache.
pub(super) fn precompile(wasm: &[u8], functions: Option<Arc<FunctionCache>>) -> wasmtime::Result<Vec<u8>> {
    let mut config = engine_config(required_engine(wasm), false);
    if let Some(functions) = functions {
        config.enable_incremental_compilation(functions)?;
    }
    Engine::new(&config)?.precompile_component(wasm)
}

/// Returns several times what the components of real toolchains need. That grows with their code, and much less with their
/// data.
fn compile_budget(wasm: &[u8]) -> Budget {
    let code_bytes = code_bytes(wasm);
    let memory_bytes = (512 << 20) + 128 * code_bytes + 8 * wasm.len() as u64;
    let cpu_seconds = 20 + 30 * code_bytes / (1 << 20) + wasm.len() as u64 / (1 << 20);
    Budget::new(memory_bytes, cpu_seconds)
}

fn engine_config(kind: EngineKind, pooling: bool) -> Config {
    let mut config = Config::new();
    let concurrent = kind == EngineKind::Concurrent;
    config
        .concurrency_support(concurrent)
        .wasm_component_model_async(concurrent)
        .epoch_interruption(true)
        .wasm_backtrace_details(WasmBacktraceDetails::Disable)
        .wasm_backtrace_max_frames(NonZeroUsize::new(FRAMES_MAX))
        .max_wasm_stack(STACK_BYTES)
        .async_stack_size(2 << 20);
    if pooling {
        let mut pool = PoolingAllocationConfig::new();
        let (instances, stacks) = match kind {
            EngineKind::Sync => (INSTANCES_MAX, INSTANCES_MAX),
            EngineKind::Concurrent => (CONCURRENT_INSTANCES_MAX, CONCURRENT_STACKS_MAX),
        };
        let has_scan = PoolingAllocationConfig::is_pagemap_scan_available();
        let kept_bytes = if has_scan { KEPT_BYTES_MAX } else { KEPT_BYTES_WITHOUT_SCAN };

        pool.total_component_instances(instances)
            .total_core_instances(CORE_INSTANCES_MAX * instances)
            .total_memories(2 * instances)
            .total_tables(2 * instances)
            .total_gc_heaps(instances)
            .total_stacks(stacks)
            .max_memory_size(MEMORY_BYTES_MAX as usize)
            .table_elements(TABLE_ELEMENTS_MAX as usize)
            .max_core_instances_per_component(CORE_INSTANCES_MAX)
            .max_memories_per_component(32)
            .max_tables_per_component(64)
            .max_tables_per_module(4)
            .max_memories_per_module(4)
            .max_component_instance_size(10 << 20)
            .max_core_instance_size(10 << 20)
            .linear_memory_keep_resident(kept_bytes)
            .table_keep_resident(64 << 10)
            .max_unused_warm_slots(64)
            .pagemap_scan(wasmtime::Enabled::Auto);
        config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    }
    config
}

/// Returns true if the process can reserve the pool's address space (not with `ulimit -v` or in small containers).
#[expect(unsafe_code, reason = "a trial reservation, released at once")]
fn has_enough_address_space() -> bool {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: a fresh anonymous mapping without access rights, which nothing else refers to.
    unsafe {
        let at = libc::mmap(
            std::ptr::null_mut(),
            RESERVATION_PROBE_BYTES,
            libc::PROT_NONE,
            flags,
            -1,
            0,
        );
        at != libc::MAP_FAILED && libc::munmap(at, RESERVATION_PROBE_BYTES) == 0
    }
}
