//! CPU time and memory of the nodes on this machine, and the CPU time of the whole machine.
//!
//! The nodes are home and its children, except the load tests that it runs. The kernel keeps the CPU time of ended
//! children, in steps of 10 ms, so no time is lost when nodes come and go. Without `/proc`, all functions return `None`.

use cleave_common::cpu_clock;
use cleave_common::procfs::{self, ProcessStat};

/// Memory of running processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// Sum of [`procfs::memory_bytes`] over the processes.
    pub bytes: u64,
    /// Number of processes.
    pub processes: usize,
}

/// Returns the CPU time of home's running child nodes, and of all its ended children.
pub fn children_cpu_seconds(home: u32) -> Option<f64> {
    let running: f64 = child_nodes(home).filter_map(cpu_clock::process_seconds).sum();
    Some(running + procfs::seconds(ProcessStat::read(home)?.ended_children_ticks))
}

/// Returns the memory of home and its child nodes. Do not call this during a latency measurement: the kernel walks every
/// page.
pub fn memory(home: u32) -> Option<Memory> {
    let mut sizes = vec![procfs::memory_bytes(home)?];
    sizes.extend(child_nodes(home).filter_map(procfs::memory_bytes));
    Some(Memory {
        bytes: sizes.iter().sum(),
        processes: sizes.len(),
    })
}

/// CPU time of all cores together since the start of the machine.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MachineTime {
    /// Time that other virtual machines took counts as busy.
    pub busy_seconds: f64,
    /// Busy and idle time.
    pub total_seconds: f64,
}

impl MachineTime {
    /// Returns the busy share of several periods, from 0 to 1. `None` if they have no length.
    pub fn busy_share(periods: impl IntoIterator<Item = Self>) -> Option<f64> {
        let (busy, total) = periods.into_iter().fold((0.0, 0.0), |(busy, total), time| {
            (busy + time.busy_seconds, total + time.total_seconds)
        });
        (total > 0.0).then(|| f64::clamp(busy / total, 0.0, 1.0))
    }
}

/// Returns the CPU time of the machine.
pub fn machine_time() -> Option<MachineTime> {
    const IDLE: std::ops::RangeInclusive<usize> = 3..=4;
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    let fields = stat
        .lines()
        .next()?
        .strip_prefix("cpu ")?
        .split_whitespace()
        .take(8);
    let ticks = fields.map(|ticks| ticks.parse::<u64>().unwrap_or_default());
    let busy = ticks
        .clone()
        .enumerate()
        .filter(|(field, _)| !IDLE.contains(field));
    Some(MachineTime {
        busy_seconds: procfs::seconds(busy.map(|(_, ticks)| ticks).sum()),
        total_seconds: procfs::seconds(ticks.sum()),
    })
}

/// Returns the process IDs of home's child nodes. The API does not list those that are just starting or ending.
fn child_nodes(home: u32) -> impl Iterator<Item = u32> {
    ProcessStat::read_all()
        .into_iter()
        .filter(move |(pid, stat)| stat.parent == home && is_node(*pid))
        .map(|(pid, _)| pid)
}

/// Returns true for `cleave node`. So it does for a process without arguments: that has ended, and its CPU time is about
/// to move to its parent.
fn is_node(pid: u32) -> bool {
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let command = arguments.split(|byte| *byte == 0).nth(1);
    command.is_none_or(|command| command == b"node")
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn load_tests_are_no_nodes() {
        let folder = tempfile::tempdir().unwrap();
        for command in ["node", "load", "predict"] {
            std::fs::write(folder.path().join(command), "echo; read line").unwrap();
            let mut child = Command::new("sh")
                .arg(command)
                .current_dir(&folder)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

            let is_listed = child_nodes(std::process::id()).any(|pid| pid == child.id());
            child.wait().unwrap();
            assert_eq!(is_listed, command == "node", "{command}");
        }
    }

    #[test]
    fn includes_reaped_children() {
        let before = children_cpu_seconds(std::process::id()).unwrap();
        let work = "i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done";
        assert!(Command::new("sh").args(["-c", work]).status().unwrap().success());
        let after = children_cpu_seconds(std::process::id()).unwrap();
        assert!(after > before, "{before} {after}");
    }
}
