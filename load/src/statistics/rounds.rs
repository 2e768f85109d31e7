//! The rounds of a comparison: the order and length of their blocks, and their pairing. Pure.
//!
//! A round runs every side once with the same schedule. Rounds alternate in direction (ABBA). Slow drift, such as a
//! machine that warms up, then affects both sides equally.
//!
//! A comparison looks at its result after each third of the longest plan, and ends if that is precise enough. Its
//! intervals allow for these looks.

use std::time::Duration;

use common::statistics::{Difference, LOOKS_MAX, OBSERVATIONS_MIN, Test};
use load_model::schedule::splitmix64;

use crate::statistics::distribution::{Distribution, has_quantile};
use crate::statistics::totals::BlockTotals;

/// Share of the time limit for measuring the capacities.
const CAPACITY_SHARE: f64 = 0.2;
/// Smallest number of requests for which a block is worth its placement change.
const BLOCK_REQUESTS_MIN: f64 = 15.0;
/// Time to start the threads of a block, and to read the usage of the server.
const BLOCK_START: Duration = Duration::from_millis(60);
/// Shortest time in which a capacity is measured, or a rate is tried.
const MEASUREMENT_MIN: Duration = Duration::from_secs(1);

/// One block: the run of one side in one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// Index of the round, from 0.
    pub round: usize,
    /// Index of the side.
    pub side: usize,
}

/// Returns the blocks of all rounds. The seed decides which side begins.
pub fn order(rounds: usize, sides: usize, seed: u64) -> Vec<Block> {
    let starts_backwards = splitmix64(seed, u64::MAX) & 1 == 1;
    let mut blocks = Vec::with_capacity(rounds * sides);
    for round in 0..rounds {
        let is_backwards = (round % 2 == 1) != starts_backwards;
        for position in 0..sides {
            let side = if is_backwards { sides - 1 - position } else { position };
            blocks.push(Block { round, side });
        }
    }
    blocks
}

/// Returns the seed of a round. All sides of a round run the same schedule.
pub fn round_seed(seed: u64, round: usize) -> u64 {
    splitmix64(seed, round as u64)
}

/// Returns the seed of the schedule of one load in a round.
pub fn schedule_seed(seed: u64, round: usize, load: usize) -> u64 {
    round_seed(round_seed(seed, round), load)
}

/// Returns the order of the loads in a round. All sides of a round run the same order.
pub fn load_order(loads: usize, seed: u64, round: usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..loads).collect();
    order.sort_by_key(|load| splitmix64(round_seed(seed, round), *load as u64));
    order
}

/// Returns all rounds except the one to leave out.
pub fn without<T: Copy>(rounds: &[T], omitted: Option<usize>) -> Vec<T> {
    let rounds = rounds.iter().enumerate();
    let kept = rounds.filter(|(index, _)| Some(*index) != omitted);
    kept.map(|(_, round)| *round).collect()
}

/// Compares a quantile of some `times` of two sides, round by round. If the rounds are too few or too short to have that
/// quantile, returns the values of all requests without an interval.
pub(crate) fn compare_quantile(
    rounds: &[(&BlockTotals, &BlockTotals)],
    times: impl Fn(&BlockTotals) -> &Distribution,
    quantile: f64,
    test: Test,
) -> Difference {
    let values: Vec<(f64, f64)> = rounds
        .iter()
        .filter_map(|(base, other)| {
            times(base)
                .quantile(quantile)
                .zip(times(other).quantile(quantile))
        })
        .collect();
    let requests: u64 = rounds.iter().map(|(base, _)| times(base).count()).sum();
    if values.len() >= OBSERVATIONS_MIN && has_quantile(requests / values.len() as u64, quantile) {
        return Difference::of_rounds(&values, test);
    }
    Difference::undecided((
        Distribution::pooled_quantile(rounds.iter().map(|(base, _)| times(base)), quantile),
        Distribution::pooled_quantile(rounds.iter().map(|(_, other)| times(other)), quantile),
    ))
}

/// Number of rounds and length of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundPlan {
    /// Largest number of rounds.
    pub rounds: usize,
    /// Number of evenly spaced times at which the comparison may end. The last is after all rounds.
    pub looks: usize,
    /// Recorded time of a block at each load, without its warm-up.
    pub block: Duration,
}

impl RoundPlan {
    /// Returns true if the comparison may end because of its result after so many rounds.
    pub fn is_look(self, rounds: usize) -> bool {
        rounds.is_multiple_of(self.rounds / self.looks)
    }
}

/// Time settings of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComparisonTiming {
    /// Warm-up of each of the two closed loops of a side.
    pub capacity_warmup: Duration,
    /// Measured time of each of the two closed loops of a side.
    pub capacity: Duration,
    /// Measured time of a rate that the search for a knee tries.
    pub probe: Duration,
    /// Warm-up of a block that follows a placement change.
    pub switch_warmup: Duration,
    /// Warm-up after a change of the load.
    pub block_warmup: Duration,
    /// Shortest measured time that is worth a placement change.
    pub block_min: Duration,
    /// Number of rounds before each look.
    pub look_rounds: usize,
    /// Largest number of looks.
    pub looks_max: usize,
}

