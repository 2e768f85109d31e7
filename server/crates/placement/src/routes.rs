//! Routes: builds the snapshot of routes that every node gets. Pure.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::placement::Placement;
use cleave_protocol::control::{
    Affinity, EdgeProvider, EdgeTimeout, EdgeTransport, HandlerRoute, InterfaceRoute, Limits, NodeRoute,
    Permission, QueuedEdge, Routes, ServiceRoute, WithNames,
};
use cleave_protocol::parts::FileRoute;
use cleave_protocol::policy::Policies;
use cleave_protocol::{
    EdgeName, FunctionPath, Grants, HandlerName, InterfaceName, KnownEdge, NodeName, TransportOptions,
    builtin, http_call,
};

use super::plan::{LocalEdge, Member, NodeSpec};

/// The deployed handlers and their relations, independent of the placement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    pub handlers: Vec<DeployedHandler>,
    /// Composed files that run as their parts.
    pub files: Vec<FileRoute>,
    /// Handlers that the user stopped. They keep their places.
    pub stopped: Vec<HandlerName>,
    /// The participants of all labs, deployed or not. In the mode `apart`, each of these groups shares a node.
    pub participants: Vec<Vec<HandlerName>>,
    /// Providers of each interface.
    pub interfaces: Vec<InterfaceRoute>,
    /// Providers of edges that do not use the interface's first provider.
    pub edge_providers: Vec<EdgeProvider>,
    /// Edges that use a queue.
    pub queued: Vec<QueuedEdge>,
    /// Edges with their own timeout.
    pub edge_timeouts: Vec<EdgeTimeout>,
    /// Functions whose replica is selected by a parameter.
    pub affinities: Vec<Affinity>,
    /// gRPC services, which no node runs.
    pub services: Vec<ServiceRoute>,
    pub policies: Policies,
    /// The edges between the handlers, for settings that name a callee.
    pub edges: Vec<KnownEdge>,
    /// Empty, except on Kubernetes.
    pub pod_ingress: PodIngress,
}

/// What the pods of the ingress need beside the routes. It changes together with the versions of the handlers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodIngress {
    /// See [`cleave_protocol::pod::PodOrders::ingress`].
    pub settings: Option<String>,
    /// Functions that they may call on other nodes, beside the handlers of HTTP requests.
    pub calls: Vec<FunctionPath>,
}

/// The nodes that serve each handler.
pub type NodesByHandler = BTreeMap<HandlerName, Vec<NodeName>>;

/// Lists the nodes of each handler.
pub fn nodes_by_handler<'a>(nodes: impl IntoIterator<Item = &'a NodeSpec>) -> NodesByHandler {
    let mut places = NodesByHandler::new();
    for node in nodes {
        for handler in &node.handlers {
            places.entry(handler.clone()).or_default().push(node.name.clone());
        }
    }
    places
}

/// A deployed handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeployedHandler {
    pub name: HandlerName,
    /// BLAKE3 hash of its component.
    pub artifact: String,
    /// True if it serves HTTP requests.
    pub http: bool,
    /// Resource limits.
    pub limits: Limits,
    /// Granted capabilities.
    pub grants: Grants,
    /// Functions that it may call, on any node.
    pub calls: Vec<FunctionPath>,
    /// Calls that cannot leave the process ([`super::plan::members`]).
    pub local_edges: Vec<LocalEdge>,
}

impl Inventory {
    /// Refuses replicas of handlers that have a data folder.
    pub(crate) fn check_replicas(&self, placement: &Placement) -> Result<(), Vec<crate::PlanError>> {
        let mut single = self
            .handlers
            .iter()
            .filter(|handler| handler.grants.data_folder.is_some());
        let scaled = single.find(|handler| placement.replicas.get(&handler.name) > Some(&1));
        scaled.map_or(Ok(()), |handler| {
            let name = handler.name.clone();
            Err(vec![crate::PlanError::ReplicaWithDataFolder { name }])
        })
    }

    /// Returns the handlers as input for planning.
    pub fn members(&self) -> Vec<Member> {
        let handlers = self.handlers.iter();
        handlers
            .map(|handler| Member {
                name: handler.name.clone(),
                bound_to: handler.local_edges.clone(),
                machines: Vec::new(),
            })
            .collect()
    }

    /// Returns all handlers that a placement can name, also stopped ones.
    pub fn known_members(&self) -> Vec<Member> {
        let stopped = self.stopped.iter().map(|name| Member {
            name: name.clone(),
            bound_to: Vec::new(),
            machines: Vec::new(),
        });
        self.members().into_iter().chain(stopped).collect()
    }
}

