//! Placement: the assignment of handlers to nodes, which can change while calls run.
//!
//! [`PlacementController`] validates and numbers each requested placement. The [`Reconciler`] applies it: it starts and
//! prepares new nodes, replaces the routes everywhere, and then drains old nodes. `plan`, `machines` and `routes` are
//! pure decisions. `children` runs the child processes, and `child` is their side of the startup.
//!
//! Invariants:
//! - A requested placement is applied completely or not at all, and no call fails because of it.
//! - A child exits when its stdin closes, so no process outlives home.
//!
//! Not here: communication between nodes, which is behind [`NodeManager`]. On Kubernetes, `cleave-kubernetes` applies
//! each [`Request`] instead of the reconciler.

pub mod child;
pub mod children;
pub mod ineffective;
mod leased;
pub mod machines;
pub mod node_manager;
mod participants;
pub mod plan;
pub mod reconciler;
mod request;
pub mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cleave_protocol::api::placement::{Accepted, Mode, Placement, PlacementStatus};
use cleave_protocol::{HandlerName, NodeName, SideId, suggest};
use tokio::sync::watch;

use plan::Member;

pub use children::{Child, ChildEvent, Children, NodeCommand};
pub use machines::{MachineSet, ReadyMachine};
pub use node_manager::{NodeEvent, NodeManager};
pub use plan::{NodeSpec, PlanError};
pub use reconciler::Reconciler;
pub use request::Request;
pub use routes::{DeployedHandler, Inventory, PodIngress};

/// Reason for which a placement request was rejected.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The placement is invalid.
    #[error("{}", refusals.iter().map(PlanError::to_string).collect::<Vec<_>>().join("; "))]
    Rejected { refusals: Vec<PlanError> },
    /// The home node cannot be drained.
    #[error("the home node cannot be drained; stop it with Ctrl-C and start it again")]
    CannotDrainHome,
    /// No node has this name.
    #[error("no node is called `{name}`{}", nearest.as_ref().map(|near| format!("; did you mean `{near}`?")).unwrap_or_default())]
    UnknownNode { name: NodeName, nearest: Option<String> },
    /// Kubernetes decides that. The text has the remedy.
    #[error("{0}")]
    OnKubernetes(String),
}

/// The desired state: the latest accepted placement, the deployed handlers and the machines for them.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DesiredState {
    generation: u64,
    /// The operator's placement. See [`Self::effective`] for the one that applies.
    placement: Placement,
    /// `None` once another placement was requested.
    configured: Option<ConfiguredPlacement>,
    leased: Option<leased::LeasedPlacement>,
    /// The last generation that ended a lease. It applies as far as possible, so that the lesson's placement never stays.
    lease_end_generation: Option<u64>,
    /// The side of an experiment to which the nodes belong. The home node runs none of its handlers.
    side: Option<SideId>,
    inventory: Arc<Inventory>,
    machines: Arc<MachineSet>,
    /// Number of occasions on which nodes could move for a better balance: new placements and new machines.
    balance_count: u64,
    /// Nodes to restart, each with the generation that requested it.
    restarts: BTreeMap<NodeName, u64>,
    /// True if Kubernetes starts and ends the nodes.
    is_on_kubernetes: bool,
    /// See [`Request::scaled`].
    scaled: BTreeMap<HandlerName, u64>,
}

/// The placement of the start. It is configuration, so a handler that is removed and deployed again returns to its place.
#[derive(Debug, Clone, PartialEq)]
struct ConfiguredPlacement {
    placement: Placement,
    removed: BTreeSet<HandlerName>,
}

impl DesiredState {
    /// Replaces the handlers, and takes the removed ones out of the placement.
    fn replace_handlers(&mut self, inventory: Inventory, removed: &BTreeSet<HandlerName>) {
        if let Some(leased) = &mut self.leased {
            leased.placement.remove_handlers(removed);
            leased.placement.resolve_edges(&inventory.edges);
        }

        let mut removed = removed;
        if let Some(configured) = &mut self.configured {
            configured.removed.extend(removed.iter().cloned());
            for member in inventory.known_members() {
                configured.removed.remove(&member.name);
            }
            // An edge keeps its interface when its callee is gone.
            configured.placement.resolve_edges(&inventory.edges);
            self.placement = configured.placement.clone();
            removed = &configured.removed;
        }

        self.placement.remove_handlers(removed);
        self.placement.resolve_edges(&inventory.edges);
        self.inventory = Arc::new(inventory);
    }

