//! `ProcessMonitor`: CPU time and memory of the nodes on this machine.
//!
//! Reading the memory (PSS) of a process takes milliseconds, and its resident size microseconds. So the memory is read
//! again only if the resident size has changed, or if starts and ends of nodes have changed the shares of all.
//! Otherwise a reading is used for [`AGE_MAX`], however often somebody asks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cleave_os::system;
use cleave_protocol::NodeName;
use cleave_protocol::machine::ProcessUsage;
use parking_lot::Mutex;

/// Maximum age of a reading. Other programs can begin to share pages without any change of the resident size.
const AGE_MAX: Duration = Duration::from_secs(30);
/// Change above which the memory is read again: of the resident size in percent of the memory, or of the number of
/// processes in percent.
const CHANGE_PERCENT_MAX: u64 = 3;

/// The last readings of some processes.
#[derive(Debug, Default)]
pub struct ProcessMonitor {
    by_pid: Mutex<BTreeMap<u32, Sizes>>,
    /// Locked during a measurement. Lists of nodes do not wait for it.
    measuring: Mutex<()>,
}

#[derive(Debug, Clone, Copy)]
struct Sizes {
    resident_bytes: Option<u64>,
    memory: Option<MemoryReading>,
}

#[derive(Debug, Clone, Copy)]
struct MemoryReading {
    bytes: u64,
    at: Instant,
    /// Resident size at that time.
    resident_bytes: u64,
    /// Number of measured processes at that time.
    processes: usize,
}

impl MemoryReading {
    /// Returns true if the starts and ends that led to this number of processes have hardly changed the shares.
    fn has_same_shares(&self, processes: usize) -> bool {
        // With an equal number, at least one process was replaced.
        let change = processes.abs_diff(self.processes).max(1);
        change as u64 * 100 <= processes as u64 * CHANGE_PERCENT_MAX
    }

    fn is_current(&self, resident_bytes: u64, now: Instant) -> bool {
        let change = resident_bytes.abs_diff(self.resident_bytes);
        now.duration_since(self.at) < AGE_MAX && change * 100 <= self.bytes * CHANGE_PERCENT_MAX
    }
}

impl ProcessMonitor {
    /// Updates the memory of these processes, and forgets all others. Blocks.
    pub fn measure(&self, pids: &BTreeSet<u32>) {
        self.measure_with(
            pids,
            Instant::now(),
            |pid| system().resident_bytes(pid),
            |pid| system().memory_bytes(pid),
        );
    }

    fn measure_with(
        &self,
        pids: &BTreeSet<u32>,
        now: Instant,
        read_resident: impl Fn(u32) -> Option<u64>,
        read_memory: impl Fn(u32) -> Option<u64>,
    ) {
        let _measuring = self.measuring.lock();
        let mut known = self.by_pid.lock().clone();
        if !known.keys().eq(pids) {
            known.retain(|pid, sizes| {
                pids.contains(pid) && sizes.memory.is_some_and(|last| last.has_same_shares(pids.len()))
            });
        }

        for &pid in pids {
            let resident_bytes = read_resident(pid);
            let read = || {
                Some(MemoryReading {
                    bytes: read_memory(pid)?,
                    at: now,
                    resident_bytes: resident_bytes?,
                    processes: pids.len(),
                })
            };
            let last = known.get(&pid).and_then(|sizes| sizes.memory);
            let memory = last
                .filter(|last| resident_bytes.is_some_and(|bytes| last.is_current(bytes, now)))
                .or_else(read);
            known.insert(
                pid,
                Sizes {
                    resident_bytes,
                    memory,
                },
            );
        }
        *self.by_pid.lock() = known;
    }

    /// Returns the current CPU time of a node's process, and its memory at the last measurement.
    pub fn usage(&self, node: NodeName, pid: u32) -> ProcessUsage {
        let sizes = self.by_pid.lock().get(&pid).copied();
        let resident_bytes = sizes
            .and_then(|sizes| sizes.resident_bytes)
            .or_else(|| system().resident_bytes(pid));

        // On a system that measures all processes, one without figures has ended, and counts like a node that is down.
        let is_measured = system().measures_processes();
        ProcessUsage {
            node,
            cpu_seconds: cleave_os::process_cpu_seconds(pid).or_else(|| is_measured.then_some(0.0)),
            memory_bytes: sizes.and_then(|sizes| Some(sizes.memory?.bytes)),
            resident_bytes: resident_bytes.or_else(|| is_measured.then_some(0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn reads_the_memory_only_if_it_may_have_changed() {
        let monitor = ProcessMonitor::default();
        let start = Instant::now();
        let reads = |pids: &[u32], second, resident_bytes| {
            let count = Cell::new(0);
            let read_memory = |_| {
                count.set(count.get() + 1);
                Some(1_000)
            };
            let now = start + Duration::from_secs(second);
            monitor.measure_with(
                &pids.iter().copied().collect(),
                now,
                |_| Some(resident_bytes),
                read_memory,
            );
            count.get()
        };

        assert_eq!(reads(&[1], 0, 5_000), 1);
        assert_eq!(reads(&[1], 1, 5_020), 0);
        let usage = monitor.usage(NodeName::home(), 1);
        assert_eq!(
            (usage.memory_bytes, usage.resident_bytes),
            (Some(1_000), Some(5_020))
        );

        assert_eq!(reads(&[1], 2, 5_040), 1, "small changes add up");
        assert_eq!(reads(&[1, 2], 3, 5_040), 2, "a node has started");
        assert_eq!(reads(&[1], 4, 5_040), 1, "a node has ended");
        assert_eq!(reads(&[1], 33, 5_040), 0);
        assert_eq!(reads(&[1], 34, 5_040), 1, "the reading is old");

        let many = |count: u32| Vec::from_iter(1..=count);
        assert_eq!(reads(&many(50), 35, 5_040), 50);
        assert_eq!(reads(&many(51), 36, 5_040), 1, "the shares hardly change");
        assert_eq!(reads(&many(52), 37, 5_040), 51, "starts add up");
    }
}
