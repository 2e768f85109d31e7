//! Finds the best cut: traces of the monolith choose candidates, and paired rounds measure all against that one monolith.
//!
//! Each cut has a side of its own. The rounds end when more precision cannot change the verdict, or when the time is up.
//! Then the process of each cut is killed. Only the monolith and the side of the chosen cut run on.

mod cpu_time;
mod report;
mod rounds;
mod samples;
mod stopping;

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cleave_common::statistics::OBSERVATIONS_MIN;
use cleave_load_analysis::candidates::{self, CUTS_MAX};
use cleave_load_analysis::ranking::{Ranking, left_out};
use cleave_load_analysis::survey::{Handlers, Survey};
use cleave_load_generator::progress::Event;
use cleave_load_model::pace;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::control::InstancePolicy;
use cleave_protocol::{Cut, HandlerName};
use cleave_report::format::{list, plural};

use self::rounds::Rounds;
use crate::experiments::driver::Driver;
use crate::experiments::focus::NotReached;
use crate::experiments::run::{Options, mark_stopped};
use crate::experiments::{traced_trials, warm_up};
use crate::node::api::serving_names;
use crate::node::lease::Lease;
use crate::node::side::Side;
use crate::node::sides::Sides;
use crate::reports::plan::FaultPlan;
use crate::reports::report::Report;

/// Smallest and largest number of times that each operation is traced.
const TRIALS_MIN: usize = 3;
const TRIALS_MAX: usize = 10;
/// Largest number of rounds. Each look at the verdict takes longer with more.
const ROUNDS_MAX: usize = 200;

const STOPPED: &str = "stopped before the first measurement";

/// What a ranking measures.
#[derive(Debug, Clone)]
pub struct Rank {
    pub options: Options,
    /// The monolith. Each cut gets its settings.
    pub base: Side,
    /// The placement with the most processes that the handlers allow. No cut separates what it keeps together.
    pub finest: Side,
    /// Cuts that the user has named.
    pub typed: Vec<Cut>,
    /// Time after which no round begins, unless there are too few for an interval.
    pub budget: Duration,
}

/// State of a running ranking.
struct Run<'r> {
    rank: &'r Rank,
    driver: Driver<'r>,
    /// Names of the operations.
    operations: Vec<String>,
    /// How often each operation runs for one request of the scenario.
    mix: Vec<f64>,
    survey: Survey,
    cuts: Vec<Cut>,
    /// The monolith, and then the side of each cut.
    sides: Vec<Side>,
    rounds: Rounds<'r>,
}

/// Runs the ranking and returns the report. After a stop, it has no verdict.
pub async fn run(rank: &Rank, lease: &Lease) -> anyhow::Result<Report> {
    let Lease { stop, sink, .. } = lease;
    let mut driver = Driver::of_experiment(&rank.options, lease).await?;
    ensure!(
        driver.sampling != "off",
        "--rank chooses its cuts from traces, and the node records none; turn on `sampling` in [traces], or measure \
         one cut with --split alone"
    );
    let handlers = driver.api.handlers().await.context("list the handlers")?;
    let deployed = serving_names(&handlers, &Cut::handlers_of(&rank.typed))?;

    // The threads of all sides divide the users, whose setup must precede the first side.
    let users = rank.options.users + driver.threads * (CUTS_MAX + 1);
    driver.work.set_up(users, stop, sink).await?;
    let end = Instant::now() + rank.budget;

    let mix = samples::mix(&rank.options.scenario);
    let survey = survey_monolith(rank, &driver, &handlers, &mix, lease).await?;
    let cuts = rank.choose_cuts(&survey, &deployed)?;
    let cut_sides = cuts.iter().map(|cut| rank.side_of(cut));
    let sides: Vec<Side> = [rank.base.clone()].into_iter().chain(cut_sides).collect();

    if !cuts.is_empty() {
        let count = plural(cuts.len() as u64, "cut", "cuts");
        sink(&Event::Notice(format!(
            "Measuring {count} against the monolith: {}.",
            list(&cuts)
        )));
    }
    let mut running = Sides::new(lease, &driver.api, &sides).await?;
    driver.phase(format!(
        "starting {}",
        plural(sides.len() as u64, "side", "sides")
    ));
    ensure!(running.start().await?, STOPPED);
    driver.notes.append(&mut running.notes);

    let names: Vec<&str> = sides.iter().map(|side| side.name.as_str()).collect();
    let mut run = Run {
        rank,
        operations: rank.options.scenario.operation_names(),
        rounds: Rounds::new(lease, &driver, &running, &names, &survey.operation_work),
        driver,
        mix,
        survey,
        cuts,
        sides: sides.clone(),
    };
    sink(&Event::Remaining(end.saturating_duration_since(Instant::now())));
    let mut ranking = run.measure(end).await?;
    ranking.left_out = left_out::find(&run.survey.reached(), &deployed, &run.cuts);
    ranking.weights = run
        .operations
        .iter()
        .cloned()
        .zip(rank.options.scenario.weights())
        .collect();

    let mut report = run.report();
    if ranking.verdict.is_none() {
        mark_stopped(&mut report);
    }
    report.ranking = Some(Box::new(ranking));
    Ok(report)
}

