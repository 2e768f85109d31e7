//! Applies a transition: publishes the routes, then drains the old nodes.
//!
//! Handlers that could not be prepared are omitted, unless an older version or the home node can serve them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cleave_protocol::parts::FileRoute;
use cleave_protocol::{HandlerName, NodeName};
use tokio::time::Instant;

use super::{
    AppliedState, LoadFailures, NodeHealth, PUBLISH_TIMEOUT, PendingNode, RETRY_PAUSE, Reconciler,
    ServingNode, StartPhase, Transition,
};
use crate::node_manager::NodeManager;
use crate::plan::{NodeSpec, Plan};
use crate::routes::{self, Inventory, NodesByHandler};

impl<F: NodeManager> Reconciler<F> {
    /// Applies the transition after all nodes are prepared. `failed` are the errors of those that could not start.
    pub(super) async fn commit(&mut self, failed: Vec<String>) {
        let Some(mut transition) = self.transition.take() else {
            return;
        };
        self.keep_old_versions(&mut transition);
        let mut to_drain = self.promote_pending();
        let served =
            |spec: &&NodeSpec| spec.name == NodeName::home() || self.serving.contains_key(&spec.name);
        let mut places = routes::nodes_by_handler(transition.plan.nodes.iter().filter(served));
        self.keep_on_home(&transition, &mut places);
        to_drain.extend(self.remove_replaced_nodes(&transition.plan, &mut places));
        let mut load_failures = self.remaining_load_failures(&places);
        load_failures.extend(transition.load_failures);
        let omissions = transition.omissions.into_iter().chain(transition.waiting);
        self.record_omissions(omissions.collect(), failed, &load_failures);
        let is_halfway = !transition.to_restart.is_empty();
        if transition.placement == *transition.desired.effective() && self.omissions.is_none() && !is_halfway
        {
            self.aborted = None;
        }
        let generation = match &self.applied {
            Some(applied) if is_halfway || self.was_aborted(transition.desired.generation) => {
                applied.generation
            }
            _ => transition.desired.generation,
        };
        let previous = self.applied.replace(AppliedState {
            generation,
            placement: transition.placement,
            inventory: transition.desired.inventory,
            balance_count: transition.desired.balance_count,
            places,
            load_failures,
        });
        self.publish_routes().await;
        // Only changes are logged. Each deployment applies the same placement again, and that of a side is not the operator's.
        let is_new = previous.is_some_and(|previous| previous.generation != generation);
        if is_new && transition.desired.side.is_none() {
            tracing::info!(generation, "placement {generation} is active");
        }
        to_drain.into_iter().for_each(|name| self.launch_drain(name));
        if is_halfway {
            self.drained_for_restart.extend(transition.to_restart);
            // Applies the same desired state again, now with these nodes. Each starts once its old process has ended.
            Box::pin(self.start_transition()).await;
        }
    }

    /// Takes nodes that are not planned out of service, and returns them. A node stays while it serves a handler whose
    /// new node failed.
    fn remove_replaced_nodes(&mut self, plan: &Plan, places: &mut NodesByHandler) -> Vec<NodeName> {
        let planned = plan.nodes.iter().flat_map(|spec| &spec.handlers);
        let unserved: BTreeSet<HandlerName> = planned
            .filter(|handler| !places.contains_key(*handler))
            .cloned()
            .collect();
        let is_replaced = |name: &NodeName, node: &mut ServingNode| {
            if plan.children().contains(&node.spec) {
                return false;
            }
            let is_up = matches!(node.health, NodeHealth::Up);
            let kept: Vec<&HandlerName> = node
                .spec
                .handlers
                .iter()
                .filter(|handler| is_up && unserved.contains(*handler))
                .collect();
            for handler in &kept {
                places.entry((*handler).clone()).or_default().push(name.clone());
            }
            kept.is_empty()
        };
        let replaced = self.serving.extract_if(.., is_replaced);
        replaced.map(|(name, _)| name).collect()
    }

    /// Keeps handlers on the home node if their own node failed and the home node has served them so far.
    fn keep_on_home(&self, transition: &Transition, places: &mut NodesByHandler) {
        let Some(applied) = &self.applied else { return };
        let home = NodeName::home();
        let unplaced = transition
            .desired
            .inventory
            .handlers
            .iter()
            .map(|handler| &handler.name);
        for name in unplaced {
            let was_home = applied
                .places
                .get(name)
                .is_some_and(|nodes| nodes.contains(&home));
            if was_home && !places.contains_key(name) && transition.plan.node_of(name).is_some() {
                places.insert(name.clone(), vec![home.clone()]);
            }
        }
    }

