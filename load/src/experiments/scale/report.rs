//! `ScaleReport`: the result of a measurement of replicas, as JSON (schema 1) or as a document.
//!
//! The JSON is stable: fields are added, never renamed. A value that was not measured is `null`, never 0.

use cleave_common::statistics::{Difference, OBSERVATIONS_MIN, Test, Verdict};
use cleave_os::MachineTime;
use cleave_protocol::api::Build;
use cleave_protocol::api::load_tests::{LoadWarning, LoadWarningKind};
use serde::Serialize;

use super::dedicated::{self, DedicatedCores};
use super::{Block, Run, VARIANTS, Variant};
use crate::node::machine::Machine;
use crate::node::placement::Side;
use crate::reports::document::Document;
use crate::reports::report::indented_json;
use crate::reports::report::warnings::busy_machine;
use crate::statistics::rounds;

/// Version of the JSON schema.
const SCHEMA: u32 = 1;
/// Share of the machine's cores from which on it is too small for the replicas.
const CORES_BUSY: f64 = 0.85;
/// Largest share of failed requests without a remark.
const ERRORS_MAX: f64 = 0.01;

/// What replicas of one handler bring, against replicas of the whole application.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ScaleReport {
    /// Version of the JSON schema.
    pub schema: u32,
    /// Reasons to distrust the run.
    pub warnings: Vec<LoadWarning>,
    /// Handler that got replicas.
    pub handler: String,
    /// Its number of replicas.
    pub replicas: u32,
    /// Name of the scenario.
    pub scenario: String,
    /// URL of the target.
    pub target: String,
    /// Seed of the operations and of the order of the blocks.
    pub seed: u64,
    /// Number of users of the closed loop, and so of requests in flight.
    pub users: usize,
    /// Complete rounds. Each measures every variant once.
    pub rounds: usize,
    /// Measured seconds of a variant in each round.
    pub block_seconds: f64,
    /// One process for everything, one of each handler, replicas of one handler, and replicas of every handler.
    pub variants: Vec<VariantResult>,
    /// Replicas of one handler, compared with each other variant.
    pub comparisons: Vec<ScaleComparison>,
    /// Share of each handler and of home in the CPU time, with one process per handler. The largest is first.
    pub cpu_shares: Vec<CpuShare>,
    /// True if the replicas of one handler used all cores. Then the measured throughput cannot show their gain.
    pub too_few_cores: bool,
    /// Machine of the load generator and the server.
    pub machine: Machine,
    /// Kind of build of the server, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// True if the run was stopped early.
    pub interrupted: bool,
    /// Remarks that limit the validity of the numbers.
    pub notes: Vec<String>,
}

/// Measurements of one variant.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct VariantResult {
    /// Name in reports.
    pub name: String,
    pub placement: String,
    /// Number of processes: the home node and its children.
    pub processes: usize,
    /// Successful requests.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Successful requests per second.
    pub throughput_per_s: f64,
    /// CPU cores that the server used.
    pub cores: f64,
    /// CPU cores that the load generator used at the same time.
    pub generator_cores: f64,
    /// Successful requests per second of the server's CPU time.
    pub throughput_per_core: f64,
    /// Memory of all processes, on average over the rounds. Shared pages are counted once.
    pub memory_bytes: Option<u64>,
    /// Calculated throughput if each process had a core of its own.
    pub dedicated: Option<DedicatedCores>,
}

/// Replicas of one handler, compared with another variant.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ScaleComparison {
    /// Name of the other variant.
    pub with: String,
    /// Calculated throughput per core if each process had a core of its own.
    pub dedicated: ThroughputRatio,
    /// Measured throughput per core that was used.
    pub used: ThroughputRatio,
}

/// Throughput per core with replicas of one handler, divided by that of another variant.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ThroughputRatio {
    pub ratio: f64,
    /// Ends of its 95 % interval. `None` if there are too few rounds.
    pub interval: Option<(f64, f64)>,
    /// `higher`, `lower`, `equivalent` or `inconclusive`.
    pub answer: &'static str,
    /// The same for the CPU time of a request, which is the inverse.
    #[serde(skip)]
    pub verdict: Verdict,
}

/// Share in the CPU time.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct CpuShare {
    /// Name of the handler, or `home`.
    pub process: String,
    /// Share, from 0 to 1.
    pub share: f64,
}

impl ScaleReport {
    /// Returns indented JSON that ends with a newline.
    pub fn to_json(&self) -> String {
        indented_json(self)
    }

    /// Returns the result of a variant.
    pub(super) fn variant(&self, variant: Variant) -> &VariantResult {
        &self.variants[variant as usize]
    }

    /// Describes the result for people.
    pub fn to_document(&self) -> Document {
        super::document::describe(self)
    }
}

