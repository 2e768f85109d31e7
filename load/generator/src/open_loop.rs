//! Open-loop run: sends requests on schedule without waiting for responses.
//!
//! Every arrival has an intended time. If all users are busy and none may be added, it waits for one, is sent late and
//! is counted as queued. Its response time still counts from the intended time. No arrival is dropped, and no memory
//! grows: the schedule itself is the queue. Warm-up arrivals are sent but not recorded. If the plan limits the time after
//! its end, operations that are still waiting then are recorded as unsent.

pub mod turns;
mod users;

use std::iter::StepBy;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use cleave_common::open_files;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::client::Failure;
use crate::journal::Journal;
use crate::meter::Meter;
use crate::progress::{Event, Sink, Window};
use crate::recorder::{Recorder, Sample};
use crate::session::Session;
use crate::stop::Stop;
use crate::worker_thread::{self, StartLine, ThreadUsage, WorkerThread};
use crate::workload::Workload;
use cleave_load_model::schedule::{Arrival, Arrivals, Peak, Schedule, splitmix64};

use turns::Lane;
use users::{IdleUser, Operation, Records, Users};

/// Time for all threads to start before the first arrival is due.
const START_DELAY: Duration = Duration::from_millis(20);
/// Context of errors of the timer.
const TIMER: &str = "use the timer";
/// Salt that makes the warm-up's seed differ from the run's.
pub const WARMUP: u64 = 0x5741_524D;
/// Largest number of users.
pub const USERS_MAX: usize = 10_000;
/// Open files that added users leave to the rest of the process.
const FILES_RESERVED: u64 = 64;
/// Number of equal parts of the recorded time. Their variation shows how precise the figures of one block are.
pub const PARTS: u32 = 8;
/// Shortest part at whose end the meter is read. Readings cost the target some CPU time.
const PART_MIN: Duration = Duration::from_millis(500);

/// One open-loop run.
#[derive(Debug, Clone)]
pub struct OpenLoopPlan {
    /// The scenario and its target.
    pub work: Arc<Workload>,
    /// Seed of the schedule.
    pub seed: u64,
    /// Distribution of the gaps between arrivals.
    pub arrivals: Arrivals,
    /// Average requests per second. Operations arrive at this rate divided by their mean number of steps.
    pub rate_per_s: f64,
    /// Time in which requests are sent but not recorded.
    pub warmup: Duration,
    /// Time that is recorded.
    pub duration: Duration,
    /// Part of the recorded time with a higher rate.
    pub peak: Option<Peak>,
    /// Indexes of operations that take turns, in place of a random choice by weight.
    pub turns: Option<Arc<[usize]>>,
    /// Gets the outcome of each recorded operation.
    pub journal: Option<Journal>,
    /// Time after the end in which late operations are still sent. `None` means until all are sent.
    pub drain_max: Option<Duration>,
    /// Number of virtual users at the start. Each has a connection and at most one request in flight.
    pub users: usize,
    /// True if users are added when all are busy, up to [`USERS_MAX`] and the limit of open files.
    pub adds_users: bool,
    /// Number of generator threads.
    pub threads: usize,
    /// Label in progress output.
    pub label: String,
}

impl OpenLoopPlan {
    fn operations_per_s(&self) -> f64 {
        let scenario = &self.work.scenario;
        let mean_steps = match &self.turns {
            Some(turns) => {
                let steps = turns
                    .iter()
                    .map(|operation| scenario.operations[*operation].steps.len());
                steps.sum::<usize>() as f64 / turns.len() as f64
            }
            None => scenario.mean_steps(),
        };
        self.rate_per_s / mean_steps
    }

    /// Returns the arrivals of all threads in a part of this length.
    pub fn schedule(
        &self,
        seed: u64,
        peak: Option<Peak>,
        length: Duration,
    ) -> impl Iterator<Item = Arrival> + use<> {
        let turns = self.turns.clone();
        Schedule::new(
            seed,
            self.arrivals,
            self.operations_per_s(),
            &self.work.scenario.weights(),
        )
        .with_peak(peak)
        .take_while(move |arrival| Duration::from_nanos(arrival.at_ns) < length)
        .map(move |mut arrival| {
            if let Some(turns) = &turns {
                arrival.operation = turns[arrival.index as usize % turns.len()];
            }
            arrival
        })
    }
}

