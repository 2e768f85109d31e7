//! Home: the node that the user starts. It has the listeners, the databases and the placement. In the mode *together*
//! it runs all handlers.
//!
//! Startup order: databases, runtime, router, endpoint, API, handlers, placement, ingress. At the shutdown, requests in
//! progress finish, consumers stop, children drain, spans are flushed, databases are closed.

mod announcement;
mod api_backend;
pub(crate) mod args;
mod canaries;
mod context;
mod failover;
mod given_copies;
mod given_files;
mod initial_scan;
mod inventory;
mod lessons;
mod listeners;
mod pod_baselines;
mod pod_ingress;
mod project;
mod removal;
mod side;
mod sides;
pub(crate) mod up;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context as _, bail};
use cleave_api::access::Access;
use cleave_api::serve_ui;
use cleave_broker::queue::{ConsumerConfig, Consumers, ScheduleRunner};
use cleave_call::dispatch::Dispatcher;
use cleave_call::telemetry::Sampler;
use cleave_cluster_store::ClusterStore;
use cleave_common::clock::Clock;
use cleave_common::console::print_line;
use cleave_common::shutdown::Tasks;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_ingress::{IngressRoutes, Listener, serve_ingress};
use cleave_kubernetes::ApiServer;
use cleave_placement::PlacementController;
use cleave_protocol::NodeName;
use cleave_protocol::api::placement::Placement;
use cleave_protocol::control::Control;
use cleave_router::edges::Edges;
use cleave_transport::CertificateAuthority;
use futures_util::future::LocalBoxFuture;
use tokio::sync::mpsc;

pub(crate) use self::given_copies::{GIVEN_FILES, LINKED_PARTS};
pub(crate) use self::inventory::ROOT_HANDLER;
pub(crate) use self::lessons::{LEASED_LABS, record_leased_labs};
use self::listeners::start_access;
use self::pod_baselines::PodBaselines;
use super::databases::Databases;
use super::handlers::public::PublicInterfaces;
use super::handlers::{Handlers, SectionReader};
use super::listen::{Addresses, Sockets, bind_for_proxies, open_certificate};
use super::local_node::LocalNode;
use super::nodes::NodeRegistry;
use super::origin::{self, Directory, Origin};
use super::otlp::{OtlpEndpoints, OtlpListeners};
use super::queued_edges::error_formatter;
use super::services::{Services, read_settings};
use super::stores::Stores;
use super::{code_cleanup, data_lock, placement_events};
use crate::cluster::home::ClusterHome;
use crate::cluster::kubernetes::Pods;
use crate::cluster::machine_placement::MachinePlacement;
use crate::cluster::machines::MachineRegistry;
use crate::cluster::{ClusterConfig, open_cluster_store};
use crate::folder::Folder;
use crate::policies::HomePolicies;
use crate::running_nodes::Scope;
use cleave_config::{self, Config};

/// Maximum time for listeners to finish requests in progress.
const LISTENER_DRAIN_MAX: Duration = Duration::from_secs(10);
/// Maximum time for each further step of the shutdown.
const BACKEND_DRAIN_MAX: Duration = Duration::from_secs(10);

/// Returns the initial placement: that of `--placement`, with missing parts from the configuration.
pub(super) fn initial_placement(config: &Config, argument: Option<&str>) -> anyhow::Result<Placement> {
    let Some(text) = argument else {
        return Ok(config.placement.clone());
    };
    let requested = cleave_config::placement_argument(text)?;
    let edges = if requested.edges.is_empty() {
        config.placement.edges.clone()
    } else {
        requested.edges.clone()
    };
    Ok(Placement {
        replicas: config.placement.replicas.clone(),
        edges,
        ..requested
    })
}

/// Input for starting a home node.
pub(super) struct HomeConfig {
    pub(super) data: PathBuf,
    pub(super) config: Config,
    pub(super) placement: Placement,
    pub(super) ui: Sockets,
    pub(super) ingress: Sockets,
    pub(super) scope: Scope,
    /// Set if another node can replace this one.
    pub(super) cluster: Option<Arc<ClusterHome>>,
    /// Set if the other nodes are pods.
    pub(super) kubernetes: Option<ApiServer>,
}

