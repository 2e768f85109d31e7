//! The order in which test binaries run, and which of them run side by side.
//!
//! 1. One binary for each core, so that waits for leases, elections and pages overlap with work.
//! 2. Tests that measure, one at a time and after the lints.

use std::cmp::Reverse;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::binary::{Binary, INTEGRATION, Outcome, Test};
use crate::lint::BackgroundLints;
use crate::needs::{Needs, QUIET};
use crate::progress::Progress;

/// Time that a test may still run after the last other one of its binary has ended.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);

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
    arguments: &[String],
    needs: &Needs,
    mut lints: Option<&mut BackgroundLints>,
    steps: &mut Progress,
) -> Result<Vec<Outcome>> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut outcomes = Vec::new();
    for (measures, title, workers) in [
        (false, "Run the tests", cores),
        (true, "Run the tests that measure", 1),
    ] {
        let jobs = jobs(selection, measures);
        if jobs.is_empty() {
            continue;
        }
        if let Some(lints) = lints.as_mut().filter(|_| measures) {
            steps.run("Wait for the lints", || Ok(lints.process.0.wait()?))?;
        }
        let run = |(binary, tests): Job<'_>| binary.run(&tests, workers, arguments, needs, TIMEOUT);
        outcomes.extend(steps.run(title, || side_by_side(jobs, workers, run))?);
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
