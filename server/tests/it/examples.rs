//! Runs the commands in the READMEs of the examples and compares their output with the documented one.
//!
//! `cargo xtask build --guests` has built the components, so the build commands are skipped. For `cleave up`, a home
//! node runs on free ports, and every other command gets its address.

mod load_levelling;
mod redis_queue;
mod retry_storm;
mod zookeeper_queue;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use crate::support::{Home, Req, cleave, component, wait_for};

/// Commands whose output is complete only after a moment.
const LISTS: [&str; 2] = ["cleave logs ", "cleave queue show "];

/// A command in a README with its documented output.
#[derive(Debug)]
struct DocumentedCommand {
    command: String,
    output: Option<String>,
}

/// Reads a file of an example.
fn read(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../examples")
        .join(file);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the commands of a README, in order.
fn documented_commands(example: &str) -> Vec<DocumentedCommand> {
    let text = read(&format!("{example}/README.md"));
    let mut shown: Vec<DocumentedCommand> = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let mut block = || {
            lines
                .by_ref()
                .take_while(|line| *line != "```")
                .collect::<Vec<_>>()
        };
        match line {
            "```sh" => {
                let commands = block()
                    .into_iter()
                    .filter(|line| !line.is_empty() && !line.starts_with('#'));
                shown.extend(commands.map(|line| DocumentedCommand {
                    command: line.to_owned(),
                    output: None,
                }));
            }
            "```text" => {
                let output = block().join("\n");
                shown.last_mut().expect("output stands below its command").output = Some(output);
            }
            _ => {}
        }
    }
    assert!(shown.len() >= 4, "{} commands in {example}", shown.len());
    shown
}

/// Runs one command and returns its output.
fn run(home: &Home, command: &str) -> Option<String> {
    let words = split(command);
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        // The home node is already running.
        ["cleave", "up", ..] => None,
        ["cargo", "test" | "xtask", ..] => None,
        ["cp", from, to] => {
            let name = to.strip_prefix("data/handlers/").expect("the handlers folder");
            deploy(home, from, name);
            None
        }
        ["cleave", "check", files @ ..] => {
            let files = files
                .iter()
                .map(|file| documented_component(file).display().to_string());
            let files: Vec<_> = std::iter::once("check".to_owned()).chain(files).collect();
            Some(
                cleave(&files.iter().map(String::as_str).collect::<Vec<_>>())
                    .ok()
                    .stdout,
            )
        }
        ["cleave", rest @ ..] => Some(cleave(&[rest, &["--server", &home.url()]].concat()).ok().stdout),
        ["curl", .., "http://127.0.0.1:8080/"] => {
            Some(home.ingress.send(Req::get("/")).status.as_u16().to_string())
        }
        other => panic!("`{}` is a command that this test does not know", other.join(" ")),
    }
}

/// Returns the component that a README calls `target/components/NAME.wasm`.
fn documented_component(path: &str) -> PathBuf {
    let name = path
        .strip_prefix("target/components/")
        .and_then(|name| name.strip_suffix(".wasm"));
    component(name.expect("a component"))
}

/// Copies a component into the handlers folder, and waits until it serves. Without a name, it keeps its own.
fn deploy(home: &Home, from: &str, name: &str) {
    let file = documented_component(from);
    let name = match name {
        "" => file.file_name().expect("a component has a name"),
        name => OsStr::new(name),
    };
    std::fs::copy(&file, home.folder().join(name)).expect("the folder takes a file");
    let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str());
    home.wait_serving(stem.expect("a component has a name"));
}

/// Splits a shell command into words. Supports single quotes.
pub(crate) fn split(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    for c in command.chars() {
        match c {
            '\'' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            c => words.last_mut().expect("there is a word").push(c),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Runs all commands of a README.
fn check_readme(example: &str, home: &Home) {
    for documented in documented_commands(example) {
        check_command(home, &documented);
    }
}

/// Runs a command, and compares its output with the documented one.
fn check_command(home: &Home, documented: &DocumentedCommand) {
    let DocumentedCommand { command, output } = documented;
    let Some(expected) = output.as_deref().map(without_times) else {
        run(home, command);
        return;
    };
    let actual = || run(home, command).map_or_else(|| expected.clone(), |actual| without_times(&actual));
    if LISTS.iter().any(|list| command.starts_with(list)) {
        wait_for(&format!("`{command}` to print\n{expected}"), || match actual() {
            printed if printed == expected => Ok(()),
            printed => Err(printed),
        });
    } else {
        assert_eq!(actual(), expected, "{command}");
    }
}

/// Replaces times, which differ in each run, and removes spaces at the ends of lines.
fn without_times(text: &str) -> String {
    fn without_time(word: &str) -> &str {
        match humantime::parse_rfc3339(word) {
            Ok(_) => "TIME",
            Err(_) => word,
        }
    }
    let lines = text.lines().map(|line| {
        let words = line.trim_end().split(' ').map(without_time);
        words.collect::<Vec<_>>().join(" ")
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
#[ignore = "needs standalone; slow"]
fn a_handler_of_another_repository_is_served() {
    let home = Home::with(&["standalone/greeter"]).start();
    let response: serde_json::Value = home
        .call("example:greeter/greeter", "greet", &serde_json::json!(["Ada"]))
        .expect();
    assert_eq!(response["result"]["ok"], "Hello, Ada!");
}

#[test]
#[ignore = "needs components"]
fn hello_readme_is_correct() {
    check_readme("hello", &Home::with(&[]).start());
}

#[test]
#[ignore = "needs components"]
fn chat_readme_is_correct() {
    let home = Home::with(&[]).start();
    let commands = documented_commands("chat");
    let (before, after) = commands.split_at(3);
    before.iter().for_each(|command| check_command(&home, command));
    let open = |name| crate::websocket::Client::open(&home, &format!("/~chat/lobby?name={name}"));
    let mut ada = open("Ada");
    let _grace = open("Grace");
    after.iter().for_each(|command| check_command(&home, command));
    let lines = [(); 3].map(|()| ada.text());
    assert_eq!(lines, ["Ada joined", "Grace joined", "We close at six."]);
}

#[test]
#[ignore = "needs components"]
fn chorus_readme_is_correct() {
    check_readme("async-fanout", &Home::with(&[]).start());
}

#[test]
#[ignore = "needs components"]
fn pubsub_readme_is_correct() {
    let home = Home::with(&[]).rules(&read("pubsub/cleave.toml")).start();
    check_readme("pubsub", &home);
}

#[test]
fn placement_readme_is_correct() {
    check_readme("placement", &Home::shop().start());
}
