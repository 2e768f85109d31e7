//! A child node: the same runtime, router and endpoint as home, but without listeners, databases and placement.
//!
//! Home sends its identity on stdin, and its handlers and routes over the network. The process exits when stdin closes,
//! so that no child outlives home.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use cleave_core::clock::Clock;
use cleave_core::dispatch::Dispatcher;
use cleave_core::shutdown::Tasks;
use cleave_core::telemetry::Recorder;
use cleave_placement::child as life;
use cleave_router::Router;
use cleave_router::edges::Edges;
use cleave_transport as transport;
use cleave_transport::{CodecLoopback, Identity, PeerTransport};
use parking_lot::Mutex;
use protocol::control::{CONTROL_BYTES_MAX, Control, NodeBootstrap, NodeMetrics, Routes, WithNames};
use protocol::log_record::LogRecord;
use protocol::policy::PolicyMetrics;
use protocol::span::Value;
use protocol::{NodeName, Span};
use tokio::sync::mpsc;

use super::access_control::AccessControl;
use super::grpc_services::GrpcServices;
use super::local_dispatch::LocalDispatch;
use super::local_node::LocalNode;
use crate::cluster::CONNECTIONS_MAX;

/// Number of worker threads. Two are enough: a child runs few handlers and shares the machine with other nodes.
const WORKER_THREADS: usize = 2;
/// Maximum number of spans or log lines in a control message.
const BATCH_MAX: usize = 512;
/// Size of the texts in a control message from which on the next spans or log lines wait for another one. Each has much
/// less than the rest of the maximum size.
const BATCH_BYTES: usize = CONTROL_BYTES_MAX / 4;
/// Maximum time that a span or log line waits for its batch.
const FLUSH_DELAY: Duration = Duration::from_millis(100);
const STATS_INTERVAL: Duration = Duration::from_secs(1);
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
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .enable_all()
        .build();
    match runtime
        .context("cannot start the async runtime")
        .and_then(|runtime| runtime.block_on(run(bootstrap)))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(bootstrap: NodeBootstrap) -> anyhow::Result<()> {
    let home_gone = life::parent_exited()?;
    let tasks = Tasks::new();
    let clock = Clock::system();
    let (recorder, spans) = Recorder::channel(bootstrap.node.clone(), clock.clone());
    let finished = Finished {
        spans,
        log_lines: recorder.log_lines(),
    };
    let edges = Arc::new(Edges::new(clock.clone()));
    let router = Router::new(Arc::clone(&recorder), Arc::clone(&edges));
    let router = Arc::new(router.with_recorded_args(bootstrap.record_arguments));
    let dispatcher: Dispatcher = Arc::clone(&router) as Dispatcher;
    let runtime = cleave_wasi::runtime(&bootstrap.cache_dir, dispatcher, Arc::clone(&recorder))?
        .with_faults(Arc::clone(router.faults()))
        .with_shedding(Arc::clone(router.shedding()))
        .with_home_process(std::os::unix::process::parent_id());
    let runtime = Arc::new(runtime);
    runtime.start_maintenance(&tasks);
    let local = LocalDispatch::dispatcher(Arc::clone(&runtime), None);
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
        socket_directory: Some(bootstrap.socket_dir),
        ..defaults
    };
    let quic = PeerTransport::bind(config, Arc::clone(&local), control, tasks.child())?;
    let local_node = Arc::new(LocalNode {
        node: bootstrap.node,
        grpc_services: GrpcServices::new(&runtime),
        runtime,
        router,
        quic,
        codec_loopback: CodecLoopback::wrap(Arc::clone(&local)),
        local,
        tasks: tasks.child(),
        built_in_exports: Mutex::default(),
        routes: Mutex::default(),
        access: AccessControl::default(),
        assigned: Mutex::default(),
    });
    life::announce_address(local_node.quic.local_addr())?;
    let context = ChildContext {
        local_node,
        home: bootstrap.home,
        recorder,
        edges,
    };
    context.serve(finished, inbox, home_gone).await;
    Ok(())
}

/// Spans and log lines that wait to be sent to home.
struct Finished {
    spans: mpsc::Receiver<Span>,
    log_lines: mpsc::Receiver<LogRecord>,
}

impl Finished {
    /// Returns a message with spans and one with log lines, as far as there are any.
    fn next_batches(&mut self) -> Vec<Control> {
        let spans = take_waiting(&mut self.spans, text_bytes);
        let log_lines = take_waiting(&mut self.log_lines, |line| line.message.len());
        let spans = (!spans.is_empty()).then_some(Control::Spans(spans));
        let log_lines = (!log_lines.is_empty()).then_some(Control::Logs(log_lines));
        spans.into_iter().chain(log_lines).collect()
    }
}

