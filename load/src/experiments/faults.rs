//! Measures what a split protects from: on each side, one handler after the other is killed, slowed down or overloaded.
//! Then each process of a split is made busy.
//!
//! Each side first runs a block without a fault, so requests that fail anyway are not blamed on one. The sides then suffer
//! their faults at the same time, unless they would compete for the machine. No fault reaches the operator's handlers.

mod busy;
mod impact;
mod injection;
mod planning;
mod side_run;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use cleave_load_generator::progress::Event;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::HandlerName;
use cleave_report::format::{self, plural};
use futures_util::future::join_all;
use parking_lot::Mutex;

use self::injection::{Injection, RECOVERY_MIN};
pub use self::planning::RATE_MAX;
use self::side_run::SideRun;
use crate::experiments::driver::Driver;
use crate::experiments::run::{Options, check_thresholds, mark_stopped};
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::sides::Sides;
use crate::reports::faults::{Busy, FaultKind, FaultReport, Impact};
use crate::reports::focus::Focus;
use crate::reports::plan::{FaultPlan, Measurement, RunPlan};
use crate::reports::report::{PlacementResult, Report};

const STOPPED: &str = "stopped before the end of the first fault";

/// Runs all faults on all sides. The placements of the report are the blocks without a fault. After a stop, it has the
/// faults so far.
pub async fn run(options: &Options, plan: &FaultPlan, lease: &Lease) -> anyhow::Result<Report> {
    measure(options, plan, lease, None).await
}

