//! Refuses experiments whose parts contradict each other or have no effect. The messages name the options of the command.

use cleave_load_analysis::candidates::CUTS_MAX;
use cleave_load_generator::open_loop::USERS_MAX;
use cleave_load_generator::recorder::nanos;
use cleave_protocol::{InvalidInput, invalid};

use super::values::{TIME_MAX, is_factor, is_rate};
use super::{Experiment, Kind};
use crate::node::side::Side;

/// Largest number of loads in a comparison. More would leave too little time for each.
const RATES_MAX: usize = 8;
/// Most visits of a verification.
const VISITS_MAX: u32 = 1_000;

impl Experiment {
    /// Checks what depends neither on the requests nor on the node.
    pub fn check(&self) -> Result<(), InvalidInput> {
        self.check_ranges()?;
        self.check_ranking()?;
        self.check_exclusions()?;

        if !self.is_comparison() && self.load.rates_per_s.len() > 1 {
            return Err(invalid!(
                "several values of --rate need --compare or --split, without --peak"
            ));
        }
        if self.sides.compares_policies && !self.has_sides() && !self.is_peak() {
            return Err(invalid!(
                "--compare-policies needs --faults or --peak, or the sides of --split or --compare"
            ));
        }
        if self.sides.delay.is_some() && !self.has_sides() {
            return Err(invalid!(
                "--delay needs --split, --compare or --faults; `cleave place --delay` changes the node itself"
            ));
        }
        if self.size_for_per_s.is_some() && !self.is_comparison() {
            return Err(invalid!(
                "--size-for needs a comparison, such as --rank, --split or --compare, without --peak"
            ));
        }

        match self.kind {
            Kind::Verification { .. } => check_sides("--verify", &self.sides.named),
            Kind::Knee(_) if self.sides.named.is_empty() => Err(invalid!("--find-knee needs --compare")),
            _ if self.sides.split.is_empty() => check_sides("--compare", &self.sides.named),
            _ => Ok(()),
        }
    }

    /// A stored experiment can come from any file, so no parser need have seen its numbers.
    fn check_ranges(&self) -> Result<(), InvalidInput> {
        let load = &self.load;
        if load.rates_per_s.len() > RATES_MAX {
            return Err(invalid!("--rate takes at most {RATES_MAX} values"));
        }
        if load
            .users
            .is_some_and(|users| !(1..=USERS_MAX).contains(&(users as usize)))
        {
            return Err(invalid!("--users must be from 1 to {USERS_MAX}"));
        }
        if matches!(self.kind, Kind::Verification { visits } if !(1..=VISITS_MAX).contains(&visits)) {
            return Err(invalid!("--visits must be from 1 to {VISITS_MAX}"));
        }

        let is_valid = load.rates_per_s.iter().copied().all(is_rate)
            && self.size_for_per_s.is_none_or(is_rate)
            && load.duration_ns != Some(0)
            && load.duration_ns.max(load.warmup_ns) <= Some(nanos(TIME_MAX))
            && !matches!(self.kind, Kind::Peak { factor, .. } if !is_factor(factor));
        if !is_valid {
            return Err(invalid!("the experiment is damaged: a number is out of range"));
        }
        Ok(())
    }

    /// Refuses what a ranking chooses itself, or cannot judge.
    pub fn check_ranking(&self) -> Result<(), InvalidInput> {
        if !self.sides.rank {
            return Ok(());
        }
        if self.kind != Kind::Steady || !self.sides.named.is_empty() {
            return Err(invalid!(
                "--rank cannot be used with --compare, --verify or --peak; leave out one"
            ));
        }
        if self.sides.split.len() > CUTS_MAX {
            return Err(invalid!(
                "--rank measures at most {CUTS_MAX} cuts; name fewer in --split"
            ));
        }

        let reasons = [
            (
                "--baseline --threshold",
                "it chooses its cuts anew in each run; check one cut with --split alone",
            ),
            (
                "--rate",
                "it paces each operation by its time; --size-for names the rate for the sizes",
            ),
            ("--faults", "it injects its faults in any case; leave that out"),
            (
                "--warmup --arrivals --focus --scale --compare-policies",
                "it sets up its sides and its load itself; measure one cut with --split alone",
            ),
        ];
        let refused = reasons
            .into_iter()
            .find_map(|(options, reason)| Some((self.first_given(options)?, reason)));
        match refused {
            Some((option, reason)) => Err(invalid!("--rank cannot be used with {option}, because {reason}")),
            None => Ok(()),
        }
    }

    fn check_exclusions(&self) -> Result<(), InvalidInput> {
        let (kind, excluded) = match self.kind {
            Kind::Verification { .. } => (
                "--verify",
                "--split --focus --delay --scale --compare-policies --faults --rate --duration --warmup --arrivals \
                 --users --threshold --baseline",
            ),
            Kind::Peak { .. } => ("--peak", "--faults --focus"),
            Kind::Knee(_) => ("--find-knee", "--rate"),
            Kind::Steady | Kind::Once | Kind::Traffic => return self.check_options_of_comparisons(),
        };
        match self.first_given(excluded) {
            Some(option) => Err(invalid!("{kind} cannot be used with {option}; leave out one")),
            None => Ok(()),
        }
    }

    /// Refuses the options that have no effect on faults or replicas alone.
    fn check_options_of_comparisons(&self) -> Result<(), InvalidInput> {
        let (alone, unused) = if self.replicas_alone().is_some() {
            ("--scale", "--baseline --threshold --arrivals --rate")
        } else if self.faults_alone().is_some() {
            ("--faults", "--baseline --threshold --arrivals --warmup")
        } else {
            return Ok(());
        };
        match self.first_given(unused) {
            Some(option) => Err(invalid!(
                "{option} has no effect on {alone} alone; add --split or --compare"
            )),
            None => Ok(()),
        }
    }

    /// Returns the first of these options that the experiment has.
    fn first_given<'o>(&self, options: &'o str) -> Option<&'o str> {
        let given = [
            ("--split", !self.sides.split.is_empty()),
            ("--focus", self.sides.focus),
            ("--delay", self.sides.delay.is_some()),
            ("--scale", self.sides.replicas.is_some()),
            ("--compare-policies", self.sides.compares_policies),
            ("--faults", self.faults.is_some()),
            ("--rate", !self.load.rates_per_s.is_empty()),
            ("--duration", self.load.duration_ns.is_some()),
            ("--warmup", self.load.warmup_ns.is_some()),
            ("--arrivals", self.load.arrivals.is_some()),
            ("--users", self.load.users.is_some()),
            ("--threshold", !self.checks.thresholds.is_empty()),
            ("--baseline", self.checks.baseline.is_some()),
        ];
        options.split(' ').find(|option| given.contains(&(*option, true)))
    }
}

/// Checks the placements of an option, if there are any.
pub fn check_sides(option: &str, sides: &[Side]) -> Result<(), InvalidInput> {
    if sides.len() == 1 {
        return Err(invalid!(
            "{option} needs at least two placements, e.g. `together,apart`"
        ));
    }
    for (index, side) in sides.iter().enumerate() {
        if sides[..index].iter().any(|earlier| earlier.name == side.name) {
            return Err(invalid!("{option} names `{}` twice", side.name));
        }
    }
    Ok(())
}
