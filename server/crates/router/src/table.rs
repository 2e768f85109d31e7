//! `RouteTable`: an immutable snapshot of the routes, replaced as a whole.
//!
//! It is built from the home node's [`Routes`] and the dispatchers of the nodes. Resolving takes no lock, and allocates
//! nothing for a known interface name. `replica` chooses between several nodes. The table owns all cached routes, so
//! that they are dropped together.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use cleave_call::dispatch::{Call, Dispatcher};
use cleave_call::faults::ActiveFault;
use cleave_protocol::api::placement::REPLICAS_MAX;
use cleave_protocol::control::{HandlerRoute, Routes};
use cleave_protocol::http_call::IngressRoute;
use cleave_protocol::parts::ProcessId;
use cleave_protocol::policy::{DefaultPolicies, EdgePolicyRoute};
use cleave_protocol::transport::TransportConfig;
use cleave_protocol::{
    CallError, ErrorCode, HandlerName, InterfaceName, NodeName, Transport, builtin, http_call,
};
use parking_lot::Mutex;
use rustc_hash::{FxHashMap, FxHashSet};

use super::replica::{ChosenReplica, Replicas, Target, lookup_keys};
use super::unbound_routes::UnboundRoutes;
use crate::edges::{EdgeCounters, EdgeKey};

/// Default time of an attempt of a message, which can be less than that of requests.
const ATTEMPT_TIME: Duration = Duration::from_secs(60);

/// The result of resolving a call.
pub(super) struct Resolved<'t> {
    /// Handler that serves the call, as named in edges and spans.
    pub(super) callee: &'t HandlerName,
    /// Handler that the target is called with: the callee, or `queue`.
    pub(super) handler: &'t HandlerName,
    /// Nodes that serve the call.
    pub(super) replicas: &'t Arc<Replicas>,
    /// The shorter of the timeouts configured for the edge and the callee.
    pub(super) timeout: Option<Duration>,
    /// The handler in whose section that is set, unless it is the edge's.
    pub(super) timeout_section: Option<&'t HandlerName>,
}

/// The route of an edge's calls, resolved in one table.
pub(super) struct Route {
    /// Handler that serves the calls, as named in edges and spans.
    pub(super) callee: HandlerName,
    /// Handler that the target is called with: the callee, or `queue`.
    pub(super) handler: HandlerName,
    pub(super) replicas: Arc<Replicas>,
    /// Dispatcher that the callee bound to these calls, if exactly one node serves them and there are no faults.
    pub(super) bound_dispatcher: Option<Target>,
    /// Injected faults that the calls meet, usually none.
    pub(super) faults: Vec<Arc<ActiveFault>>,
    pub(super) policy: Option<Arc<EdgePolicyRoute>>,
    pub(super) timeout: Option<Duration>,
    pub(super) timeout_section: Option<HandlerName>,
    /// Time that the callee must have had before a missed deadline counts against it.
    pub(super) usual_time: Duration,
    pub(super) counters: Arc<EdgeCounters>,
    /// True if the replies are HTTP responses.
    pub(super) is_http: bool,
    pub(super) placement: Arc<str>,
    /// Version that the table had when the route was resolved.
    pub(super) version: u64,
    /// The edge's name in spans, as `checkout -> shop:email/email`.
    pub(super) edge: Arc<str>,
    pub(super) processes: Arc<Processes>,
}

/// The processes that can have instances of parts, also of former versions and placements.
pub type Processes = FxHashMap<ProcessId, Target>;

impl Route {
    /// Chooses the target of a call, see [`Replicas::choose`]. A call between parts has only one: the process with the
    /// instance of its callee.
    pub(super) fn choose(
        &self,
        call: &Call,
        refused_by: u32,
    ) -> Result<(&Target, Option<ChosenReplica<'_>>), CallError> {
        let is_queued = self.handler != self.callee;
        let Some(part) = call.part.as_ref().filter(|_| !is_queued) else {
            let chosen = self.replicas.choose(call, refused_by);
            return chosen.ok_or_else(|| node_down_error(&self.callee));
        };

        let process = part.process().ok_or_else(|| handler_down_error(&self.callee))?;
        let target = self
            .replicas
            .in_process(process)
            .or_else(|| self.processes.get(&process));
        let target = target.ok_or_else(|| node_down_error(&self.callee))?;
        Ok((target, None))
    }
}

