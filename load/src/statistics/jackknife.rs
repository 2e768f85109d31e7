//! Quantiles over several blocks, and how much they vary between rounds. Pure.
//!
//! The delete-one-round jackknife repeats an estimate without each round in turn. So it works for a median over all
//! requests, which is not a mean of rounds. Both sides of a round are left out together, so shared noise cancels out.
//! Not here: higher quantiles, which do not change smoothly if a round is left out. See `tail`.

use hdrhistogram::{Counter, Histogram};

/// Smallest number of rounds that has an interval. With fewer, the variation between rounds is itself too uncertain.
pub const ROUNDS_MIN: usize = 6;

/// Response times of one block: pairs of a value in ns and its count, sorted. Smaller than the histogram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Distribution(Vec<(u64, u64)>);

impl Distribution {
    /// Copies the values that occur in a histogram.
    pub fn new<C: Counter>(histogram: &Histogram<C>) -> Self {
        let recorded = histogram.iter_recorded();
        Self(
            recorded
                .map(|value| (value.value_iterated_to(), value.count_at_value().as_u64()))
                .collect(),
        )
    }

    /// Creates a distribution of exact values.
    #[cfg(test)]
    pub fn from_values(mut values: Vec<u64>) -> Self {
        values.sort_unstable();
        let groups = values.chunk_by(|a, b| a == b);
        Self(groups.map(|equal| (equal[0], equal.len() as u64)).collect())
    }

    /// Returns the number of recorded values.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|value| value.1).sum()
    }

    /// Returns the number of values above `ns`.
    pub fn count_above(&self, ns: u64) -> u64 {
        let above = self.0.iter().rev().take_while(|value| value.0 > ns);
        above.map(|value| value.1).sum()
    }

    /// Returns pairs of a value in ns and its count, sorted.
    pub fn values(&self) -> &[(u64, u64)] {
        &self.0
    }

    /// Returns a quantile over all requests of the blocks, like a histogram of their sum. Returns 0 without requests.
    pub fn pooled_quantile<'d>(blocks: impl Iterator<Item = &'d Self>, quantile: f64) -> f64 {
        let mut values: Vec<(u64, u64)> = blocks.flat_map(|block| block.0.iter().copied()).collect();
        values.sort_unstable();
        let total: u64 = values.iter().map(|value| value.1).sum();
        let wanted = ((quantile * total as f64).ceil() as u64).max(1);
        let mut seen = 0;
        let found = values.iter().find(|value| {
            seen += value.1;
            seen >= wanted
        });
        found.map_or(0.0, |value| value.0 as f64)
    }
}

/// An estimate over all rounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Estimate {
    pub value: f64,
    /// Standard error, from the variation between the rounds.
    pub standard_error: f64,
    pub rounds: usize,
}

/// Estimates `statistic`. Its argument is the index of the round to leave out. Returns `None` below [`ROUNDS_MIN`]
/// rounds.
pub fn estimate(rounds: usize, statistic: impl Fn(Option<usize>) -> f64) -> Option<Estimate> {
    if rounds < ROUNDS_MIN {
        return None;
    }
    let (value, count) = (statistic(None), rounds as f64);
    let pseudo: Vec<f64> = (0..rounds)
        .map(|omitted| count * value - (count - 1.0) * statistic(Some(omitted)))
        .collect();
    let mean = pseudo.iter().sum::<f64>() / count;
    let variance = pseudo.iter().map(|one| (one - mean).powi(2)).sum::<f64>() / (count - 1.0);
    Some(Estimate {
        value,
        standard_error: (variance / count).sqrt(),
        rounds,
    })
}

/// Returns all rounds except the one to leave out.
pub fn without<T: Copy>(rounds: &[T], omitted: Option<usize>) -> Vec<T> {
    let rounds = rounds.iter().enumerate();
    let kept = rounds.filter(|(index, _)| Some(*index) != omitted);
    kept.map(|(_, round)| *round).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generator::recorder::histogram;

    #[test]
    fn pooled_quantile_equals_that_of_the_merged_histogram() {
        let mut all = histogram();
        let blocks: Vec<Distribution> = (1..=5u64)
            .map(|block| {
                let mut one = histogram();
                for request in 1..=200u64 {
                    one.record(request * request * block * 1_003).unwrap();
                }
                all.add(&one).unwrap();
                Distribution::new(&one)
            })
            .collect();
        for quantile in [0.5, 0.9, 0.99, 0.999] {
            let pooled = Distribution::pooled_quantile(blocks.iter(), quantile);
            assert_eq!(pooled as u64, all.value_at_quantile(quantile), "{quantile}");
        }
        assert_eq!(Distribution::pooled_quantile([].into_iter(), 0.5), 0.0);
    }

    #[test]
    fn standard_error_of_a_mean_is_the_usual_one() {
        let values = [1.0, 5.0, 2.0, 8.0, 3.0, 5.0];
        let mean = |omitted: Option<usize>| {
            let kept = (0..6).filter(|index| Some(*index) != omitted);
            let kept: Vec<f64> = kept.map(|index| values[index]).collect();
            kept.iter().sum::<f64>() / kept.len() as f64
        };
        let found = estimate(6, mean).unwrap();
        // The variance of the values is 6.4.
        assert!((found.value - 4.0).abs() < 1e-9);
        assert!(
            (found.standard_error - (6.4f64 / 6.0).sqrt()).abs() < 1e-9,
            "{found:?}"
        );
        assert_eq!(estimate(5, mean), None);
    }
}
