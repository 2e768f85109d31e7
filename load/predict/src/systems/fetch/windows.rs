//! `Windows`: searches backwards in time, until it has all traces of a period that is long enough. Pure.
//!
//! No answer is trusted to be complete:
//!
//! - A full one has arbitrary traces in Tempo and in ClickHouse. Its window is halved.
//! - Cassandra cuts an answer before it is full. So the next window ends at the oldest trace.
//! - Tempo hides the last 30 s, and replaces a window within them by an earlier one. Such an answer is dropped.

use std::collections::BTreeSet;
use std::ops::Range;

/// Maximum number of traces in one search. A node of Cleave returns no more.
pub(super) const PAGE: usize = 500;
/// Number of traces that are enough for a prediction.
const TRACES_ENOUGH: usize = 1_500;
/// Tempo refuses a search over more than a week.
const LENGTH_MS_MAX: u64 = 6 * 24 * 60 * 60 * 1_000;

/// A trace in an answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hit {
    pub id: u128,
    /// The latest time by which the search can have found it.
    pub time_ms: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Windows {
    /// The times that are still to be searched.
    rest_ms: Range<u64>,
    length_ms: u64,
    /// All times of a search are multiples of this.
    resolution_ms: u64,
    pub found: BTreeSet<u128>,
    /// True if even the shortest window was full.
    pub is_partial: bool,
}

impl Windows {
    pub(super) fn new(times_ms: Range<u64>, resolution_ms: u64) -> Self {
        Self {
            rest_ms: times_ms.start / resolution_ms * resolution_ms
                ..times_ms.end.next_multiple_of(resolution_ms),
            length_ms: LENGTH_MS_MAX,
            resolution_ms,
            found: BTreeSet::new(),
            is_partial: false,
        }
    }

    /// Returns the times to search next.
    pub(super) fn current(&self) -> Option<Range<u64>> {
        let Range { start, end } = self.rest_ms;
        (start < end && self.found.len() < TRACES_ENOUGH)
            .then(|| end.saturating_sub(self.length_ms).max(start)..end)
    }

    /// Takes the answer for the current window. Returns true if its traces are to be used.
    pub(super) fn accept(&mut self, hits: &[Hit]) -> bool {
        let Some(window) = self.current() else {
            return false;
        };
        let length_ms = window.end - window.start;
        let times = || hits.iter().filter_map(|hit| hit.time_ms);

        let too_old = times().filter(|ms| ms.saturating_add(self.resolution_ms) < window.start);
        let is_replaced = too_old.count() * 2 > hits.len();
        let is_full = hits.len() >= PAGE && !is_replaced;
        if is_full && length_ms > self.resolution_ms {
            self.length_ms = (length_ms / 2).next_multiple_of(self.resolution_ms);
            return false;
        }

        let oldest = times()
            .filter(|ms| window.contains(ms))
            .min()
            .filter(|_| !is_replaced);
        let after_oldest = oldest.map(|ms| (ms + 1).next_multiple_of(self.resolution_ms));
        self.rest_ms.end = after_oldest.filter(|ms| *ms < window.end).unwrap_or(window.start);
        self.length_ms = if hits.len() * 2 < PAGE || is_replaced {
            LENGTH_MS_MAX.min(2 * length_ms)
        } else {
            length_ms
        };

        self.is_partial |= is_full;
        self.found
            .extend(hits.iter().map(|hit| hit.id).filter(|_| !is_replaced));
        !is_replaced
    }

    /// Returns the time from which on all traces were found.
    pub(super) fn complete_since_ms(&self) -> u64 {
        self.rest_ms.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 3_600_000;
    const HIDDEN_FROM: u64 = NOW - 30_000;

    /// Returns what a storage answers. A trace is its time, and the odd ones are of another operation.
    fn search(storage: &str, all: &[u64], mut window: Range<u64>) -> Vec<Hit> {
        if storage == "tempo" {
            window = if window.start > HIDDEN_FROM { NOW - 900_000 } else { window.start }
                ..window.end.min(HIDDEN_FROM);
        }
        let mut times = Vec::from_iter(all.iter().rev().copied().filter(|ms| window.contains(ms)));
        match storage {
            "cassandra" => times.truncate(PAGE * 3 / 20),
            "clickhouse" | "tempo" => times.sort_by_key(|ms| (ms % 2, *ms)),
            _ => {}
        }
        times
            .into_iter()
            .take(PAGE)
            .map(|ms| Hit {
                id: ms.into(),
                time_ms: Some(ms),
            })
            .collect()
    }

    #[test]
    fn every_storage_gives_all_traces_of_the_period() {
        for (storage, resolution_ms, visible_until) in [
            ("memory", 1, NOW),
            ("cassandra", 1, NOW),
            ("clickhouse", 1, NOW),
            ("tempo", 1_000, HIDDEN_FROM),
        ] {
            for interval_ms in [7, 41, 1_001, 60_001] {
                let all = Vec::from_iter((NOW - 600_000..NOW).step_by(interval_ms));
                let mut windows = Windows::new(0..NOW, resolution_ms);
                let mut searches = 0;
                while let Some(window) = windows.current() {
                    windows.accept(&search(storage, &all, window));
                    searches += 1;
                }

                let period = windows.complete_since_ms()..visible_until;
                let expected = Vec::from_iter(all.iter().filter(|ms| period.contains(ms)));
                let case = format!("{storage} {interval_ms}: {} in {searches}", expected.len());
                assert!(
                    expected
                        .iter()
                        .all(|ms| windows.found.contains(&u128::from(**ms))),
                    "{case}"
                );
                assert!(
                    (period.start == 0 || expected.len() > 1_300) && searches < 40 && !windows.is_partial,
                    "{case}"
                );
            }
        }
    }
}