/// A handler and the nodes that serve it.
#[derive(Default)]
struct ServedHandler {
    replicas: Arc<Replicas>,
    timeout: Option<Duration>,
    /// For a part of a composed file, the handler whose settings it has.
    section: Option<HandlerName>,
}

/// The route of an edge that uses a queue.
struct QueuedRoute {
    callee: HandlerName,
    queue: HandlerName,
    replicas: Arc<Replicas>,
}

/// Replicas of each possible callee, for an edge with its own transport settings.
type TransportOverride = FxHashMap<HandlerName, Arc<Replicas>>;

/// Values by caller and interface. An interface is stored by its exact name and by its semver range.
type ByEdge<T> = FxHashMap<HandlerName, FxHashMap<String, T>>;

/// Routes by handler and by interface.
#[derive(Default)]
pub struct RouteTable {
    /// Unique in this process. 0 for the empty table. It changes with the injected faults, which invalidates the cached
    /// routes.
    version: AtomicU64,
    placement: Arc<str>,
    handlers: FxHashMap<HandlerName, ServedHandler>,
    /// Handlers that a user has stopped.
    stopped: FxHashSet<HandlerName>,
    /// Stands for a part that only a former version of its file has.
    former_part: ServedHandler,
    pub(super) processes: Arc<Processes>,
    /// Providers by exact name of every exported version, and by semver range.
    interfaces: FxHashMap<String, Arc<[HandlerName]>>,
    /// Handlers that serve HTTP. A request always names one, so none is the provider of its interface.
    web_handlers: FxHashSet<HandlerName>,
    /// Providers of edges that do not use the interface's first provider.
    edge_providers: ByEdge<HandlerName>,
    queued: ByEdge<Arc<QueuedRoute>>,
    timeouts: ByEdge<Duration>,
    default_policies: DefaultPolicies,
    ingress_timeout: Duration,
    ingress_routes: Vec<IngressRoute>,
    edge_policies: ByEdge<Arc<EdgePolicyRoute>>,
    /// Replicas of edges with their own transport settings.
    transport_overrides: Vec<TransportOverride>,
    override_index: ByEdge<usize>,
    /// Routes cached by `BoundRoute`, which holds them weakly. They are dropped with the table.
    cached_routes: Mutex<Vec<Arc<Route>>>,
    /// Routes of all other calls.
    pub(super) unbound_routes: UnboundRoutes,
}

impl RouteTable {
    /// Builds the table of one node. `target` returns the dispatcher for a node and transport, or `None` if the node
    /// cannot be reached. The home node serves the built-in interfaces and accepts the calls of queued edges.
    pub fn build(routes: &Routes, target: impl Fn(&NodeName, &TransportConfig) -> Option<Target>) -> Self {
        let node = |name: &NodeName| target(name, &routes.transport);
        let mut table = Self {
            version: AtomicU64::new(new_version()),
            placement: Arc::from(routes.placement.as_str()),
            default_policies: routes.policies.0.defaults,
            ingress_timeout: Duration::from_millis(routes.policies.0.ingress_timeout_ms),
            ingress_routes: routes.policies.0.ingress_routes.clone(),
            stopped: routes.policies.0.stopped.iter().cloned().collect(),
            ..Self::default()
        };
        table.add_handlers(routes, node);
        let home = node(&NodeName::home());
        if let Some(home) = &home {
            for name in [HandlerName::state(), HandlerName::queue()] {
                let mut served = ServedHandler::default();
                served.replicas_mut().push(&NodeName::home(), home.clone());
                table.handlers.insert(name, served);
            }
        }
        for route in &routes.interfaces {
            let providers: Arc<[HandlerName]> = route.providers.clone().into();
            for key in lookup_keys(&route.interface) {
                table.interfaces.insert(key, Arc::clone(&providers));
            }
        }
        let web_handlers = routes.handlers.iter().filter(|handler| handler.http);
        table.web_handlers = web_handlers.map(|handler| handler.name.clone()).collect();
        for edge in &routes.edge_providers {
            insert_edge(
                &mut table.edge_providers,
                &edge.caller,
                &edge.interface,
                &edge.provider,
            );
        }
        for edge in &routes.queued_edges {
            // Messages wait while no node serves the callee. Its name is then taken from the queue's.
            let queue_callee = edge
                .queue
                .as_str()
                .rsplit_once('.')
                .and_then(|(_, callee)| HandlerName::parse(callee).ok());
            let callee = table
                .provider(&edge.caller, &edge.interface)
                .cloned()
                .or(queue_callee);
            if let (Some(callee), Some(home)) = (callee, &home) {
                let mut replicas = Replicas::default();
                let target = Target {
                    transport: Transport::Queue,
                    ..home.clone()
                };
                replicas.push(&NodeName::home(), target);
                let route = Arc::new(QueuedRoute {
                    callee,
                    queue: HandlerName::queue(),
                    replicas: Arc::new(replicas),
                });
                insert_edge(&mut table.queued, &edge.caller, &edge.interface, &route);
            }
        }
        for edge in &routes.edge_timeouts {
            let timeout = Duration::from_millis(edge.timeout_ms);
            insert_edge(&mut table.timeouts, &edge.caller, &edge.interface, &timeout);
        }
        for edge in &routes.policies.0.edges {
            insert_edge(
                &mut table.edge_policies,
                &edge.caller,
                &edge.interface,
                &Arc::new(edge.clone()),
            );
        }
        table.apply_transport_overrides(routes, target);
        table
    }

