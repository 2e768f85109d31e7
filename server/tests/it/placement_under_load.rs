//! Placement changes of every kind under constant load, without a failed call. The changes are: together and apart, the
//! number of replicas, new handler versions, node restarts, and moving a handler between nodes.
//!
//! CLEAVE_MOVES sets the number of changes; the kinds rotate. The result is one line of JSON on standard error, which
//! the benchmark parses.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerState;
use cleave_protocol::api::placement::Accepted;
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, cleave, wait_for};

const HANDLERS: [&str; 4] = ["cart", "catalog", "currency", "recommendation"];
const RULES: &str = "[traces]\nsampling = \"off\"\n\n[handler.cart]\naffinity = \"user-id\"\n";
const CALLERS: usize = 3;
/// Number of changes: two rounds of every kind.
const MOVES: usize = 32;
/// Pause between two calls of a caller, so that the load leaves CPU time for the changes.
const PAUSE: Duration = Duration::from_millis(4);
/// Number of failures that are printed; the others are only counted.
const FAILURES_SHOWN_MAX: usize = 10;

/// One change.
#[derive(Debug)]
pub(crate) enum PlacementChange {
    Place(Value),
    Scale(&'static str, u32),
    /// Installs a new version of a handler with the same types.
    Upgrade(&'static str),
    /// Restarts a node.
    Restart(&'static str),
}

/// Returns a round of all kinds. At its end, everything is as before.
fn change_round() -> Vec<PlacementChange> {
    let groups = |groups: Value| PlacementChange::Place(json!({"mode": "groups", "groups": groups}));
    vec![
        PlacementChange::Place(json!({"mode": "apart"})),
        PlacementChange::Scale("catalog", 3),
        PlacementChange::Upgrade("catalog"),
        PlacementChange::Restart("catalog-2"),
        PlacementChange::Scale("cart", 2),
        PlacementChange::Restart("cart"),
        PlacementChange::Scale("catalog", 1),
        PlacementChange::Upgrade("recommendation"),
        PlacementChange::Scale("cart", 1),
        groups(json!([["cart", "catalog"], ["recommendation"]])),
        groups(json!([["cart"], ["catalog", "recommendation"]])),
        PlacementChange::Restart("catalog-recommendation"),
        PlacementChange::Upgrade("catalog"),
        PlacementChange::Restart("cart"),
        PlacementChange::Place(json!({"mode": "together"})),
        PlacementChange::Upgrade("cart"),
    ]
}

/// Results of all callers.
#[derive(Default)]
struct Tally {
    calls: AtomicU64,
    failed: AtomicU64,
    failures: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Tally {
    fn record(&self, outcome: Result<Value, String>) -> Option<Value> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let failure = match outcome {
            Ok(value) if value["result"].get("ok").is_some() => return Some(value["result"]["ok"].clone()),
            Ok(value) => value.to_string(),
            Err(failure) => failure,
        };
        self.failed.fetch_add(1, Ordering::Relaxed);
        let mut failures = self.failures.lock();
        if failures.len() < FAILURES_SHOWN_MAX {
            failures.push(failure);
        }
        None
    }
}

fn call(home: &Home, interface: &str, function: &str, args: Value) -> Result<Value, String> {
    let path = format!("/api/v1/call/{interface}/{function}");
    let request = Req::new(Method::POST, &path).json(&json!({"args": args, "timeout_ms": 10_000}));
    let response = home
        .api
        .try_send(request)
        .map_err(|error| format!("{interface}.{function}: {error}"))?;
    if !response.status.is_success() {
        return Err(format!("{interface}.{function}: {}", response.text()));
    }
    Ok(response.expect())
}

/// Calls until the test is over: reads, a call that makes another call, and changes of a cart that must not be lost.
fn run_caller(home: &Home, tally: &Tally, caller: usize) {
    let user = format!("caller-{caller}");
    let mut added = 0;
    while !tally.is_over.load(Ordering::Relaxed) {
        tally.record(call(home, "shop:catalog/catalog", "list-products", json!([])));
        let ids = json!([["storm-kettle"]]);
        let recommendation = "shop:recommendation/recommendation";
        tally.record(call(home, recommendation, "list-recommendations", ids));
        let item = json!({"product-id": "storm-kettle", "quantity": 1});
        let cart = tally.record(call(home, "shop:cart/cart", "add-item", json!([user, item])));
        added += 1;
        if let Some(cart) = cart {
            assert_eq!(cart[0]["quantity"], json!(added), "{cart}");
        }
        if added == 50 {
            tally.record(call(home, "shop:cart/cart", "empty-cart", json!([user])));
            added = 0;
        }
        std::thread::sleep(PAUSE);
    }
}

/// Applies the changes one after the other.
pub(crate) struct ChangeRunner<'h> {
    pub(crate) home: &'h Home,
    pub(crate) versions: u32,
}

impl ChangeRunner<'_> {
    pub(crate) fn apply(&mut self, change: &PlacementChange) {
        match change {
            PlacementChange::Place(placement) => _ = self.home.place(placement),
            PlacementChange::Scale(handler, replicas) => {
                let change = json!({"replicas": {*handler: replicas}});
                self.ask(Req::new(Method::PATCH, "/api/v1/placement").json(&change));
            }
            PlacementChange::Restart(node) => {
                let before = self.home.node(node);
                let path = format!("/api/v1/nodes/{node}/drain");
                self.ask(Req::new(Method::POST, &path).json(&json!({})));
                let after = self.home.node(node);
                assert!(
                    after.incarnation > before.incarnation && after.pid != before.pid,
                    "{before:?} {after:?}"
                );
            }
            PlacementChange::Upgrade(handler) => self.upgrade(handler),
        }
    }

    fn ask(&self, request: Req) {
        let response = self.home.api.send(request);
        assert_eq!(response.status.as_u16(), 202, "{}", response.text());
        self.home.wait_placed(response.expect::<Accepted>().generation);
    }

    fn upgrade(&mut self, handler: &str) {
        self.versions += 1;
        let before = self.home.wait_serving(handler).version;
        let file = self.home.folder().join(format!("{handler}.wasm"));
        let newer = another_version(&std::fs::read(&file).expect("it is deployed"), self.versions);
        std::fs::write(file, newer).expect("the folder takes a file");
        self.home.wait_handler(handler, "newer", |newer| {
            newer.version != before && newer.state == HandlerState::Serving
        });
        wait_for("the version to be applied", || {
            let status = self.home.placement();
            if status.settled { Ok(()) } else { Err(format!("{status:?}")) }
        });
    }
}

/// Returns the component with an additional custom section, so that its bytes differ.
fn another_version(component: &[u8], number: u32) -> Vec<u8> {
    let content = format!("\u{7}version{number}");
    let length = u8::try_from(content.len()).expect("a short section");
    [component, &[0, length], content.as_bytes()].concat()
}

#[test]
fn placement_changes_fail_no_call() {
    let moves =
        std::env::var("CLEAVE_MOVES").map_or(MOVES, |count| count.parse().expect("CLEAVE_MOVES is a number"));
    let home = Home::with(&HANDLERS).rules(RULES).start();
    let tally = Tally::default();
    let began = Instant::now();
    std::thread::scope(|scope| {
        for caller in 0..CALLERS {
            let home = &home;
            let tally = &tally;
            scope.spawn(move || run_caller(home, tally, caller));
        }
        // The callers must stop even if this code panics.
        let moved = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let mut mover = ChangeRunner {
                home: &home,
                versions: 0,
            };
            for change in std::iter::repeat_with(change_round).flatten().take(moves) {
                let before = tally.calls.load(Ordering::Relaxed);
                mover.apply(&change);
                wait_for("calls to go on", || {
                    let calls = tally.calls.load(Ordering::Relaxed) - before;
                    if calls > 0 { Ok(()) } else { Err("none did".to_owned()) }
                });
            }
        }));
        tally.is_over.store(true, Ordering::Relaxed);
        moved.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    let calls = tally.calls.into_inner();
    let failed = tally.failed.into_inner();
    let seconds = began.elapsed().as_secs_f64();
    eprintln!(
        "{}",
        json!({"moves": moves, "calls": calls, "moves_failed": failed, "seconds": seconds})
    );
    let failures = tally.failures.into_inner();
    assert_eq!(
        failed,
        0,
        "of {calls} calls in {moves} moves:\n{}",
        failures.join("\n")
    );
}

