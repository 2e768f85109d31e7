//! Measures what replicas of one handler bring, against replicas of the whole application.
//!
//! A closed loop runs in four placements: everything in one process, one process per handler, replicas of one handler,
//! and replicas of every handler. The result is the throughput per core. It is valid even if the machine has too few
//! cores to run all replicas side by side. Every round starts all child processes again, in ABBA order. The original
//! placement is always restored at the end, also after an error.

mod cpu_usage;
mod dedicated;
mod document;
mod report;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cleave_os::MachineTime;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{HandlerName, suggest};

pub use dedicated::DedicatedCores;
pub use report::{CpuShare, ScaleComparison, ScaleReport, ThroughputRatio, VariantResult};

use crate::experiments::driver::Driver;
use crate::experiments::run::Options;
use crate::node::api::Api;
use crate::node::placement::{PlacementSwitch, Side, restore_note, with_restore_error};
use crate::statistics::rounds;
use cleave_load_generator::progress::Sink;
use cleave_load_generator::stop::Stop;
use cpu_usage::{CpuUsage, NodeProcesses};

/// Time reserved for restoring the placement.
const RESERVE: Duration = Duration::from_secs(3);

/// A measurement of replicas.
#[derive(Debug, Clone)]
pub struct Scale {
    /// Options that every run has. The closed loop ignores the distribution of arrivals, and there are no thresholds.
    pub options: Options,
    /// Handler that gets replicas.
    pub handler: HandlerName,
    /// Its number of replicas, at least 2.
    pub replicas: u32,
    /// Largest number of child processes that the server starts.
    pub children_max: usize,
    /// Time limit. The first round always runs.
    pub budget: Duration,
    /// Durations of warm-up and measurement.
    pub timing: ScaleTiming,
}

/// Time settings of the closed loops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScaleTiming {
    /// Warm-up after each change of placement.
    pub warmup: Duration,
    /// Measured time of a variant in each round.
    pub block: Duration,
    /// Largest number of rounds.
    pub rounds_max: usize,
}

impl Default for ScaleTiming {
    fn default() -> Self {
        Self {
            warmup: Duration::from_millis(1500),
            block: Duration::from_millis(2500),
            rounds_max: 12,
        }
    }
}

/// What a variant replicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Variant {
    /// Everything in one process.
    Unsplit,
    /// One process per handler.
    OneOfEach,
    /// Replicas of one handler, and one process for every other.
    OneHandler,
    /// Replicas of every handler.
    Everything,
}

/// The variants, in the order of their numbers and of the report.
const VARIANTS: [Variant; 4] = [
    Variant::Unsplit,
    Variant::OneOfEach,
    Variant::OneHandler,
    Variant::Everything,
];

/// Result of one variant in one round.
#[derive(Debug, Clone)]
struct Block {
    /// Successful requests.
    answered: u64,
    /// Failed requests.
    errors: u64,
    seconds: f64,
    usage: CpuUsage,
    memory_bytes: Option<u64>,
    /// CPU time of other processes.
    others: Option<MachineTime>,
}

/// Measures all variants, restores the placement and returns the report.
pub async fn run(scale: &Scale, stop: &Stop, sink: &Sink) -> anyhow::Result<ScaleReport> {
    let began = Instant::now();
    let api = Api::new(&scale.options.server);
    if api.is_remote() {
        bail!(
            "--scale reads the CPU time of the server's processes; run it on the machine of the server, with \
             an address of the API there that begins with `http:`"
        );
    }
    let status = api.placement().await.context("read the placement")?;
    let handlers: Vec<HandlerName> = status.handlers.into_keys().collect();
    scale.check(&handlers)?;
    api.check_target(&scale.options.target).await?;
    let sides = VARIANTS.map(|variant| scale.side(variant, &handlers, &status.desired));
    let mut run = Run {
        scale,
        driver: Driver::new(&scale.options, stop, sink).await?,
        placements: PlacementSwitch::new(&sides, status.desired),
        sides: sides.to_vec(),
        rounds: Vec::new(),
    };
    let measured = run.measure(began).await;
    let restored = run.placements.restore(&api, sink).await;
    with_restore_error(measured, &restored)?;
    if run.rounds.is_empty() {
        restored.context("restore the placement")?;
        bail!("stopped before every placement was measured once; the original placement is restored");
    }
    run.driver.notes.extend(restore_note(restored));
    Ok(run.report())
}

