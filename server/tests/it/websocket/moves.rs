//! Connections of the chat example while the placement and the version of its handler change.
//!
//! CLEAVE_WEBSOCKETS sets the number of idle connections of the soak test.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::{Client, wait_for_connections};
use crate::placement_under_load::{ChangeRunner, PlacementChange};
use crate::support::Home;

/// Number of messages that a client sends before it reads their copies.
const BURST: usize = 8;

fn start() -> Home {
    let rules = "[traces]\nsampling = \"off\"\n[ingress]\ntimeout = \"2min\"\n[websocket]\nping = \"1h\"\n";
    Home::with(&[])
        .copies("examples/chat", &["chat"])
        .rules(rules)
        .start()
}

fn open_idle(home: &Home, count: usize) -> Vec<Client> {
    // Small rooms, because all members are told about each new one.
    let open = |number| Client::open(home, &format!("/~chat/{}?name=idle", number / 10));
    (0..count).map(open).collect()
}

/// Sends numbers until the changes are over. Each must come back once, in order. Returns their count.
fn talk(home: &Home, room: usize, is_over: &AtomicBool) -> usize {
    let mut client = Client::open(home, &format!("/~chat/busy{room}?name=Ada"));
    assert_eq!(client.text(), "Ada joined");
    let mut sent = 0;
    while !is_over.load(Ordering::Relaxed) {
        (sent..sent + BURST).for_each(|number| client.send(number.to_string()));
        (sent..sent + BURST).for_each(|number| assert_eq!(client.text(), format!("Ada: {number}")));
        sent += BURST;
        // Leaves CPU time for the changes.
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    sent
}

/// Applies rounds of four placement changes, a restart and a new version, and then uses each idle connection.
fn change_under_load(home: &Home, idle: &mut [Client], rounds: usize) {
    let round = [
        PlacementChange::Place(json!({"mode": "apart"})),
        PlacementChange::Scale("chat", 2),
        PlacementChange::Upgrade("chat"),
        PlacementChange::Scale("chat", 1),
        PlacementChange::Restart("chat"),
        PlacementChange::Place(json!({"mode": "together"})),
    ];
    let is_over = &AtomicBool::new(false);
    let messages: usize = std::thread::scope(|scope| {
        let talkers = [0, 1, 2].map(|room| scope.spawn(move || talk(home, room, is_over)));
        let changing = scope.spawn(|| {
            let mut runner = ChangeRunner { home, versions: 0 };
            (0..rounds)
                .flat_map(|_| &round)
                .for_each(|change| runner.apply(change));
        });
        let changed = changing.join();
        is_over.store(true, Ordering::Relaxed);
        changed.expect("the changes are applied");
        talkers
            .into_iter()
            .map(|talker| talker.join().expect("no message is lost"))
            .sum()
    });
    assert!(messages > 0);
    eprintln!("{messages} messages in {} changes", rounds * round.len());
    wait_for_connections(home, "chat", idle.len());
    for (room, members) in idle.chunks_mut(10).enumerate() {
        let reply = home.call(
            "example:chat/announcer",
            "announce",
            &json!([format!("/{room}"), "end"]),
        );
        assert_eq!(reply.expect::<Value>()["result"]["ok"], members.len());
        for member in members {
            while member.text() != "end" {}
        }
    }
}

#[test]
#[ignore = "needs components"]
fn connections_survive_placement_changes_and_new_versions() {
    let home = start();
    change_under_load(&home, &mut open_idle(&home, 20), 1);
}

#[test]
#[ignore = "soak: thousands of connections and 30 changes"]
fn idle_connections_need_little_memory_and_survive() {
    let count = std::env::var("CLEAVE_WEBSOCKETS").map_or(4_000, |count| count.parse().unwrap());
    cleave_common::open_files::raise_limit();
    let home = start();
    let resident = || cleave_os::system().resident_bytes(home.pid()).unwrap();
    let before = resident();
    let mut idle = open_idle(&home, count);
    wait_for_connections(&home, "chat", count);
    let grown = resident().saturating_sub(before);
    eprintln!("{count} idle connections need {:.1} MB", grown as f64 / 1e6);
    assert!(grown <= 25_000 * count.max(4_000) as u64);
    change_under_load(&home, &mut idle, 5);
}
