//! `Breaker`: stops the calls to a callee that keeps failing, and finds its recovery with single calls, the probes.
//!
//! A probe only postpones the next one. So a probe that is cancelled or never ends cannot keep the breaker open.

use std::time::{Duration, Instant};

use cleave_protocol::policy::BreakerState;

/// How a breaker has let a call through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The breaker is closed.
    Normal,
    /// The breaker is open, and closes if this call succeeds.
    Probe,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Breaker {
    consecutive_failures: u32,
    /// The time of the next probe, while the breaker is open.
    probe_at: Option<Instant>,
}

impl Breaker {
    pub(super) fn is_open(&self) -> bool {
        self.probe_at.is_some()
    }

    pub(super) fn state(&self, now: Instant) -> BreakerState {
        match self.probe_at {
            None => BreakerState::Closed,
            Some(probe_at) if now >= probe_at => BreakerState::HalfOpen,
            Some(_) => BreakerState::Open,
        }
    }

    /// Returns the number of failures since the last success. While the breaker is open, only probes count.
    pub(super) fn consecutive_failures(&self) -> u32 {
        self.consecutive_failures
    }

    /// Returns `None` if a call must be refused.
    pub(super) fn admit(&mut self, pause: Duration, now: impl FnOnce() -> Instant) -> Option<Admission> {
        let Some(probe_at) = &mut self.probe_at else {
            return Some(Admission::Normal);
        };
        let now = now();
        // The policy can have changed to a shorter pause.
        *probe_at = (*probe_at).min(now + pause);
        (now >= *probe_at).then(|| {
            *probe_at = now + pause;
            Admission::Probe
        })
    }

    /// Records the end of a call. One that began before the breaker opened says nothing about a recovery.
    pub(super) fn record(&mut self, admission: Admission, has_failed: bool) {
        if self.is_open() && admission == Admission::Normal {
            return;
        }
        if has_failed {
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        } else {
            *self = Self::default();
        }
    }

    pub(super) fn open(&mut self, probe_at: Instant) {
        self.probe_at = Some(probe_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shorter_pause_applies_to_an_open_breaker() {
        let mut breaker = Breaker::default();
        let start = Instant::now();
        let pause = Duration::from_secs(1);
        breaker.open(start + pause * 3_600);
        let admissions = [0, 1, 1, 2].map(|pauses| breaker.admit(pause, || start + pause * pauses));
        assert_eq!(
            admissions,
            [None, Some(Admission::Probe), None, Some(Admission::Probe)]
        );
    }
}
