//! `RunPlan`: everything that is needed to repeat a run with the identical schedule.
//!
//! Part of the report's JSON, but without the values of its scenario, so a report can be published. The schedule
//! itself is not stored: it follows from the seed, and its hash shows if another version creates a different one.

use std::ops::Range;
use std::time::Duration;

use cleave_common::splitmix64::mix;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::{Arrivals, Peak, Schedule};
use cleave_load_model::secrets;
use cleave_protocol::{HandlerName, InvalidInput};
use serde::{Deserialize, Serialize, Serializer};

use crate::node::policies::side_name;
use crate::node::side::Side;
use crate::reports::faults::FaultKind;
use crate::reports::focus::Focus;
use crate::statistics::rounds::{RoundPlan, schedule_seed};

/// Number of arrivals of each schedule that the hash covers. Later ones follow from the same random numbers.
const ARRIVALS_HASHED: usize = 10_000;

/// The scenario of the demo shop. It is part of Cleave, so its values are public.
const DEMO_SCENARIO: &str = include_str!("../../scenarios/shop.toml");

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
    /// True if the target was a temporary node with files of the user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_files: bool,
    /// The scenario as TOML, with `[redacted]` in place of secret values.
    pub scenario: String,
    /// Names of the replaced values, such as `password`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// Distribution of the arrivals.
    pub arrivals: Arrivals,
    /// Number of virtual users. Each has a connection and at most one request in flight.
    pub users: usize,
    /// True if an open loop adds users when all are busy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adds_users: bool,
    /// Seed of the schedule and the block order.
    pub seed: u64,
    /// What was measured.
    pub measurement: Measurement,
    /// Hash of the times and operations of the recorded arrivals.
    pub schedule_hash: String,
}

/// Writes the plan of a report. No name or spelling proves that a value is no secret, so all are left out.
pub(super) fn without_values<S: Serializer>(
    plan: &Option<RunPlan>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut plan = plan.clone();
    if let Some(plan) = &mut plan
        && plan.scenario != secrets::redact(DEMO_SCENARIO).toml
    {
        let public = secrets::without_values(&plan.scenario);
        plan.scenario = public.toml;
        plan.secrets.extend(public.names);
        plan.secrets.sort();
        plan.secrets.dedup();
    }
    plan.serialize(serializer)
}

/// What a run measures.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measurement {
    /// One placement, as it is.
    Single(SinglePlan),
    /// Several placements under the same load.
    Comparison(ComparisonPlan),
    /// Sides, or the placement as it is, with a load peak.
    Peak(PeakPlan),
    /// Sides whose handlers fail.
    Faults(FaultPlan),
    /// The throughput with several numbers of replicas.
    Scale(ScalePlan),
    /// Several cuts, each against the monolith.
    Ranking(RankingPlan),
}

impl Measurement {
    /// Returns the sides that the user has chosen.
    pub fn sides(&self) -> &[Side] {
        match self {
            Self::Comparison(plan) => &plan.sides,
            Self::Peak(plan) => &plan.sides,
            Self::Faults(plan) => &plan.sides,
            Self::Ranking(plan) => &plan.sides,
            Self::Single(_) | Self::Scale(_) => &[],
        }
    }

    /// Returns true if the measurement changes the node.
    pub fn has_overlay(&self) -> bool {
        match self {
            Self::Single(_) => false,
            Self::Peak(plan) => plan.compares_policies || !plan.sides.is_empty(),
            Self::Comparison(_) | Self::Faults(_) | Self::Scale(_) | Self::Ranking(_) => true,
        }
    }
}

/// Faults to inject on each side.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FaultPlan {
    /// The sides, the base first.
    pub sides: Vec<Side>,
    pub rate_per_s: f64,
    /// Handlers that get faults. If empty, all that are called.
    pub handlers: Vec<HandlerName>,
    pub kinds: Vec<FaultKind>,
    /// Length of each fault.
    pub fault_ns: u64,
    /// Time after which a visitor gives up, and a request counts as failed.
    pub patience_ns: u64,
    /// True if Cleave has chosen the rate. Then it may raise that of the other operations while handlers are busy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_chosen_rate: bool,
}

/// What a ranking has measured. It has no schedule to repeat, because its cuts and its pace follow from the code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RankingPlan {
    /// The monolith, and then the side of each cut.
    pub sides: Vec<Side>,
}

/// Replicas to measure in closed loops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalePlan {
    /// Handler that gets replicas.
    pub handler: HandlerName,
    /// Its number of replicas, at least 2.
    pub replicas: u32,
    /// Largest number of child processes that the server starts.
    pub children_max: usize,
    /// Time limit. The first round always runs.
    pub budget_ns: u64,
    /// Shortest warm-up of each side.
    pub warmup_ns: u64,
    /// Measured time of a side in each round.
    pub block_ns: u64,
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
    /// True if the sides take turns with each operation at the first load. Otherwise each has blocks of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_turns: bool,
    /// If set, `rounds` and `block_ns` are those of the first load, and the other loads are measured after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub higher_loads: Option<HigherLoadsPlan>,
    /// Shortest warm-up before the first round.
    pub switch_warmup_ns: u64,
    /// Warm-up of a block that a side has alone.
    pub block_warmup_ns: u64,
    /// Faults that follow the rounds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faults: Option<Box<FaultPlan>>,
}

/// Rounds of the loads that follow the first answer of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HigherLoadsPlan {
    pub rounds: usize,
    /// Recorded time of a block at each load.
    pub block_ns: u64,
}