/// Builds the routes, with each handler on those of its nodes that are in `nodes`. A node that is down keeps its
/// handlers and its last address, so that calls fail with `Unreachable` instead of `NotFound`.
pub fn build_routes(
    generation: u64,
    placement: &Placement,
    nodes: Vec<NodeRoute>,
    places: &NodesByHandler,
    inventory: &Inventory,
) -> Routes {
    let known: BTreeSet<&NodeName> = nodes.iter().map(|node| &node.name).collect();
    let mut handlers = handler_routes(places, inventory);
    handlers.retain(|handler| known.contains(&handler.node));
    let mut served: BTreeSet<&HandlerName> = handlers.iter().map(|handler| &handler.name).collect();
    served.extend(inventory.services.iter().map(|service| &service.name));
    let mut interfaces = inventory.interfaces.clone();
    for interface in &mut interfaces {
        interface.providers.retain(|provider| served.contains(provider));
    }
    interfaces.retain(|interface| !interface.providers.is_empty());
    Routes {
        generation,
        placement: placement.mode.as_str().to_owned(),
        nodes,
        handlers,
        files: inventory.files.clone(),
        interfaces,
        // While such a provider does not run, no other one may get its calls.
        edge_providers: inventory.edge_providers.clone(),
        queued_edges: inventory.queued.clone(),
        edge_timeouts: inventory.edge_timeouts.clone(),
        affinities: inventory.affinities.clone(),
        transport: default_options(placement).resolve(),
        edge_transports: edge_transports(placement, inventory),
        permissions: permissions(inventory),
        services: inventory.services.clone(),
        policies: WithNames(Policies {
            stopped: inventory.stopped.clone(),
            ..inventory.policies.clone()
        }),
        standby: Vec::new(),
        reserved_callers: Vec::new(),
    }
}

/// Returns an entry for each handler on each of its nodes.
pub fn handler_routes(places: &NodesByHandler, inventory: &Inventory) -> Vec<HandlerRoute> {
    let mut handlers = Vec::new();
    for handler in &inventory.handlers {
        for node in places.get(&handler.name).into_iter().flatten() {
            handlers.push(HandlerRoute {
                name: handler.name.clone(),
                node: node.clone(),
                artifact: handler.artifact.clone(),
                http: handler.http,
                limits: handler.limits,
                grants: handler.grants.clone(),
            });
        }
    }
    handlers
}

/// Returns the transport settings of the calls for which the routes list no edge.
fn default_options(placement: &Placement) -> TransportOptions {
    if placement.emulates_only_between_handlers {
        TransportOptions {
            transport: placement.transport,
            ..TransportOptions::default()
        }
    } else {
        placement.transport_options()
    }
}

/// Returns the transport settings of edges, for each interface that a rule matches.
fn edge_transports(placement: &Placement, inventory: &Inventory) -> Vec<EdgeTransport> {
    let mut transports = Vec::new();
    let rules = placement.edge_rules();
    for (edge, options) in &rules {
        let exported = inventory
            .interfaces
            .iter()
            .map(|served| &served.interface)
            .cloned()
            .chain(built_in_interface(&edge.interface));
        for interface in exported.filter(|exported| edge.is_applied(&rules, exported)) {
            let defaults = match builtin::provider(interface.as_str()) {
                Some(_) => default_options(placement),
                None => placement.transport_options(),
            };
            transports.push(EdgeTransport {
                caller: edge.caller.clone(),
                interface,
                transport: options.or(defaults).resolve(),
            });
        }
    }

    if default_options(placement) != placement.transport_options() {
        let without_rule = edges_between_handlers(inventory)
            .filter(|(caller, interface)| EdgeName::find_rule(&rules, caller, interface).is_none());
        transports.extend(without_rule.map(|(caller, interface)| EdgeTransport {
            caller: caller.clone(),
            interface: interface.clone(),
            transport: placement.transport_options().resolve(),
        }));
    }
    transports
}

/// Returns each handler with each interface by which it can reach another one.
fn edges_between_handlers(inventory: &Inventory) -> impl Iterator<Item = (&HandlerName, &InterfaceName)> {
    inventory.handlers.iter().flat_map(|handler| {
        let called = handler.calls.iter().map(|function| &function.interface);
        let of_handlers = called.filter(|interface| builtin::provider(interface.as_str()).is_none());
        let interfaces = BTreeSet::from_iter(of_handlers.chain([http_call::interface()]));
        interfaces.into_iter().map(|interface| (&handler.name, interface))
    })
}

