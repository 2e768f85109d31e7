//! Failures of a machine under load: a loss of power, a freeze, and a network that is cut in one or both directions.
//!
//! Nothing that was acknowledged gets lost, and the machine returns without its old processes. `CLEAVE_MACHINE_FAILURES`
//! sets the number of failures.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use cleave_protocol::MachineName;
use cleave_protocol::api::machines::Machine;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::start;
use crate::support::{
    Client, FailureReport, Home, Host, Hosts, JoinedMachine, MessageHistory, Req, is_lost, is_ready, wait_for,
};

/// Number of failures. Each kind happens once.
const FAILURES: u32 = 5;
/// Handlers that must not run on home's machine, so that every failure affects some.
const RULES: &str = r#"[handler.cart]
machines = ["b", "c"]

[handler.catalog]
machines = ["b", "c"]
"#;
/// Pause between two calls of a caller, so that the load leaves CPU time for the recovery.
const PAUSE: Duration = Duration::from_millis(5);
const CALLERS: u32 = 2;
/// Number of items that a caller puts into one cart.
const ITEMS_MAX: u64 = 50;

#[derive(Debug, Clone, Copy)]
enum Failure {
    PowerLoss,
    Freeze,
    Isolation,
    /// Home does not get the answers.
    CutToHome,
    /// The machine does not get home's requests.
    CutFromHome,
}

impl Failure {
    const ALL: [Self; FAILURES as usize] = [
        Self::PowerLoss,
        Self::Freeze,
        Self::Isolation,
        Self::CutToHome,
        Self::CutFromHome,
    ];

    fn begin(self, hosts: &Hosts, host: Host, machine: &mut JoinedMachine) {
        match self {
            Self::PowerLoss => {
                hosts.isolate(host);
                machine.kill();
            }
            Self::Freeze => machine.freeze(),
            Self::Isolation => hosts.isolate(host),
            Self::CutToHome => hosts.cut(host, Host::A),
            Self::CutFromHome => hosts.cut(Host::A, host),
        }
    }

    fn end(self, hosts: &Hosts, host: Host, machine: &mut JoinedMachine) {
        match self {
            Self::PowerLoss => {
                hosts.reconnect(host);
                machine.restart();
            }
            Self::Freeze => machine.resume(),
            Self::Isolation => hosts.reconnect(host),
            Self::CutToHome => hosts.mend(host, Host::A),
            Self::CutFromHome => hosts.mend(Host::A, host),
        }
    }
}

/// Calls of all clients.
#[derive(Debug, Default)]
struct Tally {
    calls: AtomicU32,
    failed: AtomicU32,
    /// Errors with another code than `unreachable`.
    unexpected: Mutex<Vec<String>>,
}

/// Adds items to one cart after the other. Every acknowledged one must still be there later.
struct CartClient<'t> {
    api: &'t Client,
    tally: &'t Tally,
    number: u32,
    carts: u32,
    /// Numbers of items that were acknowledged and requested, in the current cart.
    acknowledged: u64,
    requested: u64,
}

/// Ends the callers when it is dropped, also after a panic.
struct CallersEnd<'a>(&'a AtomicBool);

impl Drop for CallersEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl CartClient<'_> {
    fn run(&mut self, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            self.add_item();
            std::thread::sleep(PAUSE);
        }
    }

    fn add_item(&mut self) {
        if self.requested == ITEMS_MAX {
            self.carts += 1;
            (self.acknowledged, self.requested) = (0, 0);
        }
        let user = format!("caller-{}-{}", self.number, self.carts);
        let item = json!({"product-id": "storm-kettle", "quantity": 1});
        let body = json!({"args": [user, item], "timeout_ms": 10_000});
        let request = Req::new(Method::POST, "/api/v1/call/shop:cart/cart/add-item").json(&body);
        self.requested += 1;
        self.tally.calls.fetch_add(1, Ordering::Relaxed);
        let response = self.api.try_send(request).expect("home runs");
        if !response.status.is_success() {
            return self.count_failure(response.text());
        }
        let reply: Value = response.expect();
        // If only home's packets get lost, the cart can still report that it got no answer from its storage.
        if !reply["result"]["err"].is_null() {
            return self.count_failure(reply.to_string());
        }
        let quantity = reply["result"]["ok"][0]["quantity"].as_u64().unwrap_or_default();
        self.acknowledged += 1;
        assert!(
            (self.acknowledged..=self.requested).contains(&quantity),
            "{quantity} items after {} acknowledged and {} requested ones: {reply}",
            self.acknowledged,
            self.requested
        );
    }

    fn count_failure(&self, error: String) {
        self.tally.failed.fetch_add(1, Ordering::Relaxed);
        if !error.contains("unreachable") {
            self.tally.unexpected.lock().push(error);
        }
    }
}

