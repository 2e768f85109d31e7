//! `RateLimiter`: a token bucket that is stored as one time (the generic cell rate algorithm).

use std::time::{Duration, Instant};

use cleave_protocol::policy::RateLimit;

/// The state of one rate limit.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// The time at which the bucket is full again.
    full_at: Option<Instant>,
}

impl RateLimiter {
    /// Takes a token. The error is the time until there is one.
    pub fn try_take(&mut self, limit: RateLimit, now: Instant) -> Result<(), Duration> {
        let interval = Duration::from_millis(limit.period_ms) / limit.calls.max(1);
        let capacity = interval * limit.burst.max(1);
        // The limit can have changed, so the debt is cut to what this one allows.
        let debt = self
            .full_at
            .map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
            .min(capacity);
        let wait = (debt + interval).saturating_sub(capacity);
        self.full_at = Some(now + debt + if wait.is_zero() { interval } else { Duration::ZERO });
        if wait.is_zero() { Ok(()) } else { Err(wait) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: RateLimit = RateLimit {
        calls: 100,
        period_ms: 1_000,
        burst: 20,
    };

    #[test]
    fn lets_the_burst_through_and_then_the_rate() {
        let mut limiter = RateLimiter::default();
        let start = Instant::now();
        let at_once = (0..50).filter(|_| limiter.try_take(LIMIT, start).is_ok());
        assert_eq!(at_once.count(), 20);
        assert_eq!(limiter.try_take(LIMIT, start), Err(Duration::from_millis(10)));
        let times = (1..=5_000).map(|ms| start + Duration::from_millis(ms));
        assert_eq!(
            times.filter(|now| limiter.try_take(LIMIT, *now).is_ok()).count(),
            500
        );
    }

    #[test]
    fn higher_limit_applies_at_once() {
        let mut limiter = RateLimiter::default();
        let start = Instant::now();
        let daily = RateLimit {
            calls: 1,
            period_ms: 86_400_000,
            burst: 1,
        };
        assert_eq!(limiter.try_take(daily, start), Ok(()));
        let wait = limiter.try_take(LIMIT, start).unwrap_err();
        assert_eq!(wait, Duration::from_millis(10));
        assert_eq!(limiter.try_take(LIMIT, start + wait), Ok(()));
    }
}
