//! Tests of the whole controller, with lists of their own and pods that only report.

use std::net::SocketAddr;

use cleave_call::dispatch::{Call, Dispatch, ReplyFuture};
use cleave_common::clock::Clock;
use cleave_placement::KeepFields;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::control::Control;
use cleave_transport::{CertificateAuthority, Config};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::fixtures::{inventory, name, workloads};
use super::*;
use crate::objects::Pod;

const PATIENCE: Duration = Duration::from_secs(60);
/// No pod counts as silent on a busy machine.
const LOST_AFTER: Duration = Duration::from_secs(8);

struct NoCalls;

impl Dispatch for NoCalls {
    fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
        Box::pin(std::future::pending())
    }
}

/// Records the routes.
#[derive(Default)]
struct Home(Mutex<Vec<Arc<Routes>>>);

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

/// An application with the handler `cart`, which starts together.
struct Application {
    authority: CertificateAuthority,
    home: Arc<Home>,
    placement: PlacementController,
    pods: watch::Sender<Option<Pods>>,
    workloads: watch::Sender<Option<Workloads>>,
    changes: watch::Receiver<Vec<Change>>,
    released: Arc<Mutex<BTreeSet<String>>>,
    tasks: Tasks,
}

fn bind(
    authority: &CertificateAuthority,
    node: &NodeName,
    tasks: &Tasks,
) -> (Arc<PeerTransport>, mpsc::Receiver<(NodeName, Control)>) {
    let (control, inbox) = mpsc::channel(64);
    let config = Config {
        silence_max: PATIENCE,
        ..Config::new(
            SocketAddr::from(([127, 0, 0, 1], 0)),
            authority.issue(node).unwrap(),
            1,
        )
    };
    let endpoint = PeerTransport::bind(config, Arc::new(NoCalls), control, tasks.clone());
    (endpoint.unwrap(), inbox)
}

impl Application {
    /// Starts the controller, which has no lists yet.
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority =
            CertificateAuthority::open(&folder.path().join("identity"), &Clock::system()).unwrap();
        let tasks = Tasks::new();
        let (endpoint, mut inbox) = bind(&authority, &NodeName::home(), &tasks);
        let (reports, statuses) = mpsc::channel(64);
        tasks.spawn("statuses", async move {
            while let Some((node, Control::PodStatus(status))) = inbox.recv().await {
                let _ = reports.try_send((node, *status));
            }
        });

        let handlers = inventory(&["cart"], 1);
        let (placement, input) =
            PlacementController::channel(Placement::default(), Placement::default(), handlers);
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
            lost_after: LOST_AFTER,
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
            tasks,
        }
    }

    fn set_workloads(&self, placement: Placement, groups: &[(&str, u32)]) {
        let mut list = workloads(groups);
        list.get_mut(INGRESS).unwrap().placement = Some(Ok(placement));
        self.workloads.send_replace(Some(list));
    }

    /// Starts a pod that compiles and loads at once. With a generation, it has served `cart` for an earlier home.
    fn start_pod(&self, pod: &str, group: &str, generation: u64) {
        let node = NodeName::parse(pod).unwrap();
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
        status
            .report
            .loaded
            .extend((generation > 0).then(|| name("cart")));
        let released = Arc::clone(&self.released);
        self.tasks.spawn("pod", async move {
            let mut home = None;
            loop {
                let report = &mut status.report;
                match tokio::time::timeout(LOST_AFTER / 8, inbox.recv()).await {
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

    async fn wait_for(&self, what: &str, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(
                began.elapsed() < PATIENCE,
                "{what}: {:?}",
                self.placement.status()
            );
            tokio::time::sleep(PASS_PAUSE).await;
        }
    }

    async fn wait_until_settled_on(&self, pod: &str) {
        let is_there = || {
            let status = self.placement.status();
            let nodes = status
                .handlers
                .get(&name("cart"))
                .map(|place| place.nodes.clone());
            status.settled && nodes == Some(vec![NodeName::parse(pod).unwrap()])
        };
        self.wait_for(pod, is_there).await;
    }

    fn has_always_routed_cart(&self) -> bool {
        self.home
            .0
            .lock()
            .iter()
            .all(|routes| !routes.handlers.is_empty())
    }
}

#[tokio::test]
async fn new_home_adopts_a_pod_and_releases_it_only_after_its_successor() {
    let application = Application::start();
    application.start_pod("old", INGRESS_GROUP, 500);
    application.set_workloads(Placement::default(), &[]);
    application.wait_until_settled_on("old").await;
    assert!(application.home.0.lock()[0].generation > 500);

    application
        .pods
        .send_modify(|pods| pods.as_mut().unwrap().get_mut("old").unwrap().is_terminating = true);
    let is_unsettled = || !application.placement.status().settled;
    application.wait_for("the notice", is_unsettled).await;
    assert!(application.released.lock().is_empty());

    application.start_pod("new", INGRESS_GROUP, 0);
    application.wait_until_settled_on("new").await;
    let is_released = || application.released.lock().contains("old");
    application.wait_for("the release", is_released).await;
    assert!(application.has_always_routed_cart());
}

#[tokio::test]
async fn placement_is_stored_before_its_deployment_is_created() {
    let application = Application::start();
    application.start_pod("front", INGRESS_GROUP, 1);
    application.set_workloads(Placement::default(), &[]);
    application.wait_until_settled_on("front").await;

    let apart = Placement {
        mode: Mode::Apart,
        ..Placement::default()
    };
    let accepted = application
        .placement
        .put(apart.clone(), KeepFields::default())
        .unwrap();
    let stores = || matches!(application.changes.borrow()[..], [Change::Place { .. }]);
    application.wait_for("the annotation", stores).await;
    application.set_workloads(apart.clone(), &[]);
    let creates = || matches!(application.changes.borrow()[..], [Change::Create { .. }]);
    application.wait_for("the Deployment", creates).await;
    assert!(application.placement.status().actual_generation < accepted.generation);

    application.set_workloads(apart, &[("cart", 1)]);
    application.start_pod("cart-1", "cart", 0);
    application.wait_until_settled_on("cart-1").await;
    assert_eq!(
        application.placement.status().actual_generation,
        accepted.generation
    );
    assert!(application.has_always_routed_cart());
}
