//! New routes for a thousand handlers on 100 machines: their size, and the time until all nodes use them.
//!
//! Each node is a real endpoint of this process, with the address of its machine on loopback. It confirms routes as a
//! child node does, but runs no handlers. So all machines share one processor, and the time is that of the protocol.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Dispatch, ReplyFuture};
use cleave_common::clock::Clock;
use cleave_common::open_files;
use cleave_common::shutdown::Tasks;
use cleave_protocol::control::{
    Control, HandlerRoute, InterfaceRoute, Limits, NodeRoute, Permission, Routes,
};
use cleave_protocol::{
    CallError, ErrorCode, FunctionPath, Grants, HandlerName, InterfaceName, MachineName, NodeName,
};
use cleave_transport::{CertificateAuthority, Config, ControlMessage, PeerTransport};
use futures_util::future::join_all;
use tokio::sync::mpsc;

use crate::table::{Bound, Row, quantile};

const MACHINES: u8 = 100;
const NODES_PER_MACHINE: u8 = 10;
const NODES: usize = MACHINES as usize * NODES_PER_MACHINE as usize;
/// Number of measured changes.
const CHANGES: u64 = 10;
/// Number of nodes to which home connects at a time, before the measurement.
const CONNECTS_MAX: usize = 20;
/// Time after which a node that confirms nothing is an error. A change takes seconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of other handlers that each handler calls, and of functions that it calls there.
const CALLEES: (usize, usize) = (3, 4);

/// A dispatcher that is never called.
struct NoHandlers;

impl Dispatch for NoHandlers {
    fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
        Box::pin(async { Err(CallError::new(ErrorCode::NotFound, "this node has no handlers")) })
    }
}

/// Runs the simulation.
pub fn rows(executor: &tokio::runtime::Runtime) -> Vec<Row> {
    // Each endpoint has two sockets.
    open_files::raise_limit();
    executor.block_on(async {
        let mut cluster = SimulatedCluster::start();
        let connected = Instant::now();
        cluster.connect().await;
        let connect_s = connected.elapsed().as_secs_f64();
        let mut seconds = Vec::new();
let mut sent = 0;
        for generation in 2..2 + CHANGES {
            let routes = cluster.routes(generation);
            let began = Instant::now();
            let before = cluster.home.transferred_bytes().0;
            cluster.publish(routes).await;
            seconds.push(began.elapsed().as_secs_f64());
            sent = cluster.home.transferred_bytes().0 - before;
        }
        let message = ControlMessage::new(&Control::Routes(Box::new(cluster.routes(1)))).expect("it fits");
        let kilobytes = |is_remote| message.frame_for(is_remote).len() as f64 / 1e3;
        cluster.tasks.cancel();
        let row = |name, value, detail: String| Row {
            name,
            value,
            limit: Bound::Informational,
            target: f64::NAN,
            detail,
        };
        vec![
            row(
                "cluster_routes_kb",
                kilobytes(true),
                format!("routes of {NODES} handlers for one node; {:.0} KB uncompressed", kilobytes(false)),
            ),
            row(
                "cluster_sent_mb",
                sent as f64 / 1e6,
                format!("home to {NODES} nodes on {MACHINES} machines, for one change"),
            ),
            row(
                "cluster_change_s",
                quantile(&seconds, 0.5),
                format!(
                    "until all nodes have confirmed a change; slowest of {CHANGES}: {:.2} s; first connections {connect_s:.1} s",
                    quantile(&seconds, 1.0)
                ),
            ),
        ]
    })
}

/// Home and the nodes on all machines.
struct SimulatedCluster {
    home: Arc<PeerTransport>,
    nodes: Vec<NodeRoute>,
    replies: mpsc::Receiver<(NodeName, Control)>,
    tasks: Tasks,
    _endpoints: Vec<Arc<PeerTransport>>,
}

