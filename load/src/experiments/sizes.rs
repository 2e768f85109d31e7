//! Measures the services of one side of a comparison, which still runs, for their sizes.
//!
//! The figures of the comparison would mislead: its load is light, so idle work and traces inflate the CPU time, and its mix
//! can have a focus. So the side gets the scenario's own mix, as near to the named rate as the machine allows. The other
//! sides are idle meanwhile, so the home node can be measured too.
//!
//! What does not grow with the rate must not be extrapolated. So idle work is measured apart, rounds that start instances
//! do not count, and the same share of the requests is traced as at the named rate.

mod obstacles;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cleave_common::statistics::OBSERVATIONS_MIN;
use cleave_load_generator::client::Failure;
use cleave_load_generator::meter::Meter;
use cleave_load_generator::open_loop::{self, OpenLoopPlan};
use cleave_load_generator::progress::Event;
use cleave_load_generator::rate_search::{Probe, RateSearch};
use cleave_load_model::mix;
use cleave_load_model::schedule::Arrivals;
use cleave_report::format::{self, significant};

use crate::experiments::driver::Driver;
use crate::experiments::run::{Options, mark_stopped};
use crate::experiments::trial::Trial;
use crate::experiments::warm_up;
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::server_stats::{ServerStats, StatsReader, Traffic};
use crate::node::side::Side;
use crate::node::sides::Sides;
use crate::reports::report::Report;
use crate::reports::sizes::{HOME, ServiceSize, ServiceUsage, Sizes, UTILIZATION};
use crate::statistics::rounds::round_seed;
use crate::statistics::services::{CpuBlocks, Period, ServiceTotals};
use crate::statistics::totals::PlacementTotals;

/// Length of a block that tries a rate. It also warms the side up for that.
const PROBE: Duration = Duration::from_secs(1);
/// Usual length of a round of the measurement, and of one without requests.
const ROUND: Duration = Duration::from_secs(1);
/// Number of the rounds without requests. The first can have work that the comparison has left.
const IDLE_ROUNDS: usize = 2;
/// Most rounds that are repeated because they have started instances.
const COLD_ROUNDS_MAX: usize = 3;
/// Length up to which the measurement grows, so that it has the whole mix.
const MEASURED_MAX: Duration = Duration::from_secs(12);
/// Time after which the search for a rate gives up.
const SEARCH_MAX: Duration = Duration::from_secs(45);
/// Time after a block in which late operations are sent, and in which its messages must be processed.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the messages of an earlier block.
const BACKLOG_MAX: Duration = Duration::from_secs(15);
/// Share of the requests that may fail without a remark, or be refused without an overload.
const FAILED_MAX: f64 = 0.01;

const STOPPED: &str = "stopped before the size was measured";

/// Adds the sizes of the side with this index to the report of a comparison, whose costs stay valid whatever happens here.
/// Without a rate, it sends nothing, and takes the figures of the comparison. It replaces earlier sizes.
pub async fn add_to(
    report: &mut Report,
    options: &Options,
    sides: &[Side],
    side: usize,
    rate_per_s: Option<f64>,
    lease: &Lease,
) {
    report.sizes = None;
    report.size_notes.clear();

    let finding = async {
        let (mut sizes, usages) = match rate_per_s {
            Some(rate_per_s) => {
                let notes = &mut report.size_notes;
                Box::pin(measure(options, sides, side, rate_per_s, lease, notes)).await?
            }
            None => of_comparison(report, &sides[side].name)?,
        };
        let obstacles = obstacles::find(&Api::new(&options.server))
            .await
            .context("look for what cannot be replicated")?;

        let size = |usage| ServiceSize::new(usage, &obstacles, rate_per_s);
        sizes.services = usages.into_iter().map(size).collect();
        anyhow::Ok(sizes)
    };

    let note = match finding.await {
        Ok(sizes) => {
            report.sizes = Some(Box::new(sizes));
            return;
        }
        Err(_) if lease.stop.is_stopped() => {
            mark_stopped(report);
            "the run ended before the size was measured".to_owned()
        }
        Err(error) => format!("the size is not known: {error:#}"),
    };
    report.size_notes.push(note);
}

