//! `LocalNode`: applies home's routes on one node. Home and its children use the same code.
//!
//! A change has two phases, so that no call fails. *Prepare* loads the handlers that the new routes assign to this
//! node, beside the current ones. *Apply* switches to the new routes. Handlers that are no longer assigned are unloaded
//! later, because calls by the old routes may still arrive.

mod file_instances;
mod side_socket;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_call::dispatch::{Call, Dispatch, Dispatcher, ReplyFuture};
use cleave_common::shutdown::Tasks;
use cleave_protocol::control::{HandlerRoute, NodeRoute, Routes};
use cleave_protocol::parts::ProcessId;
use cleave_protocol::transport::TransportConfig;
use cleave_protocol::{CallError, ErrorCode, HandlerName, NodeName, TransportChoice, TypeHash, http_call};
use cleave_router::{RouteTable, Router, Target};
use cleave_runtime::artifact::Artifact;
use cleave_runtime::{HandlerPolicy, Runtime};
use cleave_transport::{CodecLoopback, ExportEntry, PeerTransport};
use parking_lot::Mutex;

pub(crate) use self::file_instances::ReleaseTimer;
pub(crate) use self::side_socket::{SideSocket, SocketEnd, is_home_of_side};
use super::access_control::{ACCESS_GRACE, AccessControl};
use super::affinity::exported_functions;
use super::grpc_services::GrpcServices;

/// Time for which a handler stays loaded after it moved to another node.
const UNLOAD_GRACE: Duration = Duration::from_secs(5);
const NO_CODE: &str = "its compiled code is neither on disk nor in the memory of the home node";

/// The runtime, router and endpoint of one node.
pub(super) struct LocalNode {
    pub(super) node: NodeName,
    pub(super) runtime: Arc<Runtime>,
    pub(super) router: Arc<Router>,
    pub(super) quic: Arc<PeerTransport>,
    local: Dispatcher,
    /// Like `local`, but through the wire encoding.
    codec_loopback: Dispatcher,
    pub(super) grpc_services: Arc<GrpcServices>,
    pub(super) tasks: Tasks,
    /// Built-in functions and queued edges that home serves to its children.
    pub(super) built_in_exports: Mutex<Vec<ExportEntry>>,
    /// Only home has one, in the node that serves a side.
    pub(super) side_socket: OnceLock<Arc<SideSocket>>,
    routes: Mutex<Arc<Routes>>,
    /// Permissions of callers on this node.
    access: Mutex<AccessControl>,
    /// Handlers that the last prepared routes assign to this node, applied or not. They must not be unloaded. The lock
    /// is held while handlers are loaded or unloaded.
    assigned: Mutex<Vec<HandlerName>>,
    nodes_with_parts: Mutex<file_instances::NodesWithParts>,
    /// Only a pod outlives home.
    is_home_away: AtomicBool,
}

/// Fails calls at once, so that a handler which can do without its state does not wait for a connection each time.
struct HomeAway;

impl Dispatch for HomeAway {
    fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
        let error = CallError::new(
            ErrorCode::Unreachable,
            "the home node is away; see `kubectl get pods`",
        );
        Box::pin(std::future::ready(Err(error.unsent())))
    }
}

