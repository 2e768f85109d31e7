//! `StartGate`: decides when a call starts another instance of a handler whose application starts in its first call.
//!
//! Such a start computes for as long as hundreds of calls. So calls that find no started instance wait in a line, and take
//! the first one that becomes free. The first call of the line starts another instance once waiting has cost as much time
//! as a start: its own waiting, or that of all recent calls. Calls that overlap by chance thus cause no start.
//!
//! Only a few starts compute at a time. A first call that waits for something else, or computes without end, does not
//! count as one of them. So handlers that call themselves or wait long get all the instances that they need.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::scheduling::{CpuPermit, CpuPermits, FIRST_TICKS};
use super::ticker::TICK;

/// The maximum number of starts that compute at a time, if there are so many CPU permits.
const COMPUTING_MAX: usize = 4;
/// A first call that computes for longer does the handler's own work. The start of Django takes about half of this.
const START_COST_MAX: Duration = Duration::from_secs(2);
/// A first call that has not computed for this time waits for something. Reading a module's file takes less.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The interval at which the first call of the line looks at the starts. Guests do not report their progress, because
/// all calls would pay for that.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// A call waits for a busy instance for at most this part of its time, and keeps the rest for a start and for its work.
const PATIENCE_DIVISOR: u32 = 4;

/// The starts of one pool, and the calls that wait for a started instance.
#[derive(Default)]
pub(super) struct StartGate {
    /// Held by the first call of the line. The others get it in the order of their arrival.
    line: tokio::sync::Mutex<()>,
    waiting: AtomicUsize,
    call_ended: Notify,
    state: Mutex<State>,
}

/// What a pool has for the first call of the line.
pub(super) enum Supply<T> {
    /// A started instance.
    Free(T),
    /// Instances that run calls.
    Busy,
    /// Nothing to wait for.
    Empty,
}

/// What a call gets at the gate.
pub(super) enum Admission<T> {
    Started(T),
    MustStart(Arc<Start>),
}

/// The first call of an instance. It ends when this is dropped.
#[derive(Default)]
pub(super) struct Start {
    /// That of the instance, as soon as it exists.
    cpu_permit: OnceLock<Arc<CpuPermit>>,
}

#[derive(Default)]
struct State {
    starts: Vec<WatchedStart>,
    /// The least CPU time that a successful first call has needed.
    start_cost: Option<Duration>,
    /// The recent time in which calls have waited, since the last start.
    shortage: Duration,
    /// The end of the last successful first call.
    grown_at: Option<Instant>,
}

struct WatchedStart {
    start: Weak<Start>,
    /// Its CPU time at the last check.
    cpu_time: Duration,
    computed_at: Instant,
}

/// Counts a call as waiting until it is dropped.
struct Waiting<'g>(&'g AtomicUsize);

impl StartGate {
    /// Returns the number of calls in the line.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Waits until `supply` has a started instance, or until the call should start one. The caller enforces the deadline.
    pub(super) async fn admit<T>(&self, deadline: Instant, supply: impl Fn() -> Supply<T>) -> Admission<T> {
        let arrived = Instant::now();
        let patience = deadline.saturating_duration_since(arrived) / PATIENCE_DIVISOR;
        let _waiting = Waiting::new(&self.waiting);
        let _first = self.line.lock().await;

        loop {
            let now = Instant::now();
            let is_urgent = match supply() {
                Supply::Free(instance) => return Admission::Started(instance),
                Supply::Busy => now - arrived >= patience,
                Supply::Empty => true,
            };
            if let Some(start) = self.try_start(now, now - arrived, is_urgent) {
                return Admission::MustStart(start);
            }

            let _ = tokio::time::timeout(CHECK_INTERVAL, self.call_ended.notified()).await;
            self.state.lock().shortage += now.elapsed();
        }
    }

    fn try_start(&self, now: Instant, waited: Duration, is_urgent: bool) -> Option<Arc<Start>> {
        let mut state = self.state.lock();
        let computing = state.count_computing(now);
        // Calls queue up during each start. If that counted, one start would cause the next.
        let waited = state
            .grown_at
            .map_or(waited, |grown_at| waited.min(now - grown_at));
        let is_worthwhile = match state.start_cost {
            Some(cost) => waited.max(state.shortage) >= cost,
            // The first instance may serve the whole line, unless its call turns out to be long.
            None => computing == 0 || computing < state.starts.len(),
        };
        let has_room = computing < CpuPermits::count().min(COMPUTING_MAX);

        (has_room && (is_worthwhile || is_urgent)).then(|| state.begin_start(now))
    }

