//! `Histogram`: log-linear histogram of latencies in ns. Its buckets are fixed, so recording is one addition.
//!
//! Values below 64 ns are exact. Above, each octave has 32 buckets, so the middle of a bucket is within 1/64 = 1.6 % of
//! any value in it. Values above 73 minutes are recorded as 73 minutes. The maximum is exact.

use cleave_protocol::api::edges::Latency;

/// Number of buckets per octave, as a power of two.
const OCTAVE_BITS: u32 = 5;
/// Largest latency with a bucket of its own, 2^42 - 1 ns. It is longer than any deadline.
const NS_MAX: u64 = (1 << 42) - 1;
/// Number of buckets.
pub const BUCKETS: usize = bucket(NS_MAX) + 1;

/// Returns the bucket of a value.
#[inline]
pub const fn bucket(ns: u64) -> usize {
    let ns = if ns > NS_MAX { NS_MAX } else { ns };
    if ns < 2 << OCTAVE_BITS {
        return ns as usize;
    }
    let shift = u64::BITS - 1 - ns.leading_zeros() - OCTAVE_BITS;
    ((shift as usize) << OCTAVE_BITS) + (ns >> shift) as usize
}

/// Returns the smallest and the largest value of a bucket.
const fn bounds(bucket: usize) -> (u64, u64) {
    if bucket < 2 << OCTAVE_BITS {
        return (bucket as u64, bucket as u64);
    }
    let shift = (bucket >> OCTAVE_BITS) - 1;
    let low = ((bucket - (shift << OCTAVE_BITS)) as u64) << shift;
    (low, low + (1 << shift) - 1)
}

/// Returns the middle of a bucket, which represents its values.
pub fn middle(bucket: usize) -> u64 {
    let (low, high) = bounds(bucket);
    low + (high - low) / 2
}

/// Returns the largest value of a bucket.
pub fn upper(bucket: usize) -> u64 {
    bounds(bucket).1
}

/// Number of values per bucket, and the maximum.
#[derive(Debug, Clone)]
pub struct Histogram {
    /// The number of values in each [`bucket`].
    pub buckets: Vec<u64>,
    /// The largest value.
    pub max: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            buckets: vec![0; BUCKETS],
            max: 0,
        }
    }
}

impl Histogram {
    /// Adds a value `count` times.
    pub fn add(&mut self, ns: u64, count: u64) {
        self.combine(ns, count, u64::saturating_add);
    }

    /// Adds a value `count` times, or subtracts it. The maximum never decreases.
    pub fn combine(&mut self, ns: u64, count: u64, operation: fn(u64, u64) -> u64) {
        let sum = &mut self.buckets[bucket(ns)];
        *sum = operation(*sum, count);
        self.max = self.max.max(ns);
    }

    /// Returns the number of values.
    pub fn total(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns (value, count) of the non-empty buckets, ascending. The value of a bucket is constant, so the cumulative
    /// count up to any bound never decreases.
    pub fn middles(&self) -> Vec<(u64, u64)> {
        let buckets = self.buckets.iter().enumerate();
        buckets
            .filter(|(_, count)| **count > 0)
            .map(|(at, count)| (middle(at), *count))
            .collect()
    }

    /// Returns the same with the exact maximum as the last value, which is in the same bucket. A histogram built from
    /// the result equals this one.
    pub fn non_empty(&self) -> Vec<(u64, u64)> {
        let mut pairs = self.middles();
        if let Some((value, _)) = pairs.last_mut()
            && bucket(*value) == bucket(self.max)
        {
            *value = self.max;
        }
        pairs
    }

    /// Returns the bucket of a percentile, given in thousandths, by the nearest-rank method. `None` if the histogram is
    /// empty.
    pub fn bucket_at(&self, permille: u64) -> Option<usize> {
        let rank = self.rank(permille);
        let mut below = 0;
        self.buckets.iter().position(|count| {
            below += count;
            below >= rank
        })
    }

    /// Returns the position of a percentile among the sorted values, from 1.
    fn rank(&self, permille: u64) -> u64 {
        (u128::from(self.total()) * u128::from(permille))
            .div_ceil(1_000)
            .max(1) as u64
    }

    /// Returns the percentiles for the API. With few values, a high percentile is the largest one, which is known exactly.
    pub fn to_latency(&self) -> Latency {
        let at = |permille| match self.bucket_at(permille) {
            None => 0,
            Some(at) if at == bucket(self.max) && self.rank(permille) == self.total() => self.max,
            Some(at) => middle(at).min(self.max),
        };
        Latency {
            p50: at(500),
            p90: at(900),
            p99: at(990),
            p99_9: at(999),
            max: self.max,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn buckets_cover_every_value_without_gap_or_overlap() {
        let mut next = 0;
        for at in 0..BUCKETS {
            let (low, high) = bounds(at);
            assert_eq!(low, next, "bucket {at}");
            assert_eq!((bucket(low), bucket(high), bucket(middle(at))), (at, at, at));
            next = high + 1;
        }
        assert_eq!(next, NS_MAX + 1);
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    fn values() -> impl Strategy<Value = Vec<u64>> {
        // Distributed evenly over octaves, not over values.
        let value =
            (0u32..42, any::<u64>()).prop_map(|(bits, noise)| (1 << bits) | (noise & ((1 << bits) - 1)));
        prop::collection::vec(value, 1..400)
    }

    proptest! {
        #[test]
        fn percentiles_are_within_the_error_bound(mut values in values()) {
            let mut histogram = Histogram::default();
            for value in &values {
                histogram.add(*value, 1);
            }
            values.sort_unstable();
            let latency = histogram.to_latency();
            for (permille, actual) in [
                (500, latency.p50), (900, latency.p90), (990, latency.p99), (999, latency.p99_9),
            ] {
                let rank = (values.len() * permille).div_ceil(1_000).max(1);
                let exact = values[rank - 1];
                prop_assert!(actual.abs_diff(exact) as f64 <= exact as f64 / 64.0, "{permille}: {actual} for {exact}");
            }
            prop_assert_eq!(latency.max, *values.last().unwrap());
            prop_assert_eq!(latency.p99_9, latency.max, "of fewer than 1,000 values");
        }

        #[test]
        fn non_empty_buckets_restore_histogram(values in values()) {
            let mut original = Histogram::default();
            for value in &values {
                original.add(*value, 1);
            }
            let mut restored = Histogram::default();
            for (value, count) in original.non_empty() {
                restored.add(value, count);
            }
            prop_assert_eq!(&original.buckets, &restored.buckets);
            prop_assert_eq!(original.max, restored.max);
        }
    }

    #[test]
    fn new_maximum_keeps_earlier_values() {
        let mut histogram = Histogram::default();
        histogram.add(4_990_000, 3);
        let before = histogram.middles();
        histogram.add(5_010_000, 1);
        histogram.add(80_000_000, 1);
        let up_to = |pairs: &[(u64, u64)], bound| -> u64 {
            let within = pairs.iter().filter(|(ns, _)| *ns <= bound);
            within.map(|(_, count)| count).sum()
        };
        for bound in [2_500_000, 5_000_000, 10_000_000, u64::MAX] {
            assert!(
                up_to(&histogram.middles(), bound) >= up_to(&before, bound),
                "{bound}"
            );
        }
    }

    #[test]
    fn an_empty_histogram_has_no_percentiles() {
        assert_eq!(Histogram::default().to_latency(), Latency::default());
        assert_eq!(Histogram::default().bucket_at(990), None);
    }
}
