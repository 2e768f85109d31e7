//! CPU time and memory of the nodes on this machine.
//!
//! The nodes are home and its children, except the load tests that it runs. The kernel keeps the CPU time of ended
//! children, in steps of 10 ms, so no time is lost when nodes come and go. Only Linux gives these figures.

use cleave_os::system;

/// Memory of running processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// Sum of [`cleave_os::System::memory_bytes`] over the processes.
    pub bytes: u64,
    /// Number of processes.
    pub processes: usize,
}

/// Returns the CPU time of home's running child nodes, and of all its ended children.
pub fn children_cpu_seconds(home: u32) -> Option<f64> {
    let running: f64 = child_nodes(home).filter_map(cleave_os::process_cpu_seconds).sum();
    Some(running + system().ended_children_cpu_seconds(home)?)
}

/// Returns the memory of home and its child nodes. Do not call this during a latency measurement: the kernel walks every
/// page.
pub fn memory(home: u32) -> Option<Memory> {
    let mut sizes = vec![system().memory_bytes(home)?];
    sizes.extend(child_nodes(home).filter_map(|pid| system().memory_bytes(pid)));
    Some(Memory {
        bytes: sizes.iter().sum(),
        processes: sizes.len(),
    })
}

/// Returns the process IDs of home's child nodes. The API does not list those that are just starting or ending.
fn child_nodes(home: u32) -> impl Iterator<Item = u32> {
    system()
        .processes()
        .into_iter()
        .flatten()
        .filter(move |process| process.parent == home && is_node(process.pid))
        .map(|process| process.pid)
}

/// Returns true for `cleave node`. So it does for a process without arguments: that has ended, and its CPU time is about
/// to move to its parent.
fn is_node(pid: u32) -> bool {
    system()
        .first_argument(pid)
        .is_none_or(|command| command == "node")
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
