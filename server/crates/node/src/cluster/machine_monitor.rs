//! `MachineMonitor`: load, memory and version of the machine on which this process runs.
//!
//! In a container or a service with a memory limit, `/proc/meminfo` describes the host. The limit of the cgroup counts.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use cleave_common::clock::Clock;
use cleave_common::procfs;
use cleave_protocol::machine::MachineStatus;
use cleave_transport::wire_versions;
use parking_lot::Mutex;

/// Time over which the CPU usage is averaged.
const CPU_INTERVAL: Duration = Duration::from_secs(1);
/// A disk is almost full if less than this is free, and less than 5 %.
const DISK_FREE_BYTES_MIN: u64 = 1 << 30;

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
        let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let host = (memory("MemTotal"), memory("MemAvailable"));
        let (memory_bytes, memory_free_bytes) = limit_memory(host, &cgroups, Path::new("/sys/fs/cgroup"));
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
        MachineStatus {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            wire: wire_versions(),
            architecture: std::env::consts::ARCH.to_owned(),
            unix_ns: self.clock.unix_ns(),
            cpus: cpus as u32,
            cpu: self.cpu.lock().sample(),
            memory_bytes,
            memory_free_bytes,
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

/// Reduces the total and the free memory to what the cgroups of a process and their parents allow. `cgroups` is the
/// content of `/proc/PID/cgroup`, and `mount` the folder of the hierarchies.
fn limit_memory((mut total, mut free): (u64, u64), cgroups: &str, mount: &Path) -> (u64, u64) {
    for line in cgroups.lines() {
        let fields: Vec<&str> = line.splitn(3, ':').collect();
        // The files of version 2, then those of version 1.
        let (root, path, [limit, usage, cache]) = match fields[..] {
            [_, "", path] => ("", path, ["memory.max", "memory.current", "inactive_file "]),
            [_, "memory", path] => (
                "memory",
                path,
                [
                    "memory.limit_in_bytes",
                    "memory.usage_in_bytes",
                    "total_inactive_file ",
                ],
            ),
            _ => continue,
        };
        // A container can have its own cgroup mounted as the root, and then lacks the folders of the path.
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            let number = |file: &str, label: &str| {
                let text = fs::read_to_string(mount.join(root).join(group).join(file)).ok()?;
                text.lines()
                    .find_map(|line| line.strip_prefix(label)?.parse::<u64>().ok())
            };
            if let (Some(limit), Some(usage)) = (number(limit, ""), number(usage, "")) {
                // The kernel drops unused cached files before it enforces the limit.
                let used = usage.saturating_sub(number("memory.stat", cache).unwrap_or_default());
                total = total.min(limit);
                free = free.min(limit.saturating_sub(used));
            }
        }
    }
    (total, free)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_limited_by_cgroups_of_both_versions() {
        let mount = tempfile::tempdir().unwrap();
        for (file, content) in [
            ("pod/memory.max", "1000\n"),
            ("pod/memory.current", "700\n"),
            ("pod/memory.stat", "active_file 9\ninactive_file 200\n"),
            ("pod/container/memory.max", "max\n"),
            ("pod/container/memory.current", "600\n"),
            ("memory/memory.limit_in_bytes", "2000\n"),
            ("memory/memory.usage_in_bytes", "1900\n"),
            ("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 50\n"),
        ] {
            let file = mount.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, content).unwrap();
        }
        let limit = |host, cgroups| limit_memory(host, cgroups, mount.path());
        assert_eq!(limit((8_000, 4_000), "0::/pod/container\n"), (1_000, 500));
        assert_eq!(limit((8_000, 100), "0::/pod/container\n"), (1_000, 100));
        assert_eq!(
            limit((8_000, 4_000), "4:memory:/docker/a\n1:cpu:/pod\n0::/\n"),
            (2_000, 150)
        );
        assert_eq!(limit((8_000, 4_000), "0::/\n"), (8_000, 4_000));
    }
}
