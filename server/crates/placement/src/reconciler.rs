//! `Reconciler`: one task that changes the nodes to match the placement requested by [`super::PlacementController`].
//!
//! A transition starts the new nodes, loads their handlers, publishes the routes and then drains the old nodes. In this
//! order, no call fails. Before the routes are published, a newer request supersedes the transition, and started nodes
//! are reused if they still fit.
//!
//! A requested placement is applied completely or not at all. At startup, and when handlers or machines come and go,
//! parts that cannot be served are omitted, reported and retried. If a new version of a handler or its new node fails,
//! the old one stays. A child that died reloads its handlers when its process is back. A node to restart is first taken
//! out of service.
//!
//! `planning` selects nodes and machines, `step` runs long operations, `event` handles their outcomes, `commit` applies a
//! transition, `status` reports.

mod commit;
mod event;
mod planning;
mod status;
mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::api::placement::{Placement, PlacementStatus};
use cleave_protocol::control::NodeRoute;
use cleave_protocol::{HandlerName, MachineName, NodeName};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::planning::DesiredNodes;
use self::step::RunningSteps;
use super::node_manager::{NodeEvent, NodeManager};
use super::plan::{NodeSpec, Plan};
use super::routes::{Inventory, NodesByHandler};
use super::{DesiredState, ReconcilerInput};

/// Timeout for the start of a node. Ten processes start in two seconds on two busy cores.
pub const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for loading handlers. Compiled code loads in milliseconds; a cache miss compiles first.
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for all nodes to apply new routes. The node manager gives up on nodes that do not.
pub const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a drain, longer than the longest accepted call. The node is then killed.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause before omitted parts of a placement are tried again.
pub const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Applies placements.
pub struct Reconciler<F> {
    nodes: Arc<F>,
    home: NodeRoute,
    desired: watch::Receiver<DesiredState>,
    status: watch::Sender<PlacementStatus>,
    routed: watch::Sender<Arc<Inventory>>,
    events: mpsc::Receiver<NodeEvent>,
    /// Child nodes in the current routes.
    serving: BTreeMap<NodeName, ServingNode>,
    /// Nodes that the current transition prepares, including the home node.
    pending: BTreeMap<NodeName, PendingNode>,
    draining: BTreeSet<NodeName>,
    transition: Option<Transition>,
    /// Nodes of the last transition, for the status.
    desired_nodes: DesiredNodes,
    applied: Option<AppliedState>,
    /// Nodes taken out of service for a restart, with the generation that requested it.
    drained_for_restart: BTreeMap<NodeName, u64>,
    /// The request that could not be applied. The previous one stays applied.
    aborted: Option<AbortedRequest>,
    /// Parts that the applied placement omits, with the reasons.
    omissions: Option<String>,
    /// Handlers for which the last plan found no machine.
    without_machine: Vec<HandlerName>,
    routes_generation: u64,
    retry_at: Option<Instant>,
    running_steps: RunningSteps,
}

/// A child node in the current routes.
struct ServingNode {
    spec: NodeSpec,
    /// Current or last address.
    route: NodeRoute,
    health: NodeHealth,
}

enum NodeHealth {
    Up,
    /// The process ended. The value is its incarnation.
    Down(u64),
    /// The process has restarted and is loading its handlers.
    Restoring(NodeRoute, CancellationToken),
    /// The process has restarted, but could not load its handlers.
    Failed(NodeRoute),
}

/// A node that is being prepared.
struct PendingNode {
    spec: NodeSpec,
    phase: StartPhase,
    /// True if the node is already in the current routes and loads more handlers or new versions, as the home node
    /// does.
    is_serving: bool,
    /// Incarnation that ended before its start was reported, with the reason.
    died_early: Option<(u64, String)>,
    cancel: CancellationToken,
}

enum StartPhase {
    /// An older process with the same name is still draining.
    WaitingForDrain,
    Starting,
    Started(NodeRoute),
    Preparing(NodeRoute),
    Ready(NodeRoute),
    Failed {
        reason: String,
        started: bool,
    },
}

/// A requested placement that could not be applied.
struct AbortedRequest {
    generation: u64,
    reason: String,
    /// Machines whose nodes failed, if there was no other reason. Without these machines it can succeed.
    failed_machines: BTreeSet<MachineName>,
}

