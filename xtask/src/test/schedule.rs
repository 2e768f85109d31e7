//! The order in which test binaries run, and which of them run side by side.
//!
//! 1. Two binaries at a time, which share one [`Budget`].
//! 2. Tests that measure, one at a time and after the lints.

use std::cmp::Reverse;
use std::num::NonZeroUsize;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};

use super::binary::{Binary, INTEGRATION, Outcome, Test};
use crate::lint::BackgroundLints;
use crate::needs::{Needs, QUIET};
use crate::progress::Progress;

/// Time that a test may still run after the last other one of its binary has ended.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// More than one, so that waits for leases, elections and pages overlap with work.
const TESTS_PER_CORE: usize = 2;
/// The integration tests take as long as all others together.
const BINARIES_MAX: usize = 2;

/// The number of tests that may run at once, in all binaries together.
#[derive(Clone, Copy)]
pub struct Budget(usize);

impl Budget {
    /// Takes `--test-threads` out of the arguments of the test binaries, because it would apply to each of them.
    /// Without it, reads `RUST_TEST_THREADS`.
    pub fn take_from(arguments: &mut Vec<String>) -> Result<Self> {
        let given = take_option(arguments, "--test-threads");
        let Some(given) = given.or_else(|| std::env::var("RUST_TEST_THREADS").ok()) else {
            return Ok(Self(
                TESTS_PER_CORE * thread::available_parallelism().map_or(1, usize::from),
            ));
        };

        let tests: NonZeroUsize = given.parse().with_context(|| {
            format!("--test-threads or RUST_TEST_THREADS must be a number from 1 on, not `{given}`")
        })?;
        Ok(Self(tests.get()))
    }

    fn binaries(self) -> usize {
        self.0.min(BINARIES_MAX)
    }

    fn threads_per_binary(self) -> usize {
        self.0 / self.binaries()
    }
}

/// Removes `NAME VALUE` or `NAME=VALUE`, and returns the value.
fn take_option(arguments: &mut Vec<String>, name: &str) -> Option<String> {
    let at = arguments
        .iter()
        .position(|word| word.split('=').next() == Some(name))?;
    Some(match arguments.remove(at).split_once('=') {
        Some((_, value)) => value.to_owned(),
        None if at < arguments.len() => arguments.remove(at),
        None => String::new(),
    })
}

/// Some tests of one binary.
type Job<'a> = (&'a Binary, Vec<String>);

/// Returns the tests that measure, or the others. The integration tests take longest, so they come first. Then come
/// binaries with many tests, so that none of them is left for the end.
fn jobs(selection: &[(Binary, Vec<Test>)], measures: bool) -> Vec<Job<'_>> {
    let is_wanted = |test: &&Test| test.has_need(QUIET) == measures;
    let mut jobs = Vec::new();
    for (binary, tests) in selection {
        let own = tests.iter().filter(is_wanted);
        jobs.push((binary, Vec::from_iter(own.map(|test| test.name.clone()))));
    }
    jobs.retain(|(_, tests)| !tests.is_empty());
    jobs.sort_by_key(|(binary, tests)| Reverse((binary.name == INTEGRATION, tests.len())));
    jobs
}

/// Runs the selected tests with these arguments.
pub fn run(
    selection: &[(Binary, Vec<Test>)],
    budget: Budget,
    arguments: &[String],
    needs: &Needs,
    mut lints: Option<&mut BackgroundLints>,
    steps: &mut Progress,
) -> Result<Vec<Outcome>> {
    let mut outcomes = Vec::new();
    for (measures, title, budget) in [
        (false, "Run the tests", budget),
        (true, "Run the tests that measure", Budget(1)),
    ] {
        let jobs = jobs(selection, measures);
        if jobs.is_empty() {
            continue;
        }
        if let Some(lints) = lints.as_mut().filter(|_| measures) {
            steps.run("Wait for the lints", || Ok(lints.process.0.wait()?))?;
        }
        let run = |(binary, tests): Job<'_>| {
            binary.run(&tests, budget.threads_per_binary(), arguments, needs, TIMEOUT)
        };
        outcomes.extend(steps.run(title, || side_by_side(jobs, budget.binaries(), run))?);
    }
    Ok(outcomes)
}

/// Begins the jobs in their order, with at most `workers` at a time.
fn side_by_side<J: Send, R: Send>(
    jobs: Vec<J>,
    workers: usize,
    run: impl Fn(J) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let jobs = Mutex::new(jobs.into_iter());
    let next = || jobs.lock().ok()?.next();
    let work = || std::iter::from_fn(next).map(&run).collect::<Result<Vec<R>>>();
    thread::scope(|scope| {
        let mut results = Vec::new();
        for worker in Vec::from_iter((0..workers).map(|_| scope.spawn(work))) {
            results.extend(
                worker
                    .join()
                    .map_err(|_| anyhow!("the runner of tests panicked"))??,
            );
        }
        Ok(results)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn binaries_together_use_the_budget_and_no_more() {
        for tests in 1..=256 {
            let at_once = Budget(tests).binaries() * Budget(tests).threads_per_binary();
            assert!(
                ((tests - 1).max(1)..=tests).contains(&at_once),
                "{at_once} of {tests}"
            );
        }
    }

    #[test]
    fn option_of_the_binaries_becomes_the_budget() {
        for (line, budget) in [
            ("queue --test-threads 3 --nocapture", Some(3)),
            ("queue --nocapture --test-threads=5", Some(5)),
            ("queue --nocapture --test-threads=0", None),
            ("queue --nocapture --test-threads", None),
        ] {
            let mut arguments = line.split(' ').map(str::to_owned).collect();
            assert_eq!(
                Budget::take_from(&mut arguments).ok().map(|taken| taken.0),
                budget
            );
            assert_eq!(arguments, ["queue", "--nocapture"]);
        }
    }

    #[test]
    fn each_job_runs_once_and_beside_another() {
        // Each job waits for a second one, so a single worker would never end.
        let pair = Barrier::new(2);
        let run = |job| {
            pair.wait();
            Ok(job)
        };
        let mut done = side_by_side(vec![1, 2, 3, 4], 2, run).unwrap();
        done.sort_unstable();
        assert_eq!(done, [1, 2, 3, 4]);
    }
}
