//! Tests whose risk of a false alarm is exact for any distribution, and for few observations. Pure.
//!
//! A diff asks one question for each operation, so each answer needs a very small risk. Approximations by the normal
//! distribution fail there: an operation can be rare, or have a fast and a slow path.

/// Returns an interval of other ÷ base that is wrong with probability `risk`, or `None` if the values are too few for
/// that. It is the interval of Hodges and Lehmann, which belongs to the rank test of Mann and Whitney.
pub fn ratio_interval(base: &[f64], other: &[f64], risk: f64) -> Option<(f64, f64)> {
    let excluded = pairs_by_chance(base.len(), other.len(), risk / 2.0)?;
    let mut ratios: Vec<f64> = base
        .iter()
        .flat_map(|base| other.iter().map(move |other| other / base))
        .collect();
    ratios.sort_by(f64::total_cmp);
    Some((ratios[excluded], ratios[ratios.len() - 1 - excluded]))
}

/// Returns the largest number of pairs such that, of two equal sides, one wins at most so many with probability `risk`.
fn pairs_by_chance(first: usize, second: usize, risk: f64) -> Option<usize> {
    // The orders of the values with each number of wins are the coefficients of a Gaussian binomial.
    let mut orders = vec![0.0; first * second / 2 + 1];
    orders[0] = 1.0;
    let mut all_orders = 1.0;
    for step in 1..=second {
        for wins in (first + step..orders.len()).rev() {
            orders[wins] -= orders[wins - first - step];
        }
        for wins in step..orders.len() {
            orders[wins] += orders[wins - step];
        }
        all_orders *= (first + step) as f64 / step as f64;
    }

    let at_most = orders.iter().scan(0.0, |sum, orders| {
        *sum += orders / all_orders;
        Some(*sum)
    });
    at_most
        .take_while(|chance| *chance <= risk)
        .count()
        .checked_sub(1)
}

/// Failed requests among all.
#[derive(Debug, Clone, Copy)]
pub struct Failures {
    pub failed: u64,
    pub requests: u64,
}

/// Returns the probability that chance gives one side at least its part of all failures (Fisher's test).
pub fn chance_of_so_many(side: Failures, other: Failures) -> f64 {
    let failed = side.failed + other.failed;
    let possible = failed.saturating_sub(other.requests)..=failed.min(side.requests);

    // The hypergeometric probabilities, up to a factor. Logarithms keep those of long runs finite.
    let weights: Vec<(u64, f64)> = possible
        .scan(0.0, |log_weight: &mut f64, own| {
            let weight = (own, *log_weight);
            let more = (side.requests - own) as f64 * (failed - own) as f64;
            let fewer = (own + 1) as f64 * (other.requests + own + 1 - failed) as f64;
            *log_weight += (more / fewer).ln();
            Some(weight)
        })
        .collect();
    let largest = weights.iter().map(|(_, log)| *log).fold(0.0, f64::max);
    let sum_from = |least: u64| -> f64 {
        let counted = weights.iter().filter(|(own, _)| *own >= least);
        counted.map(|(_, log)| (log - largest).exp()).sum()
    };
    sum_from(side.failed) / sum_from(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_pairs_match_the_tables_of_the_rank_test() {
        for (first, second, risk, expected) in [
            (0, 9, 0.025, None),
            (3, 4, 0.025, None),
            (4, 4, 0.025, Some(0)),
            (8, 8, 0.025, Some(13)),
            (12, 12, 0.025, Some(37)),
            (12, 12, 0.005, Some(27)),
            (20, 5, 0.025, Some(20)),
        ] {
            assert_eq!(
                pairs_by_chance(first, second, risk),
                expected,
                "{first} and {second}"
            );
        }
    }

    #[test]
    fn interval_leaves_out_the_pairs_that_chance_explains() {
        // Of 25 pairs, two are left out at each end.
        let interval = ratio_interval(
            &[1.0, 2.0, 4.0, 8.0, 16.0],
            &[16.0, 48.0, 80.0, 112.0, 144.0],
            0.05,
        );
        assert_eq!(interval, Some((3.0, 80.0)));
    }

    #[test]
    fn chance_of_failures_is_hypergeometric() {
        let of = |failed, requests| Failures { failed, requests };
        for (side, other, expected) in [
            (of(4, 4), of(0, 4), 1.0 / 70.0),
            (of(3, 4), of(1, 4), 17.0 / 70.0),
            (of(2, 2), of(3, 4), 10.0 / 15.0),
            (of(0, 9), of(0, 7), 1.0),
            (of(9_000, 20_000), of(0, 20_000), 0.0),
        ] {
            let found = chance_of_so_many(side, other);
            assert!((found - expected).abs() < 1e-9, "{side:?} {other:?}: {found}");
        }
    }
}
