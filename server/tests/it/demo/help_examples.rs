//! The demo answers the examples in `--help` that are about it.
//!
//! The commands find the demo through `CLEAVE_SERVER`.

use serde_json::Value;

use super::Workspace;
use crate::examples::split;
use crate::support::{CommandOutput, component, finish};

/// Commands whose examples run, in an order in which each finds what it needs.
const RUN: [&str; 13] = [
    "call", "status", "handler", "edge", "logs", "trace", "queue", "topic", "schedule", "policy", "fault",
    "place", "node",
];
/// Words of examples that need files, objects or servers that the demo does not have, that ask, or that do not end.
const NOT_FOR_THE_DEMO: [&str; 16] = [
    "://",
    "@",
    "greeter",
    " news",
    "emails",
    "orders",
    " 17",
    " -f",
    "--import",
    "groups.toml",
    "--replica",
    "restart catalog",
    "queue peek",
    "queue purge",
    "handler rm",
    // These would start ten processes each. `place --split` runs instead.
    "place apart",
];

/// A demo with one order, and the directory in which commands run.
struct Terminal {
    workspace: Workspace,
    server: String,
}

impl Terminal {
    fn run(&self, line: &str) -> CommandOutput {
        let words = split(line);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        finish(self.workspace.command(&words).env("CLEAVE_SERVER", &self.server))
    }

    /// Returns the examples of a command and of its verbs, without the word `cleave`.
    fn examples(&self, command: &str) -> Vec<String> {
        let help = self
            .run(&format!("{command} --help"))
            .ok()
            .stdout
            .replace("\\\n", "");
        let lines = help.lines().filter_map(|line| line.strip_prefix("  cleave "));
        let mut examples: Vec<String> = lines
            .map(|line| line.split("  #").next().unwrap_or(line).trim().to_owned())
            .collect();
        let verbs = help.split_once("\nCommands:\n").map_or("", |(_, rest)| rest);
        let verbs = verbs.lines().take_while(|line| !line.is_empty());
        for verb in verbs.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()) {
            if !matches!(verb, "" | "help") {
                examples.extend(self.examples(&format!("{command} {verb}")));
            }
        }
        examples
    }
}

#[test]
fn demo_answers_the_examples_of_the_help() {
    let workspace = Workspace::new();
    let shop = workspace.open(&["demo", "--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"]);
    let trace = shop.buy(1).summary.trace_id.to_string();
    let server = format!("http://{}", shop.cleave.address());
    let terminal = Terminal { workspace, server };
    check_trace_list(&terminal, &trace);
    check_target_of_load(&terminal, shop.shop.address());
    check_deploy_and_remove(&terminal);
    check_delay_of_an_edge_ends(&terminal);

    let mut count = 0;
    for example in RUN.iter().flat_map(|command| terminal.examples(command)) {
        if NOT_FOR_THE_DEMO.iter().any(|word| example.contains(word)) {
            continue;
        }
        let ran = terminal.run(&example.replace(" ID", &format!(" {trace}")));
        assert_eq!(ran.code, Some(0), "cleave {example}: {}", ran.stderr);
        assert!(
            !ran.stdout.contains("not-found"),
            "cleave {example}: {}",
            ran.stdout
        );
        count += 1;
    }
    assert!(count >= 50, "only {count} examples ran");
}

fn check_trace_list(terminal: &Terminal, trace: &str) {
    let listed = terminal.run("trace ls -n 100").ok().stdout;
    let row = listed
        .lines()
        .find(|line| line.starts_with(trace))
        .expect("the order");
    let summary = &terminal.run(&format!("trace show {trace} --json")).ok().json()["summary"];
    assert!(row.contains(&format!("  {}  ", summary["http_status"])), "{row}");
    let second = summary["start_unix_ns"].as_u64().expect("a time") / 1_000_000 % 60_000;
    assert!(
        row.contains(&format!(":{:02}.{:03}", second / 1000, second % 1000)),
        "{row}"
    );
    let us = summary["duration_ns"].as_u64().expect("a duration") / 1000;
    let is_listed = |us| {
        terminal
            .run(&format!("trace ls --min-duration {us}us"))
            .ok()
            .stdout
            .contains(trace)
    };
    assert!(is_listed(us / 2) && !is_listed(60_000_000));
}

fn check_target_of_load(terminal: &Terminal, ingress: &str) {
    // The exit code depends on the speed of the machine.
    let report = terminal
        .run("load --rate 10 --seed 1 --duration 500ms --warmup 0s --no-save --json")
        .json();
    assert_eq!(report["plan"]["target"], format!("http://{ingress}"));

    let with_invalid_variable = |arguments: &[&str]| {
        finish(
            terminal
                .workspace
                .command(arguments)
                .env("CLEAVE_SERVER", "no scheme"),
        )
    };
    assert!(
        with_invalid_variable(&["status"])
            .failed(2)
            .stderr
            .contains("CLEAVE_SERVER")
    );
    with_invalid_variable(&["status", "--server", &terminal.server]).ok();
}

fn check_deploy_and_remove(terminal: &Terminal) {
    let status = || terminal.run("status --json").ok().json();
    assert_eq!(
        (&status()["handlers_serving"], &status()["attention"]),
        (&Value::from(10), &Value::Array(vec![]))
    );
    assert!(
        terminal
            .run("handler rm ad")
            .failed(1)
            .stderr
            .contains("called by frontend")
    );
    terminal.run("handler rm ad --force").ok();
    terminal.run("handler show ad").failed(1);
    assert_eq!(status()["handlers"], 9);
    let text = terminal.run("status").ok().stdout;
    assert!(
        text.contains("handler frontend: serving without shop:ad/ad"),
        "{text}"
    );

    let file = terminal.workspace.work().join("new_ad.wasm");
    std::fs::write(&file, "a letter").expect("the folder is writable");
    terminal.run("deploy new_ad.wasm --name ad").failed(1);
    std::fs::copy(component("ad"), &file).expect("the folder is writable");
    let deployed = terminal.run("deploy new_ad.wasm --name ad --json").ok().json();
    let shown = terminal.run("handler show ad --json").ok().json();
    assert_eq!(deployed[0]["version"], shown["version"]);
    assert_eq!(status()["handlers_serving"], 10);
}

fn check_delay_of_an_edge_ends(terminal: &Terminal) {
    let slow = "[placement]\nmode = \"together\"\n[edge.\"frontend -> shop:ad/ad\"]\ndelay = \"20ms\"\n";
    std::fs::write(terminal.workspace.work().join("slow.toml"), slow).expect("the folder is writable");
    terminal.run("place slow.toml").ok();
    assert!(
        terminal
            .run("place --transport codec")
            .ok()
            .stdout
            .contains("20ms")
    );
    let placed = terminal.run("place together").ok();
    assert!(
        !placed.stdout.contains("20ms") && placed.stderr.contains("20ms no longer applies"),
        "{placed:?}"
    );
}
