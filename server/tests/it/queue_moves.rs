//! Queues that move from the database of a node to a server, while they are in use and while the node is killed.

use std::collections::BTreeMap;

use cleave_protocol::api::queues::{Message, QueueMove};
use cleave_queue_engines::conformance::servers::{self, Server};
use http::Method;
use serde_json::{Value, json};

use crate::attention::wait_concern;
use crate::support::{CommandOutput, Home, Req, cleave, cleave_in, wait_for};

/// Number of messages with order keys, and of these keys.
const MESSAGES: usize = 300;
const KEYS: usize = 5;
const HOUR_MS: i64 = 3_600_000;

fn send(home: &Home, message: &Value) {
    let request = Req::new(Method::POST, "/api/v1/queues/orders/messages");
    home.api.send(request.json(message)).expect::<Value>();
}

/// Returns all messages of the queue, oldest first.
fn messages(home: &Home) -> Vec<Message> {
    let mut messages: Vec<Message> = home.api.list_all("/api/v1/queues/orders/messages?limit=200");
    messages.reverse();
    messages
}

fn run(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[arguments, &["--server", &home.url()]].concat())
}

/// Moves a queue to a server. The node is killed meanwhile. Returns it.
fn check_move(server: &Server, engine: &str) -> Home {
    let mut home = Home::with(&["currency"]).start();
    for number in 0..MESSAGES {
        let key = (number % KEYS).to_string();
        send(&home, &json!({"text": number.to_string(), "order_key": key}));
    }
    send(&home, &json!({"text": "later", "delay_ms": HOUR_MS}));
    let last = messages(&home).remove(MESSAGES);
    let due_ms = last.due_unix_ms;
    let last_id = last.id;
    let request = Req::new(Method::POST, "/api/v1/queues/orders/move");
    let request = request.json(&json!({"to": server.url()}));
    let started: QueueMove = home.api.send(request).expect();
    assert_eq!(started.from, "sqlite");
    home.kill();
    home.restart();
    send(&home, &json!({"text": "last", "order_key": "0"}));

    let moved = run(&home, &["queue", "move", "orders"]).ok().stdout;
    assert!(moved.contains("[queue.orders]"), "{moved}");
    let listed = run(&home, &["queue", "ls"]).ok().stdout;
    assert!(listed.contains(engine), "{listed}");
    let mut texts: BTreeMap<Option<String>, Vec<String>> = BTreeMap::new();
    for message in messages(&home) {
        assert!(message.id > last_id, "{engine} repeats the id {}", message.id);
        let text = message.arguments.as_ref().and_then(Value::as_str);
        if text == Some("later") {
            assert!((message.due_unix_ms - due_ms).abs() < HOUR_MS / 2, "{message:?}");
        }
        let same_key = texts.entry(message.order_key.clone()).or_default();
        same_key.push(text.unwrap_or_default().to_owned());
    }
    let mut expected = BTreeMap::from([(None, vec!["later".to_owned()])]);
    for key in 0..KEYS {
        let numbers = (key..MESSAGES).step_by(KEYS).map(|number| number.to_string());
        expected.insert(Some(key.to_string()), numbers.collect());
    }
    let first = expected.entry(Some("0".to_owned())).or_default();
    first.push("last".to_owned());
    assert_eq!(texts, expected, "{engine}");

    let rules = format!("[queue.orders]\nengine = \"{}\"\n", server.url());
    std::fs::write(home.rules_file(), rules).expect("the file can be written");
    home.interrupt();
    home.restart();
    let forgotten = run(&home, &["queue", "move", "orders"]).failed(1);
    assert!(forgotten.stderr.contains("was not moved"), "{}", forgotten.stderr);
    assert_eq!(messages(&home).len(), MESSAGES + 2);
    home
}

#[test]
#[ignore = "needs redis"]
fn queue_moves_to_redis() {
    check_move(&servers::redis(&[]), "Redis");
}

#[test]
#[ignore = "needs postgres"]
fn queue_moves_to_postgres() {
    check_move(&servers::postgres(&[]), "Postgres");
}

