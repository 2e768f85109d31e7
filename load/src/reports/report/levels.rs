//! The loads of a comparison, and the results at each of them.
//!
//! A single load would decide the result: close to saturation, waiting for a CPU adds more latency than the placement.

use cleave_common::statistics::Test;
use serde::{Deserialize, Serialize};

use crate::reports::plan::Load;
use crate::reports::report::{Comparison, Cores, Latency};
use crate::statistics::bottleneck::Generator;
use crate::statistics::knee;
use crate::statistics::totals::PlacementTotals;

/// Higher loads of a comparison without given rates, as shares of the smallest capacity.
pub const SHARES: [f64; 3] = [0.25, 0.5, 0.75];
/// Lowest rate of a comparison, in requests per second.
const RATE_MIN: f64 = 1.0;
/// Ratio of two rates that count as the same load. Covers the rounding to two digits.
const SIMILAR: f64 = 1.05;

/// Results of all placements at one load.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Level {
    /// Scheduled requests per second.
    pub rate_per_s: f64,
    /// Share of the smallest capacity, if the rate was derived from it.
    pub share_of_capacity: Option<f64>,
    /// True if the load generator was the bottleneck. Such a level has no verdict.
    pub limited: bool,
    /// Results of the placements, the base first.
    pub placements: Vec<LevelResult>,
    /// Comparison of each other placement with the base.
    pub comparisons: Vec<Comparison>,
}

/// Result of one placement at one load.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LevelResult {
    /// Name of the placement.
    pub name: String,
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Failed requests that the target has refused. Absent if there were none.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub shed: u64,
    /// Successful responses per second within the recorded time.
    pub answered_per_s: f64,
    /// True if more and more requests waited for a response.
    pub overloaded: bool,
    /// Latency from the intended send time.
    pub latency_ns: Option<Latency>,
    /// CPU cores that the server and the load generator used, on average.
    pub cores: Cores,
}

/// Returns the loads for the smallest capacity, in ascending order. Rates have two digits.
pub fn for_capacity(per_s: f64) -> Vec<Load> {
    let mut loads = Vec::from(SHARES.map(|share| Load {
        rate_per_s: two_digits(per_s * share).max(RATE_MIN),
        share_of_capacity: Some(share),
    }));
    loads.dedup_by_key(|load| load.rate_per_s);
    loads
}

/// Returns given rates as loads, in ascending order.
pub fn for_rates(rates_per_s: &[f64]) -> Vec<Load> {
    let mut rates = rates_per_s.to_vec();
    rates.sort_by(f64::total_cmp);
    rates.dedup();
    let load = |rate_per_s| Load {
        rate_per_s,
        share_of_capacity: None,
    };
    rates.into_iter().map(load).collect()
}

/// Returns the loads of a search for knees. `held` has the highest rate that each placement held.
pub fn for_knees(held: &[f64]) -> Vec<Load> {
    let shares = |held: &f64| knee::SHARES.map(|share| two_digits(held * share).max(RATE_MIN));
    let mut loads = for_rates(&held.iter().flat_map(shares).collect::<Vec<f64>>());
    // Placements with similar knees share their loads.
    loads.dedup_by(|next, load| next.rate_per_s <= load.rate_per_s * SIMILAR);
    loads
}

/// Returns true if a placement is measured at a load. `held` is the highest rate that it held.
pub fn is_measured(load: &Load, held: f64) -> bool {
    load.rate_per_s <= held * SIMILAR
}

/// Returns the index of the load that the report describes in detail: the lowest one at which the load generator was
/// not the bottleneck. Requests wait least for each other there, so the difference is that of the placements.
pub fn detailed<'t>(loads: impl IntoIterator<Item = &'t [PlacementTotals]>) -> usize {
    let is_valid = |totals: &[PlacementTotals]| !Generator::is_limit(totals);
    loads.into_iter().position(is_valid).unwrap_or_default()
}

fn two_digits(value: f64) -> f64 {
    if value <= 0.0 {
        return 0.0;
    }
    let unit = 10f64.powi(value.log10().floor() as i32 - 1);
    // Division by the inverse avoids results such as 0.30000000000000004.
    if unit < 1.0 {
        (value / unit).round() / (1.0 / unit).round()
    } else {
        (value / unit).round() * unit
    }
}

impl Level {
    /// Compares the placements at one load.
    pub fn new(load: Load, totals: &[PlacementTotals], test: Test) -> Self {
        let limited = Generator::is_limit(totals);
        let (base, others) = totals.split_first().expect("a comparison has a base");
        let mut comparisons: Vec<Comparison> = others
            .iter()
            .map(|other| Comparison::compare(base, other, test))
            .collect();
        if limited {
            comparisons.iter_mut().for_each(Comparison::withdraw_verdicts);
        }
        Self {
            rate_per_s: load.rate_per_s,
            share_of_capacity: load.share_of_capacity,
            limited,
            placements: totals.iter().map(LevelResult::new).collect(),
            comparisons,
        }
    }
}

impl LevelResult {
    fn new(totals: &PlacementTotals) -> Self {
        let recorder = &totals.recorder;
        Self {
            name: totals.name.clone(),
            requests: recorder.requests,
            errors: recorder.errors,
            shed: recorder.shed(),
            answered_per_s: totals.per_second(recorder.window.answered),
            overloaded: totals.is_overloaded(),
            latency_ns: Latency::from_histogram(&recorder.response),
            cores: Cores::from_totals(totals),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(loads: &[Load]) -> Vec<f64> {
        loads.iter().map(|load| load.rate_per_s).collect()
    }

    #[test]
    fn loads_are_rounded_shares_of_the_capacity() {
        assert_eq!(rates(&for_capacity(1234.0)), [310.0, 620.0, 930.0]);
        assert_eq!(rates(&for_capacity(10.0)), [2.5, 5.0, 7.5]);
        // Half of a slow target's capacity is below the lowest rate.
        assert_eq!(rates(&for_capacity(1.5)), [1.0, 1.1]);
        assert_eq!(rates(&for_capacity(0.0)), [1.0]);
    }

    #[test]
    fn placements_share_the_loads_below_their_knees() {
        let loads = for_knees(&[1000.0, 200.0]);
        assert_eq!(
            rates(&loads),
            [120.0, 150.0, 180.0, 200.0, 600.0, 750.0, 900.0, 1000.0]
        );
        assert_eq!(loads.iter().filter(|load| is_measured(load, 200.0)).count(), 4);
        assert_eq!(for_knees(&[1000.0, 1010.0]).len(), 4);
    }

    #[test]
    fn given_rates_are_sorted_and_unique() {
        let loads = for_rates(&[400.0, 100.0, 200.0, 100.0]);
        assert_eq!(rates(&loads), [100.0, 200.0, 400.0]);
    }

    #[test]
    fn details_are_those_of_the_lowest_valid_load() {
        let totals = |busy| {
            let mut totals = PlacementTotals::new("apart", 1);
            totals.recorder.response.saturating_record(1_000_000);
            totals.recorder.busy = Some(busy);
            vec![totals]
        };
        let detailed = |busy: &[f64]| {
            let loads: Vec<Vec<PlacementTotals>> = busy.iter().map(|busy| totals(*busy)).collect();
            detailed(loads.iter().map(Vec::as_slice))
        };
        assert_eq!(detailed(&[0.1, 0.5, 0.95]), 0);
        assert_eq!(detailed(&[0.95, 0.1, 0.5]), 1);
        assert_eq!(detailed(&[0.95, 0.95]), 0);
    }
}
