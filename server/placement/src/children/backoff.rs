//! `Backoff`: the pauses between a child's restarts. Pure.

use std::time::Duration;

use super::RestartPolicy;

/// A pause that doubles up to a limit.
#[derive(Debug)]
pub(super) struct Backoff {
    first: Duration,
    longest: Duration,
    reset_after: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff that starts with the first pause.
    pub(super) fn new(policy: &RestartPolicy) -> Self {
        Self {
            first: policy.first_pause,
            longest: policy.longest_pause,
            reset_after: policy.reset_after,
            next: policy.first_pause,
        }
    }

    /// Returns the pause after a run that lasted `ran`.
    pub(super) fn next(&mut self, ran: Duration) -> Duration {
        if ran >= self.reset_after {
            self.next = self.first;
        }
        let pause = self.next;
        self.next = (pause * 2).min(self.longest);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_and_resets_after_stable_run() {
        let mut backoff = Backoff::new(&RestartPolicy::default());
        let short = Duration::from_secs(29);
        let pauses: Vec<u128> = (0..9).map(|_| backoff.next(short).as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
        assert_eq!(backoff.next(Duration::from_secs(30)).as_millis(), 100);
        assert_eq!(backoff.next(short).as_millis(), 200);
    }
}
