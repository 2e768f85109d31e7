//! Measures what a split protects from: one handler after the other is killed, slowed down or overloaded, together and
//! apart, while visitors use all operations.
//!
//! *Together* means all handlers in one child process. So home, which has the listeners, survives a crash in both
//! placements. The original placement and policies are always restored at the end, and faults also expire by
//! themselves.

mod description;
mod impact;
mod injection;
mod report;
mod traffic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cleave_load_generator::progress::Sink;
use cleave_load_generator::stop::Stop;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::handlers::HandlerState;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{HandlerName, suggest};

use crate::experiments::driver::Driver;
use crate::experiments::run::{Options, prepare};
use crate::format::plural;
use crate::node::api::Api;
use crate::node::placement::{PlacementSwitch, with_restore_error};
use crate::node::policies::{PolicySwitch, side_name};
use crate::reports::report::warnings::busy_machine;

pub use impact::{Impact, OperationImpact};
pub use injection::FaultKind;
pub use report::FaultReport;
use traffic::Traffic;

/// Largest rate, in requests per second. It limits the visitors who wait at the same time.
pub const RATE_MAX: f64 = 1_000.0;
/// Longest time for which a handler is slow or overloaded. Injected faults expire after an hour.
pub const FAULT_TIME_MAX: Duration = Duration::from_secs(1_800);

/// Placements to compare, in this order.
const MODES: [Mode; 2] = [Mode::Together, Mode::Apart];
/// Timeout of a placement change.
const PLACE_MAX: Duration = Duration::from_secs(60);
/// Time to create instances after a placement change.
const WARMUP: Duration = Duration::from_secs(2);
/// Time without a fault in which the calls of each handler are counted.
const BASELINE: Duration = Duration::from_secs(3);

/// A comparison of placements under faults.
#[derive(Debug, Clone)]
pub struct FaultPlan {
    /// Options that every run has. Weights, arrivals, users and thresholds are not used.
    pub options: Options,
    /// Requests per second, at most [`RATE_MAX`], and enough to use every operation.
    pub rate_per_s: f64,
    /// Handlers that get faults. If empty, all that are called.
    pub handlers: Vec<HandlerName>,
    pub kinds: Vec<FaultKind>,
    /// Time for which a handler is slow or overloaded, at most [`FAULT_TIME_MAX`].
    pub fault_time: Duration,
    /// Time after which a visitor gives up and a request counts as failed.
    pub visitor_timeout: Duration,
    /// True if each fault is injected without policies, and then with them.
    pub compares_policies: bool,
}

/// Runs all faults in both placements, restores the original placement and returns the report. `stop` ends the run
/// early; the report then has the faults so far.
pub async fn run(plan: &FaultPlan, stop: &Stop, sink: &Sink) -> anyhow::Result<FaultReport> {
    check_rate(&plan.options.scenario, plan.rate_per_s)?;
    let api = Api::new(&plan.options.server);
    api.check_target(&plan.options.target).await?;
    let found = api.placement().await.context("read the placement")?.desired;
    let handlers = serving_handlers(&api).await?;
    check_handlers(&plan.handlers, &handlers)?;
    if let Some(active) = api.faults().await.context("read the active faults")?.first() {
        let handler = &active.handler;
        let fault = &active.fault;
        bail!("`{handler}` already has an injected fault ({fault}); end it with `cleave fault rm`");
    }
    let mut options = plan.options.clone();
    // A login may take longer than a visitor waits during a fault.
    prepare(&options)
        .await?
        .work
        .set_up(options.users, stop, sink)
        .await?;
    options.scenario.timeout = options.scenario.timeout.min(plan.visitor_timeout);
    let mut run = Run {
        plan,
        driver: Driver::new(&options, stop, sink).await?,
        policies: PolicySwitch::new(&api, plan.compares_policies).await?,
        calls_per_s: BTreeMap::new(),
        impacts: Vec::new(),
    };
    if !found.replicas.is_empty() {
        let note = "Every handler ran in one process only, without its replicas.";
        run.driver.notes.push(note.to_owned());
    }
    let measured = run.measure(&found, &handlers).await;
    let restored = run.restore(found).await;
    with_restore_error(measured, &restored)?;
    if let Err(error) = restored {
        let note = format!("The original settings could not be restored: {error:#}.");
        run.driver.notes.push(note);
    }
    if run.impacts.is_empty() {
        bail!("stopped before the end of the first fault");
    }
    Ok(run.report())
}