impl HomeConfig {
    /// Builds the node, loads its handlers and starts its listeners. Boxed, so that the tasks of the node are compiled
    /// in this crate and not in the command line.
    pub(super) fn run(self) -> LocalBoxFuture<'static, anyhow::Result<Arc<Home>>> {
        Box::pin(self.build_and_listen())
    }

    async fn build_and_listen(mut self) -> anyhow::Result<Arc<Home>> {
        origin::check_restored(&self.data, &mut self.config)?;
        let otlp = OtlpListeners::listen(&self.config.otlp).await?;
        let config = Arc::new(self.config);
        let addresses = Addresses::new(&self.ui, &self.ingress, &config);
        let ui_certificate = open_certificate(config.ui.certificate.as_ref())?;
        let certificate = open_certificate(config.ingress.certificate.as_ref())?;
        let ingress = self.ingress.into_listener(certificate, &config.ingress.proxies)?;
        let proxy_socket = bind_for_proxies(config.ui.proxy_listen).await?;
        let home = Home::build(
            &self.data,
            Arc::clone(&config),
            self.placement,
            addresses,
            &otlp,
            self.cluster,
            self.kubernetes,
        )
        .await?;
        let opening = async {
            home.list_as_running(&self.scope, &self.ui);
            let ui = Listener {
                proxy_socket,
                ..home.ui_listener(self.ui, ui_certificate)?
            };
            home.open(ui, ingress, otlp).await
        };
        if let Err(error) = Box::pin(opening).await {
            // The threads of the writers would panic if they outlived the async runtime.
            home.stores.close().await;
            return Err(error);
        }
        Ok(home)
    }
}

/// A running home node.
pub(super) struct Home {
    data: PathBuf,
    /// True if `data` is deleted when the node ends.
    is_temporary: bool,
    config: Arc<Config>,
    clock: Clock,
    listener_tasks: Tasks,
    background_tasks: Tasks,
    stores: Stores,
    sampler: Arc<Sampler>,
    edges: Arc<Edges>,
    services: Arc<Services>,
    ingress_routes: IngressRoutes,
    local_node: Arc<LocalNode>,
    handlers: Arc<Handlers>,
    nodes: Arc<NodeRegistry>,
    policies: Arc<HomePolicies>,
    placement: PlacementController,
    /// Set if another node can replace this one.
    cluster: Option<Arc<ClusterHome>>,
    /// The document of the cluster, if there are other machines or home nodes.
    cluster_store: Option<ClusterStore>,
    /// The other machines of the cluster, if there is one.
    machines: Option<Arc<MachineRegistry>>,
    /// Set on Kubernetes.
    pods: Option<Pods>,
    consumers: Consumers,
    leased_labs: lessons::LeasedLabs,
    pub(super) addresses: Addresses,
    access: Arc<Access>,
    otlp: OtlpEndpoints,
    /// See [`cleave_protocol::api::Status::start_id`].
    start_id: String,
    /// True once every handler that existed at startup has been served.
    is_ready: AtomicBool,
}

