//! Compares several placements of the same handlers under the same load, with a verdict.
//!
//! First measures the capacity of each side twice (closed loop). Then runs open-loop blocks in ABBA order, each at
//! several shares of the smallest capacity, or at given rates. A block starts after the API reports that the placement is
//! applied, plus a warm-up whose requests are answered. The original placement is always restored at the end, also
//! after an error.

mod bare_round_trip;
mod capacities;
mod caveats;
mod knee_search;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::experiments::run::{Options, Prepared, check_thresholds, prepare};
use crate::generator::open_loop::{self, OpenLoopPlan};
use crate::generator::progress::{Event, Sink};
use crate::generator::recorder::nanos;
use crate::generator::worker_thread;
use crate::node::api::Api;
use crate::node::edges;
use crate::node::placement::{PlacementSwitch, Side, with_restore_error};
use crate::node::policies::FallbackCounter;
use crate::node::query_counter::{QueryCounter, QueryCounts};
use crate::node::server_stats::StatsReader;
use crate::reports::focus::Focus;
use crate::reports::plan::{ComparisonPlan, Load, Measurement, RunPlan};
use crate::reports::report::levels::{self, Level};
use crate::reports::report::{Comparison, PlacementResult, Report, SCHEMA};
use crate::reports::threshold::Threshold;
use crate::statistics::bottleneck::Generator;
use crate::statistics::knee::Slo;
use crate::statistics::rounds::{self, Block, ComparisonTiming, RoundPlan};
use crate::statistics::totals::PlacementTotals;
use crate::stop::Stop;
use caveats::caveats;

/// Time reserved for the last responses, the restore and the report.
const RESERVE: Duration = Duration::from_secs(3);
/// Time after a block in which late operations are still sent, so that an overloaded placement does not use up the time
/// of the others.
const DRAIN_MAX: Duration = Duration::from_secs(2);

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
    /// Makes the comparison spend its time on the operations that use the moved handlers. Unless rates or a latency
    /// limit are given, it measures at one low rate.
    pub async fn focus_on_moved_handlers(&mut self, stop: &Stop, sink: &Sink) -> anyhow::Result<()> {
        sink(&Event::Phase(
            "finding the operations that use the moved handlers".to_owned(),
        ));
        let (began, mut stop) = (Instant::now(), stop.clone());
        let (focus, rate_per_s) = tokio::select! {
            found = Focus::find(&self.options, &self.sides) => found?,
            () = stop.stopped() => bail!("stopped before the first measurement"),
        };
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
    let api = Api::new(&compare.options.server);
    let found = api.placement().await.context("read the placement")?.desired;
    let sampling = api.status().await.context("read the status")?.sampling;
    api.check_target(&compare.options.target).await?;
    let operations = compare.options.scenario.operations.len();
    let mut run = Run {
        compare,
        prepared: prepare(&compare.options).await?,
        meter: StatsReader::new(api),
        placements: PlacementSwitch::new(&compare.sides, found),
        stop,
        sink,
        threads: worker_thread::thread_count(),
        loads: Vec::new(),
        held: vec![f64::INFINITY; compare.sides.len()],
        generator_limits: vec![false; compare.sides.len()],
        capacities: compare
            .sides
            .iter()
            .map(|side| PlacementTotals::new(&side.name, operations))
            .collect(),
        totals: Vec::new(),
        queries: vec![QueryCounts::default(); compare.sides.len()],
        notes: Vec::new(),
    };
    // The setup of many users could use up the time limit.
    let preparation = began.elapsed();
    run.prepared
        .work
        .set_up_threads(compare.options.users, run.threads, stop, sink)
        .await?;
    let fallbacks = FallbackCounter::start_if(run.meter.api()).await;
    let measured = run.measure(Instant::now() - preparation).await;
    let api = run.meter.api().expect("a comparison has an API");
    run.notes.extend(fallbacks.note(api).await);
    let restored = run.placements.restore(api, sink).await;
    let layout = with_restore_error(measured, &restored)?;
    run.read_calls().await;
    if let Err(error) = restored {
        run.notes
            .push(format!("the original placement could not be restored: {error:#}"));
    }
    // Any program would pay for an emulated network too, and a bare round trip does not pass through it.
    let is_emulated = run.placements.emulates_network();
    let mut report = run.report(layout, sampling);
    if !is_emulated {
        bare_round_trip::add_to(&mut report).await;
    }
    Ok(report)
}

/// State of a running comparison.
struct Run<'c> {
    compare: &'c Compare,
    prepared: Prepared,
    meter: StatsReader,
    placements: PlacementSwitch,
    stop: &'c Stop,
    sink: &'c Sink,
    threads: usize,
    loads: Vec<Load>,
    /// Highest rate that each side held in the search for its knee, else infinite.
    held: Vec<f64>,
    /// True for each side whose knee may be higher, because the load generator was the bottleneck.
    generator_limits: Vec<bool>,
    /// Totals of each side with only its capacity.
    capacities: Vec<PlacementTotals>,
    /// Totals of each side at each load.
    totals: Vec<Vec<PlacementTotals>>,
    /// Statements and requests in the blocks of each side.
    queries: Vec<QueryCounts>,
    notes: Vec<String>,
}

