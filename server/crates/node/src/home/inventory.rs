//! Home's handlers for others: passes them to the placement, the queues, the machines and the peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cleave_common::document::{Backup, Declaration, Document, SetAside};
use cleave_placement::Inventory;
use cleave_protocol::HandlerName;

use super::Home;
use super::canaries::add_canaries;
use crate::affinity::resolve_affinities;
use crate::cluster::kubernetes::FetchService;
use crate::demo::labs;
use crate::former_names;
use crate::handler_files::HandlerFiles;
use crate::handlers::PROVIDERS;
use crate::queue_consumers::{handler_problems, missing_callees, receivers};
use crate::queued_edges::{edge_timeouts, resolve_queued_edges};
use crate::services::built_in_exports;

/// Pause between requests for the methods of a gRPC service that does not answer.
const REFLECTION_PAUSE: Duration = Duration::from_secs(5);

/// The one handler that has `/` without a configuration.
pub(crate) const ROOT_HANDLER: Document<BTreeSet<HandlerName>, SetAside> = Document {
    declaration: Declaration {
        name: "root-handler",
        backup: Backup::Always,
        is_replicated: true,
        has_id: false,
        risk: "a handler without a route has `/` only while no other one serves HTTP",
    },
    format: former_names::NAME_LINES,
    on_damage: SetAside,
};

impl Home {
    /// Asks the gRPC services for their methods when that is needed, and has the handlers bound to them.
    pub(super) fn spawn_reflection(self: &Arc<Self>) {
        let home = Arc::clone(self);
        let token = self.background_tasks.token();
        let asking = token.run_until_cancelled_owned(async move {
            let services = &home.local_node.grpc_services;
            let publish = || {
                home.handlers.notify_switched();
                home.handlers.notify_changed();
            };
            let ask = async {
                while services.use_reflection() {
                    if services.reflect().await {
                        publish();
                    }
                    tokio::time::sleep(REFLECTION_PAUSE).await;
                }
            };
            // A call can ask too, and one slow service must not delay the others.
            let follow = async {
                loop {
                    services.schema_changed().await;
                    publish();
                }
            };
            tokio::join!(ask, follow)
        });
        self.background_tasks.spawn("reflection", asking);
    }

    /// Follows the decisions of the policies, for the event log and the edges.
    pub(super) fn follow_decisions(&self) {
        let following = Arc::clone(&self.policies).follow_decisions();
        let following = self.background_tasks.token().run_until_cancelled_owned(following);
        self.background_tasks.spawn("decisions", following);
    }

    /// Holds back the messages of a handler from its stop until the routes know of its start.
    pub(super) fn follow_stopped_handlers(self: &Arc<Self>) {
        let home = Arc::clone(self);
        self.listener_tasks.spawn("stopped-handlers", async move {
            let mut handlers = home.handlers.changes();
            let mut routed = home.placement.routed();
            loop {
                let mut stopped = BTreeSet::from_iter(home.handlers.stopped());
                stopped.extend(routed.borrow_and_update().stopped.iter().cloned());
                home.consumers.set_stopped_handlers(stopped);

                tokio::select! {
                    biased;
                    () = home.listener_tasks.cancelled() => return,
                    changed = handlers.changed() => if changed.is_err() { return },
                    changed = routed.changed() => if changed.is_err() { return },
                }
            }
        });
    }

    /// Earlier releases gave `/` to the default handler without a record of that. They had no record of providers either.
    pub(super) fn adopt_default_root(&self) {
        let root = &self.config.ingress.root;
        if !PROVIDERS.path(&self.data).exists() && HandlerFiles::read(&self.data).owner(root).is_some() {
            ROOT_HANDLER.write_or_warn(&self.data, &BTreeSet::from([root.clone()]));
        }
    }