#[test]
#[ignore = "needs zookeeper"]
fn queue_moves_to_zookeeper_and_back() {
    let mut server = servers::zookeeper::single(&[]);
    let home = check_move(&server, "ZooKeeper");
    let by_key = || {
        let mut messages = messages(&home);
        messages.sort_by_key(|message| message.order_key.clone());
        Vec::from_iter(
            messages
                .into_iter()
                .map(|message| (message.order_key, message.arguments)),
        )
    };
    let before = by_key();
    run(&home, &["queue", "move", "orders", "--to", "sqlite"]).ok();
    server.kill();
    assert_eq!(by_key(), before);
}

#[test]
#[ignore = "needs redis"]
fn weak_engine_is_refused() {
    let server = servers::redis(&[("appendfsync", "everysec")]);
    let home = Home::with(&["currency"]).start();
    send(&home, &json!({"text": "stays"}));
    let refused = run(&home, &["queue", "move", "orders", "--to", &server.url()]).failed(1);
    assert!(refused.stderr.contains("appendfsync"), "{}", refused.stderr);
    assert_eq!(messages(&home).len(), 1);
}

/// The configuration with which every version of NATS is accepted.
const WEAK: &str = "[queue]\ndurability = \"process\"\n";

fn start_move(home: &Home, to: &str) {
    let request = Req::new(Method::POST, "/api/v1/queues/orders/move");
    home.api
        .send(request.json(&json!({"to": to})))
        .expect::<QueueMove>();
}

fn refusal(home: &Home, to: &str) -> String {
    run(home, &["queue", "move", "orders", "--to", to])
        .failed(1)
        .stderr
}

fn sizes(home: &Home) -> Vec<u64> {
    messages(home).iter().map(|message| message.body_bytes).collect()
}

fn send_sizes(home: &Home, sizes: &[u64]) {
    for size in sizes {
        send(
            home,
            &json!({"text": "x".repeat(*size as usize), "order_key": "anna"}),
        );
    }
}

/// Restarts a node in a move that an earlier version has accepted without checks.
fn restart_in_move(home: &mut Home, [from, to]: [&str; 2]) {
    home.interrupt();
    let records = json!({"orders": {
        "id": 7, "from": from, "to": to, "was_paused": false, "copied": 0, "is_complete": false, "batch": []
    }});
    std::fs::write(home.data().join("queue-moves.json"), records.to_string())
        .expect("the file can be written");
    home.restart();
}

fn restart_with_engine(home: &mut Home, engine: &str) {
    let rules = format!("{WEAK}[queue.orders]\nengine = \"{engine}\"\n");
    std::fs::write(home.rules_file(), rules).expect("the file can be written");
    home.interrupt();
    home.restart();
}

fn wait_until_stuck(home: &Home) {
    wait_for("the move to need attention", || {
        let concerns = home.api.send(Req::get("/api/v1/attention")).text();
        concerns
            .contains("cleave queue move orders --to sqlite")
            .then_some(())
            .ok_or(concerns)
    });
}

#[test]
#[ignore = "needs nats"]
fn move_with_too_large_message_is_refused_or_can_be_reversed() {
    let mut server = servers::nats(&[]);
    let mut home = Home::with(&["currency"]).rules(WEAK).start();
    send_sizes(&home, &[1, 1_000_000, 3]);
    let refused = refusal(&home, &server.url());
    assert!(refused.contains("`max_payload`"), "{refused}");

    restart_in_move(&mut home, ["sqlite", &server.url()]);
    wait_until_stuck(&home);
    send_sizes(&home, &[4]);
    home.wait_queue("orders", |queue| queue.ready + queue.delayed == 4);
    let stuck: QueueMove = home.api.get("/api/v1/queues/orders/move");
    assert_eq!((stuck.copied, stuck.remaining), (1, Some(3)));

    let recent = run(&home, &["queue", "rm", "orders", "--since", "1m", "-y"]);
    assert!(recent.stderr.contains("is moving"), "{}", recent.stderr);

    server.kill();
    start_move(&home, "sqlite");
    server.restart();
    run(&home, &["queue", "move", "orders"]).ok();
    assert_eq!(sizes(&home), [1, 1_000_000, 3, 4]);
    home.wait_queue("orders", |queue| !queue.paused);
}

