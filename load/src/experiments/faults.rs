//! Measures what a split protects from: on each side, one handler after the other is killed, slowed down or overloaded.
//!
//! Each side first runs a block without a fault, so requests that fail anyway are not blamed on one. A handler that would
//! run on the home node runs in a child with all its neighbours. So the listeners survive a crash on every side.

mod impact;
mod injection;
mod planning;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cleave_load_generator::journal::{Attempt, Journal};
use cleave_load_generator::open_loop::OpenLoopPlan;
use cleave_load_generator::progress::Event;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::HandlerName;

use self::injection::{Injection, RECOVERY_MIN};
pub use self::planning::RATE_MAX;
use crate::experiments::driver::Driver;
use crate::experiments::run::{Options, check_thresholds};
use crate::experiments::trial::Trial;
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::placement::PlacementSwitch;
use crate::node::query_counter::wait_for_reports;
use crate::node::side::Side;
use crate::reports::faults::{FaultKind, FaultReport, Impact};
use crate::reports::plan::{FaultPlan, Measurement, RunPlan};
use crate::reports::report::{PlacementResult, Report};
use crate::statistics::totals::PlacementTotals;
use cleave_report::format::{self, plural};

/// Time to create instances after a placement change.
const WARMUP: Duration = Duration::from_secs(1);

/// Runs all faults on all sides. The placements of the report are the blocks without a fault. After a stop, it has the
/// faults so far.
pub async fn run(options: &Options, plan: &FaultPlan, lease: &Lease) -> anyhow::Result<Report> {
    plan.check()?;
    let all = Api::new(&options.server).serving_handlers(&plan.handlers).await?;
    let affected = if plan.handlers.is_empty() { &all } else { &plan.handlers };
    let sides = Vec::from_iter(
        plan.sides
            .iter()
            .map(|side| side.clone().with_child_for(affected, &all)),
    );

    let driver = Driver::new(options, &lease.stop, &lease.sink).await?;
    // A login or a cold start may take longer than a visitor waits during a fault.
    driver.set_up().await?;
    let mut run = Run {
        plan,
        lease,
        placements: PlacementSwitch::new(lease, &driver.api, &sides).await?,
        warm_up: Trial::new(&driver.work, options.seed),
        driver,
        sides,
        calls_per_s: BTreeMap::new(),
        totals: Vec::new(),
        impacts: Vec::new(),
    };
    let scenario = Arc::make_mut(&mut Arc::make_mut(&mut run.driver.work).scenario);
    scenario.timeout = scenario.timeout.min(Duration::from_nanos(plan.patience_ns));

    match run.measure().await {
        Err(error) if !run.impacts.is_empty() => run
            .driver
            .notes
            .push(format!("the other faults are missing: {error:#}")),
        outcome => outcome?,
    }
    ensure!(
        !run.impacts.is_empty(),
        "stopped before the end of the first fault"
    );
    Ok(run.report())
}

/// Adds to the report of a comparison what its sides bring. Its costs stay valid whatever happens here.
pub async fn add_to(report: &mut Report, options: &Options, plan: FaultPlan, lease: &Lease) {
    match run(options, &plan, lease).await {
        Ok(benefits) => {
            report.resilience = benefits.resilience;
            report.notes.extend(benefits.notes);
            report.notes.extend(
                benefits
                    .interrupted
                    .then(|| "the faults were cut short".to_owned()),
            );
        }
        Err(_) if lease.stop.is_stopped() => {
            return report
                .notes
                .push("the run ended before its first fault".to_owned());
        }
        Err(error) => report
            .notes
            .push(format!("what the split brings is not known: {error:#}")),
    }

    if let Some(Measurement::Comparison(comparison)) = report.plan.as_mut().map(|plan| &mut plan.measurement)
    {
        comparison.faults = Some(Box::new(plan));
    }
}

/// State of a running measurement.
struct Run<'p> {
    plan: &'p FaultPlan,
    lease: &'p Lease,
    driver: Driver<'p>,
    /// The sides of the plan, in which no affected handler runs on the home node.
    sides: Vec<Side>,
    placements: PlacementSwitch<'p>,
    warm_up: Trial,
    /// The handlers that get faults, with their calls per second without a fault.
    calls_per_s: BTreeMap<HandlerName, f64>,
    /// The block without a fault of each side so far.
    totals: Vec<PlacementTotals>,
    impacts: Vec<Impact>,
}