/// Returns the built-in interface that a rule matches.
pub(super) fn built_in_interface(rule: &InterfaceName) -> Option<InterfaceName> {
    let mut built_ins = [
        builtin::state::INTERFACE,
        builtin::queue::INTERFACE,
        http_call::INTERFACE,
    ]
    .map(|name| InterfaceName::parse(name).expect("the constant is an interface name"))
    .into_iter();
    built_ins.find(|name| rule.covers(name))
}

/// Returns the functions that each handler may call. Includes handlers without a node, because their last calls may
/// still run.
fn permissions(inventory: &Inventory) -> Vec<Permission> {
    let calling = inventory
        .handlers
        .iter()
        .filter(|handler| !handler.calls.is_empty());
    let permissions = calling.map(|handler| Permission {
        caller: handler.name.clone(),
        functions: handler.calls.clone(),
    });
    permissions.collect()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use cleave_protocol::api::placement::Mode;
    use cleave_protocol::{InterfaceName, TransportChoice, TransportOptions};

    use super::*;

    fn handler(name: &str) -> HandlerName {
        HandlerName::parse(name).unwrap()
    }

    fn deployed(name: &str) -> DeployedHandler {
        DeployedHandler {
            name: handler(name),
            artifact: format!("hash-of-{name}"),
            http: name == "frontend",
            limits: Limits::default(),
            grants: Grants::default(),
            calls: Vec::new(),
            local_edges: Vec::new(),
        }
    }

    #[test]
    fn skips_handlers_without_node() {
        let inventory = Inventory {
            handlers: vec![deployed("frontend"), deployed("cart"), deployed("email")],
            interfaces: vec![
                InterfaceRoute {
                    interface: InterfaceName::parse("shop:cart/cart@0.1.0").unwrap(),
                    providers: vec![handler("email"), handler("cart")],
                },
                InterfaceRoute {
                    interface: InterfaceName::parse("shop:email/email@0.1.0").unwrap(),
                    providers: vec![handler("email")],
                },
            ],
            ..Inventory::default()
        };
        let nodes = ["home", "cart", "cart-2"].map(|name| NodeRoute {
            name: NodeName::parse(name).unwrap(),
            address: SocketAddr::from(([127, 0, 0, 1], 4_000)),
            incarnation: 1,
        });
        let places = [
            ("frontend", vec!["home"]),
            ("cart", vec!["cart", "cart-2"]),
            ("email", vec!["email"]),
        ];
        let node = |name: &str| NodeName::parse(name).unwrap();
        let places = places.map(|(name, nodes)| (handler(name), nodes.into_iter().map(node).collect()));
        let placement = Placement {
            mode: Mode::Apart,
            ..Placement::default()
        };
        let routes = build_routes(7, &placement, nodes.to_vec(), &places.into(), &inventory);
        assert_eq!((routes.generation, routes.placement.as_str()), (7, "apart"));
        let served: Vec<_> = routes
            .handlers
            .iter()
            .map(|h| (h.name.as_str(), h.node.as_str(), h.http))
            .collect();
        assert_eq!(
            served,
            [
                ("frontend", "home", true),
                ("cart", "cart", false),
                ("cart", "cart-2", false)
            ]
        );
        assert_eq!(routes.interfaces.len(), 1);
        assert_eq!(routes.interfaces[0].providers, [handler("cart")]);
    }

    #[test]
    fn edge_rules_apply_to_matching_interfaces() {
        let inventory = Inventory {
            interfaces: vec![InterfaceRoute {
                interface: InterfaceName::parse("shop:cart/cart@0.1.0").unwrap(),
                providers: vec![handler("cart")],
            }],
            ..Inventory::default()
        };
        let edges = [
            ("frontend -> shop:cart/cart", "tcp"),
            ("email -> cleave:state/store", "2ms"),
            ("frontend -> shop:ad/ad", "uds"),
        ]
        .map(|(edge, options)| {
            (
                edge.parse().unwrap(),
                TransportOptions::default().with_suffix_part(options).unwrap(),
            )
        });
        let placement = Placement {
            mode: Mode::Apart,
            transport: Some(TransportChoice::Uds.into()),
            edges: edges.into(),
            ..Placement::default()
        };
        let routes = build_routes(7, &placement, Vec::new(), &NodesByHandler::new(), &inventory);
        assert_eq!(routes.transport.between_nodes, TransportChoice::Uds);
        let transports: Vec<_> = routes
            .edge_transports
            .iter()
            .map(|edge| {
                (
                    edge.interface.as_str(),
                    edge.transport.between_nodes,
                    edge.transport.emulation.delay.micros(),
                )
            })
            .collect();
        assert_eq!(
            transports,
            [
                ("cleave:state/store@0.1.0", TransportChoice::Uds, 2_000),
                ("shop:cart/cart@0.1.0", TransportChoice::Tcp, 0)
            ]
        );
    }
}
