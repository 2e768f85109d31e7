//! Compares several placements of the same handlers under the same load, with a verdict.
//!
//! Tries each side, and then runs open-loop blocks in ABBA order, at given rates or at a low one that suits the slowest
//! side. A block starts when its placement is applied and warm. The rounds end when their answer is precise, or at the
//! time limit. Without rates or a focus, a first answer is announced early, and capacities and higher loads follow.
//! A round counts only if nobody has changed the node until its end. All that takes time is behind `Blocks`.

mod bare_round_trip;
mod blocks;
mod capacities;
mod caveats;
mod knee_search;
mod planning;
mod report;
mod warm_up;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cleave_load_generator::open_loop::OpenLoopPlan;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::Stop;
use cleave_protocol::HandlerName;
use cleave_protocol::api::experiments::Overlay;
use cleave_report::format::significant;

use self::blocks::{Blocks, NodeBlocks};
use crate::experiments::driver::{Driver, Outcome};
use crate::experiments::run::Options;
use crate::node::lease::Lease;
use crate::node::policies::FallbackCounter;
use crate::node::query_counter::{QueryCounter, QueryCounts};
use crate::node::side::Side;
use crate::reports::focus::Focus;
use crate::reports::plan::{ComparisonPlan, Load, Stage};
use crate::reports::report::Report;
use crate::reports::report::levels;
use crate::reports::threshold::Threshold;
use crate::statistics::knee::Slo;
use crate::statistics::rounds::{self, Block, ComparisonTiming};
use crate::statistics::totals::PlacementTotals;

/// Time reserved for the last responses, the traces and the report.
const RESERVE: Duration = Duration::from_secs(4);
/// Number of rounds in which statements are counted. Each reading waits for a report of every node.
const COUNTED_ROUNDS: usize = 2;
/// Number of rounds beyond the plan that make up for those in which the main operation happened to be rare.
const EXTRA_ROUNDS_MAX: usize = 3;
/// Time after a block in which late operations are still sent, so that an overloaded placement does not use up the time
/// of the others.
const DRAIN_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub struct Compare {
    /// Options that every run has.
    pub options: Options,
    /// The sides to compare. The first is the base.
    pub sides: Vec<Side>,
    /// Loads, in requests per second. If empty, they follow from the speed of the slowest side.
    pub rates_per_s: Vec<f64>,
    /// Latency limit. If set, the comparison searches the highest rate at which each side meets it.
    pub slo: Option<Slo>,
    /// Time limit of the whole comparison.
    pub budget: Duration,
    /// Durations of warm-ups, measurements and blocks.
    pub timing: ComparisonTiming,
    /// What the comparison spends its time on. The scenario of the options has its weights.
    pub focus: Option<Focus>,
    /// The focus of the run with which this one will be compared. Both must send the same mix.
    pub baseline_focus: Option<Focus>,
    /// Loads and rounds of an earlier comparison. Without them, they follow from trials and the time limit.
    pub repeated: Option<ComparisonPlan>,
}

impl Compare {
    /// Returns true if capacities and higher loads follow a first answer.
    fn has_first_answer(&self) -> bool {
        self.rates_per_s.is_empty() && self.slo.is_none() && self.focus.is_none() && self.repeated.is_none()
    }

    /// Makes the comparison spend its time on the operations that use the moved handlers. Unless rates or a latency
    /// limit are given, it measures at one low rate. If handlers are `named`, only these count as moved.
    pub async fn focus_on_moved_handlers(
        &mut self,
        named: &[HandlerName],
        stop: &Stop,
        sink: &Sink,
    ) -> anyhow::Result<()> {
        sink(&Event::Phase(
            "finding the operations that use the moved handlers".to_owned(),
        ));
        let began = Instant::now();
        let found = stop
            .or_stopped(Focus::find(&self.options, &self.sides, named))
            .await;
        let mut focus = found.context("stopped before the first measurement")??;

        let is_same = |earlier: &&Focus| {
            earlier.operations == focus.operations && earlier.weights.len() == focus.weights.len()
        };
        if let Some(earlier) = self.baseline_focus.as_ref().filter(is_same) {
            focus.weights.clone_from(&earlier.weights);
        }
        self.options.scenario = focus.apply(&self.options.scenario);
        self.focus = Some(focus);
        self.budget = self.budget.saturating_sub(began.elapsed());
        Ok(())
    }
}

