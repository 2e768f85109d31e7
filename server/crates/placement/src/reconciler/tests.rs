//! Tests of the reconciler with fake nodes, which log every command and answer when the test allows it.

mod machine_changes;

use std::collections::VecDeque;
use std::net::SocketAddr;

use cleave_common::shutdown::Tasks;
use cleave_protocol::api::placement::Mode;
use cleave_protocol::control::{Limits, Routes};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::*;
use crate::{DeployedHandler, KeepFields, PlacementController};

const REPLICAS: KeepFields = KeepFields {
    replicas: true,
    edges: false,
};
const WATCHDOG: Duration = Duration::from_secs(3_600);

/// Recorded commands, and the configured behavior of the fake nodes.
#[derive(Default)]
struct FakeState {
    log: Vec<String>,
    routes: Option<Arc<Routes>>,
    /// Operations that do not complete until they are removed from this set.
    blocked: BTreeSet<String>,
    /// Nodes that fail to start, with the reason.
    broken_start: BTreeMap<String, String>,
    /// Handlers that fail to load, with the reason.
    broken_load: BTreeMap<HandlerName, String>,
    starts: u64,
    cancelled_starts: VecDeque<String>,
}

#[derive(Clone, Default)]
struct FakeNodes {
    state: Arc<Mutex<FakeState>>,
    changed: Arc<Notify>,
}

/// Records a start that was dropped before it completed.
struct DropGuard<'a> {
    nodes: &'a FakeNodes,
    name: String,
    done: bool,
}

impl Drop for DropGuard<'_> {
    fn drop(&mut self) {
        if !self.done {
            self.nodes
                .write(|state| state.cancelled_starts.push_back(self.name.clone()));
        }
    }
}

impl FakeNodes {
    fn write<T>(&self, change: impl FnOnce(&mut FakeState) -> T) -> T {
        let value = change(&mut self.state.lock());
        self.changed.notify_waiters();
        value
    }

    fn read<T>(&self, read: impl FnOnce(&FakeState) -> T) -> T {
        read(&self.state.lock())
    }

    /// Waits until the state matches. Tests use virtual time, so waiting takes no real time.
    async fn wait_until(&self, what: &str, wanted: impl Fn(&FakeState) -> bool) {
        let wait = async {
            loop {
                let changed = self.changed.notified();
                tokio::pin!(changed);
                changed.as_mut().enable();
                if self.read(&wanted) {
                    return;
                }
                changed.await;
            }
        };
        if tokio::time::timeout(WATCHDOG, wait).await.is_err() {
            panic!("{what} never came: {:?}", self.read(|state| state.log.clone()));
        }
    }

    fn log(&self) -> Vec<String> {
        self.read(|state| state.log.clone())
    }

    fn clear_log(&self) {
        self.write(|state| state.log.clear());
    }
}

impl NodeManager for FakeNodes {
    async fn start(&self, spec: NodeSpec) -> Result<NodeRoute, String> {
        let name = spec.name.to_string();
        let mut undo = DropGuard {
            nodes: self,
            name: name.clone(),
            done: false,
        };
        self.write(|state| state.log.push(format!("start {name}")));
        self.wait_until("its release", |state| !state.blocked.contains(&name))
            .await;
        undo.done = true;
        self.write(|state| {
            state.starts += 1;
            match state.broken_start.get(&name) {
                Some(reason) => Err(reason.clone()),
                None => Ok(route(&name, state.starts)),
            }
        })
    }

    async fn prepare(
        &self,
        node: NodeRoute,
        routes: Arc<Routes>,
    ) -> Result<Vec<(HandlerName, String)>, String> {
        let assigned: Vec<_> = routes
            .handlers
            .iter()
            .filter(|handler| handler.node == node.name)
            .collect();
        let operation = format!("load {}", node.name);
        self.write(|state| state.log.push(operation.clone()));
        self.wait_until("its release", |state| !state.blocked.contains(&operation))
            .await;
        let name = |handler: &&cleave_protocol::control::HandlerRoute| handler.name.clone();
        let assigned: Vec<HandlerName> = assigned.iter().map(name).collect();
        let broken = |state: &FakeState| {
            let broken = state
                .broken_load
                .iter()
                .filter(|(handler, _)| assigned.contains(handler));
            broken
                .map(|(handler, reason)| (handler.clone(), reason.clone()))
                .collect()
        };
        Ok(self.read(broken))
    }

    async fn publish(&self, routes: Arc<Routes>) {
        let served = routes
            .handlers
            .iter()
            .map(|handler| format!("{}@{}", handler.name, handler.node));
        let served: Vec<String> = served.collect();
        self.write(|state| {
            if let Some(before) = &state.routes {
                assert!(
                    before.generation < routes.generation,
                    "routes are numbered upwards"
                );
            }
            state.log.push(format!("publish {}", served.join(" ")));
            state.routes = Some(routes);
        });
    }

