//! Describes the machine that ran the measurement, because results depend on it.

use cleave_os::system;
use cleave_report::format;
use serde::{Deserialize, Serialize};

/// Machine of the load generator.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    /// CPU cores available to this process.
    pub cores: usize,
    /// Model name of the CPU.
    pub model: String,
    /// Kernel version.
    pub kernel: String,
    /// Total memory, or the limit of a container.
    pub memory_bytes: Option<u64>,
    /// One-minute load average before the run. Shows other activity.
    pub load_average_before: Option<f64>,
    /// True if the target is on the same machine, so that no real network is involved.
    pub same_host: bool,
}

impl Machine {
    /// Reads the description from the system.
    pub fn detect(same_host: bool) -> Self {
        let name = rustix::system::uname();
        Self {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            model: system()
                .cpu_model()
                .unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
            kernel: format!("{} {}", std::env::consts::OS, name.release().to_string_lossy()),
            memory_bytes: system().machine_memory().map(|memory| memory.total_bytes),
            load_average_before: system().load_average(),
            same_host,
        }
    }

    /// Returns the end of the line that says how a run was measured.
    pub(crate) fn run_details(&self, seed: u64, is_interrupted: bool) -> String {
        let early = if is_interrupted { " · stopped early" } else { "" };
        format!("{} of {} · seed {seed}{early}", self.cores_text(), self.model)
    }

    /// Returns the number of cores as text: `2 cores`.
    pub fn cores_text(&self) -> String {
        format::plural(self.cores as u64, "core", "cores")
    }
}
