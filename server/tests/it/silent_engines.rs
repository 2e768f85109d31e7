//! What a node reports while the servers of its queues do not answer.

use cleave_protocol::api::queues::Queue;
use cleave_queue_engines::conformance::servers::{self, Server};
use serde_json::json;

use crate::support::{Home, Req, cleave, wait_for};

/// Waits until the metrics have all of these parts, and returns them.
fn wait_metrics(home: &Home, parts: &[&str]) -> String {
    wait_for(&format!("the metrics to have {parts:?}"), || {
        let text = home.api.send(Req::get("/metrics")).text();
        if parts.iter().all(|part| text.contains(part)) { Ok(text) } else { Err(text) }
    })
}

/// Returns the first cells of the row of a queue or topic.
fn row(home: &Home, kind: &str, name: &str) -> String {
    let table = cleave(&[kind, "ls", "--server", &home.url()]).ok().stdout;
    let row = table.lines().find(|line| line.starts_with(&format!("{name} ")));
    let cells = row
        .unwrap_or_else(|| panic!("{name} in {table}"))
        .split_whitespace();
    cells.take(3).collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "needs redis"]
fn numbers_of_a_silent_redis_are_unknown() {
    check_silence(&servers::redis(&[]), "");
}

#[test]
#[ignore = "needs nats"]
fn numbers_of_a_silent_nats_are_unknown() {
    check_silence(&servers::nats(&[]), "");
}

#[test]
#[ignore = "needs zookeeper"]
fn numbers_of_a_silent_zookeeper_are_unknown() {
    check_silence(&servers::zookeeper::single(&[]), "/shop");
}

/// Checks that the numbers of a frozen server are unknown, and that those of SQLite remain.
fn check_silence(server: &Server, path: &str) {
    let rules = format!(
        "[queue]\ndurability = \"process\"\n\
         [queue.far]\nengine = \"{}{path}\"\ntopic = \"there\"\nconsume = false\n\
         [queue.near]\ntopic = \"here\"\nconsume = false\n",
        server.url()
    );
    let home = Home::with(&[]).rules(&rules).start();
    for queue in ["far", "near"] {
        let path = format!("/api/v1/queues/{queue}/messages");
        let request = Req::new(http::Method::POST, &path).json(&json!({ "text": "waits" }));
        assert!(home.api.send(request).status.is_success());
    }
    let ready = |queue: &str| format!("cleave_queue_messages{{queue=\"{queue}\",state=\"ready\"}} 1\n");
    let up = |value: u8| format!("{}{path}\"}} {value}\n", server.port());
    wait_metrics(&home, &[&ready("far"), &up(1)]);

    server.freeze();
    let metrics = home.api.send(Req::get("/metrics")).text();
    assert!(
        metrics.contains(&up(0)) && metrics.contains(&ready("near")),
        "{metrics}"
    );
    let is_of_engine = |line: &&str| !line.contains("_total") && !line.starts_with("cleave_queue_wait");
    let mut samples = metrics.lines().filter(is_of_engine);
    assert_eq!(samples.find(|line| line.contains("queue=\"far\"")), None);
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(row(&home, "queue", "far"), "far ? ?"));
        scope.spawn(|| assert_eq!(row(&home, "queue", "near"), "near 1 0"));
        scope.spawn(|| assert_eq!(row(&home, "topic", "there"), "there ? ?"));
        scope.spawn(|| assert_eq!(row(&home, "topic", "here"), "here 0 0"));
        let queues: Vec<Queue> = home.api.list("/api/v1/queues");
        assert!(queues[0].uncounted && !queues[1].uncounted, "{queues:?}");
    });

    server.resume();
    wait_metrics(&home, &[&ready("far"), &up(1)]);
}
