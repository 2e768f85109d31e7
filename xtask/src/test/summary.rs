//! `Summary`: the last lines of `cargo xtask test`, with the results, the failed tests and everything that did not run.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::binary::{Outcome, RESULT};

/// Number of lines of a panic that the summary repeats.
const PANIC_LINES: usize = 8;

/// What has run, and what has not.
#[derive(Default)]
pub struct Summary {
    pub outcomes: Vec<Outcome>,
    /// Names of the tests that did not run, by reason.
    pub skipped: BTreeMap<String, Vec<String>>,
    /// Names of the slow tests that were not asked for.
    pub slow: Vec<String>,
    /// Lints and parts of tests that did not run, with the reason.
    pub skipped_checks: Vec<String>,
}

impl Summary {
    /// Writes the seconds, the binary and the name of each test, the slowest first.
    pub fn write_times(&self, file: &Path) -> Result<()> {
        let mut rows = Vec::new();
        for outcome in &self.outcomes {
            rows.extend(
                outcome
                    .times
                    .iter()
                    .map(|(test, time)| (time, &outcome.name, test)),
            );
        }
        rows.sort();
        let lines = rows
            .iter()
            .rev()
            .map(|(time, binary, test)| format!("{:.2}\t{binary}\t{test}\n", time.as_secs_f64()));
        std::fs::write(file, lines.collect::<String>()).with_context(|| format!("write {}", file.display()))
    }

    /// Prints the summary. Fails if a test has failed, or if none has passed.
    pub fn report(&self, elapsed: &str) -> Result<()> {
        println!("\nSummary");
        let mut passed = 0;
        let mut failed = 0;
        for outcome in &self.outcomes {
            let result = outcome.output.iter().rfind(|line| line.starts_with(RESULT));
            let result = result.map_or("no result: timeout or crash", String::as_str);
            println!("{result}  {}", outcome.name);
            passed += count(result, "passed");
            failed += count(result, "failed") + outcome.unfinished.len();
        }
        for (reason, tests) in &self.skipped {
            println!("\nSKIPPED, {reason}\n    {}", tests.join("\n    "));
        }
        if !self.slow.is_empty() {
            println!("\nNOT RUN without --slow\n    {}", self.slow.join("\n    "));
        }
        for check in &self.skipped_checks {
            println!("\nNOT CHECKED {check}");
        }
        for outcome in self.outcomes.iter().filter(|outcome| !outcome.has_passed) {
            println!(
                "\nFAILED {}\n    {}",
                outcome.name,
                failures(outcome).join("\n    ")
            );
        }
        let skipped: usize = self.skipped.values().map(Vec::len).sum();
        println!("\n{passed} passed, {failed} failed, {skipped} skipped, in {elapsed}");
        ensure!(
            self.outcomes.iter().all(|outcome| outcome.has_passed),
            "tests failed: their complete output is above"
        );
        ensure!(
            passed > 0,
            "no test has run: `cargo xtask test -- --list` lists all tests"
        );
        Ok(())
    }
}

/// Returns the failed tests and the start of their panics, which can be thousands of lines before the end of the log.
fn failures(outcome: &Outcome) -> Vec<String> {
    let mut lines: Vec<String> = outcome
        .unfinished
        .iter()
        .map(|test| format!("{test} did not end"))
        .collect();
    for (index, line) in outcome.output.iter().enumerate() {
        if line.ends_with(" ... FAILED") {
            lines.push(line.clone());
        } else if line.contains(" panicked at ") {
            let panic = outcome.output[index..].iter().take(PANIC_LINES);
            lines.extend(
                panic
                    .take_while(|line| !["", "stack backtrace:"].contains(&line.as_str()))
                    .cloned(),
            );
        }
    }
    lines
}

/// Returns the number before `what` in a result line.
fn count(result: &str, what: &str) -> usize {
    let words: Vec<&str> = result.split([' ', ';']).filter(|word| !word.is_empty()).collect();
    let pair = words.windows(2).find(|pair| pair[1] == what);
    pair.and_then(|pair| pair[0].parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_read_from_the_result() {
        let result = "test result: FAILED. 12 passed; 3 failed; 0 ignored; 1 filtered out; finished in 0.1s";
        assert_eq!((count(result, "passed"), count(result, "failed")), (12, 3));
        assert_eq!(count("test result: ok", "passed"), 0);
    }

    #[test]
    fn failures_are_repeated_without_other_output() {
        let output = "test a ... FAILED\ntest b ... ok\nround 1\nthread 'a' panicked at a.rs:1:2:\ntimed out\n\nfailures:";
        let outcome = Outcome {
            name: "it".to_owned(),
            output: output.lines().map(str::to_owned).collect(),
            unfinished: ["c".to_owned()].into(),
            times: Vec::new(),
            has_passed: false,
        };
        assert_eq!(
            failures(&outcome),
            [
                "c did not end",
                "test a ... FAILED",
                "thread 'a' panicked at a.rs:1:2:",
                "timed out"
            ]
        );
    }

    #[test]
    fn skipped_tests_do_not_count_as_passed() {
        let summary = Summary {
            skipped: [("needs redis".to_owned(), vec!["one".to_owned()])].into(),
            ..Summary::default()
        };
        let error = summary.report("1 s").unwrap_err();
        assert!(error.to_string().contains("no test has run"), "{error}");
    }
}