impl Run<'_> {
    async fn measure(&mut self, began: Instant) -> anyhow::Result<RoundPlan> {
        let sides = self.compare.sides.len();
        let has_loads = self.compare.repeated.is_some() || !self.compare.rates_per_s.is_empty();
        let mut thresholds = self.compare.options.thresholds.iter();
        // Otherwise the loads follow from the capacities, so these are measured in any case.
        if has_loads && thresholds.any(Threshold::is_of_capacity) {
            self.measure_capacities().await?;
        }
        let layout = match &self.compare.repeated {
            Some(plan) => self.adopt(plan),
            None => self.plan_rounds(began).await?,
        };
        if self.stop.is_stopped() {
            return Ok(layout);
        }
        let rates: Vec<String> = self
            .loads
            .iter()
            .map(|load| crate::format::significant(load.rate_per_s))
            .collect();
        (self.sink)(&Event::Phase(format!(
            "{} requests/s, {} rounds of {sides} placements, {:.1} s per load",
            rates.join(", "),
            layout.rounds,
            layout.block.as_secs_f64()
        )));
        let mut counter = QueryCounter::start(self.meter.api()).await;
        for block in rounds::order(
            layout.rounds,
            sides,
            self.compare.options.seed,
            self.placements.active(),
        ) {
            let goes_on = self.run_block(block, layout).await?;
            let api = self.meter.api().expect("a comparison has an API");
            counter.add_to(api, &mut self.queries[block.side]).await;
            if !goes_on {
                break;
            }
        }
        Ok(layout)
    }

    /// Takes loads and rounds from an earlier comparison.
    fn adopt(&mut self, plan: &ComparisonPlan) -> RoundPlan {
        self.loads.clone_from(&plan.loads);
        let limits = plan.rate_limits.iter();
        self.held = limits.map(|limit| limit.unwrap_or(f64::INFINITY)).collect();
        self.totals = vec![self.capacities.clone(); self.loads.len()];
        RoundPlan {
            rounds: plan.rounds,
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
        if self.placements.longest_switch().is_zero() {
            self.apply_each_side().await?;
        }
        self.totals = vec![self.capacities.clone(); self.loads.len()];
        let api = self.meter.api().expect("a comparison has an API");
        let switch_time = self.placements.longest_switch() + QueryCounter::reading_time(api).await;
        let left = self
            .compare
            .budget
            .saturating_sub(began.elapsed() + switch_time + RESERVE);
        let mut timing = self.compare.timing;
        if self.compare.slo.is_some() {
            // More time makes each measurement longer, because a knee needs a precise tail at every load.
            timing.rounds_max = timing.rounds_min;
        }
        Ok(timing.layout(left, switch_time, self.compare.sides.len(), self.loads.len()))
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
        let options = &self.compare.options;
        let order = rounds::load_order(self.loads.len(), options.seed, block.round);
        let held = self.held[block.side];
        let measured = order
            .into_iter()
            .filter(|load| levels::is_measured(&self.loads[*load], held));
        let measured: Vec<usize> = measured.collect();
        for (position, load) in measured.into_iter().enumerate() {
            let rate_per_s = self.loads[load].rate_per_s;
            let plan = OpenLoopPlan {
                work: Arc::clone(&self.prepared.work),
                seed: rounds::schedule_seed(options.seed, block.round, load),
                arrivals: options.arrivals,
                rate_per_s,
                warmup: timing.block_warmup,
                duration: layout.block,
                peak: None,
                drain_max: Some(DRAIN_MAX),
                users_max: options.users,
                threads: self.threads,
                label: format!(
                    "{}, round {} of {}, {}/s",
                    self.compare.sides[block.side].name,
                    block.round + 1,
                    layout.rounds,
                    crate::format::significant(rate_per_s)
                ),
            };
            if is_switch && position == 0 {
                let length = timing.switch_warmup.saturating_sub(timing.block_warmup);
                warm_up(&plan, length, self.stop, self.sink).await?;
            }
            let outcome = open_loop::run(&plan, &mut self.meter, self.stop, self.sink).await?;
            self.totals[load][block.side].add_block(&outcome, block.round);
            if self.stop.is_stopped() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Applies the placement of a side. Returns false if `stop` came first.
    async fn apply_side(&mut self, side: usize) -> anyhow::Result<bool> {
        let api = self.meter.api().expect("a comparison has an API");
        self.placements.apply(side, api, self.stop).await
    }

    /// Describes the comparison, so that it can be repeated.
    fn plan(&self, layout: RoundPlan) -> RunPlan {
        let rate_limit = |held: &f64| held.is_finite().then_some(*held);
        let comparison = ComparisonPlan {
            sides: self.compare.sides.clone(),
            focus: self.compare.focus.clone(),
            loads: self.loads.clone(),
            rate_limits: self.held.iter().map(rate_limit).collect(),
            slo: self.compare.slo.as_ref().map(ToString::to_string),
            rounds: layout.rounds,
            block_ns: nanos(layout.block),
            switch_warmup_ns: nanos(self.compare.timing.switch_warmup),
            block_warmup_ns: nanos(self.compare.timing.block_warmup),
        };
        RunPlan::new(&self.compare.options, Measurement::Comparison(comparison))
    }

    /// Returns the loads at which all sides were measured. They are the lowest ones.
    fn shared_loads(&self) -> &[Load] {
        let slowest = self.held.iter().copied().fold(f64::INFINITY, f64::min);
        let is_shared = |load: &&Load| levels::is_measured(load, slowest);
        &self.loads[..self.loads.iter().take_while(is_shared).count()]
    }

    /// Returns the index of the load that the report describes in detail.
    fn detailed_load(&self) -> usize {
        let shared = &self.totals[..self.shared_loads().len()];
        levels::detailed(shared.iter().map(Vec::as_slice))
    }

    /// Reads the calls between handlers at the load that the report describes in detail. Restoring the placement took
    /// some time, in which the last traces were stored.
    async fn read_calls(&mut self) {
        let load = self.detailed_load();
        let api = self.meter.api().expect("a comparison has an API");
        for (totals, queries) in self.totals[load].iter_mut().zip(&mut self.queries) {
            totals.queries = std::mem::take(queries);
        }
        for totals in &mut self.totals[load] {
            match edges::read(api, &totals.periods, &mut totals.statements).await {
                Ok(calls) => totals.calls = Some(calls),
                Err(error) => {
                    self.notes
                        .push(format!("the calls between handlers could not be read: {error:#}"));
                    return;
                }
            }
        }
    }

    fn report(self, layout: RoundPlan, sampling: String) -> Report {
        let options = &self.compare.options;
        let plan = self.plan(layout);
        let operations = &self.prepared.operations;
        let loads = self.shared_loads();
        // Operations are compared at one load.
        let questions = loads.len() * Comparison::METRICS + operations.len();
        let levels = loads.iter().zip(&self.totals);
        let mut levels: Vec<Level> = levels
            .map(|(load, totals)| Level::new(*load, totals, questions))
            .collect();
        let knee = self.compare.slo.as_ref().map(|slo| self.knees(slo));
        let detailed = self.detailed_load();
        let totals = &self.totals[detailed];
        let level = &mut levels[detailed];
        let focus = self.compare.focus.as_ref();
        for (comparison, other) in level.comparisons.iter_mut().zip(&totals[1..]) {
            // The answer of a focus is about its operations only. It is also given if the run is spoiled, with a warning.
            if !level.limited || focus.is_some() {
                let questions = focus.map_or(questions, |focus| focus.operations.len().max(1));
                comparison.compare_operations(&totals[0], other, operations, questions);
            }
        }
        let complete = totals
            .iter()
            .map(|totals| totals.blocks.len())
            .min()
            .unwrap_or_default();
        let mut report = Report {
            schema: SCHEMA,
            run: None,
            scenario: options.scenario.name.clone(),
            target: options.target.clone(),
            rate_per_s: levels[detailed].rate_per_s,
            arrivals: options.arrivals,
            seed: options.seed,
            rounds: complete,
            block_seconds: layout.block.as_secs_f64(),
            placements: totals
                .iter()
                .map(|totals| PlacementResult::new(totals, operations))
                .collect(),
            comparisons: levels[detailed].comparisons.clone(),
            levels,
            knee,
            peak: None,
            generator: Generator::assess(totals, self.threads, options.users),
            sampling,
            machine: self.prepared.machine,
            bare_round_trip_ns: None,
            thresholds: Vec::new(),
            interrupted: self.stop.is_stopped(),
            notes: self.notes,
            plan: Some(plan),
            operation_calls: Vec::new(),
            baseline: None,
        };
        report.notes.extend(caveats(&report));
        check_thresholds(&mut report, &options.thresholds);
        report
    }
}

/// Sends requests to processes that have just started, and waits for all responses. So no request of the block waits
/// behind those of a slow start.
async fn warm_up(block: &OpenLoopPlan, length: Duration, stop: &Stop, sink: &Sink) -> anyhow::Result<()> {
    let plan = OpenLoopPlan {
        warmup: length,
        duration: Duration::ZERO,
        ..block.clone()
    };
    // Nothing is recorded, so the usage of the server does not matter.
    open_loop::run(&plan, &mut StatsReader::client_only(), stop, sink).await?;
    Ok(())
}

#[cfg(test)]
mod tests;
