//! The commands that send, show, change and process messages.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, RULES, Req, cleave, send_signal, wait_for};

/// Text that would clear a terminal.
const HOSTILE: &str = "\u{1b}[2Jbob";

/// Configuration with a schedule that sends nothing during a test, except at New Year.
const SCHEDULE: &str = "[schedule.report]\nqueue = \"reports\"\ncron = \"0 0 1 1 *\"\n";

/// Returns a text as Windows PowerShell saves it.
fn as_powershell(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn state_selects_the_messages_that_a_list_shows_with_it() {
    let home = Home::with(&[]).start();
    let run = |arguments: &[&str]| cleave(&[&["queue"], arguments, &["--server", &home.url()]].concat()).ok();
    run(&["publish", "jobs", "now"]);
    run(&["publish", "jobs", "later", "--delay", "1h"]);

    for (state, text) in [("ready", "now"), ("delayed", "later")] {
        let listed = run(&["show", "jobs", "--state", state]).stdout;
        assert!(listed.contains(state) && listed.contains(text), "{listed}");
        let deleted = run(&["rm", "jobs", "--state", state, "--yes", "--json"]).json();
        assert_eq!(deleted["messages"], 1, "{state}");
    }
}

#[test]
fn sends_shows_and_deletes_messages() {
    let rules = format!("{SCHEDULE}\n[topic.news]\n");
    let home = Home::with(&["currency"]).rules(&rules).start();
    let run = |arguments: &[&str]| cleave(&[arguments, &["--server", &home.url()]].concat());
    let directory = tempfile::tempdir().unwrap();
    let lines = directory.path().join("orders.jsonl");
    let [ann, other] = ["ann", HOSTILE].map(|name| json!({"customer": name}));
    std::fs::write(&lines, as_powershell(&format!("{ann}\n\n{other}\n"))).unwrap();
    let lines = lines.display().to_string();
    let ran = run(&[
        "queue",
        "publish",
        "orders",
        "--lines",
        &lines,
        "--key-field",
        "customer",
    ])
    .ok();
    assert!(ran.stdout.contains("2 messages"), "{}", ran.stdout);
    assert!(ran.stderr.contains("orders is not processed"), "{}", ran.stderr);

    let publish = [
        "queue",
        "publish",
        "orders",
        HOSTILE,
        "--header",
        "kind:test",
        "--json",
    ];
    let id = run(&publish).ok().json()["id"].to_string();
    let listed = run(&["queue", "show", "orders", "--json"]).ok().json();
    assert_eq!(listed["items"].as_array().map(Vec::len), Some(3), "{listed}");
    assert_eq!(listed["items"][0]["arguments"], HOSTILE);
    let listed = run(&["queue", "show", "orders", "--key", "ann", "--json"])
        .ok()
        .json();
    assert_eq!(listed["items"].as_array().map(Vec::len), Some(1), "{listed}");
    for arguments in [
        &["queue", "show", "orders"][..],
        &["queue", "show", "orders", &id],
        &["queue", "peek", "orders"],
    ] {
        let shown = run(arguments).ok().stdout;
        assert!(shown.contains("[2Jbob") && !shown.contains('\u{1b}'), "{shown:?}");
    }

    edits_message(&home, &id);
    reports_duplicate(&home.url());
    lists_schedule(&home.url());

    let ran = run(&["queue", "purge", "orders"]).failed(2);
    assert!(
        ran.stderr.contains("3 messages") && ran.stderr.contains("--yes"),
        "{}",
        ran.stderr
    );
    run(&["queue", "delete", "orders"]).failed(2);
    assert_eq!(
        run(&["queue", "delete", "orders", &id, "--json"]).ok().json(),
        json!({"messages": 1})
    );
    run(&["queue", "show", "orders", &id]).failed(1);
    run(&["queue", "pause", "orders"]).ok();
    let listed = run(&["ls", "queues"]).ok().stdout;
    assert!(listed.contains("paused") && listed.contains("SQLite"), "{listed}");
    let purge = ["queue", "purge", "orders", "--yes"];
    assert!(run(&purge).ok().stdout.contains("2 messages"));
    assert!(run(&purge).ok().stdout.contains("no message"));

    let ran = run(&["queue", "replay", "orders", "--from", "earliest"]).failed(1);
    assert!(ran.stderr.contains("topic"), "{}", ran.stderr);
    let ran = run(&["topic", "publish", "nowhere", "Hello"]).failed(1);
    assert!(ran.stderr.contains("[topic."), "{}", ran.stderr);
    let ran = run(&["topic", "publish", "nwes", "Hello"]).failed(1);
    assert!(ran.stderr.contains("did you mean `news`?"), "{}", ran.stderr);
}

fn lists_schedule(url: &str) {
    let listed = cleave(&["schedule", "ls", "--json", "--server", url]).ok().json();
    let schedule = &listed[0];
    assert_eq!(
        (&schedule["name"], &schedule["queue"], &schedule["timezone"]),
        (&json!("report"), &json!("reports"), &json!("UTC"))
    );
    assert!(schedule["next_unix_ms"].is_i64(), "{listed}");
}

fn reports_duplicate(url: &str) {
    let publish = ["queue", "publish", "letters", "Hello", "--dedupe-key", "one"];
    let run = || cleave(&[&publish[..], &["--server", url]].concat()).ok().stdout;
    let first = run();
    let second = run();
    assert!(
        first.contains("sent to letters") && second.contains("nothing sent"),
        "{first}{second}"
    );
}

fn edits_message(home: &Home, id: &str) {
    let path = format!("/api/v1/queues/orders/messages/{id}");
    let edit = |body: Value| home.api.send(Req::new(Method::PATCH, &path).json(&body));
    let edited: Value = edit(json!({"text": "Hello", "priority": 5})).expect();
    assert_eq!(
        (
            &edited["body"],
            &edited["message"]["priority"],
            &edited["headers"]
        ),
        (&json!({"text": "Hello"}), &json!(5), &json!([["kind", "test"]]))
    );
    edit(json!({"arguments": []})).problem(400);
    edit(json!({})).problem(400);
}

#[test]
fn foreground_consumer_processes_messages_and_finishes_on_interrupt() {
    let rules = format!("{RULES}\n[queue.\"checkout.email\"]\nconsume = false\n");
    let home = Home::shop().rules(&rules).start();
    let mut visitor = home.visitor();
    for _ in 0..2 {
        visitor.buy_something();
    }
    let url = home.url();
    let work = ["work", "--queue", "checkout.email", "--server", &url];
    let ran = cleave(&[&work[..], &["--stop-when-empty"]].concat()).ok();
    let done = ran
        .stdout
        .lines()
        .filter(|line| line.contains("attempt 1/3  done"));
    assert_eq!(done.count(), 2, "{}", ran.stdout);

    let mut consumer = Command::new(env!("CARGO_BIN_EXE_cleave"))
        .args(work)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the command starts");
    // The command also ends when nobody reads its output, so the pipe stays open.
    let mut stdout = BufReader::new(consumer.stdout.take().expect("it is piped"));
    visitor.buy_something();
    let mut line = String::new();
    stdout.read_line(&mut line).expect("a line of text");
    assert!(line.contains("done"), "{line}");
    send_signal(consumer.id(), libc::SIGINT);
    let status = wait_for("the consumer to end", || match consumer.try_wait() {
        Ok(Some(status)) => Ok(status),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(status.code(), Some(0));
}
