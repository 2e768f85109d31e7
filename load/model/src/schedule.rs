//! Endless sequence of arrivals: the time and the operation of each. Pure: the same seed gives the same arrivals on
//! every machine.
//!
//! Arrivals do not wait for responses (open loop), so a slow server cannot reduce its own load and hide its latency.
//! Poisson arrivals model independent users; constant arrivals have equal gaps.

use std::fmt;

use cleave_common::splitmix64::{INCREMENT, mix, to_unit_f64};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

/// Distribution of the gaps between arrivals.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Arrivals {
    /// Exponential gaps, as from independent users.
    #[default]
    Poisson,
    /// Equal gaps.
    Constant,
}

impl fmt::Display for Arrivals {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Poisson => "poisson",
            Self::Constant => "constant",
        })
    }
}

/// One arrival of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// Index in the schedule, from 0.
    pub index: u64,
    /// Due time in ns from the start.
    pub at_ns: u64,
    /// Index of the operation.
    pub operation: usize,
    /// Random number that selects the values of the variables.
    pub draw: u64,
}

/// A time in which operations arrive at a multiple of the usual rate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Peak {
    /// The multiple, above 0.
    pub factor: f64,
    /// Start in ns from the start of the schedule.
    pub start_ns: u64,
    /// End in ns from the start of the schedule, after `start_ns`.
    pub end_ns: u64,
}

impl Peak {
    /// Returns the time of an arrival that is due at `at_ns` without the peak. Exponential gaps stay exponential.
    fn time_ns(&self, at_ns: u64) -> u64 {
        let Some(later_ns) = at_ns.checked_sub(self.start_ns) else {
            return at_ns;
        };
        let length_ns = ((self.end_ns - self.start_ns) as f64 * self.factor) as u64;
        match later_ns.checked_sub(length_ns) {
            Some(after_ns) => self.end_ns + after_ns,
            None => self.start_ns + (later_ns as f64 / self.factor) as u64,
        }
    }
}

/// An endless, seeded iterator of arrivals.
#[derive(Debug, Clone)]
pub struct Schedule {
    rng: ChaCha8Rng,
    arrivals: Arrivals,
    gap_ns: f64,
    cursor_ns: f64,
    index: u64,
    cumulative: Vec<u64>,
}

impl Schedule {
    /// Creates a schedule of `rate_per_s` operations per second, chosen by `weights`. No weight may be 0.
    pub fn new(seed: u64, arrivals: Arrivals, rate_per_s: f64, weights: &[u32]) -> Self {
        assert!(
            rate_per_s > 0.0 && rate_per_s.is_finite(),
            "the rate is checked where it enters"
        );
        assert!(!weights.is_empty(), "a scenario has at least one operation");
        let mut sum = 0;
        let cumulative = weights
            .iter()
            .map(|weight| {
                sum += u64::from(*weight);
                sum
            })
            .collect();
        let rng = ChaCha8Rng::seed_from_u64(seed);
        Self {
            rng,
            arrivals,
            gap_ns: 1e9 / rate_per_s,
            cursor_ns: 0.0,
            index: 0,
            cumulative,
        }
    }

    /// Returns the arrivals with a peak, if there is one. Their operations and values stay the same.
    pub fn with_peak(self, peak: Option<Peak>) -> impl Iterator<Item = Arrival> {
        self.map(move |arrival| Arrival {
            at_ns: peak.map_or(arrival.at_ns, |peak| peak.time_ns(arrival.at_ns)),
            ..arrival
        })
    }

    /// Returns a uniform number in [0, 1) with 53 bits. Not from `rand`, whose updates could change a schedule.
    fn next_unit_f64(&mut self) -> f64 {
        to_unit_f64(self.rng.next_u64())
    }

    fn pick(&mut self) -> usize {
        let total = *self
            .cumulative
            .last()
            .expect("a schedule has at least one weight");
        let point = (self.next_unit_f64() * total as f64) as u64;
        self.cumulative
            .partition_point(|upper| *upper <= point)
            .min(self.cumulative.len() - 1)
    }
}

impl Iterator for Schedule {
    type Item = Arrival;

