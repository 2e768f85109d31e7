//! CPU permits: limit the threads that long-running guests can occupy.
//!
//! A call that ends within two ticks is never interrupted. A longer call yields its thread at each tick, and soon needs
//! a permit to continue. Permits are granted in the order of the requests. There is one permit less than there are
//! threads, so one thread is always free for short calls, sockets and timers.
//!
//! If recent calls of a handler were long or failed, its next calls need a permit from the start. Otherwise many calls
//! of two ticks each could occupy all threads. Many traps could do the same, because each drops an instance. A guest
//! that waits or calls another handler holds no permit, so permits cannot cause a deadlock.
//!
//! If all calls of an overloaded handler shared the permits, each would be late. So they take [`Turns`] to start.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use cleave_call::dispatch::Call;
use cleave_call::policy::Shedding;
use cleave_protocol::{CallError, HandlerName};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::grants::HandlerPolicy;
use super::run_clock::RunClock;
use super::wait_queue::{NoPlace, Place, WaitQueue};

/// The number of ticks before a running guest first checks its deadline. A short call may see one tick.
pub(super) const FIRST_TICKS: u64 = 2;

/// The CPU permits of one engine.
#[derive(Debug, Default)]
pub(super) struct CpuPermits(OnceLock<Arc<Semaphore>>);

impl CpuPermits {
    /// Returns the semaphore. Must be called on the async runtime.
    fn semaphore(&self) -> Arc<Semaphore> {
        let cpu_permits = self.0.get_or_init(|| Arc::new(Semaphore::new(Self::count())));
        Arc::clone(cpu_permits)
    }

    /// Returns the number of permits: one less than there are worker threads. Must be called on the async runtime.
    pub(super) fn count() -> usize {
        let threads = tokio::runtime::Handle::current().metrics().num_workers();
        threads.saturating_sub(1).max(1)
    }
}

/// The number of slices after which a call gives up its turn, so that very long calls do not keep others from starting.
pub(super) const TURN_SLICES: u32 = 100;

/// Lets only a few long calls of a handler compute at a time. The others wait before they start, where they can be shed.
/// A turn ends when its guest ends or waits for something else than a permit.
#[derive(Debug)]
pub(super) struct Turns(Arc<WaitQueue>);

impl Turns {
    pub(super) fn new(handler: &HandlerName, policy: &HandlerPolicy, shedding: &Arc<Shedding>) -> Self {
        // One more than there are permits, so that a permit never waits for the next call to wake up.
        let threads =
            tokio::runtime::Handle::try_current().map_or(0, |runtime| runtime.metrics().num_workers());
        Self(Arc::new(WaitQueue::new(
            handler,
            policy,
            shedding,
            threads.max(2),
            usize::MAX,
        )))
    }

    /// Waits for the turn of a call. Without shedding, it needs none.
    pub(super) async fn take(&self, call: &Call) -> Result<Option<Place>, CallError> {
        if self.0.wait_max().is_none() {
            return Ok(None);
        }
        match self.0.take_owned(call.deadline).await {
            Ok(turn) => Ok(Some(turn)),
            Err(NoPlace::Shed(error)) => Err(error),
            Err(NoPlace::Deadline | NoPlace::TooManyWait) => Err(call.deadline_error()),
        }
    }
}

/// The number of slices that a call may run without a permit if its handler's calls are usually short. It yields after
/// each. Several are allowed because the system may suspend a thread, which makes a short call look long.
const FREE_SLICES: u32 = 8;
/// The amount that a long call adds to its handler's score.
const LONG_CALL_SCORE: u32 = 32;
const FAILED_CALL_SCORE: u32 = 8;
const SCORE_MAX: u32 = 64;
/// The minimum score at which calls need a permit from the start.
const LONG_CALLS_SCORE_MIN: u32 = 16;

/// A score of a handler's recent long or failed calls. Each short call lowers it by one. Concurrent updates may be
/// lost, which is acceptable because the score is only a heuristic.
#[derive(Debug, Default)]
pub(super) struct LoadScore {
    score: AtomicU32,
}

impl LoadScore {
    pub(super) fn is_long(&self) -> bool {
        self.score.load(Ordering::Relaxed) >= LONG_CALLS_SCORE_MIN
    }

    /// Raises the score after a failed call.
    pub(super) fn record_failure(&self) {
        self.raise(FAILED_CALL_SCORE);
    }

    /// Updates the score after a call, by its number of slices.
    pub(super) fn record_call(&self, cpu_permit: &CpuPermit) {
        let slices = cpu_permit.slices.load(Ordering::Relaxed);
        if slices > 0 {
            cpu_permit.slices.store(0, Ordering::Relaxed);
        }
        if slices > FREE_SLICES {
            self.raise(LONG_CALL_SCORE);
        } else if let Some(score) = self.score.load(Ordering::Relaxed).checked_sub(1) {
            self.score.store(score, Ordering::Relaxed);
        }
    }

    fn raise(&self, by: u32) {
        let score = self.score.load(Ordering::Relaxed) + by;
        self.score.store(score.min(SCORE_MAX), Ordering::Relaxed);
    }
}

/// The CPU permit of one instance, if it holds one.
#[derive(Debug, Default)]
pub(super) struct CpuPermit {
    /// The number of slices of the active call, without the first.
    slices: AtomicU32,
    /// The same for all calls of the instance. It wraps around.
    total_slices: AtomicU32,
    /// True while the guest has yielded and waits for a permit to continue.
    is_preempted: AtomicBool,
    /// Allows a call without a permit to skip the lock.
    has_permit: AtomicBool,
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    /// It is set only together with a permit.
    turn: Mutex<Option<Place>>,
    pub(super) clock: RunClock,
}

