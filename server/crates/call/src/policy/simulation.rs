//! The policies in virtual time, with seeded callers and callees.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cleave_protocol::policy::{
    BreakerPolicy, BreakerState, DefaultPolicies, EdgePolicy, Fallback, RateLimit,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const MS: Duration = Duration::from_millis(1);

/// An edge whose callee fails in every way until `healthy_at`.
struct Edge {
    random: StdRng,
    policy: EdgePolicy,
    state: EdgeState,
    callee: HandlerName,
    failure_share: f64,
    healthy_at: Instant,
    /// Events by their time and their call.
    events: BTreeMap<(Instant, usize), Event>,
    /// For each call, the number of its runs.
    runs: Vec<u32>,
    sent: u64,
    successes: u64,
}

enum Event {
    Attempt {
        retries: u32,
    },
    End {
        retries: u32,
        admission: Admission,
        error: Option<CallError>,
    },
}

impl Edge {
    fn new(seed: u64, healthy_at: Instant) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let policy = EdgePolicy {
            timeout_ms: None,
            breaker: random.random_bool(0.7).then(|| BreakerPolicy {
                failures: random.random_range(1..8),
                pause_ms: random.random_range(1..1_500),
            }),
            rate_limit: random.random_bool(0.3).then(|| RateLimit {
                calls: random.random_range(20..400),
                period_ms: 1_000,
                burst: random.random_range(1..20),
            }),
            idempotent: vec!["get".to_owned()],
            retries: random.random_range(0..4),
            fallback: random
                .random_bool(0.5)
                .then(|| Fallback::Handler(HandlerName::parse("spare").unwrap())),
        };
        let callees = [
            HandlerName::parse("stock").unwrap(),
            HandlerName::service("stock").unwrap(),
        ];
        Self {
            policy,
            state: EdgeState::default(),
            callee: callees[random.random_range(0..2)].clone(),
            failure_share: [0.3, 0.7, 1.0][random.random_range(0..3)],
            healthy_at,
            events: BTreeMap::new(),
            runs: Vec::new(),
            sent: 0,
            successes: 0,
            random,
        }
    }

    /// Makes 200 calls per second. Those with even numbers are idempotent.
    fn run(&mut self, start: Instant, calls: usize) {
        self.runs = vec![0; calls];
        let first_attempt = |call| {
            (
                (start + MS * 5 * call as u32, call),
                Event::Attempt { retries: 0 },
            )
        };
        self.events = (0..calls).map(first_attempt).collect();
        while let Some(((now, call), event)) = self.events.pop_first() {
            match event {
                Event::Attempt { retries } => match self.state.admit(&self.policy, || now) {
                    Ok(admission) => self.send(call, retries, admission, now),
                    Err(_) => {
                        let error = CallError::new(ErrorCode::Unreachable, "").unsent();
                        self.fail(call, retries, (&error, true), now);
                    }
                },
                Event::End {
                    retries,
                    admission,
                    error,
                } => {
                    self.state
                        .record(&self.policy, admission, error.as_ref(), true, || now);
                    match error {
                        Some(error) => self.fail(call, retries, (&error, false), now),
                        None => self.successes += 1,
                    }
                }
            }
        }
    }

    fn send(&mut self, call: usize, retries: u32, admission: Admission, now: Instant) {
        self.sent += 1;
        let is_ill = now < self.healthy_at;
        let error = (is_ill && self.random.random_bool(self.failure_share)).then(|| {
            let code = ErrorCode::ALL[self.random.random_range(0..9)];
            let unsent = code == ErrorCode::Unreachable && self.random.random_bool(0.5);
            CallError {
                unsent,
                ..CallError::new(code, "")
            }
        });
        // What each error code promises, stated apart from the code under test.
        let has_run = error.as_ref().is_none_or(|error| match error.code {
            ErrorCode::NotFound | ErrorCode::Rejected | ErrorCode::Invalid => false,
            ErrorCode::Overloaded => self.callee.is_external(),
            _ => !error.unsent,
        });
        self.runs[call] += u32::from(has_run);
        // A call that is cancelled, also a probe, never reports its end.
        if !is_ill || self.random.random_bool(0.8) {
            let end = now + MS * self.random.random_range(1..if is_ill { 900 } else { 20 });
            self.events.insert(
                (end, call),
                Event::End {
                    retries,
                    admission,
                    error,
                },
            );
        }
    }

    fn fail(&mut self, call: usize, retries: u32, (error, is_refused): (&CallError, bool), now: Instant) {
        let attempt = FailedAttempt {
            error,
            callee: &self.callee,
            function: ["get", "put"][call % 2],
            is_refused,
            retries,
            can_be_sent_again: true,
            has_constant: false,
            remaining: Duration::from_secs(1),
        };
        match self
            .state
            .next_step(&self.policy, &attempt, self.successes, self.random.random())
        {
            NextStep::Retry(pause) => {
                let retries = retries + 1;
                self.events
                    .insert((now + pause, call), Event::Attempt { retries });
            }
            NextStep::Handler(_) => self.runs[call] += 1,
            NextStep::Constant | NextStep::Fail => {}
        }
    }
}

