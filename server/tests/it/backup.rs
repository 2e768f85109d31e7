//! `cleave backup` and `cleave restore` with running nodes.
//!
//! `CLEAVE_BACKUPS` sets the number of backups under load.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cleave_protocol::api::queues::{Message, Sent};
use cleave_protocol::format;
use cleave_queue_engines::conformance::servers;
use http::Method;
use serde_json::{Value, json};

use crate::support::{CommandOutput, Home, Req, blob_user, cleave, wait_for};

const BACKUPS: u32 = 2;
/// Pause between two writes of a client.
const PAUSE: Duration = Duration::from_millis(20);
const CALL_TIMEOUT_MS: Option<u64> = Some(60_000);
const MESSAGE_BYTES: usize = 30_000;
const CHUNK_BYTES: u64 = 4_096;

fn back_up(home: &Home, file: &Path, options: &[&str]) -> CommandOutput {
    cleave(
        &[
            &["backup", file.to_str().expect("a text"), "--server", &home.url()],
            options,
        ]
        .concat(),
    )
}

/// Sends a message that no handler processes. Returns its id.
fn send(home: &Home, text: &str) -> i64 {
    let request = Req::new(Method::POST, "/api/v1/queues/orders/messages");
    home.api
        .send(request.json(&json!({ "text": text })))
        .expect::<Sent>()
        .id
}

fn messages(home: &Home) -> Vec<Message> {
    home.api.list_all("/api/v1/queues/orders/messages?limit=200")
}

fn call(home: &Home, interface: &str, function: &str, arguments: &Value) -> Value {
    let response = home.call_within(interface, function, arguments, CALL_TIMEOUT_MS);
    response.expect::<Value>()["result"].clone()
}

/// Makes the writes of a round in this order: an object with as many chunks, an entry, and a message.
fn write(home: &Home, round: u64) {
    assert_eq!(
        call(home, "test:blob-user/blobs", "store", &json!([round % 50 + 1])),
        0
    );
    let item = json!([round.to_string(), {"product-id": "storm-kettle", "quantity": 1}]);
    assert!(call(home, "shop:cart/cart", "add-item", &item)["ok"].is_array());
    send(home, &format!("{round:MESSAGE_BYTES$}"));
}

/// Checks that a node has the writes of these rounds, and that all its stores show the same moment.
fn check(restored: &Home, acknowledged: u64) {
    let rounds = messages(restored).len() as u64;
    assert!(rounds >= acknowledged, "{rounds} of {acknowledged} messages");
    let has_cart = |round: u64| {
        let cart = call(
            restored,
            "shop:cart/cart",
            "get-cart",
            &json!([round.to_string()]),
        );
        cart["ok"][0]["quantity"] == 1
    };
    assert_eq!(
        (0..rounds).find(|round| !has_cart(*round)),
        None,
        "a cart is missing"
    );
    assert!(!has_cart(rounds + 1), "the state is later than the queue");
    let chunks = restored
        .data()
        .join("blobs/gallery/b/a")
        .metadata()
        .expect("the object exists")
        .len()
        / CHUNK_BYTES;
    let is_of = |round: u64| chunks == round % 50 + 1;
    assert!(
        is_of(rounds) || (is_of(rounds - 1) && !has_cart(rounds)),
        "{chunks} chunks after {rounds} rounds"
    );
}

