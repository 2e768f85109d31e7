//! `PreciseTimer`: wakes a task with a precision of about 10 µs. Tokio's timers have a resolution of 1 ms.
//!
//! All timers share one thread, `emulation-timer`, which starts with the first timer. It keeps the due times in a
//! heap and sleeps until the next one.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::task::{Context, Waker};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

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
    /// By their time and their number, which tells timers of the same time apart.
    wakers: BTreeMap<(Instant, u64), Waker>,
    count: u64,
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

    fn wake_at(&self, due: Instant, waker: Waker) {
        let mut timers = self.timers.lock();
        let is_next = timers.next_due().is_none_or(|next| due < next);
        timers.count += 1;
        let number = timers.count;
        timers.wakers.insert((due, number), waker);
        drop(timers);
        if is_next {
            self.rescheduled.notify_one();
        }
    }

    fn run(&self) {
        cleave_os::system().wake_thread_precisely();
        let mut timers = self.timers.lock();
        loop {
            let now = Instant::now();
            let due = Vec::from_iter(timers.wakers.extract_if(..=(now, u64::MAX), |_, _| true));
            if !due.is_empty() {
                drop(timers);
                due.into_iter().for_each(|(_, waker)| waker.wake());
                timers = self.timers.lock();
                continue;
            }
            match timers.next_due().map(|next| next - now) {
                Some(pause) => {
                    self.rescheduled.wait_for(&mut timers, pause);
                }
                None => self.rescheduled.wait(&mut timers),
            }
        }
    }
}

impl Timers {
    fn next_due(&self) -> Option<Instant> {
        self.wakers.first_key_value().map(|((due, _), _)| *due)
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
