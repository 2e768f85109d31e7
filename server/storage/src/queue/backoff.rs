//! `UnavailableBackoff`: the pauses of a queue whose handler is unavailable. Pure. Messages have their own backoff,
//! `messaging::Backoff`.

use std::time::Duration;

/// First pause.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest pause. It bounds the time to detect a handler that returned without a notification.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Backoff of a queue whose handler is unavailable. Pauses double until an attempt runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnavailableBackoff {
    pauses: u32,
}

impl UnavailableBackoff {
    /// Returns the next pause.
    pub fn next_pause(&mut self) -> Duration {
        let pause = PAUSE_MIN.saturating_mul(1 << self.pauses.min(16)).min(PAUSE_MAX);
        self.pauses = self.pauses.saturating_add(1);
        pause
    }

    /// Ends the backoff because the handler is available.
    pub fn reset(&mut self) {
        self.pauses = 0;
    }

    /// Returns true if the handler was unavailable at the last attempt.
    pub fn is_unavailable(&self) -> bool {
        self.pauses > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_five_seconds_and_reset() {
        let mut backoff = UnavailableBackoff::default();
        let pauses: Vec<u128> = (0..8).map(|_| backoff.next_pause().as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        assert!(backoff.is_unavailable());
        backoff.reset();
        assert!(!backoff.is_unavailable());
        assert_eq!(backoff.next_pause(), PAUSE_MIN);
    }
}