impl Home {
    async fn build(
        data: &Path,
        config: Arc<Config>,
        placement: Placement,
        addresses: Addresses,
        otlp: &OtlpListeners,
        cluster_home: Option<Arc<ClusterHome>>,
        kubernetes: Option<ApiServer>,
    ) -> anyhow::Result<Arc<Self>> {
        let clock = Clock::system();
        let (settings, databases) = read_settings(&config, data)?;
        let public = PublicInterfaces::open(&config, data)?;
        let authority = CertificateAuthority::open(&data.join("identity"), &clock)?;
        let last = Origin::read(data)?;
        let directory = last
            .as_ref()
            .map_or(Directory::Unknown, |last| last.directory(data));
        let listen = config.cluster.listen.filter(|_| kubernetes.is_none());
        let lease = cluster_home.as_ref();
        let cluster_store = open_cluster_store(data, &config, listen, &authority, directory, lease).await?;
        let background_tasks = Tasks::new();
        let access = start_access(data, cluster_store.clone(), &authority, &clock, &background_tasks).await?;
        let origin = Origin::record(last.as_ref(), data, &config);
        let placement = failover::placement_to_start(cluster_store.as_ref(), placement, &config);
        let stores = Stores::open(
            data,
            &config,
            &databases,
            &origin,
            &clock,
            cluster_home.as_deref(),
        )
        .await?;
        stores.recorder.hide_secrets(settings.secrets());
        let listener_tasks = Tasks::new();
        let edges = Arc::new(Edges::new(clock.clone()));
        let services = Arc::new(Services::new(data, &config, &stores, settings));
        let sections = SectionReader::new(data, &config, &services, &stores.recorder);
        let cluster_config = ClusterConfig {
            data,
            config: &config,
            authority: Arc::new(authority),
            store: cluster_store.clone(),
            kubernetes,
            recorder: &stores.recorder,
            edges: &edges,
            tasks: &background_tasks,
        };
        let cluster = match cluster_config.start(&services, placement) {
            Ok(cluster) => cluster,
            Err(error) => {
                stores.close().await;
                return Err(error);
            }
        };
        let handlers = Arc::new(Handlers::new(
            (&*cluster.local_node, &cluster.placement),
            data,
            sections,
            clock.clone(),
            Arc::clone(&cluster.nodes.event_log),
            Databases::new(
                &config,
                data,
                databases,
                &stores.monitor,
                background_tasks.clone(),
            ),
            public,
        ));
        let home = Arc::new(Self {
            data: data.to_owned(),
            is_temporary: data_lock::is_temporary(data),
            otlp: OtlpEndpoints::new(&stores, &config, otlp, &clock),
            consumers: new_consumers(&stores, &cluster.local_node, &handlers, &listener_tasks),
            policies: Arc::new(HomePolicies::new(&config, &handlers, &cluster.nodes)),
            handlers,
            leased_labs: lessons::LeasedLabs::open(data),
            ingress_routes: config.ingress_routes(),
            sampler: Arc::new(Sampler::new(config.traces.sampling)),
            config,
            clock,
            listener_tasks,
            background_tasks,
            stores,
            edges,
            services,
            local_node: cluster.local_node,
            nodes: cluster.nodes,
            placement: cluster.placement,
            cluster: cluster_home,
            cluster_store,
            machines: cluster.machines,
            pods: cluster.pods,
            addresses,
            access,
            start_id: format!("{:032x}", rand::random::<u128>()),
            is_ready: AtomicBool::new(false),
        });
        home.start_loops(cluster.control_messages);
        Ok(home)
    }

    /// Starts the loops of the queues and edges, and that for messages of children. They end with the
    /// background tasks. Messages that children sent before their exit are handled first.
    fn start_loops(self: &Arc<Self>, mut inbox: mpsc::Receiver<(NodeName, Control)>) {
        self.stores.queues.spawn_sweeper(&self.background_tasks);
        self.stores.queues.spawn_outbox(&self.background_tasks);
        self.stores.spawn_monitor(&self.background_tasks);
        self.edges.start(&self.background_tasks);
        self.spawn_reflection();
        self.spawn_canary_rules();
        self.follow_decisions();
        let home = Arc::clone(self);
        self.background_tasks.spawn("control", async move {
            let ended = home.background_tasks.token();
            let mut baselines = PodBaselines::default();
            while let Some(Some((node, message))) = ended.run_until_cancelled(inbox.recv()).await {
                home.handle_control(&node, message, &mut baselines);
            }
            inbox.close();
            while let Some((node, message)) = inbox.recv().await {
                home.handle_control(&node, message, &mut baselines);
            }
        });
        let sampling = Arc::clone(&self.nodes).sample_usage();
        let ended = self.background_tasks.token();
        self.background_tasks
            .for_api()
            .spawn("usage", ended.run_until_cancelled_owned(sampling));
    }