/// Loads that are measured in the same rounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stage {
    /// Indexes of the loads.
    pub(crate) loads: Range<usize>,
    pub(crate) layout: RoundPlan,
}

impl ComparisonPlan {
    /// Returns the stages in the order in which they run.
    pub(crate) fn stages(&self) -> Vec<Stage> {
        let stage = |loads, rounds, block_ns, takes_turns| Stage {
            loads,
            layout: RoundPlan {
                rounds,
                takes_turns,
                block: Duration::from_nanos(block_ns),
            },
        };
        match self.higher_loads {
            None => vec![stage(
                0..self.loads.len(),
                self.rounds,
                self.block_ns,
                self.takes_turns,
            )],
            Some(higher) => vec![
                stage(0..1, self.rounds, self.block_ns, self.takes_turns),
                stage(1..self.loads.len(), higher.rounds, higher.block_ns, false),
            ],
        }
    }
}

/// A load to measure.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Load {
    /// Requests per second.
    pub rate_per_s: f64,
    /// Share of the smallest capacity, if the rate was derived from it.
    pub share_of_capacity: Option<f64>,
}

/// Load of a measurement with a peak. Part of the stored run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PeakPlan {
    /// Usual requests per second.
    pub rate_per_s: f64,
    /// Rate during the peak, as a multiple of the usual one.
    pub factor: f64,
    /// Time before the recorded part.
    pub warmup_ns: u64,
    /// Length of the peak. The recorded time is twice as long.
    pub peak_ns: u64,
    /// Operations to measure one after the other. If empty, the mix of the scenario is measured.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<String>,
    /// True if the placement as it is, without `sides`, is measured without policies, and then with them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compares_policies: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sides: Vec<Side>,
}

/// One peak of a [`PeakPlan`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeakBlock {
    /// Its name in the report.
    pub name: String,
    /// Index of its scenario.
    pub scenario: usize,
    /// Index of its side, if the plan has sides.
    pub side: usize,
    /// True if the policies are on.
    pub policies: Option<bool>,
}

impl PeakPlan {
    /// Returns the peaks in the order in which they run. `current` is the name of the placement as it is.
    pub fn blocks(&self, current: &str) -> Vec<PeakBlock> {
        let settings = match self.sides.as_slice() {
            [] if self.compares_policies => vec![Some(false), Some(true)],
            [] => vec![None],
            sides => sides.iter().map(|side| side.policies).collect(),
        };

        let mut blocks = Vec::new();
        for scenario in 0..self.operations.len().max(1) {
            for (side, &policies) in settings.iter().enumerate() {
                let name = match (self.operations.get(scenario), self.sides.get(side)) {
                    (Some(operation), Some(side)) => format!("{operation} in {}", side.name),
                    (None, Some(side)) => side.name.clone(),
                    (operation, None) => side_name(operation.map_or(current, String::as_str), policies),
                };
                blocks.push(PeakBlock {
                    name,
                    scenario,
                    side,
                    policies,
                });
            }
        }
        blocks
    }

    /// Returns the length of the recorded part.
    pub(crate) fn duration_ns(&self) -> u64 {
        self.peak_ns.saturating_mul(2)
    }

    /// Returns the peak in the schedule of the recorded part.
    pub(crate) fn peak(&self) -> Peak {
        let start_ns = self.peak_ns / 4;
        Peak {
            factor: self.factor,
            start_ns,
            end_ns: start_ns + self.peak_ns,
        }
    }

    /// Returns start and end of the peak as shares of the recorded time.
    pub(crate) fn shares(&self) -> (f64, f64) {
        let peak = self.peak();
        let share = |ns: u64| ns as f64 / self.duration_ns().max(1) as f64;
        (share(peak.start_ns), share(peak.end_ns))
    }

    /// Returns the scenario of each side. Fails if an operation does not exist.
    pub(crate) fn scenarios(&self, scenario: &Scenario) -> Result<Vec<Scenario>, InvalidInput> {
        match self.operations.as_slice() {
            [] => Ok(vec![scenario.clone()]),
            operations => operations
                .iter()
                .map(|name| scenario.with_operation(name))
                .collect(),
        }
    }
}

/// Hashes the arrivals of all recorded parts. Their times count in µs, because the last digits of a logarithm depend on
/// the system's library.
pub(crate) fn schedule_hash(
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
        Measurement::Comparison(comparison) => {
            let mut hash = 0;
            for Stage { loads, layout } in comparison.stages() {
                for round in 0..layout.rounds {
                    for load in loads.clone() {
                        let seed = schedule_seed(seed, round, load);
                        let rate_per_s = comparison.loads[load].rate_per_s;
                        hash = hash_part(hash, scenario, seed, rate_per_s, nanos(layout.block), None);
                    }
                }
            }
            hash
        }
        Measurement::Faults(plan) => hash_part(0, scenario, seed, plan.rate_per_s, plan.fault_ns, None),
        // A closed loop has no schedule, and a ranking paces itself.
        Measurement::Scale(_) | Measurement::Ranking(_) => 0,
        Measurement::Peak(plan) => {
            let sides = plan.scenarios(scenario).unwrap_or_default();
            let length_ns = plan.duration_ns();
            let peak = Some(plan.peak());
            sides.iter().fold(0, |hash, side| {
                hash_part(hash, side, seed, plan.rate_per_s, length_ns, peak)
            })
        }
    };
    format!("{hash:016x}")
}
