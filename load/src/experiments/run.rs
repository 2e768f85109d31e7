//! One open-loop run against one target. If the target is the Cleave with the given API, the report includes its CPU time
//! and network traffic.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use cleave_client::Client;
use cleave_load_generator::client::Target;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::recorder::nanos;
use cleave_load_generator::stop::Stop;
use cleave_load_generator::variables::VariableValues;
use cleave_load_generator::workload::Workload;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::Arrivals;
use cleave_load_model::secrets;
use cleave_protocol::api::experiments::{ExperimentKind, NewExperiment};
use http::HeaderValue;

use crate::experiments::driver::Driver;
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::machine::Machine;
use crate::node::policies::FallbackCounter;
use crate::node::query_counter::QueryCounter;
use crate::reports::plan::{Measurement, RunPlan, SinglePlan, schedule_hash};
use crate::reports::report::{PlacementResult, Report};
use crate::reports::threshold::Threshold;

/// Options that every run has.
#[derive(Debug, Clone)]
pub struct Options {
    /// URL of the target.
    pub target: String,
    /// Address of Cleave's API.
    pub server: Client,
    /// The scenario to run.
    pub scenario: Scenario,
    /// Distribution of the arrivals.
    pub arrivals: Arrivals,
    /// Number of virtual users. Each has a connection and at most one request in flight.
    pub users: usize,
    /// True if an open loop adds users when all are busy.
    pub adds_users: bool,
    /// Seed of the schedule, the block order and the resampling.
    pub seed: u64,
    /// Thresholds to check.
    pub thresholds: Vec<Threshold>,
}

impl Options {
    /// Returns the default options for these requests.
    pub fn new(target: &str, server: &Client, scenario: Scenario) -> Self {
        Self {
            target: target.to_owned(),
            server: server.clone(),
            scenario,
            arrivals: Arrivals::Poisson,
            users: USERS,
            adds_users: true,
            seed: 0,
            thresholds: Vec::new(),
        }
    }

    /// Runs an experiment that has the target's node alone.
    pub async fn compare<T>(
        &self,
        title: String,
        stop: &Stop,
        sink: &Sink,
        run: impl AsyncFnOnce(&Lease) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let kind = ExperimentKind::Comparison;
        Lease::hold(
            &self.server,
            &self.target,
            &NewExperiment { kind, title },
            stop,
            sink,
            run,
        )
        .await
    }
}

impl RunPlan {
    /// Describes a plain run.
    pub fn single(options: &Options, rate_per_s: f64, warmup: Duration, duration: Duration) -> Self {
        let single = SinglePlan {
            rate_per_s,
            warmup_ns: nanos(warmup),
            duration_ns: nanos(duration),
        };
        Self::new(options, Measurement::Single(single))
    }

    /// Describes a run with the given options.
    pub fn new(options: &Options, measurement: Measurement) -> Self {
        let redacted = secrets::stored_form(&options.scenario);
        Self {
            target: options.target.clone(),
            server: options.server.server().to_owned(),
            demo: false,
            of_files: false,
            scenario: redacted.toml,
            secrets: redacted.names,
            arrivals: options.arrivals,
            users: options.users,
            adds_users: options.adds_users,
            seed: options.seed,
            schedule_hash: schedule_hash(&options.scenario, options.arrivals, options.seed, &measurement),
            measurement,
        }
    }
}

/// Default of [`Options::users`].
pub const USERS: usize = 64;