fn of_comparison(report: &Report, side: &str) -> anyhow::Result<(Sizes, Vec<ServiceUsage>)> {
    let mut results = report.placements.iter();
    let result = results
        .find(|result| result.name == side)
        .with_context(|| format!("`{side}` was not measured"))?;

    let sizes = Sizes {
        side: side.to_owned(),
        utilization: UTILIZATION,
        measured_per_s: report.rate_per_s,
        requests: result.requests,
        ..Sizes::default()
    };
    let services = [home(ServiceUsage::default())]
        .into_iter()
        .chain(result.services.iter().cloned());
    Ok((sizes, services.collect()))
}

fn home(usage: ServiceUsage) -> ServiceUsage {
    ServiceUsage {
        name: HOME.to_owned(),
        processes: 1,
        ..usage
    }
}

async fn measure(
    options: &Options,
    sides: &[Side],
    side: usize,
    rate_per_s: f64,
    lease: &Lease,
    notes: &mut Vec<String>,
) -> anyhow::Result<(Sizes, Vec<ServiceUsage>)> {
    let name = &sides[side].name;
    let notice = format!("Measuring the size for {} requests/s.", significant(rate_per_s));
    (lease.sink)(&Event::Notice(notice));

    let whole = Driver::of_experiment(options, lease).await?;
    let mut running = Sides::new(lease, &whole.api, sides).await?;
    ensure!(running.start().await?, STOPPED);

    let mut run = Run {
        driver: whole.of_side(&running, side),
        name,
        cycle: mix::cycle(&options.scenario.weights()).into(),
    };
    run.driver.phase(format!("{name}: measuring the size"));
    let idle = lease
        .stop
        .or_stopped(measure_idle(&mut run.driver))
        .await
        .context(STOPPED)?;
    Arc::make_mut(&mut run.driver.work).target.traced_share = traced_share(&whole.sampling, rate_per_s);
    warm_up::run(&mut run.driver, name, warm_up::USERS).await;
    let (block, overloaded_per_s) = run.search(rate_per_s).await?;
    ensure!(lease.is_undisturbed().await, STOPPED);

    let recorder = &block.totals.recorder;
    ensure!(
        recorder.errors < recorder.requests,
        "no request to `{name}` succeeded: {}",
        recorder.failure_text()
    );
    let sizes = Sizes {
        side: name.clone(),
        rate_per_s: Some(rate_per_s),
        utilization: UTILIZATION,
        measured_per_s: block.rate_per_s,
        requests: recorder.requests,
        overloaded_per_s,
        machine_cores: whole.machine.same_host.then_some(whole.machine.cores),
        services: Vec::new(),
    };
    notes.extend(block.notes(run.cycle.len()));
    Ok((sizes, block.services(&idle)))
}

/// Returns the share of the requests that a node with this `sampling` traces at a rate.
fn traced_share(sampling: &str, rate_per_s: f64) -> f64 {
    let limit = sampling
        .strip_suffix("/s")
        .and_then(|limit| limit.parse::<f64>().ok());
    limit.map_or(1.0, |limit| (limit / rate_per_s).min(1.0))
}

/// What the services and the home node use without requests.
#[derive(Default)]
struct Idle {
    services: ServiceTotals,
    home: CpuBlocks,
}

async fn measure_idle(driver: &mut Driver<'_>) -> Idle {
    let mut idle = Idle::default();
    for _ in 0..IDLE_ROUNDS {
        let before = driver.meter.read().await;
        let began = Instant::now();
        tokio::time::sleep(ROUND).await;
        let after = driver.meter.read().await;

        let period = Period {
            seconds: began.elapsed().as_secs_f64(),
            served: 0,
        };
        idle.services.add_cpu_time(&before, &after, period);
        idle.home.add(after.home_cpu_seconds_since(&before), period);
    }
    idle
}

/// State of a running measurement.
struct Run<'r> {
    /// The driver of the side.
    driver: Driver<'r>,
    name: &'r str,
    /// Indexes of operations that have the mix of the scenario.
    cycle: Arc<[usize]>,
}

/// What the side has done in the rounds at one rate, each until its last message was processed.
#[derive(Default)]
struct Block {
    rate_per_s: f64,
    totals: PlacementTotals,
    home: CpuBlocks,
    /// The reading at its end.
    after: ServerStats,
    /// Requests that the handlers of the operator have served meanwhile.
    other_requests: u64,
    has_backlog: bool,
}

