//! A child node: the same runtime, router and endpoint as home, but without listeners, databases and placement.
//!
//! Home sends its identity on stdin, and its handlers and routes over the network. The process exits when stdin closes,
//! so that no child outlives home.

mod metrics_timer;
mod outbox;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use cleave_call::dispatch::Dispatcher;
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::error_chain;
use cleave_common::shutdown::Tasks;
use cleave_placement::child as life;
use cleave_protocol::NodeName;
use cleave_protocol::control::{Control, NodeBootstrap, NodeMetrics, Routes, WithNames};
use cleave_protocol::policy::PolicyMetrics;
use cleave_router::Router;
use cleave_router::edges::Edges;
use cleave_runtime::local_dispatch::LocalDispatch;
use cleave_transport as transport;
use cleave_transport::{Identity, PeerTransport};
use tokio::sync::mpsc;

use super::local_node::{LocalNode, ReleaseTimer, SocketEnd, is_home_of_side};
use crate::cluster::CONNECTIONS_MAX;
use crate::grpc_services::GrpcServices;
use metrics_timer::MetricsTimer;
use outbox::Outbox;

/// Maximum time for calls in flight when home drains this node.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// Runs a child node until home drains it or exits.
pub fn child() -> ExitCode {
    let bootstrap = match life::read_bootstrap() {
        Ok(bootstrap) => bootstrap,
        Err(error) => {
            tracing::error!("cannot start as a child node: {error}");
            return ExitCode::FAILURE;
        }
    };
    match crate::executor()
        .context("cannot start the async runtime")
        .and_then(|runtime| runtime.block_on(run(bootstrap)))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{}", error_chain::describe(&*error));
            ExitCode::FAILURE
        }
    }
}

async fn run(bootstrap: NodeBootstrap) -> anyhow::Result<()> {
    let home_gone = life::parent_exited()?;
    let tasks = Tasks::new();
    let clock = Clock::system();
    let (recorder, spans) = Recorder::channel(bootstrap.node.clone(), clock.clone());
    let finished = Outbox::new(spans, recorder.log_lines());
    let router = Router::new(Arc::clone(&recorder), Arc::new(Edges::new(clock)));
    let router = Arc::new(router.with_recorded_args(bootstrap.record_arguments));
    let runtime = cleave_host_bindings::runtime(
        &bootstrap.cache_dir,
        Arc::clone(&router) as _,
        Arc::clone(&recorder),
    )?
    .with_faults(Arc::clone(router.faults()))
    .with_shedding(Arc::clone(router.shedding()))
    .with_home_process(std::os::unix::process::parent_id());
    let runtime = Arc::new(runtime);
    runtime.start_maintenance(&tasks);
    let has_socket = is_home_of_side(&bootstrap.node);
    let services = has_socket.then(|| Arc::new(SocketEnd) as Dispatcher);
    let local = LocalDispatch::dispatcher(Arc::clone(&runtime), services);
    let identity = Identity::from(&bootstrap);
    let listen = bootstrap.listen.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let (control, inbox) = mpsc::channel(256);
    let defaults = transport::Config::new(SocketAddr::new(listen, 0), identity, bootstrap.incarnation);
    let config = transport::Config {
        ports: bootstrap.ports,
        connections_max: match bootstrap.ports {
            Some(_) => CONNECTIONS_MAX,
            None => defaults.connections_max,
        },
        pings_on_demand: bootstrap.ports.is_none(),
        socket_directory: Some(bootstrap.socket_dir),
        ..defaults
    };
    let quic = PeerTransport::bind(config, Arc::clone(&local), control, tasks.child())?;
    let grpc_services = GrpcServices::new(&runtime, Arc::clone(&router) as _);
    let local_node = LocalNode::new(runtime, router, local, quic, grpc_services, &tasks);
    if has_socket {
        local_node.built_in_exports.lock().push(SocketEnd::export());
        local_node.publish_exports();
    }
    life::announce_address(local_node.quic.local_addr())?;
    let context = ChildContext {
        local_node,
        home: bootstrap.home,
        recorder,
    };
    // On the main thread, each batch of spans would wake two threads.
    let serving = async move { context.serve(finished, inbox, home_gone).await };
    let served = tasks.spawn("child node", serving).await;
    served
        .ok()
        .flatten()
        .context("the main loop of this node has failed")
}

/// State of a child's main loop.
struct ChildContext {
    local_node: Arc<LocalNode>,
    home: SocketAddr,
    recorder: Arc<Recorder>,
}

