//! Refuses the combinations of options that contradict each other or have no effect.

use cleave_load::experiments::preflight::RATE;
use cleave_load::reports::plan::Measurement;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::{InvalidInput, invalid};

use super::sides::check_sides;
use super::{LoadArgs, RATES_MAX};

impl LoadArgs {
    pub(super) fn check(&self, scenario: &Scenario) -> Result<(), InvalidInput> {
        check_sides("--verify", &self.verify.verify)?;
        if !self.is_comparison() && self.rate.len() > 1 {
            return Err(invalid!(
                "several values of --rate need --compare or --split, without --peak"
            ));
        }
        if self.compare_policies && !self.has_sides() && !self.peak.is_requested() {
            return Err(invalid!(
                "--compare-policies needs --faults or --peak, or the sides of --split or --compare"
            ));
        }
        if self.delay.is_some() && !self.has_sides() {
            return Err(invalid!(
                "--delay needs --split, --compare or --faults; `cleave place --delay` changes the node itself"
            ));
        }
        self.check_options_of_rounds(scenario)?;
        if self.rate.len() > RATES_MAX {
            return Err(invalid!("--rate takes at most {RATES_MAX} values"));
        }
        if !self.split.is_requested() {
            check_sides("--compare", &self.compare)?;
        }
        // The names of sides are known only with the node.
        if self.has_sides() { Ok(()) } else { self.check_thresholds(scenario) }
    }

    /// Refuses the options that have no effect on faults or replicas alone.
    fn check_options_of_rounds(&self, scenario: &Scenario) -> Result<(), InvalidInput> {
        let repeated = self.repeated.as_ref().map(|plan| &plan.measurement);
        let (experiment, own) =
            if self.scale_alone().is_some() || matches!(repeated, Some(Measurement::Scale(_))) {
                ("--scale", ("--rate", !self.rate.is_empty()))
            } else if (self.faults.is_requested() && !self.is_comparison())
                || matches!(repeated, Some(Measurement::Faults(_)))
            {
                self.faults_alone(scenario, self.rate.first().copied().unwrap_or(RATE))
                    .check()?;
                ("--faults", ("--warmup", self.warmup.is_some()))
            } else {
                return Ok(());
            };

        let options = [
            ("--baseline", self.results.checks.baseline.is_some()),
            ("--threshold", !self.results.threshold.is_empty()),
            ("--arrivals", self.arrivals.is_some()),
            own,
        ];
        match options.into_iter().find(|(_, is_given)| *is_given) {
            Some((option, _)) => Err(invalid!(
                "{option} has no effect on {experiment} alone; add --split or --compare"
            )),
            None => Ok(()),
        }
    }
}