/// A placement change in progress.
struct Transition {
    desired: DesiredState,
    /// The requested placement, or the applied one if the request was aborted.
    placement: Placement,
    plan: Plan,
    /// True if the change must be applied completely or not at all.
    is_atomic: bool,
    /// Omitted parts, with the reasons.
    omissions: Vec<String>,
    /// Handlers whose machines are not ready.
    waiting: Vec<String>,
    load_failures: LoadFailures,
    /// Nodes that this transition takes out of service for a restart.
    to_restart: BTreeMap<NodeName, u64>,
    /// Handlers whose new version could not be loaded on some node, with the reason.
    failed_updates: BTreeMap<HandlerName, String>,
}

/// The applied placement and its handlers.
struct AppliedState {
    generation: u64,
    placement: Placement,
    inventory: Arc<Inventory>,
    /// As in [`DesiredState`], when this state was planned.
    balance_count: u64,
    places: NodesByHandler,
    load_failures: LoadFailures,
}

/// Handlers that a node could not load, with the reason.
type LoadFailures = BTreeMap<(HandlerName, NodeName), String>;

impl<F: NodeManager> Reconciler<F> {
    /// Creates a reconciler without an applied placement. `events` must be about children that [`NodeManager::start`]
    /// has returned.
    pub fn new(
        nodes: Arc<F>,
        home: NodeRoute,
        input: ReconcilerInput,
        events: mpsc::Receiver<NodeEvent>,
    ) -> Self {
        Self {
            nodes,
            home,
            desired: input.desired,
            status: input.status,
            routed: input.routed,
            events,
            serving: BTreeMap::new(),
            pending: BTreeMap::new(),
            draining: BTreeSet::new(),
            transition: None,
            desired_nodes: DesiredNodes::default(),
            applied: None,
            drained_for_restart: BTreeMap::new(),
            aborted: None,
            omissions: None,
            without_machine: Vec::new(),
            routes_generation: 0,
            retry_at: None,
            running_steps: FuturesUnordered::new(),
        }
    }

    /// Runs until cancelled. The nodes keep running afterwards.
    pub async fn run(mut self, cancelled: CancellationToken) {
        self.start_transition().await;
        loop {
            self.publish_status();
            let retry_at = self.retry_at;
            tokio::select! {
                biased;
                () = cancelled.cancelled() => return,
                changed = self.desired.changed() => match changed {
                    Ok(()) => self.start_transition().await,
                    Err(_) => return,
                },
                Some(event) = self.events.recv() => self.handle_event(event).await,
                Some(step) = self.running_steps.next() => self.handle_steps(step).await,
                () = tokio::time::sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {
                    self.handle_retry().await;
                }
            }
        }
    }

    /// Starts the transition to the latest desired state, which supersedes a transition in progress.
    async fn start_transition(&mut self) {
        let desired = self.desired.borrow_and_update().clone();
        self.aborted = self.aborted.take().filter(|aborted| {
            let failed = &aborted.failed_machines;
            failed.is_empty() || failed.iter().any(|machine| desired.machines.contains(machine))
        });
        let failed = |node: &ServingNode| matches!(node.health, NodeHealth::Failed(_));
        self.retry_at = self.retry_at.filter(|_| self.serving.values().any(failed));
        let was_aborted = self.was_aborted(desired.generation);
        let placement = match &self.applied {
            Some(applied) if was_aborted => applied.placement.clone(),
            _ => desired.effective().clone(),
        };
        let is_atomic = self
            .applied
            .as_ref()
            .is_some_and(|applied| applied.generation != desired.generation)
            && desired.lease_end_generation != Some(desired.generation)
            && !was_aborted;
        let is_unbalanced = |applied: &AppliedState| applied.balance_count != desired.balance_count;
        let may_move = !was_aborted && self.applied.as_ref().is_none_or(is_unbalanced);
        let planned = self.plan_nodes(&desired, &placement, may_move);
        self.desired_nodes = if placement == *desired.effective() {
            DesiredNodes::new(&desired, &planned.plan)
        } else {
            DesiredNodes::new(
                &desired,
                &self.plan_nodes(&desired, desired.effective(), false).plan,
            )
        };
        self.without_machine = planned.without_machine;
        let to_restart = self.nodes_to_restart(&desired, &planned.plan);
        let plan = planned
            .plan
            .with_nodes_down(&to_restart.keys().cloned().collect())
            .in_side(desired.side);
        let is_running = |spec: &&NodeSpec| {
            let node = self.serving.get(&spec.name);
            node.is_some_and(|node| node.spec == **spec)
        };
        let new: Vec<NodeSpec> = plan
            .children()
            .iter()
            .filter(|spec| !is_running(spec))
            .cloned()
            .collect();
        self.transition = Some(Transition {
            desired,
            placement,
            plan,
            is_atomic,
            omissions: planned.refused,
            waiting: planned.waiting,
            to_restart,
            load_failures: BTreeMap::new(),
            failed_updates: BTreeMap::new(),
        });
        self.retain_pending(&new);
        self.reload_changed_handlers();
        for spec in new {
            if !self.pending.contains_key(&spec.name) {
                self.launch_start(spec);
            }
        }
        self.advance().await;
    }

