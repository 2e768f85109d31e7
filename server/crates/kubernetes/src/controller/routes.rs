//! `Publisher`: builds and numbers the routes, and knows which of them all pods have.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cleave_placement::reconciler::PUBLISH_TIMEOUT;
use cleave_placement::routes::{build_routes, handler_routes};
use cleave_placement::{Inventory, ReconcilerInput};
use cleave_protocol::api::placement::Placement;
use cleave_protocol::control::{Control, NodeRoute, Permission, Routes};
use cleave_protocol::frame::FrameError;
use cleave_protocol::pod::fetch_function;
use cleave_protocol::{HandlerName, NodeName, http_call};
use cleave_transport::ControlMessage;
use tokio::time::Instant;

use super::member::{EncodedRoutes, Member};
use super::routing::{self, Assignment, Candidate};
use super::{HomeNode, Planned, candidates};
use crate::names::INGRESS_GROUP;

/// Longest wait for pods to compile new versions. Then a pod keeps its old version until it has the new one.
const COMPILE_WAIT_MAX: Duration = Duration::from_secs(30);

/// Everything from which routes are built.
#[derive(PartialEq)]
pub(super) struct Basis {
    pub(super) assignment: Assignment,
    pub(super) inventory: Arc<Inventory>,
    placement: Placement,
    nodes: Vec<NodeRoute>,
    reserved_callers: Vec<(NodeName, HandlerName)>,
}

/// Routes that home has applied.
pub(super) struct Published {
    pub(super) basis: Basis,
    pub(super) routes: Arc<Routes>,
    pub(super) encoded: EncodedRoutes,
    pub(super) failed_on_home: Vec<(HandlerName, String)>,
    at: Instant,
}

#[derive(Default)]
pub(super) struct Publisher {
    latest: Option<Arc<Published>>,
    /// Routes that some pod lacks, oldest first. None is older than [`PUBLISH_TIMEOUT`].
    unconfirmed: VecDeque<Arc<Published>>,
    confirmed: u64,
    compiling_since: Option<Instant>,
}

impl Publisher {
    pub(super) fn latest(&self) -> Option<Arc<Published>> {
        self.latest.clone()
    }

    /// Returns the generation that all pods have.
    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Applies new routes on home, if anything in them has changed. Fails if they are too long for a message.
    pub(super) fn update(
        &mut self,
        planned: &Planned,
        members: &BTreeMap<NodeName, Member>,
        own_route: &NodeRoute,
        is_scaled_to_zero: impl Fn(&str) -> bool,
        home: &dyn HomeNode,
    ) -> Result<(), FrameError> {
        let pods = candidates(members);
        let inventory = self.inventory_to_route(planned, &pods);
        let none = Assignment::default();
        let before = self.latest.as_ref().map(|latest| &latest.basis);
        let assigned = before.map_or(&none, |before| &before.assignment);
        let assignment = routing::assign(&planned.groups, &inventory, &pods, assigned, is_scaled_to_zero);

        let down: BTreeSet<&NodeName> = assignment.down.values().flatten().collect();
        let is_gone =
            |node: &&NodeRoute| down.contains(&node.name) && pods.iter().all(|pod| *pod.node != node.name);
        let mut nodes = vec![own_route.clone()];
        nodes.extend(members.values().filter_map(Member::route));
        nodes.extend(
            before
                .iter()
                .flat_map(|before| &before.nodes)
                .filter(is_gone)
                .cloned(),
        );
        let basis = Basis {
            assignment,
            inventory,
            placement: planned.request.placement.clone(),
            nodes,
            reserved_callers: reserved_callers(&pods),
        };
        if before == Some(&basis) {
            return Ok(());
        }

        // Pods ignore older routes than they have, also from a new home process.
        let own = self.latest.as_ref().map_or(0, |latest| latest.routes.generation);
        let generation = pods
            .iter()
            .map(|pod| pod.report.generation)
            .fold(own, u64::max)
            .saturating_add(1);
        let routes = basis.routes(generation);
        let message = ControlMessage::new(&Control::Routes(Box::new(routes.clone())))?;
        let routes = Arc::new(routes);
        let published = Arc::new(Published {
            failed_on_home: home.apply_routes(&routes),
            basis,
            routes,
            encoded: (generation, Arc::new(message)),
            at: Instant::now(),
        });
        self.unconfirmed.push_back(Arc::clone(&published));
        self.latest = Some(published);
        Ok(())
    }

    /// Returns the requested handlers once the pods have compiled them, and the routed ones until then.
    fn inventory_to_route(&mut self, planned: &Planned, pods: &[Candidate<'_>]) -> Arc<Inventory> {
        let wanted = &planned.request.inventory;
        if let Some(routed) = self.latest.as_ref().map(|latest| &latest.basis.inventory)
            && routed != wanted
            && !routing::is_compiled(wanted, routed, &planned.groups, pods)
            && self.compiling_since.get_or_insert_with(Instant::now).elapsed() < COMPILE_WAIT_MAX
        {
            return Arc::clone(routed);
        }
        self.compiling_since = None;
        Arc::clone(wanted)
    }

    /// Reports the routes that all pods have by now.
    pub(super) fn confirm(
        &mut self,
        members: &BTreeMap<NodeName, Member>,
        input: &ReconcilerInput,
        home: &dyn HomeNode,
    ) {
        let is_done = |published: &mut Arc<Published>| {
            let generation = published.routes.generation;
            published.at.elapsed() >= PUBLISH_TIMEOUT
                || !members.values().any(|member| member.is_behind(generation))
        };
        while let Some(done) = self.unconfirmed.pop_front_if(is_done) {
            self.confirmed = done.routes.generation;
            home.confirm_routes(Arc::clone(&done.routes));
            input.set_routed(&done.basis.inventory);
        }
    }
}

impl Basis {
    fn routes(&self, generation: u64) -> Routes {
        let places = self.assignment.routed();
        let mut routes = build_routes(
            generation,
            &self.placement,
            self.nodes.clone(),
            &places,
            &self.inventory,
        );
        routes.standby = handler_routes(&self.assignment.standby, &self.inventory);
        routes.reserved_callers.clone_from(&self.reserved_callers);

        let mut of_ingress = vec![fetch_function(), http_call::function()];
        of_ingress.extend(self.inventory.pod_ingress.calls.iter().cloned());
        routes.permissions.extend([
            Permission {
                caller: HandlerName::node(),
                functions: vec![fetch_function()],
            },
            Permission {
                caller: HandlerName::ingress(),
                functions: of_ingress,
            },
        ]);
        routes
    }
}

/// Every pod fetches components, and those of the ingress pass requests on until they end.
fn reserved_callers(pods: &[Candidate<'_>]) -> Vec<(NodeName, HandlerName)> {
    let ingress = pods.iter().filter(|pod| pod.group == INGRESS_GROUP);
    let all = pods.iter().map(|pod| (pod.node.clone(), HandlerName::node()));
    all.chain(ingress.map(|pod| (pod.node.clone(), HandlerName::ingress())))
        .collect()
}
