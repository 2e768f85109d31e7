//! Visitors during a fault: all operations in turn, at a constant rate, without waiting for responses.
//!
//! Unlike the open loop of a measurement, this keeps the time and outcome of each operation. Each operation is equally
//! frequent, so that a short outage hits all of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_common::splitmix64::{INCREMENT, mix};
use cleave_load_generator::client::Failure;
use cleave_load_generator::session::Session;
use cleave_load_generator::workload::Workload;
use cleave_load_model::schedule::Arrival;
use parking_lot::Mutex;
use tokio::task::JoinSet;

/// One operation of a visitor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attempt {
    /// Index of the operation.
    pub(super) operation: usize,
    /// Intended start.
    pub(super) began: Instant,
    /// Its outcome, or `None` while it runs.
    pub(super) outcome: Option<Result<(), Failure>>,
}

impl Attempt {
    /// Returns the reason of its failure.
    pub(super) fn failure(&self) -> Option<Failure> {
        self.outcome.clone()?.err()
    }
}

/// Attempts in the order of their start.
type Log = Arc<Mutex<Vec<Attempt>>>;

/// Running visitors. They stop when this is dropped.
#[derive(Debug)]
pub(super) struct Traffic {
    log: Log,
    _driver: JoinSet<()>,
}

/// All operations at some time.
#[derive(Debug, Clone)]
pub(super) struct Observation {
    /// The operations in the order of their start.
    pub(super) attempts: Vec<Attempt>,
    /// All operations that began before are complete.
    pub(super) complete_until: Instant,
}

impl Observation {
    /// Returns the number of completed operations.
    pub(super) fn completed(&self) -> usize {
        let completed = self.attempts.iter().filter(|attempt| attempt.outcome.is_some());
        completed.count()
    }

    /// Returns the number of failed operations and the first reason, if any failed.
    pub(super) fn failures(&self) -> Option<(usize, Failure)> {
        let mut failures = self.attempts.iter().filter_map(Attempt::failure);
        let first = failures.next()?;
        Some((1 + failures.count(), first))
    }

    /// Returns true if all operations in the time `quiet` after the fault's end and after the last failure succeeded.
    pub(super) fn is_quiet(&self, end: Instant, quiet: Duration) -> bool {
        let last = self.attempts.iter().rfind(|attempt| attempt.failure().is_some());
        self.complete_until >= last.map_or(end, |last| last.began.max(end)) + quiet
    }
}

impl Traffic {
    /// Starts the visitors.
    pub(super) fn start(work: Arc<Workload>, seed: u64, operations_per_s: f64) -> Self {
        let log = Log::default();
        let mut driver = JoinSet::new();
        driver.spawn(send(work, seed, operations_per_s, Arc::clone(&log)));
        Self { log, _driver: driver }
    }

    /// Returns all operations so far.
    pub(super) fn observe(&self) -> Observation {
        let log = self.log.lock();
        // Read under the lock: a later operation may be missing in the list.
        let now = Instant::now();
        let running = log.iter().find(|attempt| attempt.outcome.is_none());
        Observation {
            complete_until: running.map_or(now, |attempt| attempt.began),
            attempts: log.clone(),
        }
    }
}

/// Performs the operations in turn. Never returns. Timeouts limit the number of visitors.
async fn send(work: Arc<Workload>, seed: u64, operations_per_s: f64, log: Log) {
    let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / operations_per_s));
    let mut running = JoinSet::new();
    let mut idle = Vec::new();
    let mut visitors = 0;
    let operations = work.scenario.operations.len() as u64;
    for index in 0.. {
        let due = ticks.tick().await.into_std();
        while let Some(Ok(session)) = running.try_join_next() {
            idle.push(session);
        }
        let mut session = idle.pop().unwrap_or_else(|| {
            visitors += 1;
            Session::new(visitors)
        });
        let arrival = Arrival {
            index,
            at_ns: 0,
            operation: (index % operations) as usize,
            draw: mix(seed.wrapping_add(index.wrapping_mul(INCREMENT))),
        };
        let number = {
            let mut log = log.lock();
            log.push(Attempt {
                operation: arrival.operation,
                began: due,
                outcome: None,
            });
            log.len() - 1
        };
        let work = Arc::clone(&work);
        let log = Arc::clone(&log);
        running.spawn(async move {
            let mut samples = Vec::new();
            work.perform(&mut session, &arrival, due, &mut samples).await;
            let outcome = samples.into_iter().try_for_each(|sample| sample.outcome);
            log.lock()[number].outcome = Some(outcome);
            session
        });
    }
}

#[cfg(test)]
mod tests {
    use cleave_common::polling::eventually;

    use super::*;
    use cleave_load_generator::client::Target;
    use cleave_load_generator::test_server::{Behaviour, TestServer};
    use cleave_load_generator::variables::VariableValues;
    use cleave_load_model::scenario::Scenario;

    const PAGE: &str =
        "name = \"page\"\n[[operations]]\nname = \"page\"\nsteps = [{ method = \"GET\", path = \"/\" }]";

    #[tokio::test]
    async fn records_each_outcome() {
        let server = TestServer::start(Behaviour {
            fail_every: Some(2),
            ..Behaviour::default()
        })
        .await;
        let target = Target::resolve(&server.url).await.unwrap();
        let scenario = Scenario::parse(PAGE).unwrap();
        let values = Arc::new(VariableValues::load(&scenario, &target).await.unwrap());
        let scenario = Arc::new(scenario);
        let work = Workload {
            target,
            scenario,
            values,
        };
        let traffic = Traffic::start(Arc::new(work), 7, 200.0);
        let observed =
            eventually(async || Some(traffic.observe()).filter(|seen| seen.completed() >= 10)).await;
        let (failed, failure) = observed.failures().unwrap();
        assert!((3..=observed.completed() - 3).contains(&failed), "{observed:?}");
        assert_eq!(failure, Failure::Status(500));
    }

    #[test]
    fn quiet_time_begins_after_the_last_failure() {
        let start = Instant::now();
        let quiet = Duration::from_secs(1);
        let mut observed = Observation {
            attempts: Vec::new(),
            complete_until: start + quiet,
        };
        assert!(observed.is_quiet(start, quiet));
        observed.attempts.push(Attempt {
            operation: 0,
            began: start + Duration::from_millis(100),
            outcome: Some(Err(Failure::Timeout)),
        });
        assert!(!observed.is_quiet(start, quiet));
        observed.complete_until += Duration::from_millis(100);
        assert!(observed.is_quiet(start, quiet));
    }
}
