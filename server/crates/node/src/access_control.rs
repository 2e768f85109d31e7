//! `AccessControl`: the callers that each other node may act for, and the functions that those callers may call.
//!
//! Both follow from home's routes: the node of each handler, its imports, and their providers. The current routes
//! count, but also routes that are being prepared and routes that were replaced recently. Nodes do not switch at the
//! same moment, and calls by older routes may still run. A node without routes may act for nobody, because its machine
//! may have been removed from the cluster.
//!
//! The permissions are computed here and enforced by the endpoint, which sees only calls from other nodes.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_protocol::control::{NodeRoute, Permission, Routes};
use cleave_protocol::policy::Fallback;
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, NodeName, builtin, http_call};
use cleave_runtime::host::names::selects_callees;
use cleave_transport::{PeerTransport, Permissions};

/// Time for which replaced routes still grant access. Calls by those routes can reach former parts for as long.
pub(super) const ACCESS_GRACE: Duration = cleave_runtime::FORMER_FOR_MAX;
/// Maximum number of replaced routes. Changes come in bursts, and every change reads all routes again.
const OLDER_ROUTES_MAX: usize = 16;

/// Permissions from all routes that still count.
#[derive(Debug, Default)]
pub(super) struct AccessControl {
    prepared: Option<Arc<Routes>>,
    current: Arc<Routes>,
    /// Oldest first. They must expire in this order, because each relies on the calls that later routes allow.
    older: VecDeque<Replaced>,
    /// Nodes that may act for handlers.
    callers: HashSet<NodeName>,
    /// Most handlers that any routes have had since memory was last released.
    handlers_peak: usize,
}

/// Routes that were replaced recently.
#[derive(Debug)]
struct Replaced {
    at: Instant,
    routes: Arc<Routes>,
    /// Those of their permissions that allow a call which the next routes do not. A deployment changes few.
    withdrawn: Vec<Permission>,
}

impl Replaced {
    fn new(at: Instant, routes: Arc<Routes>, next: &Routes) -> Self {
        let withdrawn = withdrawn_permissions(&routes, next);
        Self {
            at,
            routes,
            withdrawn,
        }
    }
}

impl AccessControl {
    /// Grants access by routes that other nodes may apply before this one.
    pub(super) fn prepare(&mut self, quic: &PeerTransport, routes: &Routes) {
        if grants_equal(&self.current, routes) {
            return;
        }
        self.prepared = Some(Arc::new(routes.clone()));
        self.update_endpoint(quic);
    }

    /// Makes these routes the current ones.
    pub(super) fn apply(&mut self, quic: &PeerTransport, routes: &Arc<Routes>) {
        self.replace_current(routes, Instant::now());
        self.update_endpoint(quic);
    }

    fn replace_current(&mut self, routes: &Arc<Routes>, now: Instant) {
        self.prepared = None;
        self.handlers_peak = self.handlers_peak.max(routes.handlers.len());
        let before = std::mem::replace(&mut self.current, Arc::clone(routes));
        if !grants_equal(&before, routes) {
            self.older.push_back(Replaced::new(now, before, routes));
        }
        self.prune(now);
    }

    /// Removes expired routes. Returns true if the last ones with removed handlers are gone. Their permissions grow with
    /// the square of the number of handlers, so much memory can be free then.
    pub(super) fn prune_expired(&mut self, quic: &PeerTransport) -> bool {
        self.prune(Instant::now());
        self.update_endpoint(quic);

        let most = self
            .all_routes()
            .map(|routes| routes.handlers.len())
            .fold(0, usize::max);
        std::mem::replace(&mut self.handlers_peak, most) > most
    }

    /// Withdraws what only replaced routes grant to processes that have ended.
    pub(super) fn withdraw_ended(&mut self, quic: &PeerTransport) {
        if !self.older.is_empty() {
            self.update_callers(quic);
        }
    }

    fn update_endpoint(&mut self, quic: &PeerTransport) {
        quic.set_permissions(self.permissions(quic.node()));
        self.update_callers(quic);
    }

