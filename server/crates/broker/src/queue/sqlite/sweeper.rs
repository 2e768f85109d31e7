//! The sweeper: wakes when the next lease or delay ends, and makes the writer end it.
//!
//! A message that becomes due earlier wakes it, so an idle node does not poll. A failed sweep is retried.

use std::time::Duration;

use cleave_common::shutdown::Tasks;
use cleave_queue_engines::Error;

use super::SqliteEngine;
use super::writer::RETENTION_CHECK_INTERVAL;

/// Maximum time between two sweeps. It is shorter if messages are kept for less time.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// Delay before a failed sweep is retried.
const SWEEP_RETRY_DELAY: Duration = Duration::from_secs(1);

impl SqliteEngine {
    /// Starts the sweeper. It stops with `tasks`.
    pub fn spawn_sweeper(&self, tasks: &Tasks) {
        let engine = self.clone();
        let token = tasks.token();
        tasks.spawn("queue-sweeper", async move {
            tokio::select! {
                biased;
                () = token.cancelled() => {}
                () = engine.run_sweeper() => {}
            }
        });
    }

    async fn run_sweeper(&self) {
        let interval = self.sweep_interval();
        loop {
            self.wait_until_due(interval).await;
            self.shared.begin_sweep();
            match self.sweep().await {
                Ok(result) => {
                    if result.expired > 0 {
                        tracing::debug!(messages = result.expired, "leases expired");
                    }
                    if let Some(due_ms) = result.next_due_ms {
                        self.shared.schedule_sweep(due_ms);
                    }
                }
                Err(Error::Closed) => return,
                Err(error) => {
                    tracing::warn!(%error, "queue sweep failed; retrying");
                    let retry_ms = self.shared.clock.unix_ms() + SWEEP_RETRY_DELAY.as_millis() as i64;
                    self.shared.schedule_sweep(retry_ms);
                }
            }
        }
    }

    /// Returns the time after which retention must be applied: the shortest time that anything is kept.
    fn sweep_interval(&self) -> Duration {
        let options = &self.shared.options;
        let queues = options.queues.values().chain([&options.default]);
        let topics = options.topics.values().map(|topic| topic.retention);
        let kept = queues.map(|queue| queue.keep_done).chain(topics).min();
        kept.unwrap_or(SWEEP_INTERVAL_MAX)
            .clamp(RETENTION_CHECK_INTERVAL, SWEEP_INTERVAL_MAX)
    }

    /// Waits until something is due, the clock was changed, or the interval has passed.
    async fn wait_until_due(&self, interval: Duration) {
        let clock = &self.shared.clock;
        let adjustment = clock.adjustment();
        let mut passed = std::pin::pin!(tokio::time::sleep(interval));
        loop {
            let due_ms = self.shared.next_sweep_ms();
            tokio::select! {
                // Reads the clock every second, so it is left out while nothing is due.
                () = clock.wait_until(due_ms, adjustment), if due_ms < i64::MAX => return,
                () = &mut passed => return,
                () = self.shared.sweep_changed() => {}
            }
        }
    }
}
