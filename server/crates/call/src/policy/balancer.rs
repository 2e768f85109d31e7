//! `Balancer`: chooses among the replicas of a handler by their load, their latency and their failures.
//!
//! Two random replicas are compared, which needs no communication. Usually the one with fewer calls in flight wins. One
//! that is clearly slower or fails more often is avoided, and one that keeps failing is ejected. Both get a probe from
//! time to time. Failures count against a replica only while another one is healthy. So the last one is never ejected,
//! and an overload of all does not take capacity away.
//!
//! Replicas are identified by their positions, and sets of them are bitmaps.

use std::time::{Duration, Instant};

use cleave_common::backoff::Backoff;
use cleave_common::splitmix64;
use cleave_protocol::policy::{BreakerState, DefaultPolicies};

use super::breaker::{Admission, Breaker};

/// Weight of the newest call in the averages.
const WEIGHT: f64 = 0.125;
/// Number of answers before latencies are compared. The first ones include the start of instances and connections.
const SAMPLES_MIN: u32 = 8;
/// Latencies below this one count as equal, in seconds, because a network varies by as much.
const LATENCY_MIN: f64 = 250e-6;
/// Ratio of latencies above which the slower replica is avoided.
const SLOW_RATIO: f64 = 3.0;
/// Shares of failed calls below which a replica is healthy, and above which it is avoided.
const HEALTHY_SHARE: f64 = 0.1;
const FAILING_SHARE: f64 = 0.2;
/// Share after a successful probe. One more failure makes the replica avoided again.
const PROBATION_SHARE: f64 = 0.15;
/// An avoided replica gets a probe after this many lost comparisons, so that probes stay below 1 % of the calls.
const PASSED_OVER_MAX: u32 = 200;
/// Limits of the time between two probes of an avoided replica.
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(1);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Number of consecutive failures that eject a replica.
const EJECTION_FAILURES: u32 = 5;
const EJECTION_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// What one node knows about the replicas of one handler.
#[derive(Debug, Default)]
pub struct Balancer {
    policies: DefaultPolicies,
    replicas: Vec<Health>,
    choices: u64,
}

#[derive(Debug, Clone, Default)]
struct Health {
    samples: u32,
    /// Average of the logarithm of the latency, which a single long call hardly moves.
    log_latency: f64,
    failure_share: f64,
    /// The number of comparisons that it has lost since its last call, and the time of the first one.
    passed_over: Option<(u32, Instant)>,
    breaker: Breaker,
}

/// The replica for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    pub replica: usize,
    pub admission: Admission,
}

/// The end of a call to a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Answered(Duration),
    Failed,
    /// The caller has left after this time.
    Cancelled(Duration),
}

impl Balancer {
    /// Creates a balancer without replicas.
    pub fn new(policies: DefaultPolicies) -> Self {
        Self {
            policies,
            ..Self::default()
        }
    }

    /// Adds a replica and returns its position.
    pub fn push(&mut self) -> usize {
        self.replicas.push(Health::default());
        self.replicas.len() - 1
    }

    /// Takes over what another balancer knows about a replica, unless it has other policies.
    pub fn inherit(&mut self, replica: usize, older: &Self, older_replica: usize) {
        if self.policies == older.policies {
            self.replicas[replica] = older.replicas[older_replica].clone();
        }
    }

    pub fn is_ejected(&self, replica: usize) -> bool {
        self.replicas[replica].breaker.is_open()
    }

    /// Chooses among some replicas. `load` returns the number of calls in flight. Returns `None` if there is none.
    pub fn choose(&mut self, among: u32, load: impl Fn(usize) -> usize, now: Instant) -> Option<Choice> {
        let usable = self.usable(among, now);
        if let Some(due) = positions(usable).find(|at| self.is_probe_due(*at, now)) {
            return Some(self.admit(due, now));
        }
        self.choices = self.choices.wrapping_add(splitmix64::INCREMENT);
        let drawn = splitmix64::mix(self.choices) as usize;
        let count = usable.count_ones() as usize;
        let first = drawn.checked_rem(count)?;
        let second = (first + 1 + (drawn / count) % (count - 1).max(1)) % count;
        let first = positions(usable).nth(first)?;
        let second = positions(usable).nth(second)?;
        for (one, other) in [(first, second), (second, first)] {
            if self.policies.balancing && self.is_avoided(one, other, &load) {
                return Some(self.pass_over(one, now).unwrap_or_else(|| self.admit(other, now)));
            }
        }
        Some(self.admit(if load(second) < load(first) { second } else { first }, now))
    }

    /// Chooses the replica with the highest rank, unless it is ejected.
    pub fn choose_by_rank(
        &mut self,
        among: u32,
        rank: impl Fn(usize) -> u64,
        now: Instant,
    ) -> Option<Choice> {
        let best = positions(self.usable(among, now)).max_by_key(|at| rank(*at))?;
        Some(self.admit(best, now))
    }

