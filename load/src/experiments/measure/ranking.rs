//! Runs a ranking, and then measures the size and the benefits of its choice.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cleave_load_generator::progress::Event;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::Arrivals;

use super::{FOCUS_DURATION, Setting, served_handlers, store_so_far};
use crate::experiments::compare::{RATE_MAX, UTILIZATION_MAX};
use crate::experiments::driver::Driver;
use crate::experiments::rank::{self, Rank};
use crate::experiments::run::Options;
use crate::experiments::trial::usual_rate;
use crate::experiments::{faults, sizes};
use crate::node::lease::Lease;
use crate::reports::experiment::{Experiment, FaultChoice};
use crate::reports::faults::FaultKind;
use crate::reports::report::{ModuleVersion, PlacementResult, Report};

/// A repetition chooses its cuts and its pace anew, because they follow from the code, which may have changed.
pub(super) async fn rank_cuts(
    experiment: &Experiment,
    setting: &Setting,
    lease: &Lease,
) -> anyhow::Result<Report> {
    let [base, finest] = setting.sides.as_slice() else {
        bail!("a ranking needs the monolith and the finest placement as its sides");
    };
    if let Some(plan) = &setting.repeated {
        plan.check()?;
    }

    let rank = Rank {
        options: Options {
            arrivals: Arrivals::Constant,
            ..setting.options.clone()
        },
        base: base.clone(),
        finest: finest.clone(),
        typed: experiment.sides.split.clone(),
        budget: experiment
            .load
            .duration_ns
            .map_or(FOCUS_DURATION, Duration::from_nanos),
    };
    rank::run(&rank, lease).await
}

/// Sizes the chosen cut, or else the monolith. Then lets the chosen cut be slow and busy.
pub(super) async fn examine_choice(
    experiment: &Experiment,
    setting: &Setting,
    report: &mut Report,
    lease: &Lease,
    before_faults: impl FnOnce(&mut Report),
) {
    let Some(ranking) = report.ranking.clone() else {
        return;
    };
    let Some(verdict) = &ranking.verdict else { return };
    let chosen = ranking.chosen();

    let mut setting = setting.clone();
    setting.sides = report.sides().to_vec();
    setting
        .sides
        .retain(|side| side.name == ranking.base || chosen.is_some_and(|cut| cut.side == side.name));
    let Setting { options, sides, .. } = &setting;
    sizes::add_to(
        report,
        options,
        sides,
        sides.len() - 1,
        experiment.size_for_per_s,
        lease,
    )
    .await;

    if let Some(chosen) = chosen.filter(|_| !lease.stop.is_stopped()) {
        (lease.sink)(&Event::Notice(verdict.sentence()));
        store_so_far(report, before_faults);

        let choice = FaultChoice {
            kinds: vec![FaultKind::Slow, FaultKind::Busy],
            handlers: chosen.cut.handlers().to_vec(),
        };
        let results = report.placements.iter();
        let slowest = results.map(|result| request_seconds(&options.scenario, result));
        let light_per_s = UTILIZATION_MAX / (sides.len() as f64 * slowest.fold(0.0, f64::max));
        let rate_per_s = usual_rate(light_per_s.min(RATE_MAX));
        let plan = choice.after_costs(&choice.handlers, &setting, report, rate_per_s, true);
        Box::pin(faults::add_to(report, options, plan, lease)).await;
    }
    report.changes = lease.changes().await;
}

/// Returns a stored ranking as a new run, in which only the size of its choice is measured anew. The stored figures
/// cannot give it: they lack the home node and the idle work, and are of a light load.
pub(super) async fn size_again(
    experiment: &Experiment,
    options: &Options,
    ranked: &Report,
    lease: &Lease,
) -> anyhow::Result<Report> {
    let ranking = ranked.ranking.as_ref().context("the run is no ranking")?;
    let name = ranking.chosen().map_or(&ranking.base, |cut| &cut.side);
    let side = ranked.sides().iter().find(|side| side.name == *name);
    let sides = std::slice::from_ref(side.context("its plan lacks the chosen side")?);

    let modules = served_handlers(options)
        .await?
        .into_iter()
        .map(ModuleVersion::from);
    ensure!(
        Vec::from_iter(modules) == ranked.modules,
        "the handlers have changed since this ranking; rank the cuts again"
    );

    // A report names one machine for all its figures.
    let driver = Driver::of_experiment(options, lease).await?;
    ensure!(
        (&driver.machine.model, driver.machine.cores) == (&ranked.machine.model, ranked.machine.cores),
        "this ranking was measured on another machine; rank the cuts again"
    );
    driver.set_up().await?;
    drop(driver);

    let mut report = ranked.clone();
    report.run = None;
    if let Some(stored) = &mut report.experiment {
        stored.size_for_per_s = experiment.size_for_per_s;
    }
    sizes::add_to(&mut report, options, sides, 0, experiment.size_for_per_s, lease).await;

    // Without a size, the run would be a mere copy. The last note says why there is none.
    ensure!(
        report.sizes.is_some(),
        report.size_notes.pop().unwrap_or_default()
    );
    Ok(report)
}

/// Returns the time of an average request on a side. As during a fault, a rare operation has half of an equal share.
fn request_seconds(scenario: &Scenario, result: &PlacementResult) -> f64 {
    let total: f64 = scenario.weights().into_iter().map(f64::from).sum();
    let least = total / (2 * scenario.operations.len()) as f64;

    let mut seconds = 0.0;
    let mut requests = 0.0;
    for (operation, stats) in scenario.operations.iter().zip(&result.operations) {
        let weight = f64::from(operation.weight).max(least);
        seconds += weight * stats.duration_ns.map_or(0.0, |time| time.p50 as f64 / 1e9);
        requests += weight * operation.steps.len() as f64;
    }
    seconds / requests
}
