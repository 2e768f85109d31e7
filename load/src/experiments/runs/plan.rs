//! `RunPlan`: everything that is needed to repeat a run with the identical schedule.
//!
//! Part of the report's JSON. Secret values of the scenario are replaced, so a report can be published. The schedule
//! itself is not stored: it follows from the seed, and its hash shows if another version creates a different one.

use std::time::Duration;

use common::splitmix64::mix;
use serde::{Deserialize, Serialize};

use crate::experiments::focus::Focus;
use crate::experiments::peak::PeakPlan;
use crate::experiments::run::Options;
use crate::generator::recorder::nanos;
use crate::model::scenario::Scenario;
use crate::model::schedule::{Arrivals, Peak, Schedule};
use crate::node::placement::Side;
use crate::reports::levels::Load;
use crate::statistics::rounds::schedule_seed;

use crate::model::secrets;

/// Number of arrivals of each schedule that the hash covers. Later ones follow from the same random numbers.
const ARRIVALS_HASHED: usize = 10_000;

/// Everything that is needed to repeat a run. A field that is added later needs a default.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunPlan {
    /// URL of the target.
    pub target: String,
    /// URL of Cleave's API.
    pub server: String,
    /// True if the target was a demo shop that ran only for this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub demo: bool,
    /// The scenario as TOML, with `[redacted]` in place of secret values.
    pub scenario: String,
    /// Names of the replaced values, such as `password`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// Distribution of the arrivals.
    pub arrivals: Arrivals,
    /// Limit of virtual users, and so of connections and requests in flight.
    pub users: usize,
    /// Seed of the schedule and the block order.
    pub seed: u64,
    /// What was measured.
    pub measurement: Measurement,
    /// Hash of the times and operations of the recorded arrivals.
    pub schedule_hash: String,
}

/// What a run measures.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measurement {
    /// One placement, as it is.
    Single(SinglePlan),
    /// Several placements in alternating blocks.
    Comparison(ComparisonPlan),
    /// The placement as it is, with a load peak.
    Peak(PeakPlan),
}

/// Load and length of a plain run.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct SinglePlan {
    /// Average requests per second.
    pub rate_per_s: f64,
    /// Time before the recorded part.
    pub warmup_ns: u64,
    /// Recorded time.
    pub duration_ns: u64,
}

/// Placements, loads and blocks of a comparison.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComparisonPlan {
    /// The placements, the base first.
    pub sides: Vec<Side>,
    /// What the comparison spends its time on, unless that is the whole scenario.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub focus: Option<Focus>,
    /// The loads, in ascending order.
    pub loads: Vec<Load>,
    /// Highest rate at which each placement is measured. `None` means at all loads.
    pub rate_limits: Vec<Option<f64>>,
    /// Latency limit of a search for knees.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slo: Option<String>,
    /// Number of rounds.
    pub rounds: usize,
    /// Recorded time of a block at each load.
    pub block_ns: u64,
    /// Warm-up after a placement change.
    pub switch_warmup_ns: u64,
    /// Warm-up after a change of the load.
    pub block_warmup_ns: u64,
}

impl RunPlan {
    /// Describes a plain run.
    pub fn single(options: &Options, rate_per_s: f64, warmup: Duration, duration: Duration) -> Self {
        let single = SinglePlan {
            rate_per_s,
            warmup_ns: nanos(warmup),
            duration_ns: nanos(duration),
        };
        Self::new(options, Measurement::Single(single))
    }

    /// Describes a run with the given options.
    pub fn new(options: &Options, measurement: Measurement) -> Self {
        let redacted = secrets::redact(&options.scenario.source);
        Self {
            target: options.target.clone(),
            server: options.server.url.clone(),
            demo: false,
            scenario: redacted.toml,
            secrets: redacted.names,
            arrivals: options.arrivals,
            users: options.users,
            seed: options.seed,
            schedule_hash: schedule_hash(&options.scenario, options.arrivals, options.seed, &measurement),
            measurement,
        }
    }
}

