//! Verdict on the difference between two sides. Pure. There are four verdicts, and never a bare percentage.
//!
//! Intervals must also cover another run on another day. The rounds of one run cannot show that variation, so a spread
//! between runs is assumed. Medians and means have a standard error from the `jackknife`, higher quantiles the interval
//! of their `tail`.
//!
//! A winner needs more evidence than one 95 % interval, because a report asks many questions. So the interval of an
//! inconclusive difference is widened to include 0, and never contradicts its verdict.

use crate::statistics::jackknife::{self, Distribution, ROUNDS_MIN};
use crate::statistics::student::{HalfWidths, combine_errors};
use crate::statistics::tail::Tail;

/// Largest difference that counts as equivalent, as a share of the base's value.
pub const MARGIN: f64 = 0.05;
/// Largest number of rounds that is recommended. If more are needed, the difference is too small to matter.
const ROUNDS_ADVISED_MAX: usize = 1000;
/// Assumed standard deviation of a difference between runs, as a share of the difference. The speed of a shared machine
/// differs by 13 % between equal runs, and waiting for a CPU makes more of it.
const RUN_SPREAD: f64 = 0.2;
/// Assumed standard deviation between runs of equal sides, as a share of the base's value.
const BASE_SPREAD: f64 = 0.01;
/// Half the width of a 95 % interval, in standard deviations that are assumed and not estimated.
const ASSUMED_WIDTH: f64 = 1.96;
/// Probability that a report names a winner although both sides are equal.
const FALSE_WINNERS: f64 = 0.05;

/// Verdict on which of two sides is better. Lower values are better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The base is better.
    Base,
    /// The other side is better.
    Other,
    /// The whole interval lies within the margin.
    Equivalent,
    /// The interval includes both a relevant difference and none.
    Inconclusive {
        /// Total number of rounds that would probably be enough, if that can be estimated.
        rounds: Option<usize>,
    },
}

/// Difference between the two sides in one metric.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    /// Value of the base over all rounds.
    pub base: f64,
    /// Value of the other side over all rounds.
    pub other: f64,
    /// Ends of the 95 % interval of other − base. `None` if there are too few rounds.
    pub interval: Option<(f64, f64)>,
    pub verdict: Verdict,
}

impl Difference {
    /// Compares a metric that changes smoothly if a round is left out, such as a mean. `values` returns those of
    /// (base, other) without the given round. A report with more `questions` needs more evidence for each winner.
    pub fn judge(rounds: usize, questions: usize, values: impl Fn(Option<usize>) -> (f64, f64)) -> Self {
        let estimate = jackknife::estimate(rounds, |omitted| {
            let (base, other) = values(omitted);
            other - base
        });
        let uncertainty = estimate.map(|estimate| Uncertainty::StandardError(estimate.standard_error));
        Self::new(values(None), rounds, questions, uncertainty)
    }

    /// Compares a quantile over all requests of several rounds. `rounds` has the response times of (base, other).
    pub fn of_quantile(rounds: &[(&Distribution, &Distribution)], quantile: f64, questions: usize) -> Self {
        if quantile > 0.5 {
            let (base, other): (Vec<_>, Vec<_>) = rounds.iter().copied().unzip();
            let (base, other) = (Tail::new(&base, quantile), Tail::new(&other, quantile));
            let values = (base.value, other.value);
            let uncertainty = (rounds.len() >= ROUNDS_MIN).then_some(Uncertainty::Tails(base, other));
            return Self::new(values, rounds.len(), questions, uncertainty);
        }
        Self::judge(rounds.len(), questions, |omitted| {
            let kept = jackknife::without(rounds, omitted);
            (
                Distribution::pooled_quantile(kept.iter().map(|round| round.0), quantile),
                Distribution::pooled_quantile(kept.iter().map(|round| round.1), quantile),
            )
        })
    }

    /// Judges the values of (base, other). `uncertainty` is `None` if there are too few rounds.
    fn new(
        (base, other): (f64, f64),
        rounds: usize,
        questions: usize,
        uncertainty: Option<Uncertainty>,
    ) -> Self {
        let evidence = uncertainty.map(|uncertainty| Evidence {
            value: other - base,
            uncertainty,
            base,
            rounds,
            questions,
        });
        let interval = evidence.as_ref().map(Evidence::interval);
        let verdict = evidence.map_or(Verdict::Inconclusive { rounds: None }, |evidence| {
            evidence.verdict()
        });
        Self {
            base,
            other,
            interval: match verdict {
                Verdict::Inconclusive { .. } => interval.map(|(low, high)| (low.min(0.0), high.max(0.0))),
                _ => interval,
            },
            verdict,
        }
    }

