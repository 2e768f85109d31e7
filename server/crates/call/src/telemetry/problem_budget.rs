//! `ProblemBudget`: limits the spans of failed and slow operations in traces that are not sampled.
//!
//! Sampling must hide no problem, and a flood of problems must not fill the store.

use std::time::{Duration, Instant};

use cleave_protocol::SpanStatus;
use cleave_protocol::policy::RateLimit;
use cleave_protocol::span::PROBLEMS_BURST;
use parking_lot::Mutex;

use crate::policy::RateLimiter;

/// An operation is slow from this time on, also if that is usual or if too few have run to know what is usual.
pub const ALWAYS_SLOW: Duration = Duration::from_millis(250);

const RATE: RateLimit = RateLimit {
    calls: 20,
    period_ms: 1_000,
    burst: PROBLEMS_BURST,
};

/// The spans that an edge, a queue or the ingress may still record. Slow operations use up none of the failed ones.
#[derive(Debug, Default)]
pub struct ProblemBudget {
    failed: Mutex<RateLimiter>,
    slow: Mutex<RateLimiter>,
}

impl ProblemBudget {
    /// Returns true if a failure gets a span.
    pub fn admits_failure(&self) -> bool {
        self.failed.lock().try_take(RATE, Instant::now()).is_ok()
    }

    /// Returns true if an operation that has ended gets a span.
    pub fn admits(&self, status: &SpanStatus, duration: Duration) -> bool {
        match status {
            SpanStatus::Failed { .. } => self.admits_failure(),
            SpanStatus::Ok | SpanStatus::Err => duration > ALWAYS_SLOW && self.admits_slow(),
        }
    }

    /// Returns true if a slow operation gets a span.
    pub fn admits_slow(&self) -> bool {
        self.slow.lock().try_take(RATE, Instant::now()).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_slow_calls_hides_no_failure() {
        let budget = ProblemBudget::default();
        let began = Instant::now();
        let admitted = (0..10_000).filter(|_| budget.admits_slow()).count() as f64;
        assert!(
            (100.0..=101.0 + 20.0 * began.elapsed().as_secs_f64()).contains(&admitted),
            "{admitted}"
        );
        assert!((0..100).all(|_| budget.admits_failure()));
    }
}
