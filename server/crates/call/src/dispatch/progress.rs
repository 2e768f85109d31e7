//! `Progress`: the deadline of an exchange with a streamed body, which moves while data arrives.
//!
//! Such an exchange can take long, so its whole time says nothing. The time without progress is limited instead. Each
//! node measures its own progress, because the clocks of two nodes are not comparable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Number of request bytes that count as progress, so that a client cannot occupy a handler with single bytes.
pub const PROGRESS_BYTES: u64 = 16 << 10;

/// Maximum duration of an exchange, whatever its progress.
pub const EXCHANGE_MAX: Duration = Duration::from_secs(60 * 60);

/// Time that a stream of server-sent events may pause, at least. Servers send their heartbeats every 15 to 30 s.
const EVENT_PAUSE: Duration = Duration::from_secs(60);

/// The moving deadline of one exchange.
#[derive(Debug)]
pub struct Progress {
    began: Instant,
    /// Longest time without progress.
    pause_us: AtomicU64,
    /// Time from `began` to the deadline.
    deadline_us: AtomicU64,
    /// Received bytes of the request, and their number when the deadline was last moved.
    request_bytes: AtomicU64,
    bytes_at_progress: AtomicU64,
    is_request_incomplete: AtomicBool,
}

impl Progress {
    /// Starts an exchange. The time until `deadline` is the longest time without progress.
    pub fn new(deadline: Instant) -> Arc<Self> {
        let began = now();
        let pause_us = micros(deadline.saturating_duration_since(began));
        Arc::new(Self {
            began,
            pause_us: AtomicU64::new(pause_us),
            deadline_us: AtomicU64::new(pause_us),
            request_bytes: AtomicU64::new(0),
            bytes_at_progress: AtomicU64::new(0),
            is_request_incomplete: AtomicBool::new(false),
        })
    }

    /// Returns when the exchange began on this node.
    pub fn began(&self) -> Instant {
        self.began
    }

    /// Records received bytes of the request. Every [`PROGRESS_BYTES`] move the deadline.
    pub fn record(&self, bytes: usize) {
        let received = self.request_bytes.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64;
        let counted = self.bytes_at_progress.load(Ordering::Relaxed);
        if received.saturating_sub(counted) >= PROGRESS_BYTES {
            self.extend();
        }
    }

    /// Returns the number of received bytes of the request.
    pub fn request_bytes(&self) -> u64 {
        self.request_bytes.load(Ordering::Relaxed)
    }

    /// Records that the reader of the request got an error instead of its end.
    pub fn mark_request_incomplete(&self) {
        self.is_request_incomplete.store(true, Ordering::Relaxed);
    }

    /// Returns true after [`Self::mark_request_incomplete`].
    pub fn is_request_incomplete(&self) -> bool {
        self.is_request_incomplete.load(Ordering::Relaxed)
    }

    /// Moves the deadline, at most to [`EXCHANGE_MAX`] after the start.
    pub fn extend(&self) {
        self.bytes_at_progress
            .store(self.request_bytes(), Ordering::Relaxed);
        let deadline_us = self.elapsed_us() + self.pause_us.load(Ordering::Relaxed);
        self.deadline_us
            .store(deadline_us.min(micros(EXCHANGE_MAX)), Ordering::Relaxed);
    }

    /// Shortens the longest time without progress to `pause_max`, from now on.
    pub fn limit_pause(&self, pause_max: Duration) {
        let pause_us = micros(pause_max);
        self.pause_us.fetch_min(pause_us, Ordering::Relaxed);
        self.deadline_us
            .fetch_min(self.elapsed_us() + pause_us, Ordering::Relaxed);
    }

    /// Allows the pauses of an event stream, if that is the `Content-Type` of the response.
    pub fn allow_pauses_of(&self, content_type: &[u8]) {
        let media_type = content_type.split(|byte| *byte == b';').next();
        if media_type.is_some_and(|name| name.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")) {
            self.pause_us.fetch_max(micros(EVENT_PAUSE), Ordering::Relaxed);
            self.extend();
        }
    }

    /// Returns the current deadline.
    pub fn deadline(&self) -> Instant {
        self.began + Duration::from_micros(self.deadline_us.load(Ordering::Relaxed))
    }

    /// Resolves when the deadline has passed without progress.
    pub async fn stalled(&self) {
        loop {
            let deadline = self.deadline();
            tokio::time::sleep_until(deadline.into()).await;
            if self.deadline() <= deadline {
                return;
            }
        }
    }

    fn elapsed_us(&self) -> u64 {
        micros(now().saturating_duration_since(self.began))
    }
}

/// Returns the time of tokio's clock, which tests can advance.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns a duration in µs, at most a year, so that sums cannot overflow.
fn micros(duration: Duration) -> u64 {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    duration.min(YEAR).as_micros() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn deadline_moves_only_with_enough_data() {
        let began = now();
        let progress = Progress::new(began + 10 * SECOND);
        tokio::time::advance(4 * SECOND).await;
        progress.record(PROGRESS_BYTES as usize - 1);
        assert_eq!(progress.deadline(), began + 10 * SECOND);
        progress.record(1);
        assert_eq!(progress.deadline(), began + 14 * SECOND);
        progress.record(PROGRESS_BYTES as usize - 1);
        assert_eq!(progress.deadline(), began + 14 * SECOND, "the count begins again");
        progress.limit_pause(2 * SECOND);
        assert_eq!(progress.deadline(), began + 6 * SECOND);
        tokio::time::advance(SECOND).await;
        progress.extend();
        assert_eq!(progress.deadline(), began + 7 * SECOND);
        progress.stalled().await;
        assert!(now() >= began + 7 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn only_event_streams_may_pause_for_a_minute() {
        for (content_type, timeout, pause) in [
            ("text/event-stream", 10, 60),
            ("Text/Event-Stream ; charset=utf-8", 10, 60),
            ("text/event-stream", 90, 90),
            ("text/event-streams", 10, 10),
            ("text/plain; like=text/event-stream", 10, 10),
        ] {
            let progress = Progress::new(now() + timeout * SECOND);
            progress.allow_pauses_of(content_type.as_bytes());
            assert_eq!(progress.deadline(), now() + pause * SECOND, "{content_type}");
            tokio::time::advance(SECOND).await;
            progress.extend();
            assert_eq!(progress.deadline(), now() + pause * SECOND, "{content_type}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn exchange_ends_after_its_maximum_time() {
        let began = now();
        let progress = Progress::new(began + 600 * SECOND);
        while now() < began + EXCHANGE_MAX - 60 * SECOND {
            tokio::time::advance(60 * SECOND).await;
            progress.extend();
        }
        assert_eq!(progress.deadline(), began + EXCHANGE_MAX);
    }
}