    fn handle_control(&self, node: &NodeName, mut message: Control, baselines: &mut PodBaselines) {
        if let Some(machines) = &self.machines {
            machines.correct_clock(node, &mut message);
        }
        match message {
            Control::Spans(mut spans) => {
                let recorder = &self.stores.recorder;
                for span in &mut spans {
                    recorder.redact_span(span);
                }
                self.stores.traces.ingest(spans);
            }
            Control::Logs(lines) => lines
                .into_iter()
                .for_each(|line| self.stores.recorder.record_log(line)),
            Control::Metrics(mut metrics) => {
                if self.pods.is_some() {
                    baselines.subtract(node, &mut metrics);
                }
                let incarnation = metrics.incarnation;
                self.edges.merge(node, incarnation, metrics.edges.clone());
                let decisions = metrics.policies.0.edges.clone();
                self.local_node
                    .router
                    .merge_decisions(node, incarnation, decisions);
                self.handlers.record_canaries(node, &metrics.policies.0.canaries);
                let finished = metrics.spans_finished;
                let dropped = metrics.spans_dropped;
                self.stores
                    .traces
                    .record_node_counts(node, incarnation, finished, dropped);
                self.nodes.handle_control(node, Control::Metrics(metrics));
            }
            Control::Ready { generation, .. } => {
                self.edges.set_node_generation(node, generation);
                self.nodes.handle_control(node, message);
            }
            Control::PodStatus(status) => {
                if let Some(pods) = &self.pods {
                    baselines.note_status(node, &status.report);
                    pods.report(node, *status);
                }
            }
            other => self.nodes.handle_control(node, other),
        }
    }

    async fn open(
        self: &Arc<Self>,
        ui: Listener,
        ingress: Listener,
        otlp: OtlpListeners,
    ) -> anyhow::Result<()> {
        let folder_path = self.handlers_folder();
        let mut folder = Folder::open(&folder_path)
            .with_context(|| format!("cannot watch `{}`", folder_path.display()))?;
        let (ingress_context, context) = self.listener_contexts();
        // The UI starts first, to show the progress while handlers load.
        self.listener_tasks
            .spawn("ui", serve_ui(ui, context, self.listener_tasks.clone()));
        otlp.serve(&self.otlp.receiver, &self.access, &self.listener_tasks);
        // Before the first handlers are placed.
        self.start_machine_placement();
        self.load_existing(folder.files()).await?;
        self.start_schedules();
        let former = self.config.code.former_versions;
        let handlers = Arc::clone(&self.handlers);
        let local_node = Arc::clone(&self.local_node);
        let cleanup =
            code_cleanup::run_code_cleanup(former, handlers, local_node, self.listener_tasks.token());
        self.listener_tasks.spawn("code-cleanup", cleanup);
        self.listener_tasks
            .spawn("folder", Arc::clone(self).watch_handlers(folder));
        self.forward_changes();
        self.follow_stopped_handlers();
        self.serve_when_placed(ingress, ingress_context);
        self.store_for_successor();
        self.remove_leftover_labs().await;
        if let Some(directory) = self.local_node.runtime.unmapped_code_directory() {
            tracing::warn!(
                "compiled code in `{}` cannot be mapped (is it mounted `noexec`?), so each process keeps its own copy in \
                 memory; to avoid that, choose another directory with --data",
                directory.display()
            );
        }
        Ok(())
    }

    /// Passes the machines of the cluster to the placement until the listeners stop.
    fn start_machine_placement(&self) {
        // Without a cluster, the placement says of each rule that it has no effect.
        let rules = match self.machines {
            Some(_) => self.config.machine_rules(),
            None => self.config.machines.clone(),
        };
        let mut machine_placement = MachinePlacement::new(self.placement.clone(), rules);
        let Some(machines) = self.machines.clone() else {
            return machine_placement.update(&[]);
        };
        machine_placement.update(&machines.list());
        let following = machine_placement.follow(machines, Arc::clone(&self.handlers));
        let following = self.listener_tasks.token().run_until_cancelled_owned(following);
        self.listener_tasks.spawn("machine placement", following);
    }

    /// Sends the messages of schedules until the listeners stop.
    fn start_schedules(&self) {
        let runner = ScheduleRunner::new(
            self.stores.queues.clone(),
            Arc::clone(&self.stores.recorder),
            Arc::clone(&self.sampler),
            &self.data,
        );
        let running = self
            .listener_tasks
            .token()
            .run_until_cancelled_owned(runner.run());
        self.listener_tasks.spawn("schedules", running);
    }

