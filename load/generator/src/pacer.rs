//! Sleeps until a point in time, more precisely than tokio's timer.
//!
//! Tokio's resolution of 1 ms would be the largest error of the measurement. Linux uses a `timerfd`, other systems use
//! tokio's timer.

use std::io;
use std::time::Instant;

#[cfg(target_os = "linux")]
pub use linux::Pacer;
#[cfg(not(target_os = "linux"))]
pub use portable::Pacer;

#[cfg(target_os = "linux")]
mod linux {
    use std::future::poll_fn;
    use std::os::fd::OwnedFd;
    use std::time::Duration;

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::unix::AsyncFd;

    use super::{Instant, io};

    /// A timer for one sleeper at a time.
    #[derive(Debug)]
    pub struct Pacer {
        timer: AsyncFd<OwnedFd>,
        /// Time for which the timer is set, until it has expired.
        set_to: Option<Instant>,
    }

    impl Pacer {
        /// Opens the timer. Must be called within a tokio runtime.
        pub fn open() -> io::Result<Self> {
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

        /// Sleeps until `at`, or returns at once if that has passed. Cancel-safe: the next call for the same time keeps
        /// the timer as it is.
        pub async fn sleep_until(&mut self, at: Instant) -> io::Result<()> {
            loop {
                let left = at.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Ok(());
                }
                if self.set_to != Some(at) {
                    self.set(left)?;
                    self.set_to = Some(at);
                }
                // Each expiration is a new event, so the timer need not be read. An event of an earlier setting can
                // still arrive. Then the time has not come, and the timer is set again.
                poll_fn(|context| self.timer.poll_read_ready(context))
                    .await?
                    .clear_ready();
                self.set_to = None;
            }
        }

        /// Lets the timer expire once, after `left`. Clears an earlier expiration.
        fn set(&self, left: Duration) -> io::Result<()> {
            let once = Itimerspec {
                it_interval: Timespec {
                    tv_sec: 0,
                    tv_nsec: 0,
                },
                it_value: Timespec {
                    tv_sec: left.as_secs() as _,
                    tv_nsec: left.subsec_nanos() as _,
                },
            };
            timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
            Ok(())
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod portable {
    use super::{Instant, io};

    /// Tokio's timer.
    #[derive(Debug)]
    pub struct Pacer;

    impl Pacer {
        /// Never fails on this system.
        pub fn open() -> io::Result<Self> {
            Ok(Self)
        }

        /// Sleeps until `at`, with tokio's resolution of 1 ms.
        pub async fn sleep_until(&mut self, at: Instant) -> io::Result<()> {
            tokio::time::sleep_until(at.into()).await;
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn never_wakes_early_after_cancelled_sleep() {
        let mut pacer = Pacer::open().unwrap();
        for round in 0..20u32 {
            let far = Instant::now() + Duration::from_secs(3600);
            tokio::select! {
                biased;
                _ = pacer.sleep_until(far) => panic!("an hour cannot have passed"),
                () = tokio::task::yield_now() => {}
            }
            let at = Instant::now() + Duration::from_micros(u64::from(100 + 37 * round));
            pacer.sleep_until(at).await.unwrap();
            assert!(Instant::now() >= at);
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn past_deadline_returns_immediately() {
        let mut pacer = Pacer::open().unwrap();
        tokio::select! {
            biased;
            slept = pacer.sleep_until(Instant::now()) => slept.unwrap(),
            () = std::future::ready(()) => panic!("it waits for the timer"),
        }
    }
}