/// Runs for `warmup`, then records for `duration` at `rate_per_s` requests per second. `stop` ends the run early; the
/// report then covers the part that ran.
pub async fn run(
    options: &Options,
    rate_per_s: f64,
    warmup: Duration,
    duration: Duration,
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<Report> {
    let (mut driver, name) = Driver::of_any_target(options, None, stop, sink).await?;
    driver.phase(format!(
        "{name} · a planned {rate_per_s} requests/s for {}",
        humantime::format_duration(duration)
    ));
    // The statements of the setup are not those of the mix.
    driver.set_up().await?;
    let queries = QueryCounter::start(driver.meter.api()).await;
    let fallbacks = FallbackCounter::start(driver.meter.api(), &[]).await;
    let plan = driver.plan(&name, rate_per_s, warmup, duration);
    sink(&Event::Remaining(warmup + duration));
    let outcome = driver.open_loop(&plan).await?;
    let totals = driver.totals(&plan, &outcome, queries).await;
    driver.notes.extend(fallbacks.note(&driver.api).await);
    let mut report = Report {
        rate_per_s,
        block_seconds: outcome.seconds,
        placements: vec![PlacementResult::new(&totals, &options.scenario.operation_names())],
        interrupted: outcome.interrupted,
        ..driver.report(RunPlan::single(options, rate_per_s, warmup, duration), &[totals])
    };
    check_thresholds(&mut report, &options.thresholds);
    Ok(report)
}

/// Everything that a run needs before its first request.
pub struct Prepared {
    pub work: Arc<Workload>,
    pub machine: Machine,
}

/// Describes the idle machine, resolves the target, reads variable values from its pages, and tries the setup. With the
/// token of a `side`, that side gets these requests, and the setup of further users.
pub async fn prepare(options: &Options, side: Option<&HeaderValue>) -> anyhow::Result<Prepared> {
    let target = target_of(options, side).await.context("find the target")?;
    let machine = Machine::detect(target.is_loopback());
    let work = Arc::new(workload(options, target).await?);
    Ok(Prepared { work, machine })
}

/// Resolves the target. With the token of a `side`, all requests go to that side.
pub(super) async fn target_of(options: &Options, side: Option<&HeaderValue>) -> anyhow::Result<Target> {
    let mut target = Target::resolve(&options.target).await?;
    target.side = side.cloned();
    Ok(target)
}

/// Finds the methods and variable values of the scenario at a target, and sends the setup of the first user.
pub(super) async fn workload(options: &Options, target: Target) -> anyhow::Result<Workload> {
    Workload::bind_by_reflection(&options.scenario, &target).await?;
    Api::new(&options.server)
        .open_functions(&options.scenario, &options.target)
        .await?;
    let values = match VariableValues::load(&options.scenario, &target).await {
        Ok(values) => values,
        Err(error) => match active_faults(options).await.as_slice() {
            [] => return Err(error),
            faults => bail!(
                "{error:#}. Injected faults are active: {}. Start the load before the fault, or end it",
                faults.join("; ")
            ),
        },
    };
    let work = Workload {
        target,
        scenario: Arc::new(options.scenario.clone()),
        values: Arc::new(values),
    };
    work.set_up_first_user().await?;
    Ok(work)
}

/// Describes the injected faults of the target. There are none if it is no Cleave with the given API.
pub async fn active_faults(options: &Options) -> Vec<String> {
    let api = Api::new(&options.server);
    let faults = async {
        api.check_target(&options.target).await?;
        api.faults().await
    };
    let faults = faults.await.unwrap_or_default().into_iter();
    faults
        .map(|active| format!("{}: {}", active.handler, active.fault))
        .collect()
}

/// Checks the thresholds. A threshold for a placement that did not run is missed, and so is each one of a run that was
/// cut short.
pub(crate) fn check_thresholds(report: &mut Report, thresholds: &[Threshold]) {
    for threshold in thresholds {
        let checked = threshold.check(&report.placements);
        if checked.is_empty() {
            report.thresholds.push(threshold.not_evaluated());
        }
        report.thresholds.extend(checked);
    }
    if report.interrupted {
        mark_stopped(report);
    }
}

/// Marks a run as cut short, and so its thresholds as missed.
pub(super) fn mark_stopped(report: &mut Report) {
    report.interrupted = true;
    for checked in report.thresholds.iter_mut().filter(|checked| checked.held) {
        checked.held = false;
        checked.found.push_str(", but the run was cut short");
    }
}

#[cfg(test)]
mod tests;
