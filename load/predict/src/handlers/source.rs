//! Requests behind a prediction: stored ones, or own ones that are sent now. Also measures the predicted placement.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cleave_load::experiments::driver::Driver;
use cleave_load::node::api::Api;
use cleave_load::node::floor::{CALLEES, Floor};
use cleave_load::node::lease::Lease;
use cleave_load::node::side::Side;
use cleave_load::node::sides::Sides;
use cleave_load::reports::report::{PlacementResult, Report};
use cleave_load::statistics::bottleneck::Generator;
use cleave_load::statistics::totals::PlacementTotals;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::Stop;
use cleave_os::MachineTime;
use cleave_protocol::HandlerName;
use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::LoadWarning;
use cleave_protocol::api::placement::Mode;

use super::costs::{Calls, Costs};
use super::queueing::Usage;
use super::request::{Call, Request};
use super::traces::{self, REQUESTS_MAX, Stored};
use super::{Load, Predict};
use crate::REQUESTS_MIN;

/// Number of past placements that are searched for requests, and for calls between processes.
const PERIODS_MAX: usize = 12;
/// Number of requests that are read for each of them.
const PERIOD_REQUESTS_MAX: usize = 300;
/// Time in which the current use of the CPU is measured.
const USAGE_TIME: Duration = Duration::from_secs(1);
/// Time for the last spans to be stored. Children send them to home in batches.
const STORE_TIME: Duration = Duration::from_millis(1_500);
/// Lowest rate of requests at which the use of the CPU says something about them.
const RATE_MIN: f64 = 1.0;

/// Provides requests.
pub(super) struct Source<'p> {
    predict: &'p Predict,
    api: Api,
    stop: &'p Stop,
    sink: &'p Sink,
    /// The times of load tests whose requests are left out.
    spoiled: Vec<Range<u64>>,
    /// Reasons to distrust the requests that were sent so far, each kind once.
    pub(super) warnings: Vec<LoadWarning>,
}

