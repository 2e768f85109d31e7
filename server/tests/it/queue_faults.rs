//! Queues whose processes are killed under load, and whose handlers trap or never answer. No message gets lost, and the
//! others go on.
//!
//! `CLEAVE_KILLS` sets the number of processes to kill.

use cleave_protocol::api::nodes::NodeState;
use cleave_protocol::api::queues::Message;
use http::Method;
use serde_json::{Value, json};

use crate::support::{
    Home, MessageHistory, Req, faulty_consumer, messages, send_request, send_signal, wait_for,
};

/// Number of processes that are killed before the messages are checked. The node of the handler and the home node take
/// turns.
const KILLS: u32 = 4;

/// Kills the home node or the node of the handler while messages flow. Returns when both run again.
fn kill_under_load(home: &mut Home, history: &mut MessageHistory, kills_home: bool) {
    let api = home.api.clone();
    history.send_during(&api, || {
        if kills_home {
            home.kill();
            return;
        }
        let pid = wait_for("the handler's node to run", || {
            let node = home.node("message-relay");
            let is_ready = node.state == NodeState::Ready;
            is_ready.then_some(node.pid).ok_or_else(|| format!("{node:?}"))
        });
        send_signal(pid, libc::SIGKILL);
    });
    if kills_home {
        home.restart();
    }
}

fn test_kills() {
    let mut home = Home::with(&["guests/message-relay"])
        .rules(MessageHistory::RULES)
        .placement("apart")
        .start();
    let mut history = MessageHistory::default();
    for kill in 0..KILLS {
        kill_under_load(&mut home, &mut history, kill % 2 == 1);
    }
    history.check(&home);
}

#[test]
#[ignore = "needs components"]
fn killed_processes_lose_no_message() {
    let kills = std::env::var("CLEAVE_KILLS").map_or(KILLS, |kills| kills.parse().expect("a number"));
    for _ in 0..kills.div_ceil(KILLS) {
        test_kills();
    }
}

/// The messages in `patient` never reach their timeout.
const FAULTY_RULES: &str = r#"
[traces]
sampling = "off"

[queue.orders]
handler = "clerk"
tries = 3
backoff = "10ms"
timeout = "700ms"

[queue.patient]
handler = "clerk"
timeout = "1h"
"#;

#[test]
fn handler_that_traps_or_never_answers_holds_up_no_other_message() {
    let home = Home::with(&["currency"]).rules(FAULTY_RULES).start();
    let install = Req::new(Method::PUT, "/api/v1/handlers/clerk");
    let installed = home.api.send(install.body("application/wasm", faulty_consumer()));
    assert_eq!(installed.status.as_u16(), 200, "{}", installed.text());
    home.wait_serving("clerk");
    let send = |queue: &str, text: &str, order_key: Option<&str>| {
        let message = json!({"text": text, "order_key": order_key});
        home.api.send(send_request(queue, &message)).expect::<Value>();
    };
    send("patient", "?", None);
    send("orders", "!", Some("a"));
    send("orders", "?", Some("a"));
    for _ in 0..5 {
        send("patient", "tea", None);
        send("orders", "tea", None);
        // Waits for the death of the first two.
        send("orders", "tea", Some("a"));
    }
    home.wait_queue("patient", |queue| (queue.done, queue.leased) == (5, 1));
    home.wait_queue("orders", |queue| (queue.done, queue.dead) == (10, 2));
    let dead = messages(&home, "orders", "dead");
    let causes: Vec<(u32, &str)> = dead
        .iter()
        .map(|message| (message.attempt, error_code(message)))
        .collect();
    assert_eq!(causes, [(3, "trapped"), (3, "deadline")]);
}

fn error_code(message: &Message) -> &str {
    message
        .last_error
        .as_ref()
        .map_or("", |error| error.code.as_str())
}