impl Run<'_> {
    /// Evaluates the complete rounds.
    pub(super) fn report(self) -> ScaleReport {
        let blocks: Vec<Vec<&Block>> = (0..VARIANTS.len())
            .map(|side| self.rounds.iter().map(|round| &round[side]).collect())
            .collect();
        let variants = results(&self.sides, &blocks);
        let scaled = &variants[Variant::OneHandler as usize];
        let machine = self.driver.machine;
        let options = &self.scale.options;
        let mut notes = self.driver.notes;
        notes.extend(variants.iter().filter_map(VariantResult::error_note));
        if self.rounds.len() < OBSERVATIONS_MIN {
            notes.push(format!(
                "a confidence interval needs {} complete rounds, and this run has {}; allow more time",
                OBSERVATIONS_MIN,
                self.rounds.len()
            ));
        }
        let others = MachineTime::busy_share(blocks.iter().flatten().filter_map(|block| block.others));
        let errors = variants
            .iter()
            .filter_map(VariantResult::error_note)
            .map(|note| LoadWarning {
                kind: LoadWarningKind::Errors,
                spoils: true,
                text: format!("{note}."),
            });
        ScaleReport {
            schema: SCHEMA,
            warnings: busy_machine(&machine, others).into_iter().chain(errors).collect(),
            handler: self.scale.handler.as_str().to_owned(),
            replicas: self.scale.replicas,
            scenario: options.scenario.name.clone(),
            target: options.target.clone(),
            seed: options.seed,
            users: options.users,
            rounds: self.rounds.len(),
            block_seconds: self.scale.timing.block.as_secs_f64(),
            comparisons: comparisons(&variants, &blocks),
            cpu_shares: cpu_shares(&blocks[Variant::OneOfEach as usize]),
            too_few_cores: scaled.cores + scaled.generator_cores >= CORES_BUSY * machine.cores as f64,
            variants,
            machine,
            build: self.driver.build,
            interrupted: self.driver.stop.is_stopped(),
            notes,
        }
    }
}

/// Returns the result of each variant.
fn results(sides: &[Side], blocks: &[Vec<&Block>]) -> Vec<VariantResult> {
    let sides = sides.iter().zip(blocks);
    let mut results: Vec<VariantResult> = sides
        .map(|(side, blocks)| VariantResult::new(side, blocks))
        .collect();
    for variant in VARIANTS {
        results[variant as usize].dedicated = dedicated_cores(variant, blocks, None);
    }
    results
}

/// Calculates the throughput of a variant if each process of a handler had a core of its own. `omitted` is a round to
/// leave out. One process for everything is compared at the same throughput as the replicas of one handler.
fn dedicated_cores(
    variant: Variant,
    blocks: &[Vec<&Block>],
    omitted: Option<usize>,
) -> Option<DedicatedCores> {
    let demands = |variant: Variant| dedicated::demands(&rounds::without(&blocks[variant as usize], omitted));
    if variant == Variant::Unsplit {
        let scaled = dedicated_cores(Variant::OneHandler, blocks, omitted)?;
        return Some(DedicatedCores::unsplit(
            &demands(variant),
            scaled.throughput_per_s,
        ));
    }
    let processes = blocks[variant as usize].first()?;
    DedicatedCores::split(&dedicated::with_processes_of(
        demands(Variant::OneOfEach),
        processes,
    ))
}

impl VariantResult {
    fn new(side: &Side, blocks: &[&Block]) -> Self {
        let seconds: f64 = blocks.iter().map(|block| block.seconds).sum();
        let cpu: f64 = blocks.iter().map(|block| block.usage.total()).sum();
        let requests: u64 = blocks.iter().map(|block| block.answered).sum();
        let generator: f64 = blocks.iter().map(|block| block.usage.generator).sum();
        let memory: Option<u64> = blocks.iter().map(|block| block.memory_bytes).sum();
        let demands = dedicated::demands(blocks);
        Self {
            name: side.name.clone(),
            placement: side.placement.to_string(),
            processes: demands.iter().map(|demand| demand.processes).sum(),
            requests,
            errors: blocks.iter().map(|block| block.errors).sum(),
            throughput_per_s: requests as f64 / seconds,
            cores: cpu / seconds,
            generator_cores: generator / seconds,
            throughput_per_core: requests as f64 / cpu,
            memory_bytes: memory.map(|sum| sum / blocks.len().max(1) as u64),
            dedicated: None,
        }
    }

    fn error_note(&self) -> Option<String> {
        let share = self.errors as f64 / (self.requests + self.errors).max(1) as f64;
        (share > ERRORS_MAX).then(|| {
            format!(
                "{} of the requests to {} failed; the throughput has only the others",
                crate::format::percent(share),
                self.name
            )
        })
    }
}

/// Compares replicas of one handler with each other variant.
fn comparisons(variants: &[VariantResult], blocks: &[Vec<&Block>]) -> Vec<ScaleComparison> {
    let scaled = Variant::OneHandler;
    let others = VARIANTS.into_iter().filter(|variant| *variant != scaled);
    let dedicated = |variant: Variant, omitted: Option<usize>| {
        dedicated_cores(variant, blocks, omitted)
            .map_or(f64::NAN, |dedicated| 1.0 / dedicated.throughput_per_core)
    };
    let used = |variant: Variant, omitted: Option<usize>| {
        let demands = dedicated::demands(&rounds::without(&blocks[variant as usize], omitted));
        demands.iter().map(|demand| demand.seconds).sum::<f64>()
    };
    let rounds = blocks[scaled as usize].len();
    others
        .map(|other| ScaleComparison {
            with: variants[other as usize].name.clone(),
            dedicated: ThroughputRatio::new(rounds, |omitted| {
                (dedicated(other, omitted), dedicated(scaled, omitted))
            }),
            used: ThroughputRatio::new(rounds, |omitted| (used(other, omitted), used(scaled, omitted))),
        })
        .collect()
}

