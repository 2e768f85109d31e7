//! `Blocks`: everything in a comparison that takes time. So its plans and verdicts can be tested without a clock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_load_generator::capacity::CapacityOutcome;
use cleave_load_generator::client::Failure;
use cleave_load_generator::journal::{Attempt, Journal};
use cleave_load_generator::meter::Meter;
use cleave_load_generator::open_loop::{self, OpenLoopPlan, turns};
use cleave_load_generator::progress::Sink;
use cleave_load_model::schedule::Arrivals;

use super::{Compare, block_plan};
use crate::experiments::driver::{Driver, Outcome};
use crate::experiments::round_meter::{self, RoundMeter};
use crate::experiments::trial::{Speed, Trial};
use crate::experiments::warm_up::{self, count_cold_starts};
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::node::server_stats::{ServerStats, StatsReader};
use crate::node::sides::Sides;

/// Largest number of users of a trial. Each can leave an instance behind, whose memory would count.
const TRIAL_USERS_MAX: usize = 16;
/// Average number of requests in progress from which one instance of a handler can be too few.
const OVERLAP_MIN: f64 = 0.75;
/// Shortest pass of a warm-up in which a handler with a slow start gets further instances.
const SUSTAINED_PASS: Duration = Duration::from_secs(1);

/// Sends requests to sides that run. `driver` and `plan` are those of the whole node.
pub(super) trait Blocks {
    fn now(&self) -> Instant;

    /// Returns a client for the figures of each side.
    fn apis(&self) -> Vec<Api>;

    /// Times the operations of one user on a side. If none succeeds, returns the last failure, or `None` after a stop.
    async fn try_side(&mut self, driver: &Driver<'_>, side: usize) -> Result<Speed, Option<Failure>>;

    /// Raises the speed of a side with further users, until it reaches `wanted_per_s` or gets no higher.
    async fn add_users(&mut self, driver: &Driver<'_>, side: usize, speed: &mut Speed, wanted_per_s: f64);

    /// Prepares these sides for a rate that they will get at the same time.
    async fn warm_up(
        &mut self,
        driver: &mut Driver<'_>,
        sides: &[usize],
        rate_per_s: f64,
    ) -> anyhow::Result<()>;

    /// Runs one round in which all sides take turns. Returns the outcome of each, with its operations in the order of
    /// the schedule.
    async fn take_turns(
        &mut self,
        driver: &Driver<'_>,
        plan: &OpenLoopPlan,
    ) -> anyhow::Result<Vec<(Outcome, Vec<Attempt>)>>;

    /// Runs one block on a side, while the others are idle.
    async fn open_loop(
        &mut self,
        driver: &Driver<'_>,
        side: usize,
        plan: &OpenLoopPlan,
    ) -> anyhow::Result<Outcome>;

    /// Measures the capacity of a side, while the others are idle.
    async fn closed_loop(
        &mut self,
        driver: &Driver<'_>,
        side: usize,
        label: String,
    ) -> anyhow::Result<CapacityOutcome<ServerStats>>;

    /// Returns true if nobody else has changed the node so far. Otherwise the stop is requested.
    async fn is_undisturbed(&self) -> bool;
}

/// Blocks on a real node.
pub(super) struct NodeBlocks<'c> {
    compare: &'c Compare,
    lease: &'c Lease,
    pub(super) sides: Sides<'c>,
    /// Memory of each side before its warm-up, which leaves a chance number of instances. Empty after an early stop.
    pub(super) start_memory_bytes: Vec<Option<u64>>,
    /// Time of an average request on each side, in seconds. 0 while it is unknown.
    request_seconds: Vec<f64>,
    /// True for each side whose cold starts did not cease, as with a handler that traps in some of its calls.
    stays_cold: Vec<bool>,
    /// Only the first stage takes turns, so these rounds follow each other.
    round_meter: RoundMeter<StatsReader>,
}

impl<'c> NodeBlocks<'c> {
    /// Starts the sides, and warms them up for a light load. A stop ends this early.
    pub(super) async fn start(
        compare: &'c Compare,
        lease: &'c Lease,
        driver: &mut Driver<'_>,
    ) -> anyhow::Result<Self> {
        let count = compare.sides.len();
        let sides = Sides::new(lease, &driver.api, &compare.sides).await?;
        let mut blocks = Self {
            compare,
            lease,
            round_meter: RoundMeter::new((0..count).map(|side| StatsReader::new(sides.api(side)))),
            sides,
            start_memory_bytes: Vec::new(),
            request_seconds: vec![0.0; count],
            stays_cold: vec![false; count],
        };

        driver.phase(format!("starting {count} sides"));
        if blocks.sides.start().await? {
            for api in blocks.apis() {
                let memory = StatsReader::new(api).read_at_end().await.memory;
                blocks.start_memory_bytes.push(memory.map(|memory| memory.bytes));
            }

            driver.phase("warming up".to_owned());
            for side in 0..count {
                blocks.send_bursts(driver, side, warm_up::USERS).await;
            }
        }
        driver.notes.append(&mut blocks.sides.notes);
        Ok(blocks)
    }

    async fn send_bursts(&mut self, driver: &mut Driver<'_>, side: usize, users: usize) {
        let mut of_side = driver.of_side(&self.sides, side);
        self.stays_cold[side] = !warm_up::run(&mut of_side, &self.compare.sides[side].name, users).await;
        driver.notes.append(&mut of_side.notes);
    }