/// Rejects a rate at which some operations would not occur in the time without a fault.
fn check_rate(scenario: &Scenario, rate_per_s: f64) -> anyhow::Result<()> {
    let steps = scenario.operations.iter().map(|operation| operation.steps.len());
    let lowest = (steps.sum::<usize>() as f64 / BASELINE.as_secs_f64()).ceil();
    ensure!(
        rate_per_s >= lowest,
        "the rate is too low to use every operation within {}; use at least {lowest} requests/s",
        humantime::format_duration(BASELINE)
    );
    Ok(())
}

async fn serving_handlers(api: &Api) -> anyhow::Result<Vec<HandlerName>> {
    let mut handlers = api.handlers().await.context("list the handlers")?;
    handlers.retain(|handler| handler.state == HandlerState::Serving);
    Ok(handlers.into_iter().map(|handler| handler.name).collect())
}

/// Rejects names that no serving handler has.
fn check_handlers(selected: &[HandlerName], serving: &[HandlerName]) -> anyhow::Result<()> {
    let Some(unknown) = selected.iter().find(|name| !serving.contains(name)) else {
        return Ok(());
    };
    match suggest(unknown.as_str(), serving.iter().map(HandlerName::as_str)) {
        Some(near) => bail!("no handler `{unknown}` is serving; did you mean `{near}`?"),
        None => bail!("no handler `{unknown}` is serving; see `cleave handler ls`"),
    }
}

/// Returns the placement of a mode, with the transport options of the original one.
fn placement(mode: Mode, found: &Placement, handlers: &[HandlerName]) -> Placement {
    let (mode, groups) = match mode {
        Mode::Together => (Mode::Groups, vec![handlers.to_vec()]),
        mode => (mode, Vec::new()),
    };
    Placement {
        mode,
        groups,
        replicas: BTreeMap::new(),
        ..found.clone()
    }
}

/// State of a running comparison.
struct Run<'p> {
    plan: &'p FaultPlan,
    driver: Driver<'p>,
    policies: PolicySwitch,
    /// The handlers that get faults, with their calls per second without a fault.
    calls_per_s: BTreeMap<HandlerName, f64>,
    impacts: Vec<Impact>,
}