impl Run<'_> {
    /// Returns the measurement, and the lowest rate that was too high.
    async fn search(&mut self, rate_per_s: f64) -> anyhow::Result<(Block, Option<f64>)> {
        // The whole mix matters more than the nearness to a low rate.
        let requests_of_cycle = self.cycle.len() as f64 * self.driver.work.scenario.mean_steps();
        let wanted_per_s = rate_per_s.max(requests_of_cycle / MEASURED_MAX.as_secs_f64());
        let mut search = RateSearch::new(self.light_rate().await?, wanted_per_s);

        let deadline = Instant::now() + SEARCH_MAX;
        while search.has_ended || Instant::now() < deadline {
            let block = self.run_block(search.rate_per_s, search.has_ended).await?;
            let probe = block.probe(&self.driver);
            if search.has_ended && matches!(probe, Probe::Served { .. }) {
                return Ok((block, search.overloaded_per_s));
            }
            search.add(probe);
        }
        bail!(
            "`{}` kept up with no rate for long; stop other programs on this machine, or name a lower rate",
            self.name
        )
    }

    /// Returns the rate at which a request is in progress for half of the time.
    async fn light_rate(&self) -> anyhow::Result<f64> {
        let mut trial = Trial::new(&self.driver.work, self.driver.options.seed);
        let tried = self.driver.stop.or_stopped(trial.time_alone()).await;
        let speed = tried
            .context(STOPPED)?
            .with_context(|| format!("no request to `{}` succeeded", self.name))?;
        Ok(speed.per_s / 2.0)
    }

    /// Sends the rounds of a measurement, or the one of a probe. A backlog ends them.
    async fn run_block(&mut self, rate_per_s: f64, is_measurement: bool) -> anyhow::Result<Block> {
        let scenario = &self.driver.work.scenario;
        let mut block = Block {
            rate_per_s,
            totals: PlacementTotals::new(self.name, scenario.operations.len()),
            ..Block::default()
        };
        let within =
            |time: Duration| (rate_per_s / scenario.mean_steps() * time.as_secs_f64()).round() as usize;
        let (rounds, mut repetitions) = if is_measurement {
            let most = within(MEASURED_MAX).div_ceil(OBSERVATIONS_MIN);
            (
                mix::rounds(self.cycle.len(), OBSERVATIONS_MIN, within(ROUND), most),
                COLD_ROUNDS_MAX,
            )
        } else {
            (mix::rounds(1, 1, within(PROBE), usize::MAX), 0)
        };

        for (round, operations) in rounds.into_iter().enumerate() {
            let plan = self.plan(rate_per_s, round, operations);
            while !self.run_round(&plan, round, repetitions > 0, &mut block).await? {
                repetitions -= 1;
            }
            if block.has_backlog {
                break;
            }
        }
        Ok(block)
    }

    /// Adds a round to a block. Returns false instead if it `must_be_warm`, and has started instances.
    async fn run_round(
        &mut self,
        plan: &OpenLoopPlan,
        round: usize,
        must_be_warm: bool,
        block: &mut Block,
    ) -> anyhow::Result<bool> {
        ensure!(
            self.wait_for_messages(BACKLOG_MAX).await?,
            "the handlers of `{}` have not processed their earlier messages in {BACKLOG_MAX:?}; see `cleave queue ls`",
            self.name
        );
        let operator = self.driver.api.of_operator();
        let requests_before = operator.request_count().await?;
        let cold_starts = warm_up::count_cold_starts(&self.driver.api).await;

        // The readings enclose all work of the requests, also that of their messages.
        let before = self.driver.meter.read().await;
        let began = Instant::now();
        let Driver { stop, sink, .. } = self.driver;
        let mut outcome = open_loop::run(plan, &mut StatsReader::client_only(), stop, sink).await?;
        block.has_backlog = !self.wait_for_messages(DRAIN_MAX).await?;
        let after = self.driver.meter.read().await;
        let period = Period {
            seconds: began.elapsed().as_secs_f64(),
            served: outcome.recorder.served(),
        };
        ensure!(!stop.is_stopped(), STOPPED);

        let is_cold = warm_up::count_cold_starts(&self.driver.api).await != cold_starts;
        if must_be_warm && is_cold && !block.has_backlog {
            return Ok(false);
        }

        block.home.add(after.home_cpu_seconds_since(&before), period);
        (outcome.before, outcome.after, outcome.elapsed_seconds) = (before, after, period.seconds);
        block.totals.add_block(&outcome, round);

        // Reading the memory takes CPU time, so it lies between the rounds.
        block.after = self.driver.meter.read_at_end().await;
        block.totals.add_memory(&block.after);
        let counts = operator.request_count().await?.zip(requests_before);
        block.other_requests += counts.map_or(0, |(now, before)| now.saturating_sub(before));
        Ok(true)
    }

    /// Returns a round with exactly these places of the repeated cycle. They arrive at random, so that they overlap as
    /// real operations do.
    fn plan(&self, rate_per_s: f64, round: usize, places: Range<usize>) -> OpenLoopPlan {
        let label = format!("size of {}, {}/s", self.name, significant(rate_per_s));
        let mut cycle = self.cycle.to_vec();
        cycle.rotate_left(places.start % self.cycle.len());
        let mut plan = OpenLoopPlan {
            seed: round_seed(self.driver.options.seed, round),
            arrivals: Arrivals::Poisson,
            turns: Some(cycle.into()),
            drain_max: Some(DRAIN_MAX),
            ..self.driver.plan(&label, rate_per_s, Duration::ZERO, PROBE)
        };
        let first_unsent = plan.schedule(plan.seed, None, Duration::MAX).nth(places.len());
        plan.duration = first_unsent.map_or(PROBE, |arrival| Duration::from_nanos(arrival.at_ns));
        plan
    }

    /// Returns true when the side has processed its messages, or false after the time limit.
    async fn wait_for_messages(&self, time_max: Duration) -> anyhow::Result<bool> {
        let waiting = self.driver.api.wait_for_messages(time_max);
        self.driver.stop.or_stopped(waiting).await.context(STOPPED)?
    }
}

