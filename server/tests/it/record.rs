//! `cleave record` with small programs in Python and Node.js.

mod advice;
mod rehearsal;
mod tracers;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{CommandOutput, OutputLines, cleave_in, finish, send_signal, wait_for};

/// A value that the programs pass around, and that no recording may have.
const SECRET: &str = "hunter-two";

/// Each of 40 tests calls `orders` once, which calls `prices` three times.
const PYTHON: [(&str, &str); 5] = [
    ("pyproject.toml", ""),
    (
        "shop/orders/place.py",
        "from shop.prices.price import price\ndef place(user):\n    return [price(user, item) for item in range(3)]\n",
    ),
    (
        "shop/prices/price.py",
        "import sqlite3\ndb = sqlite3.connect(':memory:')\ndef price(user, item):\n    return db.execute(f\"SELECT '{user}', {item}\").fetchone()\n",
    ),
    ("shop/reports/report.py", "def report():\n    pass\n"),
    (
        "test_shop.py",
        "import os, unittest
from shop.orders.place import place
class Shop(unittest.TestCase):
    def runTest(self):
        place('hunter-two')
unittest.TextTestRunner().run(unittest.TestSuite(Shop() for _ in range(40)))
if 'kill' in os.sys.argv:
    os.kill(os.getpid(), 9)
",
    ),
];

/// The same with 40 requests, which the program sends to itself.
const NODE: [(&str, &str); 5] = [
    ("package.json", "{}"),
    (
        "src/orders/place.js",
        "const prices = require('../prices/price');\nexports.place = function place(user) { return [0, 1, 2].map((item) => prices.price(user, item)); };\n",
    ),
    ("src/prices/price.js", "exports.price = function price(user, item) { return { user, item }; };\n"),
    ("src/reports/report.js", "exports.report = function report() {};\n"),
    (
        "test/main.js",
        "const orders = require('../src/orders/place');
const server = require('node:http').createServer((_, response) => response.end(JSON.stringify(orders.place('hunter-two'))));
server.listen(0, '127.0.0.1', async () => {
  for (let i = 0; i < 40; i++) await (await fetch(`http://127.0.0.1:${server.address().port}/orders?user=hunter-two`)).text();
  setTimeout(() => process.exit(3), 100);
});
",
    ),
];

fn project(files: &[(&str, &str)]) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(path, text).expect("a file");
    }
    folder
}

fn record(project: &TempDir, arguments: &[&str]) -> CommandOutput {
    cleave_in(project.path(), &[&["record"], arguments].concat())
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no `{part}` in:\n{text}");
}

