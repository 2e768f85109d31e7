//! Compares several placements of the same handlers under the same load, with a verdict.
//!
//! First measures the capacity of each side twice (closed loop). Then runs open-loop blocks in ABBA order, each at
//! several shares of the smallest capacity, or at given rates. A block starts after the API reports that the placement is
//! applied, plus a warm-up whose requests are answered. The comparison ends when its answer is precise, or at its time
//! limit. The original placement is always restored at the end, also after an error.

mod bare_round_trip;
mod capacities;
mod caveats;
mod knee_search;
mod report;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use load_generator::open_loop::{self, OpenLoopPlan};
use load_generator::progress::{Event, Sink};
use load_generator::stop::Stop;
use load_model::schedule::Arrivals;

use crate::experiments::driver::Driver;
use crate::experiments::run::Options;
use crate::format::significant;
use crate::node::placement::{PlacementSwitch, Side, restore_note, with_restore_error};
use crate::node::policies::FallbackCounter;
use crate::node::query_counter::{QueryCounter, QueryCounts};
use crate::node::server_stats::StatsReader;
use crate::reports::focus::Focus;
use crate::reports::plan::{ComparisonPlan, Load};
use crate::reports::report::Report;
use crate::reports::report::levels;
use crate::reports::threshold::Threshold;
use crate::statistics::knee::{self, Slo};
use crate::statistics::rounds::{self, Block, ComparisonTiming, RoundPlan};
use crate::statistics::totals::PlacementTotals;

/// Time reserved for the last responses, the restore and the report.
const RESERVE: Duration = Duration::from_secs(4);
/// Usual time of a placement change, until one is measured.
const SWITCH_USUAL: Duration = Duration::from_millis(300);
/// Usual number of probes in the search for a knee.
const PROBES_USUAL: u32 = 8;
/// Number of rounds in which statements are counted. Each reading waits for a report of every node.
const COUNTED_ROUNDS: usize = 2;
/// Time after a block in which late operations are still sent, so that an overloaded placement does not use up the time
/// of the others.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Operations that are sent at once to new processes. A handler starts a further instance only when calls overlap, which
/// at a low rate would first happen in a recorded block.
const BURST: f64 = 4.0;
const BURST_OF_KNEE: f64 = 16.0;
const BURST_TIME: Duration = Duration::from_millis(1);

#[derive(Debug, Clone)]
pub struct Compare {
    /// Options that every run has.
    pub options: Options,
    /// The sides to compare. The first is the base.
    pub sides: Vec<Side>,
    /// Loads, in requests per second. If empty, they are shares of the smallest capacity.
    pub rates_per_s: Vec<f64>,
    /// Latency limit. If set, the comparison searches the highest rate at which each side meets it.
    pub slo: Option<Slo>,
    /// Time limit of the whole comparison.
    pub budget: Duration,
    /// Durations of warm-ups, measurements and blocks.
    pub timing: ComparisonTiming,
    /// What the comparison spends its time on. The scenario of the options has its weights.
    pub focus: Option<Focus>,
    /// Loads and rounds of an earlier comparison. Without them, they follow from the capacities and the time limit.
    pub repeated: Option<ComparisonPlan>,
}

impl Compare {
    /// Says how long the comparison takes. `has_focus` is true if it will measure at one rate.
    pub fn describe_length(&self, has_focus: bool) -> String {
        let timing = self.timing;
        let sides = self.sides.len();
        let capacities = (SWITCH_USUAL + timing.capacity_warmup + timing.capacity) * 2 * sides as u32;
        let (search, loads) = match (self.rates_per_s.len(), &self.slo) {
            (0, Some(_)) => (
                capacities + timing.probe * PROBES_USUAL * sides as u32,
                knee::SHARES.len(),
            ),
            (0, None) if !has_focus => (capacities, levels::SHARES.len()),
            (rates, _) => (Duration::ZERO, rates.max(1)),
        };
        let least = timing.layout(Duration::ZERO, SWITCH_USUAL, sides, &vec![0.0; loads]);
        let blocks = least.block * (least.rounds * sides * loads) as u32;
        let shortest = search + blocks + timing.overhead(least.rounds, SWITCH_USUAL, sides, loads) + RESERVE;
        if shortest > self.budget {
            format!(
                "this takes about {} s, because an interval needs {} rounds",
                shortest.as_secs(),
                least.rounds
            )
        } else {
            format!(
                "this takes at most {} s, and less if the answer is clear sooner",
                self.budget.as_secs()
            )
        }
    }

