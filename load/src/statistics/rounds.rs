//! The rounds of a comparison: the order and length of their blocks, and their pairing. Pure.
//!
//! A round runs every side once with the same schedule. Rounds alternate in direction (ABBA). Slow drift, such as a
//! machine that warms up, then affects both sides equally.
//!
//! A comparison looks at its result up to three times, and ends if that is precise enough. Its
//! intervals allow for these looks.

use std::time::Duration;

use cleave_common::statistics::{Difference, LOOKS_MAX, OBSERVATIONS_MIN, Test};
use cleave_load_model::schedule::splitmix64;

use crate::statistics::distribution::{Distribution, has_quantile};
use crate::statistics::totals::BlockTotals;

/// Share of the time limit for measuring the capacities.
const CAPACITY_SHARE: f64 = 0.2;
/// Share of itself within which a difference must be known, so that a comparison ends early.
pub const PRECISION: f64 = 0.1;
/// The same for the first answer of a comparison that goes on with capacities and higher loads.
pub const PRECISION_OF_FIRST_ANSWER: f64 = 0.25;
/// Average number of times that the main operation runs in a block. With fewer, some blocks would have none.
const BLOCK_SAMPLES_MIN: f64 = 5.0;
/// Longest block that a comparison chooses beyond its time limit, to get these samples.
const BLOCK_FOR_SAMPLES_MAX: Duration = Duration::from_secs(10);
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
    /// Number of times at which the comparison may end. The last is after all rounds.
    pub looks: usize,
    /// Recorded time of a block at each load, without its warm-up.
    pub block: Duration,
}

/// What decides how many rounds a comparison can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundBudget {
    /// Time for all rounds.
    pub left: Duration,
    /// Time of a round's placement changes, with their warm-ups.
    pub switches: Duration,
    /// Number of blocks in a round: one for each side at each load.
    pub blocks: u32,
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
    /// Shortest warm-up of a block that follows a placement change.
    pub switch_warmup: Duration,
    /// Warm-up after a change of the load.
    pub block_warmup: Duration,
    /// Shortest measured time that is worth a placement change.
    pub block_min: Duration,
    /// Smallest number of rounds before each look.
    pub look_rounds: usize,
    /// Largest number of rounds.
    pub rounds_max: usize,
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
            rounds_max: LOOKS_MAX * OBSERVATIONS_MIN,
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

    /// Returns the settings for a comparison that is only about medians. Their error comes from the speed of the machine,
    /// which changes from block to block. So many short rounds are more precise than few long ones.
    #[must_use]
    pub fn with_short_rounds(self) -> Self {
        Self {
            switch_warmup: self.block_warmup,
            block_min: self.block_min / 2,
            rounds_max: 2 * self.rounds_max,
            ..self
        }
    }

    /// Returns the number of rounds from one look of a plan to the next.
    pub fn rounds_per_look(&self, plan: RoundPlan) -> usize {
        plan.rounds.div_ceil(plan.looks).max(self.look_rounds)
    }

    /// Returns the time of one round whose blocks record so long.
    pub fn round_time(&self, budget: RoundBudget, block: Duration) -> Duration {
        budget.switches + (BLOCK_START + self.block_warmup + block) * budget.blocks
    }

    /// Returns true if the time is enough for an interval of an operation that arrives so often.
    pub fn has_time_for(&self, budget: RoundBudget, operations_per_s: f64) -> bool {
        let longest = self.longest_block(budget, self.look_rounds).max(self.block_min);
        longest.as_secs_f64() * operations_per_s >= BLOCK_SAMPLES_MIN
    }

    /// Returns as many rounds as fit, with blocks that have enough samples of an operation that arrives so often. If
    /// the time is too short for one look, the plan needs more.
    pub fn layout(&self, budget: RoundBudget, operations_per_s: f64) -> RoundPlan {
        let limit = self
            .longest_block(budget, self.look_rounds)
            .max(BLOCK_FOR_SAMPLES_MAX);
        let for_samples =
            Duration::from_secs_f64(limit.as_secs_f64().min(BLOCK_SAMPLES_MIN / operations_per_s));
        let block = self
            .longest_block(budget, self.rounds_max)
            .max(for_samples)
            .max(self.block_min);

        let fitting = budget.left.as_nanos() / self.round_time(budget, block).as_nanos();
        let rounds = (fitting as usize).clamp(self.look_rounds, self.rounds_max);
        RoundPlan {
            rounds,
            looks: rounds.div_ceil(self.look_rounds).min(LOOKS_MAX),
            block,
        }
    }

    fn longest_block(&self, budget: RoundBudget, rounds: usize) -> Duration {
        (budget.left / rounds as u32).saturating_sub(self.round_time(budget, Duration::ZERO)) / budget.blocks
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

    fn budget(seconds: u64) -> RoundBudget {
        RoundBudget {
            left: Duration::from_secs(seconds),
            switches: Duration::from_millis(1_480),
            blocks: 2,
        }
    }

    #[test]
    fn layout_fits_the_time_limit() {
        // A round with the shortest blocks takes 3 s.
        let timing = ComparisonTiming::default();
        for (seconds, rounds, looks) in [(18, 6, 1), (30, 10, 2), (42, 14, 3), (900, 18, 3)] {
            let found = timing.layout(budget(seconds), 50.0);
            assert_eq!((found.rounds, found.looks), (rounds, looks), "{seconds} s");
            let spent = timing.round_time(budget(seconds), found.block) * rounds as u32;
            assert_eq!(spent, Duration::from_secs(seconds));
        }
    }

    #[test]
    fn samples_come_before_rounds_and_before_the_time_limit() {
        let timing = ComparisonTiming::default();
        for (seconds, per_s, rounds, block_ms, has_time) in [
            (42, 2.5, 7, 2_000, true),
            (42, 1.0, 6, 5_000, false),
            (42, 1e-30, 6, 10_000, false),
            (1, 50.0, 6, 600, true),
        ] {
            let found = timing.layout(budget(seconds), per_s);
            assert_eq!(
                (found.rounds, found.block.as_millis()),
                (rounds, block_ms),
                "{per_s}"
            );
            assert_eq!(timing.has_time_for(budget(seconds), per_s), has_time, "{per_s}");
        }
    }
}