    fn next(&mut self) -> Option<Arrival> {
        let gap = match self.arrivals {
            Arrivals::Poisson => -(1.0 - self.next_unit_f64()).ln() * self.gap_ns,
            Arrivals::Constant => self.gap_ns,
        };
        self.cursor_ns += gap;
        let operation = self.pick();
        let draw = self.rng.next_u64();
        let index = self.index;
        self.index += 1;
        Some(Arrival {
            index,
            at_ns: self.cursor_ns as u64,
            operation,
            draw,
        })
    }
}

/// Mixes two numbers with SplitMix64. Used to derive seeds and to select values.
pub fn splitmix64(seed: u64, salt: u64) -> u64 {
    mix(seed ^ salt.wrapping_add(1).wrapping_mul(INCREMENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEIGHTS: [u32; 3] = [1, 2, 7];

    fn first_seconds(seed: u64, arrivals: Arrivals, rate: f64, seconds: u64) -> Vec<Arrival> {
        Schedule::new(seed, arrivals, rate, &WEIGHTS)
            .take_while(|a| a.at_ns < seconds * 1_000_000_000)
            .collect()
    }

    #[test]
    fn schedule_is_deterministic_per_seed() {
        let one = first_seconds(7, Arrivals::Poisson, 500.0, 10);
        assert_eq!(one, first_seconds(7, Arrivals::Poisson, 500.0, 10));
        assert_ne!(one, first_seconds(8, Arrivals::Poisson, 500.0, 10));
        assert!(one.windows(2).all(|pair| pair[0].at_ns <= pair[1].at_ns));
    }

    #[test]
    fn poisson_arrivals_match_rate_and_variance() {
        let arrivals = first_seconds(3, Arrivals::Poisson, 1000.0, 100);
        // 100,000 are expected with a standard deviation of 316; this allows five of them.
        assert!(arrivals.len().abs_diff(100_000) < 1_600, "{}", arrivals.len());
        let gaps: Vec<f64> = arrivals
            .windows(2)
            .map(|pair| (pair[1].at_ns - pair[0].at_ns) as f64)
            .collect();
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        let variance = gaps.iter().map(|gap| (gap - mean).powi(2)).sum::<f64>() / gaps.len() as f64;
        let spread = variance.sqrt() / mean;
        assert!(
            (spread - 1.0).abs() < 0.05,
            "an exponential distribution's spread is 1, not {spread}"
        );
    }

    #[test]
    fn constant_arrivals_are_equally_spaced() {
        let arrivals = first_seconds(3, Arrivals::Constant, 1000.0, 2);
        assert_eq!(arrivals.len(), 1999);
        assert!(
            arrivals
                .windows(2)
                .all(|pair| pair[1].at_ns - pair[0].at_ns == 1_000_000)
        );
    }

    #[test]
    fn peak_multiplies_the_rate_for_a_while() {
        const SECOND: u64 = 1_000_000_000;
        let peak = Peak {
            factor: 3.0,
            start_ns: 10 * SECOND,
            end_ns: 20 * SECOND,
        };
        let schedule = || Schedule::new(5, Arrivals::Constant, 100.0, &WEIGHTS);
        let arrivals: Vec<Arrival> = schedule()
            .with_peak(Some(peak))
            .take_while(|arrival| arrival.at_ns < 30 * SECOND)
            .collect();
        let in_seconds = |from: u64, to: u64| {
            let times = from * SECOND..to * SECOND;
            arrivals.iter().filter(|a| times.contains(&a.at_ns)).count()
        };
        for (from, to, expected) in [(0, 10, 1_000_usize), (10, 20, 3_000), (20, 30, 1_000)] {
            let found = in_seconds(from, to);
            assert!(found.abs_diff(expected) <= 1, "{found} from {from} to {to} s");
        }
        assert!(arrivals.windows(2).all(|pair| pair[0].at_ns <= pair[1].at_ns));
        let draws = arrivals.iter().map(|arrival| arrival.draw);
        assert!(draws.eq(schedule().take(arrivals.len()).map(|arrival| arrival.draw)));
    }

    #[test]
    fn operations_follow_weights() {
        let arrivals = first_seconds(11, Arrivals::Poisson, 1000.0, 100);
        for (operation, weight) in WEIGHTS.iter().enumerate() {
            let found =
                arrivals.iter().filter(|a| a.operation == operation).count() as f64 / arrivals.len() as f64;
            let wanted = f64::from(*weight) / 10.0;
            assert!(
                (found - wanted).abs() < 0.01,
                "operation {operation}: {found} instead of {wanted}"
            );
        }
    }
}
