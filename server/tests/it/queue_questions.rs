//! The answer to a question about messages changes only those that the question has counted.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::process::{Command, Stdio};

use cleave_protocol::api::endpoints;
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, messages, rejecting_consumer, send_request};

const RULES: &str = "[queue.orders]\nhandler = 'clerk'\ntries = 1";

/// Returns the two ends of a new terminal: that of the user, and that of the program.
#[expect(unsafe_code, reason = "the standard library cannot open a terminal")]
fn open_terminal() -> (File, OwnedFd) {
    let (mut user, mut program) = (0, 0);
    let (name, settings, size) = (std::ptr::null_mut(), std::ptr::null_mut(), std::ptr::null_mut());
    // SAFETY: The first two pointers are valid, and the others may be null.
    let result = unsafe { libc::openpty(&raw mut user, &raw mut program, name, settings, size) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());

    // SAFETY: Both descriptors are open, and have no other owner.
    let ends = [user, program].map(|end| unsafe { OwnedFd::from_raw_fd(end) });
    // The processes of other tests do not inherit the copies.
    let [user, program] = ends.map(|end| end.try_clone().expect("a descriptor is free"));
    (user.into(), program)
}

/// Runs a command in a terminal, and agrees to its question after `meanwhile`. Returns the question and the output.
fn agree(home: &Home, command: &str, meanwhile: impl FnOnce()) -> (String, String) {
    let (mut user, program) = open_terminal();
    let running = Command::new(env!("CARGO_BIN_EXE_cleave"))
        .args(command.split(' '))
        .args(["--server", &home.url()])
        .stdin(program.try_clone().expect("a descriptor is free"))
        .stderr(program)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the command starts");

    let mut question = String::new();
    while !question.contains("[y/N]") {
        let mut bytes = [0; 256];
        let length = user.read(&mut bytes).unwrap_or_default();
        assert!(length > 0, "`{command}` has not asked: {question}");
        question.push_str(&String::from_utf8_lossy(&bytes[..length]));
    }

    meanwhile();
    user.write_all(b"y\n").expect("the terminal is open");
    let output = running.wait_with_output().expect("the command ends");
    (
        question,
        String::from_utf8(output.stdout).expect("the output is text"),
    )
}

fn send(home: &Home, message: &Value) -> i64 {
    let sent: Value = home.api.send(send_request("orders", message)).expect();
    sent["id"].as_i64().expect("a message has an id")
}

fn ids(home: &Home, state: &str) -> Vec<i64> {
    messages(home, "orders", state)
        .iter()
        .map(|message| message.id)
        .collect()
}

fn wait_dead(home: &Home, dead: u64, attempts: u64) {
    home.wait_queue("orders", |queue| {
        (queue.dead, queue.failed_attempts) == (dead, attempts)
    });
}

fn commands_spare_messages_that_arrive_or_die_later(home: &Home) {
    // It is older than the counted one, and dies during the question.
    let older = send(home, &json!({"text": "!", "delay_ms": 3_600_000}));
    send(home, &json!({"text": "!"}));
    wait_dead(home, 1, 1);

    let (question, output) = agree(home, "queue rm orders --state dead", || {
        let run_now = Req::to(&endpoints::EDIT_MESSAGE.at("orders").at(older));
        home.api
            .send(run_now.json(&json!({"delay_ms": 0})))
            .expect::<Value>();
        wait_dead(home, 2, 2);
    });
    assert!(question.starts_with("1 message of orders"), "{question}");
    assert_eq!(output, "1 message of orders deleted\n");
    assert_eq!(ids(home, "dead"), [older]);

    let (_, output) = agree(home, "queue retry orders", || {
        send(home, &json!({"text": "!"}));
        wait_dead(home, 2, 3);
    });
    assert_eq!(output, "1 message of orders is ready again\n");
    wait_dead(home, 2, 4);

    let mut later = 0;
    let (_, output) = agree(home, "queue purge orders", || {
        later = send(home, &json!({"text": "tea", "delay_ms": 3_600_000}));
    });
    assert_eq!(output, "2 messages of orders deleted\n");
    assert_eq!(ids(home, "ready"), [later]);
}

fn count_is_used_once_and_alone(home: &Home) {
    let post = |action: &str, body: &Value| {
        let path = format!("/api/v1/queues/orders/messages/{action}");
        home.api.send(Req::new(Method::POST, &path).json(body))
    };
    // More than one step of a change.
    let many = vec![json!({"text": "tea", "delay_ms": 3_600_000}); 1_000];
    home.api
        .send(send_request("orders", &json!(many)))
        .expect::<Value>();
    let counted: Value = post("select", &json!({"state": "ready"})).expect();
    assert_eq!(counted["messages"], 1_001);

    let selector = json!({"counted": counted["counted"]});
    post("delete", &json!({"counted": counted["counted"], "state": "dead"})).problem(400);
    post("count", &selector).problem(400);
    assert_eq!(
        post("delete", &selector).expect::<Value>(),
        json!({"messages": 1_001})
    );
    post("delete", &selector).problem(404);
}

#[test]
fn answer_changes_only_the_messages_that_its_question_has_counted() {
    let home = Home::with(&[]).rules(RULES).start();
    let install = Req::new(Method::PUT, "/api/v1/handlers/clerk");
    home.api
        .send(install.body("application/wasm", rejecting_consumer()))
        .expect::<Value>();
    home.wait_serving("clerk");

    commands_spare_messages_that_arrive_or_die_later(&home);
    count_is_used_once_and_alone(&home);
}