    /// Returns the permissions on the node `own`. No peer may act for a handler that all routes have only there.
    fn permissions(&self, own: &NodeName) -> Permissions {
        let callers = self.all_routes().flat_map(Routes::callers);
        let elsewhere = callers.filter(|(node, _)| *node != own);
        let callers: HashSet<&HandlerName> = elsewhere.map(|(_, name)| name).collect();

        let mut permissions = Permissions::default();
        if callers.is_empty() {
            return permissions;
        }

        for older in &self.older {
            add_permissions(&older.routes, &older.withdrawn, &callers, &mut permissions);
        }
        for routes in self.present_routes() {
            add_permissions(routes, &routes.permissions, &callers, &mut permissions);
        }
        permissions
    }

    fn update_callers(&mut self, quic: &PeerTransport) {
        let callers = self.next_callers(quic.node(), |node| quic.is_gone(&node.name, node.incarnation));
        for (node, names) in callers {
            quic.set_callers(&node, names);
        }
    }

    fn prune(&mut self, now: Instant) {
        let is_old = |older: &Replaced| now.saturating_duration_since(older.at) >= ACCESS_GRACE;
        while self.older.len() > OLDER_ROUTES_MAX || self.older.front().is_some_and(is_old) {
            self.older.pop_front();
        }
    }

    fn all_routes(&self) -> impl Iterator<Item = &Routes> {
        let older = self.older.iter().map(|older| &*older.routes);
        older.chain(self.present_routes())
    }

    /// Returns the current routes, and those that are being prepared.
    fn present_routes(&self) -> impl Iterator<Item = &Routes> {
        std::iter::once(&*self.current).chain(self.prepared.as_deref())
    }

    /// Returns the handlers that each node except `own` may act for: those that it serves, and the gRPC services that
    /// these import, whose credentials it needs. Includes nodes that may act for none any more.
    /// Of replaced routes, only processes that still run count.
    fn next_callers(
        &mut self,
        own: &NodeName,
        has_ended: impl Fn(&NodeRoute) -> bool,
    ) -> HashMap<NodeName, HashSet<HandlerName>> {
        let older = self.older.iter().flat_map(|Replaced { routes, .. }| {
            let ended: HashSet<&NodeName> = routes
                .nodes
                .iter()
                .filter(|node| has_ended(node))
                .map(|node| &node.name)
                .collect();
            routes.callers().filter(move |(node, _)| !ended.contains(node))
        });
        let present = self.present_routes().flat_map(Routes::callers);
        // Most routes repeat each other.
        let distinct: HashSet<(&NodeName, &HandlerName)> = older.chain(present).collect();
        let services: HashSet<_> = self.all_routes().flat_map(services_by_importer).collect();
        let mut callers: HashMap<NodeName, HashSet<HandlerName>> = HashMap::new();
        for (node, name) in distinct.into_iter().filter(|(node, _)| *node != own) {
            let names = callers.entry(node.clone()).or_default();
            names.insert(name.clone());
            let imported = services.iter().filter(|(importer, _)| *importer == name);
            names.extend(imported.map(|(_, service)| (*service).clone()));
        }
        let nodes = callers.keys().cloned().collect();
        for node in std::mem::replace(&mut self.callers, nodes) {
            callers.entry(node).or_default();
        }
        callers
    }
}

/// Returns each handler with each gRPC service that provides one of its imports.
pub(crate) fn services_by_importer(routes: &Routes) -> impl Iterator<Item = (&HandlerName, &HandlerName)> {
    routes.interfaces.iter().flat_map(move |route| {
        let is_imported = |function: &FunctionPath| function.interface.is_compatible_with(&route.interface);
        let services = route.providers.iter().filter(|name| name.is_external());
        services.flat_map(move |service| {
            let importers = routes
                .permissions
                .iter()
                .filter(move |one| one.functions.iter().any(is_imported));
            importers.map(move |importer| (&importer.caller, service))
        })
    })
}

fn grants_equal(one: &Routes, other: &Routes) -> bool {
    fn web_handlers(routes: &Routes) -> HashSet<&HandlerName> {
        let handlers = routes.handlers.iter().filter(|handler| handler.http);
        handlers.map(|handler| &handler.name).collect()
    }

    one.permissions == other.permissions
        && one.interfaces == other.interfaces
        && one.edge_providers == other.edge_providers
        && one.queued_edges == other.queued_edges
        && fallbacks(one).eq(fallbacks(other))
        && web_handlers(one) == web_handlers(other)
        && one.callers().collect::<HashSet<_>>() == other.callers().collect::<HashSet<_>>()
}