impl Run<'_> {
    /// Returns early if the run is stopped.
    async fn measure(&mut self) -> anyhow::Result<()> {
        for side in 0..self.sides.len() {
            let Some(without_fault) = self.measure_without_fault(side).await? else {
                return Ok(());
            };
            let count: usize = (0..self.sides.len())
                .map(|side| self.injections(side).len())
                .sum();
            if side == 0 {
                self.announce(count);
            }

            for injection in self.injections(side) {
                let handler = match injection.handlers.as_slice() {
                    [handler] => handler.to_string(),
                    several => plural(several.len() as u64, "handler", "handlers"),
                };
                let number = self.impacts.len() + 1;
                let subject = format!("{}, {handler} {}", self.sides[side].name, injection.kind);
                let label = format!("{subject} ({number}/{count})");
                let Some(impact) = self.inject(&injection, &label, &without_fault).await? else {
                    return Ok(());
                };

                self.driver.phase(format!(
                    "  {number:>3} of {count}  {subject}: {}",
                    impact.effect()
                ));
                self.impacts.push(impact);
            }
        }
        Ok(())
    }

    fn announce(&self, faults: usize) {
        let blocks = faults + self.sides.len() - 1;
        let time = (self.plan.fault_time() + 2 * RECOVERY_MIN) * blocks as u32;
        (self.driver.sink)(&Event::Notice(format!(
            "Injecting {} at {} requests/s: about {} s.",
            plural(faults as u64, "fault", "faults"),
            format::round_number(self.plan.rate_per_s),
            time.as_secs()
        )));
    }

    /// Returns the faults of a side. A process is killed once, however many handlers it has.
    fn injections(&self, side: usize) -> Vec<Injection> {
        let mut injections = Vec::new();
        for &kind in &self.plan.kinds {
            for handler in self.calls_per_s.keys() {
                let mut handlers = self.sides[side].process_of(handler);
                handlers.retain(|other| {
                    other == handler || (kind == FaultKind::Killed && self.calls_per_s.contains_key(other))
                });
                if handlers.first() == Some(handler) {
                    injections.push(Injection { side, kind, handlers });
                }
            }
        }
        injections
    }

    /// Returns an open loop with evenly spaced operations that take turns. So any part of it has the same mix.
    fn block(&self, label: &str, journal: &Journal, warmup: Duration, duration: Duration) -> OpenLoopPlan {
        OpenLoopPlan {
            arrivals: Arrivals::Constant,
            turns: Some(planning::turns(&self.driver.work.scenario).into()),
            journal: Some(journal.clone()),
            ..self.driver.plan(label, self.plan.rate_per_s, warmup, duration)
        }
    }

    /// Applies a side, and returns its operations without a fault. Returns `None` if the run is stopped.
    async fn measure_without_fault(&mut self, side: usize) -> anyhow::Result<Option<Vec<Attempt>>> {
        let name = self.sides[side].name.clone();
        let label = format!("{name}, without a fault");
        self.driver.phase(label.clone());
        if !self.placements.apply(side).await? {
            return Ok(None);
        }
        let scenario = Arc::clone(&self.driver.work.scenario);
        let calls_before = self.calls().await?;
        let operations = Vec::from_iter(0..scenario.operations.len());
        self.driver
            .stop
            .or_stopped(self.warm_up.burst(&operations, 1))
            .await;

        let [short, precise] = [false, true]
            .map(|is_decisive| FaultPlan::usual_fault_ns(&scenario, self.plan.rate_per_s, is_decisive));
        let length = Duration::from_nanos(self.plan.fault_ns.clamp(short, precise));
        let journal = Journal::default();
        let outcome = self
            .driver
            .open_loop(&self.block(&label, &journal, WARMUP, length))
            .await?;
        if !self.lease.is_undisturbed().await || self.driver.stop.is_stopped() {
            return Ok(None);
        }

        let recorder = &outcome.recorder;
        let failures = recorder.failure_text();
        ensure!(
            recorder.errors < recorder.requests,
            "no request succeeds without a fault in `{name}`: {failures}"
        );
        if recorder.errors > 0 {
            self.driver.notes.push(format!(
                "in {name}, {} of {} requests failed even without a fault ({failures})",
                recorder.errors, recorder.requests
            ));
        }
        if side == 0 {
            self.select_handlers(&calls_before, WARMUP + length).await?;
        }

        let mut totals = PlacementTotals::new(&name, operations.len());
        totals.add_block(&outcome, 0);
        self.totals.push(totals);
        let mut attempts = Vec::new();
        journal.read_into(&mut attempts);
        Ok(Some(attempts))
    }

    /// Selects the handlers that get faults, from their calls in some time. Those without calls would have no effect.
    async fn select_handlers(
        &mut self,
        calls_before: &BTreeMap<HandlerName, u64>,
        time: Duration,
    ) -> anyhow::Result<()> {
        wait_for_reports(&self.driver.api).await?;
        let mut calls = self.calls().await?;
        calls.retain(|name, _| self.plan.handlers.is_empty() || self.plan.handlers.contains(name));

        let mut uncalled = Vec::new();
        for (name, calls) in calls {
            match calls.saturating_sub(calls_before.get(&name).copied().unwrap_or_default()) {
                0 => uncalled.push(name),
                calls => _ = self.calls_per_s.insert(name, calls as f64 / time.as_secs_f64()),
            }
        }
        ensure!(
            !self.calls_per_s.is_empty(),
            "the scenario calls none of the selected handlers"
        );
        if !uncalled.is_empty() {
            let names = format::list(&uncalled);
            self.driver.notes.push(format!(
                "no fault was injected into {names}, which the scenario does not call"
            ));
        }
        Ok(())
    }

    /// Returns the number of calls of each handler so far.
    async fn calls(&self) -> anyhow::Result<BTreeMap<HandlerName, u64>> {
        let handlers = self.driver.api.handlers().await.context("count the calls")?;
        Ok(handlers
            .into_iter()
            .map(|handler| (handler.name, handler.stats.calls))
            .collect())
    }

    fn report(self) -> Report {
        let options = self.driver.options;
        let operations = options.scenario.operation_names();
        let plan = RunPlan::new(options, Measurement::Faults(self.plan.clone()));
        let mut report = Report {
            rate_per_s: self.plan.rate_per_s,
            arrivals: Arrivals::Constant,
            block_seconds: self.totals[0].seconds,
            placements: self
                .totals
                .iter()
                .map(|totals| PlacementResult::new(totals, &operations))
                .collect(),
            resilience: Some(FaultReport {
                fault_seconds: self.plan.fault_time().as_secs_f64(),
                patience_seconds: self.driver.work.scenario.timeout.as_secs_f64(),
                impacts: self.impacts,
            }),
            ..self.driver.report(plan, &self.totals)
        };
        check_thresholds(&mut report, &options.thresholds);
        report
    }
}
