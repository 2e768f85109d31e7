//! What keeps engines working on a slow link: limits of the bytes in flight, and timeouts that measure silence.
//!
//! Answers of one connection wait for each other, and leases run out meanwhile. So a backlog is read in small parts. A
//! message that exceeds a limit travels alone.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

/// Size from which one answer gets no further messages. Client libraries show no progress within an answer.
pub(crate) const ANSWER_BYTES_MAX: usize = 128 << 10;
/// Size of the records that are read at the same time.
pub(crate) const READ_BYTES_MAX: usize = 256 << 10;
/// Factor by which the number of records of unknown sizes grows from one read to the next.
const GROWTH: usize = 8;

/// Limits the bytes in flight. Those who wait keep their order.
#[derive(Debug)]
pub(crate) struct Window {
    bytes_max: usize,
    free: Semaphore,
}

impl Window {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            free: Semaphore::new(bytes_max),
        }
    }

    /// Waits until a transfer can begin. The result must be kept until it has ended.
    pub(crate) async fn reserve(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes.min(self.bytes_max)).expect("windows are much smaller than 4 GiB");
        self.free
            .acquire_many(bytes)
            .await
            .expect("a window is never closed")
    }
}

/// Time at which data last arrived.
#[derive(Debug)]
pub(crate) struct Activity(Mutex<Instant>);

impl Activity {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    pub(crate) fn note(&self) {
        *self.0.lock() = Instant::now();
    }

    /// Waits until nothing has arrived for this long. Earlier silence does not count.
    pub(crate) async fn silence(&self, length: Duration) {
        let mut since = Instant::now();
        loop {
            sleep_until(since + length).await;
            let last = *self.0.lock();
            if last <= since {
                return;
            }
            since = last;
        }
    }
}

/// Returns how many of the first items fit into `bytes_max`. The first one always does.
pub(crate) fn fitting(sizes: impl Iterator<Item = usize>, bytes_max: usize) -> usize {
    let mut total = 0;
    let fits = |(index, bytes): &(usize, usize)| {
        total += bytes;
        *index == 0 || total <= bytes_max
    };
    sizes.enumerate().take_while(fits).count()
}

/// Returns how many records of unknown sizes to read at the same time, after `count` of them had `bytes` in all.
pub(crate) fn next_count(count: usize, bytes: usize) -> usize {
    (count * READ_BYTES_MAX / bytes.max(1)).min(count * GROWTH).max(1)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_arrival() {
        let activity = Activity::new();
        sleep(Duration::from_secs(60)).await;
        let begun = Instant::now();
        let arrivals = async {
            for _ in 0..100 {
                sleep(Duration::from_secs(9)).await;
                activity.note();
            }
        };

        tokio::join!(arrivals, activity.silence(Duration::from_secs(10)));
        assert_eq!(begun.elapsed(), Duration::from_secs(910));
    }

    #[tokio::test]
    async fn large_message_travels_alone() {
        let window = Window::new(10);
        let large = window.reserve(99).await;
        assert!(window.reserve(1).now_or_never().is_none());
        drop(large);
        assert!(window.reserve(1).now_or_never().is_some());

        assert_eq!(fitting([99, 1].into_iter(), 10), 1);
        assert_eq!(fitting([4, 6, 99, 0].into_iter(), 10), 2);
        assert_eq!(next_count(8, 99 * READ_BYTES_MAX), 1);
        assert_eq!(next_count(1, 0), GROWTH);
    }
}