/// Returns the caller, the interface and the handler of each fallback to a handler.
fn fallbacks(routes: &Routes) -> impl Iterator<Item = (&HandlerName, &InterfaceName, &HandlerName)> {
    routes
        .policies
        .0
        .edges
        .iter()
        .filter_map(|edge| match &edge.policy.fallback {
            Some(Fallback::Handler(handler)) => Some((&edge.caller, &edge.interface, handler)),
            _ => None,
        })
}

/// Adds the calls that `granted` allows by these routes. Of the handlers, only `callers` get permissions.
fn add_permissions(
    routes: &Routes,
    granted: &[Permission],
    callers: &HashSet<&HandlerName>,
    permissions: &mut Permissions,
) {
    for service in &routes.services {
        permissions.allow(
            &service.name,
            &HandlerName::state(),
            &builtin::settings::load_function(),
        );
    }
    if granted.is_empty() {
        return;
    }

    let callees = Callees::new(routes);
    for permission in granted.iter().filter(|one| callers.contains(&one.caller)) {
        for (callee, function) in callees.calls(permission) {
            permissions.allow(&permission.caller, callee, function);
        }
    }
}

/// Returns the permissions of `routes` that allow a call which `next` does not.
fn withdrawn_permissions(routes: &Routes, next: &Routes) -> Vec<Permission> {
    let callees = Callees::new(routes);
    let next_callees = Callees::new(next);
    let next_permissions: HashMap<&HandlerName, &Permission> =
        next.permissions.iter().map(|one| (&one.caller, one)).collect();

    let is_withdrawn = |permission: &&Permission| {
        let Some(successor) = next_permissions.get(&permission.caller) else {
            return true;
        };
        let remaining: HashSet<_> = next_callees.calls(successor).into_iter().collect();
        let calls = callees.calls(permission);
        calls.iter().any(|call| !remaining.contains(call))
    };
    routes.permissions.iter().filter(is_withdrawn).cloned().collect()
}

/// Finds the callees of imports by one set of routes. Interfaces are named by their semver ranges.
struct Callees<'r> {
    routes: &'r Routes,
    queue: HandlerName,
    providers: HashMap<&'r str, &'r [HandlerName]>,
    queued: HashSet<(&'r HandlerName, &'r str)>,
    edge_providers: HashMap<(&'r HandlerName, &'r str), &'r HandlerName>,
    fallbacks: HashMap<(&'r HandlerName, &'r str), &'r HandlerName>,
}

impl<'r> Callees<'r> {
    fn new(routes: &'r Routes) -> Self {
        Self {
            routes,
            queue: HandlerName::queue(),
            providers: routes
                .interfaces
                .iter()
                .map(|route| (route.interface.semver_range(), route.providers.as_slice()))
                .collect(),
            queued: routes
                .queued_edges
                .iter()
                .map(|edge| (&edge.caller, edge.interface.semver_range()))
                .collect(),
            edge_providers: routes
                .edge_providers
                .iter()
                .map(|edge| ((&edge.caller, edge.interface.semver_range()), &edge.provider))
                .collect(),
            fallbacks: fallbacks(routes)
                .map(|(caller, interface, handler)| ((caller, interface.semver_range()), handler))
                .collect(),
        }
    }

