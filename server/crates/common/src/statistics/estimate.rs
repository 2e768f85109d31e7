//! `Estimate`: a measured value with its standard error. Pure.

use super::Test;
use super::student::{self, FREEDOM_MAX};

/// Smallest number of rounds or parts that has a standard error. With fewer, their variation is itself too uncertain.
pub const OBSERVATIONS_MIN: usize = 6;
/// Number of batches into which a sequence is divided. Few long ones also cover slow changes, but their variation is less
/// certain.
const BATCHES: usize = 10;

/// A measured value with its standard error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Estimate {
    pub value: f64,
    variance: f64,
    /// Degrees of freedom of the variance.
    freedom: usize,
}

/// Observations of which the lowest and the highest do not count. So a disturbed one changes little.
#[derive(Debug)]
pub(super) struct Trimmed {
    pub(super) mean: f64,
    /// Number of the observations that count.
    kept: usize,
    /// All observations in their order, each limited to the range of those that count.
    winsorized: Vec<f64>,
}

impl Trimmed {
    /// Leaves out a fifth at each end.
    pub(super) fn new(values: &[f64]) -> Self {
        Self::without_ends(values, values.len() / 5)
    }

    fn without_ends(values: &[f64], cut: usize) -> Self {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let kept = &sorted[cut..sorted.len() - cut];

        let limited = |value: &f64| value.max(kept[0]).min(kept[kept.len() - 1]);
        Self {
            mean: mean(kept),
            kept: kept.len(),
            winsorized: values.iter().map(limited).collect(),
        }
    }
}

impl Estimate {
    /// Estimates the difference between the trimmed means of paired observations, with the error of Yuen.
    pub(super) fn of_pairs(
        base: &Trimmed,
        other: &Trimmed,
        difference: impl Fn(f64, f64) -> f64,
    ) -> Option<Self> {
        let pairs = base.winsorized.iter().zip(&other.winsorized);
        let differences = Vec::from_iter(pairs.map(|(base, other)| difference(*base, *other)));
        (differences.len() >= OBSERVATIONS_MIN).then(|| Self {
            value: difference(base.mean, other.mean),
            variance: squares(&differences, mean(&differences)) / (base.kept * (base.kept - 1)) as f64,
            freedom: base.kept - 1,
        })
    }

    /// Estimates the interquartile mean of consecutive values, of which neighbours may resemble each other.
    ///
    /// Its error is that of Yuen, from the single values, from batches, or from batches of twice the length. The widest
    /// interval counts: batches sometimes agree by chance, and a run that waits for a narrow interval would end just then.
    pub(super) fn of_sequence(values: &[f64]) -> Option<Self> {
        let count = values.len();
        if count < 2 * BATCHES {
            return None;
        }

        let trimmed = Trimmed::without_ends(values, count / 4);
        let estimate = |squares: f64, freedom: usize| Self {
            value: trimmed.mean,
            variance: squares / (trimmed.kept * (trimmed.kept - 1)) as f64,
            freedom,
        };
        let [single, short, long] =
            [count, BATCHES, BATCHES / 2].map(|batches| squares_of_batches(&trimmed.winsorized, batches));

        let of_values = estimate(single, trimmed.kept - 1);
        let of_batches = estimate(short.max(long), BATCHES - 1);
        let width = |estimate: &Self| estimate.half_width(Test::new(1).risk());
        Some(std::cmp::max_by(of_values, of_batches, |a, b| {
            width(a).total_cmp(&width(b))
        }))
    }

    /// Estimates a statistic that changes smoothly if a round is left out. Its argument is the index of that round.
    pub fn jackknife(rounds: usize, statistic: impl Fn(Option<usize>) -> f64) -> Option<Self> {
        (rounds >= OBSERVATIONS_MIN).then(|| {
            let values: Vec<f64> = (0..rounds).map(|omitted| statistic(Some(omitted))).collect();
            Self {
                value: statistic(None),
                variance: squares(&values, mean(&values)) * (rounds - 1) as f64 / rounds as f64,
                freedom: rounds - 1,
            }
        })
    }

    /// Estimates a statistic of a whole run from the same statistic of its consecutive parts (sectioning).
    pub fn of_parts(value: f64, parts: &[f64]) -> Option<Self> {
        (parts.len() >= OBSERVATIONS_MIN).then(|| Self {
            value,
            variance: squares(parts, value) / (parts.len() * (parts.len() - 1)) as f64,
            freedom: parts.len() - 1,
        })
    }

    /// Estimates the share of failures. Its error is that of Agresti and Caffo, which is above 0 without any failure.
    pub fn share(failures: u64, count: u64) -> Self {
        let adjusted = (failures as f64 + 1.0) / (count as f64 + 2.0);
        Self {
            value: failures as f64 / count.max(1) as f64,
            variance: adjusted * (1.0 - adjusted) / (count as f64 + 2.0),
            freedom: FREEDOM_MAX,
        }
    }

