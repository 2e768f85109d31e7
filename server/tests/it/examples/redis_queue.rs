//! `examples/redis-queue`: two home nodes that work on the same queue.

use cleave_protocol::api::queues::Queue;
use cleave_queue_engines::conformance::servers::{Server, redis};

use super::{DocumentedCommand, check_command, deploy, documented_commands, read};
use crate::support::{Home, cleave_in, wait_for};

/// Number of lines in `parcels.txt`.
const PARCELS: u64 = 40;

/// Returns the documented configuration with the address of a server.
fn rules(server: &Server) -> String {
    let address = server.url();
    let rules = read("redis-queue/cleave.toml").replace("redis://127.0.0.1:6379", &address);
    assert!(rules.contains(&address), "{rules}");
    rules
}

/// Returns the number of parcels that a node has packed.
fn packed(home: &Home) -> u64 {
    let queues: Vec<Queue> = home.api.list("/api/v1/queues");
    let parcels = queues.iter().find(|queue| queue.name.as_str() == "parcels");
    parcels.map_or(0, |queue| queue.done)
}

#[test]
#[ignore = "needs redis"]
fn two_nodes_share_the_messages_of_a_queue() {
    let server = redis(&[]);
    let rules = rules(&server);
    let mut one = Home::with(&[]).rules(&rules).start();
    let two = Home::with(&[]).rules(&rules).beside(&one).start();
    for documented in documented_commands("redis-queue") {
        let words: Vec<&str> = documented.command.split(' ').collect();
        match words.as_slice() {
            // The server is already running.
            ["mkdir" | "redis-server", ..] => {}
            ["cp", from, "data/one/handlers/"] => deploy(&one, from, ""),
            ["cp", from, "data/two/handlers/"] => deploy(&two, from, ""),
            [command @ .., "--server", "http://127.0.0.1:7071"] => {
                let command = command.join(" ");
                check_command(
                    &two,
                    &DocumentedCommand {
                        command,
                        ..documented
                    },
                );
            }
            _ => check_command(&one, &documented),
        }
    }
    wait_for("both nodes to pack all parcels", || {
        match (packed(&one), packed(&two)) {
            (first @ 1.., second @ 1..) if first + second == PARCELS => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    let before = packed(&two);
    one.kill();
    let publish = "cleave queue publish parcels --lines examples/redis-queue/parcels.txt";
    let publish = DocumentedCommand {
        command: publish.to_owned(),
        output: None,
    };
    check_command(&two, &publish);
    wait_for("the other node to pack all parcels", || {
        match packed(&two) - before {
            PARCELS => Ok(()),
            other => Err(other.to_string()),
        }
    });
}

#[test]
#[ignore = "needs redis"]
fn node_refuses_a_server_that_can_lose_messages() {
    let server = redis(&[("appendonly", "no")]);
    let directory = tempfile::tempdir().expect("a directory for the node");
    std::fs::write(directory.path().join("cleave.toml"), rules(&server)).expect("the directory is writable");
    let arguments = [
        "up",
        "--data",
        "data",
        "--ui",
        "127.0.0.1:0",
        "--ingress",
        "127.0.0.1:0",
    ];
    let ran = cleave_in(directory.path(), &arguments).failed(1);
    assert!(ran.stderr.contains("appendonly"), "{}", ran.stderr);
}
