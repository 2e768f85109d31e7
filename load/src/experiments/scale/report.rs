//! Evaluates the rounds of a measurement of replicas.

use cleave_common::statistics::{Difference, OBSERVATIONS_MIN, Test, Verdict};
use cleave_report::format::percent;

use super::{Block, Run, dedicated};
use crate::node::side::Side;
use crate::reports::plan::{Measurement, RunPlan};
use crate::reports::report::warnings::ERRORS_MAX;
use crate::reports::report::{PlacementResult, Report};
use crate::reports::scale::{
    CpuShare, DedicatedCores, RatioAnswer, ScaleComparison, ScaleReport, ThroughputRatio, VARIANTS, Variant,
    VariantResult,
};
use crate::statistics::rounds;

/// Share of the machine's cores from which on it is too small for the replicas.
const CORES_BUSY: f64 = 0.85;

impl Run<'_> {
    /// Evaluates the complete rounds.
    pub(super) fn report(mut self) -> Report {
        let rounds = self.rounds.len();
        let options = self.driver.options;
        let blocks: Vec<Vec<&Block>> = (0..VARIANTS.len())
            .map(|side| self.rounds.iter().map(|round| &round[side]).collect())
            .collect();
        self.driver
            .notes
            .extend(doubt(&blocks[Variant::OneOfEach as usize]));

        let variants = results(&self.sides, &blocks);
        let scaled = &variants[Variant::OneHandler as usize];
        let scale = ScaleReport {
            handler: self.plan.handler.as_str().to_owned(),
            replicas: self.plan.replicas,
            users: options.users,
            comparisons: comparisons(&variants, &blocks),
            cpu_shares: cpu_shares(&blocks[Variant::OneOfEach as usize]),
            too_few_cores: scaled.cores + scaled.generator_cores
                >= CORES_BUSY * self.driver.machine.cores as f64,
            variants,
        };

        let operations = options.scenario.operation_names();
        let plan = RunPlan::new(options, Measurement::Scale(self.plan.clone()));
        Report {
            rounds,
            block_seconds: self.plan.block_ns as f64 / 1e9,
            placements: self
                .totals
                .iter()
                .map(|totals| PlacementResult::new(totals, &operations))
                .collect(),
            scale: Some(Box::new(scale)),
            // A closed loop has no schedule that the generator could miss.
            ..self.driver.report(plan, &[])
        }
    }
}

/// Says why these blocks do not show the CPU time that a request needs in each process. A failed request costs the first
/// handlers on its way as much as any other, and the later ones nothing.
fn doubt(blocks: &[&Block]) -> Option<String> {
    let errors: u64 = blocks.iter().map(|block| block.errors).sum();
    let answered: u64 = blocks.iter().map(|block| block.answered).sum();
    let failed_share = errors as f64 / (errors + answered) as f64;

    if failed_share > ERRORS_MAX {
        Some(format!(
            "the bottleneck is not known, because {} of the requests failed with one process per handler; use fewer --users",
            percent(failed_share)
        ))
    } else if blocks.len() < OBSERVATIONS_MIN {
        Some(format!(
            "the bottleneck and the confidence intervals need {OBSERVATIONS_MIN} complete rounds, and this run has {}; \
             allow more time",
            blocks.len()
        ))
    } else {
        None
    }
}

/// Returns the result of each variant.
fn results(sides: &[Side], blocks: &[Vec<&Block>]) -> [VariantResult; VARIANTS.len()] {
    VARIANTS.map(|variant| VariantResult {
        dedicated: dedicated_cores(variant, blocks, None),
        ..VariantResult::new(&sides[variant as usize], &blocks[variant as usize])
    })
}

