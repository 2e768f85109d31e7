//! The median and the percentiles of a sample. Pure.

/// Returns a percentile, given in thousandths, by the nearest-rank method, or 0 if there are no values.
pub fn percentile(values: &mut [u64], permille: usize) -> u64 {
    if values.is_empty() {
        return 0;
    }
    let rank = (values.len() * permille).div_ceil(1_000).max(1);
    *values.select_nth_unstable(rank - 1).1
}

/// Returns the median, or 0 if there are no values. That of an even number is the mean of the two in the middle.
pub fn median(values: &mut [u64]) -> u64 {
    if values.is_empty() {
        return 0;
    }
    let upper = *values.select_nth_unstable(values.len() / 2).1;
    percentile(values, 500).midpoint(upper)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_is_a_value_of_the_sample() {
        let mut values: Vec<u64> = (1..=200).rev().collect();
        assert_eq!(
            [0, 500, 990, 1_000].map(|p| percentile(&mut values, p)),
            [1, 100, 198, 200]
        );
    }

    #[test]
    fn median_is_in_the_middle() {
        assert_eq!(median(&mut [90, 10, 30, 20]), 25);
        assert_eq!(median(&mut [u64::MAX; 2]), u64::MAX);
        assert_eq!(median(&mut [3, 1, 2]), 2);
        assert_eq!(median(&mut []), 0);
    }
}
