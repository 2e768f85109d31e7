//! `NodeRegistry`: home and its child nodes, which the reconciler controls with control messages.

mod certificates;
mod encoded_routes;
mod faults;
mod file_owners;
mod instance_totals;
mod pods;
mod replies;
mod reports;
mod usage;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use anyhow::Context as _;
use cleave_common::api_cpu;
use cleave_common::clock::Clock;
use cleave_placement::children::ChildStatus;
use cleave_placement::reconciler::DRAIN_TIMEOUT;
use cleave_placement::{Child, ChildEvent, Children, NodeEvent, NodeManager, NodeSpec};
use cleave_protocol::api::attention::Concern;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::control::{
    Control, NodeBootstrap, NodeMetrics, NodeRoute, RejectionCounters, Routes, start_of,
};
use cleave_protocol::parts::ProcessId;
use cleave_protocol::{HandlerName, NodeName};
use cleave_transport::{CertificateAuthority, ControlMessage, PeerTransport};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};

use self::encoded_routes::EncodedRoutes;
use self::instance_totals::{CreatedInstances, InstanceTotals};
pub(crate) use self::pods::PodNodes;
use self::replies::{ExpectedReply, FailedHandlers, PendingReplies};
use super::event_log::EventLog;
use super::local_node::{LocalNode, served_by};
use crate::cluster::machines::MachineRegistry;
use crate::cluster::{ClusterConfig, node_ports};
use crate::process_monitor::ProcessMonitor;

/// Timeout for a child's reply to a control message.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Home's record of a child or a pod.
struct ChildState {
    child: Option<Child>,
    pod: Option<pods::PodState>,
    handlers: Vec<HandlerName>,
    stats: NodeMetrics,
    state: NodeState,
    first_incarnation: u64,
    /// Time at which its certificate was issued.
    certificate_issued_unix_ms: u64,
    /// True if the event log has a "ready" event since the last start of the process.
    is_serving_logged: bool,
}

impl ChildState {
    /// Returns `None` for a child that is being stopped.
    fn status(&self) -> Option<ChildStatus> {
        let of_pod = || Some(self.pod.as_ref()?.status(self.state));
        self.child.as_ref().map(Child::status).or_else(of_pod)
    }
}

/// Registry of home and its children.
pub(super) struct NodeRegistry {
    pub(super) local_node: Arc<LocalNode>,
    pub(super) authority: Arc<CertificateAuthority>,
    pub(super) children: Children,
    /// Home's address for other machines. Without one, all nodes are on loopback.
    pub(super) cluster_address: Option<SocketAddr>,
    /// The other machines, if this home has a cluster.
    pub(super) machines: Option<Arc<MachineRegistry>>,
    cache: PathBuf,
    pub(super) sockets: PathBuf,
    sampling: String,
    arguments: bool,
    pub(super) started_unix_ms: u64,
    pub(super) event_log: Arc<EventLog>,
    clock: Clock,
    /// Time at which home's certificate was issued.
    certificate_issued_unix_ms: AtomicU64,
    next_rotation_unix_ms: AtomicU64,
    /// Notified when a fault may be the next one to expire.
    faults_changed: Notify,
    has_had_faults: AtomicBool,
    child_states: Mutex<BTreeMap<NodeName, ChildState>>,
    instance_totals: Mutex<InstanceTotals>,
    pending_replies: PendingReplies,
    encoded_routes: EncodedRoutes,
    events: mpsc::Sender<NodeEvent>,
    changes: watch::Sender<u64>,
    /// The last routes that all running nodes were asked to apply, after their replies.
    pub(super) published: watch::Sender<Arc<Routes>>,
    needed_processes: watch::Sender<file_owners::NeededProcesses>,
    usage: usage::UsageHistory,
    monitor: Arc<ProcessMonitor>,
}