#[test]
fn a_handler_is_scaled_and_a_node_drained_by_command() {
    let home = Home::with(&["catalog", "currency"]).rules(RULES_FOR_TWO).start();
    let at = |arguments: &[&str]| cleave(&[arguments, &["--server", &home.url()]].concat());
    let refused = at(&["scale", "catalog=2"]).failed(1);
    assert!(
        refused.stderr.contains("nodes of their own"),
        "{}",
        refused.stderr
    );
    let placed = at(&["place", "apart"]).ok();
    assert!(
        placed.stdout.contains("currency-2  currency"),
        "the file's replicas: {}",
        placed.stdout
    );
    let scaled = at(&["scale", "catalog=2"]).ok();
    assert!(scaled.stdout.contains("catalog-2"), "{}", scaled.stdout);
    assert!(
        scaled
            .stderr
            .contains("the configuration has together, currency ×2"),
        "{}",
        scaled.stderr
    );
    assert_eq!(home.wait_serving("catalog").nodes.len(), 2);
    let before = home.node("catalog-2");
    let drained = at(&["drain", "catalog-2"]).ok();
    assert!(drained.stderr.contains("applied after"), "{}", drained.stderr);
    let after = home.node("catalog-2");
    assert!(after.incarnation > before.incarnation);
    // The map reports a crash if a new process comes with an error.
    assert_eq!(after.last_error, None);
    let events = home.api.fetch(&endpoints::EVENT_LOG).items;
    assert!(
        !events.iter().any(|event| event.text.contains("restarted")),
        "{events:?}"
    );
    let json = at(&["scale", "catalog=1", "--json"]).ok().json();
    assert_eq!(json["desired"]["replicas"], json!({"currency": 2}));
    let together = at(&["place", "together"]).ok();
    assert!(
        together
            .stdout
            .contains("note: `currency` has one replica instead of 2"),
        "{}",
        together.stdout
    );
    at(&["drain", "home"]).failed(1);
    let unknown = at(&["drain", "curency"]).failed(1);
    assert!(
        unknown.stderr.contains("no node is called `curency`"),
        "{}",
        unknown.stderr
    );
    at(&["scale", "catalog"]).failed(2);
    let unknown = at(&["scale", "catalogue=2"]).failed(1);
    assert!(
        unknown.stderr.contains("did you mean `catalog`?"),
        "{}",
        unknown.stderr
    );
}

const RULES_FOR_TWO: &str = "[traces]\nsampling = \"all\"\n\n[handler.currency]\nreplicas = 2\n";
