//! `Clock`: the only reader of wall time.
//!
//! Wall time is a reading of the system clock that is advanced on the monotonic clock, so timestamps of one node keep
//! their order. The system clock is read again several times a second, because it can jump. It jumps after a system
//! sleep, during which the monotonic clock stands still, and when a user or NTP sets it.
//!
//! A jump forward is applied at once. A jump back of up to [`SLEW_MAX`] is slewed: time runs at half speed until both
//! clocks agree. A larger jump back is applied in one step. [`Clock::steady_ns`] never jumps.
//!
//! On Linux, another monotonic clock also counts during sleep. It tells how much of a jump is sleep, and how much is a
//! correction of a wrong clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;

/// Shortest interval between two reads of the system clock.
const SYNC_INTERVAL: Duration = Duration::from_millis(100);
/// Smallest difference between the two clocks that counts. Reading both takes a few µs, or longer if the thread is
/// preempted.
const CLOCK_DIFFERENCE_MIN: Duration = Duration::from_millis(1);
/// Two readings this close to each other count as simultaneous.
const READING_GAP_MAX: Duration = Duration::from_micros(100);
/// Largest backward jump that is slewed, at half speed. Slewing more would leave timestamps wrong for too long.
pub const SLEW_MAX: Duration = Duration::from_secs(1);
/// Interval at which [`Clock::wait_until`] reads the clock.
const WAIT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Smallest jump that ends [`Clock::wait_until`] early, in ms.
const WAIT_JUMP_MIN_MS: i64 = 1_000;

/// A source of wall time. Clones share the source.
#[derive(Debug, Clone)]
pub struct Clock(Source);

#[derive(Debug, Clone)]
enum Source {
    System(Arc<SystemClock>),
    Test(Arc<TestClock>),
}

/// The system clock, advanced on the monotonic clock.
#[derive(Debug)]
struct SystemClock {
    start: Anchor,
    anchor: ArcSwap<Anchor>,
    /// Time of the next read of the system clock, in ns after `start`.
    next_sync_ns: AtomicU64,
}

#[derive(Debug)]
struct TestClock {
    steady_ns: AtomicU64,
    adjustment_ns: AtomicI64,
    slept_ns: AtomicU64,
}

/// The sum of all jumps of wall time in a period, in ms. Forward is positive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Adjustment {
    /// All jumps, including those after sleep.
    pub total_ms: i64,
    /// The time that the machine slept.
    pub slept_ms: i64,
}

impl Adjustment {
    /// Returns the part that corrected a wrong clock.
    pub fn correction_ms(self) -> i64 {
        self.total_ms - self.slept_ms
    }

    /// Returns the adjustment since `earlier`.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            total_ms: self.total_ms - earlier.total_ms,
            slept_ms: self.slept_ms - earlier.slept_ms,
        }
    }
}

/// A moment on both clocks, from which other times are computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Anchor {
    at: Instant,
    unix_ns: u64,
    /// Period after `at` in which time runs at half speed, in ns.
    slew_ns: u64,
    /// Time that the machine slept since it was started, in ns.
    slept_ns: u64,
}

impl Anchor {
    /// Reads both clocks. Also returns the duration of the read, which is the largest possible error of the pair.
    #[expect(clippy::disallowed_methods, reason = "the one reader of wall time")]
    fn read() -> (Self, Duration) {
        let slept_ns = read_sleep_ns();
        let at = Instant::now();
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let read = Self {
            at,
            unix_ns: unix.as_nanos() as u64,
            slew_ns: 0,
            slept_ns,
        };
        (read, at.elapsed())
    }

    fn unix_ns(&self, at: Instant) -> u64 {
        match at.checked_duration_since(self.at) {
            Some(since) => {
                let since = since.as_nanos() as u64;
                self.unix_ns + since - since.min(self.slew_ns) / 2
            }
            None => self.unix_ns.saturating_sub((self.at - at).as_nanos() as u64),
        }
    }