    /// Returns the handlers as input for planning.
    fn members(&self) -> Vec<Member> {
        self.machines.restrict(self.inventory.members())
    }

    /// Returns all handlers that a placement can name, also stopped ones, and those that the present one awaits.
    fn known_members(&self) -> Vec<Member> {
        let mut members = self.inventory.known_members();
        let groups = self
            .placement
            .groups
            .iter()
            .flatten()
            .filter(|_| self.placement.mode == Mode::Groups);
        for name in groups.chain(self.placement.edges.keys().map(|edge| &edge.caller)) {
            if members.iter().all(|member| member.name != *name) {
                members.push(Member {
                    name: name.clone(),
                    bound_to: Vec::new(),
                    machines: Vec::new(),
                });
            }
        }
        self.machines.restrict(members)
    }

    /// Replaces the operator's placement if it is valid. That of a lesson ends.
    fn replace_placement(&mut self, mut placement: Placement) -> Result<(), Vec<PlanError>> {
        self.check(&mut placement)?;

        let before = std::mem::take(&mut self.placement).replicas;
        self.record_scaled(|name| before.get(name) != placement.replicas.get(name));
        self.balance_count += 1;
        self.placement = placement;
        self.configured = None;
        self.leased = None;
        Ok(())
    }

    /// Resolves the edges of a placement, and checks that it is possible.
    fn check(&self, placement: &mut Placement) -> Result<(), Vec<PlanError>> {
        placement.resolve_edges(&self.inventory.edges);
        let members = self.known_members();
        plan::plan(
            &self.for_planning(placement, &members),
            &members,
            self.machines.children_max(),
        )?;
        self.inventory.check_replicas(placement)
    }
}

/// Fields of the current placement that a new one does not replace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeepFields {
    /// Number of replicas of each handler.
    pub replicas: bool,
    /// Transport settings of single edges.
    pub edges: bool,
}

/// Accepts placement requests. Clones share the same state.
#[derive(Debug, Clone)]
pub struct PlacementController {
    desired: watch::Sender<DesiredState>,
    status: watch::Receiver<PlacementStatus>,
    routed: watch::Receiver<Arc<Inventory>>,
}

/// The reconciler's end of the channels of a [`PlacementController`].
#[derive(Debug)]
pub struct ReconcilerInput {
    desired: watch::Receiver<DesiredState>,
    status: watch::Sender<PlacementStatus>,
    routed: watch::Sender<Arc<Inventory>>,
}

impl PlacementController {
    /// Creates a controller that requests `start` as generation 1. `file` is the placement in `cleave.toml`, which the
    /// status reports.
    pub fn channel(file: Placement, start: Placement, inventory: Inventory) -> (Self, ReconcilerInput) {
        let desired = DesiredState {
            generation: 1,
            configured: Some(ConfiguredPlacement {
                placement: start.clone(),
                removed: BTreeSet::new(),
            }),
            placement: start,
            leased: None,
            lease_end_generation: None,
            side: None,
            inventory: Arc::new(inventory),
            machines: Arc::default(),
            balance_count: 0,
            restarts: BTreeMap::new(),
            is_on_kubernetes: false,
            scaled: BTreeMap::new(),
        };
        Self::requesting(desired, file)
    }

    /// Creates the controller of an experiment's side, on the machines that are ready now. Fails if the placement is
    /// invalid.
    pub fn of_side(
        &self,
        side: SideId,
        placement: Placement,
        inventory: Inventory,
    ) -> Result<(Self, ReconcilerInput), Error> {
        let mut desired = DesiredState {
            generation: 1,
            side: Some(side),
            lease_end_generation: None,
            inventory: Arc::new(inventory),
            restarts: BTreeMap::new(),
            is_on_kubernetes: false,
            ..self.desired.borrow().clone()
        };
        desired
            .replace_placement(placement)
            .map_err(|refusals| Error::Rejected { refusals })?;
        Ok(Self::requesting(desired, self.status.borrow().file.clone()))
    }

