//! Latency over time, in slices of equal length. Requests belong to the slice in which they were due.
//!
//! A report joins the blocks of a comparison, and merges slices until they have enough requests for a percentile.

use cleave_load_generator::timeline::{SLICES_MAX, Slice, Timeline};
use serde::{Deserialize, Serialize};

use super::distribution::Distribution;

/// Average number of requests that a slice of a report should have.
const SLICE_REQUESTS: u64 = 100;

/// The timeline of a completed block. Smaller than [`Timeline`].
#[derive(Debug, Clone, PartialEq)]
pub struct BlockTimeline {
    slice_seconds: f64,
    slices: Vec<SliceTotals>,
}

#[derive(Debug, Clone, PartialEq)]
struct SliceTotals {
    requests: u64,
    errors: u64,
    latencies: Distribution,
}

impl BlockTimeline {
    /// Copies the slices of a block.
    pub fn new(timeline: &Timeline) -> Self {
        let totals = |slice: &Slice| SliceTotals {
            requests: slice.requests,
            errors: slice.errors,
            latencies: slice.response.as_ref().map(Distribution::new).unwrap_or_default(),
        };
        Self {
            slice_seconds: timeline.slice.as_secs_f64(),
            slices: timeline.slices.iter().map(totals).collect(),
        }
    }

    /// Merges the slices of a part of the block. `from` and `to` are shares of its recorded time, from 0 to 1.
    pub fn part(&self, from: f64, to: f64) -> TimeSlice {
        let slices = |share: f64| share * SLICES_MAX as f64;
        let index = |share: f64| (slices(share).round() as usize).min(self.slices.len());
        merge(
            &self.slices[index(from)..index(to)],
            slices(from) * self.slice_seconds,
        )
    }
}

/// Requests that were due in one slice of the recorded time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimeSlice {
    /// Start in seconds of recorded time. The blocks of a comparison follow each other without gaps.
    pub start_seconds: f64,
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Median response time. `None` if no latency was measured.
    pub p50_ns: Option<u64>,
    /// 99th percentile of the response time.
    pub p99_ns: Option<u64>,
}

/// Joins the timelines of several blocks to at most [`SLICES_MAX`] slices.
pub fn join(blocks: &[BlockTimeline]) -> Vec<TimeSlice> {
    let requests = |block: &BlockTimeline| block.slices.iter().map(|slice| slice.requests).sum::<u64>();
    let total: u64 = blocks.iter().map(requests).sum();
    let wanted = ((total / SLICE_REQUESTS) as usize).clamp(1, SLICES_MAX);
    let per_block = (wanted / blocks.len().max(1)).max(1);
    // Rounded up, so that there are never too many slices.
    let group = SLICES_MAX.div_ceil(per_block);
    let mut joined = Vec::new();
    let mut start_seconds = 0.0;
    for block in blocks {
        for slices in block.slices.chunks(group) {
            joined.push(merge(slices, start_seconds));
            start_seconds += block.slice_seconds * slices.len() as f64;
        }
    }
    joined.truncate(SLICES_MAX);
    joined
}

fn merge(slices: &[SliceTotals], start_seconds: f64) -> TimeSlice {
    let latencies = || slices.iter().map(|slice| &slice.latencies);
    let is_measured = latencies().any(|latencies| latencies.count() > 0);
    let at = |quantile| is_measured.then(|| Distribution::pooled_quantile(latencies(), quantile) as u64);
    TimeSlice {
        // Milliseconds are precise enough, and short in JSON.
        start_seconds: (start_seconds * 1e3).round() / 1e3,
        requests: slices.iter().map(|slice| slice.requests).sum(),
        errors: slices.iter().map(|slice| slice.errors).sum(),
        p50_ns: at(0.5),
        p99_ns: at(0.99),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    const MS: u64 = 1_000_000;

    /// Returns a block of 12 s with a request every 10 ms. Requests of its second half take 8 ms, the others 2 ms.
    fn block() -> BlockTimeline {
        let start = Instant::now();
        let mut threads = [0, 1].map(|_| Timeline::new(&(start..start + Duration::from_secs(12))));
        for request in 0..1_200u64 {
            let ns = if request < 600 { 2 * MS } else { 8 * MS };
            let intended = start + Duration::from_millis(request * 10);
            threads[request as usize % 2].record(intended, request % 100 == 0, Some(ns));
        }
        let [mut first, second] = threads;
        first.merge(&second);
        BlockTimeline::new(&first)
    }

    #[test]
    fn slices_show_when_latency_changed() {
        let slices = join(&[block()]);
        assert_eq!(slices.len(), 12);
        let counts = slices.iter().map(|slice| (slice.requests, slice.errors));
        assert!(counts.eq([(100, 1); 12]), "{slices:?}");
        for (index, slice) in slices.iter().enumerate() {
            assert_eq!(slice.start_seconds, index as f64);
            let expected = if index < 6 { 2 * MS } else { 8 * MS };
            let ratio = slice.p50_ns.unwrap() as f64 / expected as f64;
            assert!((ratio - 1.0).abs() < 0.01, "{slice:?}");
        }
    }

    #[test]
    fn parts_have_their_own_percentiles() {
        let first = block().part(0.0, 0.5);
        let second = block().part(0.5, 1.0);
        assert_eq!((first.requests, second.requests), (600, 600));
        assert_eq!((first.start_seconds, second.start_seconds), (0.0, 6.0));
        assert!(first.p99_ns < second.p50_ns, "{first:?} {second:?}");
        let empty = BlockTimeline {
            slices: Vec::new(),
            ..block()
        };
        assert_eq!(empty.part(0.25, 0.75).requests, 0);
    }

    #[test]
    fn blocks_are_joined_up_to_the_limit() {
        let blocks = vec![block(); 50];
        let slices = join(&blocks);
        assert_eq!(slices.len(), 100);
        assert_eq!(slices.iter().map(|slice| slice.requests).sum::<u64>(), 60_000);
        assert_eq!(slices[99].start_seconds, 49.0 * 12.0 + 6.0);
        assert!(join(&[]).is_empty());
    }

    #[test]
    fn failed_requests_have_no_latency() {
        let start = Instant::now();
        let mut timeline = Timeline::new(&(start..start + Duration::from_secs(1)));
        timeline.record(start + Duration::from_secs(9), true, None);
        let slices = join(&[BlockTimeline::new(&timeline)]);
        assert_eq!((slices[0].errors, slices[0].p50_ns), (1, None));
    }
}