impl NodeRegistry {
    pub(super) fn new(
        cluster: &ClusterConfig<'_>,
        local_node: &Arc<LocalNode>,
        children: Children,
        machines: Option<Arc<MachineRegistry>>,
        event_log: Arc<EventLog>,
        sockets: PathBuf,
    ) -> (Arc<Self>, mpsc::Receiver<NodeEvent>) {
        let (events, receiver) = mpsc::channel(256);
        let clock = cluster.recorder.clock().clone();
        let started_unix_ms = clock.now_ms();
        let nodes = Self {
            event_log,
            clock,
            certificate_issued_unix_ms: AtomicU64::new(started_unix_ms),
            next_rotation_unix_ms: AtomicU64::new(0),
            local_node: Arc::clone(local_node),
            authority: Arc::clone(&cluster.authority),
            children,
            cluster_address: machines.as_ref().map(|machines| machines.joins.address),
            machines,
            cache: cluster.code_cache(),
            sockets,
            sampling: cluster.config.traces.sampling.to_string(),
            arguments: cluster.config.traces.arguments,
            started_unix_ms,
            faults_changed: Notify::new(),
            has_had_faults: AtomicBool::new(false),
            child_states: Mutex::default(),
            instance_totals: Mutex::default(),
            pending_replies: PendingReplies::default(),
            encoded_routes: EncodedRoutes::default(),
            events,
            changes: watch::Sender::new(0),
            published: watch::Sender::default(),
            needed_processes: watch::Sender::default(),
            usage: usage::UsageHistory::default(),
            monitor: Arc::default(),
        };
        let nodes = Arc::new(nodes);
        let tasks = &nodes.local_node.tasks;
        let expiry = Arc::clone(&nodes).expire_faults();
        tasks.spawn("fault expiry", tasks.token().run_until_cancelled_owned(expiry));
        let releases = Arc::clone(&nodes).report_own_releases();
        tasks.spawn(
            "file instances",
            tasks.token().run_until_cancelled_owned(releases),
        );
        (nodes, receiver)
    }

    fn quic(&self) -> &Arc<PeerTransport> {
        &self.local_node.quic
    }

    pub(super) fn own_route(&self) -> NodeRoute {
        NodeRoute {
            name: NodeName::home(),
            address: self.quic().local_addr(),
            incarnation: self.quic().incarnation(),
        }
    }

