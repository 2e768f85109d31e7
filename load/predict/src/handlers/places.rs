//! Where handlers run in a placement, and how their calls travel.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::placement::Placement;
use cleave_protocol::{HandlerName, KnownEdge, NetworkEmulation, NodeName, Transport};

use super::request::Call;

/// A placement with the node of each handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Places {
    /// The placement, with its transport settings.
    pub placement: Placement,
    /// Node of each handler. Platform services are at home.
    pub nodes: BTreeMap<HandlerName, NodeName>,
}

/// How a call travels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// Transport to the callee, or to the queue that stores the call.
    pub transport: Transport,
    /// Network emulation, only between nodes.
    pub emulation: NetworkEmulation,
}

impl Places {
    /// Returns the nodes of caller and callee in this placement.
    pub fn nodes_of(&self, call: &Call) -> [NodeName; 2] {
        let node = |handler: &HandlerName| self.nodes.get(handler).cloned().unwrap_or_else(NodeName::home);
        let callee = match call.transport {
            Transport::Queue => NodeName::home(),
            _ => node(&call.callee),
        };
        [node(&call.edge.caller), callee]
    }

    /// Returns the number of processes.
    pub fn processes(&self) -> usize {
        let home = NodeName::home();
        let nodes: BTreeSet<&NodeName> = self.nodes.values().chain([&home]).collect();
        nodes.len()
    }

    /// Returns the route of a call in this placement.
    pub fn route(&self, call: &Call) -> Route {
        let [caller, callee] = self.nodes_of(call);
        let mut placement = Cow::Borrowed(&self.placement);
        if placement.edges.keys().any(|edge| edge.callee().is_some()) {
            let edge = KnownEdge::new(&call.edge.caller, Some(&call.callee), &call.edge.interface);
            placement.to_mut().resolve_edges(&[edge]);
        }

        let options = placement.transport_for(&call.edge.caller, &call.edge.interface);
        let config = options.resolve();
        if caller == callee {
            Route {
                transport: config.in_process.transport(),
                emulation: NetworkEmulation::default(),
            }
        } else {
            Route {
                transport: config.between_nodes.transport(),
                emulation: config.emulation,
            }
        }
    }
}

impl Route {
    /// Returns true if caller and callee are in different processes.
    pub fn is_remote(&self) -> bool {
        self.transport.is_between_nodes()
    }

    /// Returns the average emulated delay of a round trip, in ns. Packet loss and bandwidth limits are not included.
    pub fn emulated_ns(&self) -> f64 {
        // Each direction has the whole delay, and half of the jitter on average.
        2.0 * self.emulation.delay.micros() as f64 * 1e3 + self.emulation.jitter.micros() as f64 * 1e3
    }
}
