//! `cargo xtask test`: sets up the requirements, runs the lints and then all tests.
//!
//! Dependencies are those of the release profile, so they are compiled once. Tests find components, browser, packages and
//! container image through `CLEAVE_COMPONENTS`, `CHROME`, `CLEAVE_PACKAGES` and `CLEAVE_IMAGE`. The last lines are the
//! results of cargo, one per test binary, and the reasons of failed tests.
//! Not here: the tests. The browser test is the module `browser` of `server/tests/it`.

mod failures;

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::command;
use crate::embedded::{self, Part};
use crate::progress::{Progress, format_duration};
use crate::project::Project;
use crate::{axe, browser, build, dist, engines, hosts, lint, server, standalone};

/// Options of `cargo xtask test`.
#[derive(Debug, Args)]
#[command(after_help = "\
Builds the examples and the test guests, and the files in server/embedded if they are older than
their sources. Then runs the lints and all tests. The last lines are the results, one per test
binary, and the reasons of failed tests.

Examples:
  cargo xtask test
  cargo xtask test --optimized                   # the server as it is released
  cargo xtask test --no-lint -- queue::          # only tests with `queue::` in their path
  cargo xtask test --no-browser -- --nocapture")]
pub struct Options {
    /// Skip format, clippy and dependency checks
    #[arg(long)]
    pub no_lint: bool,

    /// Skip the test that needs Chromium
    #[arg(long)]
    pub no_browser: bool,

    /// Optimize the server as for a release: compiling it takes several minutes more
    #[arg(long)]
    pub optimized: bool,

    /// Arguments of the test binaries
    #[arg(last = true, value_name = "ARGUMENTS")]
    pub passed_on: Vec<String>,
}

/// Arguments that select the unit tests and the integration tests, but no benchmarks.
const TESTS: [&str; 4] = ["--lib", "--bins", "--test", "*"];

/// Arguments that skip the test module with the browser.
const SKIP_BROWSER: [&str; 2] = ["--skip", "browser::"];

pub fn run(project: &Project, options: &Options) -> Result<()> {
    server::check_c_compiler()?;
    let stale = embedded::stale(project)?;
    let ui = stale.contains(&Part::Ui);
    // Queue engines, test networks, WASM standard library, handlers, standalone handler, server, packages, container
    // image, tests.
    const ALWAYS: usize = 9;
    let lints = if options.no_lint { 0 } else { lint::STEPS };
    let total = ALWAYS + usize::from(ui) + usize::from(!options.no_browser) + lints;
    let mut steps = Progress::new(total);
    let chrome = if options.no_browser {
        None
    } else {
        Some(steps.run("Find a browser", browser::find)?)
    };
    let axe = chrome.as_ref().and_then(|_| axe::find(project));
    let has_engines = steps.run("Find Redis, Postgres and NATS", engines::find)?;
    steps.run("Find the tools for test networks", hosts::find_tools)?;
    let wasm_std = build::wasm_std(project, &mut steps)?;
    build::handlers(project, &wasm_std, &stale, &mut steps)?;
    if ui {
        build::web_ui(project, &wasm_std, &mut steps)?;
    }
    steps.run("Build a standalone handler", || {
        standalone::build(project, &wasm_std)
    })?;
    if !options.no_lint {
        lint::steps(project, Some(&wasm_std), &mut steps)?;
    }
    let profile: &[&str] = if options.optimized {
        &[]
    } else {
        &server::UNOPTIMIZED
    };
    steps.run("Build the server", || server::build(project, profile))?;
    let packages = steps.run("Create the packages", || {
        dist::pack(project, &project.binary_path())
    })?;
    let image = steps.run("Create the container image", || dist::image::for_test(project))?;
    let mut cargo = project.cargo();
    cargo
        .args(["test", "--release", "--workspace", "--no-fail-fast"])
        .args(TESTS)
        .args(profile)
        .arg("--")
        .args(&options.passed_on);
    cargo
        .env("CLEAVE_COMPONENTS", project.components_dir())
        .env("CLEAVE_PACKAGES", &packages.folder)
        .envs(image.iter().map(|image| ("CLEAVE_IMAGE", image)));
    if has_engines {
        cargo.env("CLEAVE_TEST_ENGINES", engines::REQUIRED);
    }
    match &chrome {
        Some(chrome) => cargo
            .env("CHROME", chrome)
            .envs(axe.iter().map(|axe| ("CLEAVE_AXE", axe))),
        None => cargo.args(SKIP_BROWSER),
    };
    let outcome = steps.run("Run the tests", || tests(&mut cargo))?;
    report(&outcome, &steps)
}

/// Output of `cargo test` that the summary needs.
#[derive(Default)]
struct TestOutcome {
    binaries: Vec<String>,
    /// Lines that the test binaries have printed.
    output: Vec<String>,
    succeeded: bool,
}