#[test]
#[ignore = "needs nats"]
fn move_to_small_engine_is_refused_or_gets_the_limit_of_the_configuration() {
    let server = servers::nats(&[]);
    let small = format!("{}?max_bytes=1MiB", server.url());
    let mut home = Home::with(&["currency"]).rules(WEAK).start();
    let sent = Vec::from_iter(50_000..50_040);
    send_sizes(&home, &sent);
    let refused = refusal(&home, &small);
    assert!(refused.contains("`max_bytes`"), "{refused}");

    restart_in_move(&mut home, ["sqlite", &small]);
    wait_until_stuck(&home);
    assert_eq!(sizes(&home).len(), sent.len());

    restart_with_engine(&mut home, &small.replace("1MiB", "16MiB"));
    run(&home, &["queue", "move", "orders"]).ok();
    assert_eq!(sizes(&home), sent);
}

#[test]
#[ignore = "needs redis"]
fn store_is_recognized_with_another_host_name_and_password() {
    let server = servers::redis(&[("maxmemory", "64mb")]);
    let url = format!("redis://default:hunter2@{}", server.host());
    let alias = url.replace("127.0.0.1", "localhost");
    let mut home = Home::with(&["currency"]).start();
    send_sizes(&home, &[1, 2, 3]);
    run(&home, &["queue", "move", "orders", "--to", &url]).ok();
    let refused = refusal(&home, &alias);
    assert!(refused.contains("already has it"), "{refused}");

    // The server refuses the recorded credentials.
    let file = home.data().join("queue-moves.json");
    let recorded = std::fs::read_to_string(&file).unwrap();
    assert!(recorded.contains("default:…@"), "{recorded}");
    let outdated = recorded.replace("default:…", "former:wrong");
    for engine in [&alias, &url] {
        std::fs::write(&file, &outdated).unwrap();
        restart_with_engine(&mut home, engine);
        assert_eq!(sizes(&home), [1, 2, 3]);
    }

    let before = messages(&home);
    run(&home, &["queue", "pause", "orders"]).ok();
    restart_in_move(&mut home, [&url, &alias]);
    run(&home, &["queue", "move", "orders"]).ok();
    home.wait_queue("orders", |queue| !queue.paused);
    assert_eq!(messages(&home), before);
}

#[test]
#[ignore = "needs redis"]
fn move_that_has_filled_redis_can_be_reversed() {
    let server = servers::redis(&[("maxmemory", "4mb")]);
    let mut home = Home::with(&["currency"]).start();
    let sent = Vec::from_iter(100_000..100_050);
    send_sizes(&home, &sent);
    let refused = refusal(&home, &server.url());
    assert!(refused.contains("`maxmemory`"), "{refused}");

    restart_in_move(&mut home, ["sqlite", &server.url()]);
    wait_until_stuck(&home);
    assert_eq!(sizes(&home).len(), sent.len());
    run(&home, &["queue", "move", "orders", "--to", "sqlite"]).ok();
    assert_eq!(sizes(&home), sent);
}

/// Runs `backup` or `restore` on the data directory.
fn run_on_data(home: &Home, command: &str) -> CommandOutput {
    let data = home.data().display().to_string();
    cleave(&[command, &format!("{data}.tgz"), "--force", "--data", &data])
}

#[test]
#[ignore = "needs redis"]
fn backup_during_a_move_is_refused_and_restore_names_a_later_one() {
    let mut server = servers::redis(&[]);
    let url = format!("redis://default:hunter2@{}", server.host());
    let mut home = Home::with(&[]).start();
    send_sizes(&home, &[1, 2]);
    run_on_data(&home, "backup").ok();

    server.kill();
    restart_in_move(&mut home, ["sqlite", &url]);
    let new_file = home.data().with_extension("new").display().to_string();
    let online = run(&home, &["backup", &new_file]).failed(1);
    home.interrupt();
    for output in [online, run_on_data(&home, "backup").failed(1)] {
        assert!(output.stderr.contains("`orders` moves"), "{}", output.stderr);
    }

    server.restart();
    home.restart();
    run(&home, &["queue", "move", "orders"]).ok();
    home.interrupt();
    let said = run_on_data(&home, "restore").ok().stderr;
    assert!(
        said.contains("cleave queue move orders --to") && !said.contains("hunter2"),
        "{said}"
    );

    home.restart();
    run(&home, &["queue", "move", "orders", "--to", &url]).ok();
    run_on_data(&home, "backup").ok();
    home.interrupt();
    let said = run_on_data(&home, "restore").ok().stderr;
    assert!(!said.contains("warning"), "{said}");
}

