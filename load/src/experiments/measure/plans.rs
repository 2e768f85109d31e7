//! Turns the choices of an experiment into plans, with the default of each value that it leaves open.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use cleave_load_generator::open_loop::USERS_MAX;
use cleave_load_generator::progress::Sink;
use cleave_load_generator::recorder::nanos;
use cleave_load_generator::stop::Stop;
use cleave_load_model::scenario::{Operation, Scenario};
use cleave_protocol::{HandlerName, InvalidInput, invalid};

use super::Setting;
use crate::experiments::run::Options;
use crate::experiments::{faults, preflight};
use crate::node::side::Side;
use crate::node::sides::TrialSide;
use crate::reports::experiment::{Experiment, FaultChoice, Kind, LoadChoice};
use crate::reports::faults::FaultKind;
use crate::reports::plan::{FaultPlan, PeakPlan, ScalePlan};
use crate::reports::report::Report;

/// Default time to measure one placement.
const DURATION: Duration = Duration::from_secs(30);
/// Default warm-up of one placement.
const WARMUP: Duration = Duration::from_secs(3);
/// Default time limit for replicas. It is enough for an interval with ten handlers on two cores.
const SCALE_DURATION: Duration = Duration::from_secs(150);
/// Default warm-up of a side with replicas.
const SCALE_WARMUP: Duration = Duration::from_millis(1_500);
/// Measured time of such a side in each round.
const SCALE_BLOCK: Duration = Duration::from_millis(2_500);

/// The load of a run without rounds.
#[derive(Default)]
pub(super) struct SingleLoad {
    pub(super) rate_per_s: f64,
    pub(super) warmup: Duration,
    pub(super) duration: Duration,
}

impl SingleLoad {
    /// Chooses the load, and adds the users that the pauses of the scenario occupy.
    pub(super) async fn choose(
        choice: &LoadChoice,
        options: &Options,
        trial_side: Option<TrialSide<'_>>,
        stop: &Stop,
        sink: &Sink,
    ) -> anyhow::Result<(Options, Self)> {
        let rate_per_s = match choice.rates_per_s.first() {
            Some(rate) => *rate,
            None => preflight::suitable_rate(options, trial_side, stop, sink).await?,
        };
        let mut options = options.clone();
        if options.adds_users {
            options.users = USERS_MAX.min(options.users + options.scenario.pausing_users(rate_per_s));
        }

        // The last step of an operation gets its rate only after all pauses.
        let pauses = options.scenario.operations.iter().map(Operation::pauses_max);
        let usual_warmup = WARMUP + pauses.max().unwrap_or_default();
        let load = Self {
            rate_per_s,
            warmup: choice.warmup_ns.map_or(usual_warmup, Duration::from_nanos),
            duration: choice.duration_ns.map_or(DURATION, Duration::from_nanos),
        };
        Ok((options, load))
    }
}

impl Experiment {
    /// Refuses operations that the scenario lacks, and faults that cannot be measured.
    pub fn check_scenario(&self, scenario: &Scenario) -> Result<(), InvalidInput> {
        if let Kind::Peak { operations, .. } = &self.kind {
            for (index, name) in operations.iter().enumerate() {
                scenario.with_operation(name)?;
                if operations[..index].contains(name) {
                    return Err(invalid!("--operations names `{name}` twice"));
                }
            }
        }

        let rate_per_s = self.load.rates_per_s.first().copied().unwrap_or(preflight::RATE);
        self.fault_plan(scenario, &[], rate_per_s)
            .map_or(Ok(()), |plan| plan.check())
    }

    /// Refuses thresholds that no result could meet.
    pub fn check_thresholds(&self, scenario: &Scenario, sides: &[Side]) -> Result<(), InvalidInput> {
        // The name of a single run is the mode of its node, or `target` for another server.
        let current = ["together", "apart", "groups", "target"].into_iter();
        // The names do not depend on the load.
        let mut placements: Vec<String> = match (self.peak_plan(sides, &SingleLoad::default()), sides) {
            (Some(peak), _) => current
                .flat_map(|name| peak.blocks(name))
                .map(|block| block.name)
                .collect(),
            (None, []) => current.map(str::to_owned).collect(),
            (None, sides) => sides.iter().map(|side| side.name.clone()).collect(),
        };
        let mut seen = HashSet::new();
        placements.retain(|name| seen.insert(name.clone()));

        for threshold in &self.checks.thresholds {
            if !self.is_comparison() && threshold.is_of_capacity() {
                return Err(invalid!(
                    "only a comparison measures the capacity for --threshold '{threshold}'; add --compare, or use `rate`"
                ));
            }
            threshold.check_names(&placements, &scenario.operation_names())?;
        }
        Ok(())
    }