    fn add_handlers(&mut self, routes: &Routes, target: impl Fn(&NodeName) -> Option<Target>) {
        let incarnations: FxHashMap<_, _> = routes
            .nodes
            .iter()
            .map(|node| (&node.name, node.incarnation))
            .collect();

        // The replica of a group keeps its calls within its process, as a replicated monolith does.
        let is_local = |target: &Target| !target.transport.is_between_nodes();
        let mut targets = Vec::from_iter(
            routes
                .handlers
                .iter()
                .map(|handler| (handler, target(&handler.node))),
        );
        choose_among_many(routes, &mut targets);
        let local = targets
            .iter()
            .filter(|(_, target)| target.as_ref().is_some_and(is_local));
        let local: FxHashSet<_> = local.map(|(handler, _)| &handler.name).collect();
        // The ingress of a pod is one more caller in its process.
        let has_ingress = routes
            .ingress_pods()
            .any(|pod| target(pod).as_ref().is_some_and(is_local));
        let stays_local = |name: &HandlerName| {
            (local.len() > 1 || has_ingress)
                && local.contains(name)
                && routes.affinities.iter().all(|affinity| affinity.handler != *name)
        };

        for (handler, target) in targets {
            if let Some(target) = target.filter(|target| is_local(target) || !stays_local(&handler.name)) {
                let served = self
                    .handlers
                    .entry(handler.name.clone())
                    .or_insert_with(|| ServedHandler {
                        replicas: Arc::new(Replicas::new(self.default_policies)),
                        timeout: handler.limits.timeout_ms.map(Duration::from_millis),
                        section: handler.grants.section.clone(),
                    });
                let process = (incarnations.get(&handler.node).copied(), handler.artifact.clone());
                served.replicas_mut().push_process(&handler.node, process, target);
            }
        }
        for affinity in &routes.affinities {
            if let Some(served) = self.handlers.get_mut(&affinity.handler) {
                served.replicas_mut().set_affinity(affinity);
            }
        }
    }

    /// Adds gRPC services. This node calls them itself, so no transport settings apply to them.
    #[must_use]
    pub fn with_services(mut self, services: Vec<(HandlerName, Dispatcher)>) -> Self {
        for (name, dispatcher) in services {
            let transport = Transport::External;
            let replicas = self.handlers.entry(name).or_default().replicas_mut();
            replicas.push(
                &NodeName::home(),
                Target {
                    dispatcher,
                    transport,
                },
            );
        }
        self
    }

    /// Adds the processes that calls between parts can name.
    #[must_use]
    pub fn with_processes(mut self, processes: Processes) -> Self {
        self.processes = Arc::new(processes);
        self
    }