/// Takes the items that are waiting, up to [`BATCH_MAX`] and [`BATCH_BYTES`].
fn take_waiting<T>(queue: &mut mpsc::Receiver<T>, bytes: impl Fn(&T) -> usize) -> Vec<T> {
    let mut items = Vec::new();
    let mut taken = 0;
    while items.len() < BATCH_MAX
        && taken < BATCH_BYTES
        && let Ok(item) = queue.try_recv()
    {
        taken += bytes(&item);
        items.push(item);
    }
    items
}

/// Returns the size of the texts of a span. They can contain long paths and log lines.
fn text_bytes(span: &Span) -> usize {
    let attributes = span.attributes.iter().map(|(_, value)| match value {
        Value::Text(text) => text.len(),
        Value::Int(_) | Value::Float(_) | Value::Bool(_) => 0,
    });
    let logs = span.logs.iter().map(|log| log.message.len());
    span.name.len() + attributes.chain(logs).sum::<usize>()
}

/// State of a child's main loop.
struct ChildContext {
    local_node: Arc<LocalNode>,
    home: SocketAddr,
    recorder: Arc<Recorder>,
    edges: Arc<Edges>,
}

impl ChildContext {
    async fn serve(
        &self,
        mut finished: Finished,
        mut inbox: mpsc::Receiver<(NodeName, Control)>,
        home_gone: impl Future<Output = ()>,
    ) {
        let mut stats_timer = tokio::time::interval(STATS_INTERVAL);
        let mut flush_timer = tokio::time::interval(FLUSH_DELAY);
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
                _ = stats_timer.tick() => self.send(Control::Metrics(Box::new(self.node_stats()))).await,
                _ = flush_timer.tick() => {
                    let batches = finished.next_batches();
                    if !batches.is_empty() {
                        flush_timer.reset_immediately();
                    }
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
        self.send(Control::Metrics(Box::new(self.node_stats()))).await;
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
                let has_canaries = !routes.policies.0.canaries.is_empty();
                self.local_node.apply(&Arc::new(*routes));
                // So home knows which canaries run here when the routes are published.
                if has_canaries {
                    self.send(Control::Metrics(Box::new(self.node_stats()))).await;
                }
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
            Control::Kill { handler } => tokio::task::block_in_place(|| self.local_node.kill(&handler)),
            Control::PeerDown { node, incarnation } => self.local_node.peer_down(&node, incarnation),
            _ => {}
        }
    }

    fn prepare(&self, routes: &Routes) -> Vec<(protocol::HandlerName, String)> {
        tokio::task::block_in_place(|| self.local_node.prepare(routes))
    }

    fn node_stats(&self) -> NodeMetrics {
        let (quic_bytes_sent, quic_bytes_received) = self.local_node.quic.transferred_bytes();
        NodeMetrics {
            spans_finished: self.recorder.finished(),
            spans_dropped: self.recorder.dropped(),
            network_bytes_sent: quic_bytes_sent,
            network_bytes_received: quic_bytes_received,
            rejections: self.local_node.quic.rejection_counters(),
            edges: self.edges.export_counters(),
            instances: self.local_node.runtime.instance_stats(),
            policies: WithNames(PolicyMetrics {
                edges: self.local_node.router.export_decisions(),
                canaries: self.local_node.runtime.canary_metrics(),
            }),
        }
    }

    async fn send(&self, message: Control) {
        if let Err(error) = self
            .local_node
            .quic
            .send(&NodeName::home(), self.home, message)
            .await
        {
            tracing::debug!("cannot send a message to home: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::{HandlerName, SpanKind, frame};

    use super::*;
    use cleave_core::telemetry::{OpenSpan, unsampled_context};

    #[test]
    fn spans_of_long_paths_fit_into_control_messages() {
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::system());
        let path: Arc<str> = "x".repeat(CONTROL_BYTES_MAX / BATCH_MAX * 2).into();
        let (trace, handler) = (unsampled_context(), HandlerName::ingress());
        for _ in 0..BATCH_MAX {
            drop(OpenSpan::begin_always(
                &recorder,
                &trace,
                SpanKind::Server,
                &handler,
                &path,
            ));
        }
        let log_lines = recorder.log_lines();
        let mut finished = Finished { spans, log_lines };
        let mut sent = 0;
        loop {
            let batches = finished.next_batches();
            let [Control::Spans(spans)] = batches.as_slice() else {
                break;
            };
            sent += spans.len();
            frame::encode_control(&batches[0]).unwrap();
        }
        assert_eq!(sent, BATCH_MAX);
    }
}
