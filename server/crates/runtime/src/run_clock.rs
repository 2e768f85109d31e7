//! `RunClock`: measures the time that a sample of a stack stands for.
//!
//! A guest notices a tick only at its next function or loop, so a host call or a large copy gives one sample however
//! long it takes. Each sample therefore weighs as much as the guest has run since the one before. That includes the time
//! for which it was preempted, but neither its waits nor the handlers that it has called.
//!
//! An unsampled call reads no clock before its first tick.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::ticker::{TICK, ticks};

/// The clock of one instance.
#[derive(Debug, Default)]
pub(super) struct RunClock {
    /// The tick of the last sample, or at which the guest last continued.
    tick: AtomicU64,
    is_measuring: AtomicBool,
    measured: Mutex<Measured>,
}

#[derive(Debug, Default)]
struct Measured {
    /// The time since the last sample, up to the last wait.
    before_wait: Duration,
    running_since: Option<Instant>,
    is_preempted: bool,
    is_in_callee: bool,
}

impl Measured {
    fn pause(&mut self) {
        self.before_wait += self
            .running_since
            .take()
            .map_or(Duration::ZERO, |since| since.elapsed());
    }
}

impl RunClock {
    /// Forgets the previous call. A call that `is_timed` is measured from its start.
    pub(super) fn reset(&self, is_timed: bool) {
        self.change(|measured| *measured = Measured::default());
        self.is_measuring.store(is_timed, Ordering::Relaxed);
    }

    /// Notes that the guest is polled.
    pub(super) fn resume(&self) {
        self.tick.store(ticks(), Ordering::Relaxed);
        self.change(|measured| {
            if !std::mem::take(&mut measured.is_preempted) && !measured.is_in_callee {
                measured.running_since = Some(Instant::now());
            }
        });
    }

    /// Notes that its poll has ended. Without this, the next sample gets only the time since the next poll.
    pub(super) fn pause(&self) {
        self.change(|measured| {
            if !measured.is_preempted {
                measured.pause();
            }
        });
    }

    /// Notes that the guest yields its thread at a tick.
    pub(super) fn preempt(&self) {
        self.change(|measured| measured.is_preempted = true);
    }

    /// Notes that the guest calls a handler. One in this process runs on the same thread, perhaps without any wait.
    pub(super) fn enter_callee(&self) {
        self.change(|measured| {
            measured.pause();
            measured.is_in_callee = true;
        });
    }

    pub(super) fn leave_callee(&self) {
        self.change(|measured| measured.is_in_callee = false);
        self.resume();
    }

    /// Returns the ticks since the last sample or wait. A tick that fell into a wait marks no place where time was spent.
    pub(super) fn ticks_run(&self) -> u64 {
        ticks().saturating_sub(self.tick.load(Ordering::Relaxed))
    }

    /// Returns the weight of a sample, and begins that of the next one.
    pub(super) fn take(&self) -> Duration {
        let estimate = TICK * u32::try_from(self.ticks_run()).unwrap_or(u32::MAX);
        self.tick.store(ticks(), Ordering::Relaxed);

        let mut measured = self.measured.lock();
        measured.pause();
        measured.running_since = Some(Instant::now());
        let time = std::mem::take(&mut measured.before_wait);
        if self.is_measuring.swap(true, Ordering::Relaxed) { time } else { estimate }
    }

    fn change(&self, change: impl FnOnce(&mut Measured)) {
        if self.is_measuring.load(Ordering::Relaxed) {
            change(&mut self.measured.lock());
        }
    }
}