    /// Returns the nodes that must restart and are still in service. A node that is removed anyway needs no restart.
    fn nodes_to_restart(&mut self, desired: &DesiredState, plan: &Plan) -> BTreeMap<NodeName, u64> {
        let mut to_restart = BTreeMap::new();
        self.drained_for_restart
            .retain(|name, _| desired.restarts.contains_key(name));
        for (name, generation) in &desired.restarts {
            if self
                .drained_for_restart
                .get(name)
                .is_some_and(|drained| drained >= generation)
            {
                continue;
            }
            let node = self.serving.get(name);
            if node.is_some_and(|node| plan.children().contains(&node.spec)) {
                to_restart.insert(name.clone(), *generation);
            } else {
                self.drained_for_restart.insert(name.clone(), *generation);
            }
        }
        to_restart
    }

    /// Keeps pending nodes that are also in the new plan, and cancels the others. Nodes that already serve start again.
    fn retain_pending(&mut self, new: &[NodeSpec]) {
        for (name, pending) in std::mem::take(&mut self.pending) {
            let is_reusable = !pending.is_serving && !matches!(pending.phase, StartPhase::Failed { .. });
            if is_reusable && new.contains(&pending.spec) {
                self.pending.insert(name, pending);
            } else {
                self.cancel_pending(pending);
            }
        }
        let spec = self
            .transition
            .as_ref()
            .map(|transition| transition.plan.home().clone())
            .expect("a transition is in progress");
        let home = PendingNode::for_serving_node(spec, self.home.clone());
        self.pending.insert(NodeName::home(), home);
    }

    /// Prepares child nodes that stay and have handlers with new versions, limits, grants or canaries.
    fn reload_changed_handlers(&mut self) {
        let (Some(transition), Some(applied)) = (&self.transition, &self.applied) else {
            return;
        };
        let version = |inventory: &Inventory, name: &HandlerName| {
            let handler = inventory.handlers.iter().find(|handler| handler.name == *name);
            let mut canaries = inventory.policies.canaries.iter();
            let canary = canaries
                .find(|canary| canary.handler == *name)
                .map(|canary| canary.id);
            handler.map(|handler| {
                let terms = (handler.limits, handler.grants.clone());
                (handler.artifact.clone(), terms, canary)
            })
        };
        let is_renewed = |name: &HandlerName| {
            version(&transition.desired.inventory, name) != version(&applied.inventory, name)
        };
        for (name, node) in &self.serving {
            let stays =
                transition.plan.children().contains(&node.spec) && matches!(node.health, NodeHealth::Up);
            if stays && node.spec.handlers.iter().any(is_renewed) {
                let pending = PendingNode::for_serving_node(node.spec.clone(), node.route.clone());
                self.pending.insert(name.clone(), pending);
            }
        }
    }

    fn cancel_pending(&mut self, pending: PendingNode) {
        pending.cancel.cancel();
        let started = pending.phase.route().is_some()
            || matches!(pending.phase, StartPhase::Failed { started: true, .. });
        if started && !pending.is_serving {
            self.launch_drain(pending.spec.name);
        }
    }

