//! `MachinePlacement`: passes the machines that are ready to the placement, with the rules of `cleave.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cleave_placement::{MachineSet, PlacementController, ReadyMachine};
use cleave_protocol::api::machines::{Machine, MachineState};
use cleave_protocol::{HandlerName, MachineName};

use super::machines::MachineRegistry;
use crate::handlers::Handlers;

/// Interval in which the placement learns how much memory is free.
const MEMORY_INTERVAL: Duration = Duration::from_secs(5);

/// What the placement knows about machines.
#[derive(Debug)]
pub(crate) struct MachinePlacement {
    placement: PlacementController,
    /// Allowed machines of handlers.
    rules: BTreeMap<HandlerName, Vec<MachineName>>,
    /// Machines that were ready since the start of home. When one returns after a failure, no node moves to it.
    arrived: BTreeSet<MachineName>,
    arrivals: u64,
    /// Machines that were ready and were then removed from the cluster.
    removed: BTreeSet<MachineName>,
}

impl MachinePlacement {
    pub(crate) fn new(
        placement: PlacementController,
        rules: BTreeMap<HandlerName, Vec<MachineName>>,
    ) -> Self {
        Self {
            placement,
            rules,
            arrived: BTreeSet::new(),
            arrivals: 0,
            removed: BTreeSet::new(),
        }
    }

    /// Sets the machines of the cluster, home's first. There are none without a cluster.
    pub(crate) fn update(&mut self, machines: &[Machine]) {
        let is_member = |name: &MachineName| machines.iter().any(|machine| machine.name == *name);
        let removed = self.arrived.iter().filter(|name| !is_member(name));
        self.removed.extend(removed.cloned());
        // A machine that was removed and joins again is new.
        self.removed.retain(|name| !is_member(name));
        self.arrived.retain(is_member);
        let ready = machines
            .iter()
            .filter(|machine| !machine.is_home && machine.state == MachineState::Ready);
        for machine in ready {
            if self.arrived.insert(machine.name.clone()) {
                self.arrivals += 1;
            }
        }
        self.placement.set_machines(MachineSet {
            machines: machines.iter().filter_map(ReadyMachine::from_machine).collect(),
            rules: self.rules.clone(),
            arrivals: self.arrivals,
            removed: self.removed.clone(),
        });
    }

    /// Passes each change of the machines to the placement, and to the subscribers of the handlers. Never returns.
    pub(crate) async fn follow(mut self, machines: Arc<MachineRegistry>, handlers: Arc<Handlers>) {
        let mut changes = machines.changes();
        loop {
            self.update(&machines.list());
            tokio::select! {
                changed = changes.changed() => match changed {
                    Ok(()) => handlers.notify_changed(),
                    Err(_) => return,
                },
                // Free memory is no change, but the next placement depends on it.
                () = tokio::time::sleep(MEMORY_INTERVAL) => {}
            }
        }
    }
}