/// Adds to the report of a comparison what its sides bring, which still run. Its costs stay valid whatever happens here.
pub async fn add_to(report: &mut Report, options: &Options, plan: FaultPlan, lease: &Lease) {
    match measure(options, &plan, lease, Some(report)).await {
        Ok(benefits) => {
            report.resilience = benefits.resilience;
            report.notes.extend(benefits.notes);
            if benefits.interrupted {
                mark_stopped(report);
                report.notes.push(missing(&plan, report.resilience.as_ref()));
            }
        }
        Err(_) if lease.stop.is_stopped() => {
            mark_stopped(report);
            return report.notes.push(missing(&plan, None));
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

/// Names the faults whose results a stopped run lacks.
fn missing(plan: &FaultPlan, results: Option<&FaultReport>) -> String {
    let is_measured = |kind: FaultKind, results: &FaultReport| {
        if kind == FaultKind::Busy {
            return !results.busy.is_empty();
        }
        let is_on_all_sides = |handler| {
            plan.sides
                .iter()
                .all(|side| results.find(kind, &side.name, handler).is_some())
        };
        results.handlers().into_iter().all(is_on_all_sides)
    };
    let kinds = plan
        .kinds
        .iter()
        .filter(|kind| !results.is_some_and(|results| is_measured(**kind, results)));
    let kinds = Vec::from_iter(kinds.map(ToString::to_string)).join(" or ");
    if kinds.is_empty() {
        return "the faults were cut short".to_owned();
    }

    let subject = match plan.handlers.as_slice() {
        [handler] => handler.as_str(),
        _ => "each handler",
    };
    format!("the run ended before it had measured what happens while {subject} is {kinds}")
}

/// If their `costs` show that the sides have no failures of their own, a short block without a fault is enough.
async fn measure(
    options: &Options,
    plan: &FaultPlan,
    lease: &Lease,
    costs: Option<&Report>,
) -> anyhow::Result<Report> {
    plan.check()?;
    Api::new(&options.server).serving_handlers(&plan.handlers).await?;
    let driver = Driver::of_experiment(options, lease).await?;
    let threads = driver.threads * plan.sides.len();
    driver
        .work
        .set_up_threads(options.users, threads, &lease.stop, &lease.sink)
        .await?;
    let mut sides = Sides::new(lease, &driver.api, &plan.sides).await?;
    ensure!(sides.start().await?, STOPPED);

    let side_runs =
        (0..plan.sides.len()).map(|index| SideRun::new(plan, driver.of_side(&sides, index), index));
    let mut run = Run {
        plan,
        lease,
        sides: &sides,
        side_runs: side_runs.collect(),
        driver,
        has_room_for_all: true,
        calls_per_s: BTreeMap::new(),
        impacts: Mutex::new(vec![Vec::new(); plan.sides.len()]),
        busy: Mutex::default(),
    };
    let has_no_failures = costs.is_some_and(|costs| costs.placements.iter().all(|side| side.errors == 0));
    run.measure_without_fault(has_no_failures).await?;

    match run.measure_all(costs.and_then(Report::focus)).await {
        Err(error) if run.has_result() => run
            .driver
            .notes
            .push(format!("the other faults are missing: {error:#}")),
        outcome => outcome?,
    }
    ensure!(run.has_result(), STOPPED);
    Ok(run.report())
}

/// State of a running measurement.
struct Run<'p> {
    plan: &'p FaultPlan,
    lease: &'p Lease,
    driver: Driver<'p>,
    sides: &'p Sides<'p>,
    side_runs: Vec<SideRun<'p>>,
    /// True if the machine serves the rate on all sides at once.
    has_room_for_all: bool,
    /// The handlers that get faults, with their calls per second without a fault.
    calls_per_s: BTreeMap<HandlerName, f64>,
    /// The results of each side so far.
    impacts: Mutex<Vec<Vec<Impact>>>,
    busy: Mutex<Vec<Busy>>,
}

impl Run<'_> {
    /// Warms the sides up, runs their blocks without a fault, and selects the handlers that get faults.
    async fn measure_without_fault(&mut self, has_no_failures: bool) -> anyhow::Result<()> {
        self.driver.phase("all sides, without a fault".to_owned());
        for side in &mut self.side_runs {
            side.warm_up().await;
        }

        let [short, precise] = [false, !has_no_failures].map(|is_decisive| {
            FaultPlan::usual_fault_ns(&self.driver.work.scenario, self.plan.rate_per_s, is_decisive)
        });
        let length = Duration::from_nanos(self.plan.fault_ns.clamp(short, precise));
        let blocks = self
            .side_runs
            .iter_mut()
            .map(|side| side.run_without_fault(length));
        join_all(blocks)
            .await
            .into_iter()
            .collect::<anyhow::Result<()>>()?;

        self.has_room_for_all = !self.side_runs.iter().any(SideRun::is_overloaded);
        if !self.has_room_for_all {
            for side in &mut self.side_runs {
                side.run_without_fault(length).await?;
            }
        }
        ensure!(
            self.lease.is_undisturbed().await && !self.driver.stop.is_stopped(),
            STOPPED
        );

        for side in &mut self.side_runs {
            side.check_failures()?;
            self.driver.notes.append(&mut side.driver.notes);
        }
        self.select_handlers(length)
    }

    /// Selects the handlers that get faults, from their calls in a block of this length. Those without calls would have
    /// no effect.
    fn select_handlers(&mut self, length: Duration) -> anyhow::Result<()> {
        let mut uncalled = Vec::new();
        for (name, calls) in &self.side_runs[0].calls {
            if !self.plan.handlers.is_empty() && !self.plan.handlers.contains(name) {
                continue;
            }
            if *calls == 0 {
                uncalled.push(name);
            } else {
                self.calls_per_s
                    .insert(name.clone(), *calls as f64 / length.as_secs_f64());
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

    /// Returns early if the run is stopped.
    async fn measure_all(&self, focus: Option<&Focus>) -> anyhow::Result<()> {
        self.inject_all().await?;
        if self.plan.kinds.contains(&FaultKind::Busy) {
            self.make_all_busy(focus).await?;
        }
        Ok(())
    }

    async fn inject_all(&self) -> anyhow::Result<()> {
        let mut at_once = Vec::new();
        let mut alone = Vec::new();
        for side in 0..self.side_runs.len() {
            // An overloaded handler takes the cores of the other sides too.
            let (shared, exclusive): (Vec<_>, Vec<_>) = self
                .injections(side)
                .into_iter()
                .partition(|injection| self.has_room_for_all && injection.kind != FaultKind::Overloaded);
            at_once.push(shared);
            alone.extend(exclusive);
        }

        let in_sequence = at_once.iter().map(Vec::len).max().unwrap_or_default() + alone.len();
        if in_sequence > 0 {
            self.announce(in_sequence);
        }

        let sides = at_once.iter().map(|injections| self.inject_in_turn(injections));
        join_all(sides)
            .await
            .into_iter()
            .collect::<anyhow::Result<()>>()?;
        self.inject_in_turn(&alone).await
    }

    /// Measures some faults one after the other.
    async fn inject_in_turn(&self, injections: &[Injection]) -> anyhow::Result<()> {
        for injection in injections {
            if self.driver.stop.is_stopped() {
                break;
            }

            let handler = match injection.handlers.as_slice() {
                [handler] => handler.to_string(),
                several => plural(several.len() as u64, "handler", "handlers"),
            };
            let label = format!(
                "{}, {handler} {} ({} of {})",
                self.plan.sides[injection.side].name,
                injection.kind,
                self.finished(injection.side) + injection.handlers.len(),
                fault_count(&self.plan.kinds, self.calls_per_s.len())
            );
            let Some(impact) = self.inject(injection, &label).await? else {
                break;
            };

            self.driver.phase(format!("  {label}: {}", impact.effect()));
            self.impacts.lock()[injection.side].push(impact);
        }
        Ok(())
    }

    /// Returns the number of faults that a side has had, counted like [`fault_count`].
    fn finished(&self, side: usize) -> usize {
        let impacts = self.impacts.lock();
        impacts[side].iter().map(|impact| impact.handlers.len()).sum()
    }

    /// The other sides are judged against the first.
    fn has_result(&self) -> bool {
        !self.impacts.lock()[0].is_empty() || !self.busy.lock().is_empty()
    }

    fn announce(&self, in_sequence: usize) {
        let time = (self.plan.fault_time() + 2 * RECOVERY_MIN) * in_sequence as u32;
        (self.driver.sink)(&Event::Remaining(time));
        (self.driver.sink)(&Event::Notice(format!(
            "Injecting {} at a planned {} requests/s: about {} s.",
            describe_faults(&self.plan.kinds, self.calls_per_s.len()),
            format::round_number(self.plan.rate_per_s),
            time.as_secs()
        )));
    }

    /// Returns the faults of a side. A process is killed once, however many handlers it has.
    fn injections(&self, side: usize) -> Vec<Injection> {
        let placement = &self.plan.sides[side];
        let mut injections = Vec::new();
        for &kind in &self.plan.kinds {
            for handler in self.calls_per_s.keys() {
                let is_hit = |other: &&HandlerName| match kind {
                    FaultKind::Killed => placement.process_of(other) == placement.process_of(handler),
                    FaultKind::Slow | FaultKind::Overloaded => *other == handler,
                    FaultKind::Busy => false,
                };
                let handlers: Vec<HandlerName> = self.calls_per_s.keys().filter(is_hit).cloned().collect();
                if handlers.first() == Some(handler) {
                    injections.push(Injection { side, kind, handlers });
                }
            }
        }
        injections
    }

    fn report(self) -> Report {
        let options = self.driver.options;
        let operations = options.scenario.operation_names();
        let plan = RunPlan::new(options, Measurement::Faults(self.plan.clone()));
        let patience = self.side_runs[0].driver.work.scenario.timeout;
        let totals: Vec<_> = self.side_runs.into_iter().map(|side| side.totals).collect();
        // After a stop, a side may lack the result of the one with which it is compared.
        let impacts = self
            .impacts
            .into_inner()
            .into_iter()
            .take_while(|impacts| !impacts.is_empty());

        let mut report = Report {
            rate_per_s: self.plan.rate_per_s,
            arrivals: Arrivals::Constant,
            block_seconds: totals[0].seconds,
            placements: totals
                .iter()
                .map(|totals| PlacementResult::new(totals, &operations))
                .collect(),
            resilience: Some(FaultReport {
                fault_seconds: self.plan.fault_time().as_secs_f64(),
                patience_seconds: patience.as_secs_f64(),
                impacts: impacts.flatten().collect(),
                busy: self.busy.into_inner(),
            }),
            ..self.driver.report(plan, &totals)
        };
        check_thresholds(&mut report, &options.thresholds);
        report
    }
}

/// Returns the number of faults of each side, as the report has them: one row for each kind and handler, also if
/// handlers share the process that is killed.
fn fault_count(kinds: &[FaultKind], handlers: usize) -> usize {
    failures(kinds).len() * handlers
}

/// A busy handler is measured later, and in another way.
fn failures(kinds: &[FaultKind]) -> Vec<&FaultKind> {
    kinds.iter().filter(|kind| **kind != FaultKind::Busy).collect()
}

fn describe_faults(kinds: &[FaultKind], handlers: usize) -> String {
    format!(
        "{} into each side ({}: {})",
        plural(fault_count(kinds, handlers) as u64, "fault", "faults"),
        plural(handlers as u64, "handler", "handlers"),
        format::list(&failures(kinds))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_run_names_the_faults_that_it_lacks() {
        let plan = FaultPlan {
            sides: Vec::new(),
            rate_per_s: 5.0,
            handlers: vec!["report".parse().unwrap()],
            kinds: vec![FaultKind::Slow, FaultKind::Busy],
            fault_ns: 1,
            patience_ns: 1,
            has_chosen_rate: false,
        };

        assert!(missing(&plan, None).ends_with("while report is slow or busy"));
        assert!(missing(&plan, Some(&FaultReport::default())).ends_with("while report is busy"));
    }

    #[test]
    fn faults_are_counted_like_the_rows_of_the_report() {
        let kinds = [FaultKind::Killed, FaultKind::Slow, FaultKind::Busy];

        assert_eq!(
            describe_faults(&kinds, 2),
            "4 faults into each side (2 handlers: killed and slow)"
        );
    }
}
