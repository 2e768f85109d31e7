//! `OutgoingTime`: how long a call has waited for its own calls and requests.
//!
//! Time in which several of them are active counts once. Clones share the total, because requests run in tasks of their
//! own, and a response can leave before its guest returns. An unsampled call measures and allocates nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_protocol::TraceContext;
use parking_lot::Mutex;

/// The time that one call spends in outgoing calls.
#[derive(Debug, Clone)]
pub struct OutgoingTime(Option<Arc<Mutex<Intervals>>>);

#[derive(Debug)]
struct Intervals {
    /// Sum of the intervals that have ended.
    ended: Duration,
    active: u32,
    /// Start of the current interval, while a call is active.
    since: Instant,
}

/// An outgoing call. It counts until it is dropped.
#[must_use]
#[derive(Debug)]
pub struct OutgoingCall(OutgoingTime);

impl OutgoingTime {
    pub fn new(trace: &TraceContext) -> Self {
        Self(trace.sampled.then(|| {
            Arc::new(Mutex::new(Intervals {
                ended: Duration::ZERO,
                active: 0,
                since: Instant::now(),
            }))
        }))
    }

    /// Counts a call from `began`, or from now.
    pub fn begin(&self, began: Option<Instant>) -> OutgoingCall {
        if let Some(intervals) = &self.0 {
            let mut intervals = intervals.lock();
            if intervals.active == 0 {
                intervals.since = began.unwrap_or_else(Instant::now);
            }
            intervals.active += 1;
        }
        OutgoingCall(self.clone())
    }

    /// Returns the time so far, including that of active calls.
    pub fn total(&self) -> Duration {
        let Some(intervals) = &self.0 else {
            return Duration::ZERO;
        };
        let intervals = intervals.lock();
        if intervals.active == 0 {
            return intervals.ended;
        }
        intervals.ended + intervals.since.elapsed()
    }
}

impl Drop for OutgoingCall {
    fn drop(&mut self) {
        let Some(intervals) = &self.0.0 else { return };
        let mut intervals = intervals.lock();
        intervals.active -= 1;
        if intervals.active == 0 {
            let elapsed = intervals.since.elapsed();
            intervals.ended += elapsed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::unsampled_context;

    #[test]
    fn concurrent_calls_count_once() {
        let time = OutgoingTime::new(&TraceContext {
            sampled: true,
            ..unsampled_context()
        });
        let second = Duration::from_secs(1);
        let began = Instant::now() - second;
        let calls = [time.begin(Some(began)), time.clone().begin(Some(began))];
        assert!(time.total() >= second, "active calls count");
        drop(calls);
        let total = time.total();
        assert!(second <= total && total <= began.elapsed(), "{total:?}");
        assert_eq!(time.total(), total, "no call is active");
    }
}
