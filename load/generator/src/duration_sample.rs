//! `DurationSample`: a random selection of the durations of an operation, with their times.
//!
//! A histogram forgets the order of its values. Only that order shows whether an operation was slow throughout a run, or
//! for a while. The selection has a fixed size, and each duration has the same chance to be in it, also after a merge.

use std::collections::BinaryHeap;
use std::time::Instant;

use cleave_common::statistics::median;
use cleave_load_model::schedule::splitmix64;

/// Largest number of durations that are kept: 64 KB.
const ENTRIES_MAX: usize = 2_048;

/// The durations with the smallest random keys.
#[derive(Debug, Clone, Default)]
pub struct DurationSample {
    entries: BinaryHeap<Entry>,
    recorded: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    key: u64,
    intended: Instant,
    ns: u64,
}

impl DurationSample {
    /// Records an operation that was due at `intended`.
    pub fn record(&mut self, intended: Instant, ns: u64) {
        self.recorded += 1;
        let key = splitmix64(ns, self.recorded);
        self.offer(Entry { key, intended, ns });
    }

    pub fn merge(&mut self, other: &Self) {
        self.recorded += other.recorded;
        for entry in &other.entries {
            self.offer(*entry);
        }
    }

    fn offer(&mut self, entry: Entry) {
        if self.entries.len() < ENTRIES_MAX {
            self.entries.push(entry);
        } else if let Some(mut largest) = self.entries.peek_mut()
            && entry < *largest
        {
            *largest = entry;
        }
    }

    /// Returns the medians of consecutive parts with equally many operations. Fewer operations are a part each.
    pub fn part_medians(&self, parts: usize) -> Vec<u64> {
        let mut entries = Vec::from_iter(&self.entries);
        entries.sort_by_key(|entry| entry.intended);
        let mut durations: Vec<u64> = entries.iter().map(|entry| entry.ns).collect();

        let count = durations.len();
        let parts = parts.min(count);
        (0..parts)
            .map(|part| median(&mut durations[part * count / parts..(part + 1) * count / parts]))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns a sample in which the operation of each millisecond has taken as many ns.
    fn sample(start: Instant, times_ms: impl Iterator<Item = u64>) -> DurationSample {
        let mut sample = DurationSample::default();
        for ms in times_ms {
            sample.record(start + Duration::from_millis(ms), ms);
        }
        sample
    }

    #[test]
    fn parts_are_in_the_order_of_the_schedule() {
        let start = Instant::now();
        let mut threads = sample(start, [9, 1, 5].into_iter());
        assert_eq!(threads.part_medians(4), [1, 5, 9]);

        threads.merge(&sample(start, [3, 7, 11].into_iter()));
        assert_eq!(threads.part_medians(2), [3, 9]);
        assert!(DurationSample::default().part_medians(4).is_empty());
    }

    #[test]
    fn long_and_short_blocks_count_by_their_operations() {
        let start = Instant::now();
        let mut blocks = sample(start, 0..2_000);
        blocks.merge(&sample(start, 2_000..40_000));
        assert_eq!(blocks.entries.len(), ENTRIES_MAX);

        // The standard error of each median is at most 430.
        let expected = [5_000, 15_000, 25_000, 35_000];
        for (found, expected) in blocks.part_medians(4).into_iter().zip(expected) {
            assert!(found.abs_diff(expected) < 1_500, "{found} instead of {expected}");
        }
    }
}