/// Checks the answer and the recording of one of the two shops.
fn check_shop(project: &TempDir, ran: &CommandOutput) {
    assert_has(&ran.stderr, ": orders, prices, reports");
    assert_has(&ran.stdout, "Too little recorded of 1 module: reports.");
    assert_has(&ran.stdout, "cleave record --split ");
    let arguments = [
        "predict",
        "--traces",
        "cleave-recording",
        "--split",
        "prices",
        "--json",
    ];
    let prediction = cleave_in(project.path(), &arguments).ok().json();
    assert_eq!(prediction["recording"]["kept"], 40, "{prediction}");
    let mut edges = prediction["edges"].as_array().into_iter().flatten();
    let edge = edges.find(|edge| edge["caller"] == "orders" && edge["callee"] == "prices");
    assert_eq!(
        edge.unwrap_or(&Value::Null)["calls_per_request"],
        3.0,
        "{prediction}"
    );
    assert!(
        prediction["total"]["change_ns"]["low"].as_i64() > Some(0),
        "{prediction}"
    );

    let folder = project.path().join("cleave-recording");
    assert_eq!(
        fs::metadata(&folder).expect("the recording").permissions().mode() & 0o777,
        0o700
    );
    for file in fs::read_dir(folder).expect("the recording").flatten() {
        let text = fs::read_to_string(file.path()).expect("text");
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[test]
#[ignore = "needs python3"]
fn open_alone_shows_the_last_recording() {
    let project = project(&PYTHON);
    assert_has(
        &record(&project, &["--open"]).failed(1).stderr,
        "has no recording",
    );
    let recorded = record(&project, &["--", "python3", "test_shop.py"]).ok();

    // Without PATH and BROWSER, it finds no browser.
    let mut showing = Command::new(env!("CARGO_BIN_EXE_cleave"))
        .args(["record", "--open"])
        .current_dir(project.path())
        .env("PATH", "")
        .env_remove("BROWSER")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let lines = OutputLines::default();
    lines.read(showing.stderr.take().expect("a pipe"));
    let address = wait_for("the map", || {
        lines
            .text_after("the map is at")
            .ok_or_else(|| lines.lock().join("\n"))
    });

    let origin = address.trim().split("/?").next().unwrap_or_default().to_owned();
    let shown = finish(Command::new("python3").args([
        "-c",
        "import sys, urllib.request as r; sys.stdout.buffer.write(r.build_opener(r.ProxyHandler({})).open(sys.argv[1]).read())",
        &format!("{origin}/api/v1/predictions/report"),
    ]));

    send_signal(showing.id(), libc::SIGINT);
    assert!(showing.wait().expect("the command ends").success());
    check_shop(&project, &recorded);

    record(&project, &["--html", "page.html"]).ok();
    assert_eq!(
        shown.stdout,
        fs::read_to_string(project.path().join("page.html")).unwrap()
    );
}

/// Scenario: a team records its tests twice, and the second process is killed.
#[test]
#[ignore = "needs python3"]
fn python_monolith_is_ranked_even_after_a_kill() {
    let project = project(&PYTHON);
    check_shop(
        &project,
        &record(&project, &["--", "python3", "test_shop.py"]).ok(),
    );
    check_shop(
        &project,
        &record(&project, &["--", "python3", "test_shop.py", "kill"]).failed(137),
    );
    // A mistyped command keeps the recording.
    record(&project, &["--", "./missing"]).failed(127);
    let mistyped = record(&project, &["--", "python3", "mistyped.py"]).failed(2);
    assert_has(&mistyped.stderr, "keeps its earlier recording");
    cleave_in(project.path(), &["predict", "--traces", "cleave-recording"]).ok();
}

#[test]
#[ignore = "needs node"]
fn node_monolith_is_ranked() {
    let project = project(&NODE);
    check_shop(
        &project,
        &record(&project, &["--", "node", "test/main.js"]).failed(3),
    );
    let modules = "front=src/orders,src/prices";
    let ranking = record(
        &project,
        &["--json", "--modules", modules, "--", "node", "test/main.js"],
    )
    .json();
    assert_eq!(ranking["modules"][0]["name"], "front", "{ranking}");
}

#[test]
fn program_keeps_its_streams_and_its_exit_code() {
    let project = project(&[("package.json", "{}"), ("input", "hello\n")]);
    let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
    command.args(["record", "--", "sh", "-c", "cat; echo oops >&2; exit 7"]);
    let input = fs::File::open(project.path().join("input")).unwrap();
    let ran = finish(command.current_dir(&project).stdin(input)).failed(7);
    assert_eq!(ran.stdout, "hello\n");
    assert_has(
        &ran.stderr,
        "oops\ncleave record: no Python or Node.js process loaded a module",
    );
}

/// Starts a recording in a process group of its own, and waits until the program has created the file `ready`.
fn start(project: &TempDir, arguments: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
    command
        .arg("record")
        .args(arguments)
        .current_dir(project)
        .process_group(0);
    let child = command
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    wait_for("the program", || {
        fs::remove_file(project.path().join("ready")).map_err(|error| error.to_string())
    });
    child
}

fn exit_code(mut child: Child) -> Option<i32> {
    wait_for("the end", || {
        child
            .try_wait()
            .ok()
            .flatten()
            .ok_or_else(|| "it runs".to_owned())
    })
    .code()
}

#[test]
#[ignore = "needs python3"]
fn each_signal_reaches_the_program_once() {
    let counter = "import signal, sys, time
got = []
for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, lambda number, _: got.append(number))
open('ready', 'w').close()
for _ in range(3000):
    if not got:
        time.sleep(0.01)
time.sleep(1)
sys.exit(sum(got))
";
    let project = project(&[("pyproject.toml", "")]);
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        let child = start(&project, &["--", "python3", "-c", counter]);
        send_signal(child.id(), signal);
        assert_eq!(exit_code(child), Some(signal));
    }
    // A terminal sends Ctrl-C to the whole group.
    let child = start(&project, &["--", "python3", "-c", counter]);
    let group = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process_group(group, rustix::process::Signal::INT).unwrap();
    assert_eq!(exit_code(child), Some(libc::SIGINT));

    let child = start(&project, &["--", "sh", "-c", "touch ready; exec sleep 30"]);
    send_signal(child.id(), libc::SIGTERM);
    assert_eq!(exit_code(child), Some(128 + libc::SIGTERM));
}

