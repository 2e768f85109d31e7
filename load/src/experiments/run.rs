//! One open-loop run against one target. If the target is the Cleave with the given API, the report includes its CPU time
//! and network traffic.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use cleave_client::Client;
use load_generator::client::Target;
use load_generator::open_loop::{self, OpenLoopPlan};
use load_generator::progress::{Event, Sink};
use load_generator::recorder::nanos;
use load_generator::stop::Stop;
use load_generator::variables::VariableValues;
use load_generator::worker_thread;
use load_generator::workload::Workload;
use load_model::scenario::Scenario;
use load_model::schedule::Arrivals;
use load_model::secrets;

use crate::node::api::{Api, serves};
use crate::node::edges;
use crate::node::machine::Machine;
use crate::node::policies::FallbackCounter;
use crate::node::query_counter::QueryCounter;
use crate::node::server_stats::StatsReader;
use crate::reports::plan::{Measurement, RunPlan, SinglePlan, schedule_hash};
use crate::reports::report::{PlacementResult, Report, SCHEMA, UNKNOWN_SAMPLING};
use crate::reports::threshold::Threshold;
use crate::statistics::bottleneck::Generator;
use crate::statistics::totals::PlacementTotals;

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
    /// Returns an open loop that records `duration` after a `warmup`.
    pub fn open_loop(
        &self,
        work: &Arc<Workload>,
        label: &str,
        rate_per_s: f64,
        (warmup, duration): (Duration, Duration),
    ) -> OpenLoopPlan {
        OpenLoopPlan {
            work: Arc::clone(work),
            seed: self.seed,
            arrivals: self.arrivals,
            rate_per_s,
            warmup,
            duration,
            peak: None,
            drain_max: None,
            users: self.users,
            adds_users: self.adds_users,
            threads: worker_thread::thread_count(),
            label: label.to_owned(),
        }
    }
}

impl Report {
    /// Returns a report of a run with the given options, without results.
    pub(crate) fn new(options: &Options, plan: RunPlan, machine: Machine) -> Self {
        Self {
            schema: SCHEMA,
            scenario: options.scenario.name.clone(),
            target: options.target.clone(),
            arrivals: options.arrivals,
            seed: options.seed,
            machine,
            plan: Some(plan),
            ..Self::default()
        }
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
        let redacted = secrets::redact(&options.scenario.source);
        Self {
            target: options.target.clone(),
            server: options.server.server().to_owned(),
            demo: false,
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
    let prepared = prepare(options).await?;
    let ServerAccess {
        mut meter,
        placement: name,
        sampling,
        note,
    } = ServerAccess::open(options, &prepared.work.target).await;
    let mut notes: Vec<String> = note.into_iter().collect();
    let text = format!(
        "{} · {rate_per_s:.0} requests/s for {}",
        name,
        humantime::format_duration(duration)
    );
    sink(&Event::Phase(text));
    let plan = options.open_loop(&prepared.work, &name, rate_per_s, (warmup, duration));
    let threads = plan.threads;
    // The statements of the setup are not those of the mix.
    plan.work
        .set_up_threads(options.users, threads, stop, sink)
        .await?;
    let mut queries = QueryCounter::start(meter.api()).await;
    let fallbacks = FallbackCounter::start_if(meter.api()).await;
    let outcome = open_loop::run(&plan, &mut meter, stop, sink).await?;
    let mut totals = PlacementTotals::new(&name, options.scenario.operations.len());
    totals.add_block(&outcome, 0);
    if let Some(api) = meter.api() {
        // Without traces, the report leaves out the calls between handlers.
        totals.calls = edges::read(api, &options.scenario, &totals.periods, &mut totals.statements)
            .await
            .ok();
        queries.add_to(api, &mut totals.queries).await;
        notes.extend(fallbacks.note(api).await);
    }
    let placement = PlacementResult::new(&totals, &prepared.operations);
    let generator = Generator::assess(std::slice::from_ref(&totals), threads, options.users);
    let plan = RunPlan::single(options, rate_per_s, warmup, duration);
    let mut report = Report {
        rate_per_s,
        block_seconds: outcome.seconds,
        placements: vec![placement],
        generator,
        sampling,
        interrupted: outcome.interrupted,
        notes,
        ..Report::new(options, plan, prepared.machine)
    };
    check_thresholds(&mut report, &options.thresholds);
    Ok(report)
}

/// Everything that a run needs before its first request.
pub struct Prepared {
    pub work: Arc<Workload>,
    pub operations: Vec<String>,
    pub machine: Machine,
}

/// Describes the idle machine, resolves the target, reads variable values from its pages, and tries the setup.
pub async fn prepare(options: &Options) -> anyhow::Result<Prepared> {
    let target = Target::resolve(&options.target)
        .await
        .context("find the target")?;
    let machine = Machine::detect(target.is_loopback());
    Workload::bind_by_reflection(&options.scenario, &target).await?;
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
    let operations = options
        .scenario
        .operations
        .iter()
        .map(|operation| operation.name.clone())
        .collect();
    let work = Workload {
        target,
        scenario: Arc::new(options.scenario.clone()),
        values: Arc::new(values),
    };
    work.set_up_first_user().await?;
    Ok(Prepared {
        work: Arc::new(work),
        operations,
        machine,
    })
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

/// Access to the server behind a target. Without an API, its stats are unknown.
pub(crate) struct ServerAccess {
    /// Reads its resource usage, or only that of the load generator.
    pub(crate) meter: StatsReader,
    /// Name of its placement, or `target`.
    pub(crate) placement: String,
    /// Sampling mode of its traces.
    pub(crate) sampling: String,
    /// Reason why its stats are unknown.
    pub(crate) note: Option<String>,
}

impl ServerAccess {
    /// Opens the API of the target, if there is one.
    pub(crate) async fn open(options: &Options, target: &Target) -> Self {
        match open_api(&options.server, target).await {
            Ok((api, placement, sampling)) => Self {
                meter: StatsReader::new(api),
                placement,
                sampling,
                note: None,
            },
            Err(error) => Self {
                meter: StatsReader::client_only(),
                placement: "target".to_owned(),
                sampling: UNKNOWN_SAMPLING.to_owned(),
                note: Some(format!("CPU time and network traffic are unknown: {error:#}")),
            },
        }
    }
}

/// Returns the API with the current placement and the sampling mode. Fails if no Cleave answers, or another server than
/// the target.
async fn open_api(server: &Client, target: &Target) -> anyhow::Result<(Api, String, String)> {
    let api = Api::new(server);
    let status = api.status().await?;
    if !serves(&status, target).await {
        bail!(
            "the Cleave at {} is another server than the target; if the target is a Cleave, name its API with --server",
            server.server()
        );
    }
    let placement = api.placement().await?.actual.mode.as_str().to_owned();
    Ok((api, placement, status.sampling))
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
    for checked in report
        .thresholds
        .iter_mut()
        .filter(|checked| checked.held && report.interrupted)
    {
        checked.held = false;
        checked.found.push_str(", but the run was cut short");
    }
}

#[cfg(test)]
mod tests;