#[test]
fn backups_under_load_have_everything_that_was_acknowledged() {
    let backups = std::env::var("CLEAVE_BACKUPS").map_or(BACKUPS, |count| count.parse().unwrap());
    let home = Home::with(&["cart"]).start();
    let upload = Req::new(Method::PUT, "/api/v1/handlers/gallery");
    home.api
        .send(upload.body("application/wasm", blob_user()))
        .expect::<Value>();
    let folder = tempfile::tempdir().unwrap();
    let rounds = AtomicU64::new(0);
    let longest_ns = AtomicU64::new(0);
    let mut made = Vec::new();
    let mut without_ns = 0;
    let mut with_ns = 0;
    std::thread::scope(|scope| {
        let backing_up = scope.spawn(|| {
            for number in 0..backups {
                let later = rounds.load(Ordering::SeqCst) + 10;
                wait_for("more writes", || {
                    let is_reached = rounds.load(Ordering::SeqCst) >= later;
                    is_reached.then_some(()).ok_or_else(String::new)
                });
                let file = folder.path().join(number.to_string());
                let acknowledged = rounds.load(Ordering::SeqCst);
                let before_ns = longest_ns.swap(0, Ordering::SeqCst);
                // The first writes also start the handlers.
                without_ns = without_ns.max(if number == 0 { 0 } else { before_ns });
                let manifest = back_up(&home, &file, &["--json"]).ok().json();
                with_ns = with_ns.max(longest_ns.swap(0, Ordering::SeqCst));
                assert_eq!(
                    (&manifest["handlers"], &manifest["objects"]),
                    (&json!(2), &json!(1))
                );
                made.push((file, acknowledged, manifest["bytes"].as_u64().unwrap()));
            }
        });
        while !backing_up.is_finished() {
            let began = Instant::now();
            write(&home, rounds.load(Ordering::SeqCst));
            longest_ns.fetch_max(began.elapsed().as_nanos() as u64, Ordering::SeqCst);
            rounds.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(PAUSE);
        }
    });
    let used_id = send(&home, "after the backups");
    for (file, acknowledged, _) in &made {
        let restored = Home::with(&[]).restored(file, &[]).beside(&home).start();
        restored.wait_serving("cart");
        check(&restored, *acknowledged);
        assert!(send(&restored, "new") > used_id, "an id is used twice");
    }
    let largest = made.last().map_or(0, |(_, _, bytes)| *bytes);
    eprintln!(
        "{backups} backups of up to {}; the longest round of three writes took {} during a backup, and {} between them",
        format::size(largest),
        format::duration(with_ns),
        format::duration(without_ns)
    );
}

#[test]
fn commands_replace_nothing_unless_they_are_told() {
    let mut home = Home::with(&["currency"]).start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.tar.gz");
    let data = home.data();
    let name = file.to_str().unwrap();
    let data = data.to_str().unwrap();
    send(&home, "before");
    let made = back_up(&home, &file, &["--traces"]).ok();
    assert!(
        made.stdout
            .contains("1 handler, 0 objects, state and queues, traces"),
        "{made:?}"
    );
    assert!(made.stderr.contains("copying queue.db"), "{made:?}");
    assert!(back_up(&home, &file, &[]).failed(2).stderr.contains("--force"));
    let running = cleave(&["restore", name, "--data", data, "--force"]).failed(1);
    assert!(running.stderr.contains("already running"), "{running:?}");

    send(&home, "after");
    home.kill();
    let later = cleave(&["backup", &format!("{name}.2"), "--data", data, "--json"]).ok();
    assert_eq!(later.json()["has_traces"], false);
    assert!(
        cleave(&["restore", name, "--data", data])
            .failed(1)
            .stderr
            .contains("--force")
    );
    let other = cleave(&["restore", "README.md", "--data", data, "--force"]).failed(1);
    assert!(other.stderr.contains("not a backup"), "{other:?}");
    for (name, count) in [(name.to_owned(), 1), (format!("{name}.2"), 2)] {
        cleave(&["restore", &name, "--data", data, "--force"]).ok();
        home.restart();
        assert_eq!(messages(&home).len(), count);
        home.kill();
    }
}

#[test]
#[ignore = "needs redis"]
fn backup_names_the_servers_and_a_copy_leaves_them_alone() {
    let server = servers::redis(&[]);
    let rules = format!("[queue]\nengine = \"{}\"\n", server.url());
    let home = Home::with(&[]).rules(&rules).start();
    send(&home, "of the original");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.tar.gz");
    let made = back_up(&home, &file, &[]).ok();
    assert!(made.stdout.contains(&server.url()), "{made:?}");

    let copy = Home::with(&[]).rules(&rules).restored(&file, &["--as-copy"]);
    let copy = copy.beside(&home).start();
    copy.wait_logged("this node is a copy");
    send(&copy, "of the copy");
    assert_eq!((messages(&home).len(), messages(&copy).len()), (1, 1));
}
