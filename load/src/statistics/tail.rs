//! `Tail`: a high quantile over several rounds, and how uncertain it is. Pure.
//!
//! The quantiles of the rounds say little about its error: each round has only few slow requests, and one round that
//! falls behind can have all of them. So the interval has every response time that could be the quantile. Such a time
//! is exceeded by about as many requests as expected, compared with how much their number varies between the rounds
//! (Woodruff's method, with the variation at each time). A round is one start of all processes, so it counts as one
//! observation, however many requests it has.

use std::cmp::Reverse;

use crate::statistics::jackknife::Distribution;
use crate::statistics::student::HalfWidths;

/// Assumed number of slow requests with the same cause, such as one pause of the machine. A few rounds with few slow
/// requests can look more regular than they are.
const GROUP: f64 = 4.0;
/// Largest ratio of the upper end of the interval to the quantile that is assumed, however few requests there are.
const RATIO_MAX: f64 = 10.0;

/// A quantile above the median, over all requests of the rounds.
#[derive(Debug, Clone, PartialEq)]
pub struct Tail {
    /// The quantile, in ns. 0 without requests.
    pub value: f64,
    /// All response times, the slowest first.
    times: Vec<ResponseTime>,
    /// Expected number of requests above the quantile.
    above: f64,
    /// Variance of this number if each request is slow for a reason of its own.
    independent: f64,
    rounds: usize,
}

/// A response time, and the requests that took at least as long.
#[derive(Debug, Clone, Copy, PartialEq)]
struct ResponseTime {
    ns: f64,
    /// Number of these requests.
    slower: f64,
    /// Standard error of this number, from its variation between the rounds.
    error: f64,
}

impl Tail {
    /// Computes a quantile from the response times of each round.
    pub fn new(blocks: &[&Distribution], quantile: f64) -> Self {
        let requests: Vec<f64> = blocks.iter().map(|block| block.count() as f64).collect();
        let rounds = blocks.iter().enumerate();
        let mut values: Vec<(u64, u64, usize)> = rounds
            .flat_map(|(round, block)| block.values().iter().map(move |(ns, count)| (*ns, *count, round)))
            .collect();
        values.sort_unstable_by_key(|value| Reverse(*value));
        let mut slower = vec![0.0; blocks.len()];
        let times = values.into_iter().map(|(ns, count, round)| {
            slower[round] += count as f64;
            ResponseTime {
                ns: ns as f64,
                slower: slower.iter().sum(),
                error: standard_error(&slower, &requests),
            }
        });
        let above = requests.iter().sum::<f64>() * (1.0 - quantile);
        Self {
            value: Distribution::pooled_quantile(blocks.iter().copied(), quantile),
            times: times.collect(),
            above,
            independent: above * quantile,
            rounds: blocks.len(),
        }
    }

    /// Returns how far the interval extends below and above the quantile, if there were `rounds` such rounds.
    pub fn margins(&self, widths: HalfWidths, rounds: usize) -> (f64, f64) {
        if self.independent <= 0.0 {
            return (0.0, 0.0);
        }
        // Errors shrink with the square root of the rounds.
        let precision = (rounds as f64 / self.rounds as f64).sqrt();
        let assumed = widths.known * (GROUP * self.independent).sqrt() / precision;
        let is_possible = |time: &&ResponseTime| {
            let estimated = widths.estimated * time.error / precision;
            (time.slower - self.above).abs() <= estimated.max(assumed)
        };
        let mut possible = self.times.iter().filter(is_possible).map(|time| time.ns);
        let slowest = possible.next().unwrap_or(self.value);
        let fastest = possible.next_back().unwrap_or(slowest);
        // Slower requests than the measured ones are possible too. Their times are assumed to have a heavy tail: half
        // as many requests take twice as long.
        let ratio = (assumed / self.independent).exp().min(RATIO_MAX);
        (
            (self.value - fastest).max(0.0),
            slowest.max(self.value * ratio) - self.value,
        )
    }
}

/// Returns the standard error of the sum of `counts`, from its variation between rounds with so many `requests`.
fn standard_error(counts: &[f64], requests: &[f64]) -> f64 {
    let share = counts.iter().sum::<f64>() / requests.iter().sum::<f64>().max(1.0);
    let rounds = counts.len() as f64;
    let squares = counts
        .iter()
        .zip(requests)
        .map(|(count, requests)| (count - share * requests).powi(2));
    (squares.sum::<f64>() * rounds / (rounds - 1.0).max(1.0)).sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a round with the times 1 ms to `count` ms, each with this delay.
    fn round(count: u64, delay_ms: u64) -> Distribution {
        Distribution::from_values((1..=count).map(|ms| (ms + delay_ms) * 1_000_000).collect())
    }

    fn tail(blocks: &[Distribution], quantile: f64) -> Tail {
        let blocks: Vec<&Distribution> = blocks.iter().collect();
        let tail = Tail::new(&blocks, quantile);
        assert_eq!(
            tail.value,
            Distribution::pooled_quantile(blocks.into_iter(), quantile)
        );
        tail
    }

    fn margins(tail: &Tail, rounds: usize) -> (f64, f64) {
        tail.margins(HalfWidths::new(0.05, rounds), rounds)
    }

    #[test]
    fn more_rounds_and_requests_narrow_the_interval() {
        let short = tail(&vec![round(100, 0); 6], 0.9);
        let few = margins(&short, 6);
        assert!(few.0 > 0.0 && few.1 > 0.0, "{few:?}");
        let longer = margins(&short, 24);
        assert!(longer.0 < few.0 && longer.1 < few.1, "{few:?} {longer:?}");
        // Ten times as many requests, with times up to ten times as long.
        let many = margins(&tail(&vec![round(1_000, 0); 6], 0.9), 6);
        assert!(many.0 < few.0 * 10.0 && many.1 < few.1 * 10.0, "{few:?} {many:?}");
    }

    #[test]
    fn interval_extends_beyond_the_slowest_request() {
        let (_, above) = margins(&tail(&vec![round(20, 0); 6], 0.999), 6);
        assert!(above > 0.0 && above.is_finite(), "{above}");
        assert_eq!(margins(&tail(&[], 0.99), 6), (0.0, 0.0));
    }

    #[test]
    fn one_slow_round_proves_nothing() {
        let mut blocks = vec![round(100, 0); 6];
        let usual = tail(&blocks, 0.99).value;
        blocks[2] = round(100, 1_000);
        let slow = tail(&blocks, 0.99);
        let (below, _) = margins(&slow, 6);
        assert!(
            slow.value > 1e9 && slow.value - below <= usual,
            "{} {below}",
            slow.value
        );
    }
}
