//! The CPU affinity of processes. Linux has one for each thread, which a new thread inherits.

use std::collections::BTreeSet;
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::process::{Pid, getpid};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Limit for the passes over the threads of a process that keeps starting new ones.
const PASSES_MAX: usize = 8;

/// That of the main thread stands for the process.
fn own_affinity() -> io::Result<CpuSet> {
    Ok(sched_getaffinity(Some(getpid()))?)
}

pub(super) fn usable() -> Option<Vec<usize>> {
    let allowed = own_affinity().ok()?;
    let mut cores: Vec<usize> = (0..CpuSet::MAX_CPU)
        .filter(|core| allowed.is_set(*core))
        .collect();
    cores.sort_by_cached_key(|core| first_sibling(*core).unwrap_or(*core));

    // This number has the CPU quota of the cgroups.
    cores.truncate(thread::available_parallelism().ok()?.get());
    Some(cores)
}

/// Returns the first hardware thread of the same physical core.
fn first_sibling(core: usize) -> Option<usize> {
    let path = format!("/sys/devices/system/cpu/cpu{core}/topology/thread_siblings_list");
    let list = fs::read_to_string(path).ok()?;
    list.trim_end().split([',', '-']).next()?.parse().ok()
}

pub(super) fn confine(pid: u32, cores: Option<&[usize]>) -> io::Result<()> {
    let mut set = own_affinity()?;
    if let Some(cores) = cores {
        for core in (0..CpuSet::MAX_CPU).filter(|core| !cores.contains(core)) {
            set.unset(core);
        }
    }

    // A thread that is not confined yet can start another one meanwhile.
    let mut confined = BTreeSet::new();
    for _ in 0..PASSES_MAX {
        let threads = threads(pid)?;
        if threads.is_subset(&confined) {
            break;
        }
        for thread in threads.difference(&confined).filter_map(|id| Pid::from_raw(*id)) {
            match sched_setaffinity(Some(thread), &set) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
        confined = threads;
    }
    Ok(())
}

fn threads(pid: u32) -> io::Result<BTreeSet<i32>> {
    let entries = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    Ok(entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect())
}
