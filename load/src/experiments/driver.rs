//! `Driver`: what every experiment works with. It sends the load, reads the server, reports progress and collects notes.
//!
//! Not here: what is measured in which order. Each experiment decides that.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use cleave_load_generator::capacity::{self, CapacityOutcome, CapacityPlan};
use cleave_load_generator::open_loop::{self, OpenLoopOutcome, OpenLoopPlan};
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::Stop;
use cleave_load_generator::worker_thread;
use cleave_load_generator::workload::Workload;
use cleave_protocol::api::{Build, Status};
use http::HeaderValue;

use crate::experiments::run::{Options, prepare};
use crate::node::api::{Api, serves};
use crate::node::edges;
use crate::node::lease::Lease;
use crate::node::machine::Machine;
use crate::node::query_counter::QueryCounter;
use crate::node::server_stats::{ServerStats, StatsReader, Traffic};
use crate::node::sides::Sides;
use crate::reports::plan::RunPlan;
use crate::reports::report::{Report, SCHEMA, UNKNOWN_SAMPLING};
use crate::statistics::bottleneck::Generator;
use crate::statistics::totals::PlacementTotals;

/// Result of an open loop, with the usage of the server.
pub type Outcome = OpenLoopOutcome<ServerStats>;

/// A target that is ready for its first request.
pub struct Driver<'d> {
    pub options: &'d Options,
    pub work: Arc<Workload>,
    /// The machine before the run.
    pub machine: Machine,
    pub api: Api,
    /// Reads the usage of the server, or only that of the load generator.
    pub meter: StatsReader,
    /// Sampling mode of the server's traces.
    pub sampling: String,
    /// Kind of build of the server, if it is known.
    pub build: Option<Build>,
    pub threads: usize,
    pub stop: &'d Stop,
    pub sink: &'d Sink,
    /// Remarks for the report.
    pub notes: Vec<String>,
}

/// Requests that the node has served, and those that this run has sent.
#[derive(Clone, Copy)]
struct RequestCounts {
    served: u64,
    sent: u64,
}

impl<'d> Driver<'d> {
    /// Prepares the target, and assumes that the API of the options is its own.
    pub async fn new(options: &'d Options, stop: &'d Stop, sink: &'d Sink) -> anyhow::Result<Self> {
        Self::without_status(options, None, stop, sink)
            .await?
            .with_status()
            .await
    }

    /// Prepares an experiment with sides. No request of the preparation reaches the operator's handlers.
    pub async fn of_experiment(options: &'d Options, lease: &'d Lease) -> anyhow::Result<Self> {
        let side = lease.preparation_side(&options.scenario).await?;
        let driver = Self::without_status(options, side.as_ref(), &lease.stop, &lease.sink).await?;
        driver.with_status().await
    }

    async fn with_status(mut self) -> anyhow::Result<Self> {
        let status = self.api.status().await.context("read the status")?;
        self.adopt(status);
        Ok(self)
    }

    fn adopt(&mut self, status: Status) {
        self.sampling = status.sampling;
        self.build = Some(status.build);
    }

    async fn without_status(
        options: &'d Options,
        side: Option<&HeaderValue>,
        stop: &'d Stop,
        sink: &'d Sink,
    ) -> anyhow::Result<Self> {
        let prepared = prepare(options, side).await?;
        let api = Api::new(&options.server);
        Ok(Self {
            options,
            work: prepared.work,
            machine: prepared.machine,
            meter: StatsReader::new(api.clone()),
            api,
            sampling: UNKNOWN_SAMPLING.to_owned(),
            build: None,
            threads: worker_thread::thread_count(),
            stop,
            sink,
            notes: Vec::new(),
        })
    }

    /// Prepares a target that need not be a Cleave, and also returns the name of its placement. If the API is not that of
    /// the target, the name is `target`, and the meter does not use the API. A `side` gets the requests of the preparation.
    pub async fn of_any_target(
        options: &'d Options,
        side: Option<&HeaderValue>,
        stop: &'d Stop,
        sink: &'d Sink,
    ) -> anyhow::Result<(Self, String)> {
        let mut driver = Self::without_status(options, side, stop, sink).await?;
        let name = driver.read_server().await.unwrap_or_else(|error| {
            driver.meter = StatsReader::client_only();
            driver
                .notes
                .push(format!("CPU time and network traffic are unknown: {error:#}"));
            "target".to_owned()
        });
        Ok((driver, name))
    }

    /// Reads the sampling mode and the kind of build, and returns the name of the placement. Fails if no Cleave answers,
    /// or another server than the target.
    async fn read_server(&mut self) -> anyhow::Result<String> {
        let status = self.api.status().await?;
        ensure!(
            serves(&status, &self.work.target).await,
            "the Cleave at {} is another server than the target; if the target is a Cleave, name its API with --server",
            self.options.server.server()
        );
        let mode = self.api.placement().await?.actual.mode;
        self.adopt(status);
        Ok(mode.as_str().to_owned())
    }