    fn requesting(desired: DesiredState, file: Placement) -> (Self, ReconcilerInput) {
        let status = PlacementStatus {
            generation: desired.generation,
            actual_generation: 0,
            desired: desired.placement.clone(),
            actual: Placement::default(),
            settled: false,
            after_tour: None,
            file,
            handlers: Default::default(),
            notes: Vec::new(),
            without_machine: Vec::new(),
            error: None,
        };
        let (desired, desired_receiver) = watch::channel(desired);
        let (status, status_receiver) = watch::channel(status);
        let (routed, routed_receiver) = watch::channel(Arc::default());
        let controller = Self {
            desired,
            status: status_receiver,
            routed: routed_receiver,
        };
        let input = ReconcilerInput {
            desired: desired_receiver,
            status,
            routed,
        };
        (controller, input)
    }

    /// Requests a placement, which can keep some fields of the current one. It supersedes one that is still being
    /// applied. If it is invalid, nothing changes.
    pub fn put(&self, mut placement: Placement, keep: KeepFields) -> Result<Accepted, Error> {
        self.update(|desired| {
            if keep.replicas {
                placement.replicas = desired.placement.replicas.clone();
            }
            if keep.edges {
                placement.edges = desired.placement.edges.clone();
            }
            desired.replace_placement(placement)
        })
    }

    /// Sets the number of replicas of some handlers, and keeps everything else.
    pub fn scale(&self, replicas: &BTreeMap<HandlerName, u32>) -> Result<Accepted, Error> {
        let scaled = self.update(|desired| {
            let mut placement = desired.placement.clone();
            placement
                .replicas
                .extend(replicas.iter().map(|(name, wanted)| (name.clone(), *wanted)));
            desired.inventory.check_replicas(&placement)?;
            let children_max = desired.machines.children_max();
            let members = desired.known_members();
            plan::plan_scaled(
                &desired.for_planning(&placement, &members),
                replicas,
                &members,
                children_max,
            )?;
            desired.record_scaled(|name| replicas.contains_key(name));
            desired.placement = placement;
            desired.configured = None;
            desired.leased = None;
            Ok(())
        });

        scaled.map_err(|error| match &error {
            Error::Rejected { refusals } if self.is_on_kubernetes() => {
                request::refuse_scaling_in_ingress(refusals, replicas).unwrap_or(error)
            }
            _ => error,
        })
    }

    /// Fails if the placement would need more child nodes for these handlers than the machines can run.
    pub fn check_room(&self, handlers: Vec<HandlerName>) -> Result<(), PlanError> {
        let member = |name| Member {
            name,
            bound_to: Vec::new(),
            machines: Vec::new(),
        };
        let desired = self.desired.borrow();
        let members = desired
            .machines
            .restrict(handlers.into_iter().map(member).collect());
        let placement = &desired.for_planning(&desired.placement, &members);

        let (_, mut errors) = plan::plan_best_effort(placement, &members, desired.machines.children_max());
        errors.pop().map_or(Ok(()), Err)
    }

    /// Drains and restarts a child node, while other nodes serve its handlers.
    pub fn drain(&self, node: &NodeName) -> Result<Accepted, Error> {
        self.refuse_pod(node, "")?;
        if *node == NodeName::home() {
            return Err(Error::CannotDrainHome);
        }
        let status = self.status.borrow().clone();
        let nodes: Vec<&str> = status
            .handlers
            .values()
            .flat_map(|place| &place.nodes)
            .map(NodeName::as_str)
            .collect();
        if !nodes.contains(&node.as_str()) {
            return Err(Error::UnknownNode {
                name: node.clone(),
                nearest: suggest(node.as_str(), nodes).map(str::to_owned),
            });
        }
        self.update(|desired| {
            // Nodes that no longer exist need no restart.
            desired.restarts.retain(|name, _| nodes.contains(&name.as_str()));
            desired.restarts.insert(node.clone(), desired.generation + 1);
            Ok(())
        })
    }