impl ThroughputRatio {
    /// Compares the core seconds per request of the other variant and of the replicas of one handler. They are the
    /// inverse of the throughput per core.
    fn new(rounds: usize, core_seconds: impl Fn(Option<usize>) -> (f64, f64)) -> Self {
        let questions = 2 * (VARIANTS.len() - 1);
        let difference = Difference::of_sums(rounds, Test::new(questions), core_seconds);
        Self {
            ratio: difference.base / difference.other,
            interval: difference
                .ratio_interval
                .filter(|(low, _)| *low > 0.0)
                .map(|(low, high)| (1.0 / high, 1.0 / low)),
            answer: match difference.verdict {
                Verdict::Shorter => "higher",
                Verdict::Longer => "lower",
                Verdict::Same => "equivalent",
                Verdict::Undecided => "inconclusive",
            },
            verdict: difference.verdict,
        }
    }
}

fn cpu_shares(blocks: &[&Block]) -> Vec<CpuShare> {
    let demands = dedicated::demands(blocks);
    let total: f64 = demands.iter().map(|demand| demand.seconds).sum();
    let shares = demands.into_iter().map(|demand| CpuShare {
        process: demand.name,
        share: demand.seconds / total,
    });
    shares.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::scale::cpu_usage::{CpuUsage, HOME};

    /// Returns six rounds. A request needs 1 ms in home, 2 ms in `cart` and 1 ms in `mail`.
    fn rounds(cart: usize, mail: usize) -> Vec<Block> {
        let block = |round: u32| {
            let requests = 1000 + u64::from(round);
            let process = |name: &str, ms: f64| (name.to_owned(), requests as f64 * ms / 1e3);
            let mut processes = vec![process(HOME, 1.0)];
            processes.extend((0..cart).map(|_| process("cart", 2.0 / cart as f64)));
            processes.extend((0..mail).map(|_| process("mail", 1.0 / mail as f64)));
            Block {
                others: None,
                answered: requests,
                errors: 0,
                seconds: 2.0,
                usage: CpuUsage {
                    processes,
                    generator: 0.5,
                },
                memory_bytes: Some(100),
            }
        };
        (0..6).map(block).collect()
    }

    fn evaluated() -> (Vec<VariantResult>, Vec<ScaleComparison>) {
        let all = [rounds(0, 0), rounds(1, 1), rounds(2, 1), rounds(2, 2)];
        let blocks: Vec<Vec<&Block>> = all.iter().map(|blocks| blocks.iter().collect()).collect();
        let sides = VARIANTS.map(|variant| Side {
            name: format!("{variant:?}"),
            placement: Default::default(),
        });
        let variants = results(&sides, &blocks);
        let comparisons = comparisons(&variants, &blocks);
        (variants, comparisons)
    }

    #[test]
    fn replicas_of_the_busy_handler_serve_more_per_core() {
        let (variants, comparisons) = evaluated();
        let [one, everything] = [Variant::OneHandler, Variant::Everything]
            .map(|variant| variants[variant as usize].dedicated.clone().unwrap());
        // Both serve 1,000 requests/s: home needs one core, the handlers three or four.
        assert!((one.cores - 4.0).abs() < 1e-6 && (everything.cores - 5.0).abs() < 1e-6);
        let with_everything = comparisons.last().unwrap();
        assert!((with_everything.dedicated.ratio - 1.25).abs() < 1e-6);
        let (low, high) = with_everything.dedicated.interval.unwrap();
        // All rounds are equal.
        assert!(
            (low - 1.25).abs() < 1e-6 && (high - 1.25).abs() < 1e-6,
            "{with_everything:?}"
        );
        assert_eq!(with_everything.dedicated.answer, "higher");
        // They do not change the CPU time of a request.
        assert_eq!(with_everything.used.answer, "equivalent");
    }

    #[test]
    fn one_process_is_compared_at_the_same_throughput() {
        let (variants, comparisons) = evaluated();
        let unsplit = variants[0].dedicated.clone().unwrap();
        assert!((unsplit.throughput_per_s - 1000.0).abs() < 1e-6, "{unsplit:?}");
        assert!((unsplit.cores - 1.0).abs() < 1e-6, "{unsplit:?}");
        assert_eq!(comparisons[0].dedicated.answer, "lower");
    }

    #[test]
    fn busiest_process_is_first() {
        let blocks = rounds(3, 1);
        let shares = cpu_shares(&blocks.iter().collect::<Vec<_>>());
        assert_eq!(shares[0].process, "cart");
        assert!(
            (shares[0].share - 0.5).abs() < 1e-9 && shares.len() == 3,
            "{shares:?}"
        );
    }
}
