//! The settings of a side that can change while its processes run: deliveries, policies, faults, cores and a killed process.

use std::sync::Arc;

use cleave_api::ApiError;
use cleave_placement::Inventory;
use cleave_protocol::api::experiments::Overlay;
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::policy::Policies;
use cleave_protocol::{HandlerName, NodeName};
use tokio_util::sync::DropGuard;

use super::Side;
use super::cores::Cores;
use crate::home::Home;
use crate::policies::APPLY_TIMEOUT;
use crate::queued_edges::{QueuedEdges, edge_timeouts, resolve_queued_edges};
use crate::services::built_in_exports;

/// The operator's handlers, with the deliveries and policies of a side.
pub(super) struct SideRules {
    pub(super) inventory: Inventory,
    queued: QueuedEdges,
    has_policies: bool,
}

/// A process that starts again when this is dropped.
pub(super) struct KilledProcess {
    node: NodeName,
    _down: DropGuard,
}

impl SideRules {
    pub(super) fn resolve(home: &Home, overlay: &Overlay) -> Result<Self, ApiError> {
        let rules = home.handlers.edge_rules_with(&overlay.via)?;
        let queued = resolve_queued_edges(&home.handlers, &rules);
        let has_policies = overlay.policies.unwrap_or_else(|| home.policies.is_enabled());
        let own = home
            .policies
            .for_nodes(home.policies.resolve(&rules), has_policies);

        let mut inventory = Arc::unwrap_or_clone(home.placement.inventory());
        inventory.queued.clone_from(&queued.edges);
        inventory.edge_timeouts = edge_timeouts(&home.handlers, &rules);
        inventory.policies = Policies {
            defaults: own.defaults,
            edges: own.edges,
            ..inventory.policies
        };
        Ok(Self {
            inventory,
            queued,
            has_policies,
        })
    }
}

/// Fails if the overlay that starts a side names one of its processes.
pub(super) fn check_first(overlay: &Overlay) -> Result<(), ApiError> {
    if overlay.killed.is_none() && faulty_replica(overlay).is_none() {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "the side `{}` has no processes yet; start it without `killed` and `replica`, and wait until it is settled",
        overlay.side
    )))
}

fn faulty_replica(overlay: &Overlay) -> Option<(&HandlerName, &NodeName)> {
    let fault = overlay.fault.as_ref()?;
    Some((&fault.handler, fault.replica.as_ref()?))
}

impl Side {
    /// Replaces all settings but the placement. Returns when the running nodes apply them.
    pub(in crate::home) async fn change(&self, overlay: &Overlay) -> Result<(), ApiError> {
        let rules = SideRules::resolve(&self.home, overlay)?;
        self.check_replica(overlay)?;
        let cores = Cores::resolve(overlay.cores.as_ref())?;
        let killed = self.kill(overlay.killed.as_ref())?;
        self.set_cores(cores)?;

        let has_other_rules = *self.placement.inventory() != rules.inventory;
        self.set_rules(rules);
        self.set_faults(overlay).await;

        let applying = async {
            // Neither wait can fail while the side runs.
            if has_other_rules {
                let wanted = self.placement.inventory();
                let _ = self.placement.routed().wait_for(|routed| *routed == wanted).await;
            }
            // Otherwise a client could take the status from before the kill for that after the next start.
            if let Some(handler) = killed {
                let is_down = |status: &PlacementStatus| status.handlers[handler].state != "serving";
                let _ = self.placement.changes().wait_for(is_down).await;
            }
        };
        tokio::time::timeout(APPLY_TIMEOUT, applying).await.map_err(|_| {
            let name = &self.name;
            ApiError::unavailable(format!(
                "not all nodes of the side `{name}` have confirmed its settings; try again"
            ))
        })
    }

    pub(super) fn set_rules(&self, rules: SideRules) {
        self.queued_edges.set_edges(rules.queued.settings);
        let local_node = &self.nodes.local_node;
        *local_node.built_in_exports.lock() = [built_in_exports(), rules.queued.exports].concat();
        local_node.publish_exports();

        self.route_limits.set_enabled(rules.has_policies);
        self.placement.set_inventory(rules.inventory);
    }

    /// Gives the side the operator's faults for their remaining time, and its own.
    pub(super) async fn set_faults(&self, overlay: &Overlay) {
        let mut faults = self.home.nodes.faults().list();
        faults.extend(overlay.fault.clone());
        for replica in faults.iter_mut().filter_map(|fault| fault.replica.as_mut()) {
            *replica = replica.in_side(self.id);
        }

        if !faults.is_empty() {
            self.queues.note_side_fault();
        }
        self.nodes.replace_faults(faults).await;
    }

    fn check_replica(&self, overlay: &Overlay) -> Result<(), ApiError> {
        match faulty_replica(overlay) {
            Some((handler, node)) if !self.nodes_of(handler).contains(&node.in_side(self.id)) => {
                Err(ApiError::not_found(format!(
                    "`{handler}` has no replica `{node}` in the side `{}`; see `placement` of that side",
                    self.name
                )))
            }
            _ => Ok(()),
        }
    }

    /// Kills the first process of a handler, and lets the one that was killed before start again. Returns the handler
    /// unless its process was down already.
    fn kill<'h>(&self, wanted: Option<&'h HandlerName>) -> Result<Option<&'h HandlerName>, ApiError> {
        let mut killed = self.killed.lock();
        let Some(handler) = wanted else {
            *killed = None;
            return Ok(None);
        };

        let not_running = || {
            let name = &self.name;
            ApiError::invalid(format!(
                "no process of the side `{name}` runs `{handler}`; wait until the side is settled"
            ))
        };
        let node = self
            .nodes_of(handler)
            .into_iter()
            .next()
            .ok_or_else(not_running)?;
        if killed.as_ref().is_some_and(|killed| killed.node == node) {
            return Ok(None);
        }

        self.queues.note_side_fault();
        let down = self.nodes.keep_down(&node).ok_or_else(not_running)?;
        *killed = Some(KilledProcess { node, _down: down });
        Ok(Some(handler))
    }

    pub(super) fn nodes_of(&self, handler: &HandlerName) -> Vec<NodeName> {
        let place = self.placement.status().handlers.remove(handler);
        place.map_or_else(Vec::new, |place| place.nodes)
    }
}