impl SimulatedCluster {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory for the authority");
        let authority = CertificateAuthority::open(&directory.path().join("identity"), &Clock::system());
        let authority = authority.expect("an authority");
        let tasks = Tasks::new();
        let bind = |name: &NodeName, ip: Ipv4Addr| {
            let identity = authority.issue(name).expect("a certificate");
            let config = Config {
                connections_max: 2 * NODES,
                // Otherwise the packets that keep idle connections open would disturb the measurement.
                ping_interval: Duration::from_secs(20),
                silence_max: Duration::from_secs(120),
                ..Config::new(SocketAddr::from((ip, 0)), identity, 1)
            };
            let (control, messages) = mpsc::channel(NODES);
            let endpoint = PeerTransport::bind(config, Arc::new(NoHandlers), control, tasks.child());
            (endpoint.expect("a free port"), messages)
        };
        let (home, replies) = bind(&NodeName::home(), Ipv4Addr::new(127, 1, 0, 1));
        let mut nodes = Vec::with_capacity(NODES);
        let mut endpoints = Vec::with_capacity(NODES);
        for machine in 1..=MACHINES {
            let machine_name = MachineName::parse(&format!("m{machine}")).expect("a machine's name");
            for _ in 0..NODES_PER_MACHINE {
                let name = NodeName::parse(handler(nodes.len()).as_str()).expect("a node's name");
                let name = name.on(&machine_name);
                let (endpoint, messages) = bind(&name, Ipv4Addr::new(127, 1, machine, 1));
                nodes.push(NodeRoute {
                    name,
                    address: endpoint.local_addr(),
                    incarnation: 1,
                });
                let confirming = confirm_routes(Arc::clone(&endpoint), home.local_addr(), messages);
                tasks.spawn("node", confirming);
                endpoints.push(endpoint);
            }
        }
        Self {
            home,
            nodes,
            replies,
            tasks,
            _endpoints: endpoints,
        }
    }

    /// Connects home to all nodes.
    async fn connect(&mut self) {
        let first = ControlMessage::new(&Control::Routes(Box::default())).expect("it fits");
        let nodes = std::mem::take(&mut self.nodes);
        for some in nodes.chunks(CONNECTS_MAX) {
            self.send(some, &first, 0).await;
        }
        self.nodes = nodes;
    }

    /// Sends routes to all nodes and waits until each has confirmed them.
    async fn publish(&mut self, routes: Routes) {
        let generation = routes.generation;
        let message = ControlMessage::new(&Control::Routes(Box::new(routes))).expect("it fits");
        let nodes = std::mem::take(&mut self.nodes);
        self.send(&nodes, &message, generation).await;
        self.nodes = nodes;
    }

    async fn send(&mut self, nodes: &[NodeRoute], message: &ControlMessage, wanted: u64) {
        let home = &self.home;
        let sends = nodes
            .iter()
            .map(|node| home.send_message(&node.name, node.address, message));
        for sent in join_all(sends).await {
            sent.expect("the node is in this process");
        }
        let mut missing = nodes.len();
        while missing > 0 {
            let reply = tokio::time::timeout(REPLY_TIMEOUT, self.replies.recv()).await;
            let reply = reply
                .expect("all nodes confirm their routes")
                .expect("home runs")
                .1;
            missing -=
                usize::from(matches!(reply, Control::Ready { generation, .. } if generation == wanted));
        }
    }

    /// Returns the routes of all handlers, each on its own node.
    fn routes(&self, generation: u64) -> Routes {
        let permission = |caller: usize| {
            let callees = (1..=CALLEES.0).map(|distance| interface((caller + distance) % NODES));
            let functions = callees.flat_map(|callee| {
                (0..CALLEES.1)
                    .map(move |number| FunctionPath::new(callee.clone(), &format!("function-{number}")))
            });
            Permission {
                caller: handler(caller),
                functions: functions.collect(),
            }
        };
        let handlers = self.nodes.iter().enumerate().map(|(number, node)| HandlerRoute {
            name: handler(number),
            node: node.name.clone(),
            artifact: blake3::hash(&number.to_le_bytes()).to_hex().to_string(),
            http: false,
            limits: Limits::default(),
            grants: Grants::default(),
        });
        let interfaces = (0..NODES).map(|number| InterfaceRoute {
            interface: interface(number),
            providers: vec![handler(number)],
        });
        Routes {
            generation,
            placement: "apart".to_owned(),
            nodes: self.nodes.clone(),
            handlers: handlers.collect(),
            interfaces: interfaces.collect(),
            permissions: (0..NODES).map(permission).collect(),
            ..Routes::default()
        }
    }
}

/// Confirms all routes that a node gets.
async fn confirm_routes(
    endpoint: Arc<PeerTransport>,
    home: SocketAddr,
    mut messages: mpsc::Receiver<(NodeName, Control)>,
) {
    while let Some((_, message)) = messages.recv().await {
        if let Control::Routes(routes) = message {
            let ready = Control::Ready {
                generation: routes.generation,
                failed: Vec::new(),
            };
            let sent = endpoint.send(&NodeName::home(), home, ready).await;
            sent.expect("home is in this process");
        }
    }
}

fn handler(number: usize) -> HandlerName {
    HandlerName::parse(&format!("service-{number}")).expect("a handler's name")
}

fn interface(number: usize) -> InterfaceName {
    let name = format!("bench:service-{number}/api@0.1.0");
    InterfaceName::parse(&name).expect("an interface's name")
}