impl ChildContext {
    async fn serve(
        &self,
        mut finished: Outbox,
        mut inbox: mpsc::Receiver<(NodeName, Control)>,
        home_gone: impl Future<Output = ()>,
    ) {
        let mut metrics_timer = MetricsTimer::new();
        let mut release_timer = ReleaseTimer::new();
        tokio::pin!(home_gone);
        loop {
            tokio::select! {
                biased;
                () = &mut home_gone => return,
                message = inbox.recv() => match message {
                    Some((_, Control::Drain)) => break,
                    Some((_, message)) => self.handle(message).await,
                    None => return,
                },
                () = metrics_timer.due(cleave_runtime::next_cold_start()) => self.send_metrics().await,
                () = release_timer.due(&self.local_node.runtime) => self.send_owned_instances().await,
                batches = finished.due_batches() => {
                    for batch in batches {
                        self.send(batch).await;
                    }
                }
            }
        }
        if let Err(error) = self.local_node.quic.finish_calls(DRAIN_MAX).await {
            tracing::warn!("{error}");
        }
        loop {
            let batches = finished.next_batches();
            if batches.is_empty() {
                break;
            }
            for batch in batches {
                self.send(batch).await;
            }
        }
        self.send_metrics().await;
        self.local_node.quic.close().await;
    }

    async fn handle(&self, message: Control) {
        match message {
            Control::Prepare(routes) => {
                let failed = self.prepare(&routes);
                let generation = routes.generation;
                // A peer that already applied these routes may call before they are applied here. Without any routes,
                // this node could not make the outgoing calls of that call.
                if self.local_node.generation() == 0 {
                    self.local_node.apply(&Arc::new(*routes));
                }
                self.send(Control::Prepared { generation, failed }).await;
            }
            // Outdated routes are ignored.
            Control::Routes(routes) if routes.generation < self.local_node.generation() => {}
            Control::Routes(routes) => {
                let failed = self.prepare(&routes);
                let generation = routes.generation;
                self.local_node.apply(&Arc::new(*routes));
                // So home knows which canaries run here, and which calls were made by the previous routes.
                self.send_metrics().await;
                self.send_owned_instances().await;
                self.send(Control::Ready { generation, failed }).await;
            }
            Control::Credentials(credentials) => {
                let identity = Identity::from_pem(self.local_node.node.clone(), *credentials);
                if let Err(error) = self.local_node.quic.rotate_certificate(&identity) {
                    tracing::error!(
                        "certificate rotation failed; this node still uses the old certificate: {error}"
                    );
                }
            }
            Control::Faults { generation, faults } => {
                self.local_node.router.faults().replace(generation, faults);
                self.local_node.router.apply_faults();
                self.send(Control::FaultsApplied { generation }).await;
            }
            Control::Report { number } => {
                self.send_metrics().await;
                self.send(Control::Reported { number }).await;
            }
            Control::Kill { handler } => tokio::task::block_in_place(|| self.local_node.kill(&handler)),
            Control::OwnedInstances(owned) => self.local_node.runtime.release_members(owned),
            Control::PeerDown { node, incarnation } => self.local_node.peer_down(&node, incarnation),
            _ => {}
        }
    }

    fn prepare(&self, routes: &Routes) -> Vec<(cleave_protocol::HandlerName, String)> {
        tokio::task::block_in_place(|| self.local_node.prepare(routes))
    }

    async fn send_owned_instances(&self) {
        self.send(Control::OwnedInstances(self.local_node.runtime.owned_instances()))
            .await;
    }

    async fn send_metrics(&self) {
        let (network_bytes_sent, network_bytes_received) = self.local_node.quic.transferred_bytes();
        let metrics = NodeMetrics {
            incarnation: 0,
            spans_finished: self.recorder.finished(),
            spans_dropped: self.recorder.dropped(),
            network_bytes_sent,
            network_bytes_received,
            rejections: self.local_node.quic.rejection_counters(),
            edges: self.local_node.router.edges().export_counters(),
            instances: self.local_node.runtime.instance_stats(),
            policies: WithNames(PolicyMetrics {
                edges: self.local_node.router.export_decisions(),
                canaries: self.local_node.runtime.canary_metrics(),
            }),
        };
        self.send(Control::Metrics(Box::new(metrics))).await;
    }

    async fn send(&self, message: Control) {
        if let Err(error) = self
            .local_node
            .quic
            .send(&NodeName::home(), self.home, message)
            .await
        {
            tracing::debug!("cannot send a message to the home node: {error}");
        }
    }
}
