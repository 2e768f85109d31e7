//! The experiment of a stored run, for its repetition and for a run that has it as its baseline.

use std::mem::discriminant;

use super::{Experiment, FaultChoice, Kind, RequestChoice, SideChoice};
use crate::node::side::Side;
use crate::reports::plan::{FaultPlan, Measurement, RunPlan};
use crate::reports::report::Report;
use crate::reports::threshold::Threshold;

impl Experiment {
    /// Returns the experiment of a run. It names no requests, because a report from anyone must not choose a file to send.
    pub fn of_run(report: &Report) -> Self {
        if let Some(stored) = &report.experiment {
            return stored.without_requests();
        }

        // Reports of earlier versions have only the plan and the results.
        let mut experiment = report.plan.as_ref().map(Self::of_plan).unwrap_or_default();
        let checked = report.thresholds.iter();
        for threshold in checked.filter_map(|result| result.threshold.parse::<Threshold>().ok()) {
            if !experiment.checks.thresholds.contains(&threshold) {
                experiment.checks.thresholds.push(threshold);
            }
        }
        experiment
    }

    /// Returns what a report keeps. The requests can have secret values.
    pub(crate) fn without_requests(&self) -> Self {
        Self {
            requests: RequestChoice::default(),
            ..self.clone()
        }
    }

    fn of_plan(plan: &RunPlan) -> Self {
        let mut experiment = Self::default();
        match &plan.measurement {
            Measurement::Single(single) => {
                experiment.load.warmup_ns = Some(single.warmup_ns);
                experiment.load.duration_ns = Some(single.duration_ns);
            }
            Measurement::Comparison(comparison) => {
                experiment.sides = SideChoice::of_sides(&comparison.sides);
                experiment.sides.focus = comparison.focus.is_some();
                let slo = comparison.slo.as_ref().and_then(|slo| slo.parse().ok());
                experiment.kind = slo.map_or(Kind::Steady, Kind::Knee);
                experiment.faults = comparison.faults.as_deref().map(FaultChoice::of_plan);
            }
            Measurement::Peak(peak) => {
                experiment.sides = SideChoice::of_sides(&peak.sides);
                experiment.sides.compares_policies = peak.compares_policies && peak.sides.is_empty();
                experiment.kind = Kind::Peak {
                    factor: peak.factor,
                    operations: peak.operations.clone(),
                };
                experiment.load.warmup_ns = Some(peak.warmup_ns);
                experiment.load.duration_ns = Some(peak.peak_ns);
            }
            Measurement::Faults(faults) => experiment.faults = Some(FaultChoice::of_plan(faults)),
            Measurement::Ranking(_) => experiment.sides.rank = true,
            Measurement::Scale(scale) => {
                experiment.sides.replicas = Some((scale.handler.clone(), scale.replicas));
            }
        }

        if experiment.takes_baseline() {
            experiment.load.arrivals = Some(plan.arrivals);
        }
        experiment.load.users = u32::try_from(plan.users).ok().filter(|_| !plan.adds_users);
        experiment
    }

    /// Takes what this experiment leaves open from the run with which it will be compared. If it asks for another kind of
    /// experiment, it takes only the rate and the seed.
    pub fn complete_from(&mut self, baseline: &Report) {
        let earlier = Self::of_run(baseline);
        if earlier.takes_baseline() {
            self.adopt_subject(&earlier);
            if discriminant(&self.kind) == discriminant(&earlier.kind)
                && self.sides.are_named() == earlier.sides.are_named()
            {
                self.adopt_settings(earlier);
            }
        }

        // The option has 32 bits, so a seed of a foreign file may not fit.
        self.load.seed = self.load.seed.or_else(|| u32::try_from(baseline.seed).ok());
        if self.load.rates_per_s.is_empty() {
            // The rate of the baseline must not count as a load that the user has chosen.
            if self.is_comparison() && baseline.focus().is_some() {
                self.load.arrivals = self.load.arrivals.or(Some(baseline.arrivals));
            }
            self.load.rates_per_s = if self.is_comparison() && !baseline.levels.is_empty() {
                baseline.levels.iter().map(|level| level.rate_per_s).collect()
            } else {
                vec![baseline.rate_per_s]
            };
        }
    }

    /// Returns true if the experiment can be measured at the rate of a baseline, and be checked against it.
    fn takes_baseline(&self) -> bool {
        matches!(self.kind, Kind::Steady | Kind::Peak { .. })
            && self.faults_alone().is_none()
            && self.replicas_alone().is_none()
            && !self.sides.rank
    }

    /// Takes the kind and the placements, unless this experiment names its own.
    fn adopt_subject(&mut self, earlier: &Self) {
        if self.sides.are_named() {
            return;
        }
        if self.kind == Kind::Steady {
            self.kind = earlier.kind.clone();
        }
        if discriminant(&self.kind) == discriminant(&earlier.kind) {
            self.sides.named.clone_from(&earlier.sides.named);
            self.sides.split.clone_from(&earlier.sides.split);
            self.sides.focus = earlier.sides.focus;
        }
    }

    /// Takes the settings of an experiment of the same kind.
    fn adopt_settings(&mut self, earlier: Self) {
        let Self { load, sides, .. } = self;
        load.duration_ns = load.duration_ns.or(earlier.load.duration_ns);
        load.warmup_ns = load.warmup_ns.or(earlier.load.warmup_ns);
        load.arrivals = load.arrivals.or(earlier.load.arrivals);
        load.users = load.users.or(earlier.load.users);

        if sides.named.iter().all(|side| side.placement.delay.is_none()) {
            sides.delay = sides.delay.or(earlier.sides.delay);
        }
        sides.replicas = sides.replicas.take().or(earlier.sides.replicas);
        sides.compares_policies |= earlier.sides.compares_policies;
        self.faults = self.faults.take().or(earlier.faults);
        self.size_for_per_s = self.size_for_per_s.or(earlier.size_for_per_s);

        // A threshold can name a side.
        let has_same_sides = sides.named == earlier.sides.named && sides.split == earlier.sides.split;
        if has_same_sides && self.checks.thresholds.is_empty() {
            self.checks.thresholds = earlier.checks.thresholds;
        }
    }
}

impl SideChoice {
    /// Returns a choice that leads to these sides.
    fn of_sides(sides: &[Side]) -> Self {
        let first = sides.first().and_then(|side| side.placement.delay);
        let delay = first.filter(|_| sides.iter().all(|side| side.placement.delay == first));

        let mut named = sides.to_vec();
        if delay.is_some() {
            named.iter_mut().for_each(|side| side.placement.delay = None);
        }
        Self {
            named,
            delay,
            ..Self::default()
        }
    }
}

impl FaultChoice {
    fn of_plan(plan: &FaultPlan) -> Self {
        Self {
            kinds: plan.kinds.clone(),
            handlers: plan.handlers.clone(),
        }
    }
}
