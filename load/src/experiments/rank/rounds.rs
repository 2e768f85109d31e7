//! `Rounds`: sends the rounds of a ranking to its sides, and one more while the processes of the cuts are killed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_load_generator::journal::{Attempt, Journal};
use cleave_load_generator::meter::Meter;
use cleave_load_generator::open_loop::OpenLoopPlan;
use cleave_load_model::pace::{self, PartPlan};
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::Cut;
use cleave_protocol::api::experiments::Overlay;
use futures_util::future::{join_all, try_join_all};

use super::cpu_time::{CpuTime, Idle, skips_cut};
use super::samples::{self, Part, Samples};
use crate::experiments::driver::Driver;
use crate::experiments::round_meter::{RoundMeter, take_turns};
use crate::experiments::trial::Trial;
use crate::experiments::warm_up;
use crate::node::lease::Lease;
use crate::node::server_stats::{ServerStats, StatsReader};
use crate::node::sides::Sides;
use crate::statistics::rounds::schedule_seed;
use crate::statistics::totals::PlacementTotals;

/// Longest wait for the messages of a side.
const MESSAGES_MAX: Duration = Duration::from_secs(10);
/// Longest time for which the sides are idle in a round.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Time after a part in which late operations are still sent.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// The running sides of a ranking, and what they have done. The first is the monolith.
pub(super) struct Rounds<'r> {
    lease: &'r Lease,
    pub(super) sides: &'r Sides<'r>,
    pub(super) drivers: Vec<Driver<'r>>,
    meter: RoundMeter<SettledReader>,
    /// Time for which the handlers run for each operation. With messages, that can be longer than its response takes.
    work: Vec<Duration>,
    /// Time of each operation on its slowest side, when it last ran.
    times: Vec<Duration>,
    pub(super) samples: Vec<Samples>,
    pub(super) totals: Vec<PlacementTotals>,
}

/// Reads a side when it has processed its messages, so that their CPU time counts for the operation that sent them.
struct SettledReader(StatsReader);

impl SettledReader {
    /// Only the reader of the monolith reads the machine.
    fn new(sides: &Sides<'_>, side: usize) -> Self {
        let reader = StatsReader::new(sides.api(side));
        Self(if side == 0 { reader } else { reader.without_machine() })
    }
}

impl Meter for SettledReader {
    type Reading = ServerStats;

    async fn read(&mut self) -> ServerStats {
        // A turn has time for its messages, so one request to the API is usually enough.
        let reading = self.0.read().await;
        let Some(api) = self.0.api().filter(|_| reading.has_messages) else {
            return reading;
        };

        // If the API does not answer, the reading has no CPU time.
        let _ = api.wait_for_messages(MESSAGES_MAX).await;
        self.0.read().await
    }

    async fn read_at_end(&mut self) -> ServerStats {
        self.read().await
    }
}

impl<'r> Rounds<'r> {
    /// `names` are those of the sides, which run.
    pub(super) fn new(
        lease: &'r Lease,
        driver: &Driver<'r>,
        sides: &'r Sides<'r>,
        names: &[&str],
        work: &[Duration],
    ) -> Self {
        let indexes = 0..names.len();
        Self {
            lease,
            sides,
            drivers: indexes.clone().map(|side| driver.of_side(sides, side)).collect(),
            meter: RoundMeter::new(indexes.map(|side| SettledReader::new(sides, side))),
            work: work.to_vec(),
            times: vec![Duration::ZERO; work.len()],
            samples: vec![Samples::default(); names.len()],
            totals: names
                .iter()
                .map(|name| PlacementTotals::new(name, work.len()))
                .collect(),
        }
    }

    /// Returns the number of complete rounds.
    pub(super) fn count(&self) -> usize {
        self.samples[0].0.len()
    }

    /// Warms the sides up, and times each operation on each. No turns overlap, so one instance of a handler is enough.
    pub(super) async fn warm_up(&mut self) {
        let at_once = self.drivers[0].machine.cores.max(1);
        for (drivers, totals) in self.drivers.chunks_mut(at_once).zip(self.totals.chunks(at_once)) {
            let sides = drivers.iter_mut().zip(totals);
            join_all(sides.map(|(driver, totals)| warm_up::run(driver, &totals.name, 1))).await;
        }

        for driver in &self.drivers {
            let mut trial = Trial::new(&driver.work, driver.options.seed);
            for (operation, time) in self.times.iter_mut().enumerate() {
                let began = Instant::now();
                let sent = driver.stop.or_stopped(trial.burst(&[operation], 1)).await;
                if sent.is_some_and(|requests| requests.iter().all(|request| request.outcome.is_ok())) {
                    *time = began.elapsed().max(*time);
                }
            }
        }
    }

