//! `Trial`: sends a few unrecorded operations before a run, to learn how long they take and which rate suits the target.
//!
//! Its figures only plan the run. They are too rough for a report.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_common::statistics::median;
use cleave_load_generator::client::Failure;
use cleave_load_generator::recorder::Sample;
use cleave_load_generator::session::Session;
use cleave_load_generator::workload::Workload;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::{Arrival, splitmix64};
use tokio::task::JoinSet;

/// Rates that a run chooses from, in requests per second. They are few, so that repeated runs get the same one.
const RATES: [f64; 11] = [0.1, 0.2, 0.5, 1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 30.0, 50.0];
/// Number of times that each operation is timed, unless that takes longer than [`TIMING_MAX`].
const REPETITIONS: usize = 3;
const TIMING_MAX: Duration = Duration::from_secs(2);
/// Factor by which the number of users grows from one step to the next.
const USERS_FACTOR: usize = 4;
/// Factor by which a step must raise the throughput. Otherwise requests wait for each other.
const GAIN_MIN: f64 = 1.5;
/// Time in which a saturated target may start more instances.
const BUSY_TIME: Duration = Duration::from_secs(2);
/// Time after which no further step begins.
const STEPS_MAX: Duration = Duration::from_secs(10);

/// Users that send operations at the same moment.
pub(super) struct Trial {
    work: Arc<Workload>,
    sessions: Vec<Session>,
    /// Selects the values of the next operations.
    seed: u64,
    /// Reason of the last request that failed.
    pub(super) failure: Option<Failure>,
}

/// What a trial has learned about a target.
#[derive(Debug, Clone, Default)]
pub(super) struct Speed {
    /// Time of each operation when it runs alone. `None` if it failed.
    pub(super) operations: Vec<Option<Duration>>,
    /// Time of an average request when it runs alone, in seconds.
    pub(super) request_seconds: f64,
    /// Highest throughput that was reached, in requests per second.
    pub(super) per_s: f64,
    /// True if more users did not raise that throughput much.
    pub(super) is_saturated: bool,
}

impl Trial {
    pub(super) fn new(work: &Workload, seed: u64) -> Self {
        let scenario = Arc::new(Scenario::clone(&work.scenario).without_pauses());
        Self {
            work: Arc::new(Workload {
                scenario,
                ..work.clone()
            }),
            sessions: Vec::new(),
            seed,
            failure: None,
        }
    }

    /// Lets some users begin at once and share the operations with these indexes. Returns when all are answered.
    pub(super) async fn burst(&mut self, operations: &[usize], users: usize) -> Vec<Sample> {
        self.sessions
            .extend((self.sessions.len() as u64..users as u64).map(Session::new));
        let mut tasks = JoinSet::new();
        for (user, mut session) in self.sessions.drain(..users).enumerate() {
            self.seed = splitmix64(self.seed, 0);
            let draw = self.seed;
            let own = Vec::from_iter(operations.iter().copied().skip(user).step_by(users));
            let work = Arc::clone(&self.work);
            tasks.spawn(async move {
                let mut samples = Vec::new();
                for operation in own {
                    let arrival = Arrival {
                        index: 0,
                        at_ns: 0,
                        operation,
                        draw,
                    };
                    work.perform(&mut session, &arrival, Instant::now(), &mut samples)
                        .await;
                }
                (session, samples)
            });
        }

        let mut all = Vec::new();
        for (session, samples) in tasks.join_all().await {
            self.sessions.push(session);
            all.extend(samples);
        }
        all
    }

    /// Times the operations with one user, and then with more. Returns `None` if all operations fail.
    pub(super) async fn speed(&mut self, wanted_per_s: f64, users_max: usize) -> Option<Speed> {
        let mut speed = self.time_alone().await?;
        self.add_users(&mut speed, wanted_per_s, users_max).await;
        Some(speed)
    }

