//! Measures what replicas of one handler bring, against replicas of the whole application.
//!
//! A closed loop runs on five sides: one process, one process per handler, and replicas of one handler, of every handler
//! and of the monolith. The result is the throughput per core. It is valid even if the machine has too few cores to run
//! all replicas side by side. All sides start and warm up once. A closed loop loads the machine, so they then work one
//! at a time, in ABBA order.

mod cpu_usage;
mod dedicated;
mod report;

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cleave_load_generator::capacity::CapacityOutcome;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{HandlerName, suggest};

use self::cpu_usage::{CpuUsage, NodeProcesses};
use crate::experiments::driver::Driver;
use crate::experiments::run::Options;
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::server_stats::ServerStats;
use crate::node::side::Side;
use crate::node::sides::Sides;
use crate::reports::plan::ScalePlan;
use crate::reports::report::Report;
use crate::reports::report::warnings::ERRORS_MAX;
use crate::reports::scale::{VARIANTS, Variant};
use crate::statistics::rounds;
use crate::statistics::totals::PlacementTotals;

/// Time reserved for the end of the lease.
const RESERVE: Duration = Duration::from_secs(3);
const ROUNDS_MAX: usize = 12;
/// Longest unrecorded time at the start of a block, in which the users fall out of step.
const LEAD_IN_MAX: Duration = Duration::from_millis(500);
/// Largest number of closed loops that warm up a side.
const WARM_UP_PASSES_MAX: usize = 4;
const STOPPED: &str = "stopped before every placement was measured once";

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
}

/// Measures all variants and returns the report.
pub async fn run(options: &Options, plan: &ScalePlan, lease: &Lease) -> anyhow::Result<Report> {
    let began = Instant::now();
    let api = Api::new(&options.server);
    if api.is_remote() {
        bail!(
            "--scale reads the CPU time of the server's processes; run it on the machine of the server, with \
             an address of the API there that begins with `http:`"
        );
    }
    let status = api.placement().await.context("read the placement")?;
    let running = status.handlers.iter().filter(|(_, place)| !place.is_stopped());
    let handlers = Vec::from_iter(running.map(|(name, _)| name.clone()));
    plan.check(&handlers)?;

    let sides = VARIANTS.map(|variant| plan.side(variant, &handlers, &status.desired));
    let driver = Driver::of_experiment(options, lease).await?;
    driver.set_up().await?;
    driver.phase("starting the processes of all placements".to_owned());
    let mut running = Sides::new(lease, &api, &sides).await?;
    ensure!(running.start().await?, STOPPED);

    let operations = options.scenario.operations.len();
    let mut run = Run {
        plan,
        lease,
        side_drivers: (0..sides.len())
            .map(|side| driver.of_side(&running, side))
            .collect(),
        driver,
        totals: sides
            .iter()
            .map(|side| PlacementTotals::new(&side.name, operations))
            .collect(),
        sides: sides.to_vec(),
        rounds: Vec::new(),
    };
    run.warm_up().await?;
    run.measure(began).await?;
    ensure!(!run.rounds.is_empty(), STOPPED);
    Ok(run.report())
}

impl ScalePlan {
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
            Variant::OneHandler | Variant::Everything | Variant::Monolith => Some(replicas),
        };
        let name = match variant {
            Variant::Unsplit => "one process".to_owned(),
            Variant::OneOfEach => "one of each".to_owned(),
            Variant::OneHandler => format!("{replicas} × {handler}"),
            Variant::Everything => format!("{replicas} × everything"),
            Variant::Monolith => format!("{replicas} × monolith"),
        };
        let (mode, groups) = match variant {
            Variant::Unsplit => (Mode::Together, Vec::new()),
            Variant::Monolith => (Mode::Groups, vec![handlers.to_vec()]),
            Variant::OneOfEach | Variant::OneHandler | Variant::Everything => (Mode::Apart, Vec::new()),
        };

        let replicas = handlers
            .iter()
            .filter_map(|name| Some((name.clone(), replicas_of(name)?)));
        let placement = Placement {
            mode,
            groups,
            replicas: replicas.collect(),
            ..found.clone()
        };
        Side::new(name, placement)
    }
}

/// State of a running measurement.
struct Run<'s> {
    plan: &'s ScalePlan,
    lease: &'s Lease,
    driver: Driver<'s>,
    /// Send to one side each.
    side_drivers: Vec<Driver<'s>>,
    /// The requests of each side in the complete rounds.
    totals: Vec<PlacementTotals>,
    /// The variants, in the order of [`VARIANTS`].
    sides: Vec<Side>,
    /// Complete rounds, each with one block per variant.
    rounds: Vec<Vec<Block>>,
}

