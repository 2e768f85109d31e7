//! Order and length of the blocks of a comparison. Pure.
//!
//! A round runs every side once with the same schedule. Rounds alternate in direction (ABBA). Slow drift, such as a
//! machine that warms up, then affects both sides equally.

use std::time::Duration;

use crate::model::schedule::splitmix64;
use crate::statistics::jackknife::ROUNDS_MIN;

/// One block: the run of one side in one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// Index of the round, from 0.
    pub round: usize,
    /// Index of the side.
    pub side: usize,
    /// True if another side ran before, so that the placement must change.
    pub is_switch: bool,
}

/// Returns the blocks of all rounds. The seed decides which side begins. `current` is the side that is applied now.
pub fn order(rounds: usize, sides: usize, seed: u64, current: Option<usize>) -> Vec<Block> {
    let starts_backwards = splitmix64(seed, u64::MAX) & 1 == 1;
    let mut blocks = Vec::with_capacity(rounds * sides);
    let mut active = current;
    for round in 0..rounds {
        let is_backwards = (round % 2 == 1) != starts_backwards;
        for position in 0..sides {
            let side = if is_backwards { sides - 1 - position } else { position };
            blocks.push(Block {
                round,
                side,
                is_switch: active != Some(side),
            });
            active = Some(side);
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

/// Number of rounds and length of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundPlan {
    pub rounds: usize,
    /// Recorded time of a block at each load, without its warm-up.
    pub block: Duration,
}

/// Time settings of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComparisonTiming {
    /// Warm-up of each of the two closed loops of a side.
    pub capacity_warmup: Duration,
    /// Measured time of each of the two closed loops of a side.
    pub capacity: Duration,
    /// Warm-up of a block that follows a placement change.
    pub switch_warmup: Duration,
    /// Warm-up after a change of the load.
    pub block_warmup: Duration,
    /// Shortest measured time that is worth a placement change.
    pub block_min: Duration,
    /// Smallest number of rounds that has a confidence interval.
    pub rounds_min: usize,
    /// Largest number of rounds that is worth the placement changes.
    pub rounds_max: usize,
}

impl Default for ComparisonTiming {
    fn default() -> Self {
        Self {
            capacity_warmup: Duration::from_secs(1),
            capacity: Duration::from_secs(4),
            switch_warmup: Duration::from_millis(1500),
            block_warmup: Duration::from_millis(300),
            block_min: Duration::from_secs(3),
            rounds_min: ROUNDS_MIN,
            rounds_max: 12,
        }
    }
}

impl ComparisonTiming {
    /// Returns the largest number of rounds with at least [`Self::block_min`] per block in the time `left`. If that is
    /// too short, returns the smallest number of rounds, with shorter blocks. `switch` is the duration of a placement
    /// change. Each block may need two, because it starts with new child processes.
    pub fn layout(&self, left: Duration, switch: Duration, sides: usize, loads: usize) -> RoundPlan {
        let block_of = |rounds: usize| {
            let repeated = rounds - 1;
            let blocks = (rounds * sides) as u32;
            let warmup = self.switch_warmup + self.block_warmup * (loads as u32 - 1);
            let overhead = switch * (blocks + repeated as u32) + warmup * blocks;
            left.saturating_sub(overhead) / blocks
        };
        let rounds = (self.rounds_min..=self.rounds_max)
            .rev()
            .find(|rounds| block_of(*rounds) >= self.block_min);
        let rounds = rounds.unwrap_or(self.rounds_min);
        // A block needs some length to measure anything. If it is too short, its wide interval shows that.
        RoundPlan {
            rounds,
            block: (block_of(rounds) / loads as u32).max(self.block_min / 4),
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
        let starts: Vec<Vec<usize>> = (0..20).map(|seed| sides(&order(4, 2, seed, None))).collect();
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
        let blocks = order(5, 3, 1, None);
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
        for pair in blocks.windows(2) {
            assert_eq!(pair[1].is_switch, pair[0].side != pair[1].side);
        }
        let first = order(1, 2, 1, None)[0].side;
        assert!(!order(1, 2, 1, Some(first))[0].is_switch);
        assert!(order(1, 2, 1, None)[0].is_switch);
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
    fn layout_fits_the_time_budget() {
        let timing = ComparisonTiming::default();
        let (left, switch) = (Duration::from_secs(83), Duration::from_millis(1500));
        let layout = timing.layout(left, switch, 2, 1);
        assert!(
            layout.rounds >= 6 && layout.block >= timing.block_min,
            "{layout:?}"
        );
        let rounds = layout.rounds as u32;
        let spent = (layout.block + timing.switch_warmup) * 2 * rounds + switch * (3 * rounds - 1);
        assert!(spent <= left, "{spent:?}");
        let several = timing.layout(left, switch, 2, 3);
        assert!(
            several.rounds >= 6 && several.block * 3 < layout.block,
            "{several:?}"
        );
        let short = timing.layout(Duration::from_secs(5), switch, 2, 1);
        assert_eq!(
            (short.rounds, short.block),
            (timing.rounds_min, timing.block_min / 4)
        );
    }
}
