//! Split safety: sends the same requests in several placements and reports every difference.
//!
//! Each placement gets three replays. Values that differ between them, such as ids and times, are not compared. The
//! last replay of the first placement follows all others, so that changes of stored data are not taken for differences
//! between placements. The processes that a placement splits off are new in each replay. They also restart in the
//! middle of the last one, which shows what they had only in memory.

mod analysis;
mod calls;
pub mod concurrent;
pub(super) mod contracts;
pub mod finding;
mod replay;
pub mod report;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cleave_load_analysis::answer;
use cleave_load_analysis::statements::TracedStatements;
use cleave_load_generator::progress::Sink;
use cleave_load_generator::stop::Stop;
use cleave_protocol::HandlerName;
use cleave_protocol::api::experiments::Overlay;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_report::format::{list, plural, size};

use self::analysis::{Observations, REPLAYS};
use self::replay::{Exchange, Replay, ReplayPlan, Visitors};
use self::report::VerifyReport;
use crate::experiments::driver::Driver;
use crate::experiments::run::Options;
use crate::node::lease::Lease;
use crate::node::side::Side;
use crate::node::sides::Sides;

/// Shortest and longest time between two requests.
const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_millis(50);
/// Smallest number of visits that shows state in instances reliably.
const VISITS_MIN: usize = 15;
const STOPPED: &str = "stopped before all replays were complete, so there is no result";

/// A verification.
#[derive(Debug, Clone)]
pub struct Verify {
    /// Options that every run has. The arrivals and the number of users have no effect.
    pub options: Options,
    /// The placements. The others are compared with the first.
    pub sides: Vec<Side>,
    /// Number of visits in a replay. In each of them, a new visitor performs every operation once.
    pub visits: usize,
}

/// Runs the verification and returns the report.
pub async fn run(verify: &Verify, stop: &Stop, sink: &Sink) -> anyhow::Result<VerifyReport> {
    let names = Vec::from_iter(verify.sides.iter().map(|side| &side.name));
    let title = format!("verification of {}", list(&names));
    verify
        .options
        .compare(title, stop, sink, async |lease| run_with(verify, lease).await)
        .await
}

async fn run_with(verify: &Verify, lease: &Lease) -> anyhow::Result<VerifyReport> {
    let Lease { stop, sink, .. } = lease;
    let Verify {
        options,
        sides,
        visits,
    } = verify;
    if sides.len() < 2 {
        bail!("a verification needs at least two placements");
    }
    let driver = Driver::of_experiment(options, lease).await?;
    driver.work.set_up(*visits, stop, sink).await?;
    let mut running = Sides::new(lease, &driver.api, sides)
        .await?
        .with_network_everywhere();
    ensure!(running.start().await?, STOPPED);

    let mut run = Run {
        sides,
        side_drivers: (0..sides.len())
            .map(|side| driver.of_side(&running, side))
            .collect(),
        running,
        plan: replay::plan(&options.scenario, *visits, options.seed),
        interval: interval(&driver.sampling),
        has_traces: driver.sampling != "off",
        observations: sides.iter().map(observe_nothing).collect(),
        statements: vec![TracedStatements::default(); sides.len()],
        driver,
    };
    run.replay_all().await?;
    ensure!(lease.is_undisturbed().await, STOPPED);

    let mut notes = run.notes(*visits);
    notes.append(&mut run.running.notes);
    let names = sides.iter().map(|side| side.name.clone());
    let tables = run.statements.iter().map(TracedStatements::shared_tables);
    Ok(VerifyReport {
        schema: report::SCHEMA,
        scenario: options.scenario.name.clone(),
        target: options.target.clone(),
        seed: options.seed,
        build: run.driver.build,
        placements: names.clone().collect(),
        visits: *visits,
        requests: run.plan.requests.len(),
        findings: analysis::find(&run.driver.work, &run.plan, &run.observations),
        shared_tables: names.zip(tables).collect(),
        notes,
    })
}

/// Returns a time between requests in which the server can record all their traces, and some of others.
fn interval(sampling: &str) -> Duration {
    let traces_per_s = sampling
        .strip_suffix("/s")
        .and_then(|rate| rate.parse::<u32>().ok());
    let interval = traces_per_s.map_or(INTERVAL_MIN, |rate| Duration::from_millis(1_250) / rate.max(1));
    interval.clamp(INTERVAL_MIN, INTERVAL_MAX)
}

fn observe_nothing(side: &Side) -> Observations {
    Observations {
        placement: side.name.clone(),
        ..Observations::default()
    }
}

/// Returns one handler of each process that a side splits off.
fn one_of_each_process(side: &Side, handlers: &[Handler]) -> Vec<HandlerName> {
    let serving = handlers
        .iter()
        .filter(|handler| handler.state == HandlerState::Serving);
    let processes: BTreeMap<_, _> = serving
        .map(|handler| (side.process_of(&handler.name), handler.name.clone()))
        .filter(|(process, _)| !process.is_empty())
        .collect();
    processes.into_values().collect()
}

/// Returns the sides of all replays, in order.
fn order(sides: usize) -> Vec<usize> {
    let others = (1..sides).flat_map(|side| [side; REPLAYS]);
    [0; REPLAYS - 1].into_iter().chain(others).chain([0]).collect()
}

