//! `MachineMonitor`: load, memory and version of the machine on which this process runs.

use std::time::{Duration, Instant};

use cleave_core::clock::Clock;
use cleave_transport::wire_versions;
use common::procfs;
use parking_lot::Mutex;
use protocol::machine::MachineStatus;

/// Time over which the CPU usage is averaged.
const CPU_INTERVAL: Duration = Duration::from_secs(1);

/// Measures the machine between two requests.
#[derive(Debug)]
pub(crate) struct MachineMonitor {
    clock: Clock,
    cpu: Mutex<CpuUsage>,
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
        let cpu = CpuUsage {
            since: Instant::now(),
            seconds: procfs::machine_cpu_seconds().unwrap_or_default(),
            cores: 0.0,
        };
        Self {
            clock,
            cpu: Mutex::new(cpu),
        }
    }

    /// Returns the current state, without problems and processes.
    pub(crate) fn status(&self) -> MachineStatus {
        let memory = |field| procfs::field_bytes("/proc/meminfo", field).unwrap_or_default();
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
        MachineStatus {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            wire: wire_versions(),
            architecture: std::env::consts::ARCH.to_owned(),
            unix_ns: self.clock.unix_ns(),
            cpus: cpus as u32,
            cpu: self.cpu.lock().sample(),
            memory_bytes: memory("MemTotal"),
            memory_free_bytes: memory("MemAvailable"),
            leaving: false,
            problem: None,
            processes: Vec::new(),
        }
    }
}

impl CpuUsage {
    /// Returns the usage in cores, averaged over at least [`CPU_INTERVAL`].
    fn sample(&mut self) -> f64 {
        let elapsed = self.since.elapsed();
        if elapsed >= CPU_INTERVAL
            && let Some(seconds) = procfs::machine_cpu_seconds()
        {
            *self = Self {
                since: Instant::now(),
                seconds,
                cores: (seconds - self.seconds).max(0.0) / elapsed.as_secs_f64(),
            };
        }
        self.cores
    }
}
