//! `Distribution`: the response times of a block, and quantiles over several blocks. Pure.

use cleave_load_generator::recorder::recorded;
use hdrhistogram::{Counter, Histogram};

/// Response times of one block: each value in ns with the number of values up to it, sorted. Smaller than the histogram.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Distribution(Vec<(u64, u64)>);

impl Distribution {
    /// Copies the values that occur in a histogram.
    pub fn new<C: Counter>(histogram: &Histogram<C>) -> Self {
        let mut count = 0;
        let values = recorded(histogram).map(|(ns, own)| {
            count += own;
            (ns, count)
        });
        Self(values.collect())
    }

    /// Creates a distribution of exact values.
    #[cfg(any(test, feature = "test-util"))]
    pub fn from_values(mut values: Vec<u64>) -> Self {
        values.sort_unstable();
        let mut count = 0;
        let groups = values.chunk_by(|a, b| a == b).map(|equal| {
            count += equal.len() as u64;
            (equal[0], count)
        });
        Self(groups.collect())
    }

    /// Returns the number of recorded values.
    pub fn count(&self) -> u64 {
        self.0.last().map_or(0, |value| value.1)
    }

    /// Returns the number of values above `ns`.
    pub fn count_above(&self, ns: u64) -> u64 {
        let end = self.0.partition_point(|value| value.0 <= ns);
        self.count() - self.0[..end].last().map_or(0, |value| value.1)
    }

    /// Returns a quantile, or `None` without values. Between two values it is their mean, because the lower one would
    /// make the median of a few values too small.
    pub fn quantile(&self, quantile: f64) -> Option<f64> {
        let at = |quantile| {
            let rank = rank(quantile, self.count());
            let index = self.0.partition_point(|value| value.1 < rank);
            self.0.get(index).map(|value| value.0 as f64)
        };
        Some(f64::midpoint(
            at(quantile - 1e-9)?,
            at((quantile + 1e-9).min(1.0))?,
        ))
    }

    /// Returns a quantile over all requests of the blocks, like a histogram of their sum. Returns 0 without requests.
    pub fn pooled_quantile<'d>(blocks: impl Iterator<Item = &'d Self>, quantile: f64) -> f64 {
        let blocks = Vec::from_iter(blocks);
        let total: u64 = blocks.iter().map(|block| block.count()).sum();
        let above_max = total.saturating_sub(rank(quantile, total));
        // A bisection, because a jackknife would merge the same blocks again for each round.
        let mut low = 0;
        let mut high = blocks
            .iter()
            .filter_map(|block| Some(block.0.last()?.0))
            .max()
            .unwrap_or(0);
        while low < high {
            let middle = u64::midpoint(low, high);
            if blocks.iter().map(|block| block.count_above(middle)).sum::<u64>() > above_max {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low as f64
    }
}

/// Returns the position of a quantile among so many sorted values, from 1.
fn rank(quantile: f64, count: u64) -> u64 {
    ((quantile * count as f64).ceil() as u64).max(1)
}

/// Returns true if so many requests have at least one that is slower than a quantile.
pub fn has_quantile(requests: u64, quantile: f64) -> bool {
    requests as f64 * (1.0 - quantile) > 0.999
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_load_generator::recorder::histogram;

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
    fn counts_include_equal_values() {
        let times = Distribution::from_values(vec![4, 1, 4, 9]);
        assert_eq!([0, 1, 4, 9].map(|ns| times.count_above(ns)), [4, 3, 1, 0]);
        assert_eq!(times.count(), 4);
    }

    #[test]
    fn median_of_an_even_number_is_between_two_values() {
        let median = |values: &[u64]| Distribution::from_values(values.to_vec()).quantile(0.5);
        assert_eq!(median(&[9, 1, 4, 2]), Some(3.0));
        assert_eq!((median(&[9, 1, 4]), median(&[])), (Some(4.0), None));
    }
}