    /// Creates the dispatchers of edges with their own transport settings.
    fn apply_transport_overrides(
        &mut self,
        routes: &Routes,
        target: impl Fn(&NodeName, &TransportConfig) -> Option<Target>,
    ) {
        for edge in routes
            .edge_transports
            .iter()
            .filter(|edge| edge.transport != routes.transport)
        {
            // A caller can select any of them by name.
            let callees: Vec<&HandlerName> = if edge.interface.as_str() == http_call::INTERFACE {
                self.web_handlers.iter().collect()
            } else {
                let own = self.provider(&edge.caller, &edge.interface);
                self.providers(&edge.interface).iter().chain(own).collect()
            };
            let over_transport = |callee: &HandlerName| {
                let replicas = &self.handlers.get(callee)?.replicas;
                let replicas = replicas.over_transport(|node| target(node, &edge.transport));
                Some((callee.clone(), Arc::new(replicas)))
            };
            let transport_override = callees.into_iter().filter_map(over_transport).collect();
            let index = self.transport_overrides.len();
            self.transport_overrides.push(transport_override);
            insert_edge(&mut self.override_index, &edge.caller, &edge.interface, &index);
        }
    }

    /// Takes over what an older table knows about the replicas.
    #[must_use]
    pub(super) fn inherit_counters(mut self, older: &Self) -> Self {
        for (name, served) in &mut self.handlers {
            if let Some(before) = older.handlers.get(name) {
                served.replicas_mut().inherit(&before.replicas);
            }
        }
        for (callee, replicas) in self.transport_overrides.iter_mut().flatten() {
            if let Some(served) = self.handlers.get(callee) {
                Arc::get_mut(replicas)
                    .expect("a table that is being built is not shared")
                    .inherit_in_flight(&served.replicas);
            }
        }
        self
    }

    /// Returns a number that is unique among the tables of this process. A cached route is valid while it is the same.
    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Drops the cached routes, because the injected faults have changed. Calls in flight keep theirs.
    pub(super) fn invalidate_routes(&self) {
        self.version.store(new_version(), Ordering::Release);
        self.cached_routes.lock().clear();
        self.unbound_routes.clear();
    }

    /// Keeps a cached route for as long as this table exists.
    pub(super) fn retain_route(&self, route: &Arc<Route>) {
        let mut routes = self.cached_routes.lock();
        routes.push(Arc::clone(route));
    }

    pub(super) fn default_policies(&self) -> DefaultPolicies {
        self.default_policies
    }

    pub(super) fn ingress_route(&self, path: &str) -> Option<&IngressRoute> {
        self.ingress_routes
            .iter()
            .find(|route| route.strip(path).is_some())
    }

    pub(super) fn edge_policy(
        &self,
        caller: &HandlerName,
        interface: &InterfaceName,
    ) -> Option<&Arc<EdgePolicyRoute>> {
        find_edge(&self.edge_policies, caller, interface)
    }

    /// Returns [`Route::usual_time`]. A caller has used a part of its own time, so half of that is enough.
    pub(super) fn usual_time(&self, caller: &HandlerName, timeout: Option<Duration>) -> Duration {
        let of_caller = self
            .handlers
            .get(caller)
            .and_then(|caller| caller.timeout)
            .unwrap_or(Duration::MAX)
            .min(self.ingress_timeout)
            .min(ATTEMPT_TIME);
        timeout.unwrap_or(Duration::MAX).min(of_caller / 2)
    }

    /// Returns the nodes whose replica of an edge's callee is ejected.
    pub(super) fn ejected(&self, edge: &EdgeKey) -> Vec<NodeName> {
        self.handlers
            .get(&edge.callee)
            .map_or_else(Vec::new, |served| served.replicas.ejected())
    }

    /// Returns the mode of the applied placement.
    pub fn placement(&self) -> &Arc<str> {
        &self.placement
    }

    /// Returns the handler that serves an interface to a caller: the edge's own provider, or the first one other than
    /// the caller. A handler never serves itself, so an edge that names its caller has none.
    pub fn provider(&self, caller: &HandlerName, interface: &InterfaceName) -> Option<&HandlerName> {
        if let Some(provider) = find_edge(&self.edge_providers, caller, interface) {
            return (provider != caller).then_some(provider);
        }
        self.providers(interface).iter().find(|name| *name != caller)
    }

