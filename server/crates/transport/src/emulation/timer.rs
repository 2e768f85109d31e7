//! `PreciseTimer`: wakes a task with a precision of about 10 µs. Tokio's timers have a resolution of 1 ms.
//!
//! All timers share one thread, `emulation-timer`, which starts with the first timer. It keeps the due times in a
//! heap and sleeps until the next one.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::OnceLock;
use std::task::{Context, Waker};
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The timer of one task. Keeps the earliest time that was set.
#[derive(Debug, Default)]
pub(crate) struct PreciseTimer {
    set_for: Option<(Instant, Waker)>,
}

impl PreciseTimer {
    /// Wakes the current task at `due`, unless it will be woken earlier.
    pub(crate) fn set(&mut self, due: Instant, cx: &Context<'_>) {
        self.set_for(due, cx.waker());
    }

    /// Wakes another task at `due`, unless it will be woken earlier.
    pub(crate) fn set_for(&mut self, due: Instant, waker: &Waker) {
        let now = Instant::now();
        let is_set = self
            .set_for
            .as_ref()
            .is_some_and(|(set, woken)| *set <= due && *set > now && woken.will_wake(waker));
        if !is_set {
            self.set_for = Some((due, waker.clone()));
            TimerThread::get().wake_at(due, waker.clone());
        }
    }
}

struct TimerThread {
    timers: Mutex<Timers>,
    rescheduled: Condvar,
}

#[derive(Default)]
struct Timers {
    heap: BinaryHeap<Reverse<TimerEntry>>,
    count: u64,
}

/// A timer in the heap. Ordered by due time, then by the order of setting.
struct TimerEntry {
    due: Instant,
    number: u64,
    waker: Waker,
}

impl TimerThread {
    fn get() -> &'static Self {
        static INSTANCE: OnceLock<TimerThread> = OnceLock::new();
        static IS_RUNNING: OnceLock<bool> = OnceLock::new();
        let instance = INSTANCE.get_or_init(|| Self {
            timers: Mutex::default(),
            rescheduled: Condvar::new(),
        });
        let is_running = IS_RUNNING.get_or_init(|| {
            let thread = std::thread::Builder::new().name("emulation-timer".into());
            thread.spawn(|| instance.run()).is_ok()
        });
        if !is_running {
            tracing::error!(
                "cannot start the timer thread of the network emulation; delayed data will arrive late"
            );
        }
        instance
    }

    fn timers(&self) -> MutexGuard<'_, Timers> {
        self.timers.lock()
    }

    fn wake_at(&self, due: Instant, waker: Waker) {
        let mut timers = self.timers();
        let is_next = timers.heap.peek().is_none_or(|next| due < next.0.due);
        timers.count += 1;
        let number = timers.count;
        timers.heap.push(Reverse(TimerEntry { due, number, waker }));
        drop(timers);
        if is_next {
            self.rescheduled.notify_one();
        }
    }

    fn run(&self) {
        cleave_os::system().wake_thread_precisely();
        let mut timers = self.timers();
        loop {
            let now = Instant::now();
            let mut due = Vec::new();
            while timers.heap.peek().is_some_and(|next| next.0.due <= now) {
                due.extend(timers.heap.pop());
            }
            if !due.is_empty() {
                drop(timers);
                due.into_iter().for_each(|timer| timer.0.waker.wake());
                timers = self.timers();
                continue;
            }
            match timers.heap.peek().map(|next| next.0.due - now) {
                Some(pause) => {
                    self.rescheduled.wait_for(&mut timers, pause);
                }
                None => self.rescheduled.wait(&mut timers),
            }
        }
    }
}

impl PartialEq for TimerEntry {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for TimerEntry {}

impl PartialOrd for TimerEntry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TimerEntry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.due, self.number).cmp(&(other.due, other.number))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn wakes_task_exactly_when_due() {
        let start = Instant::now();
        for us in [300, 5_000, 100, 0] {
            let due = start.max(Instant::now()) + Duration::from_micros(us);
            let mut timer = PreciseTimer::default();
            let woken = poll_fn(|cx| {
                if Instant::now() >= due {
                    return Poll::Ready(());
                }
                timer.set(due, cx);
                // Setting it again must not wake the task twice.
                timer.set(due, cx);
                Poll::Pending
            });
            let woken = tokio::time::timeout(Duration::from_secs(60), woken).await;
            woken.expect("the timer thread wakes it");
            assert!(Instant::now() >= due);
        }
    }
}