impl Run<'_> {
    /// Runs the closed loop on each side until hardly a request fails. A side sheds requests while its handlers start
    /// the instances for so many users.
    async fn warm_up(&mut self) -> anyhow::Result<()> {
        let length = Duration::from_nanos(self.plan.warmup_ns);
        for (side, driver) in self.sides.iter().zip(&mut self.side_drivers) {
            let label = format!("{}, warm-up", side.name);
            driver.phase(label.clone());
            for _ in 0..WARM_UP_PASSES_MAX {
                ensure!(!driver.stop.is_stopped(), STOPPED);
                let pass = driver.closed_loop(label.clone(), driver.options.seed, Duration::ZERO, length);
                let recorder = pass.await?.recorder;
                if recorder.errors as f64 <= ERRORS_MAX * recorder.requests as f64 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Runs as many rounds as fit into the time limit, or until `stop`.
    async fn measure(&mut self, began: Instant) -> anyhow::Result<()> {
        let sides = self.sides.len();
        let seed = self.driver.options.seed;
        let order = rounds::order(ROUNDS_MAX, sides, seed);
        let mut longest = Duration::ZERO;
        for round in order.chunks(sides) {
            let is_late = began.elapsed() + longest + RESERVE > Duration::from_nanos(self.plan.budget_ns);
            if is_late && !self.rounds.is_empty() {
                break;
            }
            let start = Instant::now();
            let mut blocks = Vec::new();
            for block in round {
                match self.run_block(block.side).await {
                    Ok(Some(result)) => blocks.push((block.side, result)),
                    Err(error) if self.lease.is_undisturbed().await => return Err(error),
                    Ok(None) | Err(_) => return Ok(()),
                }
            }
            if !self.lease.is_undisturbed().await {
                return Ok(());
            }

            blocks.sort_by_key(|(side, _)| *side);
            for (side, (block, outcome)) in &blocks {
                self.totals[*side].add_closed_block(outcome, block.seconds);
            }
            self.rounds
                .push(blocks.into_iter().map(|(_, (block, _))| block).collect());
            longest = longest.max(start.elapsed());
        }
        Ok(())
    }

    /// Runs the closed loop of a variant. Returns `None` if `stop` came first.
    async fn run_block(
        &mut self,
        side: usize,
    ) -> anyhow::Result<Option<(Block, CapacityOutcome<ServerStats>)>> {
        let lead_in = LEAD_IN_MAX.min(Duration::from_nanos(self.plan.warmup_ns));
        let length = Duration::from_nanos(self.plan.block_ns);
        let name = &self.sides[side].name;
        let label = format!("{name}, round {}", self.rounds.len() + 1);
        let driver = &mut self.side_drivers[side];
        driver.phase(label.clone());

        let processes = NodeProcesses::new(&driver.api.nodes().await.context("list the nodes")?)?;
        let seed = rounds::round_seed(driver.options.seed, self.rounds.len());
        let others_before = self.driver.api.request_count().await?;
        let from = Instant::now() + lead_in;
        let usage = processes.usage_between(from, from + length, &self.lease.stop);
        let (outcome, usage) = tokio::join!(driver.closed_loop(label, seed, lead_in, length), usage);
        let (mut outcome, Some(usage)) = (outcome?, usage) else {
            return Ok(None);
        };

        // The CPU time of home counts here, and it includes the work for real requests.
        let others = self.driver.api.request_count().await?.zip(others_before);
        if let Some((traffic, (now, before))) = outcome.after.traffic.as_mut().zip(others) {
            traffic.other += now.saturating_sub(before);
        }

        let recorder = &outcome.recorder;
        let answered = recorder.requests - recorder.errors;
        if answered == 0 {
            bail!("no request succeeded with {name}: {}", recorder.failure_text());
        }
        let usage = usage.with_context(|| format!("read the CPU time of {name}"))?;
        let api_seconds = outcome.after.api_cpu_seconds_since(&outcome.before);
        let block = Block {
            answered,
            errors: recorder.errors,
            seconds: length.as_secs_f64(),
            usage: usage.without_api(api_seconds.unwrap_or_default()),
            memory_bytes: outcome.after.memory.map(|memory| memory.bytes),
        };
        Ok(Some((block, outcome)))
    }
}

#[cfg(test)]
mod tests;