    /// Keeps the old version of each handler whose new version could not be loaded, on all nodes. Schedules a retry.
    fn keep_old_versions(&mut self, transition: &mut Transition) {
        let Some(applied) = self
            .applied
            .as_ref()
            .filter(|_| !transition.failed_updates.is_empty())
        else {
            return;
        };
        let mut inventory = Inventory::clone(&transition.desired.inventory);
        keep_old_files(&mut inventory, &applied.inventory, &transition.failed_updates);
        for handler in &mut inventory.handlers {
            let before = applied
                .inventory
                .handlers
                .iter()
                .find(|before| before.name == handler.name);
            let reason = transition.failed_updates.get(&handler.name);
            if let (Some(before), Some(reason)) = (before.filter(|before| *before != handler), reason) {
                let name = &handler.name;
                transition.omissions.push(format!(
                    "the new version of `{name}` cannot be loaded, the old one stays active: {reason}"
                ));
                *handler = before.clone();
                self.retry_at = Some(Instant::now() + RETRY_PAUSE);
            }
        }
        transition.desired.inventory = Arc::new(inventory);
    }

    /// Returns earlier load failures of child nodes that were not retried by this transition.
    fn remaining_load_failures(&self, places: &NodesByHandler) -> LoadFailures {
        let Some(before) = &self.applied else {
            return LoadFailures::new();
        };
        let is_serving = |places: &NodesByHandler, (handler, node): &(HandlerName, NodeName)| {
            places.get(handler).is_some_and(|nodes| nodes.contains(node))
        };
        let mut load_failures = before.load_failures.clone();
        load_failures.retain(|at, _| {
            at.1 != NodeName::home() && is_serving(places, at) && is_serving(&before.places, at)
        });
        load_failures
    }

    /// Records for the status what could not be served. Schedules a retry if it could succeed later.
    fn record_omissions(&mut self, refused: Vec<String>, failed: Vec<String>, load_failures: &LoadFailures) {
        let load_failures = load_failures
            .iter()
            .map(|((handler, _), reason)| format!("handler `{handler}`: {reason}"));
        let failed: Vec<String> = failed.into_iter().chain(load_failures).collect();
        if !failed.is_empty() {
            self.retry_at = Some(Instant::now() + RETRY_PAUSE);
        }
        let omissions: Vec<String> = refused.into_iter().chain(failed).collect();
        self.omissions = (!omissions.is_empty()).then(|| omissions.join("; "));
        if let Some(omissions) = &self.omissions {
            tracing::warn!("placement is incomplete: {omissions}");
        }
    }

    /// Puts prepared nodes into service. Returns nodes that failed after their process had started.
    fn promote_pending(&mut self) -> Vec<NodeName> {
        let mut failed = Vec::new();
        for (name, pending) in std::mem::take(&mut self.pending) {
            let PendingNode {
                spec,
                phase,
                is_serving,
                ..
            } = pending;
            match phase {
                _ if is_serving => {}
                StartPhase::Ready(route) => {
                    let health = NodeHealth::Up;
                    self.serving.insert(name, ServingNode { spec, route, health });
                }
                StartPhase::Failed { started: true, .. } => failed.push(name),
                _ => {}
            }
        }
        failed
    }

    /// Sends the current routes to all nodes.
    pub(super) async fn publish_routes(&mut self) {
        let Some(applied) = &self.applied else {
            return;
        };
        let mut places = applied.places.clone();
        for (handler, nodes) in &mut places {
            nodes.retain(|node| applied.is_loaded(handler, node));
        }
        let nodes = self.serving.values().map(|node| node.route.clone());
        let nodes = std::iter::once(self.home.clone()).chain(nodes).collect();
        self.routes_generation += 1;
        let routes = routes::build_routes(
            self.routes_generation,
            &applied.placement,
            nodes,
            &places,
            &applied.inventory,
        );
        let publish = self.nodes.publish(Arc::new(routes));
        if tokio::time::timeout(PUBLISH_TIMEOUT, publish).await.is_err() {
            tracing::warn!(
                "some nodes did not apply routes {} in time",
                self.routes_generation
            );
        }
        self.routed.send_replace(Arc::clone(&applied.inventory));
    }
}

/// Keeps the old version of a composed file, and of its other parts, if one of its parts has failed.
fn keep_old_files(inventory: &mut Inventory, before: &Inventory, failed: &BTreeMap<HandlerName, String>) {
    let has_failed = |file: &mut FileRoute| file.parts.iter().any(|part| failed.contains_key(&part.handler));
    let failed_files: Vec<FileRoute> = inventory.files.extract_if(.., has_failed).collect();

    for file in failed_files {
        let others = before
            .handlers
            .iter()
            .filter(|old| file.position(&old.name).is_some() && !failed.contains_key(&old.name));
        for old in others {
            if let Some(handler) = inventory
                .handlers
                .iter_mut()
                .find(|handler| handler.name == old.name)
            {
                handler.clone_from(old);
            }
        }

        let is_same_file = |old: &&FileRoute| {
            old.parts
                .first()
                .is_some_and(|first| file.position(&first.handler) == Some(0))
        };
        inventory
            .files
            .extend(before.files.iter().find(is_same_file).cloned());
    }
}
