//! `TailSamplingPolicy`: decides which traces are kept after they have ended. Pure.
//!
//! The policy can keep failed traces, slow traces and a random share of the others. The share depends only on the trace
//! id, so that each node decides alike at any time. A queue consumer's trace is sampled by the id of the trace that
//! sent the message. Slow means longer than a fixed time, or among the slowest 1 % of the traces with the same root
//! name.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::TraceId;
use hdrhistogram::Histogram;

/// Sampling rate that keeps all traces, in parts per million.
pub const SAMPLE_ALL_PPM: u32 = 1_000_000;
/// Maximum number of root names with their own latency window. Further names share one.
const NAMES_MAX: usize = 1_024;
/// Number of traces after which p99 is known. Until then, all traces count as slow.
const SEEN_MIN: u64 = 200;
/// Window size in traces. The older half is dropped at a time, so that recent latencies count.
const SEEN_MAX: u64 = 20_000;

/// Rules for the traces to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TailSamplingPolicy {
    /// Keeps traces with a failed span.
    pub errors: bool,
    /// Keeps traces that took longer than this threshold.
    pub slower_than: Option<SlowThreshold>,
    /// Share of the other traces that is kept, in parts per million.
    pub sample_ppm: u32,
}

/// Threshold for slow traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowThreshold {
    /// A fixed duration.
    Fixed(Duration),
    /// The 99th percentile of traces with the same root name.
    P99,
}

impl Default for TailSamplingPolicy {
    fn default() -> Self {
        Self {
            errors: true,
            slower_than: None,
            sample_ppm: SAMPLE_ALL_PPM,
        }
    }
}

impl TailSamplingPolicy {
    /// Returns true if the policy keeps every trace.
    pub(crate) fn keeps_all(&self) -> bool {
        self.sample_ppm >= SAMPLE_ALL_PPM
    }

    /// Returns true if a trace belongs to the random share.
    pub(crate) fn is_sampled(&self, trace_id: TraceId) -> bool {
        let folded = (trace_id.0 >> 64) as u64 ^ trace_id.0 as u64;
        // Hashed, because ids from other systems are not always random.
        let mut mixed = folded.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        mixed ^= mixed >> 32;
        let of_million = (u128::from(mixed) * u128::from(SAMPLE_ALL_PPM)) >> 64;
        of_million < u128::from(self.sample_ppm)
    }
}

/// Latencies of traces by root name.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    names: HashMap<Arc<str>, LatencyWindow>,
}

/// The most recent latencies of one root name, in two histograms.
#[derive(Debug)]
struct LatencyWindow {
    current: Histogram<u32>,
    previous: Option<Histogram<u32>>,
    /// The 99th percentile in ns, updated at intervals.
    p99_ns: Option<u64>,
    seen: u64,
}

impl LatencyWindow {
    fn new() -> Self {
        Self {
            current: histogram(),
            previous: None,
            p99_ns: None,
            seen: 0,
        }
    }

    /// Records a duration. Returns true if it is above p99, or if p99 is not known yet.
    fn record_and_check(&mut self, ns: u64) -> bool {
        let is_slow = self.p99_ns.is_none_or(|p99_ns| ns > p99_ns);
        // The histogram resizes itself for any value up to centuries.
        let _ = self.current.record(ns.clamp(1, u64::MAX >> 2));
        self.seen += 1;
        if self.current.len() >= SEEN_MAX / 2 {
            self.previous = Some(std::mem::replace(&mut self.current, histogram()));
        }
        if self.seen >= SEEN_MIN && self.seen.is_multiple_of(SEEN_MIN / 2) {
            let mut all = self.current.clone();
            if let Some(previous) = &self.previous {
                let _ = all.add(previous);
            }
            self.p99_ns = Some(all.value_at_quantile(0.99));
        }
        is_slow
    }
}

impl Latencies {
    /// Records a trace. Returns true if it is among the slowest of its name.
    pub(crate) fn record_and_check(&mut self, name: &Arc<str>, ns: u64) -> bool {
        let is_known = self.names.contains_key(name) || self.names.len() < NAMES_MAX;
        let name = if is_known { Arc::clone(name) } else { "".into() };
        self.names
            .entry(name)
            .or_insert_with(LatencyWindow::new)
            .record_and_check(ns)
    }
}

fn histogram() -> Histogram<u32> {
    Histogram::new(2).expect("two digits are within what a histogram can")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_rate_holds_for_any_ids() {
        let keep = TailSamplingPolicy {
            sample_ppm: 100_000,
            ..TailSamplingPolicy::default()
        };
        for step in [1u128, 1 << 64, 0x1234_5678_9abc_def0_1234_5678_9abc_def1] {
            let kept = (1..=100_000u128)
                .filter(|at| keep.is_sampled(TraceId(at.wrapping_mul(step))))
                .count();
            assert!((9_500..10_500).contains(&kept), "{step}: {kept}");
        }
        assert!((1..1_000).all(|id| TailSamplingPolicy::default().is_sampled(TraceId(id))));
        let none = TailSamplingPolicy {
            sample_ppm: 0,
            ..keep
        };
        assert!(!(1..1_000).any(|id| none.is_sampled(TraceId(id))));
    }

    #[test]
    fn finds_p99_per_root_name_and_adapts() {
        let mut latencies = Latencies::default();
        let (quick, slow): (Arc<str>, Arc<str>) = ("GET /".into(), "POST /".into());
        let mut kept = 0;
        for at in 0..50_000u64 {
            // 1 to 100 µs, evenly distributed. Traces of the other name are always slow.
            kept += u64::from(latencies.record_and_check(&quick, 1_000 * (1 + at * 37 % 100)));
            latencies.record_and_check(&slow, 50_000_000);
        }
        assert!((200..1_500).contains(&kept), "{kept}");
        assert!(!latencies.record_and_check(&slow, 50_000_000));
        assert!(latencies.record_and_check(&quick, 50_000_000));
        for _ in 0..SEEN_MAX {
            latencies.record_and_check(&quick, 50_000_000);
        }
        assert!(!latencies.record_and_check(&quick, 50_000_000));
    }

    #[test]
    fn names_are_bounded() {
        let mut latencies = Latencies::default();
        for at in 0..3 * NAMES_MAX {
            latencies.record_and_check(&format!("GET /{at}").into(), 5);
        }
        assert!(latencies.names.len() <= NAMES_MAX + 1);
    }
}