    /// Returns a driver that sends to one side and reads its figures. It has the users of this one, and no notes.
    pub fn of_side(&self, sides: &Sides<'_>, side: usize) -> Self {
        let mut work = Workload::clone(&self.work);
        work.target.side = Some(sides.token(side));
        work.target.sent = Arc::default();

        let api = sides.api(side);
        Self {
            work: Arc::new(work),
            machine: self.machine.clone(),
            meter: StatsReader::new(api.clone()),
            api,
            sampling: self.sampling.clone(),
            notes: Vec::new(),
            ..*self
        }
    }

    /// Announces the start of a phase.
    pub fn phase(&self, text: String) {
        (self.sink)(&Event::Phase(text));
    }

    /// Sleeps. Returns false at once if the run is stopped.
    pub async fn pause(&self, duration: Duration) -> bool {
        self.stop.or_stopped(tokio::time::sleep(duration)).await.is_some()
    }

    /// Sends the setup of all users. Otherwise the first loop does that.
    pub async fn set_up(&self) -> anyhow::Result<()> {
        self.work
            .set_up_threads(self.options.users, self.threads, self.stop, self.sink)
            .await
    }

    /// Returns an open loop that records `duration` after a `warmup`.
    pub fn plan(&self, label: &str, rate_per_s: f64, warmup: Duration, duration: Duration) -> OpenLoopPlan {
        OpenLoopPlan {
            work: Arc::clone(&self.work),
            seed: self.options.seed,
            arrivals: self.options.arrivals,
            rate_per_s,
            warmup,
            duration,
            peak: None,
            turns: None,
            journal: None,
            drain_max: None,
            users: self.options.users,
            adds_users: self.options.adds_users,
            threads: self.threads,
            label: label.to_owned(),
        }
    }

    pub async fn open_loop(&mut self, plan: &OpenLoopPlan) -> anyhow::Result<Outcome> {
        let before = self.count_requests().await;
        let mut outcome = open_loop::run(plan, &mut self.meter, self.stop, self.sink).await?;
        outcome.after.traffic = self.traffic_since(before).await;
        Ok(outcome)
    }

    pub async fn closed_loop(
        &mut self,
        label: String,
        seed: u64,
        warmup: Duration,
        duration: Duration,
    ) -> anyhow::Result<CapacityOutcome<ServerStats>> {
        let plan = CapacityPlan {
            work: Arc::clone(&self.work),
            seed,
            warmup,
            duration,
            users: self.options.users,
            threads: self.threads,
            label,
        };
        let before = self.count_requests().await;
        let mut outcome = capacity::run(&plan, &mut self.meter, self.stop, self.sink).await?;
        outcome.after.traffic = self.traffic_since(before).await;
        Ok(outcome)
    }

    /// Counts the requests so far. None of the run is in flight between two loops, so the difference is exact there.
    async fn count_requests(&self) -> Option<RequestCounts> {
        Some(RequestCounts {
            served: self.meter.api()?.request_count().await.ok()??,
            sent: self.work.target.sent.load(Ordering::Relaxed),
        })
    }

    async fn traffic_since(&self, before: Option<RequestCounts>) -> Option<Traffic> {
        let before = before?;
        let now = self.count_requests().await?;
        let own = now.sent - before.sent;
        let other = now.served.checked_sub(before.served)?.saturating_sub(own);
        Some(Traffic { own, other })
    }

    /// Returns the totals of a side that has only one block, with its calls and statements if the target has an API.
    pub async fn totals(
        &self,
        plan: &OpenLoopPlan,
        outcome: &Outcome,
        mut queries: QueryCounter,
    ) -> PlacementTotals {
        let scenario = &plan.work.scenario;
        let mut totals = PlacementTotals::new(&plan.label, scenario.operations.len());
        totals.add_block(outcome, 0);
        if let Some(api) = self.meter.api() {
            // Without traces, the report leaves out the calls between handlers.
            totals.calls = edges::read(
                api,
                scenario,
                &totals.periods,
                edges::READ_MAX,
                &mut totals.statements,
            )
            .await
            .ok();
            queries.add_to(api, &mut totals.queries).await;
        }
        totals
    }

    /// Returns a report with everything but the results of the sides.
    pub fn report(&self, plan: RunPlan, totals: &[PlacementTotals]) -> Report {
        let options = self.options;
        Report {
            schema: SCHEMA,
            scenario: options.scenario.name.clone(),
            scenario_file: options.scenario.file_name.clone(),
            target: options.target.clone(),
            arrivals: options.arrivals,
            seed: options.seed,
            machine: self.machine.clone(),
            plan: Some(plan),
            generator: Generator::assess(totals, self.threads, options.users),
            sampling: self.sampling.clone(),
            build: self.build,
            interrupted: self.stop.is_stopped(),
            notes: self.notes.clone(),
            ..Report::default()
        }
    }
}