impl CpuPermit {
    /// Returns true if the guest would use another slice when it is polled.
    pub(super) fn is_preempted(&self) -> bool {
        self.is_preempted.load(Ordering::Relaxed)
    }

    /// Returns true if the guest runs with a permit, or waits for one to continue.
    pub(super) fn is_in_use(&self) -> bool {
        self.has_permit.load(Ordering::Relaxed) || self.is_preempted()
    }

    /// Returns the number of ticks at which the instance has yielded its thread.
    pub(super) fn total_slices(&self) -> u32 {
        self.total_slices.load(Ordering::Relaxed)
    }

    pub(super) fn set_turn(&self, turn: Option<Place>) {
        *self.turn.lock() = turn;
    }

    /// Releases the permit, because the guest is not running.
    pub(super) fn release(&self) {
        if self.has_permit.load(Ordering::Relaxed) && self.has_permit.swap(false, Ordering::AcqRel) {
            self.permit.lock().take();
            if !self.is_preempted() || self.slices.load(Ordering::Relaxed) >= TURN_SLICES {
                self.set_turn(None);
            }
        }
    }

    fn set_permit(&self, permit: OwnedSemaphorePermit) {
        *self.permit.lock() = Some(permit);
        self.has_permit.store(true, Ordering::Release);
    }
}

/// Yields the thread, and waits for a permit if the call needs one.
pub(super) fn yield_slice(
    cpu_permit: &Arc<CpuPermit>,
    cpu_permits: &Arc<CpuPermits>,
    load_score: &LoadScore,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    cpu_permit.total_slices.fetch_add(1, Ordering::Relaxed);
    let slices = cpu_permit.slices.fetch_add(1, Ordering::Relaxed) + 1;
    if slices <= FREE_SLICES && !load_score.is_long() {
        return Box::pin(tokio::task::yield_now());
    }
    let cpu_permit = Arc::clone(cpu_permit);
    let cpu_permits = Arc::clone(cpu_permits);
    Box::pin(async move {
        cpu_permit.is_preempted.store(true, Ordering::Relaxed);
        cpu_permit.release();
        // Yield even if a permit is free, so that timers and sockets are polled between two slices.
        tokio::task::yield_now().await;
        wait_for_first(&cpu_permit, &cpu_permits).await;
        cpu_permit.is_preempted.store(false, Ordering::Relaxed);
    })
}

/// Waits until there is a permit for the call.
pub(super) async fn wait_for_first(cpu_permit: &CpuPermit, cpu_permits: &CpuPermits) {
    // The semaphore is never closed.
    if let Ok(permit) = cpu_permits.semaphore().acquire_owned().await {
        cpu_permit.set_permit(permit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the score of a handler with long calls.
    fn long_call_score() -> LoadScore {
        let load_score = LoadScore::default();
        load_score.raise(SCORE_MAX);
        load_score
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn leaves_one_thread_free_and_rotates_permits() {
        let cpu_permits = Arc::new(CpuPermits::default());
        let [first, second, third] = [(); 3].map(|()| Arc::new(CpuPermit::default()));
        yield_slice(&first, &cpu_permits, &long_call_score()).await;
        yield_slice(&second, &cpu_permits, &long_call_score()).await;
        let mut waiting = spawn_future(yield_slice(&third, &cpu_permits, &long_call_score()));
        assert!(
            !waiting.is_done().await,
            "there are two permits for three threads"
        );
        first.release();
        first.release();
        waiting.wait().await;
        assert_eq!(cpu_permits.semaphore().available_permits(), 0);
        second.release();
        drop(third);
        assert_eq!(
            cpu_permits.semaphore().available_permits(),
            2,
            "a dropped instance releases its permit"
        );
    }

    #[tokio::test]
    async fn long_calls_need_permits() {
        let load_score = LoadScore::default();
        let cpu_permits = Arc::default();
        let cpu_permit = Arc::default();
        for _ in 0..FREE_SLICES {
            yield_slice(&cpu_permit, &cpu_permits, &load_score).await;
        }
        assert_eq!(cpu_permits.semaphore().available_permits(), 1);
        load_score.record_call(&cpu_permit);
        assert!(!load_score.is_long(), "a call within the free slices is not long");
        for _ in 0..=FREE_SLICES {
            yield_slice(&cpu_permit, &cpu_permits, &load_score).await;
        }
        assert_eq!(cpu_permits.semaphore().available_permits(), 0);
        cpu_permit.release();
        load_score.record_call(&cpu_permit);
        for _ in LONG_CALLS_SCORE_MIN..=LONG_CALL_SCORE {
            assert!(load_score.is_long());
            load_score.record_call(&cpu_permit);
        }
        assert!(!load_score.is_long(), "many short calls lower the score");
        load_score.record_failure();
        assert!(load_score.is_long(), "a failed call raises the score");
    }

    /// A future that a separate task polls.
    struct SpawnedFuture(tokio::sync::oneshot::Receiver<()>);

    fn spawn_future(future: Pin<Box<dyn Future<Output = ()> + Send>>) -> SpawnedFuture {
        let (done, receiver) = tokio::sync::oneshot::channel();
        cleave_common::shutdown::Tasks::new().spawn("permit", async move {
            future.await;
            let _ = done.send(());
        });
        SpawnedFuture(receiver)
    }

    impl SpawnedFuture {
        async fn is_done(&mut self) -> bool {
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            self.0.try_recv().is_ok()
        }

        async fn wait(self) {
            self.0.await.unwrap();
        }
    }
}