    /// Returns a counter that increases when a node starts, changes or stops.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn update_children<T>(&self, change: impl FnOnce(&mut BTreeMap<NodeName, ChildState>) -> T) -> T {
        let outcome = change(&mut self.child_states.lock());
        self.changes.send_modify(|count| *count += 1);
        outcome
    }

    /// Handles a child's reply or metrics. Other messages are ignored.
    pub(super) fn handle_control(&self, node: &NodeName, control: Control) {
        match control {
            Control::Metrics(metrics) => self.update_children(|children| {
                self.instance_totals.lock().add(node, &metrics.instances);
                if let Some(entry) = children.get_mut(node) {
                    entry.stats = *metrics;
                }
            }),
            Control::OwnedInstances(owned) => self.pass_on(owned),
            reply => self.pending_replies.handle(node, reply),
        }
    }

    /// Handles the start or exit of a child's process. The reconciler is notified of both, and peers are notified of an
    /// exit.
    pub(super) async fn handle_child(&self, event: ChildEvent) {
        match event {
            ChildEvent::Started {
                node,
                incarnation,
                address,
                pid,
            } => {
                let follows_crash = |entry: &ChildState| entry.state == NodeState::Down;
                let is_restart = self.child_states.lock().get(&node).is_some_and(follows_crash);
                let text = if is_restart { "restarted" } else { "started" };
                self.event_log
                    .record_node(&node, EventKind::NodeStarted, format!("{text} as process {pid}"));
                self.instance_totals.lock().add(&node, &[]);
                let first = self.update_children(|children| {
                    let entry = children.get_mut(&node)?;
                    entry.state = NodeState::Ready;
                    Some(entry.first_incarnation)
                });
                // `start` returns the route of the first start.
                if first.is_some_and(|first| incarnation > first) {
                    let route = NodeRoute {
                        name: node,
                        address,
                        incarnation,
                    };
                    let _ = self.events.send(NodeEvent::Up(route)).await;
                }
            }
            ChildEvent::Exited {
                node,
                incarnation,
                reason,
                again_in,
            } => {
                self.forget_process(&node, incarnation);
                let kind = match again_in {
                    Some(_) => EventKind::NodeDied,
                    None => EventKind::NodeStopped,
                };
                self.event_log.record_node(&node, kind, reason.as_str());
                if again_in.is_some() {
                    tracing::warn!(node = %node, "node `{node}` exited: {reason}");
                    self.update_children(|children| {
                        if let Some(entry) = children.get_mut(&node) {
                            entry.state = NodeState::Down;
                            entry.is_serving_logged = false;
                        }
                    });
                    let down = NodeEvent::Down {
                        node: node.clone(),
                        incarnation,
                        reason,
                    };
                    let _ = self.events.send(down).await;
                }
                self.broadcast_peer_down(&node, incarnation);
            }
        }
    }

    /// Fails the calls and requests to a process that has ended.
    fn forget_process(&self, node: &NodeName, incarnation: u64) {
        self.local_node.peer_down(node, incarnation);
        self.forget_owner(ProcessId::new(node, incarnation));
        self.pending_replies.abandon(node, incarnation);
    }

    fn broadcast_peer_down(&self, stopped: &NodeName, incarnation: u64) {
        for child in self
            .running_children()
            .into_iter()
            .filter(|child| child.name != *stopped)
        {
            let quic = Arc::clone(self.quic());
            let down = Control::PeerDown {
                node: stopped.clone(),
                incarnation,
            };
            self.local_node.tasks.spawn("peer-down", async move {
                let _ = quic.send(&child.name, child.address, down).await;
            });
        }
    }

    /// Returns the children whose processes accept connections.
    fn running_children(&self) -> Vec<NodeRoute> {
        let children = self.child_states.lock();
        let routes = children.iter().filter_map(|(name, entry)| {
            let status = entry.status()?;
            Some(NodeRoute {
                name: name.clone(),
                address: status.address?,
                incarnation: status.incarnation,
            })
        });
        routes.collect()
    }

    /// Kills a child's process, as a crash would. Returns false if none is running.
    pub(super) fn kill(&self, node: &NodeName) -> bool {
        let children = self.child_states.lock();
        children
            .get(node)
            .and_then(|entry| entry.child.as_ref())
            .is_some_and(Child::kill)
    }

    /// Sends a message to a node, and waits for the reply.
    async fn request(
        &self,
        route: &NodeRoute,
        expected: ExpectedReply,
        message: &ControlMessage,
    ) -> anyhow::Result<FailedHandlers> {
        let reply = self.pending_replies.add(expected.clone(), route.incarnation);
        let response = async {
            self.quic()
                .send_message(&route.name, route.address, message)
                .await?;
            reply
                .await
                .context("its process has ended, or another request followed")
        };
        let outcome = tokio::time::timeout(REPLY_TIMEOUT, response).await;
        self.pending_replies.remove(&expected);
        outcome.with_context(|| format!("node `{}` did not respond within {REPLY_TIMEOUT:?}", route.name))?
    }

    /// Returns the nodes for the API, home first.
    pub(super) fn list(&self, handlers_of_home: Vec<HandlerName>) -> Vec<Node> {
        let (sent, received) = self.quic().transferred_bytes();
        // Read first, so that the time of the process includes all of it.
        let api_cpu_time = api_cpu::total();
        let usage = self.monitor.usage(NodeName::home(), std::process::id());
        let home = Node {
            name: NodeName::home(),
            state: NodeState::Ready,
            pid: std::process::id(),
            address: Some(self.quic().local_addr().to_string()),
            incarnation: 1,
            handlers: handlers_of_home,
            started_unix_ms: self.started_unix_ms,
            cpu_seconds: usage.cpu_seconds,
            api_cpu_seconds: api_cpu_time.map(|time| time.as_secs_f64()),
            load_tests_cpu_seconds: api_cpu::ended_load_tests().map(|time| time.as_secs_f64()),
            memory_bytes: usage.memory_bytes,
            resident_bytes: usage.resident_bytes,
            network_bytes_sent: sent,
            network_bytes_received: received,
            certificate: Some(self.own_certificate_dates()),
            last_error: None,
        };
        let children = self.child_states.lock();
        let children = children.iter().filter_map(|(name, entry)| {
            let status = entry.status()?;
            let usage = match (&entry.pod, name.machine()) {
                (Some(pod), _) => Some(pod.usage()),
                (None, None) => status.pid.map(|pid| self.monitor.usage(name.clone(), pid)),
                (None, Some(_)) => self.machines.as_ref().and_then(|machines| machines.usage(name)),
            };
            let usage = usage.as_ref();
            Some(Node {
                name: name.clone(),
                state: if status.pid.is_none() { NodeState::Down } else { entry.state },
                pid: status.pid.unwrap_or(0),
                address: status.address.map(|address| address.to_string()),
                incarnation: u64::from(start_of(status.incarnation)),
                handlers: entry.handlers.clone(),
                started_unix_ms: status.started_unix_ms,
                cpu_seconds: usage.map_or(Some(0.0), |usage| usage.cpu_seconds),
                api_cpu_seconds: None,
                load_tests_cpu_seconds: None,
                memory_bytes: usage.and_then(|usage| usage.memory_bytes),
                resident_bytes: usage.map_or(Some(0), |usage| usage.resident_bytes),
                network_bytes_sent: entry.stats.network_bytes_sent,
                network_bytes_received: entry.stats.network_bytes_received,
                certificate: Some(self.certificate_dates(entry.certificate_issued_unix_ms)),
                last_error: status.last_error,
            })
        });
        std::iter::once(home).chain(children).collect()
    }

    /// Returns the numbers of connections and calls that each node has rejected, home first.
    pub(super) fn rejections(&self) -> Vec<(NodeName, RejectionCounters)> {
        let home = (NodeName::home(), self.quic().rejection_counters());
        let children = self.child_states.lock();
        let children = children
            .iter()
            .filter(|(_, entry)| entry.status().is_some())
            .map(|(name, entry)| (name.clone(), entry.stats.rejections));
        std::iter::once(home).chain(children).collect()
    }

    /// Returns the instance metrics of all children, by handler.
    fn instance_stats(&self) -> Vec<(HandlerName, cleave_protocol::control::InstanceMetrics)> {
        let children = self.child_states.lock();
        children
            .values()
            .flat_map(|entry| entry.stats.instances.clone())
            .collect()
    }

    /// Adds home's new instances to the totals, and returns those.
    pub(super) fn count_instances(&self) -> BTreeMap<HandlerName, CreatedInstances> {
        // Locked first, because an older report after a newer one would look like a new start.
        let mut totals = self.instance_totals.lock();
        totals.add(&NodeName::home(), &self.local_node.runtime.instance_stats());
        totals.totals.clone()
    }

    /// Returns the handlers that lose instances again and again.
    pub(super) fn dropped_instances(&self) -> Vec<Concern> {
        self.instance_totals.lock().concerns()
    }

    /// Loads the handlers that `routes` assign to a child. Returns those that it could not load.
    async fn prepare_child(&self, node: NodeRoute, routes: Arc<Routes>) -> anyhow::Result<FailedHandlers> {
        if let Some(machines) = &self.machines {
            let own = routes.handlers.iter().filter(|handler| handler.node == node.name);
            let canaries = routes
                .policies
                .0
                .canaries
                .iter()
                .filter(|canary| own.clone().any(|handler| handler.name == canary.handler));
            let hashes: Vec<String> = own
                .clone()
                .map(|handler| handler.artifact.clone())
                .chain(canaries.map(|canary| canary.artifact.clone()))
                .collect();
            machines.ensure_components(&node.name, &hashes).await?;
        }
        // A new node first gets the current routes. Until all nodes have switched, others may still call it by those
        // routes, for handlers that only those routes assign to the calling node.
        let current = self.local_node.routes();
        if current.generation > 0 {
            let current = self.encoded_routes.current(&current)?;
            self.quic()
                .send_message(&node.name, node.address, &current)
                .await?;
        }
        self.send_faults(&node).await?;
        let step = ExpectedReply::Prepared(node.name.clone(), routes.generation);
        let next = self.encoded_routes.next(&routes)?;
        let failed = self.request(&node, step, &next).await?;
        let is_new = self.update_children(|children| {
            let entry = children.get_mut(&node.name)?;
            entry.state = NodeState::Ready;
            entry.handlers = served_by(&routes, &node.name);
            (!std::mem::replace(&mut entry.is_serving_logged, true)).then(|| entry.handlers.clone())
        });
        if let Some(handlers) = is_new {
            let names: Vec<&str> = handlers.iter().map(HandlerName::as_str).collect();
            let text = format!("serves {}", names.join(", "));
            self.event_log.record_node(&node.name, EventKind::NodeReady, text);
        }
        Ok(failed)
    }

    /// Loads home's own handlers, and switches it to the routes. Returns those that it could not load.
    fn apply_on_home(&self, routes: &Arc<Routes>) -> FailedHandlers {
        // After an aborted change, home may have other versions loaded than these routes name.
        let failed = self.local_node.prepare(routes);
        // The counts of the handlers that leave home are added before, and forgotten afterwards.
        self.count_instances();
        self.local_node.apply(routes);
        self.pass_on_own();
        self.count_instances();
        failed
    }

    fn record_handlers(&self, routes: &Routes) {
        self.update_children(|children| {
            for (name, entry) in children.iter_mut() {
                entry.handlers = served_by(routes, name);
            }
        });
    }

    /// Drains and stops all children. Pods go on serving.
    pub(super) async fn drain_all(&self) {
        let mut running = self.running_children();
        let is_child = |entry: &ChildState| entry.child.is_some();
        running.retain(|node| self.child_states.lock().get(&node.name).is_some_and(is_child));
        let drains = running.into_iter().map(|child| self.drain_now(child.name));
        futures_util::future::join_all(drains).await;
    }
}