impl Run<'_> {
    /// Returns early if the run is stopped.
    async fn measure(&mut self, found: &Placement, handlers: &[HandlerName]) -> anyhow::Result<()> {
        for mode in MODES {
            let name = mode.as_str();
            self.driver.phase(format!("applying `{name}`"));
            let placement = placement(mode, found, handlers);
            let placed = self
                .driver
                .api
                .place(&placement, PLACE_MAX, self.driver.stop)
                .await;
            let is_placed = placed.with_context(|| format!("apply the placement `{name}`"))?;
            if !is_placed || !self.measure_baseline(mode).await? {
                return Ok(());
            }
            for &policies in self.policies.sides() {
                self.driver.api.enable_policies(policies).await?;
                if !self.inject_all(mode, policies).await? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Injects one fault after the other. Returns false if the run is stopped.
    async fn inject_all(&mut self, mode: Mode, policies: Option<bool>) -> anyhow::Result<bool> {
        let faults = self.faults(mode);
        let time: Duration = faults
            .iter()
            .map(|(kind, _)| kind.usual_time(self.plan.fault_time))
            .sum();
        let count = faults.len();
        let seconds = time.as_secs();
        self.driver.phase(format!(
            "{} {}: about {seconds} s",
            plural(count as u64, "fault", "faults"),
            side_name(mode.as_str(), policies)
        ));
        for (index, (kind, handlers)) in faults.into_iter().enumerate() {
            let Some(mut impact) = self.inject(mode, kind, handlers).await? else {
                return Ok(false);
            };
            impact.policies = policies;
            let text = format!("  {:>3} of {count}  {}", index + 1, impact.sentence());
            self.driver.phase(text);
            self.impacts.push(impact);
        }
        Ok(true)
    }

    /// Returns the faults to inject, each with the handlers that it hits. Together, one crash hits all.
    fn faults(&self, mode: Mode) -> Vec<(FaultKind, Vec<HandlerName>)> {
        let called = || self.calls_per_s.keys().cloned();
        let mut faults = Vec::new();
        for kind in &self.plan.kinds {
            match (mode, kind) {
                (Mode::Together, FaultKind::Killed) => faults.push((*kind, called().collect())),
                _ => faults.extend(called().map(|name| (*kind, vec![name]))),
            }
        }
        faults
    }

    /// Returns the operations per second for the rate of requests, if all operations are equally frequent.
    fn operations_per_s(&self) -> f64 {
        let operations = &self.driver.work.scenario.operations;
        let steps: usize = operations.iter().map(|operation| operation.steps.len()).sum();
        self.plan.rate_per_s * operations.len() as f64 / steps as f64
    }

    fn start_traffic(&self) -> Traffic {
        let work = Arc::clone(&self.driver.work);
        Traffic::start(work, self.plan.options.seed, self.operations_per_s())
    }

    /// Checks that operations succeed without a fault, and finds the called handlers. Returns false if the run is
    /// stopped.
    async fn measure_baseline(&mut self, mode: Mode) -> anyhow::Result<bool> {
        let warmup = self.start_traffic();
        if !self.driver.pause(WARMUP).await {
            return Ok(false);
        }
        drop(warmup);
        let traffic = self.start_traffic();
        let began = Instant::now();
        let before = self.calls().await?;
        if !self.driver.pause(BASELINE).await {
            return Ok(false);
        }
        let seconds = began.elapsed().as_secs_f64();
        let after = self.calls().await?;
        let healthy = traffic.observe();
        if let Some((failed, failure)) = healthy.failures() {
            let name = mode.as_str();
            let completed = healthy.completed();
            if failed == completed {
                bail!("no operation succeeds without a fault (`{name}`): {failure}");
            }
            self.driver.notes.push(format!(
                "{failed} of {completed} operations failed without a fault ({name}): {failure}."
            ));
        }
        if self.calls_per_s.is_empty() {
            let calls = after.into_iter().map(|(name, calls)| {
                let calls = calls.saturating_sub(before.get(&name).copied().unwrap_or_default());
                (name, calls as f64 / seconds)
            });
            self.select_handlers(calls.collect())?;
        }
        Ok(true)
    }

    /// Selects the handlers that get faults. Those without calls would have no effect.
    fn select_handlers(&mut self, mut calls_per_s: BTreeMap<HandlerName, f64>) -> anyhow::Result<()> {
        let selected = &self.plan.handlers;
        calls_per_s.retain(|name, _| selected.is_empty() || selected.contains(name));
        for (name, _) in calls_per_s.extract_if(.., |_, calls| *calls == 0.0) {
            let note = format!("`{name}` is left out, because no operation of the scenario calls it.");
            self.driver.notes.push(note);
        }
        if calls_per_s.is_empty() {
            bail!("the scenario calls none of the selected handlers");
        }
        self.calls_per_s = calls_per_s;
        Ok(())
    }

    /// Returns the number of calls of each handler so far.
    async fn calls(&mut self) -> anyhow::Result<BTreeMap<HandlerName, u64>> {
        let handlers = self.driver.api.handlers().await.context("count the calls")?;
        let calls = handlers
            .into_iter()
            .map(|handler| (handler.name, handler.stats.calls));
        Ok(calls.collect())
    }

    /// Ends all faults and restores the original policies and placement, also after the run was stopped.
    async fn restore(&mut self, found: Placement) -> anyhow::Result<()> {
        let cleared = self.driver.api.clear_faults().await;
        let switched = self.policies.restore(&self.driver.api).await;
        PlacementSwitch::new(&[], found)
            .restore(&self.driver.api, self.driver.sink)
            .await?;
        cleared.and(switched)
    }

    fn report(self) -> FaultReport {
        let options = &self.plan.options;
        FaultReport {
            schema: crate::reports::report::SCHEMA,
            // The CPU time of killed processes is lost, so that of other processes is unknown.
            warnings: Vec::from_iter(busy_machine(&self.driver.machine, None)),
            scenario: options.scenario.name.clone(),
            target: options.target.clone(),
            rate_per_s: self.plan.rate_per_s,
            fault_seconds: self.plan.fault_time.as_secs_f64(),
            patience_seconds: self.driver.work.scenario.timeout.as_secs_f64(),
            seed: options.seed,
            impacts: self.impacts,
            machine: self.driver.machine,
            build: self.driver.build,
            interrupted: self.driver.stop.is_stopped(),
            notes: self.driver.notes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_must_cover_every_operation() {
        // The six operations of the shop have eight requests.
        let shop = Scenario::shop();
        assert!(check_rate(&shop, 3.0).is_ok());
        let error = check_rate(&shop, 1e-300).unwrap_err().to_string();
        assert!(error.contains("use at least 3"), "{error}");
    }
}