    /// Makes the comparison spend its time on the operations that use the moved handlers. Unless rates or a latency
    /// limit are given, it measures at one low rate.
    pub async fn focus_on_moved_handlers(&mut self, stop: &Stop, sink: &Sink) -> anyhow::Result<()> {
        sink(&Event::Phase(
            "finding the operations that use the moved handlers".to_owned(),
        ));
        let began = Instant::now();
        let found = stop.or_stopped(Focus::find(&self.options, &self.sides)).await;
        let (focus, rate_per_s) = found.context("stopped before the first measurement")??;
        if self.rates_per_s.is_empty() && self.slo.is_none() {
            self.rates_per_s.push(rate_per_s);
        }
        self.options.scenario = focus.apply(&self.options.scenario);
        self.focus = Some(focus);
        self.budget = self.budget.saturating_sub(began.elapsed());
        Ok(())
    }
}

/// Runs the comparison, restores the placement and returns the report.
pub async fn run(compare: &Compare, stop: &Stop, sink: &Sink) -> anyhow::Result<Report> {
    if compare.sides.len() < 2 {
        bail!("a comparison needs at least two placements");
    }
    let began = Instant::now();
    let (driver, found) = Driver::with_placement(&compare.options, stop, sink).await?;
    let operations = compare.options.scenario.operation_names();
    let sides = compare.sides.len();
    let mut run = Run {
        compare,
        driver,
        placements: PlacementSwitch::new(&compare.sides, found),
        loads: Vec::new(),
        held: vec![f64::INFINITY; sides],
        ceilings: vec![f64::INFINITY; sides],
        generator_limits: vec![None; sides],
        capacities: compare
            .sides
            .iter()
            .map(|side| PlacementTotals::new(&side.name, operations.len()))
            .collect(),
        operations,
        totals: Vec::new(),
        queries: vec![QueryCounts::default(); sides],
    };
    // The setup of many users could use up the time limit.
    let preparation = began.elapsed();
    run.driver.set_up().await?;
    let fallbacks = FallbackCounter::start(run.driver.meter.api(), &[]).await;
    let measured = run.measure(Instant::now() - preparation).await;
    run.driver.notes.extend(fallbacks.note(&run.driver.api).await);
    let restored = run.placements.restore(&run.driver.api, sink).await;
    let layout = with_restore_error(measured, &restored)?;
    run.read_calls().await;
    run.driver.notes.extend(restore_note(restored));
    // Any program would pay for an emulated network too, and a bare round trip does not pass through it.
    let is_emulated = run.placements.emulates_network();
    let mut report = run.report(layout);
    if !is_emulated {
        bare_round_trip::add_to(&mut report).await;
    }
    Ok(report)
}

/// State of a running comparison.
struct Run<'c> {
    compare: &'c Compare,
    driver: Driver<'c>,
    /// Names of the operations.
    operations: Vec<String>,
    placements: PlacementSwitch,
    loads: Vec<Load>,
    /// Highest rate that each side held in the search for its knee, else infinite.
    held: Vec<f64>,
    /// Lowest rate that each side failed in the search for its knee, else its capacity or infinite.
    ceilings: Vec<f64>,
    /// For each side whose knee may be higher, the reason why the load generator was the bottleneck.
    generator_limits: Vec<Option<String>>,
    /// Totals of each side with only its capacity.
    capacities: Vec<PlacementTotals>,
    /// Totals of each side at each load.
    totals: Vec<Vec<PlacementTotals>>,
    /// Statements and requests in the blocks of each side.
    queries: Vec<QueryCounts>,
}

