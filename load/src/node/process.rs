//! CPU time and memory of a process and all its descendants, and of the whole machine, from `/proc`.
//!
//! A parent's `cutime` and `cstime` include the CPU time of children that it waited for. The sum over a tree therefore
//! never decreases when processes come and go. Without `/proc`, all functions return `None`.

use std::collections::{BTreeMap, BTreeSet};

use common::procfs::{self, ProcessStat};

/// Memory of the running processes of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// Sum over the processes. Shared pages are counted once (PSS), or once per process if the kernel has no PSS (RSS).
    pub bytes: u64,
    /// Number of processes.
    pub processes: usize,
}

/// Returns the CPU time of the tree under `root` since its start, without the tree under `except`.
pub fn cpu_seconds(root: u32, except: Option<u32>) -> Option<f64> {
    let all = ProcessStat::read_all();
    let ticks = tree(&all, root, except)?
        .iter()
        .map(|pid| all[pid].ticks + all[pid].ended_children_ticks)
        .sum();
    Some(procfs::seconds(ticks))
}

/// Returns the memory of the same tree. Do not call this during a latency measurement: the kernel walks every page.
pub fn memory(root: u32, except: Option<u32>) -> Option<Memory> {
    let tree = tree(&ProcessStat::read_all(), root, except)?;
    Some(Memory {
        bytes: tree.iter().map(|pid| memory_of(*pid)).sum(),
        processes: tree.len(),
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

fn tree(all: &BTreeMap<u32, ProcessStat>, root: u32, except: Option<u32>) -> Option<BTreeSet<u32>> {
    all.get(&root)?;
    let mut tree = BTreeSet::from([root]);
    let mut edge = vec![root];
    while let Some(parent) = edge.pop() {
        for (pid, stat) in all {
            if stat.parent == parent && Some(*pid) != except && tree.insert(*pid) {
                edge.push(*pid);
            }
        }
    }
    Some(tree)
}

fn memory_of(pid: u32) -> u64 {
    procfs::field_bytes(&format!("/proc/{pid}/smaps_rollup"), "Pss")
        .or_else(|| procfs::resident_bytes(pid))
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_omits_excluded_process() {
        let stat = |parent| ProcessStat {
            state: 'S',
            parent,
            ticks: 1,
            ended_children_ticks: 0,
        };
        let all = BTreeMap::from([
            (1, stat(0)),
            (2, stat(1)),
            (3, stat(2)),
            (4, stat(1)),
            (5, stat(4)),
            (6, stat(0)),
        ]);
        assert_eq!(tree(&all, 1, None), Some(BTreeSet::from([1, 2, 3, 4, 5])));
        assert_eq!(tree(&all, 1, Some(4)), Some(BTreeSet::from([1, 2, 3])));
        assert_eq!(tree(&all, 9, None), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn includes_reaped_children() {
        let before = cpu_seconds(std::process::id(), None).unwrap();
        let work = "i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done";
        let status = std::process::Command::new("sh")
            .args(["-c", work])
            .status()
            .unwrap();
        assert!(status.success());
        let after = cpu_seconds(std::process::id(), None).unwrap();
        assert!(after > before, "{before} {after}");
        let memory = memory(std::process::id(), None).unwrap();
        assert!(memory.bytes > 0 && memory.processes >= 1);
    }
}