/// Runs `cargo test`. Forwards its output line by line and keeps the lines for the summary.
fn tests(cargo: &mut Command) -> Result<TestOutcome> {
    let mut child = cargo
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("start `{}`", command::command_line(cargo)))?;
    let stdout = child.stdout.take().context("capture cargo's output")?;
    let stderr = child.stderr.take().context("capture cargo's messages")?;
    let messages = thread::spawn(move || forward_lines(stderr, |line| eprintln!("{line}"), binary));
    let output = forward_lines(stdout, |line| println!("{line}"), |line| Some(line.to_owned()));
    let binaries = messages
        .join()
        .map_err(|_| anyhow::anyhow!("the reader of cargo's messages panicked"))?;
    let succeeded = child.wait().context("wait for cargo")?.success();
    Ok(TestOutcome {
        binaries,
        output,
        succeeded,
    })
}

/// Prints every line and returns the results of `keep`.
fn forward_lines(
    stream: impl Read,
    print: impl Fn(&str),
    keep: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let mut kept = Vec::new();
    for bytes in BufReader::new(stream).split(b'\n') {
        let Ok(bytes) = bytes else { break };
        let line = String::from_utf8_lossy(&bytes);
        print(&line);
        kept.extend(keep(&line));
    }
    kept
}

/// Returns the name of a test binary: `     Running unittests src/lib.rs (target/release/deps/server-0123456789abcdef)`
/// is `server`.
fn binary(line: &str) -> Option<String> {
    let path = line
        .trim()
        .strip_prefix("Running ")?
        .rsplit_once('(')?
        .1
        .trim_end_matches(')');
    let file = path.rsplit('/').next()?;
    Some(file.rsplit_once('-').map_or(file, |(name, _)| name).to_owned())
}

/// Returns the line if it is a result, such as `test result: ok. 12 passed; …`.
fn result(line: &str) -> Option<String> {
    line.starts_with("test result: ").then(|| line.to_owned())
}

fn report(outcome: &TestOutcome, steps: &Progress) -> Result<()> {
    println!("\nSummary");
    let results: Vec<String> = outcome.output.iter().filter_map(|line| result(line)).collect();
    // A binary that aborts prints no result. Then results cannot be matched with names.
    let named = outcome.binaries.len() == results.len();
    for (index, result) in results.iter().enumerate() {
        let name = if named {
            outcome.binaries[index].as_str()
        } else {
            ""
        };
        println!("{result}  {name}");
    }
    for failure in failures::find(&outcome.output) {
        println!("\nFAILED {}\n    {}", failure.test, failure.reason.join("\n    "));
    }
    let passed: u64 = results.iter().map(|result| count(result, "passed")).sum();
    let failed: u64 = results.iter().map(|result| count(result, "failed")).sum();
    println!(
        "{passed} passed, {failed} failed, in {}",
        format_duration(steps.elapsed())
    );
    if !outcome.succeeded {
        bail!("tests failed: their complete output is above, under `failures:`");
    }
    if passed == 0 {
        bail!("no test matched: run `cargo xtask test -- --list` to list all tests");
    }
    Ok(())
}

/// Returns the number before `what` in a result line.
fn count(result: &str, what: &str) -> u64 {
    let words: Vec<&str> = result.split([' ', ';']).filter(|word| !word.is_empty()).collect();
    let pair = words.windows(2).find(|pair| pair[1] == what);
    pair.and_then(|pair| pair[0].parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESULT: &str =
        "test result: FAILED. 12 passed; 3 failed; 0 ignored; 0 measured; 1 filtered out; finished in 0.1s";

    #[test]
    fn a_binarys_name_is_read_from_cargos_message() {
        let line = "     Running unittests src/lib.rs (target/release/deps/web_ui-0123456789abcdef)";
        assert_eq!(binary(line), Some("web_ui".to_owned()));
        assert_eq!(binary("   Compiling server v0.1.0"), None);
    }

    #[test]
    fn counts_are_read_from_cargos_result() {
        assert_eq!(
            result(RESULT).map(|line| (count(&line, "passed"), count(&line, "failed"))),
            Some((12, 3))
        );
        assert_eq!(count("test result: ok", "passed"), 0);
        assert_eq!(result("test queue::tests::one ... ok"), None);
    }

    #[test]
    fn all_lines_are_passed_on_and_some_are_kept() {
        let printed = std::cell::RefCell::new(Vec::new());
        let kept = forward_lines(
            "a\ntest result: ok\nb".as_bytes(),
            |line| printed.borrow_mut().push(line.to_owned()),
            result,
        );
        assert_eq!(printed.into_inner(), ["a", "test result: ok", "b"]);
        assert_eq!(kept, ["test result: ok"]);
    }

    #[test]
    fn a_run_without_a_single_test_fails() {
        let outcome = TestOutcome {
            binaries: vec![],
            output: vec!["test result: ok. 0 passed".into()],
            succeeded: true,
        };
        assert!(
            report(&outcome, &Progress::new(1))
                .unwrap_err()
                .to_string()
                .contains("no test matched")
        );
    }
}