/// Calculates the throughput of a variant if each process of a handler had a core of its own. `omitted` is a round to
/// leave out. One process for everything is compared at the same throughput as the replicas of one handler.
fn dedicated_cores(
    variant: Variant,
    blocks: &[Vec<&Block>],
    omitted: Option<usize>,
) -> Option<DedicatedCores> {
    if doubt(&blocks[Variant::OneOfEach as usize]).is_some() {
        return None;
    }

    let demands = |variant: Variant| dedicated::demands(&rounds::without(&blocks[variant as usize], omitted));
    if matches!(variant, Variant::Unsplit | Variant::Monolith) {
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
            ratio: Some(difference.base / difference.other).filter(|ratio| ratio.is_finite()),
            interval: difference
                .ratio_interval
                .filter(|(low, _)| *low > 0.0)
                .map(|(low, high)| (1.0 / high, 1.0 / low)),
            answer: match difference.verdict {
                Verdict::Shorter => RatioAnswer::Higher,
                Verdict::Longer => RatioAnswer::Lower,
                Verdict::Same => RatioAnswer::Equivalent,
                Verdict::Undecided => RatioAnswer::Inconclusive,
            },
        }
    }
}

fn cpu_shares(blocks: &[&Block]) -> Vec<CpuShare> {
    if doubt(blocks).is_some() {
        return Vec::new();
    }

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

    fn evaluated(one_of_each: Vec<Block>) -> (Vec<VariantResult>, Vec<ScaleComparison>) {
        let count = one_of_each.len();
        let all = [
            rounds(0, 0),
            one_of_each,
            rounds(2, 1),
            rounds(2, 2),
            rounds(0, 0),
        ]
        .map(|blocks| blocks[..count].to_vec());
        let blocks: Vec<Vec<&Block>> = all.iter().map(|blocks| blocks.iter().collect()).collect();
        let sides = VARIANTS.map(|variant| Side {
            name: format!("{variant:?}"),
            ..Side::default()
        });
        let variants = results(&sides, &blocks);
        let comparisons = comparisons(&variants, &blocks);
        (variants.into(), comparisons)
    }

    #[test]
    fn replicas_of_the_busy_handler_serve_more_per_core() {
        let (variants, comparisons) = evaluated(rounds(1, 1));
        let [one, everything] = [Variant::OneHandler, Variant::Everything]
            .map(|variant| variants[variant as usize].dedicated.clone().unwrap());
        // Both serve 1,000 requests/s: home needs one core, the handlers three or four.
        assert!((one.cores - 4.0).abs() < 1e-6 && (everything.cores - 5.0).abs() < 1e-6);
        let with_everything = &comparisons[2];
        assert!((with_everything.dedicated.ratio.unwrap() - 1.25).abs() < 1e-6);
        let (low, high) = with_everything.dedicated.interval.unwrap();
        // All rounds are equal.
        assert!(
            (low - 1.25).abs() < 1e-6 && (high - 1.25).abs() < 1e-6,
            "{with_everything:?}"
        );
        assert_eq!(with_everything.dedicated.answer, RatioAnswer::Higher);
        // They do not change the CPU time of a request.
        assert_eq!(with_everything.used.answer, RatioAnswer::Equivalent);
    }

    #[test]
    fn one_process_is_compared_at_the_same_throughput() {
        let (variants, comparisons) = evaluated(rounds(1, 1));
        let unsplit = variants[0].dedicated.clone().unwrap();
        assert!((unsplit.throughput_per_s - 1000.0).abs() < 1e-6, "{unsplit:?}");
        assert!((unsplit.cores - 1.0).abs() < 1e-6, "{unsplit:?}");
        assert_eq!(comparisons[0].dedicated.answer, RatioAnswer::Lower);
    }

    #[test]
    fn few_or_failing_rounds_name_no_bottleneck() {
        let mut failing = rounds(1, 1);
        failing[0].errors = 700;

        for (blocks, reason) in [
            (failing, "requests failed"),
            (rounds(1, 1)[..1].to_vec(), "this run has 1"),
        ] {
            let one_of_each: Vec<&Block> = blocks.iter().collect();
            assert!(doubt(&one_of_each).unwrap().contains(reason));
            assert_eq!(cpu_shares(&one_of_each), []);

            let (variants, comparisons) = evaluated(blocks);
            assert!(variants.iter().all(|variant| variant.dedicated.is_none()));
            assert!(comparisons.iter().all(|one| one.dedicated.ratio.is_none()));
        }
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
