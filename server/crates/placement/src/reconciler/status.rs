//! The placement status: desired and actual placement, and the state of each handler.

use std::collections::BTreeMap;

use cleave_protocol::NodeName;
use cleave_protocol::api::placement::{HandlerPlace, PlacementStatus};

use super::{NodeHealth, Reconciler};
use crate::node_manager::NodeManager;
use crate::routes::DeployedHandler;

impl<F: NodeManager> Reconciler<F> {
    /// Publishes the status if it has changed.
    pub(super) fn publish_status(&self) {
        let desired = self.desired.borrow().clone();
        // A change that arrived while routes were published is not planned yet.
        let is_changing = self.transition.is_some() || self.desired.has_changed().unwrap_or_default();
        let mut handlers = BTreeMap::new();
        for handler in &desired.inventory.handlers {
            let planned = self.desired_nodes.places.get(&handler.name).cloned();
            let desired_nodes = planned.unwrap_or_else(|| vec![desired.machines.awaited_node(&handler.name)]);
            let (nodes, state) = self.handler_place(handler, &desired_nodes, is_changing);
            let place = HandlerPlace {
                node: nodes.first().cloned(),
                desired_node: desired_nodes[0].clone(),
                nodes,
                desired_nodes,
                state: state.to_owned(),
            };
            handlers.insert(handler.name.clone(), place);
        }
        for name in &desired.inventory.stopped {
            let planned = self.desired_nodes.places.get(name).cloned();
            handlers.insert(name.clone(), HandlerPlace::stopped(planned.unwrap_or_default()));
        }

        let actual_generation = self.applied.as_ref().map_or(0, |applied| applied.generation);
        let all_serve = handlers
            .values()
            .all(|place| place.state == "serving" || place.is_stopped());
        let settled = !is_changing && actual_generation == desired.generation && all_serve;
        let aborted = self
            .aborted
            .as_ref()
            .filter(|aborted| aborted.generation == desired.generation);
        let reasons: Vec<&str> = aborted
            .map(|aborted| &aborted.reason)
            .into_iter()
            .chain(&self.omissions)
            .map(String::as_str)
            .collect();
        let error = (!reasons.is_empty()).then(|| reasons.join("; "));
        self.status.send_if_modified(|status| {
            let next = PlacementStatus {
                generation: desired.generation,
                actual_generation,
                desired: desired.effective().clone(),
                actual: self
                    .applied
                    .as_ref()
                    .map(|applied| applied.placement.clone())
                    .unwrap_or_default(),
                settled,
                // The controller adds it.
                after_tour: None,
                file: status.file.clone(),
                handlers,
                notes: self.desired_nodes.notes.clone(),
                without_machine: self.without_machine.clone(),
                error,
            };
            let changed = *status != next;
            *status = next;
            changed
        });
    }

    fn handler_place(
        &self,
        handler: &DeployedHandler,
        desired: &[NodeName],
        is_changing: bool,
    ) -> (Vec<NodeName>, &'static str) {
        let applied = self.applied.as_ref();
        let nodes = applied
            .and_then(|applied| applied.places.get(&handler.name))
            .cloned()
            .unwrap_or_default();
        let serves = |node: &&NodeName| {
            let serving = self.serving.get(*node);
            let is_up = **node == NodeName::home()
                || serving.is_some_and(|serving| matches!(serving.health, NodeHealth::Up));
            is_up && applied.is_some_and(|applied| applied.is_loaded(&handler.name, node))
        };
        let serving = nodes.iter().filter(serves).count();
        let state = match serving {
            0 if nodes.is_empty() && is_changing => "starting",
            0 => "down",
            _ if serving < nodes.len() => "degraded",
            _ if is_changing && nodes != desired => "moving",
            _ => "serving",
        };
        (nodes, state)
    }
}
