//! Decides whether two sides differ, for comparisons of placements, baselines, knees and sets of traces. Pure.
//!
//! - An observation is a round, a batch of turns, or a part of a run. Requests are none, because neighbouring ones resemble
//!   each other.
//! - An interval describes the measured run. How much another run would differ is not known here.
//! - The verdict is read from the interval, so the two cannot disagree: a side is slower if the interval excludes 0.
//! - If a report asks several questions, excluding 0 needs more evidence than excluding any other value.

mod estimate;
mod evidence;
pub mod exact;
mod percentiles;
pub mod student;

pub use cleave_protocol::api::diff::Verdict;
pub use estimate::{Estimate, OBSERVATIONS_MIN, mean, standard_deviation};
pub use percentiles::{median, percentile};

use estimate::Trimmed;
use evidence::{Evidence, Scale};

/// Largest change that counts as none, as a share of the base's value.
pub const MARGIN: f64 = 0.05;
/// Share by which the same code may be faster in one process than in another, for as long as both run. No interval of one
/// run shows that. It is an allowance, and the same as the usual one between two runs.
pub const PROCESS_VARIATION: f64 = 0.1;
/// Probability of a wrong interval at each look, if a run may end at one of one, two or three evenly spaced looks. These
/// are Pocock's levels: the intervals of all looks together are wrong in 5 % of the runs, wherever a run ends.
const RISKS: [f64; 3] = [0.05, 0.0294, 0.0221];
/// Largest number of looks.
pub const LOOKS_MAX: usize = RISKS.len();
/// Probability with which a run finds a change that it "could detect".
const POWER: f64 = 0.8;
/// Ratio of two times that equal sides do not reach by chance with their whole interval, however many rows a report has.
const OBVIOUS_FACTOR: f64 = 2.0;

/// The evidence that a verdict needs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Test {
    /// Largest change that counts as none, as a share of the base's value.
    pub margin: f64,
    /// Number of verdicts that stand together. They share the risk of a false one (Bonferroni).
    pub questions: usize,
    /// Number of times at which the run could have ended because of its result, from 1 to [`LOOKS_MAX`].
    pub looks: usize,
}

/// Difference between two sides in one metric.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Difference {
    pub base: f64,
    pub other: f64,
    /// Ends of the 95 % interval of other − base, never below −base. `None` if there are too few observations.
    pub interval: Option<(f64, f64)>,
    /// Ends of the 95 % interval of other ÷ base. `None` also if a side has no time.
    pub ratio_interval: Option<(f64, f64)>,
    pub verdict: Verdict,
    /// If the sides are the same, the share within which they are. If that is not decided, the smallest change that the
    /// run could detect.
    pub resolution: Option<f64>,
}

/// A metric of a whole run, and of its consecutive parts.
#[derive(Debug, Clone, PartialEq)]
pub struct Series {
    pub value: f64,
    pub parts: Vec<f64>,
}

impl Test {
    /// Returns the test of a run that has one look, with the usual margin.
    pub fn new(questions: usize) -> Self {
        Self {
            margin: MARGIN,
            questions,
            looks: 1,
        }
    }

    /// Returns the probability that an interval is wrong.
    pub fn risk(self) -> f64 {
        RISKS[self.looks.clamp(1, LOOKS_MAX) - 1]
    }

    /// Returns the probability that one verdict names a slower side although there is none.
    pub fn verdict_risk(self) -> f64 {
        self.risk() / self.questions.max(1) as f64
    }
}

impl Difference {
    /// Compares a metric that each round has for (base, other), such as its median. The value of a side is the mean of
    /// its rounds without the lowest and the highest fifth. So it is the same whichever side it is compared with.
    pub fn of_rounds(rounds: &[(f64, f64)], test: Test) -> Self {
        let (bases, others): (Vec<f64>, Vec<f64>) = rounds.iter().copied().unzip();
        let [bases, others] = [bases, others].map(|values| Trimmed::new(&values));
        let (base, other) = (bases.mean, others.mean);

        let scale = Scale::for_shorter_time(base.min(other));
        let mut differences = Vec::from_iter(rounds.iter().map(|(base, other)| other - base));
        differences.sort_by(f64::total_cmp);
        let evidence = || {
            Some(Evidence {
                scale,
                difference: Estimate::of_pairs(&bases, &others, |base, other| scale.apply(other - base))?,
                log_ratio: Estimate::of_pairs(&bases, &others, |base, other| log(other) - log(base))?,
                rounds: differences,
            })
        };
        Self::judge((base, other), evidence(), test, test.risk())
    }

    /// Compares the times of (base, other) for the same operations, which the sides served in turns. They are in the order
    /// of the run. The value of the base is its median, and the other adds the interquartile mean of the differences.
    ///
    /// The intervals of all questions of the test hold together, so a report may choose one by its result. They also hold
    /// if the run ends as soon as they are narrow enough.
    pub fn of_turns(turns: &[(u64, u64)], test: Test) -> Self {
        let mut bases: Vec<u64> = turns.iter().map(|(base, _)| *base).collect();
        let base = median(&mut bases) as f64;

        let estimate = |change: fn(f64, f64) -> f64| {
            let changes = turns
                .iter()
                .map(|(base, other)| change(*base as f64, *other as f64));
            Estimate::of_sequence(&changes.collect::<Vec<f64>>())
        };
        let difference = estimate(|base, other| other - base);
        let log_ratio = estimate(|base, other| log(other) - log(base));
        let Some((difference, log_ratio)) = difference.zip(log_ratio) else {
            let mut others: Vec<u64> = turns.iter().map(|(_, other)| *other).collect();
            return Self::undecided((base, median(&mut others) as f64));
        };

        let evidence = Evidence {
            scale: Scale::Linear,
            difference,
            log_ratio,
            rounds: Vec::new(),
        };
        let other = (base + difference.value).max(0.0);
        Self::judge((base, other), Some(evidence), test, test.verdict_risk())
    }

