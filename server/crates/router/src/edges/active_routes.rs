//! `ActiveRoutes`: the transport that each edge has now, and the time since which the placement is the same.
//!
//! Counters know only the transport of an edge's last call, which may be from an earlier placement.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use cleave_protocol::control::Routes;
use cleave_protocol::{HandlerName, InterfaceName, NodeName, Transport, TransportChoice};

use super::EdgeKey;

/// The routes that this node has applied last.
#[derive(Debug, Default)]
pub(super) struct ActiveRoutes {
    routes: Arc<Routes>,
    nodes: BTreeMap<HandlerName, Vec<NodeName>>,
    /// Time of the last change of the placement, on the steady clock.
    pub(super) since_ns: Option<u64>,
    /// The handlers that have a file, whether they run or not. Only the home node knows them.
    pub(super) installed: Option<BTreeSet<HandlerName>>,
}

impl ActiveRoutes {
    /// Replaces the routes, and returns true if the placement has changed. A handler that is added, removed or deployed
    /// again does not change it.
    pub(super) fn replace(&mut self, routes: &Arc<Routes>, now_ns: u64) -> bool {
        let mut nodes: BTreeMap<HandlerName, Vec<NodeName>> = BTreeMap::new();
        for handler in &routes.handlers {
            nodes
                .entry(handler.name.clone())
                .or_default()
                .push(handler.node.clone());
        }
        let has_moved = |(name, now): (&HandlerName, &Vec<NodeName>)| {
            self.nodes.get(name).is_some_and(|before| before != now)
        };
        let before = &self.routes;
        let is_same = before.placement == routes.placement
            && before.transport == routes.transport
            && before.edge_transports == routes.edge_transports
            && !nodes.iter().any(has_moved);
        *self = Self {
            since_ns: self.since_ns.filter(|_| is_same).or(Some(now_ns)),
            routes: Arc::clone(routes),
            nodes,
            installed: self.installed.take(),
        };
        !is_same
    }

    /// Returns true if a handler has no file, and the routes no longer lead to it.
    pub(super) fn is_removed(&self, handler: &HandlerName) -> bool {
        let has_no_file = self.installed.as_ref().is_some_and(|all| !all.contains(handler));
        has_no_file && self.first_node(handler).is_none()
    }

    /// Returns true if caller or callee was removed. A queue takes calls without its callee, so that edge remains.
    pub(super) fn has_ended(&self, key: &EdgeKey) -> bool {
        self.is_removed(&key.caller)
            || (self.is_removed(&key.callee) && self.transport(key) != Some(Transport::Queue))
    }

    /// Returns the transport of the edge's next call. Returns `None` if its caller or callee has no node.
    pub(super) fn transport(&self, key: &EdgeKey) -> Option<Transport> {
        let is_edge = |caller: &HandlerName, interface: &InterfaceName| {
            *caller == key.caller && interface.is_compatible_with(&key.interface)
        };
        let queue = || key.caller.queue_to(key.callee.as_str());
        let mut queued = self.routes.queued_edges.iter();
        if queued.any(|edge| is_edge(&edge.caller, &edge.interface) && edge.queue.as_str() == queue()) {
            return Some(Transport::Queue);
        }
        if key.callee.is_external() {
            return Some(Transport::External);
        }
        let mut rules = self.routes.edge_transports.iter();
        let rule = rules.rfind(|edge| is_edge(&edge.caller, &edge.interface));
        let config = rule.map_or(self.routes.transport, |edge| edge.transport);
        let from = self.first_node(&key.caller)?;
        let to = self.first_node(&key.callee)?;
        let is_in_ingress =
            key.caller == HandlerName::ingress() && self.routes.ingress_pods().any(|pod| *pod == to);
        let choice = match config.between_nodes {
            _ if from == to || is_in_ingress => config.in_process,
            // A Unix socket does not reach another machine.
            TransportChoice::Uds if self.address(&from) != self.address(&to) => TransportChoice::Quic,
            choice => choice,
        };
        Some(choice.transport())
    }

