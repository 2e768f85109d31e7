//! The async runtime of a node.
//!
//! Its threads limit the cores that long calls can use. Home and its children have the same number, so that a handler
//! loses no cores when it moves to a process of its own.

use std::num::NonZeroUsize;

use tokio::runtime::{Builder, Runtime};

/// Minimum number of worker threads: one for guests that run for long, one for everything else.
const WORKERS_MIN: usize = 2;

/// Creates a runtime with one worker thread for each core.
pub fn executor() -> std::io::Result<Runtime> {
    cleave_os::system().limit_freed_memory();

    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    Builder::new_multi_thread()
        .worker_threads(cores.max(WORKERS_MIN))
        .enable_all()
        .build()
}