    /// Compares a metric that is calculated from sums over the rounds. `values` returns those of (base, other) without
    /// the given round.
    pub fn of_sums(rounds: usize, test: Test, values: impl Fn(Option<usize>) -> (f64, f64)) -> Self {
        let (base, other) = values(None);
        let scale = Scale::for_shorter_time(base.min(other));
        let of = |statistic: &dyn Fn((f64, f64)) -> f64| {
            Estimate::jackknife(rounds, |omitted| statistic(values(omitted)))
        };

        let evidence = || {
            Some(Evidence {
                scale,
                difference: of(&|(base, other)| scale.apply(other - base))?,
                log_ratio: of(&|(base, other)| log(other) - log(base))?,
                rounds: Vec::new(),
            })
        };
        Self::judge((base, other), evidence(), test, test.risk())
    }

    /// Compares two runs that were measured at different times, so that their parts have no pairs.
    pub fn of_series(base: &Series, other: &Series, test: Test) -> Self {
        let has_logarithms = base.parts.iter().chain(&other.parts).all(|part| *part > 0.0);
        let scale = if has_logarithms {
            Scale::for_shorter_time(base.value.min(other.value))
        } else {
            Scale::Linear
        };
        let longer = base.value.max(other.value);
        let on_scale = |series: &Series| match scale {
            Scale::Linear => series.estimate(|time| time),
            // One percent of the shorter side moves the difference less than one percent of the longer side.
            Scale::Logarithmic { .. } => series.estimate(|time| log(time) * series.value / longer),
        };

        let evidence = || {
            Some(Evidence {
                scale,
                difference: on_scale(other)?.minus(on_scale(base)?),
                log_ratio: other.estimate(log)?.minus(base.estimate(log)?),
                rounds: Vec::new(),
            })
        };
        Self::judge((base.value, other.value), evidence(), test, test.risk())
    }

    /// Returns the values of (base, other) without an interval.
    pub fn undecided((base, other): (f64, f64)) -> Self {
        Self {
            base,
            other,
            interval: None,
            ratio_interval: None,
            verdict: Verdict::Undecided,
            resolution: None,
        }
    }

    /// `risk` is the probability that an interval is wrong.
    fn judge((base, other): (f64, f64), evidence: Option<Evidence>, test: Test, risk: f64) -> Self {
        let Some(evidence) = evidence else {
            return Self::undecided((base, other));
        };

        let (mut low, mut high) = evidence.interval(other - base, risk);
        let (strict_low, strict_high) = evidence.interval(other - base, test.verdict_risk());
        let is_obvious = low.max(-high) > (OBVIOUS_FACTOR - 1.0) * base.min(other);
        if (strict_low..=strict_high).contains(&0.0) && !is_obvious {
            (low, high) = (low.min(0.0), high.max(0.0));
        }
        low = low.max(-base);

        let within = high.max(-low) / base.max(f64::MIN_POSITIVE);
        let (verdict, resolution) = if within <= test.margin {
            (Verdict::Same, Some(within))
        } else if low > 0.0 {
            (Verdict::Longer, None)
        } else if high < 0.0 {
            (Verdict::Shorter, None)
        } else {
            (Verdict::Undecided, detectable(evidence.log_ratio, test))
        };

        // A large ratio also has the error of its base. Near 1, the ratio is the difference in another unit.
        let factor = evidence.log_ratio.half_width(risk).exp();
        let own = other / base / factor..=other / base * factor;
        let ratio_interval = if verdict.has_winner() && !own.contains(&1.0) {
            own.into_inner()
        } else {
            (1.0 + low / base, 1.0 + high / base)
        };

        Self {
            base,
            other,
            interval: Some((low, high)),
            ratio_interval: Some(ratio_interval)
                .filter(|(_, high)| high.is_finite() && base.min(other) > 0.0),
            verdict,
            resolution,
        }
    }
}

impl Series {
    /// Estimates a function of the metric.
    fn estimate(&self, function: impl Fn(f64) -> f64) -> Option<Estimate> {
        let parts = Vec::from_iter(self.parts.iter().copied().map(&function));
        Estimate::of_parts(function(self.value), &parts)
    }
}

/// Returns true if the interval of a difference to `base` reaches into the [`PROCESS_VARIATION`].
pub fn may_be_process_variation(base: f64, (low, high): (f64, f64)) -> bool {
    low.max(-high) <= PROCESS_VARIATION * base
}

/// Returns the smallest change, as a share, that a run with this noise usually finds.
fn detectable(log_ratio: Estimate, test: Test) -> Option<f64> {
    let log_change = log_ratio.half_width(test.verdict_risk()) + log_ratio.half_width(2.0 * (1.0 - POWER));
    Some(log_change.exp_m1().max(test.margin)).filter(|share| share.is_finite())
}

/// Returns a finite logarithm, also for a time that was too short to measure.
fn log(value: f64) -> f64 {
    value.max(f64::EPSILON).ln()
}

#[cfg(test)]
mod tests;