#[test]
fn only_idempotent_calls_run_twice_and_every_breaker_closes_again() {
    let start = Instant::now();
    let mut repeated = 0;
    let mut opened = 0;
    for seed in 0..200 {
        let mut edge = Edge::new(seed, start + MS * 3_000);
        edge.run(start, 1_600);
        for (call, runs) in edge.runs.iter().enumerate() {
            let runs_max = if call % 2 == 0 { edge.policy.retries + 2 } else { 1 };
            assert!(*runs <= runs_max, "seed {seed}: call {call} ran {runs} times");
            repeated += u32::from(*runs > 1);
        }
        assert_eq!(
            edge.state.breaker_state(start),
            BreakerState::Closed,
            "seed {seed}"
        );
        assert!(
            edge.state.decisions.retried <= 20 + edge.successes / 5,
            "seed {seed}"
        );
        opened += edge.state.decisions.breaker_opened;
    }
    assert!(repeated > 1_000 && opened > 100, "{repeated}, {opened}");
}

#[test]
fn dead_callee_gets_hardly_more_calls_than_were_sent() {
    let start = Instant::now();
    let mut edge = Edge::new(1, start + MS * 60_000);
    edge.failure_share = 1.0;
    edge.policy = EdgePolicy {
        idempotent: vec!["*".to_owned()],
        retries: 5,
        ..EdgePolicy::default()
    };
    edge.run(start, 2_000);
    assert_eq!((edge.sent, edge.state.decisions.retried), (2_020, 20));
}

/// Sends 200 calls per second to three replicas for 30 s. Returns the calls of each replica in each 10 s, and the ejections.
fn balance(policies: DefaultPolicies, mut answer: impl FnMut(usize, u32) -> Outcome) -> ([[u32; 3]; 3], u32) {
    let mut balancer = Balancer::new(policies);
    let start = Instant::now();
    (0..3).for_each(|at| assert_eq!(balancer.push(), at));
    let mut calls = [[0; 3]; 3];
    let mut ejections = 0;
    for number in 0..6_000 {
        let now = start + MS * 5 * number;
        let choice = balancer.choose(0b111, |_| 0, now).unwrap();
        calls[number as usize / 2_000][choice.replica] += 1;
        ejections += u32::from(balancer.record(choice, answer(choice.replica, number / 200), now));
    }
    (calls, ejections)
}

fn is_even(calls: [u32; 3]) -> bool {
    calls.iter().all(|calls| (550..800).contains(calls))
}

#[test]
fn slow_replica_gets_only_probes_until_it_recovers() {
    let mut random = StdRng::seed_from_u64(1);
    let mut answer = |replica, second| {
        let factor = if replica == 1 && (10..18).contains(&second) { 10 } else { 1 };
        Outcome::Answered(Duration::from_micros(random.random_range(500..2_000)) * factor)
    };
    let ([before, during, after], ejections) = balance(DefaultPolicies::default(), &mut answer);
    assert!(
        is_even(before) && is_even(after) && ejections == 0,
        "{before:?} {after:?}"
    );
    // At most 2 s of its share, after its recovery.
    assert!(during[1] < 160, "{during:?}");
    let ([.., last], _) = balance(DefaultPolicies::default(), |replica, _| {
        Outcome::Answered(MS * [1, 10, 1][replica])
    });
    assert!((1..20).contains(&last[1]), "{last:?}");
    assert!(is_even(balance(DefaultPolicies::OFF, answer).0[1]));
}

