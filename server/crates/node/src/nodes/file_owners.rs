//! Passes on which instances of composed files have ended, and keeps a process until no such instance needs it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_placement::reconciler::DRAIN_TIMEOUT;
use cleave_protocol::NodeName;
use cleave_protocol::control::Control;
use cleave_protocol::parts::{OwnedInstances, ProcessId};

use super::NodeRegistry;
use crate::local_node::ReleaseTimer;

/// The time that a child without calls needs to send its last spans and to exit.
const EXIT_TIME: Duration = Duration::from_secs(3);
/// The longest wait for the calls that need a process. It is a part of the drain, which must leave time for the exit.
const NEEDED_FOR_MAX: Duration = DRAIN_TIMEOUT.saturating_sub(EXIT_TIME);

/// The processes that the file instances of each process need.
pub(super) type NeededProcesses = BTreeMap<ProcessId, Vec<ProcessId>>;

impl NodeRegistry {
    /// Reports the ends of the file instances that home owns. Never returns.
    pub(super) async fn report_own_releases(self: Arc<Self>) {
        let mut timer = ReleaseTimer::new();
        loop {
            timer.due(&self.local_node.runtime).await;
            self.pass_on_own();
        }
    }

    pub(super) fn pass_on_own(&self) {
        // With the lock, no snapshot overtakes another.
        self.needed_processes
            .send_modify(|needed| self.record(needed, self.local_node.runtime.owned_instances()));
    }

    /// Takes the snapshot of a child.
    pub(super) fn pass_on(&self, owned: OwnedInstances) {
        if owned.released.contains(&self.local_node.process()) {
            self.local_node.runtime.release_members(owned.clone());
        }
        self.needed_processes
            .send_modify(|needed| self.record(needed, owned));
    }

    /// Records what an owner needs, and sends its snapshot to the children that have parts to drop.
    fn record(&self, needed: &mut NeededProcesses, owned: OwnedInstances) {
        needed.insert(owned.owner, owned.needed.clone());
        if owned.released.is_empty() {
            return;
        }

        let children = self.running_children().into_iter();
        for child in children.filter(|child| owned.released.contains(&child.process())) {
            let quic = Arc::clone(self.quic());
            let message = Control::OwnedInstances(owned.clone());
            self.local_node.tasks.spawn("release parts", async move {
                // If it fails, the child has ended, or the next snapshot makes up for this one.
                let _ = quic.send(&child.name, child.address, message).await;
            });
        }
    }

    /// Forgets what a process has needed, because it has ended.
    pub(super) fn forget_owner(&self, process: ProcessId) {
        self.needed_processes.send_modify(|needed| {
            needed.remove(&process);
        });
    }

    /// Waits until no call in progress needs the parts in a child.
    pub(super) async fn wait_until_unneeded(&self, node: &NodeName) {
        let mut children = self.running_children().into_iter();
        let Some(process) = children
            .find(|child| child.name == *node)
            .map(|child| child.process())
        else {
            return;
        };

        let mut needed = self.needed_processes.subscribe();
        let is_unneeded =
            |needed: &NeededProcesses| !needed.values().any(|of_owner| of_owner.contains(&process));
        let _ = tokio::time::timeout(NEEDED_FOR_MAX, needed.wait_for(is_unneeded)).await;
    }
}