impl Default for ComparisonTiming {
    fn default() -> Self {
        Self {
            capacity_warmup: Duration::from_secs(1),
            capacity: Duration::from_secs(4),
            probe: Duration::from_secs(2),
            switch_warmup: Duration::from_millis(300),
            block_warmup: Duration::from_millis(100),
            block_min: Duration::from_millis(600),
            look_rounds: OBSERVATIONS_MIN,
            looks_max: LOOKS_MAX,
        }
    }
}

impl ComparisonTiming {
    /// Returns the default, with shorter closed loops and probes if they would use up a time limit.
    pub fn within(limit: Duration, sides: usize) -> Self {
        let usual = Self::default();
        let each = limit.mul_f64(CAPACITY_SHARE / (2 * sides) as f64);
        let capacity = each.clamp(MEASUREMENT_MIN, usual.capacity);
        Self {
            capacity_warmup: capacity / 4,
            capacity,
            probe: (capacity / 2).max(MEASUREMENT_MIN),
            ..usual
        }
    }

    /// Returns the time of some rounds without their recorded parts. `switch` is the duration of a placement change. A
    /// round may need one more than it has blocks, because each block starts with new child processes.
    pub fn overhead(&self, rounds: usize, switch: Duration, sides: usize, loads: usize) -> Duration {
        let warmup = self.switch_warmup.max(self.block_warmup)
            + self.block_warmup * (loads as u32 - 1)
            + BLOCK_START * loads as u32;
        ((switch + warmup) * sides as u32 + switch / 2) * rounds as u32
    }

    /// Returns the plan with the most looks whose blocks in the time `left` have [`Self::block_min`], and enough requests
    /// at each rate. If the time is too short for one look, the plan needs more.
    pub fn layout(&self, left: Duration, switch: Duration, sides: usize, rates_per_s: &[f64]) -> RoundPlan {
        let loads = rates_per_s.len();
        let is_enough = |block: Duration| {
            block >= self.block_min
                && rates_per_s
                    .iter()
                    .all(|rate| rate * block.as_secs_f64() >= BLOCK_REQUESTS_MIN)
        };
        let block_of = |looks: usize| {
            let rounds = looks * self.look_rounds;
            left.saturating_sub(self.overhead(rounds, switch, sides, loads)) / (rounds * sides * loads) as u32
        };
        let mut looks = (1..=self.looks_max).rev();
        let looks = looks.find(|looks| is_enough(block_of(*looks))).unwrap_or(1);
        RoundPlan {
            rounds: looks * self.look_rounds,
            looks,
            block: block_of(looks).max(self.block_min),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sides(blocks: &[Block]) -> Vec<usize> {
        blocks.iter().map(|block| block.side).collect()
    }

    #[test]
    fn two_sides_alternate_abba() {
        let starts: Vec<Vec<usize>> = (0..20).map(|seed| sides(&order(4, 2, seed))).collect();
        assert!(starts.contains(&vec![0, 1, 1, 0, 0, 1, 1, 0]));
        assert!(starts.contains(&vec![1, 0, 0, 1, 1, 0, 0, 1]));
        assert!(
            starts
                .iter()
                .all(|order| order == &starts[0] || order[0] != starts[0][0])
        );
    }

    #[test]
    fn each_side_runs_once_per_round() {
        let blocks = order(5, 3, 1);
        for round in 0..5 {
            let mut of_round = sides(
                &blocks
                    .iter()
                    .copied()
                    .filter(|b| b.round == round)
                    .collect::<Vec<_>>(),
            );
            of_round.sort_unstable();
            assert_eq!(of_round, [0, 1, 2]);
        }
    }

    #[test]
    fn loads_change_their_order_between_rounds() {
        let orders: Vec<Vec<usize>> = (0..12).map(|round| load_order(3, 1, round)).collect();
        assert!(orders.iter().any(|order| order != &orders[0]), "{orders:?}");
        for mut order in orders {
            order.sort_unstable();
            assert_eq!(order, [0, 1, 2]);
        }
    }

    #[test]
    fn layout_fits_the_time_limit() {
        let timing = ComparisonTiming::default();
        let switch = Duration::from_millis(500);
        let layout =
            |seconds, loads| timing.layout(Duration::from_secs(seconds), switch, 2, &vec![50.0; loads]);
        for (seconds, loads, rounds) in [(20, 1, 6), (42, 1, 12), (83, 1, 18), (83, 3, 12), (900, 1, 18)] {
            let found = layout(seconds, loads);
            assert_eq!((found.rounds, found.looks), (rounds, rounds / 6), "{seconds} s");
            let recorded = found.block * (2 * rounds * loads) as u32;
            let spent = recorded + timing.overhead(rounds, switch, 2, loads);
            assert!((seconds as f64 - spent.as_secs_f64()).abs() < 0.001, "{spent:?}");
        }
        let looks = (1..=18).filter(|rounds| layout(83, 1).is_look(*rounds));
        assert_eq!(looks.collect::<Vec<_>>(), [6, 12, 18]);
        assert_eq!((layout(5, 1).rounds, layout(5, 1).block), (6, timing.block_min));
        assert_eq!(
            timing.layout(Duration::from_secs(83), switch, 2, &[5.0]).rounds,
            6
        );
    }
}
