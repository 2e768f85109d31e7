//! `Side`: one way to run the handlers in an experiment, in processes beside those of the operator.
//!
//! A side is a second set of nodes, with its own reconciler, routes, faults and counters. Home runs none of its handlers,
//! and serves it through another endpoint. It has the handlers and machines of its start, because a change of the operator
//! ends the experiment.

mod cores;
mod figures;
mod settings;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use cleave_api::ApiError;
use cleave_broker::queue::{ConsumerConfig, QueueEdge, Queues};
use cleave_call::telemetry::{Recorder, Sampler};
use cleave_common::error_chain;
use cleave_common::shutdown::Tasks;
use cleave_ingress::{RouteLimits, SideIngress, WebsocketService};
use cleave_placement::PlacementController;
use cleave_protocol::api::experiments::{self as api, Overlay};
use cleave_protocol::api::placement::Placement;
use cleave_protocol::control::Control;
use cleave_protocol::{NodeName, SideId};
use cleave_router::RouteTable;
use cleave_router::edges::Edges;
use cleave_runtime::host::settings::service::SettingsDispatch;
use cleave_traces::SideTraces;
use parking_lot::Mutex;

use self::cores::Cores;
use self::settings::{KilledProcess, SideRules};
use super::Home;
use crate::backup::data_folders::{FOLDER_COPIES, FolderCopies};
use crate::cluster::{ClusterConfig, ControlMessages};
use crate::nodes::NodeRegistry;
use crate::queued_edges::error_formatter;
use crate::services::SideServices;

/// Time in which the nodes of a side can finish their calls and send their last spans.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// Longest wait for the end of the processes. A frozen one is killed after 3 s.
const STOP_MAX: Duration = Duration::from_secs(5);

pub(super) struct Side {
    pub(super) id: SideId,
    pub(super) name: String,
    /// True if later sides copy its data folders.
    pub(super) prepares: bool,
    token: String,
    /// The placement as the experiment has requested it.
    requested: Option<Placement>,
    home: Arc<Home>,
    ingress: Arc<cleave_ingress::Context>,
    nodes: Arc<NodeRegistry>,
    placement: PlacementController,
    queues: Queues,
    queued_edges: Arc<QueueEdge>,
    traces: SideTraces,
    route_limits: Arc<RouteLimits>,
    killed: Mutex<Option<KilledProcess>>,
    /// Number of the cores that an overlay can divide.
    core_count: Option<u32>,
    cores: Mutex<Option<Cores>>,
    folders: Mutex<Option<FolderCopies>>,
    tasks: Tasks,
}

impl Side {
    /// Starts a side, without waiting for its processes. It has the data of the side `preparing`, or else of the operator.
    pub(super) async fn start(
        home: &Arc<Home>,
        ingress: &Arc<cleave_ingress::Context>,
        id: SideId,
        overlay: &Overlay,
        preparing: Option<&Self>,
    ) -> Result<Arc<Self>, ApiError> {
        settings::check_first(overlay)?;
        let rules = SideRules::resolve(home, overlay)?;
        let cores = Cores::resolve(overlay.cores.as_ref())?;
        let requested = requested_placement(overlay);
        let wanted = requested
            .clone()
            .unwrap_or_else(|| home.placement.status().desired);
        let traces = home.stores.traces.of_side(&overlay.side, wanted.has_emulation());
        let (placement, intake) = home.placement.of_side(id, wanted, rules.inventory.clone())?;

        let failed = |error: anyhow::Error| {
            let reason = error_chain::describe(&*error);
            ApiError::unavailable(format!("the side `{}` cannot start: {reason}", overlay.side))
        };
        let prepared = preparing.and_then(Self::data_root);
        let (settings, folders) = copy_data_folders(home, id, prepared).await.map_err(failed)?;

        let tasks = home.background_tasks.child();
        let (recorder, spans) = Recorder::channel(NodeName::home(), home.clock.clone());
        recorder.hide_secrets(home.stores.recorder.secrets().clone());
        let edges = Arc::new(Edges::new(home.clock.clone()));
        let queues = home.stores.queues.of_side();
        let own = SideServices {
            recorder: &recorder,
            queues: &queues,
            settings,
        };
        let services = home.services.of_side(&home.config, &home.stores, own);
        let (websockets, queued_edges) = (
            Arc::clone(&services.websockets),
            Arc::clone(&services.queued_edges),
        );
        let cluster = ClusterConfig {
            data: &home.data,
            config: &home.config,
            authority: Arc::clone(&home.nodes.authority),
            store: home.cluster_store.clone(),
            kubernetes: None,
            recorder: &recorder,
            edges: &edges,
            tasks: &tasks,
        };
        let started = cluster.start_side(&home.nodes, services, intake);
        let (nodes, messages) = started.inspect_err(|_| tasks.cancel()).map_err(failed)?;

        let side = Arc::new(Self {
            id,
            name: overlay.side.clone(),
            prepares: overlay.prepares,
            token: format!("{:032x}", rand::random::<u128>()),
            requested,
            home: Arc::clone(home),
            ingress: Arc::clone(ingress),
            nodes,
            placement,
            queues,
            queued_edges,
            traces,
            route_limits: Arc::new(home.policies.route_limits.duplicate()),
            killed: Mutex::default(),
            core_count: cleave_os::system().usable_cores().map(|cores| cores.len() as u32),
            cores: Mutex::new(cores),
            folders: Mutex::new(folders),
            tasks,
        });
        side.tasks.spawn("side", Arc::clone(&side).follow(messages));
        let ended = side.tasks.token().cancelled_owned();
        side.tasks
            .spawn("side spans", side.traces.clone().follow(spans, ended));
        side.set_rules(rules);
        side.set_faults(overlay).await;
        side.open(recorder, websockets);
        Ok(side)
    }

