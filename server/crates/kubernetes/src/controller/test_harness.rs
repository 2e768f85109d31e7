//! `Application`: the real controller with simulated pods on loopback endpoints, for tests and benchmarks.
//!
//! A pod confirms orders and routes, but runs no handlers. The lists of Kubernetes are filled by the caller.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Dispatch, ReplyFuture};
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_placement::PlacementController;
use cleave_protocol::api::nodes::NodeState;
use cleave_protocol::api::placement::Placement;
use cleave_protocol::control::{Control, NodeRoute, Routes};
use cleave_protocol::parts::ProcessId;
use cleave_protocol::pod::{PodProcess, PodStatus};
use cleave_protocol::{HandlerName, NodeName};
use cleave_transport::{CertificateAuthority, Config, PeerTransport};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::fixtures::{inventory, name, workloads};
use super::{Controller, ControllerConfig, HomeNode, PodEnd};
use crate::names::INGRESS;
use crate::objects::{Change, Objects, Pod, Pods, Workloads};

const PATIENCE: Duration = Duration::from_secs(60);
/// Interval at which a condition is checked. It is the resolution of a benchmark.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Capacities of the queues of control messages and of statuses, as on the home node.
const CONTROL_QUEUE_MAX: usize = 1_024;
const STATUS_QUEUE_MAX: usize = 4_096;

struct NoCalls;

impl Dispatch for NoCalls {
    fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
        Box::pin(std::future::pending())
    }
}

/// Records the routes.
#[derive(Default)]
pub struct Home(pub Mutex<Vec<Arc<Routes>>>);

impl HomeNode for Home {
    fn apply_routes(&self, routes: &Arc<Routes>) -> Vec<(HandlerName, String)> {
        self.0.lock().push(Arc::clone(routes));
        Vec::new()
    }

    fn confirm_routes(&self, _: Arc<Routes>) {}

    fn update_pod(&self, _: &NodeRoute, _: NodeState, _: PodProcess) {}

    fn end_pod(&self, _: &NodeRoute, _: PodEnd) {}

    fn is_needed(&self, _: ProcessId) -> bool {
        false
    }
}

/// An application whose handlers start together.
pub struct Application {
    pub home: Arc<Home>,
    pub placement: PlacementController,
    pub pods: watch::Sender<Option<Pods>>,
    pub changes: watch::Receiver<Vec<Change>>,
    /// The pods that may drain.
    pub released: Arc<Mutex<BTreeSet<String>>>,
    /// The generation of the routes that each pod has.
    pub generations: Arc<Mutex<BTreeMap<NodeName, u64>>>,
    pub tasks: Tasks,
    authority: CertificateAuthority,
    workloads: watch::Sender<Option<Workloads>>,
    handlers: Vec<HandlerName>,
    lost_after: Duration,
}

fn bind(
    authority: &CertificateAuthority,
    node: &NodeName,
    tasks: &Tasks,
) -> (Arc<PeerTransport>, mpsc::Receiver<(NodeName, Control)>) {
    let (control, inbox) = mpsc::channel(CONTROL_QUEUE_MAX);
    let config = Config {
        silence_max: PATIENCE,
        ..Config::new(
            SocketAddr::from(([127, 0, 0, 1], 0)),
            authority.issue(node).expect("the authority issues certificates"),
            1,
        )
    };
    let endpoint = PeerTransport::bind(config, Arc::new(NoCalls), control, tasks.clone());
    (endpoint.expect("loopback has a free port"), inbox)
}

