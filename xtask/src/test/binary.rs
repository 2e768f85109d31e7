//! `Binary`: a compiled test program. Lists its tests with their needs, and runs some of them under a timeout.
//!
//! The tests of a binary share one process, as with `cargo test`, because they share slots, ports and compiled code.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::command::{self, ChildGuard};
use crate::needs::{COMPONENTS, Needs, SLOW};

/// Arguments of test binaries that are set here. A binary refuses an argument that it gets twice.
const OWN_ARGUMENTS: [&str; 4] = ["--exact", "--ignored", "--include-ignored", "--list"];

/// The need of tests that only `cargo xtask soak` runs.
pub const SOAK: &str = "soak";

/// The binary of the integration tests.
pub const INTEGRATION: &str = "it";

/// A test binary.
pub struct Binary {
    pub name: String,
    /// Folder of its package.
    pub folder: PathBuf,
    executable: PathBuf,
}

/// A test with what its `#[ignore]` declares.
pub struct Test {
    pub name: String,
    pub needs: Vec<String>,
}

impl Test {
    pub fn has_need(&self, need: &str) -> bool {
        self.needs.iter().any(|own| own == need)
    }
}

/// The result of running a binary.
pub struct Outcome {
    pub name: String,
    pub output: Vec<String>,
    /// Tests without a result, after a timeout or a crash.
    pub unfinished: BTreeSet<String>,
    /// The time from the start of each test to its result, which includes waiting for a slot.
    pub times: Vec<(String, Duration)>,
    pub has_passed: bool,
}

/// Compiles the tests that a `cargo test` command selects.
pub fn build(mut cargo: Command) -> Result<Vec<Binary>> {
    cargo.args(["--no-run", "--message-format=json-render-diagnostics"]);
    let output = cargo.stderr(Stdio::inherit()).output().context("start cargo")?;
    ensure!(output.status.success(), "the tests do not compile");
    let text = String::from_utf8_lossy(&output.stdout);
    let messages = text.lines().flat_map(serde_json::from_str::<Value>);
    let tests = messages.filter(|message| message["profile"]["test"] == true);
    let binaries = tests.filter_map(|message| {
        Some(Binary {
            name: message["target"]["name"].as_str()?.to_owned(),
            folder: Path::new(message["manifest_path"].as_str()?).parent()?.into(),
            executable: message["executable"].as_str()?.into(),
        })
    });
    Ok(binaries.collect())
}

impl Binary {
    fn command(&self) -> Command {
        let mut command = command::program(&self.executable);
        command
            .current_dir(&self.folder)
            .env("CARGO_MANIFEST_DIR", &self.folder);
        command
    }

    /// Returns the tests that these arguments select.
    pub fn list(&self, arguments: &[String]) -> Result<Vec<Test>> {
        let names = |arguments: &[&str]| -> Result<Vec<String>> {
            let listed = command::capture_stdout(self.command().arg("--list").args(arguments))?;
            let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
            Ok(names.map(str::to_owned).collect())
        };
        // A binary prints the reasons only when it comes to the ignored tests in a normal run.
        let ignored = names(&["--ignored"])?;
        let mut printed = String::new();
        if !ignored.is_empty() {
            printed = command::capture_stdout(self.command().arg("--exact").args(&ignored))?;
        }
        let reasons: BTreeMap<&str, &str> = printed.lines().filter_map(test_and_result).collect();
        let arguments = arguments.iter().map(String::as_str);
        let selected = names(&arguments.filter(|word| *word != "--list").collect::<Vec<_>>())?;
        let tests = selected.into_iter().map(|name| {
            let needs = reasons
                .get(name.as_str())
                .map_or_else(|| Some(Vec::new()), |result| parse_needs(result));
            let mut needs = needs
                .with_context(|| format!("`{name}` is ignored without `needs …`, `slow` or `soak: …`"))?;
            if self.name == INTEGRATION && !needs.is_empty() && needs != [COMPONENTS] {
                needs.push(COMPONENTS.to_owned());
            }
            Ok(Test { name, needs })
        });
        tests.collect()
    }

