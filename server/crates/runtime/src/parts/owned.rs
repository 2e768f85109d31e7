//! `Ownership`: the file instance of an instance that calls other parts, and the choice of their processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cleave_call::dispatch::FileInstance;
use cleave_protocol::control::Routes;
use cleave_protocol::parts::{FileInstanceId, FileRoute, OwnedInstances, ProcessId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Part;
use crate::instance_stats::TerminationReason;

/// The processes that run each part of a file.
pub(super) struct Processes {
    /// The generation of the first routes that had them.
    generation: u64,
    replicas: Vec<Vec<ProcessId>>,
    /// True if the file instances in these processes must end.
    is_outdated: AtomicBool,
}

impl Processes {
    pub(super) fn new(file: &FileRoute, routes: &Routes, is_gone: impl Fn(ProcessId) -> bool) -> Self {
        let replicas = file.parts.iter().map(|part| {
            let own = routes
                .handlers
                .iter()
                .filter(|handler| handler.name == part.handler);
            let nodes = own.filter_map(|handler| routes.nodes.iter().find(|node| node.name == handler.node));
            let all: Vec<ProcessId> = nodes.map(|node| node.process()).collect();
            let running: Vec<ProcessId> = all.iter().copied().filter(|process| !is_gone(*process)).collect();
            // A call to a process that has ended tells its caller that the node restarts.
            if running.is_empty() { all } else { running }
        });
        Self {
            generation: routes.generation,
            replicas: replicas.collect(),
            is_outdated: AtomicBool::new(false),
        }
    }

    /// Chooses a process for each part. Parts that can share one do, as a replica of a group keeps its calls within its
    /// process. Otherwise the file instances take turns.
    fn choose(&self, owner: ProcessId, number: u64) -> Vec<Option<ProcessId>> {
        let mut chosen: Vec<Option<ProcessId>> = Vec::with_capacity(self.replicas.len());
        for replicas in &self.replicas {
            let mut in_use = std::iter::once(owner).chain(chosen.iter().flatten().copied());
            let shared = in_use.find(|process| replicas.contains(process));
            let turn = (u64::from(owner.0) + number).checked_rem(replicas.len() as u64);
            chosen.push(shared.or_else(|| replicas.get(turn? as usize).copied()));
        }
        chosen
    }
}

impl Part {
    /// Takes the processes of new routes, or `None` if these lack this version. Returns true if its file instances must end.
    pub(super) fn replace_processes(&self, next: Option<Processes>) -> bool {
        let before = self.processes.load_full();
        let current = before.filter(|before| !before.is_outdated.load(Ordering::Relaxed));
        if current.as_ref().map(|current| &current.replicas) == next.as_ref().map(|next| &next.replicas) {
            return false;
        }

        // Without new ones, the calls that have already found this version still use the old ones.
        if let Some(next) = next {
            self.processes.store(Some(Arc::new(next)));
        }
        current
            .inspect(|current| current.is_outdated.store(true, Ordering::Relaxed))
            .is_some()
    }

    /// Has the present file instances end. New ones use the same processes.
    pub(super) fn renew_processes(&self) {
        let Some(before) = self.processes.load_full() else {
            return;
        };
        self.processes.store(Some(Arc::new(Processes {
            generation: before.generation,
            replicas: before.replicas.clone(),
            is_outdated: AtomicBool::new(before.is_outdated.load(Ordering::Relaxed)),
        })));
        before.is_outdated.store(true, Ordering::Relaxed);
    }
}

/// The file instances that this process owns.
#[derive(Default)]
pub(super) struct Owned {
    state: Mutex<OwnedState>,
    released: Notify,
}

#[derive(Default)]
struct OwnedState {
    process: ProcessId,
    next: u64,
    live: BTreeMap<u64, Arc<FileInstance>>,
    /// As in [`OwnedInstances`].
    released: BTreeSet<ProcessId>,
}

/// Returns the processes of a file instance other than that of its owner.
fn other_processes(id: &FileInstanceId) -> impl Iterator<Item = ProcessId> {
    id.processes
        .iter()
        .flatten()
        .copied()
        .filter(|process| *process != id.owner)
}

impl Owned {
    pub(super) fn set_process(&self, process: ProcessId) {
        self.state.lock().process = process;
    }

    fn start(&self, version: u64, processes: &Processes) -> Arc<FileInstance> {
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;

        let file = FileInstance::new(FileInstanceId {
            owner: state.process,
            number,
            version,
            generation: processes.generation,
            processes: processes.choose(state.process, number),
        });
        state.live.insert(number, Arc::clone(&file));
        file
    }

    /// Ends a file instance, and returns those that are left.
    fn end(&self, id: &FileInstanceId) -> OwnedInstances {
        let mut state = self.state.lock();
        state.live.remove(&id.number);
        state.released.extend(other_processes(id));
        if !state.released.is_empty() {
            self.released.notify_one();
        }
        state.numbers()
    }

    pub(super) async fn next_release(&self) {
        self.released.notified().await;
    }

    pub(super) fn snapshot(&self) -> OwnedInstances {
        let mut state = self.state.lock();
        let needed: BTreeSet<ProcessId> = state
            .live
            .values()
            .flat_map(|file| other_processes(&file.id))
            .collect();
        OwnedInstances {
            needed: needed.into_iter().collect(),
            released: std::mem::take(&mut state.released).into_iter().collect(),
            ..state.numbers()
        }
    }
}

impl OwnedState {
    fn numbers(&self) -> OwnedInstances {
        OwnedInstances {
            owner: self.process,
            next: self.next,
            live: self.live.keys().copied().collect(),
            ..OwnedInstances::default()
        }
    }
}

/// The file instance that an instance owns from its first call on. It ends when this is dropped.
pub(crate) struct Ownership {
    part: Arc<Part>,
    file: Option<(Arc<FileInstance>, Arc<Processes>)>,
}

impl Ownership {
    /// Returns `None` for a part that calls no other.
    pub(crate) fn of(part: &Arc<Part>) -> Option<Self> {
        part.calls_parts().then(|| Self {
            part: Arc::clone(part),
            file: None,
        })
    }

    /// Returns the file instance, and starts it if necessary. `None` until the routes have this version.
    pub(crate) fn file(&mut self) -> Option<&Arc<FileInstance>> {
        if self.file.is_none() {
            let processes = self.part.processes.load_full()?;
            let file = self.part.node.owned.start(self.part.file.version, &processes);
            self.file = Some((file, processes));
        }
        self.file.as_ref().map(|(file, _)| file)
    }

    pub(crate) fn has_started(&self) -> bool {
        self.file.is_some()
    }

    /// Returns the reason if the instance must serve no further call.
    pub(crate) fn end_reason(&self) -> Option<TerminationReason> {
        let (file, processes) = self.file.as_ref()?;
        if processes.is_outdated.load(Ordering::Relaxed) {
            return Some(TerminationReason::Undeployed);
        }
        file.must_end().then_some(TerminationReason::CalleeFailed)
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        if let Some((file, _)) = &self.file {
            let node = &self.part.node;
            node.members.release(node.owned.end(&file.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_share_a_process_if_they_can_and_otherwise_use_all_replicas() {
        let [own, one, two] = [1, 2, 3].map(ProcessId);
        let processes = Processes {
            generation: 1,
            replicas: vec![
                vec![own],
                vec![one, two],
                vec![two, one],
                vec![one, own],
                Vec::new(),
            ],
            is_outdated: AtomicBool::new(false),
        };

        let chosen: BTreeSet<_> = (0..8).map(|number| processes.choose(own, number)).collect();
        let expected =
            [one, two].map(|replica| vec![Some(own), Some(replica), Some(replica), Some(own), None]);
        assert_eq!(chosen, BTreeSet::from(expected));
    }
}
