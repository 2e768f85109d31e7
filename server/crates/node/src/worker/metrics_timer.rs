//! `MetricsTimer`: decides when a child sends its counters to home: each second, and soon after a cold start.
//!
//! A load test warms up until the number of cold starts stands still, and then counts them in blocks of about a second.
//! With an old number, it would begin too early and count the starts of its warm-up.

use std::time::Duration;

use tokio::time::{Instant, Interval, interval, sleep_until};

const INTERVAL: Duration = Duration::from_secs(1);
/// Time in which further cold starts join the same report.
const EARLY_DELAY: Duration = Duration::from_millis(20);
/// Most early reports in an interval. Some handlers start an instance for each call.
const EARLY_MAX: u32 = 10;

pub(super) struct MetricsTimer {
    regular: Interval,
    early: Option<Instant>,
    early_count: u32,
}

impl MetricsTimer {
    pub(super) fn new() -> Self {
        Self {
            regular: interval(INTERVAL),
            early: None,
            early_count: 0,
        }
    }

    /// Waits for the time of the next report. Cancel-safe.
    pub(super) async fn due(&mut self, cold_start: impl Future<Output = ()>) {
        let early = async {
            if self.early.is_none() {
                cold_start.await;
            }
            sleep_until(*self.early.get_or_insert_with(|| Instant::now() + EARLY_DELAY)).await;
        };
        tokio::select! {
            _ = self.regular.tick() => self.early_count = 0,
            () = early, if self.early_count < EARLY_MAX => self.early_count += 1,
        }
        self.early = None;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn cold_starts_are_reported_early_but_not_without_end() {
        let start = Instant::now();
        let mut timer = MetricsTimer::new();
        timer.due(pending()).await;

        for count in 1..=EARLY_MAX {
            timer.due(ready(())).await;
            assert_eq!(start.elapsed(), EARLY_DELAY * count);
        }
        timer.due(ready(())).await;
        assert_eq!(start.elapsed(), INTERVAL);
        timer.due(pending()).await;
        assert_eq!(start.elapsed(), 2 * INTERVAL);
    }
}