    fn providers(&self, interface: &InterfaceName) -> &[HandlerName] {
        if let Some(built_in) = builtin::provider(interface.as_str()) {
            return std::slice::from_ref(built_in);
        }
        let exact = self.interfaces.get(interface.as_str());
        let providers = exact.or_else(|| self.interfaces.get(interface.semver_range()));
        providers.map_or(&[], AsRef::as_ref)
    }

    pub(super) fn resolve<'t>(&'t self, call: &'t Call) -> Result<Resolved<'t>, CallError> {
        let interface = &call.function.interface;
        if let Some(name) = call.handler.as_ref().filter(|_| call.part.is_none()) {
            self.check_is_not_stopped(name)?;
            let (handler, served) = self.handlers.get_key_value(name).ok_or_else(|| {
                let message = format!("handler `{name}` is not running; see `cleave handler ls`");
                CallError::new(ErrorCode::NotFound, message)
            })?;
            return Ok(self.resolve_callee(call, handler, served));
        }
        if let Some(route) = find_edge(&self.queued, &call.caller, interface) {
            return Ok(Resolved {
                callee: &route.callee,
                handler: &route.queue,
                replicas: &route.replicas,
                timeout: None,
                timeout_section: None,
            });
        }
        if let Some(part) = &call.handler {
            self.check_is_not_stopped(part)?;
            let served = self.handlers.get(part).unwrap_or(&self.former_part);
            return Ok(self.resolve_callee(call, part, served));
        }
        let callee = self.provider(&call.caller, interface).ok_or_else(|| {
            let message = format!("no handler provides `{interface}`; add a component that exports it");
            CallError::new(ErrorCode::NotFound, message)
        })?;
        self.check_is_not_stopped(callee)?;
        let served = self.handlers.get(callee).ok_or_else(|| {
            if self.providers(interface).contains(callee) {
                return node_down_error(callee);
            }
            // The provider of an edge stays its only one while it is loading or rejected.
            handler_down_error(callee)
        })?;
        Ok(self.resolve_callee(call, callee, served))
    }

    /// Returns the handler that a call which is not queued is meant for, whether it runs or not.
    pub(super) fn intended_callee<'t>(&'t self, call: &'t Call) -> Option<&'t HandlerName> {
        let named = call.handler.as_ref();
        named.or_else(|| self.provider(&call.caller, &call.function.interface))
    }

    fn check_is_not_stopped(&self, callee: &HandlerName) -> Result<(), CallError> {
        if self.stopped.contains(callee) {
            let message = format!("`{callee}` is stopped; run `cleave handler start {callee}`");
            return Err(CallError::stopped(message));
        }
        Ok(())
    }

    fn resolve_callee<'t>(
        &'t self,
        call: &Call,
        callee: &'t HandlerName,
        served: &'t ServedHandler,
    ) -> Resolved<'t> {
        let edge = find_edge(&self.timeouts, &call.caller, &call.function.interface).copied();
        let transport_override = find_edge(&self.override_index, &call.caller, &call.function.interface);
        let replicas = transport_override.and_then(|index| self.transport_overrides.get(*index)?.get(callee));
        let timeout = edge.into_iter().chain(served.timeout).min();
        let section = served.section.as_ref().unwrap_or(callee);
        Resolved {
            callee,
            handler: callee,
            replicas: replicas.unwrap_or(&served.replicas),
            timeout,
            timeout_section: (timeout == served.timeout).then_some(section),
        }
    }
}

impl ServedHandler {
    /// Returns the replicas for changes while the table is being built.
    fn replicas_mut(&mut self) -> &mut Replicas {
        Arc::get_mut(&mut self.replicas).expect("a table that is being built is not shared")
    }
}

