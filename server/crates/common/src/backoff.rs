//! `Backoff`: pauses between attempts that double up to a limit, plus jitter.

use std::time::Duration;

/// Largest share that is added to a pause at random, so that those who failed together do not retry together.
pub const JITTER: f64 = 0.2;

/// The pauses of a series of failed attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff from its first and its longest pause, both without jitter.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            failures: 0,
        }
    }

    /// Counts a failure and returns the pause after it.
    pub fn next_pause(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.pause_after(self.failures, rand::random())
    }

    /// Returns the pause after a number of failures (from 1). `random` is in 0..1. The jitter is whole milliseconds,
    /// so that pauses are readable in logs.
    pub fn pause_after(&self, failures: u32, random: f64) -> Duration {
        let doublings = failures.saturating_sub(1).min(31);
        let pause = self.first.saturating_mul(1 << doublings).min(self.longest);
        let jitter_ms = pause.as_millis() as f64 * JITTER * random.clamp(0.0, 1.0);
        pause.saturating_add(Duration::from_millis(jitter_ms as u64))
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Returns true if there was a failure since the last reset.
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

    #[test]
    fn pauses_double_up_to_the_limit() {
        let pauses = |random| [1, 2, 3, 4, 5, u32::MAX].map(|n| BACKOFF.pause_after(n, random).as_millis());
        assert_eq!(pauses(0.0), [100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(pauses(1.0), [120, 240, 480, 960, 1_200, 1_200]);
    }

    #[test]
    fn longest_pauses_differ_and_reset_starts_again() {
        let mut backoff = BACKOFF;
        let pauses: Vec<u128> = (0..50).map(|_| backoff.next_pause().as_millis()).collect();
        let longest: BTreeSet<_> = pauses[4..].iter().collect();
        assert!(longest.len() > 1 && longest.iter().all(|ms| (1_000..=1_200).contains(*ms)));
        assert!(backoff.has_failed());
        backoff.reset();
        assert!(!backoff.has_failed());
        assert!((100..=120).contains(&backoff.next_pause().as_millis()));
    }
}