/// Starts the monolith, and traces its operations.
async fn survey_monolith(
    rank: &Rank,
    driver: &Driver<'_>,
    handlers: &[Handler],
    mix: &[f64],
    lease: &Lease,
) -> anyhow::Result<Survey> {
    let mut monolith = Sides::new(lease, &driver.api, std::slice::from_ref(&rank.base)).await?;
    driver.phase("starting the monolith".to_owned());
    ensure!(monolith.start().await?, STOPPED);

    // A cold start would count as the work of its handler.
    driver.phase("tracing the operations".to_owned());
    warm_up::run(&mut driver.of_side(&monolith, 0), &rank.base.name, 1).await;
    let token = monolith.token(0);
    let tracing = traced_trials::run(&rank.options, &token, TRIALS_MIN..=TRIALS_MAX);
    let trials = driver.stop.or_stopped(tracing).await.context(STOPPED)??;

    let mut survey = Survey::new(mix, &trials);
    let fresh = handlers
        .iter()
        .filter(|handler| handler.policy == Some(InstancePolicy::Fresh));
    survey.fresh = fresh.map(|handler| handler.name.clone()).collect();

    ensure!(
        !survey.reached().is_empty(),
        "no request of \"{}\" has a trace with a handler, so no cut can be chosen; `cleave load --once` shows the \
         responses, and `sampling` in [traces] sets which requests are traced",
        rank.options.scenario.name
    );
    Ok(survey)
}

impl Rank {
    /// Fails if the requests show too little of the application, so that "split nothing" would mislead.
    fn choose_cuts(&self, survey: &Survey, deployed: &[HandlerName]) -> anyhow::Result<Vec<Cut>> {
        let bound: Vec<Handlers> = deployed
            .iter()
            .map(|handler| Handlers::from_iter(self.finest.process_of(handler)))
            .collect();
        let cuts = candidates::choose(survey, &bound, &self.typed);

        let reached = survey.reached();
        let is_unreached = |handler: &HandlerName| !reached.contains(handler);
        let missed: Vec<HandlerName> = match self
            .typed
            .iter()
            .find(|cut| cut.handlers().iter().all(is_unreached))
        {
            Some(typed) => typed.handlers().to_vec(),
            None if cuts.is_empty() => deployed
                .iter()
                .filter(|name| is_unreached(name))
                .cloned()
                .collect(),
            None => Vec::new(),
        };
        if !missed.is_empty() {
            bail!(NotReached {
                scenario: self.options.scenario.name.clone(),
                handlers: missed
            });
        }
        Ok(cuts)
    }