/// A table has only the first [`REPLICAS_MAX`] replicas of a handler, and Kubernetes can start more. Each process then puts
/// others first, so that all get calls. Replicas with an affinity keep their order, because all nodes must choose alike.
fn choose_among_many(routes: &Routes, targets: &mut [(&HandlerRoute, Option<Target>)]) {
    static ORDER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

    for replicas in targets.chunk_by_mut(|one, other| one.0.name == other.0.name) {
        let mut affinities = routes.affinities.iter();
        if replicas.len() > REPLICAS_MAX as usize
            && affinities.all(|affinity| affinity.handler != replicas[0].0.name)
        {
            replicas.sort_by_cached_key(|(handler, target)| {
                let is_remote = target
                    .as_ref()
                    .is_none_or(|target| target.transport.is_between_nodes());
                (is_remote, ORDER.hash_one(&handler.node))
            });
        }
    }
}

fn new_version() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

fn handler_down_error(callee: &HandlerName) -> CallError {
    let message = format!("`{callee}` is down; see `cleave handler ls`");
    CallError::new(ErrorCode::Unreachable, message)
}

pub(super) fn node_down_error(callee: &HandlerName) -> CallError {
    let message = format!("`{callee}` is down, its node is restarting");
    CallError::new(ErrorCode::Unreachable, message)
}

fn insert_edge<T: Clone>(edges: &mut ByEdge<T>, caller: &HandlerName, interface: &InterfaceName, value: &T) {
    let of_caller = edges.entry(caller.clone()).or_default();
    of_caller.extend(lookup_keys(interface).map(|key| (key, value.clone())));
}