    /// Returns the ratio of the other side to the base with its interval, as (ratio, low, high). `None` if a value is 0.
    pub fn ratio(&self) -> Option<(f64, f64, f64)> {
        ratio(self.base, self.other, self.interval?)
    }
}

/// Converts the interval of other − base to that of other ÷ base, as (ratio, low, high). `None` if a value is 0.
///
/// Noise grows with the value, so the error counts as that of the larger side. Then all ratios are above 0, and swapping
/// the sides inverts them.
pub fn ratio(base: f64, other: f64, (low, high): (f64, f64)) -> Option<(f64, f64, f64)> {
    let smaller = base.min(other);
    let of = |difference: f64| {
        if difference >= 0.0 {
            (smaller + difference) / smaller
        } else {
            smaller / (smaller - difference)
        }
    };
    (smaller > 0.0).then(|| (other / base, of(low), of(high)))
}

/// Uncertainty of a difference, from the variation within one run.
#[derive(Debug, Clone, PartialEq)]
enum Uncertainty {
    /// The same in both directions.
    StandardError(f64),
    /// The compared quantiles of (base, other).
    Tails(Tail, Tail),
}

/// A measured difference, and what is needed to judge it.
#[derive(Debug, Clone, PartialEq)]
struct Evidence {
    /// Other − base.
    value: f64,
    uncertainty: Uncertainty,
    base: f64,
    rounds: usize,
    questions: usize,
}

impl Evidence {
    /// Returns how far the interval extends below and above the difference, if there were `rounds`. The interval is
    /// wrong with probability `risk`.
    fn margins(&self, risk: f64, rounds: usize) -> (f64, f64) {
        let widths = HalfWidths::new(risk, rounds);
        let (below, above) = match &self.uncertainty {
            Uncertainty::StandardError(error) => {
                let half = widths.estimated * error * (self.rounds as f64 / rounds as f64).sqrt();
                (half, half)
            }
            Uncertainty::Tails(base, other) => {
                let (base, other) = (base.margins(widths, rounds), other.margins(widths, rounds));
                // The difference is smaller if the other side is faster, or if the base is slower.
                (combine_errors(other.0, base.1), combine_errors(other.1, base.0))
            }
        };
        // All questions of a report share the luck of its run, so more of them need no more evidence here.
        let between_runs = ASSUMED_WIDTH * combine_errors(RUN_SPREAD * self.value, BASE_SPREAD * self.base);
        (
            combine_errors(below, between_runs),
            combine_errors(above, between_runs),
        )
    }

    fn interval(&self) -> (f64, f64) {
        let (below, above) = self.margins(0.05, self.rounds);
        (self.value - below, self.value + above)
    }

    fn is_equivalent(&self, rounds: usize) -> bool {
        let (below, above) = self.margins(0.05, rounds);
        let margin = self.base.abs() * MARGIN;
        self.value - below >= -margin && self.value + above <= margin
    }

    fn has_winner(&self, rounds: usize) -> bool {
        let (below, above) = self.margins(FALSE_WINNERS / self.questions as f64, rounds);
        let is_clear = self.value > below || self.value < -above;
        is_clear && self.value.abs() > self.base.abs() * MARGIN
    }

    fn verdict(&self) -> Verdict {
        if self.is_equivalent(self.rounds) {
            Verdict::Equivalent
        } else if !self.has_winner(self.rounds) {
            Verdict::Inconclusive {
                rounds: self.rounds_needed(),
            }
        } else if self.value > 0.0 {
            Verdict::Base
        } else {
            Verdict::Other
        }
    }

    /// Estimates the rounds that decide. The measured error shrinks with the square root of the rounds.
    fn rounds_needed(&self) -> Option<usize> {
        let decides = |rounds: usize| self.is_equivalent(rounds) || self.has_winner(rounds);
        let (mut low, mut high) = (self.rounds, ROUNDS_ADVISED_MAX);
        if low >= high || !decides(high) {
            return None;
        }
        while high - low > 1 {
            let middle = usize::midpoint(low, high);
            if decides(middle) {
                high = middle;
            } else {
                low = middle;
            }
        }
        Some(high)
    }
}

impl Verdict {
    /// Formats the verdict, as in `apart better`.
    pub fn describe(self, base: &str, other: &str) -> String {
        match self {
            Self::Base => format!("{base} better"),
            Self::Other => format!("{other} better"),
            Self::Equivalent => "equivalent".to_owned(),
            Self::Inconclusive { .. } => "inconclusive".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests;