    /// Records that a first call has succeeded, so that the pool has one more started instance.
    pub(super) fn record_success(&self, start: &Start) {
        let mut state = self.state.lock();
        state.start_cost = Some(start.cpu_time().min(state.start_cost.unwrap_or(START_COST_MAX)));
        state.shortage = Duration::ZERO;
        state.grown_at = Some(Instant::now());
    }

    /// Tells the first call of the line that an instance may be free.
    pub(super) fn notify_call_ended(&self) {
        self.call_ended.notify_one();
    }

    /// Halves the weight of earlier waits, so that rare ones never add up to a start.
    pub(super) fn decay_shortage(&self) {
        self.state.lock().shortage /= 2;
    }
}

impl State {
    /// Forgets the starts that have ended, and returns the number of those that compute.
    fn count_computing(&mut self, now: Instant) -> usize {
        // It is cheaper to repeat a short start than to wait until its pause is certain.
        let pause_max = self.start_cost.map_or(PAUSE_MAX, |cost| cost.min(PAUSE_MAX));
        let mut computing = 0;

        self.starts.retain_mut(|watched| {
            let Some(start) = watched.start.upgrade() else {
                return false;
            };
            let cpu_time = start.cpu_time();
            if cpu_time != watched.cpu_time || start.uses_cpu_permit() {
                watched.cpu_time = cpu_time;
                watched.computed_at = now;
            }
            computing += usize::from(now - watched.computed_at < pause_max && cpu_time < START_COST_MAX);
            true
        });
        computing
    }

    fn begin_start(&mut self, now: Instant) -> Arc<Start> {
        let start = Arc::<Start>::default();
        self.shortage = Duration::ZERO;
        self.starts.push(WatchedStart {
            start: Arc::downgrade(&start),
            cpu_time: Duration::ZERO,
            computed_at: now,
        });
        start
    }
}

impl Start {
    /// Lets the gate see whether the instance with this permit computes.
    pub(super) fn watch(&self, cpu_permit: &Arc<CpuPermit>) {
        self.cpu_permit.get_or_init(|| Arc::clone(cpu_permit));
    }

    /// Returns the CPU time so far, counted in ticks. Unlike the duration, it leaves out the time of callees.
    fn cpu_time(&self) -> Duration {
        let ticks = |permit: &Arc<CpuPermit>| permit.total_slices().saturating_add(FIRST_TICKS as u32);
        TICK * self.cpu_permit.get().map_or(0, ticks)
    }

    fn uses_cpu_permit(&self) -> bool {
        self.cpu_permit.get().is_some_and(|permit| permit.is_in_use())
    }
}

impl<'g> Waiting<'g> {
    fn new(count: &'g AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COST: Duration = Duration::from_millis(200);

    fn gate_after_first_start() -> StartGate {
        let gate = StartGate::default();
        gate.state.lock().start_cost = Some(COST);
        gate
    }

    #[tokio::test]
    async fn only_frequent_waits_add_up_to_a_start() {
        let starts_with = |shortage_per_check: Duration| {
            let gate = gate_after_first_start();
            (0..1_000).any(|_| {
                gate.decay_shortage();
                gate.state.lock().shortage += shortage_per_check;
                gate.try_start(Instant::now(), COST / 100, false).is_some()
            })
        };

        assert!(!starts_with(COST / 3));
        assert!(starts_with(COST * 2 / 3));
    }

    #[tokio::test]
    async fn waiting_for_one_start_does_not_cause_the_next() {
        let gate = StartGate::default();
        let now = Instant::now();
        let first = gate.try_start(now, Duration::ZERO, true).unwrap();
        first.watch(&Arc::default());
        gate.record_success(&first);
        drop(first);

        assert!(gate.try_start(now, COST, false).is_none());
        assert!(gate.try_start(Instant::now() + COST, COST, false).is_some());
    }

    #[tokio::test]
    async fn next_start_begins_when_the_last_one_pauses_or_ends() {
        let gate = gate_after_first_start();
        let now = Instant::now();
        assert!(gate.try_start(now, COST / 2, false).is_none());
        let _first = gate.try_start(now, COST, false).unwrap();
        assert!(gate.try_start(now, COST, true).is_none());

        let later = now + PAUSE_MAX;
        let second = gate.try_start(later, COST, false).unwrap();
        assert!(gate.try_start(later, COST, false).is_none());

        drop(second);
        assert!(gate.try_start(later, Duration::ZERO, true).is_some());
    }
}