    /// Returns a node of a handler. Replicas share their nodes with no other handler, so one stands for all.
    fn first_node(&self, handler: &HandlerName) -> Option<NodeName> {
        if handler.is_reserved() {
            return Some(NodeName::home());
        }
        self.nodes.get(handler)?.first().cloned()
    }

    fn address(&self, node: &NodeName) -> Option<IpAddr> {
        let mut nodes = self.routes.nodes.iter();
        Some(nodes.find(|route| route.name == *node)?.address.ip())
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::QueueName;
    use cleave_protocol::control::{EdgeTransport, HandlerRoute, NodeRoute, QueuedEdge};
    use cleave_protocol::transport::TransportConfig;

    use super::*;

    fn name(text: &str) -> HandlerName {
        HandlerName::parse(text).unwrap()
    }

    fn interface() -> InterfaceName {
        InterfaceName::parse("a:b/c@0.1.0").unwrap()
    }

    /// Returns routes with handlers on nodes. The node `far` is on another machine.
    fn routes(places: &[(&str, &str)]) -> Routes {
        let node = |text: &str| NodeName::parse(text).unwrap();
        let handler = |(handler, on): &(&str, &str)| HandlerRoute {
            name: name(handler),
            node: node(on),
            artifact: String::new(),
            http: false,
            limits: Default::default(),
            grants: Default::default(),
        };
        let addresses = [
            ("home", "127.0.0.1:1"),
            ("near", "127.0.0.1:2"),
            ("far", "127.0.0.2:1"),
        ];
        let nodes = addresses.map(|(name, address)| NodeRoute {
            name: node(name),
            address: address.parse().unwrap(),
            incarnation: 1,
        });
        Routes {
            nodes: nodes.into(),
            handlers: places.iter().map(handler).collect(),
            ..Routes::default()
        }
    }

    #[test]
    fn transport_follows_the_routes() {
        let mut routes = routes(&[
            ("web", "home"),
            ("a", "home"),
            ("b", "near"),
            ("c", "far"),
            ("d", "far"),
        ]);
        routes.edge_transports.push(EdgeTransport {
            caller: name("web"),
            interface: interface(),
            transport: TransportConfig {
                between_nodes: TransportChoice::Uds,
                ..TransportConfig::default()
            },
        });
        routes.queued_edges.push(QueuedEdge {
            caller: name("a"),
            interface: interface(),
            queue: QueueName::parse("a.b").unwrap(),
        });
        let mut active = ActiveRoutes::default();
        active.replace(&Arc::new(routes), 1);
        for (caller, callee, expected) in [
            ("ingress", "web", Some(Transport::Direct)),
            ("web", "a", Some(Transport::Direct)),
            ("web", "b", Some(Transport::Uds)),
            ("web", "c", Some(Transport::Quic)),
            ("c", "d", Some(Transport::Direct)),
            ("c", "state", Some(Transport::Quic)),
            ("a", "b", Some(Transport::Queue)),
            ("a", "c", Some(Transport::Quic)),
            ("web", "db:orders", Some(Transport::External)),
            ("c", "tcp:localhost:6379", Some(Transport::External)),
            ("a", "gone", None),
        ] {
            let key = EdgeKey {
                caller: name(caller),
                callee: name(callee),
                interface: interface(),
            };
            assert_eq!(active.transport(&key), expected, "{caller} -> {callee}");
        }
    }

    #[test]
    fn only_a_change_of_the_placement_starts_a_period() {
        let mut active = ActiveRoutes::default();
        let mut since = |routes: Routes, now_ns| {
            active.replace(&Arc::new(routes), now_ns);
            active.since_ns
        };
        assert_eq!(since(routes(&[("a", "home")]), 1), Some(1));
        assert_eq!(since(routes(&[("a", "home"), ("b", "home")]), 2), Some(1));
        assert_eq!(since(routes(&[("a", "home"), ("b", "near")]), 3), Some(3));
        let mut over_tcp = routes(&[("a", "home"), ("b", "near")]);
        over_tcp.transport.between_nodes = TransportChoice::Tcp;
        assert_eq!(since(over_tcp, 4), Some(4));
    }
}