/// Result of an open-loop run.
#[derive(Debug)]
pub struct OpenLoopOutcome<R> {
    /// The recorded requests.
    pub recorder: Recorder,
    /// Reading of the meter at the end of the warm-up.
    pub before: R,
    /// Readings of the meter between the [`PARTS`], unless these are short.
    pub during: Vec<R>,
    /// Reading of the meter after the last response.
    pub after: R,
    /// Time from the end of the warm-up to the last response.
    pub period: Range<Instant>,
    /// Recorded part of the schedule, in seconds.
    pub seconds: f64,
    /// Time in which the usage between `before` and `after` arose, in seconds.
    pub elapsed_seconds: f64,
    /// What was due in the recorded part of the schedule.
    pub due: Due,
    /// True if the run was stopped early.
    pub interrupted: bool,
}

/// Operations and requests of a part of the schedule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Due {
    /// Number of operations.
    pub operations: u64,
    /// Number of requests, if no operation ends early.
    pub requests: u64,
}

/// Runs the plan to its end, or until `stop`.
pub async fn run<M: Meter>(
    plan: &OpenLoopPlan,
    meter: &mut M,
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<OpenLoopOutcome<M::Reading>> {
    run_as_side(plan, 0, 1, meter, stop, sink).await
}

/// Runs the plan for one of several sides that get requests at the same time. Each has its own part of the users.
pub async fn run_as_side<M: Meter>(
    plan: &OpenLoopPlan,
    side: usize,
    sides: usize,
    meter: &mut M,
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<OpenLoopOutcome<M::Reading>> {
    let lane = Lane {
        side,
        sides,
        takes_turns: false,
    };
    plan.work
        .set_up_threads(plan.users, plan.threads * sides, stop, sink)
        .await?;
    let progress = Window::default();
    let start_line = Arc::new(StartLine::new(plan.threads + 1, START_DELAY));
    let mut workers = JoinSet::new();
    for index in 0..plan.threads {
        workers.spawn(spawn_thread(plan, lane, index, &start_line, stop, &progress)?.join());
    }
    let start = wait_for_start(&start_line, &mut workers).await?;
    let measured = start + plan.warmup;
    let part = plan.duration / PARTS;
    let mut readings = Vec::new();
    let wanted = if part >= PART_MIN { PARTS as usize } else { 1 };
    let mut recorder = Recorder::new(plan.work.scenario.operations.len());
    let mut ticks = tokio::time::interval_at((start + Duration::from_secs(1)).into(), Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        let next_reading = measured + part * readings.len() as u32;
        tokio::select! {
            worker = workers.join_next() => match worker {
                Some(worker) => recorder.merge_thread(&worker.context("join a load thread")??),
                None => break,
            },
            _ = tokio::time::sleep_until(next_reading.into()), if readings.len() < wanted => readings.push(meter.read().await),
            _ = ticks.tick() => {
                let now = Instant::now();
                sink(&Event::Second(progress.take(&plan.label, now.saturating_duration_since(start), now < measured)));
            }
        }
    }
    let interrupted = stop.is_stopped();
    let ended = Instant::now();
    let elapsed = ended.saturating_duration_since(measured);
    let recorded = if interrupted { elapsed.min(plan.duration) } else { plan.duration };
    let length = ended.saturating_duration_since(start);
    // A short block has no whole second to report.
    if length < Duration::from_secs(1) && !plan.duration.is_zero() {
        sink(&Event::Second(
            progress.take(&plan.label, length, false).per_second(),
        ));
    }
    let after = meter.read_at_end().await;
    let mut readings = readings.into_iter();
    Ok(OpenLoopOutcome {
        recorder,
        before: readings.next().unwrap_or_else(|| after.clone()),
        during: readings.collect(),
        after,
        // A stop during the warm-up comes before the measured time.
        period: measured.min(ended)..ended,
        seconds: recorded.as_secs_f64(),
        elapsed_seconds: elapsed.as_secs_f64(),
        due: due(plan, recorded),
        interrupted,
    })
}

/// Returns the start on which all threads have agreed. Fails if one has ended before it.
async fn wait_for_start<T: 'static>(
    start_line: &StartLine,
    workers: &mut JoinSet<anyhow::Result<T>>,
) -> anyhow::Result<Instant> {
    tokio::select! {
        biased;
        start = start_line.wait() => Ok(start),
        Some(worker) = workers.join_next() => {
            worker.context("join a load thread")??;
            anyhow::bail!("a load thread ended before the start");
        }
    }
}

/// Starts a thread that connects its users, waits for the other threads, and sends its arrivals.
///
/// Not `async`, so that the work of the thread is compiled only in this crate.
fn spawn_thread(
    plan: &OpenLoopPlan,
    lane: Lane,
    index: usize,
    start_line: &Arc<StartLine>,
    stop: &Stop,
    progress: &Window,
) -> anyhow::Result<WorkerThread<Recorder>> {
    let plan = plan.clone();
    let start_line = Arc::clone(start_line);
    let stop = stop.clone();
    let progress = progress.clone();
    WorkerThread::spawn(index, move || async move {
        let sessions = plan.work.connect(user_numbers(&plan, lane, index).0, &stop).await;
        let mut recorder = Recorder::new(plan.work.scenario.operations.len());
        recorder.reserve(plan.turns.as_deref());
        progress.reserve();

        let start = start_line.wait().await;
        let window = start + plan.warmup..start + plan.warmup + plan.duration;
        let records = Records {
            recorder: Arc::new(Mutex::new(recorder.with_timeline(&window))),
            progress,
            journal: plan.journal.clone(),
            counted: window.start..window.end + lane.overrun(plan.duration),
        };
        let sender = Sender {
            plan,
            lane,
            window,
            index,
            start,
            stop,
            records,
            usage: None,
        };
        sender.run(sessions).await
    })
}

/// Returns the arrivals of one thread, each with its due time and true if it is recorded. The warm-up has its own
/// schedule, so the recorded part depends on the seed alone, not on the length of the warm-up. It begins with each
/// operation once. Otherwise the first request of a rare operation could be a recorded one.
fn arrivals(
    plan: &OpenLoopPlan,
    lane: Lane,
    start: Instant,
    index: usize,
) -> impl Iterator<Item = (Arrival, Instant, bool)> + use<> {
    let workers = plan.threads as u64;
    let index = index as u64;
    let operations = plan.work.scenario.operations.len() as u64;
    let part = |seed: u64, from: Instant, length: Duration, is_recorded: bool| {
        let schedule = plan.schedule(seed, plan.peak.filter(|_| is_recorded), length);
        lane.shift(schedule, plan.operations_per_s(), length)
            .filter(move |arrival| arrival.index % workers == index)
            .map(move |mut arrival| {
                if !is_recorded && arrival.index < operations {
                    arrival.operation = arrival.index as usize;
                }
                (arrival, from + Duration::from_nanos(arrival.at_ns), is_recorded)
            })
    };
    let warmup = part(splitmix64(plan.seed, WARMUP), start, plan.warmup, false);
    warmup.chain(part(plan.seed, start + plan.warmup, plan.duration, true))
}

/// Counts what was due in the first `length` of the recorded schedule.
pub fn due(plan: &OpenLoopPlan, length: Duration) -> Due {
    let scenario = &plan.work.scenario;
    plan.schedule(plan.seed, plan.peak, length)
        .fold(Due::default(), |due, arrival| Due {
            operations: due.operations + 1,
            requests: due.requests + scenario.operations[arrival.operation].steps.len() as u64,
        })
}

/// Returns the numbers of the first users of one thread, and of those that it may add. Sides divide the
/// users, so that none finds what another side has left in an account.
fn user_numbers(plan: &OpenLoopPlan, lane: Lane, index: usize) -> (StepBy<Range<u64>>, StepBy<Range<u64>>) {
    let threads = plan.threads * lane.sides;
    let index = index * lane.sides + lane.side;
    let initial = (worker_thread::users_per_thread(plan.users, threads) * threads) as u64;
    let files = open_files::limit().saturating_sub(FILES_RESERVED);
    let most = if plan.adds_users { files.min(USERS_MAX as u64) } else { 0 };
    let own = |from: u64, to: u64| (from + index as u64..to).step_by(threads);
    (own(0, initial), own(initial, most))
}

/// Sends every `threads`-th arrival; one per thread.
struct Sender {
    plan: OpenLoopPlan,
    lane: Lane,
    index: usize,
    start: Instant,
    /// The recorded time.
    window: Range<Instant>,
    stop: Stop,
    records: Records,
    /// CPU use at the start of the recorded time.
    usage: Option<ThreadUsage>,
}

impl Sender {
    async fn run(mut self, sessions: Vec<Session>) -> anyhow::Result<Recorder> {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            completed = self.send_all(sessions) => completed?,
            () = stop.stopped() => self.record_usage(),
        }
        let recorder = std::mem::take(&mut *self.records.recorder.lock());
        Ok(recorder)
    }

    /// Sends all operations and waits for their responses.
    async fn send_all(&mut self, sessions: Vec<Session>) -> anyhow::Result<()> {
        // Tokio's resolution of 1 ms would be the largest error of the measurement.
        let mut pacer = cleave_os::system().timer().context(TIMER)?;
        let mut users = Users::start(
            sessions,
            user_numbers(&self.plan, self.lane, self.index).1,
            &self.plan.work,
            &self.records,
        );
        let mut ready_since = self.start;
        let window = self.window.clone();
        for (arrival, due, is_recorded) in arrivals(&self.plan, self.lane, self.start, self.index) {
            // Operations of the warm-up can still wait for a user when the recorded time begins.
            if self.usage.is_none() && (is_recorded || Instant::now() >= window.start) {
                pacer.sleep_until(window.start).await.context(TIMER)?;
                self.usage = Some(ThreadUsage::read());
            }
            pacer.sleep_until(due).await.context(TIMER)?;
            let operation = Operation {
                arrival,
                due,
                is_recorded,
                is_unloaded: users.are_mostly_idle(),
            };
            if is_recorded && !self.is_over() {
                let late = Instant::now().saturating_duration_since(due.max(ready_since));
                self.records.recorder.lock().record_schedule_error(late);
            }
            let Some(user) = self.wait_for_user(&mut users, due, &mut ready_since).await? else {
                self.record_unsent(&operation);
                continue;
            };
            // The operation came due while all users were busy: it waited for a user, or behind one that did.
            if is_recorded && due < ready_since {
                self.records.recorder.lock().queued += 1;
            }
            // This never fails, because an idle user waits for its next operation.
            let _ = user.send(operation);
        }
        if self.usage.is_some() {
            pacer.sleep_until(window.end).await.context(TIMER)?;
            self.record_usage();
        }
        users.finish().await
    }

    /// Records how busy this thread was in the recorded time, once.
    fn record_usage(&mut self) {
        if let Some(usage) = self.usage.take() {
            self.records.recorder.lock().busy = Some(usage.busy_share());
        }
    }

    /// Returns the time from which nothing is sent any more.
    fn last_send(&self) -> Option<Instant> {
        Some(self.window.end + self.plan.drain_max?)
    }

    fn is_over(&self) -> bool {
        self.last_send().is_some_and(|last| Instant::now() >= last)
    }

    /// Returns the user that has been idle longest, or else a new one or the next one that becomes idle. Returns `None`
    /// if nothing may be sent any more.
    async fn wait_for_user(
        &self,
        users: &mut Users,
        due: Instant,
        ready_since: &mut Instant,
    ) -> anyhow::Result<Option<IdleUser>> {
        if self.is_over() {
            return Ok(None);
        }
        let idle = users.take_idle().or_else(|| {
            let per_s = self.plan.operations_per_s() / self.plan.threads as f64;
            users.add((due.elapsed().as_secs_f64() * per_s) as usize);
            users.take_idle()
        });
        if idle.is_some() {
            return Ok(idle);
        }
        let user = tokio::select! {
            user = users.next_idle() => user?,
            () = sleep_until(self.last_send()) => return Ok(None),
        };
        *ready_since = Instant::now();
        Ok(Some(user))
    }

    /// Records the first request of an operation that found no user in time.
    fn record_unsent(&self, operation: &Operation) {
        let now = Instant::now();
        let sample = Sample {
            operation: operation.arrival.operation,
            first: true,
            intended: operation.due,
            sent: now,
            end: now,
            retries: 0,
            has_logged_in: false,
            status: None,
            outcome: Err(Failure::Unsent),
            trace_id: None,
        };
        if operation.is_recorded {
            let mut recorder = self.records.recorder.lock();
            recorder.queued += 1;
            recorder.record_operation(&[sample]);
        }
    }
}

/// Sleeps until `at`, or forever.
async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