#[test]
#[ignore = "needs redis"]
fn password_of_a_move_outlasts_a_restart_but_is_in_no_backup() {
    let server = servers::redis(&[]);
    let url = format!("redis://default:hunter2@{}", server.host());
    let mut home = Home::with(&[]).start();
    send_sizes(&home, &[1, 2]);
    run(&home, &["queue", "move", "orders", "--to", &url]).ok();
    home.interrupt();
    home.restart();
    assert_eq!(sizes(&home), [1, 2]);

    home.interrupt();
    run_on_data(&home, "backup").ok();
    std::fs::remove_dir_all(home.data()).unwrap();
    run_on_data(&home, "restore").ok();
    let data = home.data().display().to_string();
    let up = ["up", "--ui=127.0.0.1:0", "--ingress=127.0.0.1:0", "--data", &data];
    let said = cleave_in(&home.data(), &up).failed(1).stderr;
    assert!(said.contains("whose password is in no backup"), "{said}");

    let file = home.data().join("queue-moves.json");
    let recorded = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, recorded.replace('…', "hunter2")).unwrap();
    home.restart();
    assert_eq!(sizes(&home), [1, 2]);
    assert!(!std::fs::read_to_string(&file).unwrap().contains("hunter2"));
}

#[test]
#[ignore = "needs redis"]
fn move_stops_when_its_target_is_emptied() {
    let mut source = servers::redis(&[]);
    let mut target = servers::redis(&[]);
    let rules = format!("[queue.orders]\nengine = '{}'", source.url());
    let mut home = Home::with(&[]).rules(&rules).start();
    send_sizes(&home, &[1, 2, 3]);
    let first = messages(&home)[0].id;
    source.kill();
    start_move(&home, &target.url());

    // The loss comes between the copy of a message and the deletion of its original.
    home.kill();
    let file = home.data().join("queue-moves.json");
    let mut records: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    records["orders"]["batch"] = json!([{"original": first, "copy": 1, "due_ms": 0, "is_dead": false}]);
    records["orders"]["copied"] = json!(1);
    std::fs::write(&file, records.to_string()).unwrap();
    target.restart_empty();
    source.restart();
    home.restart();

    let stopped = run(&home, &["queue", "move", "orders"]).failed(1).stderr;
    assert!(stopped.contains("was emptied"), "{stopped}");
    wait_concern(&home, "queue", "orders", "was emptied");
    let state: QueueMove = home.api.get("/api/v1/queues/orders/move");
    assert_eq!((state.copied, state.remaining), (0, Some(3)));

    for engine in [source.url(), target.url()] {
        run(&home, &["queue", "move", "orders", "--to", &engine]).ok();
        assert_eq!(sizes(&home), [1, 2, 3]);
    }
}

#[test]
#[ignore = "needs redis"]
fn only_own_messages_count_as_left_in_a_shared_server() {
    let server = servers::redis(&[]);
    let url = server.url();
    let without = format!("[queue.other]\nengine = '{url}'\n");
    let with = |engine: &str| format!("{without}[queue.orders]\nengine = '{engine}'");
    let restart = |home: &mut Home, rules: &str| {
        home.interrupt();
        std::fs::write(home.rules_file(), rules).unwrap();
        home.restart();
    };
    let assert_none_left = |home: &Home| {
        let concerns = home.api.send(Req::get("/api/v1/attention")).text();
        assert!(!concerns.contains("will not be processed"), "{concerns}");
    };

    let neighbour = Home::with(&[]).rules(&with(&url)).start();
    send_sizes(&neighbour, &[1]);
    let mut home = Home::with(&[]).rules(&with("sqlite")).start();
    assert_none_left(&home);

    restart(&mut home, &with(&url));
    send_sizes(&home, &[2]);
    restart(&mut home, &without);
    wait_concern(&home, "queue", "orders", "2 messages in `redis://");

    restart(&mut home, &with(&url.replace("127.0.0.1", "localhost")));
    assert_none_left(&home);

    run(&home, &["queue", "move", "orders", "--to", "sqlite"]).ok();
    send_sizes(&neighbour, &[3]);
    assert_none_left(&home);
}
