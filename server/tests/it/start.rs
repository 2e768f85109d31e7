//! Starting and stopping: rejected arguments and files, and the state after Ctrl-C.

use std::net::TcpListener;
use std::path::Path;

use serde_json::{Value, json};

use crate::attention::{wait_all_is_well, wait_concern};
use crate::support::{CommandOutput, Home, children_of, cleave_in, is_alive, wait_for};

/// Runs a start that must fail.
fn start_expecting_failure(directory: &Path, arguments: &[&str]) -> CommandOutput {
    let free = [
        "up",
        "--ui",
        "127.0.0.1:0",
        "--ingress",
        "127.0.0.1:0",
        "--data",
        "data",
    ];
    let ran = cleave_in(directory, &[&free[..], arguments].concat()).failed(1);
    assert_eq!(ran.stdout, "", "what is wrong goes to stderr");
    assert!(!ran.stderr.contains("panicked"), "{}", ran.stderr);
    ran
}

#[track_caller]
fn assert_mentions(ran: &CommandOutput, words: &[&str]) {
    for word in words {
        assert!(
            ran.stderr.contains(word),
            "`{word}` is missing in:\n{}",
            ran.stderr
        );
    }
}

#[test]
fn reports_all_config_errors_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let rules = "[placement]\nmod = \"apart\"\n\n[handler.cart]\nmemory = \"64 mice\"\n\n[ingres]\nroot = \"frontend\"\n\n\
                 [edge.\"checkout -> shop:email/email\"]\nvia = \"queue\"\ntries = 0\n";
    std::fs::write(directory.path().join("cleave.toml"), rules).unwrap();
    let ran = start_expecting_failure(directory.path(), &["--config", "cleave.toml"]);
    assert_mentions(
        &ran,
        &[
            "4 problems",
            "`placement.mod`",
            "did you mean `mode`?",
            "64 mice",
            "did you mean `ingress`?",
            "tries",
        ],
    );
    assert_mentions(&ran, &["line 2", "line 5", "line 7", "line 12"]);
    assert!(!directory.path().join("data").exists(), "nothing was begun");
}

#[test]
fn rejects_missing_and_impossible_arguments() {
    let directory = tempfile::tempdir().unwrap();
    assert_mentions(
        &start_expecting_failure(directory.path(), &["--config", "no-such.toml"]),
        &["no-such.toml"],
    );
    assert_mentions(
        &start_expecting_failure(directory.path(), &["--placement", "appart"]),
        &["appart", "together", "apart"],
    );
    // A file in place of a directory: even root cannot write into it.
    std::fs::write(directory.path().join("data"), "in the way").unwrap();
    assert_mentions(
        &start_expecting_failure(directory.path(), &[]),
        &["`data`", "cannot be written", "--data"],
    );
}

#[test]
fn reports_a_port_in_use_with_a_fix() {
    let directory = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for flag in ["--ui", "--ingress"] {
        let other = if flag == "--ui" { "--ingress" } else { "--ui" };
        let arguments = ["up", "--data", "data", other, "127.0.0.1:0", flag, &address];
        let ran = cleave_in(directory.path(), &arguments).failed(1);
        assert_mentions(&ran, &[&address, flag]);
    }
    let abroad = cleave_in(directory.path(), &["up", "--data", "data", "--ui", "192.0.2.1:0"]).failed(1);
    assert_mentions(&abroad, &["192.0.2.1", "--ui"]);
}

#[test]
#[ignore = "needs components"]
fn locks_the_data_directory_and_checks_its_version() {
    let mut home = Home::with(&["examples/hello"]).start();
    let ran = start_expecting_failure(home.data().parent().unwrap(), &[]);
    assert_mentions(&ran, &["already running", &format!("pid {}", home.pid())]);
    let greeting: Value = home
        .call("example:hello/greeter", "greet", &json!(["Ada"]))
        .expect();
    assert_eq!(
        greeting["result"],
        json!("Hello, Ada!"),
        "the first one never noticed"
    );

    let (status, _) = home.interrupt();
    assert!(status.success(), "{status}");
    let names = ["queue.db", "traces.db"];
    let all_are_closed = |when: &str| {
        for name in names {
            let log = home.data().join(format!("{name}-wal"));
            assert!(!log.exists(), "`{name}` was closed in order {when}");
        }
    };
    all_are_closed("by Ctrl-C");
    for name in names {
        let path = home.data().join(name);
        let written = std::fs::read(&path).unwrap();
        // SQLite stores `user_version` at byte 60 of the file.
        let mut newer = written.clone();
        newer[60..64].copy_from_slice(&2_099_010_100_u32.to_be_bytes());
        std::fs::write(&path, newer).unwrap();
        let ran = start_expecting_failure(home.data().parent().unwrap(), &[]);
        assert_mentions(&ran, &[name, "newer version", "2099010100"]);
        all_are_closed("by the start that was refused");
        std::fs::write(&path, written).unwrap();
    }
    home.restart();
}