    fn side_of(&self, cut: &Cut) -> Side {
        let placement = Placement {
            mode: Mode::Groups,
            groups: vec![cut.handlers().to_vec()],
            ..self.base.placement.clone()
        };
        Side {
            split_off: cut.handlers().to_vec(),
            ..Side::new(format!("{cut}-apart"), placement)
        }
    }
}

impl Run<'_> {
    async fn measure(&mut self, end: Instant) -> anyhow::Result<Ranking> {
        self.note_untraced_operations();
        // The traces of the rounds add to the tables that the trials have shown.
        self.rounds.totals[0].statements = self.survey.statements.clone();

        self.driver.phase("warming up".to_owned());
        self.rounds.warm_up().await;
        for driver in &mut self.rounds.drivers {
            self.driver.notes.append(&mut driver.notes);
        }

        let is_complete = self.run_rounds(end).await?;
        ensure!(self.rounds.count() > 0, STOPPED);
        if !is_complete {
            return Ok(self.ranking());
        }

        self.rounds.read_memory().await;
        self.read_calls(0).await;
        let mut ranking = self.ranking();
        if self.add_failures_of_cuts(&mut ranking).await? {
            ranking.judge();
            self.conclude(&ranking).await;
        }
        Ok(ranking)
    }

    fn note_untraced_operations(&mut self) {
        let operations = self.operations.iter().enumerate();
        let untraced = operations.filter(|(operation, _)| !self.survey.is_traced(*operation));
        let names: Vec<String> = untraced.map(|(_, name)| format!("\"{name}\"")).collect();
        if !names.is_empty() {
            let note = format!(
                "{} had no trace, so the choice of the cuts ignores them",
                list(&names)
            );
            self.driver.notes.push(note);
        }
    }

    /// Returns false if the ranking was stopped before its last round.
    async fn run_rounds(&mut self, end: Instant) -> anyhow::Result<bool> {
        let operations = self.operations.len();
        let affordable = self.rank.budget / (OBSERVATIONS_MIN * operations) as u32;
        let part = pace::usual_part(operations).min(affordable);

        while self.rounds.count() < ROUNDS_MAX {
            let began = Instant::now();
            if !self.rounds.run(part).await? {
                return Ok(false);
            }

            let is_over = Instant::now() + began.elapsed() > end;
            if self.rounds.count() >= OBSERVATIONS_MIN && (self.look() || is_over) {
                break;
            }
        }
        Ok(true)
    }

    /// Finds out what happens when each cut fails. Returns false if the ranking was stopped.
    async fn add_failures_of_cuts(&mut self, ranking: &mut Ranking) -> anyhow::Result<bool> {
        if self.cuts.is_empty() {
            return Ok(true);
        }

        self.driver.phase("killing the process of each cut".to_owned());
        let patience = Duration::from_nanos(FaultPlan::usual_patience_ns(Some(&self.report())));
        let Some(killed) = self.rounds.run_with_kills(&self.cuts, patience).await? else {
            return Ok(false);
        };

        for ((side, ranked), killed) in (1..).zip(&mut ranking.cuts).zip(killed) {
            ranked.surviving_share = killed.surviving_share(&self.rounds.samples[side], &self.mix);
            ranked.obstacles.extend(self.missing_error_types(side).await?);
        }
        Ok(true)
    }

    /// Reads the calls of the best cut, and ends the sides that nothing needs any more.
    async fn conclude(&mut self, ranking: &Ranking) {
        let best = ranking.cuts.first();
        if let Some(side) = best.and_then(|best| self.sides.iter().position(|side| side.name == best.side)) {
            self.read_calls(side).await;
        }

        let is_needed =
            |name: &str| name == ranking.base || ranking.chosen().is_some_and(|cut| cut.side == name);
        if let Err(error) = self.rounds.end_sides(is_needed).await {
            let note = format!("the sides of the other cuts ran until the end: {error:#}");
            self.driver.notes.push(note);
        }
    }
}

#[cfg(test)]
mod tests;
