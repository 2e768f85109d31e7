//! `Clock`: the time of the server. So delays and leases do not depend on the clocks of the machines.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Duration of a request after which its answer is too inexact.
const REQUEST_MAX: Duration = Duration::from_millis(100);

/// Time of the server, measured with answers that contain it.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// An instant and the server's time at that instant, in ms since the Unix epoch.
    measured: Mutex<Option<(Instant, i64)>>,
}

impl Clock {
    /// Sets the time from an answer that has just arrived. `sent` is when its request was sent.
    pub(crate) fn set(&self, sent: Instant, server_ms: i64) {
        let mut measured = self.measured.lock();
        let duration = sent.elapsed();
        // Also an inexact answer shows that the clock of the server was changed, or that this machine has slept.
        let is_wrong = |(instant, known_ms): (Instant, i64)| {
            let known_now_ms = known_ms.saturating_add(to_ms(instant.elapsed()));
            let difference_ms = known_now_ms.saturating_sub(server_ms).saturating_abs();
            difference_ms > to_ms(duration + REQUEST_MAX)
        };
        if duration <= REQUEST_MAX || measured.is_none_or(is_wrong) {
            // The server read its clock between request and answer, most likely in the middle.
            *measured = Some((sent + duration / 2, server_ms));
        }
    }

    /// Returns the time of the server in ms since the Unix epoch, or 0 before the first measurement.
    pub(crate) fn now_ms(&self) -> i64 {
        let measured = *self.measured.lock();
        measured.map_or(0, |(instant, server_ms)| {
            server_ms.saturating_add(to_ms(instant.elapsed()))
        })
    }
}

/// Converts a duration to ms, at most [`i64::MAX`].
pub(crate) fn to_ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_answer_only_corrects_a_wrong_time() {
        let clock = Clock::default();
        let slow = Instant::now() - Duration::from_secs(1);
        clock.set(slow, 50_000);
        let first_ms = clock.now_ms();
        assert!(first_ms >= 50_500, "the answer is a second old at most");
        clock.set(slow, 50_300);
        assert!((first_ms..first_ms + 10_000).contains(&clock.now_ms()));
        for changed_ms in [90_000, 10_000] {
            clock.set(slow, changed_ms);
            assert!((changed_ms..changed_ms + 10_000).contains(&clock.now_ms()));
        }
    }
}