/// State of a running verification.
struct Run<'r> {
    driver: Driver<'r>,
    sides: &'r [Side],
    running: Sides<'r>,
    /// Send to one side each.
    side_drivers: Vec<Driver<'r>>,
    plan: ReplayPlan,
    /// Time between two requests.
    interval: Duration,
    /// True if the server records traces.
    has_traces: bool,
    observations: Vec<Observations>,
    /// Statements of each placement.
    statements: Vec<TracedStatements>,
}

impl Run<'_> {
    async fn replay_all(&mut self) -> anyhow::Result<()> {
        let order = order(self.observations.len());
        for (index, side) in order.iter().enumerate() {
            self.driver.phase(format!(
                "replay {} of {}: {} in `{}`",
                index + 1,
                order.len(),
                plural(self.plan.requests.len() as u64, "request", "requests"),
                self.observations[*side].placement
            ));
            let replay = self.replay(*side).await?;
            self.observations[*side].replays.push(replay);
        }
        Ok(())
    }

    async fn replay(&mut self, side: usize) -> anyhow::Result<Replay> {
        let handlers = self
            .running
            .api(side)
            .handlers()
            .await
            .context("read the handlers")?;
        let split_off = one_of_each_process(&self.sides[side], &handlers);
        let observed = &mut self.observations[side];
        observed.has_restarts = !split_off.is_empty();
        observed.calls_without_error_type = contracts::calls_without_error_type(&handlers);

        let earlier_replays = observed.replays.len();
        if earlier_replays > 0 {
            self.restart(side, &split_off).await?;
        }
        let mut visitors = Visitors::new();
        let mut replay = self.send(side, 0..self.plan.middle, &mut visitors).await?;
        if earlier_replays == REPLAYS - 1 {
            self.restart(side, &split_off).await?;
        }
        let rest = self.plan.middle..self.plan.requests.len();
        replay.extend(self.send(side, rest, &mut visitors).await?);
        Ok(replay)
    }

    /// Kills the processes of these handlers, and waits until new ones serve.
    async fn restart(&self, side: usize, handlers: &[HandlerName]) -> anyhow::Result<()> {
        if handlers.is_empty() {
            return Ok(());
        }

        for killed in handlers.iter().cloned().map(Some).chain([None]) {
            let overlay = Overlay {
                killed,
                ..self.running.overlay(side)
            };
            ensure!(self.running.set(side, &overlay).await?, STOPPED);
        }
        ensure!(self.running.wait_until_ready(side).await?, STOPPED);
        Ok(())
    }

    /// Sends some requests, and reads their traces. A restart would lose the spans that are not stored yet.
    async fn send(
        &mut self,
        side: usize,
        requests: Range<usize>,
        visitors: &mut Visitors,
    ) -> anyhow::Result<Replay> {
        let driver = &self.side_drivers[side];
        let requests = &self.plan.requests[requests];
        let replay = replay::run(&driver.work, requests, visitors, self.interval, driver.stop).await;
        let mut replay = replay.context(STOPPED)?;

        if self.has_traces {
            calls::read(&driver.api, &mut replay, &mut self.statements[side]).await;
        }
        Ok(replay)
    }

    /// Returns the reasons why the result may be incomplete.
    fn notes(&self, visits: usize) -> Vec<String> {
        let mut notes = self.answer_notes();
        if !self.observations.iter().any(|observed| observed.has_restarts) {
            notes.push(
                "state in instances was not checked, because no placement splits off a handler".to_owned(),
            );
        } else if visits < VISITS_MIN {
            notes.push(format!(
                "state in instances needs at least {VISITS_MIN} visits to be found"
            ));
        }
        let untraced = analysis::count_untraced(&self.observations);
        if !self.has_traces {
            notes.push(
                "repeated calls and shared tables were not checked, because the server records no traces; set `sampling` \
                 in [traces]"
                    .to_owned(),
            );
        } else if untraced > 0 {
            notes.push(format!(
                "repeated calls were not checked for {untraced} of {} requests, because their traces are incomplete",
                self.plan.requests.len()
            ));
        }
        notes
    }

    /// Returns notes about answers in the first placement that make a comparison less useful.
    fn answer_notes(&self) -> Vec<String> {
        let base = &self.observations[0];
        let exchanges = || self.plan.requests.iter().zip(&base.replays[0]);
        let mut notes = Vec::new();
        let mut unexpected = exchanges().filter(|(request, exchange)| {
            let step = &self.driver.work.scenario.operations[request.operation].steps[request.step];
            let status = exchange.outcome.as_ref().map(|answer| answer.status);
            !status.is_ok_and(|status| step.expect.allows(status))
        });
        if let Some((request, _)) = unexpected.next() {
            notes.push(format!(
                "{} of {} requests fail in `{}` too, such as {}; check the scenario",
                unexpected.count() + 1,
                self.plan.requests.len(),
                base.placement,
                replay::describe_request(&self.driver.work, request)
            ));
        }
        let is_cut = |exchange: &Exchange| exchange.outcome.as_ref().is_ok_and(|answer| answer.is_cut);
        let cut = exchanges().filter(|(_, exchange)| is_cut(exchange)).count();
        if cut > 0 {
            let size = size(answer::BODY_BYTES_MAX as u64);
            let answers = plural(cut as u64, "response was", "responses were");
            notes.push(format!("only the first {size} of {answers} compared"));
        }
        notes
    }
}

#[cfg(test)]
mod tests;
