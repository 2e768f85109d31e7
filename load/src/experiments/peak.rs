//! Measures how a target stands a load peak: the usual load, a multiple of it, and the usual load again.
//!
//! Operations of the scenario can be measured one after the other, so that a report compares them under the same load,
//! such as a call with the same call through a queue. If the target is a Cleave, the depth of its queues is read too.
//! Each side ends when they are empty, so it does not disturb the next one. If policies are compared, each side runs
//! without and with them, and their setting is restored at the end.

mod queue_depth;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use load_generator::open_loop::{self, OpenLoopOutcome, OpenLoopPlan};
use load_generator::progress::{Event, Sink};
use load_generator::stop::Stop;
use load_generator::timeline::SLICES_MAX;
use load_generator::worker_thread;
use load_generator::workload::Workload;
use load_model::scenario::Scenario;

use crate::experiments::run::{Options, Prepared, ServerAccess, check_thresholds, prepare};
use crate::format;
use crate::node::api::Api;
use crate::node::edges;
use crate::node::policies::{FallbackCounter, PolicySwitch, side_name};
use crate::node::query_counter::QueryCounter;
use crate::node::server_stats::ServerStats;
use crate::reports::peak::{PeakReport, PeakSide};
use crate::reports::plan::{Measurement, PeakPlan, RunPlan};
use crate::reports::report::{PlacementResult, Report};
use crate::statistics::bottleneck::Generator;
use crate::statistics::totals::PlacementTotals;
use queue_depth::QueueReader;

/// Shortest time between two readings of the queues.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Measures all sides one after the other. `stop` ends the run early; the report then covers the part that ran.
pub async fn run(options: &Options, plan: &PeakPlan, stop: &Stop, sink: &Sink) -> anyhow::Result<Report> {
    let scenarios = plan.scenarios(&options.scenario).map_err(anyhow::Error::msg)?;
    let prepared = prepare(options).await?;
    let server = ServerAccess::open(options, &prepared.work.target).await;
    ensure!(
        !plan.compares_policies || server.meter.api().is_some(),
        "only the policies of a Cleave can be compared; name the API of the target with --server"
    );
    let api = Api::new(&options.server);
    let switch = PolicySwitch::new(&api, plan.compares_policies).await?;
    let mut run = Run {
        options,
        plan,
        notes: server.note.clone().into_iter().collect(),
        server,
        prepared,
        threads: worker_thread::thread_count(),
        totals: Vec::new(),
        sides: Vec::new(),
        placements: Vec::new(),
        stop,
        sink,
    };
    let measured = async {
        for scenario in scenarios {
            for &policies in switch.sides() {
                api.enable_policies(policies).await?;
                run.measure(scenario.clone(), policies).await?;
                if stop.is_stopped() {
                    return Ok(());
                }
            }
        }
        Ok(())
    };
    let measured: anyhow::Result<()> = measured.await;
    let restored = switch.restore(&api).await;
    let remark = restored.err().map(|error| format!("cannot {error:#}"));
    measured.map_err(|error| remark.iter().cloned().fold(error, anyhow::Error::context))?;
    run.notes.extend(remark);
    Ok(run.report())
}

/// State of a running measurement.
struct Run<'r> {
    options: &'r Options,
    plan: &'r PeakPlan,
    prepared: Prepared,
    server: ServerAccess,
    threads: usize,
    /// Totals, peak and result of each side.
    totals: Vec<PlacementTotals>,
    sides: Vec<PeakSide>,
    placements: Vec<PlacementResult>,
    notes: Vec<String>,
    stop: &'r Stop,
    sink: &'r Sink,
}