#[test]
fn replica_that_fails_half_of_its_calls_is_avoided() {
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let ([_, second, third], _) = balance(DefaultPolicies::default(), |replica, _| match replica {
            0 if random.random_bool(0.5) => Outcome::Failed,
            _ => Outcome::Answered(MS),
        });
        assert!(second[0] + third[0] < 60, "seed {seed}: {second:?} {third:?}");
    }
}

#[test]
fn ejected_replica_comes_back_and_the_last_one_is_never_ejected() {
    let policies = DefaultPolicies {
        balancing: false,
        ..DefaultPolicies::default()
    };
    let failing = |is_down: fn(usize, u32) -> bool| {
        balance(policies, move |replica, second| {
            if is_down(replica, second) { Outcome::Failed } else { Outcome::Answered(MS) }
        })
    };
    // Five failures, and probes after 1, 3 and 7 s. That after 15 s succeeds.
    let ([first, _, third], ejections) = failing(|replica, second| replica == 2 && second < 10);
    assert!(
        first[2] == 8 && is_even(third) && ejections == 1,
        "{first:?} {third:?}"
    );
    let ([.., last], ejections) = failing(|replica, second| second >= 4 * replica as u32);
    assert!(ejections == 2 && is_even(last), "{ejections} {last:?}");
    let ([_, last, _], ejections) = failing(|_, second| second > 0);
    assert!(ejections == 0 && is_even(last), "{ejections} {last:?}");
}

/// A server that needs 10 ms for a call, from `ready_ms` on. Each request makes `calls` calls, one after the other. Returns
/// the latencies of the requests that were not shed, in ms.
fn serve(arrivals_ms: &[u32], calls: u32, ready_ms: u32, wait_max: Option<Duration>) -> Vec<u32> {
    let mut line = WaitingLine::new(1);
    let start = Instant::now();
    let mut latencies = Vec::new();
    let at = |ms: u32| start + MS * ms;
    let mut arrivals = arrivals_ms.iter().copied().peekable();
    for now in (ready_ms..).step_by(10) {
        while let Some(arrived) = arrivals.next_if(|arrived| *arrived <= now) {
            line.push(at(arrived), at(arrived + 30_000), (arrived, calls));
        }
        match line.next(wait_max, at(now)) {
            Some((arrived, 1)) => latencies.push(now + 10 - arrived),
            Some((arrived, left)) => drop(line.push(at(now + 10), at(arrived + 30_000), (arrived, left - 1))),
            None if arrivals.peek().is_none() => break,
            None => {}
        }
    }
    latencies
}

const WAIT_MAX: Option<Duration> = Some(Duration::from_millis(200));

#[test]
fn three_times_the_capacity_is_answered_at_capacity() {
    for calls in [1, 3] {
        let capacity = 3_000 / calls;
        let arrivals: Vec<u32> = (0..3 * capacity)
            .map(|number| number * 10_000 / capacity)
            .collect();
        let in_time = |wait_max| {
            serve(&arrivals, calls, 0, wait_max)
                .iter()
                .filter(|ms| **ms <= 1_000)
                .count()
        };
        assert!(
            in_time(WAIT_MAX) as u32 >= capacity * 95 / 100,
            "{}",
            in_time(WAIT_MAX)
        );
        assert!((in_time(None) as u32) < capacity / 10);
    }
}

#[test]
fn bursts_and_cold_starts_are_not_shed() {
    let light = || (0..200).map(|number| number * 50);
    let sorted = |mut arrivals: Vec<u32>| {
        arrivals.sort_unstable();
        arrivals
    };
    for (arrivals, ready_ms) in [
        (vec![0; 1_000], 0),
        (sorted(light().chain([2_000; 80]).collect()), 0),
        ((0..2_000).map(|number| number / 40 * 500).collect(), 0),
        (light().collect(), 4_000),
    ] {
        let latencies = serve(&arrivals, 1, ready_ms, WAIT_MAX);
        assert_eq!(latencies.len(), arrivals.len());
        assert!(latencies.iter().any(|ms| *ms > 300));
    }
}