fn find_edge<'e, T>(edges: &'e ByEdge<T>, caller: &HandlerName, interface: &InterfaceName) -> Option<&'e T> {
    let of_caller = edges.get(caller)?;
    of_caller
        .get(interface.as_str())
        .or_else(|| of_caller.get(interface.semver_range()))
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use bytes::Bytes;
    use cleave_protocol::control::{EdgeTimeout, HandlerRoute, InterfaceRoute, Limits, QueuedEdge};
    use cleave_protocol::{FunctionPath, QueueName};

    use super::*;
    use cleave_call::dispatch::{Dispatch, Reply, ReplyFuture};
    use cleave_call::telemetry::{Sampler, Sampling};

    struct NoopDispatch;

    impl Dispatch for NoopDispatch {
        fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
            Box::pin(async { Ok(Reply::new(Bytes::new())) })
        }
    }

    fn name(text: &str) -> HandlerName {
        HandlerName::parse(text).unwrap()
    }

    fn interface(text: &str) -> InterfaceName {
        InterfaceName::parse(text).unwrap()
    }

    fn call(caller: &str, handler: Option<&str>, to: &str) -> Call {
        Call {
            caller: name(caller),
            handler: handler.map(name),
            function: Arc::new(FunctionPath::new(interface(to), "f")),
            type_hash: None,
            args: Bytes::new(),
            deadline: Instant::now(),
            trace: Sampler::new(Sampling::Off).sample(None),
            propagated: Default::default(),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: None,
        }
    }

    fn table() -> RouteTable {
        let handler = |text: &str| HandlerRoute {
            name: name(text),
            node: NodeName::home(),
            artifact: String::new(),
            http: false,
            limits: Limits::default(),
            grants: Default::default(),
        };
        let routes = Routes {
            handlers: ["audit", "email", "checkout"].map(handler).into(),
            interfaces: vec![
                InterfaceRoute {
                    interface: interface("shop:email/email@0.1.3"),
                    providers: vec![name("audit"), name("email")],
                },
                InterfaceRoute {
                    interface: interface("shop:gone/gone"),
                    providers: vec![name("gone")],
                },
            ],
            queued_edges: vec![QueuedEdge {
                caller: name("checkout"),
                interface: interface("shop:email/email@0.1.0"),
                queue: QueueName::parse("checkout.audit").unwrap(),
            }],
            edge_timeouts: vec![EdgeTimeout {
                caller: name("cli"),
                interface: interface("shop:email/email@0.1.0"),
                timeout_ms: 250,
            }],
            ..Routes::default()
        };
        let target = Target {
            dispatcher: Arc::new(NoopDispatch),
            transport: Transport::Direct,
        };
        RouteTable::build(&routes, |_, _| Some(target.clone()))
    }

    #[test]
    fn a_handler_never_resolves_to_itself() {
        let table = table();
        let asked = call("cli", None, "shop:email/email@0.1.3");
        let resolved = table.resolve(&asked).unwrap();
        assert_eq!(resolved.callee.as_str(), "audit");
        let asked = call("audit", None, "shop:email/email@0.1.3");
        let resolved = table.resolve(&asked).unwrap();
        assert_eq!(resolved.callee.as_str(), "email");
    }

    /// Returns the transport to the first of 40 replicas in the last pod, and whether it uses no other one.
    fn transport_in_last_pod(is_ingress: bool) -> (Transport, bool) {
        let pods = Vec::from_iter((0..40).map(|number| NodeName::parse(&format!("pod-{number}")).unwrap()));
        let replica = |pod: &NodeName| HandlerRoute {
            name: name("cart"),
            node: pod.clone(),
            artifact: String::new(),
            http: false,
            limits: Limits::default(),
            grants: Default::default(),
        };
        let own = &pods[39];
        let routes = Routes {
            handlers: pods.iter().map(replica).collect(),
            reserved_callers: Vec::from_iter(is_ingress.then(|| (own.clone(), HandlerName::ingress()))),
            ..Routes::default()
        };
        let table = RouteTable::build(&routes, |node, _| {
            Some(Target {
                dispatcher: Arc::new(NoopDispatch),
                transport: if node == own { Transport::Direct } else { Transport::Quic },
            })
        });
        let replicas = &table.handlers[&name("cart")].replicas;
        (replicas.transport().unwrap(), replicas.single().is_some())
    }

    #[test]
    fn pod_beyond_the_most_replicas_knows_itself_and_its_ingress_calls_no_other() {
        assert_eq!(transport_in_last_pod(false), (Transport::Direct, false));
        assert_eq!(transport_in_last_pod(true), (Transport::Direct, true));
    }

    #[test]
    fn resolves_compatible_versions() {
        let table = table();
        assert!(
            table
                .resolve(&call("cli", None, "shop:email/email@0.1.0"))
                .is_ok()
        );
        assert!(
            table
                .resolve(&call("cli", None, "shop:email/email@0.2.0"))
                .is_err()
        );
    }

    #[test]
    fn routes_queued_edge_to_queue() {
        let table = table();
        let asked = call("checkout", None, "shop:email/email@0.1.3");
        let resolved = table.resolve(&asked).unwrap();
        assert_eq!(
            (resolved.callee.as_str(), resolved.handler.as_str()),
            ("audit", "queue")
        );
        let queued_call = call("checkout", None, "shop:email/email@0.1.3");
        let (target, _) = resolved.replicas.choose(&queued_call, 0).unwrap();
        assert_eq!(target.transport, Transport::Queue);
    }

    #[test]
    fn named_handler_overrides_resolution() {
        let table = table();
        let asked = call("cli", Some("email"), "shop:email/email");
        let resolved = table.resolve(&asked).unwrap();
        assert_eq!(resolved.callee.as_str(), "email");
        let code = |call: &Call| table.resolve(call).err().map(|error| error.code);
        assert_eq!(
            code(&call("cli", Some("nobody"), "a:b/c")),
            Some(ErrorCode::NotFound)
        );
        assert_eq!(code(&call("cli", None, "a:b/c")), Some(ErrorCode::NotFound));
        assert_eq!(
            code(&call("cli", None, "shop:gone/gone")),
            Some(ErrorCode::Unreachable)
        );
    }

    #[test]
    fn edge_timeout_applies_to_its_caller_only() {
        let table = table();
        let timeout = |caller: &str, handler: Option<&str>, to: &str| {
            table.resolve(&call(caller, handler, to)).unwrap().timeout
        };
        let expected = Some(Duration::from_millis(250));
        assert_eq!(timeout("cli", None, "shop:email/email@0.1.3"), expected);
        assert_eq!(timeout("cli", Some("email"), "shop:email/email@0.1.3"), expected);
        assert_eq!(timeout("audit", None, "shop:email/email@0.1.3"), None);
        assert_eq!(timeout("checkout", None, "shop:email/email@0.1.3"), None);
    }
}