impl Run<'_> {
    /// Measures one side, and waits until the queues are empty.
    async fn measure(&mut self, scenario: Scenario, policies: Option<bool>) -> anyhow::Result<()> {
        let name = if self.plan.operations.is_empty() {
            side_name(&self.server.placement, policies)
        } else {
            side_name(&scenario.operations[0].name, policies)
        };
        let operations: Vec<String> = scenario
            .operations
            .iter()
            .map(|operation| operation.name.clone())
            .collect();
        let rate_per_s = self.plan.rate_per_s;
        (self.sink)(&Event::Phase(format!(
            "{name} · {} requests/s, {} at the peak, for {}",
            format::significant(rate_per_s),
            format::significant(rate_per_s * self.plan.factor),
            humantime::format_duration(Duration::from_nanos(self.plan.duration_ns()))
        )));
        // The statements of the setup are not those of the mix.
        let work = &self.prepared.work;
        work.set_up_threads(self.options.users, self.threads, self.stop, self.sink)
            .await?;
        let mut queries = QueryCounter::start(self.server.meter.api()).await;
        let mut queues = self.open_queues();
        let fallbacks = FallbackCounter::start_if(self.server.meter.api()).await;
        let outcome = self.send(&name, scenario.clone(), queues.as_mut()).await?;
        if let Some(queues) = &mut queues {
            (self.sink)(&Event::Phase(format!("{name} · waiting for empty queues")));
            queues.read_until_empty(self.stop).await;
        }
        let mut totals = PlacementTotals::new(&name, operations.len());
        totals.add_block(&outcome, 0);
        if let Some(api) = self.server.meter.api() {
            totals.calls = edges::read(api, &scenario, &totals.periods, &mut totals.statements)
                .await
                .ok();
            queries.add_to(api, &mut totals.queries).await;
        }
        let depths = queues.map(|queues| queues.into_depths(outcome.period.start));
        let mut side = PeakSide::new(
            &name,
            self.plan,
            totals.timelines.first(),
            depths.unwrap_or_default(),
        );
        side.policies = policies;
        if let Some(api) = self.server.meter.api() {
            side.fallbacks = fallbacks.count(api).await;
        }
        if side.queue.last().is_some_and(|last| last.messages > 0) && !self.stop.is_stopped() {
            self.notes.push(format!(
                "{name}: the queues still had messages when the measurement ended"
            ));
        }
        self.sides.push(side);
        self.placements.push(PlacementResult::new(&totals, &operations));
        self.totals.push(totals);
        Ok(())
    }

    /// Returns a reader of the queues. Returns `None` if the target has no API.
    fn open_queues(&self) -> Option<QueueReader> {
        self.server.meter.api()?;
        let api = Api::new(&self.options.server);
        let slice = Duration::from_nanos(self.plan.duration_ns() / SLICES_MAX as u64);
        Some(QueueReader::new(api, slice.max(READ_INTERVAL_MIN)))
    }

    /// Sends the requests of one side, and reads the queues meanwhile.
    async fn send(
        &mut self,
        name: &str,
        scenario: Scenario,
        mut queues: Option<&mut QueueReader>,
    ) -> anyhow::Result<OpenLoopOutcome<ServerStats>> {
        let work = Workload {
            scenario: Arc::new(scenario),
            ..(*self.prepared.work).clone()
        };
        let times = (
            Duration::from_nanos(self.plan.warmup_ns),
            Duration::from_nanos(self.plan.duration_ns()),
        );
        let plan = OpenLoopPlan {
            peak: Some(self.plan.peak()),
            ..self
                .options
                .open_loop(&Arc::new(work), name, self.plan.rate_per_s, times)
        };
        let mut sending = pin!(open_loop::run(
            &plan,
            &mut self.server.meter,
            self.stop,
            self.sink
        ));
        loop {
            let reading = async {
                match &mut queues {
                    Some(queues) => queues.read_next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                outcome = &mut sending => return outcome,
                // After an error, the next reading is due after the usual interval.
                _ = reading => {}
            }
        }
    }

    fn report(self) -> Report {
        let peak = self.plan.peak();
        let seconds = |ns: u64| Duration::from_nanos(ns).as_secs_f64();
        let plan = RunPlan::new(self.options, Measurement::Peak(self.plan.clone()));
        let mut report = Report {
            rate_per_s: self.plan.rate_per_s,
            block_seconds: self
                .totals
                .iter()
                .map(|totals| totals.seconds)
                .fold(0.0, f64::max),
            placements: self.placements,
            peak: Some(PeakReport {
                factor: peak.factor,
                start_seconds: seconds(peak.start_ns),
                end_seconds: seconds(peak.end_ns),
                sides: self.sides,
            }),
            generator: Generator::assess(&self.totals, self.threads, self.options.users),
            sampling: self.server.sampling,
            interrupted: self.stop.is_stopped(),
            notes: self.notes,
            ..Report::new(self.options, plan, self.prepared.machine)
        };
        check_thresholds(&mut report, &self.options.thresholds);
        report
    }
}

#[cfg(test)]
mod tests;
