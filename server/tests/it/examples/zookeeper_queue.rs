//! `examples/zookeeper-queue`: the workers of two home nodes share a queue, whose messages `zkCli` shows.

use std::process::Command;

use cleave_protocol::api::queues::Queue;
use cleave_queue_engines::conformance::servers::zookeeper;

use super::{check_command, deploy, documented_commands, read, split};
use crate::support::{Home, cleave, finish, wait_for};

/// Address of the server in the example.
const DOCUMENTED: &str = "127.0.0.1:2181";

/// Waits until all attempts have ended.
fn wait_until_processed(homes: [&Home; 2]) {
    wait_for("one message to be done and the other one dead", || {
        let queues = homes.map(|home| home.api.list::<Queue>("/api/v1/queues").remove(0));
        let ended: u64 = queues
            .iter()
            .map(|queue| queue.done + queue.failed_attempts)
            .sum();
        let is_processed = ended == 4 && queues.iter().all(|queue| queue.dead == 1);
        if is_processed { Ok(()) } else { Err(format!("{queues:?}")) }
    });
}

#[test]
#[ignore = "needs zookeeper"]
fn two_workers_share_the_attempts_of_a_queue() {
    let server = zookeeper::single(&[]);
    let rules = read("zookeeper-queue/cleave.toml").replace(DOCUMENTED, &server.host());
    assert!(rules.contains(&server.url()), "{rules}");
    let mut one = Home::with(&[]).rules(&rules).start();
    let mut two = Home::with(&[]).rules(&rules).beside(&one).start();
    let mut workers = Vec::new();
    let mut shown = Vec::new();
    for documented in documented_commands("zookeeper-queue") {
        let words = split(&documented.command);
        match Vec::from_iter(words.iter().map(String::as_str)).as_slice() {
            // The server is already running.
            ["java", ..] => {}
            ["cp", from, "data/one/handlers/"] => deploy(&one, from, ""),
            ["cp", from, "data/two/handlers/"] => deploy(&two, from, ""),
            [zk_cli, "-server", DOCUMENTED, arguments @ ..] => {
                if !workers.is_empty() {
                    wait_until_processed([&one, &two]);
                }
                let mut command = Command::new(zk_cli);
                shown.push(
                    finish(command.args(["-server", &server.host()]).args(arguments))
                        .ok()
                        .stdout,
                );
            }
            ["cleave", "queue", "work", arguments @ ..] => {
                let (home, arguments) = match arguments {
                    [arguments @ .., "--server", "http://127.0.0.1:7071"] => (&two, arguments),
                    arguments => (&one, arguments),
                };
                let command = format!("queue work {} --server {}", arguments.join(" "), home.url());
                workers.push(std::thread::spawn(move || {
                    cleave(&Vec::from_iter(command.split(' ')))
                }));
            }
            _ => check_command(&one, &documented),
        }
    }
    let [listed, ready, dead] = shown.try_into().unwrap();
    assert_eq!(listed.matches("receipts.message.").count(), 2, "{listed}");
    assert!(
        ready.contains(r#""phase":"ready""#) && ready.contains("mug for grace\n"),
        "{ready}"
    );
    assert!(
        dead.contains(r#""phase":"dead""#) && dead.contains("`grace` is not an e-mail address"),
        "{dead}"
    );

    // The workers end with their nodes.
    one.interrupt();
    two.interrupt();
    let printed = String::from_iter(workers.into_iter().map(|worker| worker.join().unwrap().stdout));
    for attempt in ["1/3  done", "1/3  failed", "2/3  failed", "3/3  dead"] {
        assert_eq!(printed.matches(attempt).count(), 1, "{attempt} in {printed}");
    }
}