    async fn drain(&self, node: NodeName) {
        self.write(|state| state.log.push(format!("drain {node}")));
        let operation = format!("drain {node}");
        self.wait_until("its release", |state| !state.blocked.contains(&operation))
            .await;
        self.write(|state| state.log.push(format!("ended {node}")));
    }
}

fn route(name: &str, incarnation: u64) -> NodeRoute {
    NodeRoute {
        name: node(name),
        address: SocketAddr::from(([127, 0, 0, 1], 4_000 + incarnation as u16)),
        incarnation,
    }
}

fn node(name: &str) -> NodeName {
    NodeName::parse(name).unwrap()
}

fn handler(name: &str) -> HandlerName {
    HandlerName::parse(name).unwrap()
}

fn inventory(names: &[&str]) -> Inventory {
    let deployed = |name: &&str| DeployedHandler {
        name: handler(name),
        artifact: String::new(),
        http: false,
        limits: Limits::default(),
        grants: Default::default(),
        calls: Vec::new(),
        local_edges: Vec::new(),
    };
    Inventory {
        handlers: names.iter().map(deployed).collect(),
        ..Inventory::default()
    }
}

fn mode(mode: Mode) -> Placement {
    Placement {
        mode,
        ..Placement::default()
    }
}

fn together() -> Placement {
    mode(Mode::Together)
}

fn apart() -> Placement {
    mode(Mode::Apart)
}

fn group(names: &[&str]) -> Placement {
    Placement {
        mode: Mode::Groups,
        groups: vec![names.iter().map(|name| handler(name)).collect()],
        ..Placement::default()
    }
}

struct Harness {
    nodes: FakeNodes,
    placement: PlacementController,
    events: mpsc::Sender<NodeEvent>,
    tasks: Tasks,
}

impl Harness {
    /// Starts a reconciler with a requested placement, and does not wait for it.
    fn build(nodes: FakeNodes, start: Placement, handlers: &[&str]) -> Self {
        let (desired, input) = PlacementController::channel(together(), start, inventory(handlers));
        let (events, events_out) = mpsc::channel(16);
        let reconciler = Reconciler::new(Arc::new(nodes.clone()), route("home", 0), input, events_out);
        let tasks = Tasks::new();
        tasks.spawn("placement", reconciler.run(tasks.token()));
        Self {
            nodes,
            placement: desired,
            events,
            tasks,
        }
    }

    /// Starts a reconciler with the handlers `ad` and `cart`, and waits until the placement is applied.
    async fn settled(start: Placement) -> Self {
        let harness = Self::build(FakeNodes::default(), start, &["ad", "cart"]);
        harness
            .wait_until("a settled start", |status| status.settled)
            .await;
        harness.nodes.clear_log();
        harness
    }

    async fn wait_until(&self, what: &str, wanted: impl Fn(&PlacementStatus) -> bool) {
        let mut changes = self.placement.changes();
        let wait = async {
            while !wanted(&self.placement.status()) {
                changes.changed().await.unwrap();
            }
        };
        if tokio::time::timeout(WATCHDOG, wait).await.is_err() {
            panic!(
                "{what} never came: {:#?} after {:?}",
                self.placement.status(),
                self.nodes.log()
            );
        }
    }

    fn put(&self, placement: Placement) -> u64 {
        self.placement
            .put(placement, KeepFields::default())
            .unwrap()
            .generation
    }

    async fn wait_until_settled(&self) {
        self.wait_until("settling", |status| status.settled).await;
    }

    fn state(&self, name: &str) -> String {
        self.placement.status().handlers[&handler(name)].state.clone()
    }

