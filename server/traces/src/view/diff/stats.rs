//! Estimate of the difference between two samples, with a confidence interval. Pure.
//!
//! The estimate is the Hodges-Lehmann estimator: the median of all differences between a value of one sample and a
//! value of the other. The interval is derived from the Mann-Whitney rank sum test with the normal approximation
//! (Hollander, Wolfe and Chicken, "Nonparametric Statistical Methods", section 4.3). Neither assumes a distribution,
//! and outliers have little effect.

use cleave_core::telemetry::percentiles::median;
use protocol::api::diff::{Shift, Verdict};

/// Maximum sample size. Larger samples are reduced to evenly spaced quantiles, which preserves the distribution.
const SAMPLES_MAX: usize = 160;
/// 97.5 % quantile of the normal distribution.
const Z_975: f64 = 1.959_964;
/// Differences below this share of the base's median are treated as equal.
const EQUIVALENCE_MARGIN: f64 = 0.05;

/// Returns the estimated difference from `a` to `b`. Neither may be empty.
pub(crate) fn shift(a: &mut Vec<u64>, b: &mut Vec<u64>) -> Shift {
    let samples = (count(a.len()), count(b.len()));
    let base = median(a);
    downsample(a);
    downsample(b);
    let mut differences: Vec<i64> = Vec::with_capacity(a.len() * b.len());
    for from in a.iter() {
        let from = signed(*from);
        differences.extend(b.iter().map(|to| signed(*to) - from));
    }
    let by_ns = median_signed(&mut differences);
    let interval_ns = interval_rank(a.len(), b.len()).map(|rank| {
        let last = differences.len() - rank;
        let low = *differences.select_nth_unstable(rank - 1).1;
        let high = *differences.select_nth_unstable(last).1;
        (low, high)
    });
    let margin = (base as f64 * EQUIVALENCE_MARGIN) as i64;
    let verdict = match interval_ns {
        Some((low, high)) if low >= -margin && high <= margin => Verdict::Equivalent,
        Some((low, _)) if low > 0 => Verdict::ABetter,
        Some((_, high)) if high < 0 => Verdict::BBetter,
        _ => Verdict::Inconclusive,
    };
    Shift {
        by_ns,
        interval_ns,
        samples,
        verdict,
    }
}

/// Returns the rank of the interval's lower end among the differences, or `None` if there are too few samples for 95 %.
fn interval_rank(a: usize, b: usize) -> Option<usize> {
    let (m, n) = (a as f64, b as f64);
    let rank = (m * n / 2.0 - Z_975 * (m * n * (m + n + 1.0) / 12.0).sqrt()).floor();
    (rank >= 1.0).then_some(rank as usize)
}

/// Sorts the values and reduces them to at most [`SAMPLES_MAX`] quantiles.
fn downsample(values: &mut Vec<u64>) {
    values.sort_unstable();
    let count = values.len();
    if count > SAMPLES_MAX {
        // The middle values of equally large parts.
        let kept = (0..SAMPLES_MAX).map(|part| values[(2 * part + 1) * count / (2 * SAMPLES_MAX)]);
        *values = kept.collect();
    }
}

/// Returns the median. For an even number of values, this is the mean of the two in the middle, so that swapping the
/// sides only changes the sign.
fn median_signed(values: &mut [i64]) -> i64 {
    if values.is_empty() {
        return 0;
    }
    let is_even = values.len().is_multiple_of(2);
    let (below, upper, _) = values.select_nth_unstable(values.len() / 2);
    let lower = below.iter().max().filter(|_| is_even).unwrap_or(upper);
    lower.midpoint(*upper)
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(a: &[u64], b: &[u64]) -> Shift {
        shift(&mut a.to_vec(), &mut b.to_vec())
    }

    /// Returns evenly spread values around a center.
    fn spread_around(middle: u64, spread: u64, count: u64) -> Vec<u64> {
        (0..count)
            .map(|at| middle - spread + at * 2 * spread / (count - 1))
            .collect()
    }

    #[test]
    fn finds_shift_with_confidence_interval() {
        let found = compare(&spread_around(1_000, 50, 21), &spread_around(1_400, 50, 21));
        let (low, high) = found.interval_ns.unwrap();
        assert_eq!(found.by_ns, 400);
        assert!(
            low > 350 && high < 450 && low <= 400 && high >= 400,
            "{low} {high}"
        );
        assert_eq!(found.verdict, Verdict::ABetter);
        assert_eq!(
            compare(&spread_around(1_400, 50, 21), &spread_around(1_000, 50, 21)).verdict,
            Verdict::BBetter
        );
    }

    #[test]
    fn distinguishes_equivalent_from_inconclusive() {
        assert_eq!(
            compare(&spread_around(1_000, 10, 30), &spread_around(1_005, 10, 30)).verdict,
            Verdict::Equivalent
        );
        assert_eq!(
            compare(&spread_around(1_000, 900, 8), &spread_around(1_100, 900, 8)).verdict,
            Verdict::Inconclusive
        );
        let few = compare(&[1, 2], &[900, 901]);
        assert_eq!((few.interval_ns, few.verdict), (None, Verdict::Inconclusive));
        assert_eq!(few.samples, (2, 2));
    }

    #[test]
    fn swapping_sides_negates_shift() {
        assert_eq!(compare(&[40], &[30, 50]).by_ns, 0);
        assert_eq!(
            (compare(&[40], &[30, 60]).by_ns, compare(&[30, 60], &[40]).by_ns),
            (5, -5)
        );
        assert_eq!(
            compare(&[10, 20, 30], &[25]).by_ns,
            -compare(&[25], &[10, 20, 30]).by_ns
        );
    }

    #[test]
    fn resists_outliers_and_downsamples() {
        let mut b = spread_around(1_000, 50, 21);
        b[20] = 1_000_000_000;
        assert!(compare(&spread_around(1_000, 50, 21), &b).by_ns.abs() < 10);
        let many = compare(
            &spread_around(10_000, 5_000, 50_000),
            &spread_around(12_000, 5_000, 50_000),
        );
        assert_eq!(many.samples, (50_000, 50_000));
        assert!((many.by_ns - 2_000).abs() < 60, "{}", many.by_ns);
    }

    #[test]
    fn interval_rank_matches_published_tables() {
        // Two-sided 5 % critical values of the Mann-Whitney test: 13 for 8 and 8 samples, 127 for 20 and 20.
        for (samples, critical) in [(8, 13), (20, 127)] {
            let rank = interval_rank(samples, samples).unwrap();
            assert!(rank.abs_diff(critical + 1) <= 1, "{samples}: {rank}");
        }
        assert_eq!(interval_rank(3, 3), None);
    }
}