    /// Continues the transition until it has to wait again.
    async fn advance(&mut self) {
        let Some(transition) = &self.transition else {
            return;
        };
        let failed = self.start_failures();
        if transition.is_atomic && !(failed.is_empty() && transition.omissions.is_empty()) {
            return self.abort(failed).await;
        }
        if self
            .pending
            .values()
            .any(|node| matches!(node.phase, StartPhase::WaitingForDrain | StartPhase::Starting))
        {
            return;
        }
        self.launch_prepares();
        if self
            .pending
            .values()
            .any(|node| matches!(node.phase, StartPhase::Preparing(_)))
        {
            return;
        }
        self.commit(failed).await;
    }

    fn start_failures(&self) -> Vec<String> {
        let failures = self.pending.iter().filter_map(|(name, node)| match &node.phase {
            StartPhase::Failed { reason, .. } => Some(format!("node `{name}`: {reason}")),
            _ => None,
        });
        failures.collect()
    }

    /// Aborts the transition. The applied placement stays.
    async fn abort(&mut self, failed: Vec<String>) {
        let Some(transition) = self.transition.take() else {
            return;
        };
        let failed_machines = if transition.omissions.is_empty() {
            self.machines_of_failed_nodes()
        } else {
            BTreeSet::new()
        };
        for (_, pending) in std::mem::take(&mut self.pending) {
            self.cancel_pending(pending);
        }
        let generation = transition.desired.generation;
        let reason = transition
            .omissions
            .into_iter()
            .chain(failed)
            .collect::<Vec<_>>()
            .join("; ");
        tracing::warn!(generation, "placement {generation} failed: {reason}");
        self.aborted = Some(AbortedRequest {
            generation,
            reason,
            failed_machines,
        });
        // The home node may have loaded handlers for the transition. It unloads them when it gets the current routes.
        self.publish_routes().await;
        let Some(applied) = &self.applied else { return };
        if applied.inventory != transition.desired.inventory {
            // Handlers that were added or removed meanwhile still have to be applied to the current placement.
            self.retry_at = Some(Instant::now());
        } else if applied.placement == *transition.desired.effective() {
            // A node could not be restarted. The home node serves its handlers until it can.
            self.retry_at = Some(Instant::now() + RETRY_PAUSE);
        }
    }

    fn was_aborted(&self, generation: u64) -> bool {
        self.aborted
            .as_ref()
            .is_some_and(|aborted| aborted.generation == generation)
    }

    /// Retries omitted parts.
    async fn handle_retry(&mut self) {
        self.retry_at = None;
        let failed_nodes: BTreeSet<NodeName> = self
            .applied
            .iter()
            .flat_map(|applied| applied.load_failures.keys())
            .map(|(_, node)| node.clone())
            .collect();
        let again: Vec<NodeRoute> = self
            .serving
            .values()
            .filter_map(|node| match &node.health {
                NodeHealth::Failed(route) => Some(route.clone()),
                NodeHealth::Up if failed_nodes.contains(&node.spec.name) => Some(node.route.clone()),
                _ => None,
            })
            .collect();
        again.into_iter().for_each(|route| self.launch_reload(route));
        if self.transition.is_none() {
            self.start_transition().await;
        }
    }
}

impl StartPhase {
    /// Returns the route of a process that has started and not failed.
    fn route(&self) -> Option<&NodeRoute> {
        match self {
            Self::Started(route) | Self::Preparing(route) | Self::Ready(route) => Some(route),
            Self::WaitingForDrain | Self::Starting | Self::Failed { .. } => None,
        }
    }
}

impl AppliedState {
    /// Returns true if the node has the handler in its placement, and has loaded it.
    fn is_loaded(&self, handler: &HandlerName, node: &NodeName) -> bool {
        self.places.get(handler).is_some_and(|nodes| nodes.contains(node))
            && !self.load_failures.contains_key(&(handler.clone(), node.clone()))
    }
}

impl PendingNode {
    /// Creates the entry of a node that is already in the routes.
    fn for_serving_node(spec: NodeSpec, route: NodeRoute) -> Self {
        Self {
            spec,
            phase: StartPhase::Started(route),
            is_serving: true,
            died_early: None,
            cancel: CancellationToken::new(),
        }
    }
}

impl ServingNode {
    /// Returns the latest known incarnation.
    fn incarnation(&self) -> u64 {
        match &self.health {
            NodeHealth::Up => self.route.incarnation,
            NodeHealth::Down(incarnation) => *incarnation,
            NodeHealth::Restoring(route, _) | NodeHealth::Failed(route) => route.incarnation,
        }
    }
}

#[cfg(test)]
mod tests;