/// Runs the comparison and returns the report.
pub async fn run(compare: &Compare, lease: &Lease) -> anyhow::Result<Report> {
    if compare.sides.len() < 2 {
        bail!("a comparison needs at least two placements");
    }
    let began = Instant::now();
    let driver = Driver::new(&compare.options, &lease.stop, &lease.sink).await?;
    announce_unused_network(compare, &driver).await?;
    let blocks = NodeBlocks::new(compare, lease, &driver.api).await?;
    let mut run = Run::new(compare, driver, blocks);

    // The setup of many users could use up the time limit.
    let preparation = began.elapsed();
    run.driver.set_up().await?;
    let fallbacks = FallbackCounter::start(run.driver.meter.api(), &[]).await;
    run.measure(Instant::now() - preparation).await?;
    run.driver.notes.extend(fallbacks.note(&run.driver.api).await);
    run.driver.notes.append(&mut run.blocks.placements.notes);

    // If this fails, the end of the lease does it.
    let _ = lease.set_overlay(&Overlay::default()).await;
    run.read_calls().await;
    let mut report = run.report();
    // Any program would pay for an emulated network too, and a bare round trip does not pass through it.
    if !run.blocks.placements.emulates_network() {
        bare_round_trip::add_to(&mut report).await;
    }
    Ok(report)
}

/// Tells the user if no side has the transport settings with which the node runs.
async fn announce_unused_network(compare: &Compare, driver: &Driver<'_>) -> anyhow::Result<()> {
    let status = driver.api.placement().await.context("read the placement")?;
    let network = status.desired.transport_options();
    let is_plain = |side: &Side| side.placement.transport_options().is_empty();
    if !network.is_empty() && compare.sides.iter().all(is_plain) {
        (driver.sink)(&Event::Notice(format!(
            "The compared placements do not have the current `+{network}`. Append it to a name to measure with it."
        )));
    }
    Ok(())
}

/// Returns an open loop that ends soon after its time, also if the placement is overloaded.
fn block_plan(
    driver: &Driver<'_>,
    label: &str,
    rate_per_s: f64,
    warmup: Duration,
    duration: Duration,
) -> OpenLoopPlan {
    OpenLoopPlan {
        drain_max: Some(DRAIN_MAX),
        ..driver.plan(label, rate_per_s, warmup, duration)
    }
}

/// What a block has measured at one load, until its round counts.
struct Measured {
    block: Block,
    load: usize,
    outcome: Outcome,
}

/// State of a running comparison.
struct Run<'c, B> {
    compare: &'c Compare,
    driver: Driver<'c>,
    /// Names of the operations.
    operations: Vec<String>,
    blocks: B,
    /// The focus with the weights that the rounds use.
    focus: Option<Focus>,
    owes_first_answer: bool,
    /// Index of the operation that changed most in the trial, among those that can get enough samples.
    main_operation: Option<usize>,
    /// Indexes of the operations that would make each warm-up long, although hardly any block has them.
    rare_and_slow: Vec<usize>,
    loads: Vec<Load>,
    /// The stages that are planned so far. Those that have ended have the number of rounds that ran.
    stages: Vec<Stage>,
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

impl<'c, B: Blocks> Run<'c, B> {
    fn new(compare: &'c Compare, driver: Driver<'c>, blocks: B) -> Self {
        let operations = compare.options.scenario.operation_names();
        let sides = compare.sides.len();
        Self {
            compare,
            driver,
            blocks,
            focus: compare.focus.clone(),
            owes_first_answer: compare.has_first_answer(),
            main_operation: None,
            rare_and_slow: Vec::new(),
            loads: Vec::new(),
            stages: Vec::new(),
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
        }
    }

    async fn measure(&mut self, began: Instant) -> anyhow::Result<()> {
        let compare = self.compare;
        let end = began + compare.budget.saturating_sub(RESERVE);
        if compare.has_first_answer() {
            return self.answer_and_go_on(began + (end - began) / 2, end).await;
        }

        let is_searching = compare.slo.is_some() && compare.repeated.is_none();
        // The search for knees measures them in any case.
        if !is_searching && compare.options.thresholds.iter().any(Threshold::is_of_capacity) {
            self.measure_capacities().await?;
        }

        match (&compare.repeated, &compare.slo) {
            (Some(plan), _) => self.adopt(plan),
            (None, Some(slo)) => {
                let loads = self.bracket_knees(slo).await?;
                self.plan_long_blocks(loads, end).await;
            }
            (None, None) => self.plan_for_main_operation(end).await?,
        }
        for stage in 0..self.stages.len() {
            self.run_stage(stage, end).await?;
        }
        Ok(())
    }

    /// Measures and announces the latency at a low rate. Then measures the capacities, and the latency at shares of the
    /// smallest one.
    async fn answer_and_go_on(&mut self, answer_due: Instant, end: Instant) -> anyhow::Result<()> {
        self.plan_for_main_operation(answer_due).await?;
        self.run_stage(0, answer_due).await?;
        if self.driver.stop.is_stopped() {
            return Ok(());
        }

        let mut loads = levels::for_capacity(self.measure_capacities().await?);
        loads.retain(|load| load.rate_per_s > self.loads[0].rate_per_s);
        if !loads.is_empty() && !self.driver.stop.is_stopped() {
            self.plan_long_blocks(loads, end).await;
            self.run_stage(1, end).await?;
        }
        Ok(())
    }