/// Hashes the arrivals of all recorded parts. Their times count in µs, because the last digits of a logarithm depend on
/// the system's library.
pub(super) fn schedule_hash(
    scenario: &Scenario,
    arrivals: Arrivals,
    seed: u64,
    measurement: &Measurement,
) -> String {
    let hash_part =
        |hash: u64, part: &Scenario, seed: u64, rate_per_s: f64, length_ns: u64, peak: Option<Peak>| {
            let operations_per_s = rate_per_s / part.mean_steps();
            Schedule::new(seed, arrivals, operations_per_s, &part.weights())
                .with_peak(peak)
                .take(ARRIVALS_HASHED)
                .take_while(|arrival| arrival.at_ns < length_ns)
                .flat_map(|arrival| [arrival.at_ns / 1_000, arrival.operation as u64, arrival.draw])
                .fold(mix(hash ^ length_ns), |hash, value| {
                    mix(hash.rotate_left(5) ^ value)
                })
        };
    let hash = match measurement {
        Measurement::Single(single) => {
            hash_part(0, scenario, seed, single.rate_per_s, single.duration_ns, None)
        }
        Measurement::Comparison(comparison) => (0..comparison.rounds).fold(0, |hash, round| {
            let loads = comparison.loads.iter().enumerate();
            loads.fold(hash, |hash, (load, Load { rate_per_s, .. })| {
                let seed = schedule_seed(seed, round, load);
                hash_part(hash, scenario, seed, *rate_per_s, comparison.block_ns, None)
            })
        }),
        Measurement::Peak(plan) => {
            let sides = plan.scenarios(scenario).unwrap_or_default();
            let (length_ns, peak) = (plan.duration_ns(), Some(plan.peak()));
            sides.iter().fold(0, |hash, side| {
                hash_part(hash, side, seed, plan.rate_per_s, length_ns, peak)
            })
        }
    };
    format!("{hash:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(scenario: &str) -> Options {
        Options {
            target: "http://127.0.0.1:8080".to_owned(),
            server: "http://127.0.0.1:7070".into(),
            scenario: Scenario::parse(scenario).unwrap(),
            arrivals: Arrivals::Poisson,
            users: 64,
            seed: 7,
            thresholds: Vec::new(),
        }
    }

    fn plan(options: &Options, rate_per_s: f64) -> RunPlan {
        let [warmup, duration] = [1, 10].map(Duration::from_secs);
        RunPlan::single(options, rate_per_s, warmup, duration)
    }

    #[test]
    fn hash_depends_on_everything_that_changes_the_schedule() {
        let base = options(crate::model::scenario::SHOP);
        let hash = |change: fn(&mut Options), rate: f64| {
            let mut options = base.clone();
            change(&mut options);
            plan(&options, rate).schedule_hash
        };
        let same = hash(|options| options.users = 3, 100.0);
        assert_eq!(same, plan(&base, 100.0).schedule_hash);
        let others = [
            hash(|options| options.seed = 8, 100.0),
            hash(|options| options.arrivals = Arrivals::Constant, 100.0),
            hash(|options| options.scenario.operations[0].weight = 9, 100.0),
            hash(|_| {}, 100.1),
        ];
        assert!(!others.contains(&same), "{same} {others:?}");
    }

    #[test]
    fn secrets_come_from_the_original_file_only() {
        let file = "[[operations]]\nname = \"log in\"\nsteps = [{ method = \"POST\", path = \"/\", \
                    form = { password = \"hunter2\" } }]\n";
        let plan = plan(&options(file), 10.0);
        assert!(!plan.scenario.contains("hunter2"), "{}", plan.scenario);
        let error = plan.scenario(None).unwrap_err().to_string();
        assert!(
            error.contains("password") && error.contains("--scenario"),
            "{error}"
        );
        assert!(plan.scenario(Scenario::parse(file).ok()).is_ok());
        assert!(
            plan.scenario(Scenario::parse(&file.replace("hunter2", "other")).ok())
                .is_ok()
        );
        let other = file.replace("path = \"/\"", "path = \"/x\"");
        assert!(plan.scenario(Some(Scenario::parse(&other).unwrap())).is_err());
    }
}