    /// Changes the desired state and increments its generation, unless `change` fails.
    fn update(
        &self,
        change: impl FnOnce(&mut DesiredState) -> Result<(), Vec<PlanError>>,
    ) -> Result<Accepted, Error> {
        let mut outcome = Ok(());
        let mut generation = 0;
        self.desired.send_if_modified(|desired| {
            let mut changed = desired.clone();
            outcome = change(&mut changed);

            if outcome.is_ok() {
                *desired = changed;
                desired.generation += 1;
                // Removes defaults (one replica, empty edge rules), so that equivalent placements are equal.
                desired.placement.replicas.retain(|_, wanted| *wanted > 1);
                desired.placement.edges.retain(|_, options| !options.is_empty());
                generation = desired.generation;
            }
            outcome.is_ok()
        });
        match outcome {
            Ok(()) => Ok(Accepted { generation }),
            Err(refusals) => Err(Error::Rejected { refusals }),
        }
    }

    /// Returns the deployed handlers.
    pub fn inventory(&self) -> Arc<Inventory> {
        Arc::clone(&self.desired.borrow().inventory)
    }

    /// Replaces the list of deployed handlers. Unchanged handlers are not affected. A new version of a handler is
    /// announced with the next routes.
    pub fn set_inventory(&self, inventory: Inventory) {
        self.set_inventory_without(inventory, &BTreeSet::new());
    }

    /// Like [`Self::set_inventory`]. The `removed` handlers lose their groups, replicas and settings of edges.
    pub fn set_inventory_without(&self, inventory: Inventory, removed: &BTreeSet<HandlerName>) {
        self.desired.send_if_modified(|desired| {
            if *desired.inventory == inventory && removed.is_empty() {
                return false;
            }
            desired.replace_handlers(inventory, removed);
            true
        });
    }

    /// Replaces the machines that can run nodes. Nodes on other machines are replaced at once, and nodes move to a new
    /// machine. The generation stays, so both happen as far as possible.
    pub fn set_machines(&self, machines: MachineSet) {
        self.desired.send_if_modified(|desired| {
            let is_changed = !desired.machines.is_equivalent(&machines);
            if desired.machines.arrivals != machines.arrivals {
                desired.balance_count += 1;
            }
            desired.machines = Arc::new(machines);
            is_changed
        });
    }

    /// Returns the desired and the actual placement.
    pub fn status(&self) -> PlacementStatus {
        let mut status = self.status.borrow().clone();
        let desired = self.desired.borrow();
        if status.generation != desired.generation {
            // Accepted, but not yet seen by the reconciler.
            status.generation = desired.generation;
            status.desired = desired.effective().clone();
            status.settled = false;
            status.error = None;
        }
        if status.desired != *desired.effective() {
            // A handler was removed, or has returned.
            status.desired = desired.effective().clone();
            status.settled = false;
        }
        status.after_tour = desired.leased.is_some().then(|| desired.placement.clone());
        let is_seen = |name| status.handlers.get(name).is_some_and(|place| !place.is_stopped());
        if !desired
            .inventory
            .handlers
            .iter()
            .all(|handler| is_seen(&handler.name))
        {
            // Handlers that were just deployed are not assigned to a node yet.
            status.settled = false;
        }
        status
    }

    /// Returns true if every deployed handler is routed, or the reason why it is not is known.
    pub fn is_placed(&self) -> bool {
        let status = self.status.borrow();
        let desired = self.desired.borrow();
        let is_placed = |handler: &DeployedHandler| {
            let place = status.handlers.get(&handler.name);
            place.is_some_and(|place| place.state != "starting" && !place.is_stopped())
        };
        status.actual_generation > 0 && desired.inventory.handlers.iter().all(is_placed)
    }

    /// Returns a receiver of the handlers in the published routes. Calls reach a new version once it is among them.
    pub fn routed(&self) -> watch::Receiver<Arc<Inventory>> {
        self.routed.clone()
    }

    /// Returns a receiver that wakes on every status change. Read the status with [`PlacementController::status`].
    pub fn changes(&self) -> watch::Receiver<PlacementStatus> {
        self.status.clone()
    }
}