    /// Returns the speed for one user, or `None` if all operations fail.
    pub(super) async fn time_alone(&mut self) -> Option<Speed> {
        let operations = self.time_operations(1).await;
        let request_seconds = seconds_per_request(&self.work.scenario, &operations)?;
        Some(Speed {
            operations,
            request_seconds,
            per_s: request_seconds.recip(),
            is_saturated: false,
        })
    }

    /// Times the operations with more and more users, until the target answers `wanted_per_s` requests or gets no
    /// faster. One user alone would not tell a handler that computes from one that waits.
    pub(super) async fn add_users(&mut self, speed: &mut Speed, wanted_per_s: f64, users_max: usize) {
        let began = Instant::now();
        let mut users = 1;
        while speed.per_s < wanted_per_s
            && !speed.is_saturated
            && users < users_max
            && began.elapsed() < STEPS_MAX
        {
            users = users_max.min(users * USERS_FACTOR);
            let times = self.time_operations(users).await;
            let per_s = seconds_per_request(&self.work.scenario, &times)
                .map_or(0.0, |seconds| users as f64 / seconds);
            speed.is_saturated = per_s < GAIN_MIN * speed.per_s;
            speed.per_s = speed.per_s.max(per_s);
        }
    }

    /// Keeps a few users busy for a while. A handler with a slow start gets further instances only after a lasting
    /// shortage, and looks saturated until then.
    pub(super) async fn keep_busy(&mut self, users_max: usize) {
        let deadline = Instant::now() + BUSY_TIME;
        while Instant::now() < deadline {
            self.time_operations(users_max.min(USERS_FACTOR)).await;
        }
    }

    /// Returns for each operation the median time until all users have completed it, or `None` if it failed.
    async fn time_operations(&mut self, users: usize) -> Vec<Option<Duration>> {
        let deadline = Instant::now() + TIMING_MAX;
        let mut times = vec![Vec::new(); self.work.scenario.operations.len()];
        for _ in (0..REPETITIONS).take_while(|_| Instant::now() < deadline) {
            for (operation, times) in times.iter_mut().enumerate() {
                let began = Instant::now();
                let samples = self.burst(&vec![operation; users], users).await;
                let failures = Vec::from_iter(samples.into_iter().filter_map(|sample| sample.outcome.err()));
                // A target may fail some of its requests at any load, but a timeout means that they wait.
                let is_complete = 2 * failures.len() <= users && !failures.contains(&Failure::Timeout);
                times.extend(is_complete.then(|| began.elapsed().as_nanos() as u64));
                self.failure = failures.into_iter().next().or_else(|| self.failure.take());
            }
        }

        let typical =
            |mut times: Vec<u64>| (!times.is_empty()).then(|| Duration::from_nanos(median(&mut times)));
        times.into_iter().map(typical).collect()
    }
}

impl Speed {
    /// Estimates the speed with other weights of the same operations.
    pub(super) fn with_mix(&self, scenario: &Scenario) -> Self {
        let request_seconds = seconds_per_request(scenario, &self.operations).unwrap_or(self.request_seconds);
        Self {
            request_seconds,
            per_s: self.per_s * self.request_seconds / request_seconds,
            ..self.clone()
        }
    }
}

/// Weights the times of the operations by the mix. Returns `None` if none has a time.
fn seconds_per_request(scenario: &Scenario, times: &[Option<Duration>]) -> Option<f64> {
    let mut requests = 0.0;
    let mut seconds = 0.0;
    for (operation, time) in scenario.operations.iter().zip(times) {
        if let Some(time) = time {
            requests += f64::from(operation.weight) * operation.steps.len() as f64;
            seconds += f64::from(operation.weight) * time.as_secs_f64();
        }
    }
    (requests > 0.0).then(|| seconds / requests)
}

/// Returns the highest usual rate that is not above a limit, or else the lowest one.
pub(super) fn usual_rate(limit_per_s: f64) -> f64 {
    RATES
        .into_iter()
        .rfind(|rate| *rate <= limit_per_s)
        .unwrap_or(RATES[0])
}