impl Block {
    fn probe(&self, driver: &Driver<'_>) -> Probe {
        let totals = &self.totals;
        let recorder = &totals.recorder;
        let count = |failure: Failure| recorder.failures.get(&failure).copied().unwrap_or_default();
        let unanswered = recorder.shed() + count(Failure::Timeout) + count(Failure::Unsent);
        if self.has_backlog
            || totals.is_overloaded()
            || unanswered as f64 > FAILED_MAX * recorder.requests as f64
        {
            return Probe::Overloaded;
        }

        // Random arrivals have a little more or less than the rate of the block.
        let seconds = totals.due.requests as f64 / self.rate_per_s;
        let used = totals.local_cpu_seconds.zip(totals.generator_cpu_seconds);
        let cores = used.map(|(server, generator)| (server + generator) / seconds);
        Probe::Served {
            machine_share: cores.map(|cores| cores / driver.machine.cores as f64),
        }
    }

    /// Returns what each service has used, the home node first.
    fn services(&self, idle: &Idle) -> Vec<ServiceUsage> {
        let of_home = self.after.home.as_ref();
        let home = ServiceUsage {
            memory_bytes: of_home.and_then(|usage| usage.memory_bytes),
            resident_bytes: of_home.and_then(|usage| usage.resident_bytes),
            ..home(self.home.usage(Some(&idle.home)))
        };
        [home]
            .into_iter()
            .chain(self.totals.services.per_request(Some(&idle.services)))
            .collect()
    }

    /// Returns what makes the figures less valid. The whole mix has `cycle` operations.
    fn notes(&self, cycle: usize) -> Vec<String> {
        let recorder = &self.totals.recorder;
        let mut notes = Vec::new();
        if recorder.errors as f64 > FAILED_MAX * recorder.requests as f64 {
            notes.push(format!(
                "the size is uncertain, because {} of its {} requests failed ({})",
                format::count(recorder.errors),
                format::count(recorder.requests),
                recorder.failure_text()
            ));
        }

        let operations = self.totals.due.operations;
        if operations < cycle as u64 {
            notes.push(format!(
                "the size is uncertain, because there was time for only {operations} operations, and the mix of the \
                 scenario needs {cycle}"
            ));
        }

        let traffic = Traffic {
            own: recorder.requests,
            other: self.other_requests,
        };
        if traffic.distorts_cpu() {
            notes.push(format!(
                "the size of the home node is overestimated, because it has also served {} requests of other clients",
                format::count(traffic.other)
            ));
        }
        notes
    }
}
