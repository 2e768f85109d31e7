//! The knee: the highest rate at which a placement meets a latency limit. Pure.
//!
//! A `Bracket` finds a rate near the knee with short steps. The knee itself comes from several longer measurements below
//! it. Near saturation, 1/latency falls nearly linearly with the rate. So a line through them meets the limit at the
//! knee. Stopping at the first rate that misses the limit would be biased, because short steps often miss the tail.
//!
//! The line is trusted only between measurements. If it points to a rate that was not measured, that failed or that is
//! above the capacity, the knee is the highest rate that held.

use std::fmt;

use cleave_common::statistics::{Difference, Estimate, OBSERVATIONS_MIN, Test};
use cleave_load_analysis::latency::distribution::Distribution;
use cleave_load_generator::recorder::quantile_of_timed;
use cleave_report::format;
use serde::{Deserialize, Serialize};

use crate::statistics::totals::PlacementTotals;

/// Loads to measure, as shares of the rate that the bracket found.
pub const SHARES: [f64; 4] = [0.6, 0.75, 0.9, 1.0];
/// Ratio of two rates of a bracket that ends the search.
const PRECISION: f64 = 1.1;
/// First rate to try, as a share of the capacity.
const START: f64 = 0.25;
const GROWTH: f64 = 1.5;
const STEPS_MAX: usize = 20;
/// Lowest rate that is tried, in requests per second.
const RATE_MIN: f64 = 1.0;
/// Largest share of failed requests at a rate that holds. Failed requests have no latency.
const ERRORS_MAX: f64 = 0.01;

/// A latency limit: `p99<50ms`. It is parsed as a threshold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Slo {
    pub(crate) text: String,
    pub quantile: f64,
    pub limit_ns: f64,
}

impl Slo {
    /// Returns true if a placement met the limit in a measurement, and answered all requests in the long run.
    pub fn is_met(&self, totals: &PlacementTotals) -> bool {
        let recorder = &totals.recorder;
        let is_fast = quantile_of_timed(self.quantile, recorder.shed_share())
            .is_some_and(|quantile| recorder.response.value_at_quantile(quantile) as f64 <= self.limit_ns);
        let has_answers = recorder.errors as f64 <= ERRORS_MAX * recorder.requests as f64;
        !recorder.response.is_empty() && is_fast && has_answers && !totals.falls_behind()
    }
}

impl fmt::Display for Slo {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

/// Search for the highest rate that holds, first with growing steps, then by bisection.
#[derive(Debug, Clone, PartialEq)]
pub struct Bracket {
    next: f64,
    held: Option<f64>,
    missed: Option<f64>,
    capacity: f64,
    steps: usize,
}

impl Bracket {
    /// Starts well below a measured capacity, in requests per second. No higher rate is tried.
    pub fn new(capacity: f64) -> Self {
        Self {
            next: (capacity * START).max(RATE_MIN),
            capacity,
            held: None,
            missed: None,
            steps: 0,
        }
    }

    /// Returns the next rate to try, or `None` if the search has ended.
    pub fn next(&self) -> Option<f64> {
        let is_narrow =
            matches!((self.held, self.missed), (Some(low), Some(high)) if high / low <= PRECISION);
        let is_lowest = self.missed.is_some_and(|rate| rate <= RATE_MIN);
        let is_highest = self.held.is_some_and(|rate| rate >= self.capacity);
        (!is_narrow && !is_lowest && !is_highest && self.steps < STEPS_MAX).then_some(self.next)
    }

    /// Stores the result of the last rate.
    pub fn record(&mut self, holds: bool) {
        *(if holds { &mut self.held } else { &mut self.missed }) = Some(self.next);
        self.steps += 1;
        self.next = match (self.held, self.missed) {
            (Some(low), Some(high)) => (low * high).sqrt(),
            (Some(low), None) => (low * GROWTH).min(self.capacity),
            (None, high) => (high.unwrap_or(RATE_MIN) / GROWTH).max(RATE_MIN),
        };
    }

    /// Returns the highest rate that held.
    pub fn held(&self) -> Option<f64> {
        self.held
    }

    /// Returns the rate that no knee may exceed: the lowest one that failed, or else the capacity.
    pub fn ceiling(&self) -> f64 {
        self.missed.unwrap_or(self.capacity)
    }
}

/// Result of a search for the knees of all placements.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct KneeReport {
    /// The latency limit.
    pub slo: String,
    /// Knees of the placements, the base first. Empty if the search was stopped too early.
    pub knees: Vec<Knee>,
}

/// Knee of one placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Knee {
    /// Name of the placement.
    pub placement: String,
    /// Highest rate that meets the limit, in requests per second.
    pub rate_per_s: f64,
    /// Ends of its 95 % interval. `None` with `at_least`.
    pub interval: Option<(f64, f64)>,
    /// True if this is only the highest measured rate that held, so that the knee may be higher.
    pub at_least: bool,
    /// Rate at which its latency crosses that of the base. `None` if there is no clear crossing.
    pub crossing_per_s: Option<f64>,
}

