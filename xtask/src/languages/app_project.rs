//! The project of `cleave new --app`, from its creation to the cost of its split, with nothing installed by hand.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::dev_command::DevCommand;
use super::shop::get;
use crate::command;

pub(super) const LANGUAGES: [&str; 4] = ["rust", "js", "ts", "python"];

const FREE_PORTS: [&str; 4] = ["--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"];

/// A component for JavaScript and TypeScript that uses `console`, also during the build.
const CONSOLE_USER: &str = r#"console.log("top level");

export const greeter = {
  greet(name = "") {
    console.log("%s has", name, { items: [1, "two"], id: BigInt(3) });
    console.warn(new Map([["half", null]]), "\ud800");
    console.error(new RangeError("too far"));
    return name;
  },
};
"#;

/// The severities and first lines of what [`CONSOLE_USER`] logs.
const CONSOLE_LINES: [&str; 4] = [
    "info during the build: top level",
    r#"info Ada has { items: [1, "two"], id: 3 }"#,
    "warn [[\"half\", null]] \u{fffd}",
    "error RangeError: too far",
];

/// Creates the project in an empty folder, and serves, measures and tests it. The build needs `environment`.
pub(super) fn check(
    binary: &Path,
    folder: &Path,
    language: &str,
    environment: &[(String, String)],
) -> Result<()> {
    let mut new = command::program(binary);
    command::capture_stdout(
        new.current_dir(folder)
            .args(["new", "hello", "--lang", language, "--app"]),
    )?;
    let directory = folder.join("hello");

    let mut dev = DevCommand::start(binary, &directory, &FREE_PORTS, environment)?;
    let page = dev.word_after("  page     http://")?;
    let server = dev.word_after("export CLEAVE_SERVER=")?;
    let cleave = |arguments: &[&str]| {
        let mut command = command::program(binary);
        command.current_dir(&directory).env("CLEAVE_SERVER", &server);
        command::capture_stdout(command.args(arguments))
    };
    let home_page = || get(page.trim_end_matches('/'), "/?name=Ada");

    let answer = home_page()?;
    ensure!(answer.contains("Hello, Ada!"), "unexpected answer: {answer}");
    let report = cleave(&["load", "--split", "greeter"])?;
    ensure!(report.contains("home page"), "unexpected report: {report}");
    run_unit_tests(&directory)?;

    if matches!(language, "js" | "ts") {
        fs::write(
            directory.join(format!("greeter/src/component.{language}")),
            CONSOLE_USER,
        )?;
        dev.word_after("greeter serves version ")?;
        home_page()?;
        dev.word_after("greeter | RangeError")?;
        check_console_lines(&cleave(&["logs", "greeter", "--json"])?)?;
    }
    Ok(())
}

/// Runs the last commands of the project's README.
fn run_unit_tests(directory: &Path) -> Result<()> {
    let readme = fs::read_to_string(directory.join("README.md")).context("read the README of the project")?;
    let (commands, _) = readme
        .rsplit_once("```sh\n")
        .and_then(|(_, block)| block.split_once("```"))
        .context("the README has no commands")?;

    let mut shell = command::program("sh");
    command::capture_stdout(shell.current_dir(directory).args(["-ec", commands])).map(drop)
}

fn check_console_lines(log: &str) -> Result<()> {
    let mut lines = Vec::new();
    for line in log.lines() {
        let record: Value = serde_json::from_str(line)?;
        let first_line = |key: &str| {
            record[key]
                .as_str()
                .and_then(|text| text.lines().next())
                .unwrap_or_default()
        };
        lines.push(format!("{} {}", first_line("level"), first_line("message")));
    }

    ensure!(
        lines == CONSOLE_LINES,
        "unexpected lines of `console`: {lines:#?}"
    );
    Ok(())
}
