//! Interval for the difference between runs that were measured at different times. Pure.
//!
//! Welch's interval covers the variation within each run. Another run of the same software differs by more: its processes
//! have other addresses, and the machine does other work. So each run also has a spread, as a share of its value. Several
//! earlier runs show it; for fewer it is assumed.

use crate::statistics::student::{FREEDOM_MAX, combine_errors, quantile};

/// Smallest number of runs whose variation replaces the assumed spread. That of fewer runs is so uncertain that only much
/// larger differences would count.
const RUNS_MIN: usize = 5;
/// Smallest number of parts that have a variance.
pub const PARTS_MIN: usize = 3;

/// A metric of one run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Measured {
    /// Value over the whole run.
    pub value: f64,
    /// Variance of the value, from the parts of the run. 0 if there are too few.
    variance: f64,
    /// Degrees of freedom of the variance.
    freedom: f64,
}

/// A difference and its interval.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Difference {
    /// Mean of the earlier runs.
    pub base: f64,
    /// Ends of the interval of run − base.
    pub interval: (f64, f64),
}

impl Measured {
    /// Describes a value and the same metric in the parts of the run.
    pub fn new(value: f64, parts: &[f64]) -> Self {
        let count = parts.len() as f64;
        let (variance, freedom) = match parts.len() {
            0..PARTS_MIN => (0.0, 1.0),
            _ => (variance(parts) / count, count - 1.0),
        };
        Self {
            value,
            variance,
            freedom,
        }
    }
}

/// Compares a run with earlier ones. `spread` is the standard deviation between runs that is assumed if the earlier ones
/// are too few to show it, as a share of the value. The interval is wrong with probability `error`. Returns `None` without
/// earlier runs.
pub fn compare(run: Measured, earlier: &[Measured], spread: f64, error: f64) -> Option<Difference> {
    let count = earlier.len() as f64;
    let values: Vec<f64> = earlier.iter().map(|run| run.value).collect();
    let base = mean(&values);
    let (spread, spread_freedom) = match earlier.len() {
        0 => return None,
        RUNS_MIN.. if base > 0.0 => (variance(&values).sqrt() / base, count - 1.0),
        // An assumption has no uncertainty of its own.
        _ => (spread, f64::INFINITY),
    };
    let between = combine_errors(spread * run.value, spread * base / count.sqrt()).powi(2);
    let variances = earlier
        .iter()
        .map(|run| (run.variance / (count * count), run.freedom))
        .chain([(run.variance, run.freedom), (between, spread_freedom)]);
    // Welch and Satterthwaite.
    let (total, weight) = variances.fold((0.0, 0.0), |(sum, weight), (variance, freedom)| {
        (sum + variance, weight + variance * variance / freedom)
    });
    let freedom = if weight > 0.0 { (total * total / weight) as usize } else { FREEDOM_MAX };
    let freedom = freedom.max(1);
    let half = quantile(1.0 - error / 2.0, freedom) * total.sqrt();
    let difference = run.value - base;
    Some(Difference {
        base,
        interval: (difference - half, difference + half),
    })
}

/// Compares the share of failures: (failures, requests) of a run with that of earlier ones, by Agresti and Caffo.
pub fn compare_shares(run: (u64, u64), earlier: (u64, u64), error: f64) -> Difference {
    let adjusted = |(failures, requests): (u64, u64)| {
        let count = requests as f64 + 2.0;
        let share = (failures as f64 + 1.0) / count;
        (share, share * (1.0 - share) / count)
    };
    let ((run, run_variance), (base, base_variance)) = (adjusted(run), adjusted(earlier));
    let half = quantile(1.0 - error / 2.0, FREEDOM_MAX) * (run_variance + base_variance).sqrt();
    Difference {
        base: earlier.0 as f64 / earlier.1.max(1) as f64,
        interval: (run - base - half, run - base + half),
    }
}

/// Returns the mean, or 0 without values.
pub fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len().max(1) as f64
}

fn variance(values: &[f64]) -> f64 {
    let mean = mean(values);
    let squares = values.iter().map(|value| (value - mean).powi(2));
    squares.sum::<f64>() / (values.len() as f64 - 1.0)
}

#[cfg(test)]
mod tests {
    use common::splitmix64::{INCREMENT, mix, to_unit_f64};

    use super::*;

    #[test]
    fn without_spread_it_is_the_textbook_interval() {
        // The means are 20 and 25, the variances 10 and 2.5, and Welch has 5.88 degrees of freedom.
        let earlier = Measured::new(20.0, &[16.0, 18.0, 20.0, 22.0, 24.0]);
        let run = Measured::new(25.0, &[23.0, 24.0, 25.0, 26.0, 27.0]);
        let found = compare(run, &[earlier], 0.0, 0.05).unwrap();
        let half = quantile(0.975, 5) * 2.5f64.sqrt();
        assert!((found.interval.0 - (5.0 - half)).abs() < 1e-9, "{found:?}");
        assert!((found.interval.1 - (5.0 + half)).abs() < 1e-9, "{found:?}");
        assert_eq!(compare(run, &[], 0.0, 0.05), None);
    }

    /// Returns seeded numbers with mean 0 and variance 1.
    fn normal(state: &mut u64) -> f64 {
        let unit = || {
            *state = state.wrapping_add(INCREMENT);
            to_unit_f64(mix(*state))
        };
        std::iter::repeat_with(unit).take(12).sum::<f64>() - 6.0
    }

    #[test]
    fn equal_runs_seldom_differ() {
        let mut state = 7;
        let mut measure = |runs: usize| {
            let run = |_| {
                let level = 100.0 * (1.0 + 0.05 * normal(&mut state));
                let parts: Vec<f64> = (0..12).map(|_| level + 3.0 * normal(&mut state)).collect();
                Measured::new(mean(&parts), &parts)
            };
            (0..runs).map(run).collect::<Vec<_>>()
        };
        for runs in [1, 5] {
            let differs = |_: &usize| {
                let found = compare(measure(1)[0], &measure(runs), 0.05, 0.05).unwrap();
                found.interval.0 > 0.0 || found.interval.1 < 0.0
            };
            let false_alarms = (0..1_000).filter(differs).count();
            assert!((5..=80).contains(&false_alarms), "{runs} runs: {false_alarms}");
        }
    }

    #[test]
    fn few_failures_are_no_proof() {
        let is_worse = |run, earlier| compare_shares(run, earlier, 0.05).interval.0 > 0.0;
        assert!(!is_worse((2, 1_000), (0, 1_000)));
        assert!(is_worse((20, 1_000), (0, 1_000)));
        assert!(!is_worse((20, 1_000), (18, 1_000)));
    }
}
