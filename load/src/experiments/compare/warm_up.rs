//! Applies a side of a comparison, and warms it up until cold starts and handshakes have ceased.
//!
//! A handler starts a further instance only when calls overlap, which at a low rate would first happen in a recorded
//! block. So each pass of the warm-up is a burst with more overlap than the blocks will have.

use std::time::{Duration, Instant};

use cleave_load_generator::open_loop::{self, OpenLoopPlan};
use cleave_load_generator::recorder::Sample;
use cleave_load_model::schedule::Arrivals;

use super::blocks::NodeBlocks;
use super::{Compare, block_plan};
use crate::experiments::driver::Driver;
use crate::experiments::trial::Trial;
use crate::node::server_stats::StatsReader;

/// Time after which no further pass begins.
const TIME_MAX: Duration = Duration::from_secs(10);
/// Number of passes beyond one for each user of the burst. A burst may start only one instance of a handler.
const SPARE_PASSES: usize = 8;
/// Smallest number of users of a burst.
const BURST: usize = 4;
const BURST_OF_KNEE: usize = 16;
/// Average number of requests in progress from which one instance of a handler can be too few.
const OVERLAP_MIN: f64 = 0.75;
/// Length of a pass at the rate of the blocks.
const SUSTAINED_PASS: Duration = Duration::from_secs(1);
/// Time in which child nodes report a cold start.
const REPORT_TIME: Duration = Duration::from_millis(40);
/// Time in which the traces of a burst are stored, if they are sampled.
const STORE_TIME: Duration = Duration::from_millis(400);

/// What is known about the warm-up of one side.
#[derive(Debug, Clone)]
pub(super) struct WarmUp {
    users_min: usize,
    /// Time of an average request, in seconds. 0 while it is unknown.
    pub(super) request_seconds: f64,
    /// Time of the last change to this side, with its bursts and the shortest warm-up.
    took: Duration,
    /// True if cold starts did not cease, as with a handler that traps in some of its calls.
    is_endless: bool,
}

impl WarmUp {
    pub(super) fn new(compare: &Compare) -> Self {
        Self {
            users_min: if compare.slo.is_some() { BURST_OF_KNEE } else { BURST },
            request_seconds: 0.0,
            took: Duration::ZERO,
            is_endless: false,
        }
    }

    /// Returns the time that a block at this rate probably needs before and after its recorded part.
    pub(super) fn expected_time(&self, rate_per_s: f64) -> Duration {
        let last_response = Duration::from_secs_f64(self.request_seconds);
        let sustained = if self.overlaps_at(rate_per_s) {
            SUSTAINED_PASS + last_response
        } else {
            Duration::ZERO
        };
        self.took + sustained + last_response
    }

    fn overlaps_at(&self, rate_per_s: f64) -> bool {
        rate_per_s * self.request_seconds >= OVERLAP_MIN
    }

    /// Returns a number of overlapping requests that random arrivals at this rate seldom exceed.
    fn users(&self, rate_per_s: f64) -> usize {
        // Little's law gives their mean, which is also their variance.
        let mean = rate_per_s * self.request_seconds;
        self.users_min.max((mean + 4.0 * mean.sqrt()).ceil() as usize)
    }
}

