//! `EdgeRate`: events per second over the last ten seconds, from a counter that only grows.
//!
//! The counter is sampled about once a second, and the samples of the last ten seconds are kept. Counting a call
//! therefore costs nothing extra and reads no clock.

use std::collections::VecDeque;

use cleave_protocol::ErrorCounts;

/// Length of the window.
const WINDOW_NS: u64 = 10_000_000_000;
/// Minimum time between two samples. It is below one second, so that a ticker's jitter does not lose a sample.
const SAMPLE_GAP_MIN_NS: u64 = 900_000_000;

/// Samples of one edge's counters.
#[derive(Debug, Default)]
pub(super) struct EdgeRate {
    samples: VecDeque<Sample>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    unix_ns: u64,
    calls: u64,
    errors: ErrorCounts,
}

/// What has happened within the window.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Rates {
    pub calls_per_s: f64,
    pub errors_per_s: f64,
    pub errors: ErrorCounts,
}

impl EdgeRate {
    /// Adds a sample of the counters. Returns the rates up to it.
    pub(super) fn sample(&mut self, unix_ns: u64, calls: u64, errors: ErrorCounts) -> Rates {
        let is_early = self
            .samples
            .back()
            .is_some_and(|last| unix_ns < last.unix_ns.saturating_add(SAMPLE_GAP_MIN_NS));
        if !is_early {
            self.samples.push_back(Sample {
                unix_ns,
                calls,
                errors,
            });
        }
        // The base is the newest sample that is at least as old as the window. Older ones are not needed.
        while self.samples.get(1).is_some_and(|sample| is_base(sample, unix_ns)) {
            self.samples.pop_front();
        }
        let base = self
            .samples
            .front()
            .copied()
            .filter(|sample| is_base(sample, unix_ns))
            .unwrap_or_else(|| Sample {
                unix_ns: unix_ns.saturating_sub(WINDOW_NS),
                calls: 0,
                errors: ErrorCounts::default(),
            });
        let seconds = unix_ns.saturating_sub(base.unix_ns).max(WINDOW_NS) as f64 / 1e9;
        let errors = errors.since(base.errors);
        Rates {
            calls_per_s: calls.saturating_sub(base.calls) as f64 / seconds,
            errors_per_s: errors.total() as f64 / seconds,
            errors,
        }
    }
}

fn is_base(sample: &Sample, unix_ns: u64) -> bool {
    sample.unix_ns.saturating_add(WINDOW_NS) <= unix_ns
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    fn sample(rate: &mut EdgeRate, unix_ns: u64, calls: u64, refused: u64) -> (f64, f64) {
        let rates = rate.sample(unix_ns, calls, ErrorCounts::from([0, refused, 0, 0]));
        assert_eq!(rates.errors.refused, rates.errors.total());
        (rates.calls_per_s, rates.errors_per_s)
    }

    #[test]
    fn rate_is_steady_and_decays_after_last_call() {
        let mut rate = EdgeRate::default();
        for second in 0..=30 {
            sample(&mut rate, second * S, second * 50, second);
        }
        assert_eq!(sample(&mut rate, 30 * S, 1_500, 30), (50.0, 1.0));
        for second in 31..=35 {
            sample(&mut rate, second * S, 1_500, 30);
        }
        assert_eq!(sample(&mut rate, 35 * S, 1_500, 30), (25.0, 0.5));
        for second in 36..=41 {
            sample(&mut rate, second * S, 1_500, 30);
        }
        assert_eq!(sample(&mut rate, 41 * S, 1_500, 30), (0.0, 0.0));
    }

    #[test]
    fn first_calls_are_averaged_over_window() {
        let mut rate = EdgeRate::default();
        sample(&mut rate, 100 * S, 20, 0);
        assert_eq!(sample(&mut rate, 101 * S, 20, 0), (2.0, 0.0));
    }

    #[test]
    fn samples_are_bounded() {
        let mut rate = EdgeRate::default();
        for step in 0..100_000u64 {
            sample(&mut rate, step * S / 100, step, 0);
        }
        assert!(rate.samples.len() <= 13, "{}", rate.samples.len());
    }
}