    /// Returns the load to send, if the experiment has a peak.
    pub(super) fn peak_plan(&self, sides: &[Side], load: &SingleLoad) -> Option<PeakPlan> {
        let Kind::Peak { factor, operations } = &self.kind else {
            return None;
        };
        Some(PeakPlan {
            rate_per_s: load.rate_per_s,
            factor: *factor,
            warmup_ns: nanos(load.warmup),
            peak_ns: nanos(load.duration),
            operations: operations.clone(),
            compares_policies: self.sides.compares_policies,
            sides: sides.to_vec(),
        })
    }

    /// Returns the closed loops to run, if the experiment only measures replicas.
    pub(super) fn scale_plan(&self, children_max: usize) -> Option<ScalePlan> {
        let (handler, replicas) = self.replicas_alone()?.clone();
        Some(ScalePlan {
            handler,
            replicas,
            children_max,
            budget_ns: self.load.duration_ns.unwrap_or_else(|| nanos(SCALE_DURATION)),
            warmup_ns: self.load.warmup_ns.unwrap_or_else(|| nanos(SCALE_WARMUP)),
            block_ns: nanos(SCALE_BLOCK),
        })
    }

    /// Returns the faults of an experiment that measures nothing else.
    pub(super) fn fault_plan(
        &self,
        scenario: &Scenario,
        sides: &[Side],
        rate_per_s: f64,
    ) -> Option<FaultPlan> {
        let choice = self.faults_alone()?;
        Some(FaultPlan {
            sides: sides.to_vec(),
            rate_per_s,
            handlers: choice.handlers.clone(),
            kinds: choice.kinds_or(&FaultKind::FAILURES),
            fault_ns: self
                .load
                .duration_ns
                .unwrap_or_else(|| FaultPlan::usual_fault_ns(scenario, rate_per_s, false)),
            patience_ns: FaultPlan::usual_patience_ns(None),
            has_chosen_rate: self.load.rates_per_s.is_empty(),
        })
    }
}

impl FaultChoice {
    /// Returns the faults that follow a comparison.
    pub(super) fn after_costs(
        &self,
        split: &[HandlerName],
        setting: &Setting,
        costs: &Report,
        rate_per_s: f64,
        has_chosen_rate: bool,
    ) -> FaultPlan {
        let mut handlers = self.handlers.clone();
        if handlers.is_empty()
            && let Some(focus) = costs.focus()
        {
            let moved = if split.is_empty() { &focus.handlers[..] } else { split };
            let reached = moved.iter().filter(|name| !focus.unreached.contains(name));
            handlers.extend(reached.cloned());
        }

        let rate_per_s = rate_per_s.min(faults::RATE_MAX);
        let patience_ns = FaultPlan::usual_patience_ns(Some(costs));
        let fault_ns = FaultPlan::usual_fault_ns(&setting.options.scenario, rate_per_s, handlers.len() == 1);
        let mut plan = FaultPlan {
            sides: setting.sides.clone(),
            rate_per_s,
            kinds: self.kinds_or(&[FaultKind::Killed, FaultKind::Slow]),
            // A slow request must fit into the fault, because it may call the handler only at its end.
            fault_ns: fault_ns.max(patience_ns),
            patience_ns,
            handlers,
            has_chosen_rate,
        };
        if self.kinds.is_empty() && costs.focus().is_some() && plan.has_split() {
            plan.kinds.push(FaultKind::Busy);
        }
        plan
    }

    fn kinds_or(&self, default: &[FaultKind]) -> Vec<FaultKind> {
        let kinds = if self.kinds.is_empty() { default } else { &self.kinds };
        let sorted: BTreeSet<FaultKind> = kinds.iter().copied().collect();
        sorted.into_iter().collect()
    }
}
