//! `QueueReader`: reads the number of messages in the queues of a server at regular times.
//!
//! Only messages count that a consumer could process now. Those that wait for a delay or for their next attempt do not,
//! and neither do those of a queue that nothing processes.

use std::time::{Duration, Instant};

use cleave_load_generator::stop::Stop;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::Queue;

use crate::node::api::{Api, Freshness};
use crate::reports::peak::QueueDepth;

/// Longest time to wait until the queues are empty.
const EMPTY_TIMEOUT: Duration = Duration::from_secs(600);

impl QueueDepth {
    fn from_queues(queues: &[Queue]) -> Self {
        let processed = queues.iter().filter(|queue| queue.obstacle().is_none());
        processed.fold(Self::default(), |depth, queue| Self {
            messages: depth.messages + queue.ready + queue.leased + queue.lag,
            oldest_ms: depth.oldest_ms.max(queue.oldest_ready_ms),
            ..depth
        })
    }
}

/// Reads the queues of a server.
#[derive(Debug)]
pub(super) struct QueueReader {
    api: Api,
    interval: Duration,
    next: Instant,
    depths: Vec<(Instant, QueueDepth)>,
}

impl QueueReader {
    /// Creates a reader that uses this API. `interval` is the time between two readings.
    pub(super) fn new(api: Api, interval: Duration) -> Self {
        Self {
            api,
            interval,
            next: Instant::now(),
            depths: Vec::new(),
        }
    }

    /// Waits for the time of the next reading, and reads. An error leaves a gap. Can be cancelled at any time.
    pub(super) async fn read_next(&mut self) -> anyhow::Result<QueueDepth> {
        tokio::time::sleep_until(self.next.into()).await;
        let now = Instant::now();
        self.next = now + self.interval;
        let queues = self.api.fetch(&endpoints::QUEUES).await?;
        if let Some(queue) = queues.items.iter().find(|queue| queue.uncounted) {
            anyhow::bail!(
                "the queue engine of `{}` does not respond; see `cleave queue ls`",
                queue.name
            );
        }
        let mut depth = QueueDepth::from_queues(&queues.items);
        // The list of queues leaves out the messages that have been passed on to a side.
        if let Some(side) = self.api.side_figures(Freshness::LastReport).await? {
            depth.messages += side.backlog.messages;
            depth.oldest_ms = depth.oldest_ms.max(side.backlog.oldest_ms);
        }
        self.depths.push((now, depth));
        Ok(depth)
    }

    /// Reads until the queues are empty. Ends early after an error, after ten minutes, or at `stop`.
    pub(super) async fn read_until_empty(&mut self, stop: &Stop) {
        let deadline = Instant::now() + EMPTY_TIMEOUT;
        while Instant::now() < deadline {
            let read = stop.or_stopped(self.read_next()).await;
            if !matches!(read, Some(Ok(depth)) if depth.messages > 0) {
                return;
            }
        }
    }

    /// Returns the readings from `start` on, which is the start of the recorded part.
    pub(super) fn into_depths(self, start: Instant) -> Vec<QueueDepth> {
        let depths = self.depths.into_iter().filter_map(|(at, depth)| {
            let seconds = at.checked_duration_since(start)?.as_secs_f64();
            Some(QueueDepth {
                // Milliseconds are precise enough, and short in JSON.
                seconds: (seconds * 1e3).round() / 1e3,
                ..depth
            })
        });
        depths.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(ready: u64, leased: u64, delayed: u64, paused: bool) -> Queue {
        serde_json::from_value(serde_json::json!({
            "name": "orders", "ready": ready, "delayed": delayed, "leased": leased, "dead": 9, "done": 9,
            "failed_attempts": 0, "oldest_ready_ms": ready * 10, "enqueue_rate_per_s": 0.0, "done_rate_per_s": 0.0,
            "tries": 3, "paused": paused, "without_consumer": false, "lag": 0, "messages_max": 1_000_000,
        }))
        .unwrap()
    }

    #[test]
    fn only_messages_that_can_be_processed_count() {
        let queues = [
            queue(5, 2, 7, false),
            queue(3, 0, 0, false),
            queue(900, 0, 0, true),
        ];
        let depth = QueueDepth::from_queues(&queues);
        assert_eq!((depth.messages, depth.oldest_ms), (10, 50));
        assert_eq!(QueueDepth::from_queues(&[]), QueueDepth::default());
    }
}
