//! Files whose names are no handler names, and files that would have the same one.

use std::fs;

use cleave_protocol::api::handlers::Handler;
use cleave_queue_engines::conformance::servers;
use serde_json::{Value, json};

use super::wait_rejected;
use crate::failover::store;
use crate::support::{CommandOutput, Home, cleave, wait_for};

/// Builds a component whose function `answer` returns a number.
pub(super) fn answering(number: u32) -> Vec<u8> {
    let text = format!(
        r#"(component
            (core module $m (func (export "f") (result i32) i32.const {number}))
            (core instance $i (instantiate $m))
            (func (export "answer") (result u32) (canon lift (core func $i "f"))))"#
    );
    wat::parse_str(text).expect("the component is well formed")
}

fn copy_in(home: &Home, file: &str, number: u32) {
    fs::write(home.folder().join(file), answering(number)).expect("the folder takes a file");
}

#[track_caller]
fn wait_answer(home: &Home, name: &str, number: u32) {
    wait_for(&format!("`{name}` to answer {number}"), || {
        let text = home.call(name, "answer", &json!([])).text();
        let reply: Value = serde_json::from_str(&text).unwrap_or_default();
        if reply["result"] == number { Ok(()) } else { Err(text) }
    });
}

fn command(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[arguments, &["--server", &home.url()]].concat())
}

fn files(home: &Home) -> Vec<String> {
    let entries = fs::read_dir(home.folder()).expect("the folder exists").flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    files.sort();
    files
}

/// Returns the longest name that a file can have.
fn longest_name() -> String {
    format!("{}.WASM", "x".repeat(250))
}

#[test]
fn any_file_name_serves_and_is_restored() {
    let home = Home::with(&[]).start();
    let longest = longest_name();
    let names = [
        "my_app.wasm",
        "calculator.composed.wasm",
        "My App (1).WASM",
        "订单.wasm",
        "库存.wasm",
        "2048.wasm",
        "queue.wasm",
        &longest,
    ];
    let all_answer = |home: &Home| {
        for (number, file) in (1..).zip(names) {
            let listed = wait_for(&format!("a handler for `{file}`"), || {
                let is_its = |handler: &Handler| handler.source_file.as_deref() == Some(file);
                home.handlers().into_iter().find(is_its).ok_or_else(String::new)
            });
            wait_answer(home, listed.name.as_str(), number);
        }
    };
    for (number, file) in (1..).zip(names) {
        copy_in(&home, file, number);
    }
    all_answer(&home);

    let listed = command(&home, &["handler", "ls"]).ok().stdout;
    assert!(
        listed.contains("my-app-1") && listed.contains("`My App (1).WASM`"),
        "{listed}"
    );
    home.wait_logged("cleave call handler-2048 answer --server http://");

    let backup = home.data().with_file_name("all.backup");
    let summary = command(&home, &["backup", &backup.to_string_lossy()]).ok().stdout;
    assert!(summary.contains("8 handlers"), "{summary}");
    all_answer(&Home::with(&[]).beside(&home).restored(&backup, &[]).start());
}

#[test]
fn commands_replace_and_remove_the_file_of_a_handler() {
    let home = Home::with(&[]).start();
    copy_in(&home, "my_app.wasm", 1);
    wait_answer(&home, "my-app", 1);
    let built = home.data().with_file_name("My App.wasm");
    let path = built.to_string_lossy();

    fs::write(&built, answering(2)).expect("a file is written");
    let deployed = command(&home, &["deploy", &path]).ok().stdout;
    assert!(deployed.starts_with("my-app serves version "), "{deployed}");
    wait_answer(&home, "my-app", 2);

    fs::write(&built, answering(3)).expect("a file is written");
    command(&home, &["canary", "start", "my-app", &path]).ok();
    command(&home, &["canary", "promote", "my-app"]).ok();
    wait_answer(&home, "my-app", 3);
    assert_eq!(files(&home), ["my_app.wasm"]);

    command(&home, &["handler", "rm", "my-app"]).ok();
    assert!(files(&home).is_empty() && home.handlers().is_empty());
}

#[test]
fn file_with_a_taken_name_never_replaces_the_handler() {
    let mut home = Home::with(&[]).start();
    // The first file has the handler's own name in one case, and the second file in the other.
    for (first, second, name) in [("a_b.wasm", "a-b.wasm", "a-b"), ("c.wasm", "C.wasm", "c")] {
        copy_in(&home, first, 1);
        wait_answer(&home, name, 1);
        copy_in(&home, second, 2);
        let reason = wait_rejected(&home, &format!("{name}-2"));
        assert!(reason.contains(&format!("belongs to `{first}`")), "{reason}");
    }
    let first_files_serve = |home: &Home| {
        for name in ["a-b", "c"] {
            wait_rejected(home, &format!("{name}-2"));
            wait_answer(home, name, 1);
        }
    };
    first_files_serve(&home);

    home.interrupt();
    home.restart();
    first_files_serve(&home);

    let backup = home.data().with_file_name("all.backup");
    command(&home, &["backup", &backup.to_string_lossy()]).ok();
    first_files_serve(&Home::with(&[]).beside(&home).restored(&backup, &[]).start());

    let refused = command(&home, &["handler", "rm", "c"]).failed(1).stderr;
    assert!(refused.contains("C.wasm` would become the handler"), "{refused}");
    command(&home, &["handler", "rm", "c-2"]).ok();
    assert_eq!(files(&home), ["a-b.wasm", "a_b.wasm", "c.wasm"]);

    fs::remove_file(home.folder().join("a_b.wasm")).expect("the file goes");
    wait_answer(&home, "a-b", 2);
}

#[test]
#[ignore = "needs postgres"]
fn next_home_node_serves_the_same_files() {
    let server = servers::postgres(&[]);
    let mut home = Home::with(&[]).more_rules(&store(&server)).start();
    copy_in(&home, "A_b.WASM", 1);
    wait_answer(&home, "a-b", 1);
    copy_in(&home, "a-b.wasm", 2);
    copy_in(&home, &longest_name(), 3);

    // The answer comes when the cluster has all files.
    let last = home.data().with_file_name("last.wasm");
    fs::write(&last, answering(4)).expect("a file is written");
    command(&home, &["deploy", &last.to_string_lossy()]).ok();

    let mut standby = Home::with(&[]).more_rules(&store(&server)).stand_by();
    standby.wait_logged("standing by");
    home.interrupt();
    standby.wait_until_home();
    wait_answer(&standby, "a-b", 1);
    assert_eq!(files(&standby), files(&home));
}