impl KneeReport {
    /// Describes each knee in one sentence.
    pub fn sentences(&self) -> Vec<String> {
        let base = self.knees.first().map(|knee| knee.placement.as_str());
        let describe = |knee: &Knee| {
            if knee.rate_per_s == 0.0 {
                return format!("{} holds {} at no measured rate", knee.placement, self.slo);
            }
            let least = if knee.at_least { "at least " } else { "" };
            let rate = format::significant(knee.rate_per_s);
            let mut text = format!(
                "{} holds {} up to {least}{rate} requests/s",
                knee.placement, self.slo
            );
            if let Some((low, high)) = knee.interval {
                let [low, high] = [low, high].map(format::significant);
                text.push_str(&format!(" (95 % confidence interval {low} – {high})"));
            }
            if let Some((rate, base)) = knee.crossing_per_s.map(format::significant).zip(base) {
                text.push_str(&format!(
                    ", and its latency crosses that of {base} at {rate} requests/s"
                ));
            }
            text
        };
        self.knees.iter().map(describe).collect()
    }
}

impl Knee {
    /// Computes the knee from the totals of one placement at several rates, in ascending order. It is not above
    /// `ceiling`. Returns `None` if too few rounds are complete at all rates.
    pub fn solve(slo: &Slo, loads: &[(f64, &PlacementTotals)], ceiling: f64) -> Option<Self> {
        let (highest, last) = loads.last()?;
        let is_complete = |round: usize| {
            loads
                .iter()
                .all(|(_, totals)| totals.blocks.iter().any(|block| block.round == round))
        };
        let rounds: Vec<usize> = last.blocks.iter().map(|block| block.round).collect();
        let rounds: Vec<usize> = rounds.into_iter().filter(|round| is_complete(*round)).collect();
        if rounds.len() < OBSERVATIONS_MIN {
            return None;
        }
        let knee = |omitted: Option<usize>| {
            let omitted = omitted.map(|index| rounds[index]);
            let points = loads.iter().map(|(rate, totals)| {
                let kept = totals
                    .blocks
                    .iter()
                    .filter(|block| rounds.contains(&block.round) && Some(block.round) != omitted);
                let latencies = kept.map(|block| &block.latencies);
                (*rate, Distribution::pooled_quantile(latencies, slo.quantile))
            });
            meet(&points.collect::<Vec<_>>(), slo.limit_ns)
        };
        let holding = loads.iter().take_while(|(_, totals)| slo.is_met(totals)).count();
        let held = holding.checked_sub(1).map_or(0.0, |index| loads[index].0);
        let ceiling = loads
            .get(holding)
            .map_or(*highest, |(failed, _)| *failed)
            .min(ceiling);
        let estimate = Estimate::jackknife(rounds.len(), |omitted| knee(omitted).unwrap_or(f64::INFINITY));
        let interval = estimate.map(|rate| rate.interval(Test::new(1).risk()));
        // The interval contains no rate if the latency grows only because of a single round.
        let fits = |rate: f64| holding > 0 && interval.is_none_or(|(low, high)| (low..high).contains(&rate));
        let solved = knee(None).filter(|rate| fits(*rate) && (0.0..ceiling).contains(rate));
        let rate_per_s = solved.unwrap_or_else(|| held.min(ceiling));
        // A rate that held only by chance is no lower limit.
        let interval = interval.filter(|_| fits(rate_per_s));
        let capacity = last.capacity.map_or(f64::INFINITY, |capacity| capacity.per_s);
        Some(Self {
            placement: last.name.clone(),
            rate_per_s,
            interval: interval.map(|(low, high)| (low.max(0.0), high.min(capacity))),
            at_least: solved.is_none() && interval.is_none(),
            crossing_per_s: None,
        })
    }
}

/// Returns the rate at which a line through 1/latency meets the limit. `None` if latency does not grow with the rate.
fn meet(points: &[(f64, f64)], limit_ns: f64) -> Option<f64> {
    let count = points.len() as f64;
    let inverse = |latency: f64| 1.0 / latency.max(1.0);
    let mean_rate = points.iter().map(|point| point.0).sum::<f64>() / count;
    let mean = points.iter().map(|point| inverse(point.1)).sum::<f64>() / count;
    let spread: f64 = points.iter().map(|point| (point.0 - mean_rate).powi(2)).sum();
    let shared = points
        .iter()
        .map(|point| (point.0 - mean_rate) * (inverse(point.1) - mean));
    let slope = shared.sum::<f64>() / spread;
    (slope < 0.0).then(|| mean_rate + (1.0 / limit_ns - mean) / slope)
}

/// Returns the rate at which the sign of the difference changes between two neighbouring rates, if both are clear.
pub fn crossing(differences: &[(f64, Difference)]) -> Option<f64> {
    let is_clear = |difference: &Difference| {
        difference
            .interval
            .is_some_and(|(low, high)| low > 0.0 || high < 0.0)
    };
    differences.windows(2).find_map(|pair| {
        let [(rate, below), (next, above)] = pair else {
            return None;
        };
        let first = below.other - below.base;
        let second = above.other - above.base;
        let crosses = first * second < 0.0 && is_clear(below) && is_clear(above);
        crosses.then(|| rate * (next / rate).powf(first / (first - second)))
    })
}

#[cfg(test)]
mod tests;