    /// Returns a new anchor if the clocks read something else than this anchor predicts.
    fn corrected(&self, read: &Self, read_time: Duration) -> Option<Self> {
        let slewed_ns = self.unix_ns(read.at);
        let since = read.at.saturating_duration_since(self.at).as_nanos() as u64;
        let left = self.slew_ns.saturating_sub(since) / 2;
        // The wall time after the current slew.
        let expected = slewed_ns.saturating_sub(left);
        if read.unix_ns.abs_diff(expected) <= (CLOCK_DIFFERENCE_MIN + read_time).as_nanos() as u64 {
            return None;
        }
        let ahead = slewed_ns.saturating_sub(read.unix_ns);
        if ahead > 0 && ahead <= SLEW_MAX.as_nanos() as u64 {
            return Some(Self {
                at: read.at,
                unix_ns: slewed_ns,
                slew_ns: 2 * ahead,
                slept_ns: read.slept_ns,
            });
        }
        Some(*read)
    }
}

/// Returns the time that the machine slept since it was started. If that is not known, sleep looks like a correction of
/// the clock.
fn read_sleep_ns() -> u64 {
    cleave_os::system()
        .suspended_time()
        .map_or(0, |time| time.as_nanos() as u64)
}

impl SystemClock {
    fn new() -> Self {
        // The thread can be preempted between the two reads, so a few attempts are made.
        let mut reads = (0..8).map(|_| Anchor::read());
        let exact = reads.find(|(_, read_time)| *read_time < READING_GAP_MAX);
        let (start, _) = exact.unwrap_or_else(Anchor::read);
        Self {
            start,
            anchor: ArcSwap::from_pointee(start),
            next_sync_ns: AtomicU64::new(SYNC_INTERVAL.as_nanos() as u64),
        }
    }

    /// Reads the system clock if that is due. Only one thread does so.
    fn sync_if_due(&self, now: Instant) {
        let now_ns = now.saturating_duration_since(self.start.at).as_nanos() as u64;
        let due_ns = self.next_sync_ns.load(Ordering::Relaxed);
        if now_ns < due_ns {
            return;
        }
        let next_ns = now_ns + SYNC_INTERVAL.as_nanos() as u64;
        let is_ours =
            self.next_sync_ns
                .compare_exchange(due_ns, next_ns, Ordering::Relaxed, Ordering::Relaxed);
        if is_ours.is_err() {
            return;
        }
        let (read, read_time) = Anchor::read();
        if let Some(anchor) = self.anchor.load().corrected(&read, read_time) {
            self.anchor.store(Arc::new(anchor));
        }
    }

    fn unix_ns(&self, at: Instant) -> u64 {
        self.sync_if_due(at);
        self.anchor.load().unix_ns(at)
    }
}

impl Clock {
    /// Returns a clock that follows the system clock.
    pub fn system() -> Self {
        Self(Source::System(Arc::new(SystemClock::new())))
    }

    /// Returns a clock with a fresh reading of the system clock, which can be earlier than times returned before. A
    /// test clock returns a clone of itself.
    #[must_use]
    pub fn reread(&self) -> Self {
        match self.0 {
            Source::System(_) => Self::system(),
            Source::Test(_) => self.clone(),
        }
    }

    /// Returns a test clock that stands still until [`Clock::advance`].
    pub fn test(unix_ms: u64) -> Self {
        Self(Source::Test(Arc::new(TestClock {
            steady_ns: AtomicU64::new(unix_ms * 1_000_000),
            adjustment_ns: AtomicI64::new(0),
            slept_ns: AtomicU64::new(0),
        })))
    }

    /// Advances a test clock. Has no effect on the system clock.
    pub fn advance(&self, by: Duration) {
        if let Source::Test(test_clock) = &self.0 {
            test_clock
                .steady_ns
                .fetch_add(by.as_nanos() as u64, Ordering::SeqCst);
        }
    }

    /// Shifts the wall time of a test clock while its steady time stands still. Has no effect on the system clock.
    pub fn adjust(&self, by_ms: i64) {
        if let Source::Test(test_clock) = &self.0 {
            test_clock
                .adjustment_ns
                .fetch_add(by_ms * 1_000_000, Ordering::SeqCst);
        }
    }

