//! `PreciseTimer`: lets a task run at a given time. Tokio's timers have a resolution of 1 ms.
//!
//! All timers share one thread, `emulation-timer`, which starts with the first timer. It keeps the due times in a
//! heap and sleeps until the next one.
//!
//! Waking that thread and then the task can take longer than a short delay itself. So a timer wakes its task early, by the
//! time that this usually takes. A task that is too early yields until its time.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// Change of the lead after each wake-up.
const LEAD_STEP: Duration = Duration::from_micros(10);
/// Longest lead. It limits the CPU time of a task that is too early.
const LEAD_MAX: Duration = Duration::from_micros(300);

/// The timer of one task. Keeps the earliest time that was set.
#[derive(Debug, Default)]
pub(crate) struct PreciseTimer {
    alarm: Option<Alarm>,
    /// Time by which the task is woken early. It approaches the median time of a wake-up, because it grows if the task is
    /// late and shrinks if it is early.
    lead: Duration,
    /// The last time for which the task was early.
    yields_until: Option<Instant>,
}

/// A wake-up for which the task waits.
#[derive(Debug)]
struct Alarm {
    rings_at: Instant,
    due: Instant,
    waker: Waker,
}

impl PreciseTimer {
    /// Tells the timer that its task runs. So it learns if the wake-up was late.
    pub(crate) fn observe(&mut self, now: Instant) {
        let rung = self.alarm.take_if(|alarm| alarm.rings_at <= now);
        if rung.is_some_and(|alarm| alarm.due < now) {
            self.lead = (self.lead + LEAD_STEP).min(LEAD_MAX);
        }
    }

    /// Wakes the current task at `due` or shortly before it, unless it will be woken earlier.
    pub(crate) fn set(&mut self, due: Instant, cx: &Context<'_>) {
        self.set_for(due, cx.waker());
    }

    /// Wakes another task at `due` or shortly before it, unless it will be woken earlier.
    pub(crate) fn set_for(&mut self, due: Instant, waker: &Waker) {
        self.set_at(Instant::now(), due, waker);
    }

    fn set_at(&mut self, now: Instant, due: Instant, waker: &Waker) {
        let covers = |alarm: &Alarm| alarm.due <= due && alarm.rings_at > now && alarm.waker.will_wake(waker);
        if self.alarm.as_ref().is_some_and(covers) {
            return;
        }

        if due <= now + self.lead || self.yields_until == Some(due) {
            if self.yields_until.replace(due) != Some(due) {
                self.lead = self.lead.saturating_sub(LEAD_STEP);
            }
            waker.wake_by_ref();
            return;
        }

        let rings_at = due - self.lead;
        TimerThread::get().wake_at(rings_at, waker.clone());
        self.alarm = Some(Alarm {
            rings_at,
            due,
            waker: waker.clone(),
        });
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

    use super::*;

    /// Returns the time by which a task is late, if its wake-up takes so long.
    fn lateness(timer: &mut PreciseTimer, now: Instant, due: Instant, wake_up: Duration) -> Duration {
        timer.set_at(now, due, Waker::noop());
        let woken = timer.alarm.as_ref().unwrap().rings_at + wake_up;
        timer.observe(woken);
        if woken < due {
            // It yields more than once.
            timer.set_at(woken, due, Waker::noop());
            timer.set_at(woken, due, Waker::noop());
            assert!(timer.alarm.is_none());
        }
        woken.saturating_duration_since(due)
    }

    #[test]
    fn slow_wake_ups_do_not_lengthen_the_delay() {
        let mut timer = PreciseTimer::default();
        let mut now = Instant::now();
        for (wake_up_us, late_us, lead_us) in [(155, 5, 150..=160), (1_000, 700, 300..=300), (25, 5, 20..=30)]
        {
            let mut delay = || {
                now += Duration::from_millis(2);
                let due = now + Duration::from_millis(1);
                lateness(&mut timer, now, due, Duration::from_micros(wake_up_us))
            };
            let all: Vec<Duration> = (0..50).map(|_| delay()).collect();

            assert_eq!(all[40..].iter().max().unwrap().as_micros(), late_us);
            assert!(lead_us.contains(&timer.lead.as_micros()), "{:?}", timer.lead);
        }
    }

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
