//! `Distribution`: the response times of a block, and quantiles over several blocks. Pure.

use hdrhistogram::{Counter, Histogram};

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

    /// Returns the number of recorded values.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|value| value.1).sum()
    }

    /// Returns the number of values above `ns`.
    pub fn count_above(&self, ns: u64) -> u64 {
        let above = self.0.iter().rev().take_while(|value| value.0 > ns);
        above.map(|value| value.1).sum()
    }

    /// Returns a quantile, or `None` without values. Between two values it is their mean, because the lower one would
    /// make the median of a few values too small.
    pub fn quantile(&self, quantile: f64) -> Option<f64> {
        let at = |quantile| Self::pooled_quantile(std::iter::once(self), quantile);
        (!self.0.is_empty()).then(|| f64::midpoint(at(quantile - 1e-9), at((quantile + 1e-9).min(1.0))))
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

/// Returns true if so many requests have at least one that is slower than a quantile.
pub fn has_quantile(requests: u64, quantile: f64) -> bool {
    requests as f64 * (1.0 - quantile) > 0.999
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Distribution {
        /// Creates a distribution of exact values.
        #[cfg(test)]
        pub fn from_values(mut values: Vec<u64>) -> Self {
            values.sort_unstable();
            let groups = values.chunk_by(|a, b| a == b);
            Self(groups.map(|equal| (equal[0], equal.len() as u64)).collect())
        }
    }
    use load_generator::recorder::histogram;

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
    fn median_of_an_even_number_is_between_two_values() {
        let median = |values: &[u64]| Distribution::from_values(values.to_vec()).quantile(0.5);
        assert_eq!(median(&[9, 1, 4, 2]), Some(3.0));
        assert_eq!((median(&[9, 1, 4]), median(&[])), (Some(4.0), None));
    }
}