#[test]
fn reports_unsatisfiable_rules_at_start() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().join("data/handlers");
    std::fs::create_dir_all(&folder).unwrap();
    for name in ["catalog", "recommendation"] {
        std::fs::copy(
            crate::support::component(name),
            folder.join(format!("{name}.wasm")),
        )
        .unwrap();
    }
    let rules = "[edge.\"recommendation -> shop:catalog/catalog\"]\nvia = \"queue\"\n\n\
                 [handler.recommendation]\naffinity = \"product-id\"\n";
    std::fs::write(directory.path().join("cleave.toml"), rules).unwrap();
    let ran = start_expecting_failure(directory.path(), &["--config", "cleave.toml"]);
    assert_mentions(
        &ran,
        &["recommendation -> shop:catalog/catalog", "list-products", "queue"],
    );
    assert_mentions(
        &ran,
        &["handler.recommendation.affinity", "did you mean `product-ids`?"],
    );
}

#[test]
fn reports_unknown_handlers_at_start() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().join("data/handlers");
    std::fs::create_dir_all(&folder).unwrap();
    for name in ["catalog", "recommendation"] {
        let file = folder.join(format!("{name}.wasm"));
        std::fs::copy(crate::support::component(name), file).unwrap();
    }
    // A rejected file still reserves its name.
    std::fs::write(folder.join("letter.wasm"), "dear").unwrap();
    let rules = "[placement]\nmode = \"groups\"\ngroups = [[\"catalogue\", \"letter\"]]\n\n[handler.letter]\n\
                 memory = \"2MiB\"\n\n[edge.\"recommendation -> shop:catalog/catalog\"]\nvia = \"queue\"\n\n\
                 [ingress]\nroot = \"frontend\"\n";
    std::fs::write(directory.path().join("cleave.toml"), rules).unwrap();
    let ran = start_expecting_failure(directory.path(), &["--config", "cleave.toml"]);
    assert_mentions(
        &ran,
        &[
            "3 problems",
            "line 3: `placement.groups` = \"catalogue\": there is no handler `catalogue`",
            "put `catalogue.wasm` into `data/handlers` or remove this entry; did you mean `catalog`?",
            "line 8",
            "list-products",
            "line 12: `ingress.root` = \"frontend\"",
        ],
    );
}

#[test]
fn unknown_name_that_is_similar_to_a_handler_needs_attention_but_prevents_no_start() {
    let mut home = Home::with(&["ad"]).rules("[handler.ads]\ntimeout = '2s'").start();
    home.kill();
    home.restart();
    home.wait_logged("did you mean `ad`?");
    wait_concern(&home, "handler", "ad", "there is no handler `ads`");

    home.install_component("ads", "currency");
    wait_all_is_well(&home);
}

#[test]
#[ignore = "needs components"]
fn configured_handlers_may_be_removed_at_runtime() {
    let rules = "[handler.hello]\ntimeout = \"2s\"\n\n[ingress]\nroot = \"hello\"\n";
    let mut home = Home::with(&["examples/hello"]).rules(rules).start();
    std::fs::remove_file(home.folder().join("hello.wasm")).unwrap();
    wait_for("`hello` to be gone", || match home.handlers() {
        handlers if handlers.is_empty() => Ok(()),
        handlers => Err(format!("{handlers:?}")),
    });
    home.install_component("hello", "examples/hello");
    home.wait_serving("hello");
    let (status, log) = home.interrupt();
    assert!(status.success(), "{status}: {log:?}");
}

#[test]
#[ignore = "needs components"]
fn a_deleted_handler_that_resembles_another_does_not_prevent_the_start() {
    let mut home = Home::with(&["examples/hello"]).start();
    home.install_component("hallo", "examples/hello");
    home.wait_serving("hallo");
    std::fs::remove_file(home.folder().join("hallo.wasm")).unwrap();
    home.interrupt();
    let mut rules = std::fs::read_to_string(home.rules_file()).unwrap();
    rules.push_str("\n[handler.hallo]\ntimeout = \"2s\"\n");
    std::fs::write(home.rules_file(), rules).unwrap();
    home.restart();
    home.wait_serving("hello");
    let (_, log) = home.interrupt();
    assert!(
        log.iter().any(|line| line.contains("`hallo` was deleted")),
        "{log:?}"
    );
}

#[test]
#[ignore = "needs components"]
fn ctrl_c_finishes_what_was_accepted_and_leaves_no_child() {
    let mut home = Home::with(&["guests/hostile-spin", "examples/hello"])
        .placement("apart")
        .start();
    let children = children_of(home.pid());
    assert_eq!(children.len(), 2);
    home.wait_serving("hostile-spin");
    let api = home.api.clone();
    let work = std::thread::spawn(move || {
        let path = "/api/v1/call/hostile:guests/spin/steps";
        let body = json!({"args": [300], "timeout_ms": 60_000});
        api.send(crate::support::Req::new(http::Method::POST, path).json(&body))
    });
    wait_for("the call to be in progress", || {
        let handler = home.wait_serving("hostile-spin");
        let is_begun = handler.stats.instances_busy > 0 || work.is_finished();
        if is_begun { Ok(()) } else { Err(format!("{:?}", handler.stats)) }
    });
    let (status, log) = home.interrupt();
    assert_eq!(status.code(), Some(0), "{log:?}");
    assert!(log.iter().any(|line| line.contains("draining")), "{log:?}");
    let response: Value = work.join().expect("the answer came").expect();
    assert!(
        response["result"].is_u64() || response["result"].is_string(),
        "{response}"
    );
    wait_for("the children to end", || {
        let alive: Vec<_> = children.iter().filter(|pid| is_alive(**pid)).collect();
        if alive.is_empty() { Ok(()) } else { Err(format!("{alive:?} live on")) }
    });
}
