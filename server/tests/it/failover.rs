//! Two home nodes with the same Postgres server: one stands by, and takes over when the other one fails. Nothing that
//! was acknowledged gets lost.
//!
//! `CLEAVE_FAILOVERS` sets the number of failures under load.

use std::time::Instant;

use cleave_protocol::api::placement::Mode;
use cleave_queue_engines::conformance::servers::{self, Server};
use http::Method;
use serde_json::{Value, json};

use crate::support::{FailureReport, Home, MessageHistory, Req, blob_user, send_signal, wait_for};

/// Number of failovers under load: one after a crash, and one after a freeze.
const FAILOVERS: u32 = 2;
/// What a node logs when it has taken over, before it serves.
const TAKEN_OVER: &str = "this node is the home node";

/// Returns the section that lets home nodes replace each other.
pub(crate) fn store(server: &Server) -> String {
    format!(
        "[store]\nengine = \"{}\"\nsecret = \"only known to the home nodes of this test\"\n",
        server.url()
    )
}

/// Lets home nodes fail one after the other while messages flow.
fn test_failovers(rounds: u32, report: &mut FailureReport) {
    let server = servers::postgres(&[]);
    let first = Home::with(&["guests/message-relay"])
        .rules(MessageHistory::RULES)
        .more_rules(&store(&server));
    let second = Home::with(&[])
        .rules(MessageHistory::RULES)
        .more_rules(&store(&server));
    let mut home = first.start();
    let mut standby = second.stand_by();
    let mut history = MessageHistory::default();
    for round in 0..rounds {
        standby.wait_logged("standing by");
        report.begin_round();
        let api = home.api.clone();
        let freezes = round % 2 == 1;
        let began = history.send_during(&api, || {
            let began = Instant::now();
            if freezes {
                send_signal(home.pid(), libc::SIGSTOP);
                standby.wait_logged(TAKEN_OVER);
            }
            // This also ends the requests of the clients.
            home.kill();
            began
        });
        standby.wait_logged(TAKEN_OVER);
        let detected = began.elapsed();
        standby.wait_until_home();
        let failure = if freezes { "frozen home" } else { "killed home" };
        report.end_round(failure, detected, began.elapsed());
        home.stand_by();
        std::mem::swap(&mut home, &mut standby);
    }
    report.check_messages(&history.finish(&home));
}

#[test]
#[ignore = "needs postgres"]
fn failing_home_nodes_lose_no_message() {
    let mut report = FailureReport::new("home nodes", "CLEAVE_FAILOVERS", FAILOVERS);
    report.run(test_failovers);
    report.finish();
}

fn add_item(home: &Home) -> Value {
    let item = json!({"product-id": "storm-kettle", "quantity": 1});
    home.call("shop:cart/cart", "add-item", &json!(["ann", item]))
        .expect()
}

fn is_ready(home: &Home) -> bool {
    home.api.send(Req::get("/readyz")).status.is_success()
}

#[test]
#[ignore = "needs postgres"]
fn next_home_node_continues_with_state_handlers_and_placement() {
    let mut server = servers::postgres(&[]);
    let mut home = Home::with(&["cart", "catalog"])
        .more_rules(&store(&server))
        .start();
    let mut standby = Home::with(&[]).more_rules(&store(&server)).stand_by();
    // A node that loses the server during its start ends with an error.
    standby.wait_logged("standing by");
    home.place_apart();
    add_item(&home);

    // Nobody can take over without the server, and home continues when it is there again.
    server.kill();
    wait_for("home to miss its database", || {
        let answer = home.api.send(Req::get("/readyz")).text();
        if answer.contains("[store], Postgres at") { Ok(()) } else { Err(answer) }
    });
    let metrics = home.api.send(Req::get("/metrics")).text();
    let engine = metrics
        .lines()
        .find(|line| line.starts_with("cleave_queue_engine_up{"));
    assert!(engine.is_some_and(|line| line.ends_with(" 0")), "{metrics}");
    assert!(!metrics.contains("\ncleave_queue_outbox_messages "), "{metrics}");
    server.restart();
    wait_for("home to be ready again", || {
        if is_ready(&home) { Ok(()) } else { Err("not ready".to_owned()) }
    });
    add_item(&home);

    send_signal(home.pid(), libc::SIGSTOP);
    standby.wait_until_home();
    send_signal(home.pid(), libc::SIGCONT);
    let (status, log) = home.wait_end();
    assert_eq!(status.code(), Some(1));
    assert!(
        log.iter().any(|line| line.contains("is the home node now")),
        "{log:?}"
    );

    assert_eq!(standby.placement().desired.mode, Mode::Apart);
    let reply = add_item(&standby);
    assert_eq!(reply["result"]["ok"][0]["quantity"], 3, "{reply}");

    // A node that is stopped hands over at once, and its successor has the handlers.
    home.stand_by();
    let (status, _) = standby.interrupt();
    assert!(status.success());
    home.wait_until_home();
    home.wait_serving("catalog");
    assert_eq!(add_item(&home)["result"]["ok"][0]["quantity"], 4);
}

#[test]
#[ignore = "needs postgres"]
fn objects_are_refused_unless_the_next_home_node_has_them() {
    let server = servers::postgres(&[]);
    let deploy = |home: &Home| {
        let request = Req::new(Method::PUT, "/api/v1/handlers/gallery");
        home.api.send(request.body("application/wasm", blob_user()))
    };
    let call = |home: &Home, function: &str, x: u32| {
        let response = home.call_within("test:blob-user/blobs", function, &json!([x]), Some(30_000));
        response.expect::<Value>()["result"].clone()
    };

    let mut home = Home::with(&[]).more_rules(&store(&server)).start();
    let refused = deploy(&home);
    assert!(!refused.status.is_success(), "{}", refused.text());
    assert!(
        refused.text().contains("`shared_blobs = true`"),
        "{}",
        refused.text()
    );
    home.interrupt();

    let shared = store(&server) + "shared_blobs = true\n";
    let mut first = Home::with(&[]).more_rules(&shared).stand_by();
    first.wait_until_home();
    let mut second = Home::with(&[]).more_rules(&shared).stand_by();
    second.wait_logged("standing by");
    let deployed = deploy(&first);
    assert!(deployed.status.is_success(), "{}", deployed.text());
    first.wait_serving("gallery");
    assert_eq!(call(&first, "store", 2), json!(0));

    let [volume, mount] = [&first, &second].map(|home| home.data().join("blobs"));
    std::os::unix::fs::symlink(volume, mount).expect("a standby has no folder of objects");
    first.interrupt();
    second.wait_until_home();
    second.wait_serving("gallery");
    assert_eq!(call(&second, "sum", 0), json!(4_096));
}

#[test]
#[ignore = "needs postgres"]
fn node_that_cannot_start_lets_another_one_take_over() {
    let server = servers::postgres(&[]);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("a bound socket has an address");
    let mut first = Home::with(&[])
        .more_rules(&store(&server))
        .more_rules(&format!("[ui]\nproxy_listen = \"{address}\"\n"))
        .stand_by();
    let (status, log) = first.wait_end();
    assert_eq!(status.code(), Some(1), "{log:?}");
    let mut second = Home::with(&[]).more_rules(&store(&server)).stand_by();
    second.wait_until_home();
    let (_, log) = second.interrupt();
    assert!(!log.iter().any(|line| line.contains("standing by")), "{log:?}");
}
