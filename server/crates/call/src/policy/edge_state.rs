//! `EdgeState`: the breaker, the rate limiter and the retry budget of one edge on one node, and what follows a failure.
//!
//! The policy is an argument of each method, so the state outlasts a change of the policy.

use std::time::{Duration, Instant};

use cleave_common::backoff::Backoff;
use cleave_protocol::policy::{BreakerState, Decisions, EdgePolicy, Fallback};
use cleave_protocol::{CallError, ErrorCode, HandlerName};

use super::breaker::{Admission, Breaker};
use super::rate_limiter::RateLimiter;
use super::retry_budget::RetryBudget;
use super::{counts_against_callee, did_not_run, is_failure};

const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// The state of an edge's policies.
#[derive(Debug, Default)]
pub struct EdgeState {
    breaker: Breaker,
    limiter: RateLimiter,
    budget: RetryBudget,
    pub decisions: Decisions,
}

/// The reason why a call is not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    RateLimit(Duration),
    OpenBreaker,
}

/// An attempt that has failed or was refused.
#[derive(Debug)]
pub struct FailedAttempt<'a> {
    pub error: &'a CallError,
    pub callee: &'a HandlerName,
    /// The name of the function, or the method of an HTTP request.
    pub function: &'a str,
    /// True if a policy of the edge has refused it.
    pub is_refused: bool,
    /// The number of attempts of its call before this one.
    pub retries: u32,
    /// False if its body was streamed.
    pub can_be_sent_again: bool,
    /// True if the fallback has a constant result for the function.
    pub has_constant: bool,
    /// The time until the deadline of its call.
    pub remaining: Duration,
}

/// What follows a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextStep<'p> {
    /// Another attempt after a pause.
    Retry(Duration),
    /// An attempt at another handler.
    Handler(&'p HandlerName),
    /// The constant result.
    Constant,
    /// The caller gets the error.
    Fail,
}

impl EdgeState {
    /// Decides if an attempt is sent. Without a rate limit, a closed breaker does not ask for the time.
    pub fn admit(&mut self, policy: &EdgePolicy, now: impl Fn() -> Instant) -> Result<Admission, Refusal> {
        // The limit comes first, because a probe that it refused would be lost.
        if let Some(limit) = policy.rate_limit
            && let Err(wait) = self.limiter.try_take(limit, now())
        {
            self.decisions.rate_limited += 1;
            return Err(Refusal::RateLimit(wait));
        }
        let Some(breaker) = policy.breaker else {
            return Ok(Admission::Normal);
        };
        let admission = self.breaker.admit(Duration::from_millis(breaker.pause_ms), now);
        self.decisions.breaker_refused += u64::from(admission.is_none());
        admission.ok_or(Refusal::OpenBreaker)
    }

    /// Records the end of an attempt that was sent. See [`counts_against_callee`] for `had_usual_time`.
    pub fn record(
        &mut self,
        policy: &EdgePolicy,
        admission: Admission,
        error: Option<&CallError>,
        had_usual_time: bool,
        now: impl FnOnce() -> Instant,
    ) {
        let Some(breaker) = policy.breaker else {
            return;
        };
        if error.is_some_and(|error| !counts_against_callee(error, had_usual_time)) {
            // Otherwise one client could use up all probes.
            if admission == Admission::Probe && self.breaker.is_open() {
                self.breaker.open(now());
            }
            return;
        }
        self.breaker.record(admission, error.is_some());
        if !self.breaker.is_open() && self.breaker.consecutive_failures() >= breaker.failures {
            self.breaker.open(now() + Duration::from_millis(breaker.pause_ms));
            self.decisions.breaker_opened += 1;
        }
    }

    /// Decides what follows a failed attempt. `successes` is the number of the edge's calls that have succeeded, and
    /// `random` is in 0..1.
    pub fn next_step<'p>(
        &mut self,
        policy: &'p EdgePolicy,
        attempt: &FailedAttempt<'_>,
        successes: u64,
        random: f64,
    ) -> NextStep<'p> {
        let is_failure = is_failure(attempt.error);
        if !is_failure && attempt.error.code != ErrorCode::NotFound {
            return NextStep::Fail;
        }
        let is_idempotent = policy.is_idempotent(attempt.function);
        let pause = RETRY_PAUSES.pause_after(attempt.retries + 1, random);
        if is_failure
            && is_idempotent
            && !attempt.is_refused
            && attempt.can_be_sent_again
            && attempt.retries < policy.retries
            && pause < attempt.remaining
            && self.try_retry(successes)
        {
            return NextStep::Retry(pause);
        }
        let may_run = is_idempotent || did_not_run(attempt.error, attempt.callee);
        let step = match &policy.fallback {
            Some(Fallback::Values(_)) if attempt.has_constant => NextStep::Constant,
            Some(Fallback::Handler(handler))
                if may_run
                    && attempt.can_be_sent_again
                    && !attempt.remaining.is_zero()
                    && handler != attempt.callee =>
            {
                NextStep::Handler(handler)
            }
            _ => return NextStep::Fail,
        };
        self.decisions.fallback += 1;
        step
    }

    /// Returns true if the budget allows a retry.
    pub fn try_retry(&mut self, successes: u64) -> bool {
        let is_allowed = self.budget.try_spend(successes);
        self.decisions.retried += u64::from(is_allowed);
        self.decisions.retry_denied += u64::from(!is_allowed);
        is_allowed
    }

    pub fn breaker_state(&self, now: Instant) -> BreakerState {
        self.breaker.state(now)
    }

    /// Closes the breaker, because the policy no longer has one.
    pub fn reset_breaker(&mut self) {
        self.breaker = Breaker::default();
    }
}