impl Scale {
    /// Rejects a measurement that the server would refuse only after some time.
    fn check(&self, handlers: &[HandlerName]) -> anyhow::Result<()> {
        let handler = &self.handler;
        let replicas = self.replicas as usize;
        if !handlers.contains(handler) {
            let names = handlers.iter().map(HandlerName::as_str);
            match suggest(handler.as_str(), names) {
                Some(near) => bail!("no handler is called `{handler}`; did you mean `{near}`?"),
                None => bail!("no handler is called `{handler}`; see `cleave handler ls`"),
            }
        }
        if replicas < 2 {
            bail!("one replica of `{handler}` is no change; use at least `{handler}=2`");
        }
        let count = handlers.len();
        let most = self.children_max / handlers.len();
        if replicas > most {
            let remedy = match most {
                0 | 1 => "the application has too many handlers for this measurement".to_owned(),
                most => format!("use at most `{handler}={most}`"),
            };
            bail!(
                "{replicas} replicas of all {count} handlers are {} processes, and Cleave starts at most {}; {remedy}",
                replicas * count,
                self.children_max
            );
        }
        Ok(())
    }

    /// Returns the name and the placement of a variant. It keeps the transports of the original placement.
    fn side(&self, variant: Variant, handlers: &[HandlerName], found: &Placement) -> Side {
        let handler = &self.handler;
        let replicas = self.replicas;
        let replicas_of = |name: &HandlerName| match variant {
            Variant::Unsplit => None,
            Variant::OneOfEach => Some(1),
            Variant::OneHandler if name != handler => Some(1),
            Variant::OneHandler | Variant::Everything => Some(replicas),
        };
        let name = match variant {
            Variant::Unsplit => "one process".to_owned(),
            Variant::OneOfEach => "one of each".to_owned(),
            Variant::OneHandler => format!("{replicas} × {handler}"),
            Variant::Everything => format!("{replicas} × everything"),
        };
        Side {
            name,
            placement: Placement {
                mode: match variant {
                    Variant::Unsplit => Mode::Together,
                    _ => Mode::Apart,
                },
                groups: Vec::new(),
                replicas: handlers
                    .iter()
                    .filter_map(|name| Some((name.clone(), replicas_of(name)?)))
                    .collect(),
                ..found.clone()
            },
        }
    }
}

/// State of a running measurement.
struct Run<'s> {
    scale: &'s Scale,
    driver: Driver<'s>,
    placements: PlacementSwitch,
    /// The variants, in the order of [`VARIANTS`].
    sides: Vec<Side>,
    /// Complete rounds, each with one block per variant.
    rounds: Vec<Vec<Block>>,
}

impl Run<'_> {
    /// Runs as many rounds as fit into the time limit, or until `stop`.
    async fn measure(&mut self, began: Instant) -> anyhow::Result<()> {
        let sides = self.sides.len();
        let seed = self.scale.options.seed;
        let order = rounds::order(self.scale.timing.rounds_max, sides, seed);
        let mut longest = Duration::ZERO;
        for round in order.chunks(sides) {
            let is_late = began.elapsed() + longest + RESERVE > self.scale.budget;
            if is_late && !self.rounds.is_empty() {
                break;
            }
            let start = Instant::now();
            let mut blocks = Vec::new();
            for block in round {
                match self.run_block(block.side).await? {
                    Some(result) => blocks.push((block.side, result)),
                    None => return Ok(()),
                }
            }
            blocks.sort_by_key(|(side, _)| *side);
            self.rounds
                .push(blocks.into_iter().map(|(_, block)| block).collect());
            longest = longest.max(start.elapsed());
        }
        Ok(())
    }

    /// Applies a variant and runs its closed loop. Returns `None` if `stop` came first.
    async fn run_block(&mut self, side: usize) -> anyhow::Result<Option<Block>> {
        let timing = self.scale.timing;
        let name = self.sides[side].name.clone();
        let label = format!("{name}, round {}", self.rounds.len() + 1);
        self.driver.phase(label.clone());
        if !self
            .placements
            .apply(side, &self.driver.api, self.driver.stop)
            .await?
        {
            return Ok(None);
        }
        let processes = NodeProcesses::new(&self.driver.api.nodes().await.context("list the nodes")?)?;
        let seed = rounds::round_seed(self.scale.options.seed, self.rounds.len());
        self.driver.set_up().await?;
        let from = Instant::now() + timing.warmup;
        let usage = processes.usage_between(from, from + timing.block, self.driver.stop);
        let (outcome, usage) = tokio::join!(
            self.driver.closed_loop(label, seed, timing.warmup, timing.block),
            usage
        );
        let (outcome, Some(usage)) = (outcome?, usage) else {
            return Ok(None);
        };
        let recorder = &outcome.recorder;
        let answered = recorder.requests - recorder.errors;
        if answered == 0 {
            bail!("no request succeeded with {name}: {}", recorder.failure_text());
        }
        let usage = usage.with_context(|| format!("read the CPU time of {name}"))?;
        let api_seconds = outcome.after.api_cpu_seconds_since(&outcome.before);
        Ok(Some(Block {
            answered,
            errors: recorder.errors,
            seconds: timing.block.as_secs_f64(),
            usage: usage.without_api(api_seconds.unwrap_or_default()),
            memory_bytes: outcome.after.memory.map(|memory| memory.bytes),
            others: outcome.after.other_processes_since(&outcome.before),
        }))
    }
}

#[cfg(test)]
mod tests;