    /// Runs one round with parts of about this length. Returns false, and drops the round, if the ranking must end.
    pub(super) async fn run(&mut self, part: Duration) -> anyhow::Result<bool> {
        let round = self.count();
        let mut parts = Vec::new();
        for operation in 0..self.times.len() {
            let plans = self.plans(&self.drivers, &format!("round {}", round + 1), operation, part);
            let sides = take_turns(&plans, &mut self.meter, &self.drivers[0]).await?;
            if self.lease.stop.is_stopped() {
                return Ok(false);
            }

            let means = sides.iter().filter_map(|(_, attempts)| mean_time(attempts));
            self.times[operation] = means.max().unwrap_or(self.times[operation]);
            let time = Duration::from_secs_f64(sides[0].0.elapsed_seconds);
            parts.push((sides, time));
        }

        let shortest = parts.iter().map(|(_, time)| *time).min();
        let idle = self
            .measure_idle(shortest.unwrap_or_default().min(PAUSE_MAX))
            .await;
        if !self.lease.is_undisturbed().await {
            return Ok(false);
        }

        for (side, (samples, totals)) in self.samples.iter_mut().zip(&mut self.totals).enumerate() {
            let mut measured = Vec::new();
            for (sides, time) in &parts {
                let (outcome, attempts) = &sides[side];
                totals.add_block(outcome, round);

                let used = CpuTime::between(&outcome.before, &outcome.after);
                let cpu_time = used.zip(idle[side]).map(|(used, idle)| used.without(idle, *time));
                measured.push(Part {
                    skips_cut: skips_cut(&outcome.before, &outcome.after),
                    ..Part::new(attempts, cpu_time)
                });
            }
            samples.0.push(measured);
        }
        Ok(true)
    }

    /// Finds out what each side uses without requests.
    async fn measure_idle(&mut self, pause: Duration) -> Vec<Option<Idle>> {
        let first = self.meter.read().await;
        let began = Instant::now();
        tokio::time::sleep(pause).await;
        let pause = began.elapsed();
        let second = self.meter.read_at_end().await;
        let began = Instant::now();
        let third = self.meter.read_at_end().await;
        let reading = began.elapsed();

        let idle = |side: usize| {
            Some(Idle {
                at_once: CpuTime::between(&second[side], &third[side])?,
                with_pause: CpuTime::between(&first[side], &second[side])?,
                pause,
                reading,
            })
        };
        (0..self.drivers.len()).map(idle).collect()
    }

    /// Reads the memory of the sides. Between the parts, that would take too long.
    pub(super) async fn read_memory(&mut self) {
        for (totals, driver) in self.totals.iter_mut().zip(&mut self.drivers) {
            totals.add_memory(&driver.meter.read_at_end().await);
        }
    }

    /// Kills the process of each cut, sends a round to their sides, and starts the processes again. A request fails after
    /// `patience`. Returns the samples of each cut, or `None` if the ranking must end.
    pub(super) async fn run_with_kills(
        &mut self,
        cuts: &[Cut],
        patience: Duration,
    ) -> anyhow::Result<Option<Vec<Samples>>> {
        for driver in &mut self.drivers {
            let scenario = Arc::make_mut(&mut Arc::make_mut(&mut driver.work).scenario);
            scenario.timeout = scenario.timeout.min(patience);
        }
        for (side, cut) in (1..).zip(cuts) {
            let overlay = Overlay {
                killed: cut.handlers().first().cloned(),
                ..self.sides.overlay(side)
            };
            self.sides.set(side, &overlay).await?;
        }

        // The usage of a killed process is lost, so none is read.
        let mut meter = RoundMeter::new(cuts.iter().map(|_| StatsReader::client_only()));
        let mut rounds = vec![Vec::new(); cuts.len()];
        let part = pace::usual_part(self.times.len());
        for operation in (0..self.times.len()).take_while(|_| !self.lease.stop.is_stopped()) {
            let plans = self.plans(&self.drivers[1..], "killed", operation, part);
            let sides = take_turns(&plans, &mut meter, &self.drivers[0]).await?;
            for (round, (_, attempts)) in rounds.iter_mut().zip(sides) {
                round.push(Part::new(&attempts, None));
            }
        }

        // Messages that a side leaves behind would go to the operator's handlers.
        for side in 1..=cuts.len() {
            self.sides.set(side, &self.sides.overlay(side)).await?;
        }
        try_join_all((1..=cuts.len()).map(|side| self.sides.wait_until_ready(side))).await?;

        let is_valid = self.lease.is_undisturbed().await && !self.lease.stop.is_stopped();
        Ok(is_valid.then(|| rounds.into_iter().map(|round| Samples(vec![round])).collect()))
    }

    /// Ends the sides that `is_needed` does not name, when they have processed their messages.
    pub(super) async fn end_sides(&self, is_needed: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        for (side, totals) in self.totals.iter().enumerate() {
            if !is_needed(&totals.name) {
                self.sides.api(side).wait_for_messages(MESSAGES_MAX).await?;
                self.sides.end(side).await?;
            }
        }
        Ok(())
    }

    /// Returns the same schedule of one operation for each of these sides.
    fn plans(
        &self,
        drivers: &[Driver<'_>],
        label: &str,
        operation: usize,
        part: Duration,
    ) -> Vec<OpenLoopPlan> {
        let time = self.times[operation].max(self.work[operation]);
        let part = PartPlan::new(time, drivers.len(), part);

        let plan = |driver: &Driver<'_>| {
            let sent = &driver.work.scenario.operations[operation];
            let label = format!("{}, {label}", driver.api.side_name().unwrap_or_default());
            let rate_per_s = part.operations_per_s() * sent.steps.len() as f64;
            OpenLoopPlan {
                seed: schedule_seed(driver.options.seed, self.count(), operation),
                arrivals: Arrivals::Constant,
                turns: Some([operation].into()),
                journal: Some(Journal::default()),
                drain_max: Some(DRAIN_MAX),
                ..driver.plan(&label, rate_per_s, Duration::ZERO, part.length)
            }
        };
        drivers.iter().map(plan).collect()
    }
}

fn mean_time(attempts: &[Attempt]) -> Option<Duration> {
    let times = samples::times(attempts);
    times.iter().sum::<Duration>().checked_div(times.len() as u32)
}
