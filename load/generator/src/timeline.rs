//! `Timeline`: records requests into small histograms, by the time at which they were due.

use std::ops::Range;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// Number of recorded slices per block, and maximum number in a report.
pub const SLICES_MAX: usize = 120;
/// Range of the histograms of slices, in ns: 1 µs to 1 h with two digits, 14 KB.
const NANOS: Range<u64> = 1_000..3_600_000_000_000;

/// Requests of one block, by the time at which they were due.
#[derive(Debug, Clone)]
pub struct Timeline {
    start: Instant,
    pub slice: Duration,
    /// Slices up to the last one that has requests.
    pub slices: Vec<Slice>,
}

#[derive(Debug, Clone, Default)]
pub struct Slice {
    pub requests: u64,
    pub errors: u64,
    /// `None` until a latency counts. Most slices of a short block have none.
    pub response: Option<Histogram<u32>>,
}

impl Slice {
    fn response_mut(&mut self) -> &mut Histogram<u32> {
        self.response.get_or_insert_with(|| {
            Histogram::new_with_bounds(NANOS.start, NANOS.end, 2)
                .expect("the bounds are constants that HDR accepts")
        })
    }
}

impl Timeline {
    /// Creates a timeline for the recorded time of a block.
    pub fn new(window: &Range<Instant>) -> Self {
        let length = window.end.saturating_duration_since(window.start);
        Self {
            start: window.start,
            slice: (length / SLICES_MAX as u32).max(Duration::from_nanos(1)),
            slices: Vec::new(),
        }
    }

    /// Records a request that was due at `intended`. `response_ns` is `None` if its latency does not count.
    pub fn record(&mut self, intended: Instant, is_error: bool, response_ns: Option<u64>) {
        let after = intended.saturating_duration_since(self.start);
        let index = (after.as_nanos() / self.slice.as_nanos()) as usize;
        // Later steps of an operation can be due after the end of the block.
        let slice = self.slice_mut(index.min(SLICES_MAX - 1));
        slice.requests += 1;
        slice.errors += u64::from(is_error);
        if let Some(ns) = response_ns {
            slice.response_mut().saturating_record(ns);
        }
    }

    /// Adds the requests of another thread of the same block.
    pub fn merge(&mut self, other: &Self) {
        for (index, theirs) in other.slices.iter().enumerate() {
            let mine = self.slice_mut(index);
            mine.requests += theirs.requests;
            mine.errors += theirs.errors;
            if let Some(response) = &theirs.response {
                mine.response_mut()
                    .add(response)
                    .expect("all slices have the same bounds");
            }
        }
    }

    fn slice_mut(&mut self, index: usize) -> &mut Slice {
        if self.slices.len() <= index {
            self.slices.resize_with(index + 1, Slice::default);
        }
        &mut self.slices[index]
    }
}