    /// Gives `/` to the default or a lone web handler. It keeps that address when others follow, also after a restart.
    fn update_root(&self) {
        // At the start, the first web handler that is loaded may not be the only one.
        let is_complete = self.handlers.is_initial_scan_done() || self.handlers.loading().is_empty();
        let mut web = self.handlers.artifacts();
        web.retain(|_, artifact| is_complete && artifact.http);
        let web = Vec::from_iter(web.into_keys());

        let former = ROOT_HANDLER.read(&self.data).unwrap_or_default().pop_first();
        let may_serve_http = |name: &&HandlerName| {
            self.handlers
                .version(name)
                .is_none_or(|version| version.artifact().http)
        };
        let incumbent = former.as_ref().filter(may_serve_http);
        let implicit = self.config.implicit_root(&self.handlers.names(), &web, incumbent);
        if let Some(name) = implicit.as_ref().filter(|_| implicit != former) {
            ROOT_HANDLER.write_or_warn(&self.data, &BTreeSet::from([name.clone()]));
        }

        let root = implicit.unwrap_or_else(|| self.config.ingress.root.clone());
        self.policies.route_limits.set_root(&root);
        self.ingress_routes.set_root(root);
    }

    /// Sends the current handlers to the placement, the queues and the peers.
    pub(super) fn publish_inventory(self: &Arc<Self>) {
        // First, so that the inventory has none of them, unless one has returned.
        let removed = self.handlers.begin_removals();
        let installed = self.handlers.names();
        former_names::record(&self.data, &installed);
        self.edges.set_installed(installed);

        let mut edges = self.handlers.known_edges();
        let warnings = self.handlers.resolve_edge_rules(&edges);
        // Before that, a callee may be missing only because it still loads.
        if self.handlers.is_initial_scan_done() {
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }

        let rules = self.handlers.edge_rules();
        let queued = resolve_queued_edges(&self.handlers, &rules);
        let policies = self.policies.resolve(&rules);
        let problems = queued.problems.iter().map(|(edge, reason)| (edge, reason));
        for (edge, reason) in problems.chain(&policies.problems) {
            tracing::error!("{}", self.config.edge_problem(edge, &edges, reason.clone()));
        }
        // Before the routes lose a deleted handler, so that no attempt is refused.
        let missing = missing_callees(former_names::read(&self.data), &self.handlers);
        self.stores.queues.set_missing_callees(missing);
        self.services.queued_edges.set_edges(queued.settings);
        {
            let mut exports = self.local_node.built_in_exports.lock();
            *exports = built_in_exports();
            exports.extend(queued.exports);
            exports.extend(self.pods.is_some().then(FetchService::export));
        }
        self.local_node.publish_exports();
        let affinities = resolve_affinities(&self.config, &self.handlers);
        for handler in affinities.unknown_parameters.keys() {
            tracing::warn!(handler = %handler, "no function of `{handler}` has its `affinity` parameter; its replicas are selected by load");
        }
        // Before the handlers are read, so that no routes lack both a canary and its promoted version.
        let canaries = self.handlers.canary_routes();
        edges.retain(|edge| edge.callee.is_some());
        let mut inventory = Inventory {
            edges,
            participants: labs::processes(&self.config.lab_handlers),
            affinities: affinities.routes,
            queued: queued.edges,
            edge_timeouts: edge_timeouts(&self.handlers, &rules),
            policies: self.policies.for_nodes(policies, self.policies.is_enabled()),
            ..self.handlers.inventory()
        };
        add_canaries(&mut inventory, canaries);
        if let Some(machines) = &self.machines {
            let components = inventory.handlers.iter().map(|handler| handler.artifact.clone());
            let canaries = inventory.policies.canaries.iter();
            machines.set_components(components.chain(canaries.map(|canary| canary.artifact.clone())));
        }
        self.update_root();
        inventory.policies.ingress_routes = self.ingress_routes.of_every_host();
        inventory.pod_ingress = self.pod_ingress(&inventory);
        self.placement.set_inventory_without(inventory, &removed);
        let problems = handler_problems(&self.config, &self.handlers);
        self.stores.queues.set_handler_problems(problems);
        self.stores.queues.set_receivers(receivers(&self.handlers));
        self.consumers.routes_changed();
        self.spawn_removal(removed);
    }
}