/// Returns the machine on which the cart runs.
fn machine_of_cart(home: &Home) -> MachineName {
    wait_for("the cart to run on a machine", || {
        let placement = home.placement();
        let place = &placement.handlers["cart"];
        let machine = place.node.as_ref().and_then(|node| node.machine());
        machine
            .filter(|_| place.state == "serving")
            .ok_or_else(|| format!("{place:?}"))
    })
}

/// Lets the machine of the cart fail, and waits until it works again. Returns the times until it counted as lost, and
/// until the cart ran elsewhere.
fn fail(
    failure: Failure,
    hosts: &Hosts,
    home: &Home,
    joined: &mut [JoinedMachine; 2],
) -> (Duration, Duration) {
    let failing = machine_of_cart(home);
    let (host, machine) = if failing.as_str() == Host::B.name() {
        (Host::B, &mut joined[0])
    } else {
        (Host::C, &mut joined[1])
    };
    let began = Instant::now();
    failure.begin(hosts, host, machine);
    machine.wait(home, &format!("lost after {failure:?}"), is_lost);
    let detected = began.elapsed();
    wait_for("the cart to run elsewhere", || match machine_of_cart(home) {
        machine if machine == failing => Err(format!("still on {machine}")),
        _ => Ok(()),
    });
    let recovered = began.elapsed();
    failure.end(hosts, host, machine);
    let has_returned = |machine: &Machine| is_ready(machine) && machine.nodes.is_empty();
    machine.wait(home, &format!("ready after {failure:?}"), has_returned);
    machine.wait_without_nodes();
    (detected, recovered)
}

/// Starts a cluster, and lets one machine after the other fail.
fn test_failures(rounds: u32, tally: &Tally, report: &mut FailureReport) {
    let hosts = Hosts::create();
    let components = ["cart", "catalog", "guests/message-relay"];
    let builder = Home::with(&components)
        .rules(MessageHistory::RULES)
        .more_rules(RULES)
        .before_its_machines();
    let (home, mut joined) = start(&hosts, builder, Host::address);
    home.place_apart();
    let mut history = MessageHistory::default();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _end = CallersEnd(&is_over);
        for number in 0..CALLERS {
            let mut client = CartClient {
                api: &home.api,
                tally,
                number,
                carts: 0,
                acknowledged: 0,
                requested: 0,
            };
            let is_over = &is_over;
            scope.spawn(move || client.run(is_over));
        }
        for failure in Failure::ALL.into_iter().cycle().take(rounds as usize) {
            report.begin_round();
            let fault = || fail(failure, &hosts, &home, &mut joined);
            let (detected, recovered) = history.send_during(&home.api, fault);
            report.end_round(&format!("{failure:?}"), detected, recovered);
            // The machine gets nodes again.
            home.place_apart();
        }
    });
    report.check_messages(&history.finish(&home));
}

#[test]
#[ignore = "needs namespaces"]
fn failing_machines_lose_nothing() {
    let tally = Tally::default();
    let mut report = FailureReport::new("machines", "CLEAVE_MACHINE_FAILURES", FAILURES);
    report.run(|rounds, report| test_failures(rounds, &tally, report));
    report.add_calls(
        tally.calls.into_inner(),
        tally.failed.into_inner(),
        tally.unexpected.into_inner(),
    );
    report.finish();
}
