//! `ProcessTree`: a tool that `cleave dev` runs. If the wait for it is cancelled, it ends with all that it has started.
//! `cleave record` finds the descendants of its program in the same way.
//!
//! Tools stay in the process group of Cleave, so that Ctrl-Z stops them and they can ask for a password. Their
//! descendants are therefore found by their parents. One whose parent has ended, such as the daemon of a compiler, stays.

use std::collections::BTreeSet;
use std::io;
use std::process::ExitStatus;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

/// Maximum number of searches for descendants. Each finds at least one more generation.
const SEARCHES_MAX: usize = 64;

struct ProcessTree {
    root: Child,
}

/// Runs a command to its end.
pub async fn run(command: &mut Command) -> io::Result<ExitStatus> {
    let mut tree = ProcessTree {
        root: command.spawn()?,
    };
    tree.root.wait().await
}

impl Drop for ProcessTree {
    fn drop(&mut self) {
        // A process that was waited for has no id.
        let mut found = Vec::from_iter(self.root.id());
        let mut stopped = BTreeSet::new();

        // A stopped process starts no other one, and remains the parent of its children.
        for _ in 0..SEARCHES_MAX {
            if found.is_empty() {
                break;
            }
            send(&found, Signal::STOP);
            stopped.extend(found);
            found = new_children(&stopped);
        }

        send(stopped.iter().chain(&found), Signal::KILL);
    }
}

/// Returns the ids of the children of a process, of their children, and so on.
pub fn descendants(root: u32) -> BTreeSet<u32> {
    let mut found = BTreeSet::from([root]);
    for _ in 0..SEARCHES_MAX {
        let children = new_children(&found);
        if children.is_empty() {
            break;
        }
        found.extend(children);
    }

    found.remove(&root);
    found
}

fn new_children(parents: &BTreeSet<u32>) -> Vec<u32> {
    let processes = cleave_os::system().processes().into_iter().flatten();
    let children =
        processes.filter(|process| parents.contains(&process.parent) && !parents.contains(&process.pid));
    children.map(|process| process.pid).collect()
}

fn send<'i>(ids: impl IntoIterator<Item = &'i u32>, signal: Signal) {
    for pid in ids.into_iter().filter_map(|id| Pid::from_raw(id.cast_signed())) {
        // It may have ended.
        let _ = kill_process(pid, signal);
    }
}
