//! Describes the machine that ran the measurement, because results depend on it.

use std::fs;

use cleave_common::procfs::{field, field_bytes};
use serde::{Deserialize, Serialize};

use crate::format;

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
    /// Total memory.
    pub memory_bytes: Option<u64>,
    /// One-minute load average before the run. Shows other activity.
    pub load_average_before: Option<f64>,
    /// True if the target is on the same machine, so that no real network is involved.
    pub same_host: bool,
}

impl Machine {
    /// Reads the description from the system.
    pub fn detect(same_host: bool) -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let release = read("/proc/sys/kernel/osrelease");
        Self {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            model: field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
            kernel: format!("{} {}", std::env::consts::OS, release.trim())
                .trim()
                .to_owned(),
            memory_bytes: field_bytes("/proc/meminfo", "MemTotal"),
            load_average_before: read("/proc/loadavg")
                .split(' ')
                .next()
                .and_then(|text| text.parse().ok()),
            same_host,
        }
    }

    /// Returns the end of the line that says how a run was measured.
    pub(crate) fn run_details(&self, seed: u64, is_interrupted: bool) -> String {
        let early = if is_interrupted { " · ended early" } else { "" };
        format!("{} of {} · seed {seed}{early}", self.cores_text(), self.model)
    }

    /// Returns the number of cores as text: `2 cores`.
    pub fn cores_text(&self) -> String {
        format::plural(self.cores as u64, "core", "cores")
    }
}