impl LocalNode {
    /// Combines the parts of a node, which has no routes yet. `local` is the dispatcher that `quic` serves.
    pub(super) fn new(
        runtime: Arc<Runtime>,
        router: Arc<Router>,
        local: Dispatcher,
        quic: Arc<PeerTransport>,
        grpc_services: Arc<GrpcServices>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: quic.node().clone(),
            grpc_services,
            runtime,
            router,
            quic,
            codec_loopback: CodecLoopback::wrap(Arc::clone(&local)),
            local,
            tasks: tasks.child(),
            built_in_exports: Mutex::default(),
            side_socket: OnceLock::new(),
            routes: Mutex::default(),
            access: Mutex::default(),
            assigned: Mutex::default(),
            nodes_with_parts: Mutex::default(),
            is_home_away: AtomicBool::new(false),
        })
    }

    /// Returns the current routes.
    pub(super) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.routes.lock())
    }

    /// Makes only the built-in services of home reachable. A new node needs them before it applies its first routes,
    /// because instances start with their settings.
    pub(super) fn route_built_ins(&self, routes: &Routes) {
        let routes = Routes {
            nodes: routes.nodes.clone(),
            transport: routes.transport,
            ..Routes::default()
        };
        let table = RouteTable::build(&routes, |node, config| {
            self.dispatch_target(&routes, node, config)
        });
        self.router.swap(table);
    }

    /// Loads the handlers that the routes assign to this node. Returns those that failed, with the reason.
    pub(super) fn prepare(&self, routes: &Routes) -> Vec<(HandlerName, String)> {
        if self.generation() == 0 {
            self.route_built_ins(routes);
        }
        self.access.lock().prepare(&self.quic, routes);
        // A new version calls as soon as it is loaded, and needs its field numbers then.
        self.grpc_services.apply(&routes.services);
        let mut prepared = self.assigned.lock();
        *prepared = loaded_by(routes, &self.node);
        let deployed: HashMap<_, _> = self
            .runtime
            .deployed()
            .into_iter()
            .map(|(name, artifact, policy)| (name, (artifact.hash.clone(), policy)))
            .collect();
        let mut failed = Vec::new();
        let is_own = |handler: &&HandlerRoute| handler.node == self.node;
        // A pod may still compile what gets no calls yet.
        let standby = routes.standby.iter().filter(is_own);
        let standby = standby.filter(|handler| self.runtime.has_compiled(&handler.artifact));
        for handler in routes.handlers.iter().filter(is_own).chain(standby) {
            let policy = HandlerPolicy {
                limits: handler.limits,
                grants: handler.grants.clone(),
            };
            let wanted = (handler.artifact.clone(), policy);
            let file = routes
                .files
                .iter()
                .find(|file| file.position(&handler.name).is_some());
            let is_same_file = self.runtime.file_version(&handler.name) == file.map(|file| file.version);
            if is_same_file && deployed.get(&handler.name) == Some(&wanted) {
                continue;
            }
            let outcome = match self.runtime.cached_artifact(&handler.artifact) {
                Some(artifact) => self
                    .runtime
                    .deploy_part(&handler.name, &artifact, wanted.1, file)
                    .map_err(|error| error.to_string()),
                None => Err(NO_CODE.to_owned()),
            };
            if let Err(reason) = outcome {
                tracing::warn!(handler = %handler.name, "cannot load handler `{}`: {reason}", handler.name);
                failed.push((handler.name.clone(), reason));
            }
        }
        self.prepare_canaries(routes);
        self.publish_exports();
        failed
    }

    /// Starts, changes and ends the canaries of the loaded handlers. A promoted version must be deployed before. If a
    /// canary cannot be loaded, the stable version serves all calls, and home misses the canary in the metrics.
    fn prepare_canaries(&self, routes: &Routes) {
        for (name, ..) in self.runtime.deployed() {
            let mut canaries = routes.policies.0.canaries.iter();
            let Some(canary) = canaries.find(|canary| canary.handler == name) else {
                self.runtime.end_canary(&name);
                continue;
            };
            let outcome = match self.runtime.cached_artifact(&canary.artifact) {
                Some(artifact) => {
                    (self.runtime.set_canary(canary, &artifact)).map_err(|error| error.to_string())
                }
                None => Err(NO_CODE.to_owned()),
            };
            if let Err(reason) = outcome {
                tracing::warn!(handler = %name, "cannot load the canary of `{name}`: {reason}");
                self.runtime.end_canary(&name);
            }
        }
    }

    /// Switches to these routes. Handlers that they do not assign are unloaded later.
    pub(super) fn apply(self: &Arc<Self>, routes: &Arc<Routes>) {
        *self.routes.lock() = Arc::clone(routes);
        self.access.lock().apply(&self.quic, routes);
        if let Some(socket) = self.side_socket.get() {
            socket.apply(routes, |node| self.target_of(node, &routes.transport).dispatcher);
        }

        self.swap_table(routes);
        self.apply_files();
        self.router.edges().set_routes(routes);
        self.schedule_unload(routes.generation);
    }

    fn swap_table(&self, routes: &Routes) {
        let table = RouteTable::build(routes, |node, config| self.dispatch_target(routes, node, config));
        let services = self.grpc_services.apply(&routes.services);
        let processes = self.processes_with_parts(routes);
        self.router
            .swap(table.with_services(services).with_processes(processes));
    }

    /// Sets whether calls to home fail without an attempt. No routes may be applied meanwhile.
    pub(super) fn set_home_away(&self, is_away: bool) {
        self.is_home_away.store(is_away, Ordering::Relaxed);
        self.swap_table(&self.routes());
    }

    /// Reports that the process of another node has ended. Calls to it fail, and replaced routes grant it nothing more.
    pub(super) fn peer_down(&self, node: &NodeName, incarnation: u64) {
        self.quic.peer_down(node, incarnation);
        self.access.lock().withdraw_ended(&self.quic);
        self.runtime.release_members_of(ProcessId::new(node, incarnation));
        self.apply_files();
    }

    /// Returns true if the current routes assign a handler to this node.
    pub(super) fn serves(&self, handler: &HandlerName) -> bool {
        served_by(&self.routes(), &self.node).contains(handler)
    }

    /// Ends the instances of a handler on this node, as a crash would. Further calls get new instances.
    pub(super) fn kill(&self, handler: &HandlerName) {
        // With the lock, no other version is deployed meanwhile.
        let _assigned = self.assigned.lock();
        if let Err(error) = self.runtime.kill(handler) {
            tracing::error!(handler = %handler, "cannot kill `{handler}`, because it would not start again: {error}");
        }
    }

    /// Returns the generation of the current routes.
    pub(super) fn generation(&self) -> u64 {
        self.routes.lock().generation
    }

    /// Returns the dispatcher for calls to a node: within this process, or over the network.
    fn dispatch_target(&self, routes: &Routes, node: &NodeName, config: &TransportConfig) -> Option<Target> {
        if *node == self.node {
            return Some(self.local_target(config));
        }
        let route = routes.nodes.iter().find(|route| route.name == *node)?;
        Some(self.target_of(route, config))
    }

    fn local_target(&self, config: &TransportConfig) -> Target {
        let dispatcher = match config.in_process {
            TransportChoice::Codec => &self.codec_loopback,
            _ => &self.local,
        };
        Target {
            dispatcher: Arc::clone(dispatcher),
            transport: config.in_process.transport(),
        }
    }

    fn target_of(&self, route: &NodeRoute, config: &TransportConfig) -> Target {
        if route.name == self.node {
            return self.local_target(config);
        }

        let config = &self.transport_with(&route.name, config);
        let client = self.quic.client_with_transport(
            config.between_nodes,
            config.emulation,
            &route.name,
            route.address,
            route.incarnation,
        );
        let transport = self.quic.transport_to(route.address, config.between_nodes);
        let dispatcher = match self.side_socket.get() {
            _ if self.is_home_away.load(Ordering::Relaxed) && route.name == NodeName::home() => {
                Arc::new(HomeAway) as Dispatcher
            }
            Some(socket) if !is_home_of_side(&route.name) => socket.add_to_client(client),
            _ => client as Dispatcher,
        };
        Target {
            dispatcher,
            transport: transport.transport(),
        }
    }

    /// Calls between home and `side-N.home` stand for calls within one process, so they get the cheapest transport.
    fn transport_with(&self, node: &NodeName, config: &TransportConfig) -> TransportConfig {
        if node.without_side() != self.node.without_side() {
            return *config;
        }

        TransportConfig {
            between_nodes: TransportChoice::Uds,
            ..TransportConfig::default()
        }
    }

    fn schedule_unload(self: &Arc<Self>, generation: u64) {
        let local_node = Arc::clone(self);
        let token = self.tasks.token();
        self.tasks.spawn("unload", async move {
            tokio::select! {
                () = token.cancelled() => return,
                () = tokio::time::sleep(UNLOAD_GRACE) => {}
            }
            let routes = local_node.routes();
            if routes.generation != generation {
                return;
            }
            let unloaded = local_node.unload_unassigned(&served_by(&routes, &local_node.node));
            if !unloaded.is_empty() {
                // The allocators would keep what their instances and their code have used.
                let runtime = Arc::clone(&local_node.runtime);
                let _ = tokio::task::spawn_blocking(move || runtime.release_memory(unloaded)).await;
            }
            // `UNLOAD_GRACE` has passed already.
            let rest = ACCESS_GRACE.saturating_sub(UNLOAD_GRACE);
            if token
                .run_until_cancelled(tokio::time::sleep(rest))
                .await
                .is_some()
            {
                let has_shrunk = local_node.access.lock().prune_expired(&local_node.quic);
                if has_shrunk {
                    let _ = tokio::task::spawn_blocking(|| cleave_os::system().release_memory()).await;
                }
            }
        });
    }

    /// Unloads handlers that neither `assigned` nor the routes in preparation contain. Returns their components.
    fn unload_unassigned(&self, assigned: &[HandlerName]) -> Vec<Arc<Artifact>> {
        let prepared = self.assigned.lock();
        let mut unloaded = Vec::new();
        for (name, artifact, _) in self.runtime.deployed() {
            if !assigned.contains(&name) && !prepared.contains(&name) {
                self.runtime.undeploy(&name);
                unloaded.push(artifact);
            }
        }
        self.publish_exports();
        unloaded
    }

    /// Sends the list of functions on this node to the peers.
    pub(super) fn publish_exports(&self) {
        let mut exports = self.built_in_exports.lock().clone();
        let current = self
            .runtime
            .deployed()
            .into_iter()
            .map(|(name, artifact, _)| (name, artifact));
        for (handler, artifact) in self.runtime.former_parts().into_iter().chain(current) {
            for function in exported_functions(&artifact) {
                exports.push(ExportEntry {
                    handler: handler.clone(),
                    function: (*function.path).clone(),
                    type_hash: function.hash,
                });
            }
            if artifact.http {
                exports.push(ExportEntry {
                    handler,
                    function: http_call::function(),
                    type_hash: TypeHash([0; 16]),
                });
            }
        }
        if let Err(error) = self.quic.set_exports(exports) {
            tracing::error!(%error, "cannot send the list of exports to the peers");
        }
    }
}

/// Returns the handlers that a node must have loaded, whether they get calls there or not.
pub(super) fn loaded_by(routes: &Routes, node: &NodeName) -> Vec<HandlerName> {
    let own = routes.loaded().filter(|handler| handler.node == *node);
    own.map(|handler| handler.name.clone()).collect()
}

/// Returns the handlers that the routes assign to a node.
pub(super) fn served_by(routes: &Routes, node: &NodeName) -> Vec<HandlerName> {
    let own = routes.handlers.iter().filter(|handler| handler.node == *node);
    own.map(|handler| handler.name.clone()).collect()
}