    /// Runs tests, and forwards their output. Kills the binary if no test ends within `timeout`. So a test that hangs
    /// does not keep the others from their results, and waiting for a slot does not count.
    pub fn run(
        &self,
        tests: &[String],
        threads: usize,
        arguments: &[String],
        needs: &Needs,
        timeout: Duration,
    ) -> Result<Outcome> {
        let mut unfinished: BTreeSet<String> = tests.iter().cloned().collect();
        // A filter with the whole name of a test would select it in addition to `tests`.
        let options = arguments.iter().skip_while(|word| !word.starts_with('-'));
        let mut command = self.command();
        command
            .args(["--include-ignored", "--exact"])
            .args(&unfinished)
            .args(options.filter(|word| !OWN_ARGUMENTS.contains(&word.as_str())))
            .env("RUST_TEST_THREADS", threads.to_string())
            .envs(&needs.variables);
        let mut process = ChildGuard::start(command.stdout(Stdio::piped()))?;
        let stdout = BufReader::new(process.0.stdout.take().context("capture the output")?);
        let (sender, lines) = mpsc::sync_channel(0);
        std::thread::spawn(move || {
            stdout
                .split(b'\n')
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        let mut output = Vec::new();
        let mut last_end = Instant::now();
        // A binary does not print when a test begins. It begins them in the order of their names, each when a thread is free.
        let mut waiting = unfinished.clone().into_iter();
        let mut begun: BTreeMap<_, _> = waiting
            .by_ref()
            .take(threads)
            .map(|name| (name, last_end))
            .collect();
        let mut times = Vec::new();
        let mut has_passed = false;
        while let Ok(line) = lines.recv_timeout(timeout.saturating_sub(last_end.elapsed())) {
            let line = String::from_utf8_lossy(&line).into_owned();
            println!("{line}");
            if let Some(name) = test_and_result(&line).and_then(|(name, _)| unfinished.take(name)) {
                last_end = Instant::now();
                times.extend(begun.remove(&name).map(|start| (name, last_end - start)));
                begun.extend(waiting.next().map(|name| (name, last_end)));
            }
            let is_last = line.starts_with(RESULT);
            output.push(line);
            // A process that a test has left behind can keep the output open, so its end is not awaited.
            if is_last {
                unfinished.clear();
                has_passed = process.0.wait()?.success();
                break;
            }
        }
        Ok(Outcome {
            name: self.name.clone(),
            output,
            unfinished,
            times,
            has_passed,
        })
    }
}

/// Start of the last line of a binary, as in `test result: ok. 12 passed; …`.
pub const RESULT: &str = "test result: ";

/// Parses a line such as `test queue::retries ... ok`.
fn test_and_result(line: &str) -> Option<(&str, &str)> {
    let (name, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
    Some((name.trim_end_matches(" - should panic"), result))
}

/// Returns the needs in the result of an ignored test.
fn parse_needs(result: &str) -> Option<Vec<String>> {
    let mut needs = Vec::new();
    for part in result.strip_prefix("ignored, ")?.split("; ") {
        let names = match part {
            SLOW => SLOW,
            _ if part.starts_with("soak: ") => SOAK,
            _ => part.strip_prefix("needs ")?,
        };
        needs.extend(names.split(", ").map(str::to_owned));
    }
    Some(needs)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::project::Project;

    #[test]
    fn ignored_tests_declare_their_needs_or_their_tier() {
        let (name, result) =
            test_and_result("test a::b - should panic ... ignored, needs redis, dpkg").unwrap();
        assert_eq!(name, "a::b");
        assert_eq!(parse_needs(result).unwrap(), ["redis", "dpkg"]);
        assert_eq!(parse_needs("ignored, soak: takes hours").unwrap(), [SOAK]);
        let both = "ignored, needs nats; soak: waits, then ends";
        assert_eq!(parse_needs(both).unwrap(), ["nats", SOAK]);
        assert_eq!(parse_needs("ignored, needs git; slow").unwrap(), ["git", SLOW]);
        assert_eq!(parse_needs("ignored"), None);
        assert_eq!(parse_needs("ignored, flaky"), None);
    }

    #[test]
    fn tests_without_a_result_fail_their_binary() {
        let project = Project::find().unwrap();
        let tests = ["one", "two"].map(str::to_owned);
        for (name, end) in [("hangs", "sleep 600"), ("exits", "exit 0")] {
            let executable = std::env::temp_dir().join(format!("xtask-{}-{name}", std::process::id()));
            // Another process writes the file. While one of this process's threads has it open, it cannot be run.
            let script = format!("#!/bin/sh\necho 'test one ... ok'\n{end}\n");
            let mut write = command::program("sh");
            command::run(
                write
                    .args(["-c", "echo \"$0\" > \"$1\"", &script])
                    .arg(&executable),
            )
            .unwrap();
            std::fs::set_permissions(&executable, std::fs::Permissions::from_mode(0o700)).unwrap();
            let binary = Binary {
                name: name.to_owned(),
                folder: project.root.clone(),
                executable,
            };
            let outcome = binary.run(&tests, 1, &[], &Needs::default(), Duration::from_secs(1));
            std::fs::remove_file(&binary.executable).unwrap();
            let outcome = outcome.unwrap();
            assert!(matches!(&outcome.times[..], [(test, _)] if test == "one"));
            assert!(
                !outcome.has_passed && outcome.unfinished.contains("two"),
                "{name}"
            );
        }
    }
}
