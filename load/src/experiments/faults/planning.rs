//! Plans a measurement of faults: their length, the patience of visitors, and the order of the operations. Pure.

use std::time::Duration;

use cleave_load_generator::recorder::nanos;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::{InvalidInput, invalid};

use crate::reports::plan::FaultPlan;
use crate::reports::report::Report;

/// Largest rate, in requests per second. It limits the visitors who wait at the same time.
pub const RATE_MAX: f64 = 1_000.0;
/// Longest fault. Injected faults expire after an hour.
const FAULT_TIME_MAX: Duration = Duration::from_secs(1_800);
/// Usual length of a fault, in seconds, if many handlers get one after the other.
const SHORT_FAULT_SECONDS: f64 = 2.0;
/// Number of requests that give any share within five points, and the longest time that is spent on them.
const PRECISE_REQUESTS: f64 = 400.0;
const PRECISE_SECONDS_MAX: f64 = 10.0;
/// Usual time after which a visitor gives up.
const PATIENCE: Duration = Duration::from_secs(1);
/// In a slower application, visitors wait so many times as long as its slowest requests usually take.
const PATIENCE_FACTOR: u64 = 3;
/// Length of the cycle of operations, for each operation of the scenario.
const TURNS_PER_OPERATION: usize = 20;

impl FaultPlan {
    /// Returns the usual length of a fault, in ns. It meets every operation about twice or more. If it `is_decisive`, it
    /// also meets enough requests for operations of which only some need the handler.
    pub fn usual_fault_ns(scenario: &Scenario, rate_per_s: f64, is_decisive: bool) -> u64 {
        let turns = turns(scenario);
        let requests: usize = turns
            .iter()
            .map(|index| scenario.operations[*index].steps.len())
            .sum();
        let counts =
            (0..scenario.operations.len()).map(|index| turns.iter().filter(|turn| **turn == index).count());
        let longest_gap = requests as f64 / counts.min().unwrap_or(1) as f64 / rate_per_s;

        let precise = if is_decisive {
            PRECISE_SECONDS_MAX.min(PRECISE_REQUESTS / rate_per_s)
        } else {
            0.0
        };
        let seconds = (2.0 * longest_gap).max(precise).ceil();
        nanos(Duration::from_secs_f64(
            seconds.clamp(SHORT_FAULT_SECONDS, FAULT_TIME_MAX.as_secs_f64()),
        ))
    }

    /// Returns the time after which visitors give up, in ns. `costs` has the usual times, if they were measured.
    pub fn usual_patience_ns(costs: Option<&Report>) -> u64 {
        let operations = costs
            .iter()
            .flat_map(|report| &report.placements)
            .flat_map(|side| &side.operations);
        let times = operations.filter_map(|operation| Some(PATIENCE_FACTOR * operation.latency_ns?.p90));
        times.fold(nanos(PATIENCE), u64::max)
    }

    /// Checks the limits.
    pub fn check(&self) -> Result<(), InvalidInput> {
        if !(self.rate_per_s > 0.0 && self.rate_per_s <= RATE_MAX) {
            return Err(invalid!("--faults needs a --rate of at most {RATE_MAX}"));
        }
        if self.fault_ns == 0 || self.fault_time() > FAULT_TIME_MAX {
            let longest = humantime::format_duration(FAULT_TIME_MAX);
            return Err(invalid!("--faults needs a --duration of at most {longest}"));
        }
        Ok(())
    }

    pub(super) fn fault_time(&self) -> Duration {
        Duration::from_nanos(self.fault_ns)
    }
}

/// Returns a cycle of operations in which each is spread evenly, by its weight. A rare one gets at least half of an
/// equal share, so that a short fault meets it too.
pub(super) fn turns(scenario: &Scenario) -> Vec<usize> {
    let weights = scenario.weights();
    let total: f64 = weights.iter().copied().map(f64::from).sum();
    let length = (TURNS_PER_OPERATION * weights.len()) as f64;

    let mut turns = Vec::new();
    for (operation, weight) in weights.into_iter().enumerate() {
        let count = ((f64::from(weight) / total * length).round() as usize).max(TURNS_PER_OPERATION / 2);
        turns.extend((0..count).map(|turn| ((turn as f64 + 0.5) / count as f64, operation)));
    }
    turns.sort_by(|a, b| a.0.total_cmp(&b.0));
    turns.into_iter().map(|(_, operation)| operation).collect()
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::test_server::shop_scenario;

    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn usual_fault_meets_every_operation_whenever_it_begins() {
        let scenario = shop_scenario();
        let turns = turns(&scenario);
        let requests: usize = turns
            .iter()
            .map(|index| scenario.operations[*index].steps.len())
            .sum();

        for rate_per_s in [0.5, 5.0, 12.0, 100.0] {
            let seconds = FaultPlan::usual_fault_ns(&scenario, rate_per_s, false) as f64 / 1e9;
            let met = (seconds * rate_per_s * turns.len() as f64 / requests as f64) as usize;
            for start in 0..turns.len() {
                let operations = BTreeSet::from_iter(turns.iter().cycle().skip(start).take(met));
                assert_eq!(
                    operations.len(),
                    scenario.operations.len(),
                    "{rate_per_s}/s from {start}"
                );
            }
        }
        assert_eq!(FaultPlan::usual_fault_ns(&scenario, 50.0, false), 2_000_000_000);
        assert_eq!(FaultPlan::usual_fault_ns(&scenario, 50.0, true), 8_000_000_000);
    }
}
