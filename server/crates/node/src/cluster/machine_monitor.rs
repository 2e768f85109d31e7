//! `MachineMonitor`: load, memory and version of the machine on which this process runs.

use std::path::Path;
use std::time::{Duration, Instant};

use cleave_common::clock::Clock;
use cleave_os::system;
use cleave_protocol::frame::VERSION;
use cleave_protocol::machine::MachineStatus;
use parking_lot::Mutex;

/// Time over which the CPU usage is averaged.
const CPU_INTERVAL: Duration = Duration::from_secs(1);
/// A disk is almost full if less than this is free, and less than 5 %.
const DISK_FREE_BYTES_MIN: u64 = 1 << 30;

/// Measures the machine between two requests.
#[derive(Debug)]
pub(crate) struct MachineMonitor {
    clock: Clock,
    /// `None` if the system does not tell.
    cpu: Option<Mutex<CpuUsage>>,
}

#[derive(Debug)]
struct CpuUsage {
    since: Instant,
    /// CPU time at that moment.
    seconds: f64,
    /// Usage before that moment, in cores.
    cores: f64,
}

impl MachineMonitor {
    pub(crate) fn new(clock: Clock) -> Self {
        let cpu = system().machine_time().map(|time| CpuUsage {
            since: Instant::now(),
            seconds: time.busy_seconds,
            cores: 0.0,
        });
        Self {
            clock,
            cpu: cpu.map(Mutex::new),
        }
    }

    /// Returns the current state, without problems and processes.
    pub(crate) fn status(&self) -> MachineStatus {
        let memory = system().machine_memory();
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
        MachineStatus {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            wire: (VERSION, VERSION),
            architecture: std::env::consts::ARCH.to_owned(),
            unix_ns: self.clock.unix_ns(),
            cpus: cpus as u32,
            cpu: self.cpu.as_ref().map(|cpu| cpu.lock().sample()),
            memory_bytes: memory.map(|memory| memory.total_bytes),
            memory_free_bytes: memory.map(|memory| memory.free_bytes),
            leaving: false,
            problem: None,
            processes: Vec::new(),
        }
    }
}

/// Describes the disk of a folder if it is almost full.
pub(crate) fn disk_problem(folder: &Path) -> Option<String> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    (free < DISK_FREE_BYTES_MIN && disk.f_bavail < disk.f_blocks / 20).then(|| {
        let folder = folder.display();
        let free = cleave_protocol::format::size(free);
        format!("the disk of `{folder}` has only {free} free; make room")
    })
}

impl CpuUsage {
    /// Returns the usage in cores, averaged over at least [`CPU_INTERVAL`].
    fn sample(&mut self) -> f64 {
        let elapsed = self.since.elapsed();
        if elapsed >= CPU_INTERVAL
            && let Some(time) = system().machine_time()
        {
            *self = Self {
                since: Instant::now(),
                seconds: time.busy_seconds,
                cores: (time.busy_seconds - self.seconds).max(0.0) / elapsed.as_secs_f64(),
            };
        }
        self.cores
    }
}