#[test]
fn interrupt_for_cleave_alone_reaches_an_application_behind_a_shell() {
    let project = project(&[("pyproject.toml", "")]);
    // The application ends by itself only with the project.
    let application = "trap 'touch interrupted; exit' INT; touch ready; \
                       while [ -e pyproject.toml ]; do sleep 1; done";
    let child = start(&project, &["--", "sh", "-c", "sh -c \"$0\"; true", application]);
    send_signal(child.id(), libc::SIGINT);
    exit_code(child);
    assert!(project.path().join("interrupted").exists());
}

#[test]
fn wrong_arguments_are_explained_and_delete_nothing() {
    let project = project(&[("package.json", "{}"), ("data/own.jsonl", "mine")]);
    assert_has(
        &record(&project, &["--", "./missing"]).failed(127).stderr,
        "cannot start `./missing`",
    );
    assert_has(
        &record(&project, &["--", "./package.json"]).failed(126).stderr,
        "cannot start",
    );
    assert_has(
        &record(&project, &["--modules", "a=b", "--", "true"])
            .failed(2)
            .stderr,
        "no folder or file `b`",
    );
    assert_has(
        &record(&project, &["--output", "data", "--", "true"])
            .failed(2)
            .stderr,
        "not of a recording",
    );
    assert!(project.path().join("data/own.jsonl").exists());
}

#[test]
fn failure_of_a_tracer_is_printed() {
    let project = project(&[("package.json", "{}")]);
    let script = r#"echo '{"language": "node", "failed": "too old"}' >> cleave-recording/.log"#;
    let ran = record(&project, &["--", "sh", "-c", script]).ok();
    assert_has(&ran.stderr, "the tracer for Node.js failed: too old; ");
}

#[test]
#[ignore = "needs python3"]
fn recording_without_an_answer_is_explained() {
    let project = project(&PYTHON);
    let ran = record(&project, &["--", "python3", "-c", "import shop.orders.place"]).ok();
    assert_has(&ran.stderr, "ended before any request, job or test");
    fs::write(
        project.path().join("shop/orders/place.py"),
        "def place(user):\n    pass\n",
    )
    .unwrap();
    let ran = record(&project, &["--", "python3", "test_shop.py"]).ok();
    assert!(ran.stdout.contains("Too little recorded of 2 modules"), "{ran:?}");
}

#[test]
#[ignore = "needs node"]
fn what_the_tracer_missed_is_stored_and_on_the_first_screen() {
    let main = "const orders = require('./orders');
const server = require('node:http').createServer(({ url }, response) => {
  if (url === '/orders') orders.place();
  response.writeHead(url === '/missing' ? 404 : 200).end();
});
server.listen(0, '127.0.0.1', async () => {
  for (const path of process.argv.slice(2)) await fetch(`http://127.0.0.1:${server.address().port}/${path}`);
  process.exit();
});";
    let orders = "exports.place = () => {};\nfunction odd() { var twice; function twice() {} }";
    let project = project(&[
        ("package.json", "{}"),
        ("main.js", main),
        ("orders/index.js", orders),
    ]);
    let command = [
        "--modules",
        "orders",
        "--",
        "node",
        "main.js",
        "missing",
        "logo",
        "logo",
    ];

    assert_has(
        &record(&project, &command).ok().stderr,
        "3 requests came, but no call was seen: 1 matched no route, and 2 ran no function of a module",
    );

    let recorded = record(&project, &[&command[..], &["orders"; 10]].concat()).ok();
    let predicted = cleave_in(project.path(), &["predict", "--traces", "cleave-recording"]).ok();
    for screen in [recorded.stdout, predicted.stdout] {
        let words = Vec::from_iter(screen.split_whitespace()).join(" ");
        assert_has(&words, "13 requests seen, 10 kept, 9 timed");
        assert_has(
            &words,
            "1 file could not be instrumented (orders/index.js: `odd` in line 2",
        );
    }
}