impl Run<'_> {
    async fn measure(&mut self, began: Instant) -> anyhow::Result<RoundPlan> {
        let sides = self.compare.sides.len();
        let has_loads = self.compare.repeated.is_some() || !self.compare.rates_per_s.is_empty();
        let mut thresholds = self.driver.options.thresholds.iter();
        // Otherwise the loads follow from the capacities, so these are measured in any case.
        if has_loads && thresholds.any(Threshold::is_of_capacity) {
            self.measure_capacities().await?;
        }
        let layout = match &self.compare.repeated {
            Some(plan) => self.adopt(plan),
            None => self.plan_rounds(began).await?,
        };
        if self.driver.stop.is_stopped() {
            return Ok(layout);
        }
        let rates: Vec<String> = self
            .loads
            .iter()
            .map(|load| significant(load.rate_per_s))
            .collect();
        self.driver.phase(format!(
            "{} requests/s, up to {} rounds of {sides} placements, {:.1} s per load",
            rates.join(", "),
            layout.rounds,
            layout.block.as_secs_f64()
        ));
        self.run_rounds(layout, began).await
    }

    /// Runs rounds until the answer is precise or the time is over. Returns the plan with the rounds that ran.
    async fn run_rounds(&mut self, layout: RoundPlan, began: Instant) -> anyhow::Result<RoundPlan> {
        let sides = self.compare.sides.len();
        let mut counter = QueryCounter::start(self.driver.meter.api()).await;
        let blocks = rounds::order(layout.rounds, sides, self.driver.options.seed);
        for (round, blocks) in blocks.chunks(sides).enumerate() {
            let round_began = Instant::now();
            for block in blocks {
                let goes_on = self.run_block(*block, layout).await?;
                if round < COUNTED_ROUNDS {
                    counter
                        .add_to(&self.driver.api, &mut self.queries[block.side])
                        .await;
                }
                if !goes_on {
                    return Ok(layout);
                }
            }
            let rounds = round + 1;
            let is_late = began.elapsed() + round_began.elapsed() + RESERVE > self.compare.budget;
            let may_end = self.compare.repeated.is_none() && rounds >= self.compare.timing.look_rounds;
            if may_end && (is_late || (layout.is_look(rounds) && self.is_precise(layout))) {
                return Ok(RoundPlan { rounds, ..layout });
            }
        }
        Ok(layout)
    }

    /// Takes loads and rounds from an earlier comparison.
    fn adopt(&mut self, plan: &ComparisonPlan) -> RoundPlan {
        self.loads.clone_from(&plan.loads);
        let limits = plan.rate_limits.iter();
        self.held = limits.map(|limit| limit.unwrap_or(f64::INFINITY)).collect();
        self.ceilings.clone_from(&self.held);
        self.totals = vec![self.capacities.clone(); self.loads.len()];
        RoundPlan {
            rounds: plan.rounds,
            looks: 1,
            block: Duration::from_nanos(plan.block_ns),
        }
    }

    /// Finds the loads, and the number of rounds that fit into the time limit.
    async fn plan_rounds(&mut self, began: Instant) -> anyhow::Result<RoundPlan> {
        self.loads = match (self.compare.rates_per_s.as_slice(), &self.compare.slo) {
            ([], None) => levels::for_capacity(self.measure_capacities().await?),
            ([], Some(slo)) => self.bracket_knees(slo).await?,
            (rates, _) => levels::for_rates(rates),
        };
        if self.placements.usual_switch().is_zero() {
            self.apply_each_side().await?;
        }
        self.totals = vec![self.capacities.clone(); self.loads.len()];
        let readings = (COUNTED_ROUNDS * self.compare.sides.len() + 1) as u32;
        let counting = QueryCounter::reading_time(&self.driver.api).await * readings;
        let switch_time = self.placements.usual_switch();
        let left = self
            .compare
            .budget
            .saturating_sub(began.elapsed() + counting + RESERVE);
        let rates = Vec::from_iter(self.loads.iter().map(|load| load.rate_per_s));
        let mut timing = self.compare.timing;
        if self.compare.slo.is_some() {
            // More time makes each measurement longer, because a knee needs a precise tail at every load.
            timing.looks_max = 1;
        }
        Ok(timing.layout(left, switch_time, self.compare.sides.len(), &rates))
    }

    /// Applies every side once, because the number of rounds depends on the time that this takes.
    async fn apply_each_side(&mut self) -> anyhow::Result<()> {
        for side in 0..self.compare.sides.len() {
            if !self.apply_side(side).await? {
                break;
            }
        }
        Ok(())
    }

    /// Runs one block at every load. Returns false if the comparison must end.
    async fn run_block(&mut self, block: Block, layout: RoundPlan) -> anyhow::Result<bool> {
        let timing = self.compare.timing;
        let is_switch = self.placements.is_switch(block.side);
        if !self.apply_side(block.side).await? {
            return Ok(false);
        }
        let seed = self.driver.options.seed;
        let order = rounds::load_order(self.loads.len(), seed, block.round);
        let held = self.held[block.side];
        let measured: Vec<usize> = order
            .into_iter()
            .filter(|load| levels::is_measured(&self.loads[*load], held))
            .collect();
        for (position, load) in measured.into_iter().enumerate() {
            let rate_per_s = self.loads[load].rate_per_s;
            let label = format!(
                "{}, round {} of {}, {}/s",
                self.compare.sides[block.side].name,
                block.round + 1,
                layout.rounds,
                significant(rate_per_s)
            );
            if is_switch && position == 0 {
                let length = timing.switch_warmup.saturating_sub(timing.block_warmup);
                self.warm_up(rate_per_s, length).await?;
            }
            let plan = OpenLoopPlan {
                seed: rounds::schedule_seed(seed, block.round, load),
                ..self.block(&label, rate_per_s, timing.block_warmup, layout.block)
            };
            let outcome = self.driver.open_loop(&plan).await?;
            self.totals[load][block.side].add_block(&outcome, block.round);
            if self.driver.stop.is_stopped() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns an open loop that ends soon after its time, also if the placement is overloaded.
    fn block(&self, label: &str, rate_per_s: f64, warmup: Duration, duration: Duration) -> OpenLoopPlan {
        OpenLoopPlan {
            drain_max: Some(DRAIN_MAX),
            ..self.driver.plan(label, rate_per_s, warmup, duration)
        }
    }

    /// Applies the placement of a side, and makes it start its instances. Returns false if `stop` came first.
    async fn apply_side(&mut self, side: usize) -> anyhow::Result<bool> {
        let goes_on = self
            .placements
            .apply(side, &self.driver.api, self.driver.stop)
            .await?;
        if goes_on {
            let operations = if self.compare.slo.is_some() { BURST_OF_KNEE } else { BURST };
            let requests = operations * self.driver.options.scenario.mean_steps();
            self.warm_up(requests / BURST_TIME.as_secs_f64(), BURST_TIME)
                .await?;
        }
        Ok(goes_on)
    }

    /// Sends requests to processes that have just started, and waits for all responses. So no request of a block waits
    /// behind those of a slow start.
    async fn warm_up(&self, rate_per_s: f64, length: Duration) -> anyhow::Result<()> {
        let plan = OpenLoopPlan {
            arrivals: Arrivals::Constant,
            ..self.block("warm-up", rate_per_s, length, Duration::ZERO)
        };
        // Nothing is recorded, so the usage of the server does not matter.
        open_loop::run(
            &plan,
            &mut StatsReader::client_only(),
            self.driver.stop,
            self.driver.sink,
        )
        .await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
