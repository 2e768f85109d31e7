//! `TimerFd`: a timer that is precise to microseconds.

use std::io;
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::io::unix::AsyncFd;

use crate::Timer;

pub(super) struct TimerFd {
    timer: AsyncFd<OwnedFd>,
    /// Time for which the timer was last set.
    set_to: Option<Instant>,
}

impl TimerFd {
    pub(super) fn open() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(
            unsafe_code,
            reason = "tokio has no safe way to wait for a descriptor of one's own"
        )]
        // SAFETY: an `OwnedFd` returns the same open descriptor as long as it lives, and the `AsyncFd` owns it.
        let timer = unsafe { AsyncFd::register(timer) }?;
        Ok(Self { timer, set_to: None })
    }

    /// Lets the timer expire once, after `left`. Clears an earlier expiration.
    fn set(&self, left: Duration) -> io::Result<()> {
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: left.try_into().map_err(io::Error::other)?,
        };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }
}

impl Timer for TimerFd {
    fn poll_until(&mut self, context: &mut Context<'_>, at: Instant) -> Poll<io::Result<()>> {
        loop {
            let left = at.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Poll::Ready(Ok(()));
            }

            // Each expiration is a new event, so the timer need not be read. The event can be that of an earlier
            // setting. Then the time has not come, and the timer is still running.
            if self.set_to != Some(at) {
                self.set(left)?;
                self.set_to = Some(at);
            }
            ready!(self.timer.poll_read_ready(context))?.clear_ready();
        }
    }
}