impl NodeManager for NodeRegistry {
    async fn start(&self, spec: NodeSpec) -> Result<NodeRoute, String> {
        let identity = self
            .authority
            .issue(&spec.name)
            .map_err(|error| error.to_string())?;
        let bootstrap = NodeBootstrap {
            node: spec.name.clone(),
            incarnation: 0,
            home: self.quic().local_addr(),
            ca_certificate_pem: identity.authority_pem,
            certificate_pem: identity.certificate_pem,
            key_pem: identity.key_pem,
            cache_dir: self.cache.clone(),
            socket_dir: self.sockets.clone(),
            sampling: self.sampling.clone(),
            record_arguments: self.arguments,
            listen: self.cluster_address.map(|address| address.ip()),
            ports: self.cluster_address.map(|address| node_ports(address.port())),
        };
        let child = self
            .children
            .start(bootstrap)
            .await
            .map_err(|error| error.to_string())?;
        let status = child.status();
        let address = status
            .address
            .ok_or_else(|| "the process exited right after its start".to_owned())?;
        let route = NodeRoute {
            name: spec.name.clone(),
            address,
            incarnation: status.incarnation,
        };
        let state = ChildState {
            child: Some(child),
            pod: None,
            handlers: spec.handlers,
            stats: NodeMetrics::default(),
            state: NodeState::Starting,
            first_incarnation: status.incarnation,
            certificate_issued_unix_ms: self.clock.reread().now_ms(),
            is_serving_logged: false,
        };
        self.update_children(|children| children.insert(spec.name, state));
        Ok(route)
    }

