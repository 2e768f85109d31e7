//! The memory limits of cgroups. In a container or a service, `/proc/meminfo` describes the host.

use std::fs;
use std::path::Path;

use crate::MachineMemory;

/// Reduces the total and the free memory to what the cgroups of a process and their parents allow. `cgroups` is the
/// content of `/proc/PID/cgroup`, and `mount` the folder of the hierarchies.
pub(super) fn limit_memory(mut memory: MachineMemory, cgroups: &str, mount: &Path) -> MachineMemory {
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
                memory.total_bytes = memory.total_bytes.min(limit);
                memory.free_bytes = memory.free_bytes.min(limit.saturating_sub(used));
            }
        }
    }
    memory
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
        let memory = |total_bytes, free_bytes| MachineMemory {
            total_bytes,
            free_bytes,
        };
        let limit = |host, cgroups| limit_memory(host, cgroups, mount.path());
        assert_eq!(
            limit(memory(8_000, 4_000), "0::/pod/container\n"),
            memory(1_000, 500)
        );
        assert_eq!(
            limit(memory(8_000, 100), "0::/pod/container\n"),
            memory(1_000, 100)
        );
        assert_eq!(
            limit(memory(8_000, 4_000), "4:memory:/docker/a\n1:cpu:/pod\n0::/\n"),
            memory(2_000, 150)
        );
        assert_eq!(limit(memory(8_000, 4_000), "0::/\n"), memory(8_000, 4_000));
    }
}
