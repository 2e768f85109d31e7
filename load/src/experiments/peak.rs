//! Measures how a target stands a load peak: the usual load, a multiple of it, and the usual load again.
//!
//! Operations of the scenario can be measured one after the other, so that a report compares them under the same load,
//! such as a call with the same call through a queue. If the target is a Cleave, the depth of its queues is read too.
//! A peak loads the machine, so one side works at a time, and ends when the queues are empty. Without sides, the node is
//! measured as it is, or its placement without and with policies.

mod queue_depth;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cleave_load_generator::open_loop::OpenLoopPlan;
use cleave_load_generator::progress::Event;
use cleave_load_generator::timeline::SLICES_MAX;
use cleave_load_model::scenario::Scenario;
use cleave_report::format;

use crate::experiments::driver::{Driver, Outcome};
use crate::experiments::run::{Options, check_thresholds};
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::policies::FallbackCounter;
use crate::node::query_counter::QueryCounter;
use crate::node::side::Side;
use crate::node::sides::Sides;
use crate::reports::peak::{PeakReport, PeakSide};
use crate::reports::plan::{Measurement, PeakBlock, PeakPlan, RunPlan};
use crate::reports::report::{PlacementResult, Report};
use crate::statistics::totals::PlacementTotals;
use queue_depth::QueueReader;

/// Shortest time between two readings of the queues.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(50);
const STOPPED: &str = "stopped before the first peak";

/// Measures all sides one after the other. After a stop, the report covers the part that ran.
pub async fn run(options: &Options, plan: &PeakPlan, lease: &Lease) -> anyhow::Result<Report> {
    let scenarios = plan.scenarios(&options.scenario)?;
    let preparing = lease.preparation_side(&options.scenario).await?;
    let (mut driver, current) =
        Driver::of_any_target(options, preparing.as_ref(), &lease.stop, &lease.sink).await?;
    driver.set_up().await?;
    let running = start_sides(plan, lease, &driver.api).await?;

    let blocks = plan.blocks(&current);
    let seconds = Duration::from_nanos(plan.warmup_ns.saturating_add(plan.duration_ns())).as_secs()
        * blocks.len() as u64;
    (lease.sink)(&Event::Remaining(Duration::from_secs(seconds)));
    (lease.sink)(&Event::Notice(format!(
        "Measuring {} of {} times {} requests/s: about {seconds} s.",
        format::plural(blocks.len() as u64, "peak", "peaks"),
        plan.factor,
        plan.rate_per_s
    )));

    let mut sides = Vec::new();
    let mut placements = Vec::new();
    let mut totals = Vec::new();
    for PeakBlock {
        name,
        scenario,
        side,
        policies,
    } in blocks
    {
        let scenario = &scenarios[scenario];
        let (side, side_totals) = match &running {
            Some(running) => {
                let mut of_side = driver.of_side(running, side);
                let measured = measure(&mut of_side, plan, scenario, &name).await?;
                driver.notes.append(&mut of_side.notes);
                measured
            }
            None => measure(&mut driver, plan, scenario, &name).await?,
        };
        if !lease.is_undisturbed().await {
            break;
        }
        sides.push(PeakSide { policies, ..side });
        placements.push(PlacementResult::new(&side_totals, &scenario.operation_names()));
        totals.push(side_totals);
        if lease.stop.is_stopped() {
            break;
        }
    }
    ensure!(!sides.is_empty(), STOPPED);
    driver
        .notes
        .extend(running.into_iter().flat_map(|running| running.notes));

    let peak = plan.peak();
    let seconds = |ns: u64| Duration::from_nanos(ns).as_secs_f64();
    let mut report = Report {
        rate_per_s: plan.rate_per_s,
        block_seconds: totals.iter().map(|totals| totals.seconds).fold(0.0, f64::max),
        placements,
        peak: Some(PeakReport {
            factor: peak.factor,
            start_seconds: seconds(peak.start_ns),
            end_seconds: seconds(peak.end_ns),
            sides,
        }),
        ..driver.report(RunPlan::new(options, Measurement::Peak(plan.clone())), &totals)
    };
    check_thresholds(&mut report, &options.thresholds);
    Ok(report)
}

/// Starts the sides of the plan. Returns `None` if the target is measured as it is.
async fn start_sides<'l>(plan: &PeakPlan, lease: &'l Lease, api: &Api) -> anyhow::Result<Option<Sides<'l>>> {
    let mut sides = match plan.sides.as_slice() {
        [] if plan.compares_policies => {
            let both = sides_of_policies(api).await?;
            Sides::new(lease, api, &both).await?.with_network_everywhere()
        }
        [] => return Ok(None),
        named => Sides::new(lease, api, named).await?,
    };
    ensure!(sides.start().await?, STOPPED);
    Ok(Some(sides))
}

/// Returns the node's placement without policies, and with them.
pub(super) async fn sides_of_policies(api: &Api) -> anyhow::Result<[Side; 2]> {
    let status = api.placement().await.context("read the placement")?;
    Ok(Side::new(status.actual.mode.as_str(), status.desired).without_and_with_policies())
}

/// Measures one side, and waits until the queues are empty.
async fn measure(
    driver: &mut Driver<'_>,
    plan: &PeakPlan,
    scenario: &Scenario,
    name: &str,
) -> anyhow::Result<(PeakSide, PlacementTotals)> {
    let duration = Duration::from_nanos(plan.duration_ns());
    driver.phase(format!(
        "{name} · {} requests/s, {} at the peak, for {}",
        format::significant(plan.rate_per_s),
        format::significant(plan.rate_per_s * plan.factor),
        humantime::format_duration(duration)
    ));
    let queries = QueryCounter::start(driver.meter.api()).await;
    let interval = READ_INTERVAL_MIN.max(duration / SLICES_MAX as u32);
    let mut queues = driver
        .meter
        .api()
        .map(|api| QueueReader::new(api.clone(), interval));
    let fallbacks = FallbackCounter::start(driver.meter.api(), &[]).await;
    let mut block = driver.plan(
        name,
        plan.rate_per_s,
        Duration::from_nanos(plan.warmup_ns),
        duration,
    );
    block.peak = Some(plan.peak());
    Arc::make_mut(&mut block.work).scenario = Arc::new(scenario.clone());
    let outcome = send(driver, &block, queues.as_mut()).await?;
    if let Some(queues) = &mut queues {
        driver.phase(format!("{name} · waiting for empty queues"));
        queues.read_until_empty(driver.stop).await;
    }
    let totals = driver.totals(&block, &outcome, queries).await;
    let depths = queues.map(|queues| queues.into_depths(outcome.period.start));
    let mut side = PeakSide::new(name, plan, totals.timelines.first(), depths.unwrap_or_default());
    side.fallbacks = fallbacks.count(&driver.api).await;
    if side.queue.last().is_some_and(|last| last.messages > 0) && !driver.stop.is_stopped() {
        driver.notes.push(format!(
            "{name}: the queues still had messages when the measurement ended"
        ));
    }
    Ok((side, totals))
}

/// Sends the requests of one side, and reads the queues meanwhile.
async fn send(
    driver: &mut Driver<'_>,
    plan: &OpenLoopPlan,
    queues: Option<&mut QueueReader>,
) -> anyhow::Result<Outcome> {
    let mut sending = pin!(driver.open_loop(plan));
    let Some(queues) = queues else {
        return sending.await;
    };
    loop {
        tokio::select! {
            outcome = &mut sending => return outcome,
            // After an error, the next reading is due after the usual interval.
            _ = queues.read_next() => {}
        }
    }
}

#[cfg(test)]
mod tests;