    /// Passes the requests and the messages of this side to its router.
    fn open(&self, recorder: Arc<Recorder>, websockets: Arc<WebsocketService>) {
        let router = &self.nodes.local_node.router;
        self.queues.serve_side(ConsumerConfig {
            dispatcher: Arc::clone(router) as _,
            recorder: Arc::clone(&recorder),
            format_error: error_formatter(Arc::clone(&self.home.handlers)),
        });

        let own = SideIngress {
            router: Arc::clone(router),
            recorder,
            sampler: Arc::new(Sampler::new(self.home.config.traces.sampling)),
            route_limits: Arc::clone(&self.route_limits),
            websockets,
            tasks: self.tasks.child(),
        };
        self.ingress.add_side(&self.token, own);
    }

    fn data_root(&self) -> Option<PathBuf> {
        self.folders
            .lock()
            .as_ref()
            .map(|copies| copies.root().to_owned())
    }

    /// Returns true if an overlay needs no other processes.
    pub(super) fn has_placement_of(&self, overlay: &Overlay) -> bool {
        self.requested == requested_placement(overlay)
    }

    /// Returns the side for the API.
    pub(super) fn describe(&self) -> api::Side {
        let mut nodes = self.nodes.list(Vec::new());
        nodes.retain(|node| node.name.side().is_some());
        api::Side {
            name: self.name.clone(),
            id: self.id,
            token: self.token.clone(),
            placement: self.placement.status(),
            nodes,
        }
    }

    /// Refuses further requests, leaves its messages to the operator, ends the processes, and deletes the copies of the
    /// data folders.
    pub(super) async fn stop(&self) {
        self.ingress.remove_side(&self.token);
        self.queues.end_side();
        let _ = tokio::time::timeout(DRAIN_MAX, self.nodes.drain_all()).await;

        self.tasks.cancel();
        if !self.nodes.children.stop_all(STOP_MAX).await {
            tracing::warn!("some processes of the side `{}` have not ended yet", self.name);
        }
        // The routes and the endpoint refer to each other.
        self.nodes.local_node.router.swap(RouteTable::default());
        if let Some(socket) = self.nodes.local_node.side_socket.get() {
            socket.close();
        }

        let folders = self.folders.lock().take();
        let _ = tokio::task::spawn_blocking(move || drop(folders)).await;
    }

    /// Takes the messages of the nodes until the side stops.
    async fn follow(self: Arc<Self>, mut messages: ControlMessages) {
        loop {
            tokio::select! {
                biased;
                Some((node, message)) = messages.recv() => self.handle_control(&node, message),
                () = self.tasks.cancelled() => return,
            }
        }
    }

    fn handle_control(&self, node: &NodeName, mut message: Control) {
        if let Some(machines) = &self.home.machines {
            machines.correct_clock(node, &mut message);
        }

        let router = &self.nodes.local_node.router;
        match message {
            Control::Spans(spans) => return self.traces.ingest(spans),
            Control::Logs(lines) => {
                let recorder = &self.home.stores.recorder;
                return lines.into_iter().for_each(|line| recorder.record_log(line));
            }
            Control::Metrics(ref metrics) => {
                router
                    .edges()
                    .merge(node, metrics.incarnation, metrics.edges.clone());
                router.merge_decisions(node, metrics.incarnation, metrics.policies.0.edges.clone());
            }
            Control::Ready { generation, .. } => {
                router.edges().set_node_generation(node, generation);
                self.restore_cores(node);
            }
            // A process that has started again gets calls from now on.
            Control::Prepared { .. } => self.restore_cores(node),
            _ => {}
        }
        self.nodes.handle_control(node, message);
    }
}

fn requested_placement(overlay: &Overlay) -> Option<Placement> {
    overlay.placement.clone().map(|placement| Placement {
        emulates_only_between_handlers: overlay.emulates_only_between_handlers,
        ..placement
    })
}

/// Returns the settings of the handlers, with copies of their data folders. Only one instance can have a folder, so the
/// sides would otherwise take it from each other and from real requests.
async fn copy_data_folders(
    home: &Home,
    id: SideId,
    prepared: Option<PathBuf>,
) -> anyhow::Result<(SettingsDispatch, Option<FolderCopies>)> {
    let mut settings = home.services.settings.all();
    if settings.values().all(|own| own.data_folder.is_empty()) {
        return Ok((SettingsDispatch::new(settings), None));
    }

    let data = std::path::absolute(&home.data)?;
    let folder = data.join(FOLDER_COPIES).join(id.to_string());
    let source = prepared.unwrap_or(data);
    let copying = tokio::task::spawn_blocking(move || FolderCopies::create(&source, &folder));
    let copies = copying.await?.context("cannot copy the data folders")?;

    for (handler, own) in settings.iter_mut().filter(|(_, own)| !own.data_folder.is_empty()) {
        own.data_folder = copies.path(handler).display().to_string();
    }
    Ok((SettingsDispatch::new(settings), Some(copies)))
}