    /// Returns the calls that a permission allows, each with its callee: another handler, the fallback or the queue of the
    /// edge, or a built-in service. A caller that selects its callees by name can call every provider of an interface that
    /// it imports. So can the ingress, which names the handler of a guard. HTTP requests always name their callee.
    fn calls(&self, permission: &'r Permission) -> Vec<(&HandlerName, &'r FunctionPath)> {
        let caller = &permission.caller;
        let selects_callees = *caller == HandlerName::ingress() || selects_callees(&permission.functions);

        let mut calls: Vec<(&HandlerName, &FunctionPath)> = Vec::new();
        for function in &permission.functions {
            let interface = function.interface.as_str();
            let range = function.interface.semver_range();
            if let Some(built_in) = builtin::provider(interface) {
                calls.push((built_in, function));
            } else if interface == http_call::INTERFACE {
                let web_handlers = self.routes.handlers.iter().filter(|handler| handler.http);
                calls.extend(web_handlers.map(|callee| (&callee.name, function)));
            }

            let candidates = self.providers.get(range).copied().unwrap_or_default();
            let key = (caller, range);
            let mut others = candidates.iter().filter(|name| *name != caller);
            if selects_callees {
                calls.extend(others.map(|callee| (callee, function)));
            } else if let Some(callee) = self.edge_providers.get(&key).copied().or_else(|| others.next()) {
                calls.push((callee, function));
            }
            if let Some(fallback) = self.fallbacks.get(&key).copied() {
                calls.push((fallback, function));
            }
            if self.queued.contains(&key) {
                calls.push((&self.queue, function));
            }
        }
        calls
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use cleave_protocol::control::{HandlerRoute, InterfaceRoute, Limits};
    use cleave_protocol::{FunctionPath, Grants, InterfaceName};

    use super::*;

    fn handler(name: &str, node: NodeName) -> HandlerRoute {
        HandlerRoute {
            name: HandlerName::parse(name).unwrap(),
            node,
            artifact: String::new(),
            http: false,
            limits: Limits::default(),
            grants: Grants::default(),
        }
    }

    /// Returns routes with one handler on each node.
    fn routes(nodes: &[&str]) -> Routes {
        let names = || nodes.iter().map(|name| NodeName::parse(name).unwrap());
        let nodes = names().map(|name| NodeRoute {
            name,
            address: SocketAddr::from(([10, 0, 0, 1], 7443)),
            incarnation: 1,
        });
        let handlers = names().map(|node| {
            let name = node.as_str().split('@').next().unwrap().to_owned();
            handler(&name, node)
        });
        Routes {
            nodes: nodes.collect(),
            handlers: handlers.collect(),
            ..Routes::default()
        }
    }

    #[test]
    fn node_without_routes_may_act_for_nobody() {
        let node = NodeName::parse("cart@b").unwrap();
        // Returns the number of handlers, or `None` if nothing changes for the node.
        let handlers = |state: &mut AccessControl, has_ended: bool| {
            let callers = state.next_callers(&NodeName::home(), |route| has_ended && route.name == node);
            callers.get(&node).map(HashSet::len)
        };
        let mut state = AccessControl {
            current: Arc::new(routes(&["cart@b", "email"])),
            ..AccessControl::default()
        };
        // Its process may have been restarted.
        assert_eq!(handlers(&mut state, true), Some(1));
        state.replace_current(&Arc::new(routes(&["cart", "email"])), Instant::now());
        assert_eq!(
            handlers(&mut state, false),
            Some(1),
            "its last calls may still run"
        );
        assert_eq!(handlers(&mut state, true), Some(0));
        assert_eq!(handlers(&mut state, false), Some(1));
        state.prune(Instant::now() + ACCESS_GRACE);
        assert_eq!(handlers(&mut state, false), Some(0));
        assert_eq!(handlers(&mut state, false), None);
    }

    #[test]
    fn call_stays_allowed_until_the_last_routes_with_it_expire() {
        let name = |name: &str| HandlerName::parse(name).unwrap();
        let send = FunctionPath::new(InterfaceName::parse("shop:email/email").unwrap(), "send");
        let with_provider = |provider: &str, nodes: &[&str]| {
            Arc::new(Routes {
                interfaces: vec![InterfaceRoute {
                    interface: send.interface.clone(),
                    providers: vec![name(provider)],
                }],
                permissions: vec![Permission {
                    caller: name("cart"),
                    functions: vec![send.clone()],
                }],
                ..routes(nodes)
            })
        };
        let to = |providers: &[&str]| {
            let mut permissions = Permissions::default();
            for provider in providers {
                permissions.allow(&name("cart"), &name(provider), &send);
            }
            permissions
        };
        let home = NodeName::home();
        let start = Instant::now();
        let later = start + ACCESS_GRACE / 2;

        let mut state = AccessControl::default();
        state.replace_current(&with_provider("email", &["cart", "email"]), start);
        state.replace_current(&with_provider("email", &["cart", "email", "post"]), start);
        assert!(state.older.iter().all(|older| older.withdrawn.is_empty()));
        assert_eq!(state.permissions(&home), to(&["email"]));

        state.replace_current(&with_provider("post", &["cart", "email", "post"]), later);
        state.prune(start + ACCESS_GRACE);
        assert_eq!(state.permissions(&home), to(&["email", "post"]));
        state.prune(later + ACCESS_GRACE);
        assert_eq!(state.permissions(&home), to(&["post"]));

        // The last calls of a removed caller may still run.
        state.replace_current(&Arc::new(routes(&["post"])), later + ACCESS_GRACE);
        assert_eq!(state.permissions(&home), to(&["post"]));
        state.prune(later + 2 * ACCESS_GRACE);
        assert_eq!(state.permissions(&home), to(&[]));
    }

    #[test]
    fn pod_may_act_for_handlers_that_get_no_calls_there_and_for_its_ingress() {
        let pod = NodeName::parse("pod@b").unwrap();
        let routes = Routes {
            standby: vec![handler("cart", pod.clone())],
            reserved_callers: vec![(pod.clone(), HandlerName::ingress())],
            ..routes(&["cart"])
        };
        let mut state = AccessControl {
            current: Arc::new(routes),
            ..AccessControl::default()
        };
        let callers = state.next_callers(&NodeName::home(), |_| false);
        let expected = HashSet::from([HandlerName::parse("cart").unwrap(), HandlerName::ingress()]);
        assert_eq!(callers[&pod], expected);
    }

    /// Returns a state in which the ingress of `pod@b` may call this function of these providers.
    fn with_ingress_pod(function: &FunctionPath, providers: &[HandlerName]) -> AccessControl {
        let routes = Routes {
            interfaces: vec![InterfaceRoute {
                interface: function.interface.clone(),
                providers: providers.to_vec(),
            }],
            permissions: vec![Permission {
                caller: HandlerName::ingress(),
                functions: vec![function.clone()],
            }],
            reserved_callers: vec![(NodeName::parse("pod@b").unwrap(), HandlerName::ingress())],
            ..Routes::default()
        };
        AccessControl {
            current: Arc::new(routes),
            ..AccessControl::default()
        }
    }

    #[test]
    fn pod_of_the_ingress_may_call_a_guard_that_is_not_the_first_provider() {
        let guard = FunctionPath::new(InterfaceName::parse("shop:auth/guard").unwrap(), "check");
        let providers = ["customers", "staff"].map(|name| HandlerName::parse(name).unwrap());
        let state = with_ingress_pod(&guard, &providers);

        let mut expected = Permissions::default();
        for provider in &providers {
            expected.allow(&HandlerName::ingress(), provider, &guard);
        }
        assert_eq!(state.permissions(&NodeName::home()), expected);
    }

    #[test]
    fn pod_of_the_ingress_may_act_for_the_service_that_provides_a_public_interface() {
        let function = FunctionPath::new(InterfaceName::parse("shop:rates/quotes").unwrap(), "get");
        let service = HandlerName::parse("grpc:rates").unwrap();
        let mut state = with_ingress_pod(&function, std::slice::from_ref(&service));

        let callers = state.next_callers(&NodeName::home(), |_| false);
        assert!(callers[&NodeName::parse("pod@b").unwrap()].contains(&service));
    }

    /// Home gives a handler its settings, so no other handler and no other node may act as that handler.
    #[test]
    fn only_the_node_of_a_handler_loads_its_settings() {
        let name = |name: &str| HandlerName::parse(name).unwrap();
        let interface = InterfaceName::parse(builtin::settings::INTERFACE).unwrap();
        let load = FunctionPath::new(interface, builtin::settings::LOAD);
        let routes = Routes {
            permissions: vec![Permission {
                caller: name("mailer"),
                functions: vec![load.clone()],
            }],
            ..routes(&["mailer", "greeter"])
        };
        let mut expected = Permissions::default();
        expected.allow(&name("mailer"), &HandlerName::state(), &load);
        let mut state = AccessControl {
            current: Arc::new(routes),
            ..AccessControl::default()
        };
        assert_eq!(state.permissions(&NodeName::home()), expected);
        let callers = state.next_callers(&NodeName::home(), |_| false);
        let greeter = NodeName::parse("greeter").unwrap();
        assert_eq!(callers[&greeter], HashSet::from([name("greeter")]));

        // On its own node, it needs permissions only while any routes have it on another one.
        let own = NodeName::parse("mailer").unwrap();
        assert_eq!(state.permissions(&own), Permissions::default());
        let moved = Arc::new(self::routes(&["mailer@b"]));
        state.prepared = Some(Arc::clone(&moved));
        assert_eq!(state.permissions(&own), expected);
        state.prepared = None;
        let older = Replaced::new(Instant::now(), moved, &state.current);
        state.older.push_back(older);
        assert_eq!(state.permissions(&own), expected);
    }
}