    /// Records the end of a call. Returns true if that ejects its replica.
    pub fn record(&mut self, Choice { replica, admission }: Choice, outcome: Outcome, now: Instant) -> bool {
        self.replicas[replica].record(admission, outcome);
        let mut others = self.replicas.iter().enumerate().filter(|(at, _)| *at != replica);
        let has_substitute = others.any(|(_, other)| other.is_healthy());
        let breaker = &mut self.replicas[replica].breaker;
        let ejects = self.policies.ejection
            && has_substitute
            && !breaker.is_open()
            && breaker.consecutive_failures() >= EJECTION_FAILURES;
        if ejects {
            breaker.open(now + EJECTION_PAUSES.pause_after(1, 0.0));
        }
        ejects
    }

    /// Leaves out the ejected replicas whose probe is not due, if a healthy one remains.
    fn usable(&self, among: u32, now: Instant) -> u32 {
        if !positions(among).any(|at| self.replicas[at].is_healthy()) {
            return among;
        }
        let ejected =
            positions(among).filter(|at| self.replicas[*at].breaker.state(now) == BreakerState::Open);
        ejected.fold(among, |usable, at| usable & !(1 << at))
    }

    fn is_probe_due(&self, replica: usize, now: Instant) -> bool {
        self.replicas[replica].breaker.state(now) == BreakerState::HalfOpen
    }

    fn is_avoided(&self, one: usize, other: usize, load: impl Fn(usize) -> usize) -> bool {
        let load_ratio = (load(other) + 1) as f64 / (load(one) + 1) as f64;
        let one = &self.replicas[one];
        let other = &self.replicas[other];
        if one.failure_share.max(other.failure_share) > FAILING_SHARE {
            return other.is_healthy();
        }
        let ratio = (one.log_latency - other.log_latency).exp();
        one.samples.min(other.samples) >= SAMPLES_MIN && ratio > SLOW_RATIO.max(load_ratio)
    }

    /// Counts a lost comparison. Returns a probe if one is due.
    fn pass_over(&mut self, replica: usize, now: Instant) -> Option<Choice> {
        let health = &mut self.replicas[replica];
        let (count, since) = health.passed_over.get_or_insert((0, now));
        *count = count.saturating_add(1);
        let pause = if *count >= PASSED_OVER_MAX { PROBE_PAUSE_MIN } else { PROBE_PAUSE_MAX };
        let is_due = now >= *since + pause;
        health.passed_over.take_if(|_| is_due)?;
        let admission = Admission::Probe;
        Some(Choice { replica, admission })
    }

    fn admit(&mut self, replica: usize, now: Instant) -> Choice {
        let health = &mut self.replicas[replica];
        health.passed_over = None;
        let failed_probes = health
            .breaker
            .consecutive_failures()
            .saturating_sub(EJECTION_FAILURES);
        let pause = EJECTION_PAUSES.pause_after(failed_probes + 2, 0.0);
        let admission = health.breaker.admit(pause, || now).unwrap_or(Admission::Normal);
        Choice { replica, admission }
    }
}

impl Health {
    fn is_healthy(&self) -> bool {
        !self.breaker.is_open() && self.failure_share < HEALTHY_SHARE
    }

    fn record(&mut self, admission: Admission, outcome: Outcome) {
        let log = |latency: Duration| latency.as_secs_f64().max(LATENCY_MIN).ln();
        let average = |average: &mut f64, newest: f64| *average += WEIGHT * (newest - *average);
        match outcome {
            Outcome::Answered(latency) => {
                self.breaker.record(admission, false);
                average(&mut self.failure_share, 0.0);
                if admission == Admission::Probe {
                    self.failure_share = self.failure_share.min(PROBATION_SHARE);
                }
                // The average is out of date when a probe is needed.
                if admission == Admission::Probe || self.samples == 0 {
                    self.log_latency = log(latency);
                } else if self.samples < SAMPLES_MIN {
                    self.log_latency = self.log_latency.min(log(latency));
                } else {
                    average(&mut self.log_latency, log(latency));
                }
                self.samples = self.samples.saturating_add(1);
            }
            Outcome::Failed => {
                self.breaker.record(admission, true);
                average(&mut self.failure_share, 1.0);
            }
            // The answer would have taken at least this long.
            Outcome::Cancelled(latency) if self.samples > 0 && log(latency) > self.log_latency => {
                average(&mut self.log_latency, log(latency));
            }
            Outcome::Cancelled(_) => {}
        }
    }
}

fn positions(set: u32) -> impl Iterator<Item = usize> {
    let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.wrapping_sub(1)));
    rests
        .take_while(|rest| *rest != 0)
        .map(|rest| rest.trailing_zeros() as usize)
}
