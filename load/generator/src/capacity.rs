//! Closed-loop run that measures capacity.
//!
//! Each user sends its next request as soon as the previous one is answered. The result is the highest throughput with
//! that many requests in flight. It says nothing about latency, and reports label it closed-loop.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use cleave_load_model::schedule::{Arrivals, Schedule, splitmix64};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::meter::Meter;
use crate::progress::{Event, Sink, Window};
use crate::recorder::Recorder;
use crate::session::Session;
use crate::stop::Stop;
use crate::worker_thread::{self, WorkerThread};
use crate::workload::Workload;

/// Pause that keeps a user whose requests fail at once from spinning.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(20);

/// One closed-loop run.
#[derive(Debug, Clone)]
pub struct CapacityPlan {
    /// The scenario and its target.
    pub work: Arc<Workload>,
    /// Seed of the users' operations.
    pub seed: u64,
    /// Time before the measurement, not counted.
    pub warmup: Duration,
    /// Time that is counted.
    pub duration: Duration,
    /// Number of users, and so of requests in flight.
    pub users: usize,
    /// Number of generator threads.
    pub threads: usize,
    /// Label in progress output.
    pub label: String,
}

/// Result of a closed-loop run.
#[derive(Debug)]
pub struct CapacityOutcome<R> {
    /// Successful requests per second.
    pub per_s: f64,
    /// The recorded requests.
    pub recorder: Recorder,
    /// Reading of the meter at the end of the warm-up.
    pub before: R,
    /// Reading of the meter at the end of the run.
    pub after: R,
    /// Number of users that ran, at least [`CapacityPlan::users`].
    pub users: usize,
}

/// Runs the plan to its end, or until `stop`.
pub async fn run<M: Meter>(
    plan: &CapacityPlan,
    meter: &mut M,
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<CapacityOutcome<M::Reading>> {
    let operations = plan.work.scenario.operations.len();
    plan.work
        .set_up_threads(plan.users, plan.threads, stop, sink)
        .await?;
    let window = Window::default();
    let start = Instant::now();
    let measured = start + plan.warmup;
    let mut workers = JoinSet::new();
    for index in 0..plan.threads {
        workers.spawn(spawn_thread(plan, index, measured, &window, stop)?.join());
    }
    let mut before = None;
    let mut recorder = Recorder::new(operations);
    let mut ticks = tokio::time::interval_at((start + Duration::from_secs(1)).into(), Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            worker = workers.join_next() => match worker {
                Some(worker) => recorder.merge(&worker.context("join a load thread")??),
                None => break,
            },
            _ = tokio::time::sleep_until(measured.into()), if before.is_none() => before = Some(meter.read().await),
            _ = ticks.tick() => {
                let now = Instant::now();
                sink(&Event::Second(window.take(&plan.label, now.saturating_duration_since(start), now < measured)));
            }
        }
    }
    let seconds = Instant::now()
        .saturating_duration_since(measured)
        .min(plan.duration)
        .as_secs_f64();
    let after = meter.read_at_end().await;
    let done = (recorder.requests - recorder.errors) as f64;
    let per_s = if seconds > 0.0 { done / seconds } else { 0.0 };
    let before = before.unwrap_or_else(|| after.clone());
    Ok(CapacityOutcome {
        per_s,
        recorder,
        before,
        after,
        users: worker_thread::users_per_thread(plan.users, plan.threads) * plan.threads,
    })
}

/// Not `async`, so that the work of the thread is compiled only in this crate.
fn spawn_thread(
    plan: &CapacityPlan,
    index: usize,
    measured: Instant,
    window: &Window,
    stop: &Stop,
) -> anyhow::Result<WorkerThread<Recorder>> {
    let plan = plan.clone();
    let window = window.clone();
    let stop = stop.clone();
    WorkerThread::spawn(index, move || {
        // Histograms are large, so each thread allocates its own while the others start.
        let recorder = Recorder::new(plan.work.scenario.operations.len());
        let users = Users {
            counted: measured..measured + plan.duration,
            recorder: Mutex::new(recorder),
            plan,
            window,
            stop,
        };
        Arc::new(users).run_all(index)
    })
}

/// The virtual users of one thread. They have no think time.
struct Users {
    plan: CapacityPlan,
    /// Requests that end in this time are recorded.
    counted: Range<Instant>,
    window: Window,
    recorder: Mutex<Recorder>,
    stop: Stop,
}

impl Users {
    async fn run_all(self: Arc<Self>, thread: usize) -> anyhow::Result<Recorder> {
        let CapacityPlan { users, threads, .. } = self.plan;
        let mut loops = JoinSet::new();
        for user in 0..worker_thread::users_per_thread(users, threads) {
            loops.spawn(Arc::clone(&self).run((user * threads + thread) as u64));
        }
        loops.join_all().await;
        Ok(self.recorder.lock().clone())
    }

    async fn run(self: Arc<Self>, id: u64) {
        let CapacityPlan { work, seed, .. } = &self.plan;
        let mut stop = self.stop.clone();
        let mut session = Session::new(id);
        let mut samples = Vec::new();
        for arrival in Schedule::new(
            splitmix64(*seed, id),
            Arrivals::Constant,
            1.0,
            &work.scenario.weights(),
        ) {
            let now = Instant::now();
            if now >= self.counted.end || stop.is_stopped() {
                return;
            }
            samples.clear();
            // An operation that is in flight at the end is completed but not counted. Aborting it would cause errors in
            // the server.
            tokio::select! {
                () = work.perform(&mut session, &arrival, now, &mut samples) => {}
                () = stop.stopped() => return,
            }
            for sample in &samples {
                self.window.record(sample);
                if self.counted.contains(&sample.end) {
                    self.recorder.lock().record(sample);
                }
            }
            if samples.iter().any(|sample| sample.outcome.is_err()) {
                tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }
}
