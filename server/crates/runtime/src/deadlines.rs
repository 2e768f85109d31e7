//! `Deadlines`: wakes waiting calls at their deadlines, from a thread of its own.
//!
//! The async runtime's timers have a resolution of one millisecond and round up twice. A guest that waits for a CPU
//! permit would exceed its deadline by up to two ticks. Most calls end long before their deadline, so their timers are
//! removed without waking the thread.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::thread::{self, JoinHandle, Thread};
use std::time::Instant;

use parking_lot::Mutex;

/// The pending timers, and the thread that wakes their tasks.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    timers: Mutex<PendingTimers>,
    thread: OnceLock<Thread>,
}

#[derive(Debug, Default)]
struct PendingTimers {
    wakers: BTreeMap<(Instant, u64), Waker>,
    next: u64,
    /// The time until which the thread sleeps, or has slept. `None` means that it waits to be woken.
    sleeps_until: Option<Instant>,
    is_stopped: bool,
}

impl Deadlines {
    /// Starts the thread. It calls `on_expired` whenever it has woken tasks. Call this once, before the first timer.
    pub(super) fn start_thread(
        self: &Arc<Self>,
        on_expired: impl Fn() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        let deadlines = Arc::clone(self);
        let thread = thread::Builder::new().name("deadlines".into()).spawn(move || {
            while deadlines.sleep() {
                if deadlines.wake_expired(Instant::now()) {
                    on_expired();
                }
            }
        })?;
        let _ = self.thread.set(thread.thread().clone());
        Ok(thread)
    }

    /// Lets the thread end.
    pub(super) fn stop_thread(&self) {
        self.timers.lock().is_stopped = true;
        self.wake_thread();
    }

    /// Lets the thread sleep until the earliest deadline, or until it is woken. Returns false if it must end.
    fn sleep(&self) -> bool {
        let now = Instant::now();
        let until = {
            let mut set = self.timers.lock();
            if set.is_stopped {
                return false;
            }
            let first = set.wakers.first_key_value().map(|((moment, _), _)| *moment);
            // The timer that woke the thread may be gone. Its time is kept, so that the next one need not wake it again.
            let planned = set.sleeps_until.filter(|until| *until > now);
            set.sleeps_until = first.into_iter().chain(planned).min();
            set.sleeps_until
        };
        match until {
            Some(until) => thread::park_timeout(until.saturating_duration_since(now)),
            None => thread::park(),
        }
        true
    }

    /// Ends the thread's sleep, or the next one if it is awake.
    fn wake_thread(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Creates a timer. It is registered at its first poll.
    pub(super) fn timer_at(&self, moment: Instant) -> DeadlineTimer<'_> {
        DeadlineTimer {
            deadlines: self,
            moment,
            number: None,
        }
    }

    /// Wakes the tasks whose timers have expired. Returns true if there were any.
    fn wake_expired(&self, now: Instant) -> bool {
        let mut has_woken = false;
        loop {
            let mut set = self.timers.lock();
            let Some(first) = set.wakers.first_entry().filter(|first| first.key().0 <= now) else {
                return has_woken;
            };
            let waker = first.remove();
            // Unlock first: the woken task may register another timer.
            drop(set);
            waker.wake();
            has_woken = true;
        }
    }

    /// Wakes the tasks of all timers. Those that still wait register their timers again.
    pub(super) fn wake_all(&self) {
        let wakers = std::mem::take(&mut self.timers.lock().wakers);
        for waker in wakers.into_values() {
            waker.wake();
        }
    }
}

/// A timer for one deadline. Dropping it removes the registration.
#[derive(Debug)]
pub(super) struct DeadlineTimer<'a> {
    deadlines: &'a Deadlines,
    moment: Instant,
    number: Option<u64>,
}

impl DeadlineTimer<'_> {
    /// Returns `Ready` if the deadline has passed. Otherwise the task is woken when it passes.
    pub(super) fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        if Instant::now() >= self.moment {
            return Poll::Ready(());
        }
        let mut set = self.deadlines.timers.lock();
        let number = *self.number.get_or_insert_with(|| {
            set.next += 1;
            set.next
        });
        if let Some(waker) = set.wakers.get_mut(&(self.moment, number)) {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        set.wakers.insert((self.moment, number), context.waker().clone());
        if set.sleeps_until.is_none_or(|until| self.moment < until) {
            set.sleeps_until = Some(self.moment);
            drop(set);
            self.deadlines.wake_thread();
        }
        Poll::Pending
    }

    /// Waits until the deadline has passed.
    pub(super) async fn expired(&mut self) {
        std::future::poll_fn(|context| self.poll(context)).await;
    }
}

impl Drop for DeadlineTimer<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.deadlines.timers.lock().wakers.remove(&(self.moment, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;
    use std::time::Duration;

    use super::*;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn wakes_only_expired_timers_once() {
        let deadlines = Deadlines::default();
        let woken = [(); 3].map(|()| Arc::new(WakeCounter::default()));
        let soon = Instant::now() + HOUR;
        // Two timers with the same deadline.
        let moments = [soon, soon, soon + HOUR];
        let mut set: Vec<_> = moments.map(|moment| deadlines.timer_at(moment)).into();
        for (timer, woken) in set.iter_mut().zip(&woken) {
            let waker = Arc::clone(woken).into();
            let context = Context::from_waker(&waker);
            assert!(timer.poll(&context).is_pending());
            assert!(
                timer.poll(&context).is_pending(),
                "a second poll registers no second timer"
            );
        }
        let seen = || woken.each_ref().map(|woken| woken.0.load(Ordering::Relaxed));
        deadlines.wake_expired(soon - Duration::from_nanos(1));
        assert_eq!(seen(), [0, 0, 0]);
        deadlines.wake_expired(soon);
        assert_eq!(seen(), [1, 1, 0]);
        set.truncate(1);
        deadlines.wake_expired(soon + HOUR);
        assert_eq!(seen(), [1, 1, 0], "a dropped timer is not woken");
        assert!(deadlines.timers.lock().wakers.is_empty());
    }

    #[tokio::test]
    async fn earlier_timer_ends_the_sleep_of_the_thread() {
        let deadlines = Arc::new(Deadlines::default());
        let thread = deadlines.start_thread(|| {}).unwrap();
        let mut late = deadlines.timer_at(Instant::now() + HOUR);
        assert!(late.poll(&Context::from_waker(Waker::noop())).is_pending());
        // Otherwise, this test takes an hour.
        for _ in 0..10 {
            let soon = Instant::now() + Duration::from_millis(1);
            deadlines.timer_at(soon).expired().await;
        }
        deadlines.stop_thread();
        thread.join().unwrap();
    }

    #[test]
    fn woken_timer_can_wait_again() {
        let deadlines = Deadlines::default();
        let woken = Arc::new(WakeCounter::default());
        let waker = Arc::clone(&woken).into();
        let context = Context::from_waker(&waker);
        let mut timer = deadlines.timer_at(Instant::now() + HOUR);
        for count in 1..=2 {
            assert!(timer.poll(&context).is_pending());
            deadlines.wake_all();
            assert_eq!(woken.0.load(Ordering::Relaxed), count);
        }
    }

    #[test]
    fn past_deadline_is_ready_at_once() {
        let deadlines = Deadlines::default();
        let waker = Arc::new(WakeCounter::default()).into();
        let context = Context::from_waker(&waker);
        assert!(deadlines.timer_at(Instant::now()).poll(&context).is_ready());
        assert!(deadlines.timers.lock().wakers.is_empty());
    }
}