    async fn prepare(&self, node: NodeRoute, routes: Arc<Routes>) -> Result<FailedHandlers, String> {
        if node.name == self.local_node.node {
            return Ok(self.local_node.prepare(&routes));
        }
        let prepared = self.prepare_child(node, routes).await;
        prepared.map_err(|error| error.to_string())
    }

    async fn publish(&self, routes: Arc<Routes>) {
        self.apply_on_home(&routes);
        let message = match self.encoded_routes.current(&routes) {
            Ok(message) => message,
            Err(error) => {
                tracing::error!("the routes cannot be sent to other nodes: {error}");
                return;
            }
        };
        let message = &message;
        let generation = routes.generation;
        let updates = self.running_children().into_iter().map(|route| async move {
            let step = ExpectedReply::Ready(route.name.clone(), generation);
            if let Err(reason) = self.request(&route, step, message).await {
                tracing::warn!(node = %route.name, "node `{}` did not apply the new routes: {reason}", route.name);
            }
        });
        futures_util::future::join_all(updates).await;
        self.record_handlers(&routes);
        self.published.send_replace(routes);
    }

    async fn drain(&self, node: NodeName) {
        self.wait_until_unneeded(&node).await;
        self.drain_now(node).await;
    }
}

impl NodeRegistry {
    async fn drain_now(&self, node: NodeName) {
        let child = self.update_children(|children| {
            let entry = children.get_mut(&node)?;
            entry.state = NodeState::Draining;
            entry.child.as_ref().and_then(|child| child.status().address)
        });
        self.event_log
            .record_node(&node, EventKind::NodeDraining, "draining");
        if let Some(address) = child {
            let _ = self.quic().send(&node, address, Control::Drain).await;
        }
        let child =
            self.update_children(|children| children.get_mut(&node).and_then(|entry| entry.child.take()));
        if let Some(child) = child {
            child.stop(DRAIN_TIMEOUT).await;
        }
        self.update_children(|children| children.remove(&node));
    }
}
