//! `Blocks`: everything in a comparison that takes time. So its plans and verdicts can be tested without a clock.

use std::time::{Duration, Instant};

use cleave_load_generator::capacity::CapacityOutcome;
use cleave_load_generator::client::Failure;
use cleave_load_generator::open_loop::OpenLoopPlan;

use super::Compare;
use super::warm_up::WarmUp;
use crate::experiments::driver::{Driver, Outcome};
use crate::experiments::trial::{Speed, Trial};
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::placement::PlacementSwitch;
use crate::node::server_stats::ServerStats;

/// Largest number of users of a trial. Each can leave an instance behind, whose memory would count.
const TRIAL_USERS_MAX: usize = 16;

/// Runs blocks on one side at a time.
pub(super) trait Blocks {
    fn now(&self) -> Instant;

    /// Applies a side, and warms up the operations with these indexes. Returns false if the stop came first.
    async fn prepare(
        &mut self,
        driver: &mut Driver<'_>,
        side: usize,
        rate_per_s: Option<f64>,
        operations: &[usize],
    ) -> anyhow::Result<bool>;

    /// Returns the time that preparing every side once for this rate probably takes.
    fn preparation_time(&self, rate_per_s: f64) -> Duration;

    /// Times the operations on the prepared side. If none succeeds, returns the last failure, or `None` after a stop.
    async fn try_side(
        &mut self,
        driver: &Driver<'_>,
        side: usize,
        wanted_per_s: f64,
    ) -> Result<Speed, Option<Failure>>;

    /// Runs one block on the prepared side.
    async fn open_loop(&mut self, driver: &mut Driver<'_>, plan: &OpenLoopPlan) -> anyhow::Result<Outcome>;

    /// Measures the capacity of the prepared side.
    async fn closed_loop(
        &mut self,
        driver: &mut Driver<'_>,
        label: String,
    ) -> anyhow::Result<CapacityOutcome<ServerStats>>;

    /// Returns true if nobody else has changed the node so far. Otherwise the stop is requested.
    async fn is_undisturbed(&self) -> bool;
}

/// Blocks on a real node.
pub(super) struct NodeBlocks<'c> {
    pub(super) compare: &'c Compare,
    lease: &'c Lease,
    pub(super) placements: PlacementSwitch<'c>,
    /// How each side is warmed up.
    pub(super) warm_ups: Vec<WarmUp>,
}

impl<'c> NodeBlocks<'c> {
    pub(super) async fn new(compare: &'c Compare, lease: &'c Lease, api: &Api) -> anyhow::Result<Self> {
        Ok(Self {
            compare,
            lease,
            placements: PlacementSwitch::new(lease, api, &compare.sides).await?,
            warm_ups: vec![WarmUp::new(compare); compare.sides.len()],
        })
    }
}

impl Blocks for NodeBlocks<'_> {
    fn now(&self) -> Instant {
        Instant::now()
    }

    async fn prepare(
        &mut self,
        driver: &mut Driver<'_>,
        side: usize,
        rate_per_s: Option<f64>,
        operations: &[usize],
    ) -> anyhow::Result<bool> {
        let is_ready = self.apply_side(driver, side, rate_per_s, operations).await?;
        // The first list of new nodes makes home measure their memory, which would disturb the block.
        let _ = driver.api.nodes().await;
        Ok(is_ready)
    }

    fn preparation_time(&self, rate_per_s: f64) -> Duration {
        self.warm_ups
            .iter()
            .map(|warm_up| warm_up.expected_time(rate_per_s))
            .sum()
    }

    async fn try_side(
        &mut self,
        driver: &Driver<'_>,
        side: usize,
        wanted_per_s: f64,
    ) -> Result<Speed, Option<Failure>> {
        let mut trial = Trial::new(&driver.work, driver.options.seed);
        let trying = trial.speed(wanted_per_s, driver.options.users.min(TRIAL_USERS_MAX));
        let tried = driver.stop.or_stopped(trying).await.ok_or(None)?;

        let speed = tried.ok_or(trial.failure)?;
        self.warm_ups[side].request_seconds = speed.request_seconds;
        Ok(speed)
    }

    async fn open_loop(&mut self, driver: &mut Driver<'_>, plan: &OpenLoopPlan) -> anyhow::Result<Outcome> {
        driver.open_loop(plan).await
    }

    async fn closed_loop(
        &mut self,
        driver: &mut Driver<'_>,
        label: String,
    ) -> anyhow::Result<CapacityOutcome<ServerStats>> {
        let Compare { options, timing, .. } = self.compare;
        driver
            .closed_loop(label, options.seed, timing.capacity_warmup, timing.capacity)
            .await
    }

    async fn is_undisturbed(&self) -> bool {
        self.lease.is_undisturbed().await
    }
}
