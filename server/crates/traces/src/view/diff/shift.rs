//! Difference between the medians of two samples, with its interval and verdict. Pure.

use cleave_common::statistics::median;
use cleave_common::statistics::{Difference, OBSERVATIONS_MIN, Series, Test};
use cleave_protocol::api::diff::Shift;

use crate::numbers::saturating_u32;

/// Largest number of consecutive parts of a sample. Shorter parts would resemble each other, and hide a drift.
const PARTS_MAX: usize = OBSERVATIONS_MIN;

/// Returns the difference from `a` to `b`. Both are in the order of time.
pub(super) fn shift(a: &[u64], b: &[u64], test: Test) -> Shift {
    let difference = Difference::of_series(&series(a), &series(b), test);
    Shift {
        by_ns: (difference.other - difference.base) as i64,
        interval_ns: difference.interval.map(|(low, high)| (low as i64, high as i64)),
        samples: (saturating_u32(a.len()), saturating_u32(b.len())),
        verdict: difference.verdict,
        resolution: difference.resolution,
    }
}

/// Returns the median, and leaves the values in their order.
pub(super) fn median_of(values: &[u64]) -> u64 {
    median(&mut values.to_vec())
}

fn series(values: &[u64]) -> Series {
    let count = values.len().min(PARTS_MAX);
    let part = |index: usize| &values[index * values.len() / count..(index + 1) * values.len() / count];
    Series {
        value: median_of(values) as f64,
        parts: (0..count).map(|index| median_of(part(index)) as f64).collect(),
    }
}

#[cfg(test)]
mod tests {
    use cleave_common::splitmix64::{INCREMENT, mix, to_unit_f64};
    use cleave_protocol::api::diff::Verdict;

    use super::*;

    #[test]
    fn difference_is_that_of_the_shown_medians() {
        let found = shift(&[4, 4], &[440, 70], Test::new(1));
        assert_eq!((found.by_ns, found.samples), (251, (2, 2)));
        assert_eq!((found.interval_ns, found.verdict), (None, Verdict::Undecided));
    }

    /// Returns 200 durations around `ns`. The speed of the machine drifts, so that about 20 neighbours are alike.
    fn drifting(ns: f64, state: &mut u64) -> Vec<u64> {
        let mut normal = || {
            let unit = || {
                *state = state.wrapping_add(INCREMENT);
                to_unit_f64(mix(*state))
            };
            std::iter::repeat_with(unit).take(12).sum::<f64>() - 6.0
        };
        let mut drift = normal();
        let duration = |_| {
            drift = 0.9 * drift + 0.436 * normal();
            (ns * (0.2 * drift + 0.1 * normal()).exp()) as u64
        };
        (0..200).map(duration).collect()
    }

    #[test]
    fn equal_sides_seldom_have_a_winner_in_any_of_many_rows() {
        const ROWS: usize = 24;
        let mut state = 5;
        let mut row = |ns| {
            let a = drifting(1e6, &mut state);
            let b = drifting(ns, &mut state);
            shift(&a, &b, Test::new(ROWS))
        };
        let pages = (0..40).filter(|_| (0..ROWS).any(|_| row(1e6).verdict.has_winner()));
        let wrong = pages.count();
        assert!(wrong <= 4, "{wrong} of 40 pages name a winner");
        let slower: Vec<Shift> = (0..200).map(|_| row(2e6)).collect();
        let longer = slower
            .iter()
            .filter(|found| found.verdict == Verdict::Longer)
            .count();
        assert!(longer >= 190, "{longer} of 200");
        let intervals = slower.iter().filter_map(|found| found.interval_ns);
        let covered = intervals
            .filter(|(low, high)| (*low..=*high).contains(&1_000_000))
            .count();
        assert!((176..=198).contains(&covered), "{covered} of 200");
    }
}