    /// Estimates the value of one more run from those of earlier runs.
    pub fn of_next(runs: &[f64]) -> Option<Self> {
        Some(Self {
            value: mean(runs),
            variance: standard_deviation(runs)?.powi(2) * (1.0 + 1.0 / runs.len() as f64),
            freedom: runs.len() - 1,
        })
    }

    /// Subtracts an independent estimate, by Welch and Satterthwaite.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        let variance = self.variance + other.variance;
        let weight = |of: Self| of.variance.powi(2) / of.freedom as f64;
        Self {
            value: self.value - other.value,
            variance,
            freedom: ((variance.powi(2) / (weight(self) + weight(other))) as usize).max(1),
        }
    }

    /// Returns half the width of an interval that is wrong with probability `risk`.
    pub fn half_width(self, risk: f64) -> f64 {
        student::quantile(1.0 - risk / 2.0, self.freedom) * self.variance.sqrt()
    }

    /// Returns the ends of an interval that is wrong with probability `risk`.
    pub fn interval(self, risk: f64) -> (f64, f64) {
        let half = self.half_width(risk);
        (self.value - half, self.value + half)
    }
}

/// Returns the mean, or 0 without values.
pub fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len().max(1) as f64
}

/// Returns the standard deviation of a sample, or `None` for fewer than two values.
pub fn standard_deviation(values: &[f64]) -> Option<f64> {
    (values.len() >= 2).then(|| (squares(values, mean(values)) / (values.len() - 1) as f64).sqrt())
}

fn squares(values: &[f64], centre: f64) -> f64 {
    values.iter().map(|value| (value - centre).powi(2)).sum()
}

/// Returns the sum of squares that independent values would have, if the means of their batches varied as much as these.
fn squares_of_batches(values: &[f64], batches: usize) -> f64 {
    let count = values.len();
    let centre = mean(values);
    let square = |batch: usize| {
        let batch = &values[batch * count / batches..(batch + 1) * count / batches];
        batch.len() as f64 * (mean(batch) - centre).powi(2)
    };
    (0..batches).map(square).sum::<f64>() * (count - 1) as f64 / (batches - 1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_near(found: f64, expected: f64) {
        assert!((found - expected).abs() < 0.005, "{found} instead of {expected}");
    }

    #[test]
    fn error_of_a_mean_is_the_usual_one() {
        // The mean is 4 and the variance 6.4. Student's quantile for 5 degrees of freedom is 2.571.
        let values = [1.0, 5.0, 2.0, 8.0, 3.0, 5.0];
        let without = |omitted: Option<usize>| {
            let kept = (0..6).filter(|index| Some(*index) != omitted);
            mean(&kept.map(|index| values[index]).collect::<Vec<_>>())
        };
        for found in [Estimate::jackknife(6, without), Estimate::of_parts(4.0, &values)] {
            assert_near(found.unwrap().value, 4.0);
            assert_near(found.unwrap().half_width(0.05), 2.571 * (6.4f64 / 6.0).sqrt());
        }
        assert_eq!(Estimate::jackknife(5, without), None);
        assert_eq!(Estimate::of_parts(4.0, &values[..5]), None);
        let next = Estimate::of_next(&values).unwrap();
        assert_near(next.half_width(0.05), 2.571 * (6.4f64 * 7.0 / 6.0).sqrt());
    }

    #[test]
    fn trimmed_mean_ignores_how_far_an_outlier_lies() {
        // Winsorized, the values are 2, 2, 3, 4, 5 and 5. Their squares around 3.5 add up to 9.5.
        for outlier in [6.0, 6e9] {
            let [base, other] =
                [[0.0; 6], [outlier, 1.0, 2.0, 3.0, 4.0, 5.0]].map(|values| Trimmed::new(&values));
            let found = Estimate::of_pairs(&base, &other, |base, other| other - base).unwrap();
            assert_near(found.value, 3.5);
            assert_near(found.half_width(0.05), 3.182 * (9.5f64 / 12.0).sqrt());
        }
    }

    #[test]
    fn difference_has_the_interval_of_welch() {
        // The variances are 14 and 3.5, and Welch has 7.35 degrees of freedom.
        let earlier = Estimate::of_parts(21.0, &[16.0, 18.0, 20.0, 22.0, 24.0, 26.0]).unwrap();
        let later = Estimate::of_parts(25.5, &[23.0, 24.0, 25.0, 26.0, 27.0, 28.0]).unwrap();
        let (low, high) = later.minus(earlier).interval(0.05);
        let half = 2.365 * (17.5f64 / 6.0).sqrt();
        assert_near(low, 4.5 - half);
        assert_near(high, 4.5 + half);
    }

    #[test]
    fn few_failures_are_no_proof() {
        let is_worse = |now, before| {
            let more = Estimate::share(now, 1_000).minus(Estimate::share(before, 1_000));
            more.interval(0.05).0 > 0.0
        };
        assert!(!is_worse(2, 0) && is_worse(20, 0) && !is_worse(20, 18));
    }
}
