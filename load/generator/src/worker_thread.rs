//! A thread of the load generator with its own runtime, so that nothing else in this process delays a send.
//!
//! A run divides its arrivals among a few threads, which share no mutable state except progress stats.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use tokio::sync::{Barrier, oneshot};

/// Share of time above which a thread that ran or waited for a CPU was the bottleneck.
pub const BUSY_SHARE: f64 = 0.9;

/// A running thread.
#[derive(Debug)]
pub struct WorkerThread<T>(oneshot::Receiver<anyhow::Result<T>>);

impl<T: Send + 'static> WorkerThread<T> {
    /// Starts a thread that runs the future returned by `make`.
    pub fn spawn<F>(index: usize, make: impl FnOnce() -> F + Send + 'static) -> anyhow::Result<Self>
    where
        F: Future<Output = anyhow::Result<T>>,
    {
        let (sender, receiver) = oneshot::channel();
        let run = move || {
            let result = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .context("start the runtime of a load thread")
                .and_then(|runtime| runtime.block_on(make()));
            // The receiver is gone if the run was aborted.
            let _ = sender.send(result);
        };
        std::thread::Builder::new()
            .name(format!("load-{index}"))
            .spawn(run)
            .context("start a load thread")?;
        Ok(Self(receiver))
    }

    /// Waits for the thread's result.
    pub async fn join(self) -> anyhow::Result<T> {
        self.0
            .await
            .unwrap_or_else(|_| Err(anyhow!("a load thread panicked")))
    }
}

/// Lets threads agree on a start time after all of them are ready.
#[derive(Debug)]
pub struct StartLine {
    barrier: Barrier,
    delay: Duration,
    start: OnceLock<Instant>,
}

impl StartLine {
    /// The start is `delay` after the last of the threads is ready.
    pub fn new(threads: usize, delay: Duration) -> Self {
        Self {
            barrier: Barrier::new(threads),
            delay,
            start: OnceLock::new(),
        }
    }

    /// Waits for all threads, and returns the start time.
    pub async fn wait(&self) -> Instant {
        self.barrier.wait().await;
        *self.start.get_or_init(|| Instant::now() + self.delay)
    }
}

/// CPU use of the current thread at one moment.
#[derive(Debug, Clone, Copy)]
pub struct ThreadUsage {
    at: Instant,
    /// Time since the start of the thread in which it ran or waited for a CPU.
    busy: Duration,
}

impl ThreadUsage {
    /// Reads the use of the thread that calls this.
    pub fn read() -> Self {
        let busy = cleave_os::system().thread_busy_time();
        Self {
            at: Instant::now(),
            busy,
        }
    }

    /// Returns the share of the time since this reading in which the same thread ran or waited for a CPU.
    pub fn busy_share(&self) -> f64 {
        let now = Self::read();
        let passed = now.at.saturating_duration_since(self.at).as_secs_f64();
        let busy = now.busy.saturating_sub(self.busy).as_secs_f64();
        if passed > 0.0 { (busy / passed).min(1.0) } else { 0.0 }
    }
}

/// Returns the number of threads that leaves enough CPU to the server: a quarter of the cores, at least one.
pub fn thread_count() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(4))
}

/// Divides a limit of users among threads. Each thread gets at least one, and the sum is at least `cap`.
pub fn users_per_thread(cap: usize, threads: usize) -> usize {
    cap.div_ceil(threads).max(1)
}
