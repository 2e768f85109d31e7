//! `Backoff`: the delay between two attempts of a message. Pure: randomness and time are parameters.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Maximum delay between two attempts of a message.
pub const BACKOFF_MAX: Duration = Duration::from_secs(15 * 60);

/// Growth of the delay with each failed attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Growth {
    /// The delay doubles, up to [`BACKOFF_MAX`].
    #[default]
    Exponential,
    /// The delay stays the same.
    Fixed,
}

/// Delay after a failed attempt, plus up to 20 % jitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// Delay after the first failed attempt.
    pub first: Duration,
    pub growth: Growth,
}

impl Backoff {
    /// Creates a backoff that doubles with each attempt.
    pub fn exponential(first: Duration) -> Self {
        Self {
            first,
            growth: Growth::Exponential,
        }
    }

    /// Returns the delay after the failed attempt number `attempt` (from 1). `random` is in 0..1. The result is at most
    /// [`BACKOFF_MAX`], or the first delay if that is longer.
    pub fn delay(self, attempt: u32, random: f64) -> Duration {
        let longest = BACKOFF_MAX.max(self.first);
        let failures = match self.growth {
            Growth::Fixed => 1,
            Growth::Exponential => attempt,
        };
        let pauses = cleave_common::backoff::Backoff::new(self.first, longest);
        pauses.pause_after(failures, random).min(longest)
    }
}

/// Decision about a message after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryDecision {
    /// The message is tried again.
    Retry {
        /// Time of the next attempt, in ms since the Unix epoch.
        due_ms: i64,
    },
    /// The message has used all its tries.
    Dead,
}

/// Decides about a message after its failed attempt number `attempt` (from 1) of `tries`. `random` is in 0..1.
pub fn after_failure(now_ms: i64, attempt: u32, tries: u32, backoff: Backoff, random: f64) -> RetryDecision {
    if attempt >= tries {
        return RetryDecision::Dead;
    }
    let delay = backoff.delay(attempt, random);
    RetryDecision::Retry {
        due_ms: now_ms.saturating_add(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEN: Duration = Duration::from_secs(10);

    #[test]
    fn exponential_delays_double_up_to_the_cap() {
        let backoff = Backoff::exponential(TEN);
        let seconds: Vec<u64> = (1..=9)
            .map(|attempt| backoff.delay(attempt, 0.0).as_secs())
            .collect();
        assert_eq!(seconds, [10, 20, 40, 80, 160, 320, 640, 900, 900]);
        assert_eq!(backoff.delay(u32::MAX, 1.0), BACKOFF_MAX);
        assert_eq!(Backoff::exponential(Duration::ZERO).delay(3, 1.0), Duration::ZERO);
    }

    #[test]
    fn fixed_delays_stay_the_same() {
        let backoff = Backoff {
            first: TEN,
            growth: Growth::Fixed,
        };
        assert!((1..=9).all(|attempt| backoff.delay(attempt, 0.0) == TEN));
    }

    #[test]
    fn jitter_adds_at_most_a_fifth() {
        for random in [0.0, 0.3, 0.999, 1.0] {
            let delay = Backoff::exponential(TEN).delay(1, random);
            assert!((TEN..=TEN.mul_f64(1.2)).contains(&delay), "{random}: {delay:?}");
        }
    }

    #[test]
    fn message_is_dead_after_last_try() {
        let decide = |attempt, tries| after_failure(0, attempt, tries, Backoff::exponential(TEN), 0.0);
        assert_eq!(decide(1, 3), RetryDecision::Retry { due_ms: 10_000 });
        assert_eq!(decide(2, 3), RetryDecision::Retry { due_ms: 20_000 });
        for (attempt, tries) in [(3, 3), (1, 1), (4, 3)] {
            assert_eq!(decide(attempt, tries), RetryDecision::Dead);
        }
    }
}
