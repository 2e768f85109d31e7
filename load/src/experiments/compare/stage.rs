//! Runs the rounds of a stage. A round counts only if nobody has changed the node until its end.

use std::time::{Duration, Instant};

use cleave_load_generator::journal::Attempt;
use cleave_load_generator::meter::Meter;
use cleave_load_generator::open_loop::OpenLoopPlan;
use cleave_load_generator::progress::Event;
use cleave_report::format::significant;

use super::blocks::Blocks;
use super::{Run, block_plan};
use crate::experiments::driver::Outcome;
use crate::node::query_counter::QueryCounter;
use crate::node::server_stats::StatsReader;
use crate::reports::plan::Stage;
use crate::reports::report::levels;
use crate::statistics::rounds;

/// Number of rounds beyond the plan that make up for those in which the main operation happened to be rare.
const EXTRA_ROUNDS_MAX: usize = 3;

/// What a side has done at one load, until its round counts.
struct Measured {
    side: usize,
    load: usize,
    outcome: Outcome,
    /// The operations that every side has served in turns.
    turns: Vec<Attempt>,
}

impl<B: Blocks> Run<'_, B> {
    /// Warms the sides up for a stage, and runs it. The first stage also counts statements.
    pub(super) async fn run_stage(&mut self, index: usize, end: Instant) -> anyhow::Result<()> {
        if self.driver.stop.is_stopped() {
            return Ok(());
        }
        self.warm_up_for(&self.stages[index].clone()).await?;

        let apis = if index == 0 { self.blocks.apis() } else { Vec::new() };
        let mut counters = Vec::new();
        for api in &apis {
            counters.push(QueryCounter::start(Some(api)).await);
        }

        self.run_rounds(index, end).await?;

        for ((api, counter), queries) in apis.iter().zip(&mut counters).zip(&mut self.queries) {
            counter.add_to(api, queries).await;
        }
        if self.stages[index].layout.takes_turns {
            self.read_memory(self.stages[index].loads.start).await;
        }
        Ok(())
    }

    /// Reads the memory of the sides after their last turn. Between the rounds, that would take too long.
    async fn read_memory(&mut self, load: usize) {
        for (totals, api) in self.totals[load].iter_mut().zip(self.blocks.apis()) {
            totals.add_memory(&StatsReader::new(api).read_at_end().await);
        }
    }

    async fn warm_up_for(&mut self, stage: &Stage) -> anyhow::Result<()> {
        let sides: Vec<usize> = (0..self.compare.sides.len()).collect();
        let at_once = if stage.layout.takes_turns { sides.len() } else { 1 };
        for sides in sides.chunks(at_once) {
            let mut loads = self.loads[stage.loads.clone()].iter();
            if let Some(highest) = loads.rfind(|load| levels::is_measured(load, self.held[sides[0]])) {
                self.blocks
                    .warm_up(&mut self.driver, sides, highest.rate_per_s)
                    .await?;
            }
        }
        Ok(())
    }

    /// Runs rounds until the plan or the time is over, or until turns have given a precise answer.
    async fn run_rounds(&mut self, index: usize, end: Instant) -> anyhow::Result<()> {
        let stage = self.stages[index].clone();
        let timing = self.compare.timing;
        let is_repeated = self.compare.repeated.is_some();
        let rounds_max = stage.layout.rounds + if is_repeated { 0 } else { EXTRA_ROUNDS_MAX };

        for rounds in 1..=rounds_max {
            let began = self.blocks.now();
            if !self.run_round(rounds - 1, &stage).await? {
                break;
            }

            let mut is_precise = false;
            if stage.layout.takes_turns {
                let comparisons = self.compare_turns();
                self.show_estimates(&comparisons);
                self.announce_answer_if_known(&comparisons);
                is_precise = stage.layout.block * rounds as u32 >= timing.measured_min
                    && self.is_precise(&comparisons);
            }

            let now = self.blocks.now();
            let is_over = rounds >= stage.layout.rounds || now + (now - began) > end;
            let may_end =
                !is_repeated && rounds >= timing.rounds_min && (index > 0 || self.has_enough_samples());
            if rounds == rounds_max || (may_end && (is_over || is_precise)) {
                self.stages[index].layout.rounds = rounds;
                break;
            }

            let rounds_left = stage.layout.rounds.saturating_sub(rounds).max(1);
            (self.driver.sink)(&Event::Remaining((now - began) * rounds_left as u32));
        }
        Ok(())
    }

    /// Sends the schedules of a round to every side. Returns false if the comparison must end.
    async fn run_round(&mut self, round: usize, stage: &Stage) -> anyhow::Result<bool> {
        let measured = if stage.layout.takes_turns {
            self.take_turns(round, stage).await?
        } else {
            self.run_blocks(round, stage).await?
        };
        if !self.blocks.is_undisturbed().await {
            return Ok(false);
        }

        for Measured {
            side,
            load,
            outcome,
            turns,
        } in measured
        {
            let totals = &mut self.totals[load][side];
            totals.add_block(&outcome, round);
            totals.add_turns(&turns);
        }
        Ok(!self.driver.stop.is_stopped())
    }

    async fn take_turns(&mut self, round: usize, stage: &Stage) -> anyhow::Result<Vec<Measured>> {
        let load = stage.loads.start;
        let plan = self.plan_of_round(round, load, Duration::ZERO, stage.layout.block);
        let sides = self.blocks.take_turns(&self.driver, &plan).await?;

        // A stop leaves out the operations that still run, which are the slow ones.
        let complete = |(outcome, attempts): &(Outcome, Vec<Attempt>)| {
            if outcome.interrupted { 0 } else { attempts.len() }
        };
        let shared = sides.iter().map(complete).min().unwrap_or_default();

        let measured = sides.into_iter().enumerate().map(|(side, (outcome, mut turns))| {
            turns.truncate(shared);
            Measured {
                side,
                load,
                outcome,
                turns,
            }
        });
        Ok(measured.collect())
    }

    /// Runs one block of each side at each load.
    async fn run_blocks(&mut self, round: usize, stage: &Stage) -> anyhow::Result<Vec<Measured>> {
        let seed = self.driver.options.seed;
        let blocks = rounds::order(round + 1, self.compare.sides.len(), seed);
        let sides = blocks
            .iter()
            .filter(|block| block.round == round)
            .map(|block| block.side);

        let mut measured = Vec::new();
        for side in sides {
            for position in rounds::load_order(stage.loads.len(), seed, round) {
                let load = stage.loads.start + position;
                if self.driver.stop.is_stopped() || !levels::is_measured(&self.loads[load], self.held[side]) {
                    continue;
                }

                let plan =
                    self.plan_of_round(round, load, self.compare.timing.block_warmup, stage.layout.block);
                let outcome = self.blocks.open_loop(&self.driver, side, &plan).await?;
                measured.push(Measured {
                    side,
                    load,
                    outcome,
                    turns: Vec::new(),
                });
            }
        }
        Ok(measured)
    }

    fn plan_of_round(&self, round: usize, load: usize, warmup: Duration, duration: Duration) -> OpenLoopPlan {
        let rate_per_s = self.loads[load].rate_per_s;
        let label = format!("round {}, {}/s", round + 1, significant(rate_per_s));
        OpenLoopPlan {
            seed: rounds::schedule_seed(self.driver.options.seed, round, load),
            ..block_plan(&self.driver, &label, rate_per_s, warmup, duration)
        }
    }
}
