//! Messages for nodes of wire version 5, in which limits and grants have fixed positions. Never change these types.
//!
//! These nodes reject the names of gRPC services. So they get no routes to services, and no faults of them.
//! They have no policies. All other frames and messages are the same as in version 6.

use std::collections::HashSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::FrameError;
use super::control::{decode_message, encode_message};
use crate::builtin::settings;
use crate::control::{Control, HandlerRoute, InstancePolicy, Limits, NodeMetrics, Routes};
use crate::grants::{Grants, HostGrant};
use crate::name::{HandlerName, InterfaceName, NodeName, QueueName};

/// The first byte of [`Control::Routes`], [`Control::Metrics`] and [`Control::Prepare`].
const ROUTES: u8 = 0;
const METRICS: u8 = 4;
const PREPARE: u8 = 6;

#[derive(Serialize, Deserialize)]
struct Handler {
    name: HandlerName,
    node: NodeName,
    artifact: String,
    http: bool,
    memory_bytes_max: u64,
    table_elements_max: u32,
    host_call_bytes_max: u64,
    instances_max: u32,
    calls_max: u32,
    timeout_ms: Option<u64>,
    policy: Option<InstancePolicy>,
    instance_calls_max: u32,
    warm: u32,
    interfaces: Option<Vec<InterfaceName>>,
    queues: Vec<QueueName>,
    topics: Vec<QueueName>,
    hosts: Vec<HostGrant>,
}

/// Encodes a message as a complete frame. Returns `None` if it is the same in version 6.
pub fn encode_control(control: &Control) -> Result<Option<Bytes>, FrameError> {
    let (tag, routes) = match control {
        Control::Routes(routes) => (ROUTES, routes),
        Control::Prepare(routes) => (PREPARE, routes),
        Control::Faults { generation, faults } => {
            let generation = *generation;
            let mut faults = faults.clone();
            faults.retain(|fault| !fault.handler.is_external());
            return encode_message(&Control::Faults { generation, faults }).map(Some);
        }
        Control::Metrics(metrics) => {
            return encode_message(&(METRICS, map_metrics::<_, ()>(NodeMetrics::clone(metrics)))).map(Some);
        }
        _ => return Ok(None),
    };
    let mut routes: Routes<Handler, (), ()> = map_handlers(Routes::clone(routes), Handler::from_route);
    routes
        .interfaces
        .retain(|route| !route.providers.iter().any(HandlerName::is_external));
    encode_message(&(tag, routes)).map(Some)
}

/// Reads the body of a frame with a message.
pub fn decode_control(bytes: &[u8]) -> Result<Control, FrameError> {
    let (message, routes): (fn(Box<Routes>) -> Control, _) = match bytes {
        [ROUTES, routes @ ..] => (Control::Routes, routes),
        [PREPARE, routes @ ..] => (Control::Prepare, routes),
        [METRICS, metrics @ ..] => {
            let metrics: NodeMetrics<()> = decode_message(metrics)?;
            return Ok(Control::Metrics(Box::new(map_metrics(metrics))));
        }
        _ => return super::decode_control(bytes),
    };
    let routes: Routes<Handler, (), ()> = decode_message(routes)?;
    // A handler has settings if its nodes may load them.
    let permissions = routes.permissions.iter();
    let with_settings: HashSet<HandlerName> = permissions
        .filter(|allowed| {
            allowed
                .functions
                .iter()
                .any(|path| path.interface.as_str() == settings::INTERFACE)
        })
        .map(|allowed| allowed.caller.clone())
        .collect();
    let into_route = |handler: Handler| {
        let has_settings = with_settings.contains(&handler.name);
        handler.into_route(has_settings)
    };
    Ok(message(Box::new(map_handlers(routes, into_route))))
}

impl Handler {
    fn from_route(route: HandlerRoute) -> Self {
        let limits = route.limits;
        let grants = route.grants;
        Self {
            name: route.name,
            node: route.node,
            artifact: route.artifact,
            http: route.http,
            memory_bytes_max: limits.memory_bytes_max,
            table_elements_max: limits.table_elements_max,
            host_call_bytes_max: limits.host_call_bytes_max,
            instances_max: limits.instances_max,
            calls_max: limits.calls_max,
            timeout_ms: limits.timeout_ms,
            policy: limits.policy,
            instance_calls_max: limits.instance_calls_max,
            warm: limits.warm,
            interfaces: grants.interfaces,
            queues: grants.queues,
            topics: grants.topics,
            hosts: grants.hosts,
        }
    }

    fn into_route(self, settings: bool) -> HandlerRoute {
        HandlerRoute {
            name: self.name,
            node: self.node,
            artifact: self.artifact,
            http: self.http,
            limits: Limits {
                memory_bytes_max: self.memory_bytes_max,
                table_elements_max: self.table_elements_max,
                host_call_bytes_max: self.host_call_bytes_max,
                instances_max: self.instances_max,
                calls_max: self.calls_max,
                timeout_ms: self.timeout_ms,
                policy: self.policy,
                instance_calls_max: self.instance_calls_max,
                warm: self.warm,
                ..Limits::default()
            },
            grants: Grants {
                interfaces: self.interfaces,
                queues: self.queues,
                topics: self.topics,
                hosts: self.hosts,
                settings,
                ..Grants::default()
            },
        }
    }
}

fn map_metrics<P, Q: Default>(metrics: NodeMetrics<P>) -> NodeMetrics<Q> {
    NodeMetrics {
        incarnation: metrics.incarnation,
        spans_finished: metrics.spans_finished,
        spans_dropped: metrics.spans_dropped,
        network_bytes_sent: metrics.network_bytes_sent,
        network_bytes_received: metrics.network_bytes_received,
        rejections: metrics.rejections,
        edges: metrics.edges,
        instances: metrics.instances,
        policies: Q::default(),
    }
}

fn map_handlers<A, B, S, T: Default, P, Q: Default>(
    routes: Routes<A, S, P>,
    convert: impl FnMut(A) -> B,
) -> Routes<B, T, Q> {
    Routes {
        generation: routes.generation,
        placement: routes.placement,
        nodes: routes.nodes,
        handlers: routes.handlers.into_iter().map(convert).collect(),
        interfaces: routes.interfaces,
        edge_providers: routes.edge_providers,
        queued_edges: routes.queued_edges,
        edge_timeouts: routes.edge_timeouts,
        affinities: routes.affinities,
        transport: routes.transport,
        edge_transports: routes.edge_transports,
        permissions: routes.permissions,
        services: T::default(),
        policies: Q::default(),
    }
}
