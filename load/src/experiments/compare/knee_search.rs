//! Searches the highest rate at which each side of a comparison meets a latency limit.

use std::time::Duration;

use anyhow::bail;
use cleave_common::statistics::Test;
use cleave_load_generator::open_loop::OpenLoopPlan;

use super::blocks::Blocks;
use super::{Run, block_plan};
use crate::reports::plan::Load;
use crate::reports::report::levels;
use crate::statistics::bottleneck::Generator;
use crate::statistics::knee::{self, Bracket, Knee, KneeReport, Slo};
use crate::statistics::rounds;
use crate::statistics::totals::{PlacementTotals, pairs};

impl<B: Blocks> Run<'_, B> {
    /// Finds a rate near the knee of each side, and returns the loads to measure.
    pub(super) async fn bracket_knees(&mut self, slo: &Slo) -> anyhow::Result<Vec<Load>> {
        let smallest = self.measure_capacities().await?;
        // Only a complete search decides what is measured.
        let mut found = Vec::new();
        for side in 0..self.compare.sides.len() {
            if self.driver.stop.is_stopped() {
                return Ok(levels::for_capacity(smallest));
            }
            let name = &self.compare.sides[side].name;
            self.driver.phase(format!("{name}: highest rate with {slo}"));
            let capacity = self.capacities[side].capacity;
            let mut bracket = Bracket::new(capacity.map_or(0.0, |capacity| capacity.per_s));
            // The side has been idle while the others worked.
            let mut warmup = self.compare.timing.warmup;
            while let Some(rate_per_s) = bracket.next() {
                let holds = self.holds(side, rate_per_s, warmup, slo).await?;
                warmup = self.compare.timing.block_warmup;
                if self.driver.stop.is_stopped() {
                    return Ok(levels::for_capacity(smallest));
                }
                bracket.record(holds);
            }
            let Some(held) = bracket.held() else {
                bail!("`{name}` does not meet {slo} at any rate; use a higher limit");
            };
            found.push(held);
            self.ceilings[side] = bracket.ceiling();
        }
        self.held = found;
        Ok(levels::for_knees(&self.held))
    }

    /// Returns true if a side meets the limit at a rate, in a short measurement. A failed rate limits the knee, so
    /// it is measured twice as long.
    async fn holds(
        &mut self,
        side: usize,
        rate_per_s: f64,
        warmup: Duration,
        slo: &Slo,
    ) -> anyhow::Result<bool> {
        let options = self.driver.options;
        let timing = self.compare.timing;
        let name = &self.compare.sides[side].name;
        let label = format!("{slo} at {}/s", cleave_report::format::significant(rate_per_s));
        let mut totals = PlacementTotals::new(name, options.scenario.operations.len());
        for (round, warmup) in [warmup, timing.block_warmup].into_iter().enumerate() {
            let plan = OpenLoopPlan {
                seed: rounds::schedule_seed(options.seed, round, rate_per_s as usize),
                ..block_plan(&self.driver, &label, rate_per_s, warmup, timing.probe)
            };
            let outcome = self.blocks.open_loop(&self.driver, side, &plan).await?;
            totals.add_block(&outcome, round);
            if slo.is_met(&totals) {
                return Ok(true);
            }
        }
        self.generator_limits[side] = Generator::assess(&[totals], self.driver.threads, options.users).reason;
        Ok(false)
    }

    /// Computes the knee of each side from the measured loads.
    pub(super) fn knees(&self, slo: &Slo) -> KneeReport {
        let solve = |side: usize| {
            let held = self.held[side];
            let lowest = held * knee::SHARES[0] * 0.95;
            let loads: Vec<(f64, &PlacementTotals)> = self
                .loads
                .iter()
                .zip(&self.totals)
                .filter(|(load, _)| load.rate_per_s >= lowest && levels::is_measured(load, held))
                .map(|(load, totals)| (load.rate_per_s, &totals[side]))
                .collect();
            let mut knee = Knee::solve(slo, &loads, self.ceilings[side])?;
            knee.at_least |= self.generator_limits[side].is_some();
            knee.crossing_per_s = self.crossing(side, slo);
            Some(knee)
        };
        let knees: Option<Vec<Knee>> = (0..self.held.len()).map(solve).collect();
        KneeReport {
            slo: slo.to_string(),
            knees: knees.unwrap_or_default(),
        }
    }

    /// Returns the rate at which the latencies of a side and the base cross.
    fn crossing(&self, side: usize, slo: &Slo) -> Option<f64> {
        let loads = self.loads.iter().zip(&self.totals);
        let differences = loads.filter_map(|(load, totals)| {
            let pairs = pairs(&totals[0], &totals[side]);
            let difference =
                rounds::compare_quantile(&pairs, |block| &block.latencies, slo.quantile, Test::new(1));
            (!pairs.is_empty()).then_some((load.rate_per_s, difference))
        });
        knee::crossing(&differences.collect::<Vec<_>>())
    }
}
