//! Plans the stages of a comparison: their rates, and the number and length of their rounds.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use cleave_load_generator::progress::Event;
use cleave_load_generator::workload::Workload;
use cleave_report::format;

use super::blocks::Blocks;
use super::{COUNTED_ROUNDS, Run};
use crate::experiments::trial::{Speed, usual_rate};
use crate::node::query_counter::QueryCounter;
use crate::reports::plan::{ComparisonPlan, Load, Stage};
use crate::reports::report::{Comparison, levels};
use crate::statistics::rounds::{ComparisonTiming, RoundBudget, RoundPlan};

/// Highest rate that a comparison chooses. A higher one would give more samples, but their waiting varies more.
const RATE_MAX: f64 = 50.0;
/// Largest share of the slowest side's throughput that a chosen rate uses. So requests seldom wait for each other.
const UTILIZATION_MAX: f64 = 0.25;

impl<B: Blocks> Run<'_, B> {
    /// Takes loads and rounds from an earlier comparison.
    pub(super) fn adopt(&mut self, plan: &ComparisonPlan) {
        self.loads.clone_from(&plan.loads);
        self.stages = plan.stages();
        let limits = plan.rate_limits.iter();
        self.held = limits.map(|limit| limit.unwrap_or(f64::INFINITY)).collect();
        self.ceilings.clone_from(&self.held);
        self.totals = vec![self.capacities.clone(); self.loads.len()];
    }

    /// Tries each side, and plans a stage whose blocks have enough samples of the operation that matters most.
    pub(super) async fn plan_for_main_operation(&mut self, end: Instant) -> anyhow::Result<()> {
        let given = &self.compare.rates_per_s;
        let rate_max = given.is_empty().then_some(RATE_MAX);
        let speeds = self.try_sides(rate_max).await?;
        let chosen = |speeds: &[Speed]| {
            let limits = speeds.iter().map(|speed| speed.per_s * UTILIZATION_MAX);
            rate_max.map_or_else(
                || given.clone(),
                |most| vec![usual_rate(limits.fold(most, f64::min))],
            )
        };
        let mut loads = levels::for_rates(&chosen(&speeds));

        let timing = self.compare.timing;
        let budget = self.round_budget(&loads, end).await;
        let mut candidates = self.by_change(&speeds);
        if let Some(&first) = candidates.first()
            && !timing.has_time_for(budget, self.arrivals_per_s(first, &loads))
            && let Some(speeds) = self.concentrate_on(first, &speeds)
        {
            loads = levels::for_rates(&chosen(&speeds));
            candidates.truncate(1);
        }

        // The most frequent operation gives a first answer soonest, and exceeds a time that is too short least.
        let per_s = |operation: &usize| self.arrivals_per_s(*operation, &loads);
        let affordable = candidates.iter().find(|operation| {
            !self.compare.has_first_answer() && timing.has_time_for(budget, per_s(operation))
        });
        let pacing = affordable.or_else(|| candidates.iter().max_by(|a, b| per_s(a).total_cmp(&per_s(b))));
        let layout = timing.layout(budget, pacing.map_or(f64::INFINITY, per_s));

        let samples =
            |operation: &usize| per_s(operation) * (layout.block * layout.rounds as u32).as_secs_f64();
        let main = candidates
            .iter()
            .find(|operation| samples(operation) >= Comparison::OPERATIONS_MIN as f64);
        let is_rare_and_slow = |operation: &usize| {
            let mut times = speeds.iter().filter_map(|speed| speed.operations[*operation]);
            samples(operation) < 1.0 && times.any(|time| time > layout.block)
        };
        self.rare_and_slow = (0..self.operations.len()).filter(is_rare_and_slow).collect();
        self.main_operation = main.copied();
        self.add_stage(loads, layout, budget);
        Ok(())
    }

    /// Plans a stage with few rounds and long blocks, because high loads need a precise tail.
    pub(super) async fn plan_long_blocks(&mut self, loads: Vec<Load>, end: Instant) {
        let timing = ComparisonTiming {
            rounds_max: self.compare.timing.look_rounds,
            ..self.compare.timing
        };
        let budget = self.round_budget(&loads, end).await;
        self.add_stage(loads, timing.layout(budget, f64::INFINITY), budget);
    }

    /// Applies each side once, and returns the speeds of those that answered. `rate_max` is the highest rate that may
    /// be chosen, unless rates are given.
    async fn try_sides(&mut self, rate_max: Option<f64>) -> anyhow::Result<Vec<Speed>> {
        let wanted_per_s = rate_max.unwrap_or_default() / UTILIZATION_MAX;
        let mut speeds = Vec::new();
        for (index, side) in self.compare.sides.iter().enumerate() {
            self.driver.phase(format!("trying {}", side.name));
            if !self.apply_side(index, None).await? {
                break;
            }

            match self.blocks.try_side(&self.driver, index, wanted_per_s).await {
                Ok(speed) => speeds.push(speed),
                Err(Some(failure)) if rate_max.is_some() => bail!(
                    "no operation succeeded in `{}`: {failure}; `cleave load --once` shows the requests and responses",
                    side.name
                ),
                Err(_) => {}
            }
        }
        Ok(speeds)
    }

    /// Returns the indexes of the asked operations that succeeded everywhere, the one whose time changed most first.
    fn by_change(&self, speeds: &[Speed]) -> Vec<usize> {
        let change = |operation: usize| {
            let times: Vec<Duration> = speeds
                .iter()
                .map(|speed| speed.operations[operation])
                .collect::<Option<_>>()?;
            Some(times.iter().max()?.saturating_sub(*times.iter().min()?))
        };
        let is_candidate = |operation: &usize| {
            self.asked_operations().contains(&self.operations[*operation]) && change(*operation).is_some()
        };
        let mut candidates = Vec::from_iter((0..self.operations.len()).filter(is_candidate));
        candidates.sort_by_key(|operation| Reverse(change(*operation)));
        candidates
    }

    /// Gives most of the mix to one operation, and returns the speeds with that mix. Returns `None` without a focus,
    /// because the weights are then those of the user, and with a baseline.
    fn concentrate_on(&mut self, operation: usize, speeds: &[Speed]) -> Option<Vec<Speed>> {
        let focus = self
            .focus
            .as_mut()
            .filter(|_| self.compare.baseline_focus.is_none())?;
        focus.concentrate_on(operation);
        let scenario = Arc::new(focus.apply(&self.driver.work.scenario));
        let speeds = speeds.iter().map(|speed| speed.with_mix(&scenario)).collect();
        self.driver.work = Arc::new(Workload {
            scenario,
            ..Workload::clone(&self.driver.work)
        });
        Some(speeds)
    }

    /// Returns how often an operation arrives at the lowest load.
    fn arrivals_per_s(&self, operation: usize, loads: &[Load]) -> f64 {
        self.driver
            .work
            .scenario
            .arrivals_per_s(operation, loads[0].rate_per_s)
    }

    async fn round_budget(&self, loads: &[Load], end: Instant) -> RoundBudget {
        let highest = loads.last().map_or(0.0, |load| load.rate_per_s);
        let sides = self.compare.sides.len();
        // Of the two readings around a block, each waits for half of a report interval on average.
        let counted_blocks = if self.stages.is_empty() { COUNTED_ROUNDS * sides } else { 0 };
        let counting = match self.driver.meter.api() {
            Some(api) => QueryCounter::reading_time(api).await * counted_blocks as u32,
            None => Duration::ZERO,
        };
        RoundBudget {
            left: end.saturating_duration_since(self.blocks.now() + counting),
            switches: self.blocks.preparation_time(highest),
            blocks: (sides * loads.len()) as u32,
        }
    }

    /// Appends a stage, and says how long it will take.
    fn add_stage(&mut self, loads: Vec<Load>, layout: RoundPlan, budget: RoundBudget) {
        let timing = self.compare.timing;
        let rates = format::list(&Vec::from_iter(loads.iter().map(|load| load.rate_per_s)));
        let [fewest, most] = [timing.rounds_per_look(layout), layout.rounds];
        let seconds = |rounds: usize| {
            (timing.round_time(budget, layout.block) * rounds as u32)
                .as_secs()
                .to_string()
        };
        if !self.driver.stop.is_stopped() {
            (self.driver.sink)(&Event::Notice(format!(
                "Measuring at {rates} requests/s: {} rounds, about {} s.",
                format::range(&fewest.to_string(), &most.to_string()),
                format::range(&seconds(fewest), &seconds(most))
            )));
        }

        let first = self.loads.len();
        self.loads.extend(loads);
        self.totals.resize(self.loads.len(), self.capacities.clone());
        self.stages.push(Stage {
            loads: first..self.loads.len(),
            layout,
        });
    }
}