    /// Runs the rounds of a stage until the answer is precise or the time is over.
    async fn run_stage(&mut self, index: usize, end: Instant) -> anyhow::Result<()> {
        let stage = self.stages[index].clone();
        let sides = self.compare.sides.len();
        let look_rounds = self.compare.timing.look_rounds;
        let is_repeated = self.compare.repeated.is_some();
        let rounds_max = stage.layout.rounds + if is_repeated { 0 } else { EXTRA_ROUNDS_MAX };

        let blocks = rounds::order(rounds_max, sides, self.driver.options.seed);
        for (rounds, blocks) in (1..).zip(blocks.chunks(sides)) {
            let round_began = self.blocks.now();
            if !self.run_round(blocks, &stage).await? {
                return Ok(());
            }

            let now = self.blocks.now();
            let is_over = rounds >= stage.layout.rounds || now + (now - round_began) > end;
            let is_look = rounds % self.compare.timing.rounds_per_look(stage.layout) == 0;
            if self.owes_first_answer && rounds >= look_rounds && (is_look || is_over) {
                self.owes_first_answer = !self.announce_answer(is_over || self.is_precise());
            }

            let may_end = !is_repeated && rounds >= look_rounds && (index > 0 || self.has_enough_samples());
            if rounds == rounds_max || (may_end && (is_over || (is_look && self.is_precise()))) {
                self.stages[index].layout.rounds = rounds;
                break;
            }
        }
        Ok(())
    }

    /// Runs one block of each side. Returns false if the comparison must end.
    async fn run_round(&mut self, blocks: &[Block], stage: &Stage) -> anyhow::Result<bool> {
        let queries = self.queries.clone();
        let mut round = Vec::new();
        for block in blocks {
            if !self.run_block(*block, stage, &mut round).await? {
                break;
            }
        }

        if !self.blocks.is_undisturbed().await {
            self.queries = queries;
            return Ok(false);
        }
        for Measured { block, load, outcome } in round {
            self.totals[load][block.side].add_block(&outcome, block.round);
        }
        Ok(!self.driver.stop.is_stopped())
    }

    /// Runs one block at every load of a stage. Returns false if the comparison must end.
    async fn run_block(
        &mut self,
        block: Block,
        stage: &Stage,
        round: &mut Vec<Measured>,
    ) -> anyhow::Result<bool> {
        let seed = self.driver.options.seed;
        let order = rounds::load_order(stage.loads.len(), seed, block.round).into_iter();
        let measured: Vec<usize> = order
            .map(|position| stage.loads.start + position)
            .filter(|load| levels::is_measured(&self.loads[*load], self.held[block.side]))
            .collect();
        let highest = measured.iter().max().map(|load| self.loads[*load].rate_per_s);
        if !self.apply_side(block.side, highest).await? {
            return Ok(false);
        }

        // The warm-up has another mix, so its statements must not count.
        let is_counted = stage.loads.start == 0 && block.round < COUNTED_ROUNDS;
        let mut counter = QueryCounter::start(self.driver.meter.api().filter(|_| is_counted)).await;

        for load in measured {
            let rate_per_s = self.loads[load].rate_per_s;
            let label = format!(
                "{}, round {} of {}, {}/s",
                self.compare.sides[block.side].name,
                block.round + 1,
                stage.layout.rounds.max(block.round + 1),
                significant(rate_per_s)
            );
            let plan = OpenLoopPlan {
                seed: rounds::schedule_seed(seed, block.round, load),
                ..block_plan(
                    &self.driver,
                    &label,
                    rate_per_s,
                    self.compare.timing.block_warmup,
                    stage.layout.block,
                )
            };
            let outcome = self.blocks.open_loop(&mut self.driver, &plan).await?;
            round.push(Measured { block, load, outcome });
            if self.driver.stop.is_stopped() {
                break;
            }
        }
        counter
            .add_to(&self.driver.api, &mut self.queries[block.side])
            .await;
        Ok(!self.driver.stop.is_stopped())
    }

    /// Applies a side and warms it up, for a rate if that is known. Returns false if the stop came first.
    async fn apply_side(&mut self, side: usize, rate_per_s: Option<f64>) -> anyhow::Result<bool> {
        let all = 0..self.operations.len();
        let warmed = Vec::from_iter(all.filter(|operation| !self.rare_and_slow.contains(operation)));
        self.blocks
            .prepare(&mut self.driver, side, rate_per_s, &warmed)
            .await
    }
}

#[cfg(test)]
mod simulated_tests;
#[cfg(test)]
mod tests;
