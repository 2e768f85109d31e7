//! `SideRun`: sends the requests of one side of a measurement of faults, and knows how they fare without a fault.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cleave_load_generator::client::Failure;
use cleave_load_generator::journal::{Attempt, Journal};
use cleave_load_generator::open_loop::{self, OpenLoopPlan};
use cleave_load_generator::stop::Stop;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::HandlerName;

use super::planning;
use crate::experiments::driver::{Driver, Outcome};
use crate::experiments::warm_up;
use crate::node::server_stats::StatsReader;
use crate::reports::plan::FaultPlan;
use crate::statistics::totals::PlacementTotals;

pub(super) struct SideRun<'p> {
    plan: &'p FaultPlan,
    index: usize,
    name: &'p str,
    pub(super) driver: Driver<'p>,
    /// The totals, the operations and the calls of each handler in the block without a fault.
    pub(super) totals: PlacementTotals,
    pub(super) without_fault: Vec<Attempt>,
    pub(super) calls: BTreeMap<HandlerName, u64>,
}

impl<'p> SideRun<'p> {
    /// `driver` sends to the side of the plan with this index.
    pub(super) fn new(plan: &'p FaultPlan, driver: Driver<'p>, index: usize) -> Self {
        let name = &plan.sides[index].name;
        Self {
            plan,
            index,
            name,
            totals: PlacementTotals::new(name, driver.work.scenario.operations.len()),
            driver,
            without_fault: Vec::new(),
            calls: BTreeMap::new(),
        }
    }

    /// Warms the side up. A cold start may take longer than a visitor waits afterwards.
    pub(super) async fn warm_up(&mut self) {
        warm_up::run(&mut self.driver, self.name, warm_up::USERS).await;

        let scenario = Arc::make_mut(&mut Arc::make_mut(&mut self.driver.work).scenario);
        scenario.timeout = scenario.timeout.min(Duration::from_nanos(self.plan.patience_ns));
    }

    /// Sends evenly spaced operations that take turns. So any part of the block has the same mix.
    pub(super) async fn send(
        &self,
        label: &str,
        journal: &Journal,
        duration: Duration,
        mut meter: StatsReader,
        stop: &Stop,
    ) -> anyhow::Result<Outcome> {
        let block = OpenLoopPlan {
            arrivals: Arrivals::Constant,
            turns: Some(planning::turns(&self.driver.work.scenario).into()),
            journal: Some(journal.clone()),
            ..self
                .driver
                .plan(label, self.plan.rate_per_s, Duration::ZERO, duration)
        };
        let sides = self.plan.sides.len();
        open_loop::run_as_side(&block, self.index, sides, &mut meter, stop, self.driver.sink).await
    }

    /// Runs the block without a fault. It replaces an earlier one.
    pub(super) async fn run_without_fault(&mut self, length: Duration) -> anyhow::Result<()> {
        let journal = Journal::default();
        let label = format!("{}, without a fault", self.name);
        let meter = StatsReader::new(self.driver.api.clone());
        let before = self.count_calls().await?;
        let outcome = self
            .send(&label, &journal, length, meter, self.driver.stop)
            .await?;

        self.calls = self.count_calls().await?;
        for (name, calls) in &mut self.calls {
            *calls = calls.saturating_sub(before.get(name).copied().unwrap_or_default());
        }
        self.totals = PlacementTotals::new(self.name, self.driver.work.scenario.operations.len());
        self.totals.add_block(&outcome, 0);
        self.without_fault.clear();
        journal.read_into(&mut self.without_fault);
        Ok(())
    }

    /// Returns true if requests were late or refused even without a fault.
    pub(super) fn is_overloaded(&self) -> bool {
        let mut failures = self
            .without_fault
            .iter()
            .filter_map(|attempt| attempt.failure.as_ref());
        self.totals.falls_behind()
            || failures.any(|failure| *failure == Failure::Timeout || failure.is_shed())
    }

    /// Notes the requests that fail without a fault. Fails if all do.
    pub(super) fn check_failures(&mut self) -> anyhow::Result<()> {
        let name = self.name;
        let recorder = &self.totals.recorder;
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
        Ok(())
    }

    /// Returns the number of calls of each handler so far.
    async fn count_calls(&self) -> anyhow::Result<BTreeMap<HandlerName, u64>> {
        let handlers = self.driver.api.handlers().await.context("count the calls")?;
        Ok(handlers
            .into_iter()
            .map(|handler| (handler.name, handler.stats.calls))
            .collect())
    }
}