    /// Waits until every handler is placed.
    pub(super) async fn wait_until_settled(&self) {
        let mut changes = self.placement.changes();
        while !self.placement.status().settled {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Runs until it is interrupted, then shuts down. Fails if another node becomes home.
    pub(super) async fn run(self: Arc<Self>, mut interrupts: ShutdownSignals) -> anyhow::Result<()> {
        let successor = tokio::select! {
            () = interrupts.next() => return self.shut_down(interrupts).await,
            successor = self.successor() => successor,
        };
        self.step_down(&successor).await
    }

    /// Finishes requests in progress, unless a second signal arrives.
    pub(super) async fn shut_down(self: Arc<Self>, mut interrupts: ShutdownSignals) -> anyhow::Result<()> {
        interrupts.skip_duplicates().await;
        print_line("draining; press Ctrl-C again to exit immediately");
        tokio::select! {
            () = self.stop_and_hand_over() => Ok(()),
            () = interrupts.next() => bail!("stopped by a second Ctrl-C before all requests were finished"),
        }
    }

    /// Forwards changes of nodes and placement to subscribers of the handlers, because the API shows them together.
    fn forward_changes(self: &Arc<Self>) {
        let home = Arc::clone(self);
        self.listener_tasks.spawn("changes", async move {
            let mut nodes = home.nodes.changes();
            let mut placement = home.placement.changes();
            let mut event_logger = placement_events::PlacementEventLogger::default();
            loop {
                tokio::select! {
                    biased;
                    () = home.listener_tasks.cancelled() => return,
                    changed = nodes.changed() => if changed.is_err() { return },
                    changed = placement.changed() => {
                        if changed.is_err() { return }
                        home.consumers.routes_changed();
                        event_logger.observe(&home.placement.status(), &home.nodes.event_log);
                    }
                }
                home.handlers.notify_changed();
            }
        });
    }

    /// Accepts requests and delivers messages once the handlers have their first routes. Until then, a call would be
    /// refused, or would fail because a handler that it calls is missing. Connections wait in the backlog of the socket
    /// meanwhile. A large component that is still compiled holds up neither.
    fn serve_when_placed(self: &Arc<Self>, ingress: Listener, context: Arc<cleave_ingress::Context>) {
        let home = Arc::clone(self);
        self.listener_tasks.spawn("ingress", async move {
            let ended = home.listener_tasks.token();
            if ended.run_until_cancelled(home.wait_until_placed()).await == Some(true) {
                home.consumers.start();
            }

            // Also during a shutdown, so that the waiting connections get an answer.
            serve_ingress(ingress, context, home.listener_tasks.clone()).await;
        });
    }

    /// Returns false if the placement has ended before.
    async fn wait_until_placed(&self) -> bool {
        let mut changes = self.placement.changes();
        while !self.placement.is_placed() {
            if changes.changed().await.is_err() {
                return false;
            }
        }
        true
    }

    async fn stop(self: Arc<Self>) {
        drain("listener tasks", &self.listener_tasks, LISTENER_DRAIN_MAX).await;
        self.nodes.drain_all().await;
        if let Err(error) = self.local_node.quic.drain(BACKEND_DRAIN_MAX).await {
            tracing::warn!("{error}");
        }
        drain("background tasks", &self.background_tasks, BACKEND_DRAIN_MAX).await;
        self.stores.check_at_shutdown().await;
        self.stores.close().await;
    }
}

/// Returns the consumers of the queues, which end with `tasks`. They are not started yet.
fn new_consumers(
    stores: &Stores,
    local_node: &LocalNode,
    handlers: &Arc<Handlers>,
    tasks: &Tasks,
) -> Consumers {
    let config = ConsumerConfig {
        dispatcher: Arc::clone(&local_node.router) as Dispatcher,
        recorder: Arc::clone(&stores.recorder),
        format_error: error_formatter(Arc::clone(handlers)),
    };
    Consumers::new(stores.queues.clone(), config, tasks)
}

/// Cancels tasks and waits for them. Logs those that do not end in time.
async fn drain(kind: &str, tasks: &Tasks, within: Duration) {
    if let Err(names) = tasks.drain(within).await {
        tracing::warn!("{kind} still running after {within:?}: {}", names.join(", "));
    }
}