    /// Returns a plan with the target and the name of a side.
    fn plan_of(&self, driver: &Driver<'_>, side: usize, plan: &OpenLoopPlan) -> OpenLoopPlan {
        OpenLoopPlan {
            work: driver.of_side(&self.sides, side).work,
            label: format!("{}, {}", self.compare.sides[side].name, plan.label),
            ..plan.clone()
        }
    }

    /// Sends a plan to these sides at once, and waits for all responses.
    async fn send_unrecorded(
        &self,
        driver: &Driver<'_>,
        sides: &[usize],
        plan: &OpenLoopPlan,
    ) -> anyhow::Result<()> {
        let plans: Vec<OpenLoopPlan> = sides
            .iter()
            .map(|side| self.plan_of(driver, *side, plan))
            .collect();
        let mut meter = RoundMeter::new(sides.iter().map(|_| StatsReader::client_only()));
        let silent: Sink = Arc::new(|_| {});
        turns::run(&plans, &mut meter, driver.stop, &silent).await?;
        Ok(())
    }

    async fn count_cold_starts(&self, sides: &[usize]) -> u64 {
        let mut count = 0;
        for side in sides {
            count += count_cold_starts(&self.sides.api(*side))
                .await
                .unwrap_or_default();
        }
        count
    }
}

impl Blocks for NodeBlocks<'_> {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn apis(&self) -> Vec<Api> {
        (0..self.compare.sides.len())
            .map(|side| self.sides.api(side))
            .collect()
    }

    async fn try_side(&mut self, driver: &Driver<'_>, side: usize) -> Result<Speed, Option<Failure>> {
        let mut trial = Trial::new(&driver.of_side(&self.sides, side).work, driver.options.seed);
        let tried = driver.stop.or_stopped(trial.time_alone()).await.ok_or(None)?;

        let speed = tried.ok_or(trial.failure)?;
        self.request_seconds[side] = speed.request_seconds;
        Ok(speed)
    }

    async fn add_users(&mut self, driver: &Driver<'_>, side: usize, speed: &mut Speed, wanted_per_s: f64) {
        let mut trial = Trial::new(&driver.of_side(&self.sides, side).work, !driver.options.seed);
        let adding = trial.add_users(speed, wanted_per_s, driver.options.users.min(TRIAL_USERS_MAX));
        driver.stop.or_stopped(adding).await;
    }

    async fn warm_up(
        &mut self,
        driver: &mut Driver<'_>,
        sides: &[usize],
        rate_per_s: f64,
    ) -> anyhow::Result<()> {
        // A handler with a slow start gets further instances only after a lasting shortage, which no burst causes.
        let mut short_of_instances = Vec::new();
        for &side in sides {
            // Little's law gives the mean number of overlapping requests, which is also their variance.
            let overlap = rate_per_s * self.request_seconds[side];
            let users = (overlap + 4.0 * overlap.sqrt()).ceil() as usize;
            if users > warm_up::USERS && !self.stays_cold[side] {
                self.send_bursts(driver, side, users).await;
            }
            if overlap >= OVERLAP_MIN && !self.stays_cold[side] {
                short_of_instances.push(side);
            }
        }

        let shortest = if short_of_instances.is_empty() { Duration::ZERO } else { SUSTAINED_PASS };
        let mut length = self.compare.timing.warmup.max(shortest);
        let deadline = Instant::now() + warm_up::TIME_MAX;
        while !length.is_zero() && Instant::now() < deadline && !driver.stop.is_stopped() {
            let before = self.count_cold_starts(&short_of_instances).await;
            let plan = OpenLoopPlan {
                arrivals: Arrivals::Constant,
                seed: !driver.options.seed,
                ..block_plan(driver, "warm-up", rate_per_s, Duration::ZERO, length)
            };
            self.send_unrecorded(driver, sides, &plan).await?;

            if self.count_cold_starts(&short_of_instances).await == before {
                break;
            }
            length = SUSTAINED_PASS;
        }
        Ok(())
    }

    async fn take_turns(
        &mut self,
        driver: &Driver<'_>,
        plan: &OpenLoopPlan,
    ) -> anyhow::Result<Vec<(Outcome, Vec<Attempt>)>> {
        let with_journal = |side: usize| OpenLoopPlan {
            journal: Some(Journal::default()),
            ..self.plan_of(driver, side, plan)
        };
        let plans: Vec<OpenLoopPlan> = (0..self.compare.sides.len()).map(with_journal).collect();
        round_meter::take_turns(&plans, &mut self.round_meter, driver).await
    }

    async fn open_loop(
        &mut self,
        driver: &Driver<'_>,
        side: usize,
        plan: &OpenLoopPlan,
    ) -> anyhow::Result<Outcome> {
        let mut meter = StatsReader::new(self.sides.api(side));
        open_loop::run(
            &self.plan_of(driver, side, plan),
            &mut meter,
            driver.stop,
            driver.sink,
        )
        .await
    }

    async fn closed_loop(
        &mut self,
        driver: &Driver<'_>,
        side: usize,
        label: String,
    ) -> anyhow::Result<CapacityOutcome<ServerStats>> {
        let Compare { options, timing, .. } = self.compare;
        driver
            .of_side(&self.sides, side)
            .closed_loop(label, options.seed, timing.capacity_warmup, timing.capacity)
            .await
    }

    async fn is_undisturbed(&self) -> bool {
        self.lease.is_undisturbed().await
    }
}