impl Application {
    /// Starts the controller, which has no lists yet.
    pub fn start(handlers: &[&str], lost_after: Duration) -> Self {
        let folder = tempfile::tempdir().expect("there is a folder for temporary files");
        let authority = CertificateAuthority::open(&folder.path().join("identity"), &Clock::system())
            .expect("the folder is writable");
        let tasks = Tasks::new();
        let (endpoint, mut inbox) = bind(&authority, &NodeName::home(), &tasks);
        let (reports, statuses) = mpsc::channel(STATUS_QUEUE_MAX);
        tasks.spawn("statuses", async move {
            while let Some((node, Control::PodStatus(status))) = inbox.recv().await {
                let _ = reports.try_send((node, *status));
            }
        });

        let (placement, input) =
            PlacementController::channel(Placement::default(), Placement::default(), inventory(handlers, 1));
        let (pods, workloads) = (watch::Sender::new(None), watch::Sender::new(None));
        let (wanted, changes) = watch::channel(Vec::new());
        let home = Arc::new(Home::default());
        let controller = Controller::new(ControllerConfig {
            endpoint,
            home: Arc::clone(&home) as _,
            placement: placement.clone(),
            input,
            objects: Objects {
                pods: pods.subscribe(),
                workloads: workloads.subscribe(),
                changes: wanted,
                problems: watch::channel(BTreeMap::new()).1,
            },
            statuses,
            needs_home: BTreeSet::new(),
            lost_after,
            tasks: tasks.clone(),
        });
        tasks.spawn("controller", controller.run());
        Self {
            authority,
            home,
            placement,
            pods,
            workloads,
            changes,
            released: Arc::default(),
            generations: Arc::default(),
            handlers: handlers.iter().copied().map(name).collect(),
            lost_after,
            tasks,
        }
    }

    /// Lists the Deployment of the ingress with this placement, and those of these groups with their replicas.
    pub fn set_workloads(&self, placement: Placement, groups: &[(&str, u32)]) {
        let mut list = workloads(groups);
        list.get_mut(INGRESS).expect("the list has the ingress").placement = Some(Ok(placement));
        self.workloads.send_replace(Some(list));
    }

    /// Starts a pod that compiles and loads at once. With a generation, it has served all handlers for an earlier home.
    pub fn start_pod(&self, pod: &str, group: &str, generation: u64) {
        let node = NodeName::parse(pod).expect("the caller names pods validly");
        let (endpoint, mut inbox) = bind(&self.authority, &node, &self.tasks);
        let listed = Pod {
            uid: pod.to_owned(),
            node: node.clone(),
            group: group.to_owned(),
            address: Some(endpoint.local_addr()),
            is_ready: generation > 0,
            is_terminating: false,
        };
        self.pods.send_modify(|pods| {
            pods.get_or_insert_default().insert(pod.to_owned(), listed);
        });

        let mut status = PodStatus::default();
        (status.report.incarnation, status.report.generation) = (1, generation);
        if generation > 0 {
            status.report.loaded.extend(self.handlers.iter().cloned());
        }
        let (released, generations) = (Arc::clone(&self.released), Arc::clone(&self.generations));
        let status_interval = self.lost_after / 4;
        self.tasks.spawn("pod", async move {
            let mut home = None;
            loop {
                let report = &mut status.report;
                match tokio::time::timeout(status_interval, inbox.recv()).await {
                    Ok(Some((_, Control::PodOrders(orders)))) => {
                        released.lock().extend(orders.released.map(|_| node.to_string()));
                        home = Some(orders.home.address);
                        report.orders = orders.number;
                        report.compiled = orders.components;
                    }
                    Ok(Some((_, Control::Routes(routes)))) if routes.generation > report.generation => {
                        let own = routes.loaded().filter(|handler| handler.node == node);
                        report.loaded = own.map(|handler| handler.name.clone()).collect();
                        report.generation = routes.generation;
                        generations.lock().insert(node.clone(), routes.generation);
                    }
                    Ok(None) => return,
                    _ => {}
                }
                if let Some(home) = home {
                    let message = Control::PodStatus(Box::new(status.clone()));
                    let _ = endpoint.send(&NodeName::home(), home, message).await;
                }
            }
        });
    }

    /// Panics if the condition does not hold within a minute.
    pub async fn wait_for(&self, what: &str, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(
                began.elapsed() < PATIENCE,
                "{what}: {:?}",
                self.placement.status()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