    /// Advances the wall time of a test clock as if the machine slept: its steady time stands still. Has no effect on the
    /// system clock.
    pub fn sleep(&self, by: Duration) {
        if let Source::Test(test_clock) = &self.0 {
            let by_ns = by.as_nanos() as u64;
            test_clock.slept_ns.fetch_add(by_ns, Ordering::SeqCst);
            test_clock
                .adjustment_ns
                .fetch_add(by_ns.cast_signed(), Ordering::SeqCst);
        }
    }

    /// Returns the wall time in nanoseconds since the Unix epoch.
    pub fn unix_ns(&self) -> u64 {
        self.unix_ns_at(Instant::now())
    }

    /// Converts a moment to nanoseconds since the Unix epoch. A test clock ignores `at` and returns its current time.
    pub fn unix_ns_at(&self, at: Instant) -> u64 {
        match &self.0 {
            Source::System(system_clock) => system_clock.unix_ns(at),
            Source::Test(test_clock) => {
                let steady_ns = test_clock.steady_ns.load(Ordering::SeqCst);
                steady_ns.saturating_add_signed(test_clock.adjustment_ns.load(Ordering::SeqCst))
            }
        }
    }

    /// Returns the wall time in milliseconds since the Unix epoch, as databases have it.
    pub fn unix_ms(&self) -> i64 {
        self.now_ms().cast_signed()
    }

    /// Returns the wall time in milliseconds since the Unix epoch, as the API has it.
    pub fn now_ms(&self) -> u64 {
        self.unix_ns() / 1_000_000
    }

    /// Waits until a wall time in milliseconds since the Unix epoch. Ends earlier if wall time has jumped by a second or
    /// more since `adjustment`, because what the caller waits for can have changed.
    ///
    /// Reads the clock every second, because a timer does not notice that the machine slept or that its clock was set.
    pub async fn wait_until(&self, unix_ms: i64, adjustment: Adjustment) {
        loop {
            let wait_ms = unix_ms.saturating_sub(self.unix_ms());
            let jump_ms = self.adjustment().since(adjustment).total_ms;
            if wait_ms <= 0 || jump_ms.abs() >= WAIT_JUMP_MIN_MS {
                return;
            }
            let wait = Duration::from_millis(wait_ms.unsigned_abs());
            tokio::time::sleep(wait.min(WAIT_POLL_INTERVAL)).await;
        }
    }

    /// Returns nanoseconds on a scale that starts as wall time and never jumps. Use it for rates and durations.
    pub fn steady_ns(&self) -> u64 {
        match &self.0 {
            Source::System(system_clock) => system_clock.start.unix_ns(Instant::now()),
            Source::Test(test_clock) => test_clock.steady_ns.load(Ordering::SeqCst),
        }
    }