impl<'p> Source<'p> {
    pub(super) fn new(predict: &'p Predict, api: Api, stop: &'p Stop, sink: &'p Sink) -> Self {
        Self {
            predict,
            api,
            stop,
            sink,
            spoiled: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Reads the stored requests of the current placement, and of earlier ones if they are too few. Measures the use of
    /// the CPU now.
    pub(super) async fn stored(&mut self, age_max: Duration) -> anyhow::Result<(Stored, Option<Usage>)> {
        let now = (self.predict.now_ms)();
        let mut periods = traces::periods(&self.api, now).await?.into_iter();
        // Before its start, the node may have had another placement, or another kind of build.
        let started = self
            .api
            .status()
            .await
            .context("read the status")?
            .started_unix_ms;
        let oldest = now.saturating_sub(age_max.as_millis() as u64).max(started);
        let start = periods
            .next()
            .map_or(oldest, |current| current.times.start.max(oldest));
        self.spoiled = traces::spoiled_runs(&self.api).await;
        let mut stored = self.read(&self.api, &(start..now), REQUESTS_MAX).await?;
        // The event log does not say which calls an emulated network has delayed.
        for period in periods.filter(|period| !period.is_emulated).take(PERIODS_MAX) {
            let times = period.times.start.max(oldest)..period.times.end;
            if stored.requests.len() < REQUESTS_MIN && !times.is_empty() {
                traces::add_earlier(&mut stored, &self.api, &times, &self.spoiled, self.stop).await?;
            }
        }

        let edges = self
            .api
            .fetch(&endpoints::EDGES)
            .await
            .context("list the edges")?;
        let requests = edges
            .items
            .iter()
            .filter(|edge| edge.caller == HandlerName::ingress());
        let requests_per_s: f64 = requests.map(|edge| edge.rate_per_s).sum();
        if requests_per_s < RATE_MIN {
            return Ok((stored, None));
        }
        let meter = UsageMeter::start(&self.api);
        tokio::time::sleep(USAGE_TIME).await;
        Ok((stored, meter.usage(requests_per_s)))
    }

    /// Sends requests and reads their traces.
    pub(super) async fn send(&mut self, load: Load, label: &str) -> anyhow::Result<(Stored, Option<Usage>)> {
        let driver = Driver::new(&self.predict.options, self.stop, self.sink).await?;
        driver.set_up().await?;
        self.send_with(driver, load, label).await
    }

    async fn send_with(
        &mut self,
        mut driver: Driver<'_>,
        load: Load,
        label: &str,
    ) -> anyhow::Result<(Stored, Option<Usage>)> {
        let options = driver.options;
        let plan = driver.plan(label, load.rate_per_s, load.warmup, load.duration);
        let meter = UsageMeter::start(&self.api);
        let start = (self.predict.now_ms)() + load.warmup.as_millis() as u64;
        let outcome = driver.open_loop(&plan).await?;
        let recorder = &outcome.recorder;
        if recorder.requests > 0 && recorder.errors == recorder.requests {
            bail!(
                "no request to `{}` succeeded: {}",
                options.target,
                recorder.failure_text()
            );
        }
        let usage = meter.usage(load.rate_per_s);
        let end = (self.predict.now_ms)();
        let mut totals = PlacementTotals::new(&format!("the {label}"), options.scenario.operations.len());
        totals.add_block(&outcome, 0);
        let run = Report {
            placements: vec![PlacementResult::new(&totals, &options.scenario.operation_names())],
            generator: Generator::assess(&[totals], plan.threads, options.users),
            machine: driver.machine,
            ..Report::default()
        };
        let mut warnings = run.warnings_for(true);
        warnings.retain(|new| self.warnings.iter().all(|known| known.kind != new.kind));
        self.warnings.extend(warnings);
        tokio::time::sleep(STORE_TIME).await;
        Ok((self.read(&driver.api, &(start..end), REQUESTS_MAX).await?, usage))
    }

    /// Sends the same requests in the predicted placement. Returns `None` if the user stopped the run.
    pub(super) async fn measure(&mut self, load: Load) -> anyhow::Result<Option<Stored>> {
        if self.stop.is_stopped() {
            return Ok(None);
        }
        let Self {
            predict, stop, sink, ..
        } = *self;
        let side = Side::new("predicted placement", predict.target.placement.clone());
        sink(&Event::Phase(format!("starting {}", side.placement)));

        let measuring = async |lease: &Lease| {
            let driver = Driver::of_experiment(&predict.options, lease).await?;
            driver.set_up().await?;
            let sides = Sides::new(lease, &self.api, std::slice::from_ref(&side)).await?;
            let mut sides = sides.with_network_everywhere();
            let stored = if sides.start().await? {
                Some(
                    self.send_with(driver.of_side(&sides, 0), load, &side.name)
                        .await?
                        .0,
                )
            } else {
                None
            };
            ensure!(lease.is_undisturbed().await, "the node was changed");
            Ok(stored)
        };
        let title = "check of a prediction".to_owned();
        let measured = predict.options.compare(title, stop, sink, measuring).await?;
        Ok(measured.filter(|_| !self.stop.is_stopped()))
    }

    /// Learns the costs of calls from the current placement, from past ones and from the sides of experiments. Those
    /// that are most similar to the predicted one count first: a call costs more if many other calls cross processes.
    pub(super) async fn costs(&mut self, stored: &Stored) -> anyhow::Result<Costs> {
        let estimates: EdgeCosts = self
            .api
            .fetch(&endpoints::EDGE_COSTS)
            .await
            .context("read the costs of edges")?;
        let now = (self.predict.now_ms)();
        let periods = traces::periods(&self.api, now).await?;
        let periods = periods.iter().skip(1).filter(|period| !period.is_emulated);
        let mut past = Vec::new();
        for period in periods.take(PERIODS_MAX) {
            past.push(
                self.read(&self.api, &period.times, PERIOD_REQUESTS_MAX)
                    .await?
                    .requests,
            );
        }
        let since_start = self
            .api
            .status()
            .await
            .context("read the status")?
            .started_unix_ms..now;
        for mode in [Mode::Together, Mode::Groups, Mode::Apart] {
            let stored = traces::read_of_sides(
                &self.api,
                mode,
                &since_start,
                &self.spoiled,
                PERIOD_REQUESTS_MAX,
                self.stop,
            );
            past.push(stored.await?.requests);
        }
        let target = &self.predict.target;
        let wanted = remote_calls(&stored.requests, |call| target.route(call).is_remote());
        let distance = |source: &[Request]| {
            let found = remote_calls(source, |call| call.is_remote);
            (found.max(0.1) / wanted.max(0.1)).ln().abs()
        };
        let past = past.iter().map(|requests| (requests.as_slice(), None));
        let current = (stored.of_current_placement(), Some(&self.predict.current));
        let mut sources: Vec<Calls<'_>> = past.chain([current]).collect();
        sources.sort_by(|(a, _), (b, _)| distance(a).total_cmp(&distance(b)));

        let mut costs = Costs::new(&sources, &estimates);
        if !self.api.is_remote() {
            costs.add_wake_ups(bare_round_trip_ns(CALLEES).await?, bare_round_trip_ns(1).await?);
        }
        Ok(costs)
    }

    async fn read(&self, api: &Api, times: &Range<u64>, requests_max: usize) -> anyhow::Result<Stored> {
        (self.sink)(&Event::Phase("reading traces".to_owned()));
        traces::read(api, times, &self.spoiled, requests_max, self.stop).await
    }
}

/// Measures round trips to sleeping threads, of which so many follow each pause.
async fn bare_round_trip_ns(calls: usize) -> anyhow::Result<u64> {
    const PAUSE: Duration = Duration::from_millis(10);
    const LENGTH: Duration = Duration::from_millis(300);
    let floor = tokio::task::spawn_blocking(move || Floor::measure(calls, PAUSE, LENGTH)).await?;
    Ok(floor.context("measure a round trip on loopback")?.round_trip_ns)
}

/// Returns the average number of calls between processes per request.
fn remote_calls(requests: &[Request], is_remote: impl Fn(&Call) -> bool) -> f64 {
    let calls = requests.iter().flat_map(Request::calls);
    calls.filter(|call| is_remote(call)).count() as f64 / requests.len().max(1) as f64
}

/// Measures the use of the CPU cores from its start.
struct UsageMeter {
    machine: Option<MachineTime>,
}

impl UsageMeter {
    fn start(api: &Api) -> Self {
        Self {
            machine: cleave_os::system().machine_time().filter(|_| !api.is_remote()),
        }
    }

    /// Returns the average use since the start. Returns `None` without `/proc`, and if the server is on another machine.
    fn usage(&self, requests_per_s: f64) -> Option<Usage> {
        let before = self.machine.as_ref()?;
        let now = cleave_os::system().machine_time()?;
        // The times are those of all cores of the machine, of which a container can have a few.
        let share = (now.busy_seconds - before.busy_seconds) / (now.total_seconds - before.total_seconds);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        share.is_finite().then_some(Usage {
            cores,
            busy_cores: share * cores as f64,
            requests_per_s,
        })
    }
}
