//! `RateLimit`: counts events in a sliding window. Pure: the time is a parameter, in ms of a clock that never jumps.

use std::collections::VecDeque;

use messaging::RatePerSecond;

/// Accepts a maximum number of events in any period of a fixed length.
#[derive(Debug)]
pub(super) struct RateLimit {
    events_max: u32,
    window_ms: i64,
    /// Times with their numbers of events, oldest first.
    counts: VecDeque<(i64, u32)>,
    events: u32,
}

impl RateLimit {
    pub(super) fn new(events_max: u32, window_ms: i64) -> Self {
        Self {
            events_max,
            window_ms,
            counts: VecDeque::new(),
            events: 0,
        }
    }

    /// Creates a limit for a rate. The window is a second, or longer if less than one event per second is allowed.
    pub(super) fn from_rate(rate: RatePerSecond) -> Self {
        let events_max = rate.0.ceil().max(1.0);
        let window_ms = (events_max / rate.0 * 1_000.0).ceil();
        Self::new(events_max as u32, window_ms as i64)
    }

    /// Returns the number of events that are allowed now.
    pub(super) fn allowance(&mut self, now_ms: i64) -> u32 {
        while let Some((at_ms, events)) = self.counts.front()
            && at_ms + self.window_ms <= now_ms
        {
            self.events -= events;
            self.counts.pop_front();
        }
        self.events_max - self.events
    }

    /// Counts events, at most as many as allowed.
    pub(super) fn count(&mut self, now_ms: i64, events: u32) {
        if events == 0 {
            return;
        }
        self.events += events;
        match self.counts.back_mut() {
            Some((at_ms, counted)) if *at_ms == now_ms => *counted += events,
            _ => self.counts.push_back((now_ms, events)),
        }
    }

    /// Returns the time from which the next event is allowed, or 0 if it is allowed now.
    pub(super) fn next_ms(&self) -> i64 {
        match self.counts.front() {
            Some((at_ms, _)) if self.events >= self.events_max => at_ms + self.window_ms,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_window_has_more_events_than_allowed() {
        let mut limit = RateLimit::from_rate(RatePerSecond(3.0));
        assert_eq!(limit.allowance(0), 3);
        limit.count(0, 1);
        limit.count(600, 2);
        assert_eq!((limit.allowance(999), limit.next_ms()), (0, 1_000));
        assert_eq!(limit.allowance(1_000), 1);
        limit.count(1_000, 1);
        assert_eq!((limit.allowance(1_599), limit.next_ms()), (0, 1_600));
        assert_eq!(limit.allowance(1_600), 2);
    }

    #[test]
    fn slow_rate_has_long_window() {
        let mut limit = RateLimit::from_rate(RatePerSecond(10.0 / 3_600.0));
        limit.count(5, 1);
        assert_eq!(limit.allowance(360_004), 0);
        assert_eq!(limit.allowance(360_006), 1);
    }
}