    /// Returns the sum of all jumps of wall time since the start.
    pub fn adjustment(&self) -> Adjustment {
        let (total_ns, slept_ns) = match &self.0 {
            Source::System(system_clock) => {
                let now = Instant::now();
                system_clock.sync_if_due(now);
                // Both parts come from the same reading.
                let anchor = system_clock.anchor.load();
                let start = &system_clock.start;
                let total_ns = i128::from(anchor.unix_ns(now)) - i128::from(start.unix_ns(now));
                (total_ns as i64, anchor.slept_ns.saturating_sub(start.slept_ns))
            }
            Source::Test(test_clock) => (
                test_clock.adjustment_ns.load(Ordering::SeqCst),
                test_clock.slept_ns.load(Ordering::SeqCst),
            ),
        };
        Adjustment {
            total_ms: total_ns / 1_000_000,
            slept_ms: (slept_ns / 1_000_000).cast_signed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const HOUR: u64 = 3_600 * SECOND;

    /// Returns a reading of both clocks, taken `after` an anchor.
    fn reading(anchor: &Anchor, after: Duration, unix_ns: u64) -> Anchor {
        Anchor {
            at: anchor.at + after,
            unix_ns,
            slew_ns: 0,
            slept_ns: 0,
        }
    }

    fn anchor() -> Anchor {
        Anchor {
            at: Instant::now(),
            unix_ns: 500_000 * HOUR,
            slew_ns: 0,
            slept_ns: 0,
        }
    }

    #[test]
    fn system_time_never_goes_back() {
        let clock = Clock::system();
        let first = clock.unix_ns();
        assert!(clock.unix_ns() >= first);
        assert!(first > 1_700_000_000_000_000_000);
        let now = Instant::now();
        let earlier = now - Duration::from_millis(1);
        assert_eq!(clock.unix_ns_at(now) - clock.unix_ns_at(earlier), 1_000_000);
    }

    #[test]
    fn small_difference_is_ignored() {
        let start = anchor();
        let after = Duration::from_secs(86_400);
        let read = reading(&start, after, start.unix_ns + 24 * HOUR + 900_000);
        assert_eq!(start.corrected(&read, Duration::ZERO), None);
        // A read that was preempted between the clocks is less accurate.
        let late = reading(&start, after, start.unix_ns + 24 * HOUR + 30_000_000);
        assert_eq!(start.corrected(&late, Duration::from_millis(40)), None);
        assert!(start.corrected(&late, Duration::ZERO).is_some());
    }

    #[test]
    fn forward_jump_applies_at_once() {
        let start = anchor();
        let read = reading(&start, Duration::from_secs(1), start.unix_ns + 50 * HOUR);
        let next = start.corrected(&read, Duration::ZERO).expect("it jumped");
        assert_eq!(next.unix_ns(read.at), start.unix_ns + 50 * HOUR);
        assert_eq!(next.corrected(&read, Duration::ZERO), None);
    }

    #[test]
    fn large_backward_change_steps_once() {
        let start = anchor();
        let read = reading(&start, Duration::from_secs(1), start.unix_ns - 2 * HOUR);
        let next = start.corrected(&read, Duration::ZERO).expect("it jumped");
        assert_eq!(next.unix_ns(read.at), start.unix_ns - 2 * HOUR);
        assert_eq!(
            next.unix_ns(read.at + Duration::from_secs(1)),
            start.unix_ns - 2 * HOUR + SECOND
        );
    }

    #[test]
    fn small_backward_change_is_slewed() {
        let start = anchor();
        let ahead = 400_000_000;
        let wall = |after: Duration| start.unix_ns + after.as_nanos() as u64 - ahead;
        let mut anchor = start;
        let mut last = start.unix_ns;
        for step in 1..=30 {
            let after = Duration::from_millis(50 * step);
            let read = reading(&start, after, wall(after));
            if let Some(next) = anchor.corrected(&read, Duration::ZERO) {
                assert_eq!(step, 1, "one correction is enough");
                anchor = next;
            }
            let now = anchor.unix_ns(read.at);
            assert!(now > last, "step {step}");
            last = now;
        }
        assert_eq!(last, wall(Duration::from_millis(1_500)));
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_in_time_although_the_machine_slept() {
        let clock = Clock::test(1_000);
        let adjustment = clock.adjustment();
        let mut waiting = std::pin::pin!(clock.wait_until(60_000, adjustment));
        let hour = Duration::from_secs(3_600);
        assert!(tokio::time::timeout(hour, &mut waiting).await.is_err());
        clock.sleep(Duration::from_secs(59));
        waiting.await;
        clock.adjust(-7_200_000);
        clock.wait_until(60_000, adjustment).await;
    }

    #[test]
    fn test_clock_moves_only_when_advanced() {
        let clock = Clock::test(1_000);
        let clone = clock.clone();
        assert_eq!(clock.unix_ms(), 1_000);
        clock.advance(Duration::from_millis(250));
        assert_eq!(clone.unix_ms(), 1_250);
        clock.adjust(-500);
        assert_eq!((clone.unix_ms(), clone.adjustment().total_ms), (750, -500));
        clock.sleep(Duration::from_secs(3));
        assert_eq!(clone.unix_ms(), 3_750);
        assert_eq!(clone.adjustment().slept_ms, 3_000);
        assert_eq!(clone.adjustment().correction_ms(), -500);
        assert_eq!(clone.steady_ns(), 1_250_000_000);
    }
}
