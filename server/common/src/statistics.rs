//! Decides whether two sides differ, for comparisons of placements, baselines, knees and sets of traces. Pure.
//!
//! - An observation is a round, or a part of a run. Requests are none, because neighbouring ones resemble each other.
//! - An interval describes the measured run. It comes only from the variation between its observations, and is never
//!   changed to fit a verdict. How much another run would differ is not known here.
//! - A verdict needs more evidence than an interval if a report asks several questions.

mod estimate;
mod student;

pub use estimate::{Estimate, OBSERVATIONS_MIN, mean, standard_deviation};
pub use protocol::api::diff::Verdict;

/// Largest change that counts as none, as a share of the base's value.
pub const MARGIN: f64 = 0.05;
/// Probability of a wrong interval at each look, if a run may end at one of one, two or three evenly spaced looks. These
/// are Pocock's levels: the intervals of all looks together are wrong in 5 % of the runs, wherever a run ends.
const RISKS: [f64; 3] = [0.05, 0.0294, 0.0221];
/// Largest number of looks.
pub const LOOKS_MAX: usize = RISKS.len();
/// Probability with which a run finds a change that it "could detect".
const POWER: f64 = 0.8;
/// Largest factor with which a round counts for a verdict. So a round that is far slower than the other slow ones is no
/// evidence against them.
const FACTOR_MAX: f64 = 4.0;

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
    /// Ends of the 95 % interval of other − base. `None` if there are too few observations.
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

/// What the observations say about a difference.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    difference: Estimate,
    /// Logarithm of other ÷ base. The speed of the machine cancels in it.
    log_ratio: Estimate,
    /// The same, as far as it shows which side is slower.
    direction: Estimate,
    /// Probability that the rounds of equal sides agree as well on the slower one (sign test).
    agreement: f64,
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
    /// Compares a metric that each round has for (base, other), such as its median. The fifth of the rounds with the
    /// lowest differences and the fifth with the highest do not count for the values.
    pub fn of_rounds(rounds: &[(f64, f64)], test: Test) -> Self {
        let mut sorted = rounds.to_vec();
        sorted.sort_by(|a, b| (a.1 - a.0).total_cmp(&(b.1 - b.0)));
        let (bases, others): (Vec<f64>, Vec<f64>) = estimate::trimmed(&sorted).iter().copied().unzip();
        let of = |value: fn(f64, f64) -> f64| {
            Estimate::trimmed_mean(rounds.iter().map(|(base, other)| value(*base, *other)).collect())
        };
        let is_unanimous = rounds.iter().all(|(base, other)| other > base)
            || rounds.iter().all(|(base, other)| other < base);
        let evidence = || {
            Some(Evidence {
                difference: of(|base, other| other - base)?,
                log_ratio: of(|base, other| log(other) - log(base))?,
                direction: of(|base, other| {
                    (log(other) - log(base)).clamp(-FACTOR_MAX.ln(), FACTOR_MAX.ln())
                })?,
                agreement: if is_unanimous { 2.0 * 0.5f64.powi(rounds.len() as i32) } else { 1.0 },
            })
        };
        Self::judge((mean(&bases), mean(&others)), evidence(), test)
    }

    /// Compares a metric that is calculated from sums over the rounds. `values` returns those of (base, other) without
    /// the given round.
    pub fn of_sums(rounds: usize, test: Test, values: impl Fn(Option<usize>) -> (f64, f64)) -> Self {
        let of = |scale: fn(f64) -> f64| {
            Estimate::jackknife(rounds, |omitted| {
                let (base, other) = values(omitted);
                scale(other) - scale(base)
            })
        };
        Self::judge(values(None), Evidence::on_both_scales(of), test)
    }

    /// Compares two runs that were measured at different times, so that their parts have no pairs.
    pub fn of_series(base: &Series, other: &Series, test: Test) -> Self {
        let of = |scale: fn(f64) -> f64| {
            let [base, other] = [base, other].map(|series| {
                let parts: Vec<f64> = series.parts.iter().copied().map(scale).collect();
                Estimate::of_parts(scale(series.value), &parts)
            });
            Some(other?.minus(base?))
        };
        Self::judge((base.value, other.value), Evidence::on_both_scales(of), test)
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

    fn judge((base, other): (f64, f64), evidence: Option<Evidence>, test: Test) -> Self {
        let Some(evidence) = evidence else {
            return Self::undecided((base, other));
        };
        let log_ratio = log(other) - log(base);
        let half = evidence.log_ratio.half_width(test.risk());
        let low = (log_ratio - half).exp();
        let high = (log_ratio + half).exp();
        let within = (high - 1.0).max(1.0 - low);
        let risk = test.verdict_risk();
        let direction = evidence.direction;
        let is_clear = direction.value * log_ratio > 0.0
            && (direction.value.abs() > direction.half_width(risk) || evidence.agreement <= risk);
        let (verdict, resolution) = if within <= test.margin {
            (Verdict::Same, Some(within))
        } else if is_clear && (other - base).abs() > test.margin * base {
            (
                if other > base { Verdict::Longer } else { Verdict::Shorter },
                None,
            )
        } else {
            let noise = evidence.log_ratio;
            let detectable = noise.half_width(risk) + noise.half_width(2.0 * (1.0 - POWER));
            let detectable = Some(detectable.exp_m1().max(test.margin));
            (Verdict::Undecided, detectable.filter(|share| share.is_finite()))
        };
        Self {
            base,
            other,
            interval: Some(evidence.difference.interval(test.risk())),
            ratio_interval: (low > 0.0 && high.is_finite() && base.min(other) > 0.0).then_some((low, high)),
            verdict,
            resolution,
        }
    }
}

impl Evidence {
    /// `estimate` returns other − base after a function is applied to both.
    fn on_both_scales(estimate: impl Fn(fn(f64) -> f64) -> Option<Estimate>) -> Option<Self> {
        let log_ratio = estimate(log)?;
        Some(Self {
            difference: estimate(std::convert::identity)?,
            log_ratio,
            direction: log_ratio,
            agreement: 1.0,
        })
    }
}

/// Returns a finite logarithm, also for a time that was too short to measure.
fn log(value: f64) -> f64 {
    value.max(f64::EPSILON).ln()
}

#[cfg(test)]
mod tests;