    async fn event(&self, event: NodeEvent) {
        self.events.send(event).await.unwrap();
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

fn down(name: &str, incarnation: u64) -> NodeEvent {
    NodeEvent::Down {
        node: node(name),
        incarnation,
        reason: "killed (signal 9)".to_owned(),
    }
}

fn position(log: &[String], entry: &str) -> usize {
    log.iter()
        .position(|line| line == entry)
        .unwrap_or_else(|| panic!("no `{entry}` in {log:?}"))
}

#[tokio::test(start_paused = true)]
async fn starts_publishes_then_drains() {
    let harness = Harness::settled(together()).await;
    assert_eq!(harness.put(apart()), 2);
    assert!(!harness.placement.status().settled);
    harness.wait_until_settled().await;
    let log = harness.nodes.log();
    let publish = position(&log, "publish ad@ad cart@cart");
    for before in ["start ad", "start cart", "load ad", "load cart", "load home"] {
        assert!(position(&log, before) < publish, "{log:?}");
    }
    assert!(
        position(&log, "start cart") < position(&log, "load ad"),
        "all run before one loads: {log:?}"
    );
    assert_eq!(log.len(), 6);
    let status = harness.placement.status();
    assert_eq!((status.actual_generation, status.actual), (2, apart()));
    assert_eq!(status.handlers[&handler("cart")].node, Some(node("cart")));

    harness.nodes.clear_log();
    harness.put(together());
    harness.wait_until_settled().await;
    harness
        .nodes
        .wait_until("the drains", |state| {
            state.log.iter().filter(|line| line.starts_with("ended")).count() == 2
        })
        .await;
    let log = harness.nodes.log();
    let publish = position(&log, "publish ad@home cart@home");
    assert!(position(&log, "load home") < publish);
    assert!(
        publish < position(&log, "drain ad") && publish < position(&log, "drain cart"),
        "{log:?}"
    );
    assert_eq!(
        harness
            .nodes
            .read(|state| state.routes.as_ref().unwrap().placement.clone()),
        "together"
    );
}

#[tokio::test(start_paused = true)]
async fn keeps_unchanged_nodes() {
    let harness = Harness::settled(apart()).await;
    harness.put(group(&["cart"]));
    harness.wait_until_settled().await;
    harness
        .nodes
        .wait_until("the drain", |state| state.log.contains(&"ended ad".to_owned()))
        .await;
    let log = harness.nodes.log();
    assert_eq!(
        log,
        ["load home", "publish ad@home cart@cart", "drain ad", "ended ad"]
    );
}

#[tokio::test(start_paused = true)]
async fn newer_placement_supersedes_pending_one() {
    let nodes = FakeNodes::default();
    nodes.write(|state| state.blocked.insert("ad".to_owned()));
    let harness = Harness::build(nodes, together(), &["ad", "cart"]);
    harness.wait_until_settled().await;
    harness.nodes.clear_log();
    harness.put(apart());
    harness
        .nodes
        .wait_until("both starts", |state| state.log.len() >= 2 && state.starts == 1)
        .await;
    let generation = harness.put(group(&["cart"]));
    harness.wait_until_settled().await;
    assert_eq!(harness.placement.status().actual_generation, generation);
    let log = harness.nodes.log();
    assert_eq!(
        log.iter().filter(|line| *line == "start cart").count(),
        1,
        "{log:?}"
    );
    assert!(log.contains(&"publish ad@home cart@cart".to_owned()), "{log:?}");
    assert!(
        !log.iter().any(|line| line.contains("@ad")),
        "the superseded routes were never published: {log:?}"
    );
    harness
        .nodes
        .wait_until("the undone start", |state| state.cancelled_starts == ["ad"])
        .await;
}

#[tokio::test(start_paused = true)]
async fn drains_superseded_nodes() {
    let harness = Harness::settled(together()).await;
    harness
        .nodes
        .write(|state| state.blocked.insert("load ad".to_owned()));
    harness.put(apart());
    harness
        .nodes
        .wait_until("the load", |state| state.log.contains(&"load ad".to_owned()))
        .await;
    harness.put(together());
    harness.wait_until_settled().await;
    harness
        .nodes
        .wait_until("the drains", |state| {
            state.log.iter().filter(|line| line.starts_with("ended")).count() == 2
        })
        .await;
    assert!(!harness.nodes.log().iter().any(|line| line.contains("@ad")));
}

#[tokio::test(start_paused = true)]
async fn failed_start_keeps_old_placement() {
    let harness = Harness::settled(together()).await;
    harness.nodes.write(|state| {
        state
            .broken_start
            .insert("cart".to_owned(), "port in use".to_owned())
    });
    harness.put(apart());
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    let status = harness.placement.status();
    assert_eq!(status.error.as_deref(), Some("node `cart`: port in use"));
    assert_eq!(
        (status.generation, status.actual_generation, status.settled),
        (2, 1, false)
    );
    assert_eq!(status.actual, together());
    assert_eq!(harness.state("cart"), "serving");
    let log = harness.nodes.log();
    assert!(!log.iter().any(|line| line.contains("@cart")), "{log:?}");
    // The next request can succeed, and clears the error.
    harness.nodes.write(|state| state.broken_start.clear());
    harness.put(apart());
    harness.wait_until_settled().await;
    assert_eq!(harness.placement.status().error, None);
    assert_eq!(harness.placement.status().actual_generation, 3);
}

#[tokio::test(start_paused = true)]
async fn slow_start_times_out() {
    let harness = Harness::settled(together()).await;
    harness
        .nodes
        .write(|state| state.blocked.insert("cart".to_owned()));
    harness.put(apart());
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    assert_eq!(
        harness.placement.status().error.as_deref(),
        Some("node `cart`: did not start within 20s")
    );
    harness
        .nodes
        .wait_until("the undone start", |state| state.cancelled_starts == ["cart"])
        .await;
    harness
        .nodes
        .wait_until("the other's drain", |state| {
            state.log.contains(&"ended ad".to_owned())
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn failed_load_aborts_transition() {
    let harness = Harness::settled(together()).await;
    harness.nodes.write(|state| {
        state
            .broken_load
            .insert(handler("cart"), "cache is gone".to_owned())
    });
    harness.put(apart());
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    let error = harness.placement.status().error.unwrap();
    assert_eq!(error, "node `cart`: handler `cart`: cache is gone");
    assert_eq!(harness.state("ad"), "serving");
}

#[tokio::test(start_paused = true)]
async fn dying_new_node_aborts_transition() {
    let harness = Harness::settled(together()).await;
    harness
        .nodes
        .write(|state| state.blocked.insert("load cart".to_owned()));
    harness.put(apart());
    harness
        .nodes
        .wait_until("the load", |state| state.log.contains(&"load cart".to_owned()))
        .await;
    for incarnation in [1, 2] {
        // Either of the two starts can be that of `cart`.
        harness.event(down("cart", incarnation)).await;
    }
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    assert_eq!(
        harness.placement.status().error.as_deref(),
        Some("node `cart`: killed (signal 9)")
    );
    harness
        .nodes
        .wait_until("the drain", |state| state.log.contains(&"ended cart".to_owned()))
        .await;
    assert_eq!(harness.placement.status().actual, together());
}

#[tokio::test(start_paused = true)]
async fn early_death_aborts_transition() {
    let harness = Harness::settled(together()).await;
    harness.nodes.write(|state| state.blocked.insert("ad".to_owned()));
    harness.put(group(&["ad"]));
    harness
        .nodes
        .wait_until("the start", |state| state.log.contains(&"start ad".to_owned()))
        .await;
    harness.event(down("ad", 1)).await;
    while harness.events.capacity() < harness.events.max_capacity() {
        tokio::task::yield_now().await;
    }
    harness.nodes.write(|state| state.blocked.clear());
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    assert_eq!(
        harness.placement.status().error.as_deref(),
        Some("node `ad`: killed (signal 9)")
    );
}

#[tokio::test(start_paused = true)]
async fn dying_old_node_does_not_block_transition() {
    let harness = Harness::settled(apart()).await;
    let incarnation = incarnation_of(&harness, "cart");
    harness
        .nodes
        .write(|state| state.blocked.insert("load home".to_owned()));
    harness.put(together());
    harness
        .nodes
        .wait_until("the load", |state| state.log.contains(&"load home".to_owned()))
        .await;
    harness.event(down("cart", incarnation)).await;
    harness
        .wait_until("the death", |status| {
            status.handlers[&handler("cart")].state == "down"
        })
        .await;
    harness.nodes.write(|state| state.blocked.clear());
    harness.wait_until_settled().await;
    assert_eq!(harness.placement.status().actual, together());
}

fn incarnation_of(harness: &Harness, name: &str) -> u64 {
    let routes = harness.nodes.read(|state| state.routes.clone()).unwrap();
    routes
        .nodes
        .iter()
        .find(|route| route.name == node(name))
        .unwrap()
        .incarnation
}

#[tokio::test(start_paused = true)]
async fn reloads_restarted_node_before_publishing() {
    let harness = Harness::settled(apart()).await;
    let incarnation = incarnation_of(&harness, "cart");
    harness.event(down("cart", incarnation)).await;
    harness
        .wait_until("the death", |status| {
            status.handlers[&handler("cart")].state == "down"
        })
        .await;
    assert!(!harness.placement.status().settled);
    assert_eq!(harness.state("ad"), "serving");
    assert_eq!(harness.nodes.log(), Vec::<String>::new());
    harness
        .event(NodeEvent::Up(route("cart", incarnation + 10)))
        .await;
    harness.wait_until_settled().await;
    assert_eq!(harness.nodes.log(), ["load cart", "publish ad@ad cart@cart"]);
    assert_eq!(incarnation_of(&harness, "cart"), incarnation + 10);
    // Late events of the old incarnation have no effect.
    harness.event(down("cart", incarnation)).await;
    harness.event(NodeEvent::Up(route("cart", incarnation))).await;
    while harness.events.capacity() < harness.events.max_capacity() {
        tokio::task::yield_now().await;
    }
    assert_eq!(harness.state("cart"), "serving");
}

#[tokio::test(start_paused = true)]
async fn waits_for_node_that_dies_while_loading() {
    let harness = Harness::settled(apart()).await;
    let incarnation = incarnation_of(&harness, "cart");
    harness
        .nodes
        .write(|state| state.blocked.insert("load cart".to_owned()));
    harness.event(down("cart", incarnation)).await;
    harness.event(NodeEvent::Up(route("cart", 11))).await;
    harness
        .nodes
        .wait_until("the load", |state| state.log.len() == 1)
        .await;
    harness.event(down("cart", 11)).await;
    harness.event(NodeEvent::Up(route("cart", 12))).await;
    harness
        .nodes
        .wait_until("the second load", |state| state.log.len() == 2)
        .await;
    harness.nodes.write(|state| state.blocked.clear());
    harness.wait_until_settled().await;
    assert_eq!(incarnation_of(&harness, "cart"), 12);
}

#[tokio::test(start_paused = true)]
async fn waits_for_drain_of_same_named_node() {
    let harness = Harness::settled(apart()).await;
    harness
        .nodes
        .write(|state| state.blocked.insert("drain cart".to_owned()));
    harness.put(together());
    harness.wait_until_settled().await;
    harness.put(apart());
    harness
        .nodes
        .wait_until("the other node", |state| {
            state.log.contains(&"start ad".to_owned())
        })
        .await;
    assert!(!harness.nodes.log().contains(&"start cart".to_owned()));
    harness.nodes.write(|state| state.blocked.clear());
    harness.wait_until_settled().await;
    let log = harness.nodes.log();
    assert!(
        position(&log, "ended cart") < position(&log, "start cart"),
        "{log:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn nodes_follow_added_and_removed_handlers() {
    let harness = Harness::settled(apart()).await;
    harness
        .placement
        .set_inventory(inventory(&["ad", "cart", "email"]));
    harness
        .wait_until("the new handler", |status| {
            status.handlers.len() == 3 && status.settled
        })
        .await;
    let log = harness.nodes.log();
    assert!(
        position(&log, "start email") < position(&log, "publish ad@ad cart@cart email@email"),
        "{log:?}"
    );
    harness.nodes.clear_log();
    harness.placement.set_inventory(inventory(&["ad", "email"]));
    harness
        .wait_until("its end", |status| status.handlers.len() == 2 && status.settled)
        .await;
    harness
        .nodes
        .wait_until("the drain", |state| state.log.contains(&"ended cart".to_owned()))
        .await;
    assert_eq!(
        harness.nodes.log(),
        [
            "load home",
            "publish ad@ad email@email",
            "drain cart",
            "ended cart"
        ]
    );
    assert_eq!(harness.placement.status().generation, 1);
}

#[tokio::test(start_paused = true)]
async fn retries_added_handler_that_fails_to_start() {
    let harness = Harness::settled(apart()).await;
    harness.nodes.write(|state| {
        state
            .broken_start
            .insert("email".to_owned(), "no memory".to_owned())
    });
    harness
        .placement
        .set_inventory(inventory(&["ad", "cart", "email", "payment"]));
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    assert_eq!(
        harness.placement.status().error.as_deref(),
        Some("node `email`: no memory")
    );
    assert_eq!(
        (harness.state("payment"), harness.state("email")),
        ("serving".to_owned(), "down".to_owned())
    );
    harness.nodes.write(|state| state.broken_start.clear());
    harness.wait_until_settled().await;
    assert_eq!(harness.placement.status().error, None);
    assert_eq!(harness.state("email"), "serving");
}

#[tokio::test(start_paused = true)]
async fn is_placed_once_all_handlers_are_routed() {
    let harness = Harness::settled(together()).await;
    assert!(harness.placement.is_placed());
    harness
        .placement
        .set_inventory(inventory(&["ad", "cart", "email"]));
    assert!(!harness.placement.is_placed());
    harness.wait_until_settled().await;
    assert!(harness.placement.is_placed());
}

#[tokio::test(start_paused = true)]
async fn handlers_added_during_a_publication_are_not_placed_yet() {
    let (placement, input) = PlacementController::channel(together(), together(), inventory(&[]));
    let (_events, events_out) = mpsc::channel(1);
    let nodes = Arc::new(FakeNodes::default());
    let mut reconciler = Reconciler::new(nodes, route("home", 0), input, events_out);
    reconciler.start_transition().await;
    while let Some(step) = reconciler.running_steps.next().await {
        reconciler.handle_step(step).await;
    }
    placement.set_inventory(inventory(&["ad", "cart"]));
    reconciler.publish_status();
    assert!(!placement.is_placed() && !placement.status().settled);
    assert_eq!(placement.status().handlers[&handler("ad")].state, "starting");
}

#[tokio::test(start_paused = true)]
async fn serves_new_handlers_after_aborted_transition() {
    let harness = Harness::settled(together()).await;
    harness.nodes.write(|state| {
        state
            .broken_start
            .insert("cart".to_owned(), "port in use".to_owned())
    });
    harness.put(apart());
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    harness
        .placement
        .set_inventory(inventory(&["ad", "cart", "email"]));
    let served = |state: &FakeState| {
        state
            .log
            .last()
            .is_some_and(|line| line == "publish ad@home cart@home email@home")
    };
    harness.nodes.wait_until("the new routes", served).await;
    harness
        .wait_until("serving", |status| {
            status
                .handlers
                .get(&handler("email"))
                .is_some_and(|place| place.node.is_some())
        })
        .await;
    let status = harness.placement.status();
    assert_eq!((status.generation, status.actual_generation), (2, 1));
    assert_eq!(status.error.as_deref(), Some("node `cart`: port in use"));
}

#[tokio::test(start_paused = true)]
async fn rejected_placement_changes_nothing() {
    let harness = Harness::settled(together()).await;
    let refused = harness
        .placement
        .put(group(&["crt"]), KeepFields::default())
        .unwrap_err();
    assert_eq!(
        refused.to_string(),
        "no handler is called `crt`; did you mean `cart`?"
    );
    assert_eq!(harness.placement.status().generation, 1);
    assert!(harness.placement.status().settled);
}

#[tokio::test(start_paused = true)]
async fn retries_handler_restarted_node_cannot_load() {
    let harness = Harness::settled(group(&["ad", "cart"])).await;
    let incarnation = incarnation_of(&harness, "ad-cart");
    harness.nodes.write(|state| {
        state
            .broken_load
            .insert(handler("cart"), "cache is gone".to_owned())
    });
    harness.event(down("ad-cart", incarnation)).await;
    harness
        .event(NodeEvent::Up(route("ad-cart", incarnation + 1)))
        .await;
    let without = |state: &FakeState| state.log.contains(&"publish ad@ad-cart".to_owned());
    harness.nodes.wait_until("routes without it", without).await;
    // A change that does not affect the node does not repair the handler.
    harness
        .placement
        .set_inventory(inventory(&["ad", "cart", "email"]));
    let others = |state: &FakeState| state.log.contains(&"publish ad@ad-cart email@home".to_owned());
    harness.nodes.wait_until("routes with the other", others).await;
    harness
        .wait_until("the death", |status| {
            status.handlers[&handler("cart")].state == "down"
        })
        .await;
    harness.nodes.write(|state| state.broken_load.clear());
    harness.wait_until_settled().await;
    let is_complete = |state: &FakeState| {
        state
            .log
            .contains(&"publish ad@ad-cart cart@ad-cart email@home".to_owned())
    };
    harness.nodes.wait_until("routes with it", is_complete).await;
    harness
        .wait_until("no error", |status| status.error.is_none())
        .await;
}

#[tokio::test(start_paused = true)]
async fn retries_restarted_node_despite_new_handlers() {
    let harness = Harness::settled(apart()).await;
    let incarnation = incarnation_of(&harness, "cart");
    harness
        .nodes
        .write(|state| state.blocked.insert("load cart".to_owned()));
    harness.event(down("cart", incarnation)).await;
    harness
        .event(NodeEvent::Up(route("cart", incarnation + 10)))
        .await;
    harness
        .nodes
        .wait_until("the load", |state| state.log.contains(&"load cart".to_owned()))
        .await;
    tokio::time::sleep(PREPARE_TIMEOUT + Duration::from_secs(1)).await;
    harness
        .placement
        .set_inventory(inventory(&["ad", "cart", "email"]));
    harness
        .nodes
        .wait_until("the other", |state| state.log.contains(&"start email".to_owned()))
        .await;
    assert_eq!(harness.state("cart"), "down");
    harness.nodes.write(|state| state.blocked.clear());
    harness.wait_until_settled().await;
    assert_eq!(incarnation_of(&harness, "cart"), incarnation + 10);
}

/// Returns the handlers, with this version of `cart`.
fn with_cart(artifact: &str) -> Inventory {
    let mut handlers = inventory(&["ad", "cart"]);
    artifact.clone_into(&mut handlers.handlers[1].artifact);
    handlers
}

fn version_of(state: &FakeState, name: &str) -> Option<String> {
    let routes = state.routes.as_ref()?;
    let route = routes.handlers.iter().find(|route| route.name == handler(name))?;
    Some(route.artifact.clone())
}

#[tokio::test(start_paused = true)]
async fn loads_new_version_before_routing() {
    let harness = Harness::settled(apart()).await;
    harness
        .nodes
        .write(|state| state.blocked.insert("load cart".to_owned()));
    harness.placement.set_inventory(with_cart("second"));
    harness
        .nodes
        .wait_until("the load", |state| state.log.contains(&"load cart".to_owned()))
        .await;
    assert_eq!(
        harness.nodes.read(|state| version_of(state, "cart")).as_deref(),
        Some("")
    );
    harness.nodes.write(|state| state.blocked.clear());
    harness
        .nodes
        .wait_until("the version", |state| {
            version_of(state, "cart").as_deref() == Some("second")
        })
        .await;
    harness.wait_until_settled().await;
    let log = harness.nodes.log();
    let publish = position(&log, "publish ad@ad cart@cart");
    assert!(
        position(&log, "load cart") < publish && !log.contains(&"load ad".to_owned()),
        "{log:?}"
    );
    assert!(
        !log.iter()
            .any(|line| line.starts_with("drain") || line.starts_with("start")),
        "{log:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn keeps_old_version_if_new_one_fails() {
    let harness = Harness::settled(apart()).await;
    harness.nodes.write(|state| {
        state
            .broken_load
            .insert(handler("cart"), "cache is gone".to_owned())
    });
    harness.placement.set_inventory(with_cart("second"));
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    assert_eq!(
        harness.placement.status().error.as_deref(),
        Some("the new version of `cart` cannot be loaded, the old one stays active: cache is gone")
    );
    assert_eq!(harness.state("cart"), "serving");
    assert_eq!(
        harness.nodes.read(|state| version_of(state, "cart")).as_deref(),
        Some("")
    );
    harness.nodes.write(|state| state.broken_load.clear());
    harness
        .nodes
        .wait_until("the version", |state| {
            version_of(state, "cart").as_deref() == Some("second")
        })
        .await;
    harness
        .wait_until("no error", |status| status.error.is_none())
        .await;
}

#[tokio::test(start_paused = true)]
async fn node_dying_during_update_does_not_block() {
    let harness = Harness::settled(apart()).await;
    let incarnation = incarnation_of(&harness, "cart");
    harness
        .nodes
        .write(|state| state.blocked.insert("load cart".to_owned()));
    harness.placement.set_inventory(with_cart("second"));
    harness
        .nodes
        .wait_until("the load", |state| state.log.contains(&"load cart".to_owned()))
        .await;
    harness.event(down("cart", incarnation)).await;
    harness
        .nodes
        .wait_until("the version", |state| {
            version_of(state, "cart").as_deref() == Some("second")
        })
        .await;
    assert_eq!(harness.state("ad"), "serving");
    harness.nodes.write(|state| state.blocked.clear());
    harness.event(NodeEvent::Up(route("cart", incarnation + 1))).await;
    harness.wait_until_settled().await;
}

fn scaled(start: Placement, name: &str, wanted: u32) -> Placement {
    let replicas = [(handler(name), wanted)].into();
    Placement { replicas, ..start }
}

#[tokio::test(start_paused = true)]
async fn scaling_keeps_existing_nodes() {
    let harness = Harness::settled(apart()).await;
    harness.placement.scale(&[(handler("cart"), 3)].into()).unwrap();
    harness.wait_until_settled().await;
    let log = harness.nodes.log();
    let publish = position(&log, "publish ad@ad cart@cart cart@cart-2 cart@cart-3");
    for before in ["start cart-2", "start cart-3", "load cart-2", "load cart-3"] {
        assert!(position(&log, before) < publish, "{log:?}");
    }
    assert!(
        !log.iter()
            .any(|line| line == "start cart" || line == "load cart" || line == "start ad"),
        "{log:?}"
    );
    let place = harness.placement.status().handlers[&handler("cart")].clone();
    assert_eq!(place.nodes, ["cart", "cart-2", "cart-3"].map(node));
    assert_eq!(harness.placement.status().desired, scaled(apart(), "cart", 3));

    harness.nodes.clear_log();
    harness.placement.scale(&[(handler("cart"), 1)].into()).unwrap();
    harness.wait_until_settled().await;
    harness
        .nodes
        .wait_until("the drains", |state| {
            state.log.iter().filter(|line| line.starts_with("ended")).count() == 2
        })
        .await;
    let log = harness.nodes.log();
    let publish = position(&log, "publish ad@ad cart@cart");
    assert!(
        publish < position(&log, "drain cart-2") && publish < position(&log, "drain cart-3"),
        "{log:?}"
    );
    assert_eq!(harness.placement.status().desired, apart());
}

#[tokio::test(start_paused = true)]
async fn remembers_replicas_across_placements() {
    let harness = Harness::settled(scaled(apart(), "cart", 2)).await;
    harness.placement.put(together(), REPLICAS).unwrap();
    harness.wait_until_settled().await;
    let status = harness.placement.status();
    assert_eq!(status.desired, scaled(together(), "cart", 2));
    assert!(
        status.notes[0].contains("one replica instead of 2"),
        "{:?}",
        status.notes
    );
    let refused = harness
        .placement
        .scale(&[(handler("cart"), 2)].into())
        .unwrap_err();
    assert!(refused.to_string().contains("nodes of their own"), "{refused}");
    harness.placement.put(apart(), REPLICAS).unwrap();
    harness.wait_until_settled().await;
    assert_eq!(
        harness.placement.status().handlers[&handler("cart")].nodes.len(),
        2
    );
    assert!(harness.placement.status().notes.is_empty());
    harness.put(apart());
    harness.wait_until_settled().await;
    assert_eq!(
        harness.placement.status().handlers[&handler("cart")].nodes.len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn only_failed_replica_is_down() {
    let harness = Harness::settled(scaled(apart(), "cart", 2)).await;
    let incarnation = incarnation_of(&harness, "cart-2");
    harness.event(down("cart-2", incarnation)).await;
    harness
        .wait_until("the death", |status| {
            status.handlers[&handler("cart")].state == "degraded"
        })
        .await;
    assert!(!harness.placement.status().settled);
    harness.nodes.write(|state| {
        state
            .broken_load
            .insert(handler("cart"), "cache is gone".to_owned())
    });
    harness
        .event(NodeEvent::Up(route("cart-2", incarnation + 10)))
        .await;
    let without = |state: &FakeState| state.log.contains(&"publish ad@ad cart@cart".to_owned());
    harness.nodes.wait_until("routes without it", without).await;
    harness.nodes.write(|state| state.broken_load.clear());
    harness.wait_until_settled().await;
    let is_complete = |state: &FakeState| {
        state
            .log
            .contains(&"publish ad@ad cart@cart cart@cart-2".to_owned())
    };
    harness.nodes.wait_until("routes with it", is_complete).await;
}

#[tokio::test(start_paused = true)]
async fn home_or_replica_covers_restarting_node() {
    let harness = Harness::settled(scaled(apart(), "cart", 2)).await;
    for (name, meanwhile) in [
        ("ad", "publish ad@home cart@cart cart@cart-2"),
        ("cart", "publish ad@ad cart@cart-2"),
    ] {
        let before = incarnation_of(&harness, name);
        let generation = harness.placement.drain(&node(name)).unwrap().generation;
        harness
            .wait_until("the end", |status| {
                status.settled && status.actual_generation == generation
            })
            .await;
        let log = harness.nodes.log();
        let order = [
            meanwhile.to_owned(),
            format!("drain {name}"),
            format!("ended {name}"),
            format!("start {name}"),
            format!("load {name}"),
            "publish ad@ad cart@cart cart@cart-2".to_owned(),
        ];
        let positions: Vec<usize> = order.iter().map(|line| position(&log, line)).collect();
        assert!(positions.is_sorted(), "{log:?}");
        assert!(incarnation_of(&harness, name) > before);
        assert_eq!(
            log.iter().filter(|line| line.starts_with("start")).count(),
            1,
            "{log:?}"
        );
        harness.nodes.clear_log();
    }
    assert_eq!(
        harness.placement.drain(&node("crt")).unwrap_err().to_string(),
        "no node is called `crt`; did you mean `cart`?"
    );
    let refused = harness.placement.drain(&NodeName::home()).unwrap_err();
    assert!(refused.to_string().contains("Ctrl-C"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn home_covers_for_node_that_fails_to_restart() {
    let harness = Harness::settled(apart()).await;
    harness.nodes.write(|state| {
        state
            .broken_start
            .insert("cart".to_owned(), "port in use".to_owned())
    });
    harness.placement.drain(&node("cart")).unwrap();
    harness
        .wait_until("the error", |status| status.error.is_some())
        .await;
    let served = |state: &FakeState| {
        let last = state.log.iter().rfind(|line| line.starts_with("publish"));
        last.is_some_and(|line| line == "publish ad@ad cart@home")
    };
    harness
        .nodes
        .wait_until("the home node to serve `cart`", served)
        .await;
    // New handlers do not move it away from the home node, and its own node is tried again.
    harness
        .placement
        .set_inventory(inventory(&["ad", "cart", "email"]));
    let with_email = |state: &FakeState| {
        let last = state.log.iter().rfind(|line| line.starts_with("publish"));
        last.is_some_and(|line| line == "publish ad@ad cart@home email@email")
    };
    harness.nodes.wait_until("the new routes", with_email).await;
    harness.nodes.write(|state| state.broken_start.clear());
    harness
        .nodes
        .wait_until("the node to serve `cart`", |state| {
            let last = state.log.iter().rfind(|line| line.starts_with("publish"));
            last.is_some_and(|line| line == "publish ad@ad cart@cart email@email")
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn applies_placement_during_restart() {
    let harness = Harness::settled(apart()).await;
    harness
        .nodes
        .write(|state| state.blocked.insert("drain cart".to_owned()));
    harness.placement.drain(&node("cart")).unwrap();
    harness
        .nodes
        .wait_until("the drain", |state| state.log.contains(&"drain cart".to_owned()))
        .await;
    let generation = harness.put(together());
    harness
        .wait_until("the newer placement", |status| {
            status.settled && status.actual_generation == generation
        })
        .await;
    assert!(!harness.nodes.log().contains(&"start cart".to_owned()));
    harness.nodes.write(|state| state.blocked.clear());
    harness.put(apart());
    harness.wait_until_settled().await;
    assert_eq!(harness.state("cart"), "serving");
}