impl NodeBlocks<'_> {
    /// Applies the placement of a side and warms it up, for a rate if that is known. Returns false if `stop` came first.
    pub(super) async fn apply_side(
        &mut self,
        driver: &mut Driver<'_>,
        side: usize,
        rate_per_s: Option<f64>,
        warmed: &[usize],
    ) -> anyhow::Result<bool> {
        let stop = driver.stop;
        let began = Instant::now();
        let is_switch = self.placements.is_switch(side);
        if !self.placements.apply(side).await? {
            return Ok(false);
        }

        let applied = Instant::now();
        stop.or_stopped(self.send_bursts(driver, side, rate_per_s.unwrap_or_default(), warmed))
            .await;
        let until_sustained = began.elapsed();
        if let Some(rate_per_s) = rate_per_s.filter(|_| is_switch) {
            self.sustain(driver, side, rate_per_s, applied + TIME_MAX).await?;
        }

        if is_switch {
            let timing = self.compare.timing;
            let rest = timing
                .switch_warmup
                .saturating_sub(applied.elapsed() + timing.block_warmup);
            self.warm_ups[side].took = until_sustained + rest;
            if let Some(rate_per_s) = rate_per_s.filter(|_| !rest.is_zero()) {
                send_unrecorded(driver, rate_per_s, rest).await?;
            }
        }
        Ok(!stop.is_stopped())
    }

    /// Sends bursts of all operations until one has met neither a cold start nor a handshake.
    async fn send_bursts(&mut self, driver: &mut Driver<'_>, side: usize, rate_per_s: f64, warmed: &[usize]) {
        let deadline = Instant::now() + TIME_MAX;
        let users = self.warm_ups[side].users(rate_per_s).min(driver.options.users);
        // Two users send each operation at once, because it may be the only one that uses some handler.
        let twice = warmed.iter().flat_map(|operation| [*operation; 2]);
        let operations = Vec::from_iter(twice.clone().cycle().take(twice.count().max(users)));
        let has_children = self.placements.has_children();

        let mut trial = Trial::new(&driver.work, driver.options.seed);
        let mut cold_starts = count_cold_starts(driver).await;
        let mut passes = 0;
        while passes < users + SPARE_PASSES && Instant::now() < deadline {
            passes += 1;
            let samples = trial.burst(&operations, users).await;
            if has_children {
                tokio::time::sleep(REPORT_TIME).await;
            }

            let before = std::mem::replace(&mut cold_starts, count_cold_starts(driver).await);
            let have_ceased = before == cold_starts || self.warm_ups[side].is_endless;
            // New processes always begin with handshakes.
            if have_ceased && !(has_children && (passes == 1 || has_handshake(driver, &samples).await)) {
                return;
            }
        }

        self.warm_ups[side].is_endless |= passes == users + SPARE_PASSES;
        let name = &self.compare.sides[side].name;
        let note =
            format!("the warm-up of {name} reached its limit before cold starts and handshakes had ceased");
        if !driver.notes.contains(&note) {
            driver.notes.push(note);
        }
    }

    /// Sends the rate of the blocks until a pass has no cold start, if requests usually overlap at that rate. A handler
    /// with a slow start gets further instances only after a lasting shortage, which no burst causes.
    async fn sustain(
        &self,
        driver: &Driver<'_>,
        side: usize,
        rate_per_s: f64,
        deadline: Instant,
    ) -> anyhow::Result<()> {
        let warm_up = &self.warm_ups[side];
        if !warm_up.overlaps_at(rate_per_s) || warm_up.is_endless {
            return Ok(());
        }

        while Instant::now() < deadline && !driver.stop.is_stopped() {
            let before = count_cold_starts(driver).await;
            send_unrecorded(driver, rate_per_s, SUSTAINED_PASS).await?;
            if count_cold_starts(driver).await == before {
                break;
            }
        }
        Ok(())
    }
}

/// Counts the cold starts that can cease. Those of a handler whose instances answer only once are its steady state.
async fn count_cold_starts(driver: &Driver<'_>) -> Option<u64> {
    let handlers = driver.api.handlers().await.ok()?;
    let stats = handlers.iter().map(|handler| &handler.stats);
    let reusing = stats.filter(|stats| stats.instances_ended.fresh == 0);
    Some(reusing.map(|stats| stats.instances_cold).sum())
}

/// Returns true if a trace of these requests has a call that waited for a connection.
async fn has_handshake(driver: &Driver<'_>, samples: &[Sample]) -> bool {
    let deadline = Instant::now() + STORE_TIME;
    let traces = samples.iter().filter_map(|sample| sample.trace_id);
    for id in traces.filter(|_| driver.sampling != "off") {
        let trace = driver.api.complete_trace(id, deadline).await;
        if trace.is_some_and(|trace| trace.spans.iter().any(|row| row.span.connect_ns() > 0)) {
            return true;
        }
    }
    false
}

/// Sends requests and waits for all responses, so that no request of a block waits behind them.
async fn send_unrecorded(driver: &Driver<'_>, rate_per_s: f64, length: Duration) -> anyhow::Result<()> {
    let plan = OpenLoopPlan {
        arrivals: Arrivals::Constant,
        ..block_plan(driver, "warm-up", rate_per_s, length, Duration::ZERO)
    };
    // Nothing is recorded, so the usage of the server does not matter.
    open_loop::run(&plan, &mut StatsReader::client_only(), driver.stop, driver.sink).await?;
    Ok(())
}
