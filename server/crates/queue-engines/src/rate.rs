//! `RatePerSecond`: the rule by which all engines limit a rate. Pure: the time is a parameter.
//!
//! Attempts are spread evenly: `20/s` starts one every 50 ms. A pause saves nothing up, except that the attempts of at
//! most [`TOGETHER_US`] can start together. Otherwise each lease would get only one message.
//!
//! Redis and Postgres apply the rule in the server, in `redis/lua/queue.lua` and in the function `cleave.lease`.

use std::time::Duration;

/// Longest period whose attempts can start together.
const TOGETHER_US: i64 = 20_000;

/// Maximum number of events per second, above 0. Fractions are possible: 0.5 is one event every two seconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RatePerSecond(pub f64);

impl RatePerSecond {
    /// Returns the time between two events.
    pub fn interval(self) -> Duration {
        Duration::try_from_secs_f64(self.0.recip()).unwrap_or(Duration::MAX)
    }

    /// Returns how many of the `wanted` attempts can start now, and the value of `free_us` after them.
    ///
    /// `free_us` is the time from which the next attempt may start. It is 0 before the first one.
    pub fn take_starts(self, free_us: i64, now_us: i64, wanted: u32) -> (u32, i64) {
        if free_us > now_us || wanted == 0 {
            return (0, free_us);
        }
        let interval_us =
            i64::try_from(self.interval().as_nanos().div_ceil(1_000).max(1)).unwrap_or(i64::MAX);
        // A consumer that comes a little late does not lower the rate.
        let first_us = free_us.max(now_us - (TOGETHER_US - interval_us).max(0));
        let starts = ((now_us - first_us) / interval_us + 1).min(wanted.into());
        (
            starts as u32,
            first_us.saturating_add(interval_us.saturating_mul(starts)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of starts for a consumer that asks for all at these times.
    fn starts(rate: f64, times_ms: impl IntoIterator<Item = i64>) -> Vec<u32> {
        let mut free_us = 0;
        let take = |time_ms: i64| {
            let starts;
            (starts, free_us) = RatePerSecond(rate).take_starts(free_us, (time_ms + 1_000) * 1_000, u32::MAX);
            starts
        };
        times_ms.into_iter().map(take).collect()
    }

    #[test]
    fn pause_saves_only_the_attempts_that_start_together() {
        assert_eq!(starts(20.0, [0, 49, 50, 5_000, 5_049]), [1, 0, 1, 1, 0]);
        assert_eq!(starts(1_000.0, [0, 0, 3, 5_000]), [20, 0, 3, 20]);
        assert_eq!(starts(1e-300, [0, 1 << 40]), [1, 0]);
    }

    #[test]
    fn late_consumer_gets_the_whole_rate() {
        let total: u32 = starts(500.0, (0..=7_000).step_by(7)).iter().sum();
        assert_eq!(total, 10 + 3_500);
    }
}
