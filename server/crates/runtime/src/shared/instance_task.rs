//! `InstanceTask`: the task of one shared instance. It creates the store, runs its calls and sends their results.
//!
//! All calls run in one `run_concurrent`, whose error ends the store. The ticker runs only while the store is polled,
//! so an instance whose calls all wait uses no CPU time.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use cleave_protocol::{CallError, ErrorCode};
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use wasmtime::component::Accessor;
use wasmtime::{Store, UpdateDeadline};

use super::active_calls::{self, ActiveCall};
use super::job::{EndedCall, JobOutput, JobResult};
use super::started_job::StartedJob;
use super::{AssignedJob, InstanceState, PoolState};
use crate::codec::timing;
use crate::failure;
use crate::idle_instances::is_engine_full;
use crate::instance::{FinishedCall, stages};
use crate::instance_stats::TerminationReason;
use crate::program;
use crate::scheduling::CpuPermit;
use crate::span_details;
use crate::store_state::{CallContext, CallName, StoreState};

/// The number of ticks for which a guest may run after its call has ended. Returning takes much less.
const TICKS_AFTER_RETURN_MAX: u32 = 100;

/// The task of one instance.
pub(super) struct InstanceTask {
    pool: Arc<PoolState>,
    id: u64,
    state: Arc<InstanceState>,
    jobs: mpsc::Receiver<AssignedJob>,
}

impl InstanceTask {
    pub(super) fn new(
        pool: Arc<PoolState>,
        id: u64,
        state: Arc<InstanceState>,
        jobs: mpsc::Receiver<AssignedJob>,
    ) -> Self {
        Self {
            pool,
            id,
            state,
            jobs,
        }
    }

    /// Creates the instance and runs it until it is retired and its calls have ended.
    pub(super) async fn run(mut self, deadline: Instant) {
        let running = async {
            let (mut store, instance) = self.instantiate(deadline).await?;
            self.state.is_ready.store(true, Ordering::Release);
            Ok::<_, CallError>(self.serve_jobs(&mut store, &instance).await)
        };
        // After a panic, the pool must still learn that it can start another instance.
        let outcome = AssertUnwindSafe(running)
            .catch_unwind()
            .await
            .unwrap_or_else(|_| {
                let message = format!("the instance of `{}` was lost", self.pool.spec.handler);
                tracing::error!("{message}, because its task panicked");
                Err(CallError::new(ErrorCode::Internal, message))
            });
        let end = outcome.unwrap_or_else(|error| {
            self.reject_waiting(&error);
            TerminationReason::StartFailed
        });
        self.pool.instance_ended(self.id, end);
        // Return the jobs that were assigned before the instance retired but did not start.
        self.jobs.close();
        while let Ok(assigned) = self.jobs.try_recv() {
            drop(assigned.permit);
            let _ = assigned.job.answer.send(JobResult::NotStarted);
        }
    }

    /// Creates the instance. If the engine is full, idle instances give way to one that a call waits for.
    async fn instantiate(
        &self,
        deadline: Instant,
    ) -> Result<(Store<StoreState>, wasmtime::component::Instance), CallError> {
        let spec = &self.pool.spec;
        loop {
            let mut is_full = false;
            let outcome = self.instantiate_if_room(deadline, &mut is_full).await;
            let is_awaited = self.state.load.load(Ordering::Acquire) > 0;
            if !(is_full && is_awaited && spec.idle_instances.give_way(spec.executor.kind(), deadline).await)
            {
                return outcome;
            }
        }
    }

    async fn instantiate_if_room(
        &self,
        deadline: Instant,
        is_full: &mut bool,
    ) -> Result<(Store<StoreState>, wasmtime::component::Instance), CallError> {
        let spec = &self.pool.spec;
        let began = Instant::now();
        let context = CallContext::without_caller(deadline);
        let settings = spec.settings.load(deadline).await?;
        let folders = spec.folders.open(&settings, deadline).await?;
        let mut guest = StoreState::new(
            spec.context(),
            settings,
            folders,
            Arc::clone(&spec.router),
            Arc::clone(&spec.recorder),
            context,
        );
        guest.outgoing_http.share_among(self.pool.concurrency);
        let mut store = spec.executor.new_store(guest);
        store.limiter(|guest| &mut guest.limiter);
        store.set_hostcall_fuel(spec.policy.limits.host_call_bytes_max as usize);
        let running = active_calls::RunningGroup::default();
        store.task_group_hook(running.clone());
        store.data_mut().active_calls.running = Some(running);
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(|store| Ok(start_tick(store.data())));
        let cpu_permit = Arc::clone(&store.data().cpu_permit);
        let making = spec.pre.instantiate_async(&mut store);
        let made =
            tokio::time::timeout_at(deadline.into(), with_ticker(&self.pool, &cpu_permit, making)).await;
        match made {
            Ok(Ok(instance)) => {
                store.data_mut().limiter.mark_started();
                store.epoch_deadline_callback(|mut store| {
                    let id = active_calls::enter_current_call(store.data_mut());
                    if id.is_some() {
                        span_details::sample(&mut store);
                    }
                    Ok(tick(store.data_mut(), id))
                });
                spec.stats.record_start_time(began.elapsed());
                Ok((store, instance))
            }
            Ok(Err(error)) => {
                *is_full = is_engine_full(&error);
                Err(failure::start_error(spec.context(), store.data_mut(), &error))
            }
            Err(_) => Err(failure::interrupted(spec.context(), "its start")),
        }
    }

    /// Fails the calls that wait for an instance that did not start.
    fn reject_waiting(&mut self, error: &CallError) {
        self.pool.retire(self.id, TerminationReason::StartFailed);
        self.jobs.close();
        while let Ok(AssignedJob { job, permit, .. }) = self.jobs.try_recv() {
            drop(permit);
            let ended = EndedCall {
                outcome: Err(error.clone()),
                context: None,
                started_at: None,
                cold: true,
            };
            ended.send_to(job.answer);
        }
    }

    async fn serve_jobs(
        &mut self,
        store: &mut Store<StoreState>,
        instance: &wasmtime::component::Instance,
    ) -> TerminationReason {
        let pool = Arc::clone(&self.pool);
        let id = self.id;
        let jobs = &mut self.jobs;
        let kill_switch = &pool.spec.kill_switch;
        let cpu_permit = Arc::clone(&store.data().cpu_permit);
        let serving = store.run_concurrent(async |accessor| {
            let mut calls = FuturesUnordered::new();
            let mut is_open = true;
            let mut is_stopping = false;
            while is_open || !calls.is_empty() {
                tokio::select! {
                    biased;
                    () = kill_switch.stopped(), if !is_stopping => {
                        if kill_switch.is_killed() {
                            return;
                        }
                        is_stopping = true;
                        pool.retire(id, TerminationReason::Undeployed);
                    }
                    Some(after) = calls.next(), if !calls.is_empty() => {
                        if let Some(end) = after {
                            pool.retire(id, end);
                        }
                    }
                    assigned = jobs.recv(), if is_open => match assigned {
                        Some(assigned) => calls.push(serve(accessor, instance, assigned, &pool)),
                        None => is_open = false,
                    },
                }
            }
        });
        // Outside of the store, which a function of WASI 0.2 can block.
        let outcome = tokio::select! {
            biased;
            outcome = with_ticker(&pool, &cpu_permit, serving) => outcome.map(|()| None),
            Some(taken) = OptionFuture::from(pool.spec.folders.taken()) => Ok(Some(wasmtime::Error::from(taken))),
        };
        match outcome {
            Ok(taken) => {
                end_killed(&pool, store.data_mut(), taken.as_ref());
                TerminationReason::Undeployed
            }
            Err(error) => end_all(&pool, id, store, &error),
        }
    }
}

/// Decides at a tick whether a starting instance continues or is interrupted. Its start runs in a task without a call.
fn start_tick(guest: &StoreState) -> UpdateDeadline {
    if Instant::now() < guest.call.current_deadline() {
        UpdateDeadline::Yield(1)
    } else {
        UpdateDeadline::Interrupt
    }
}

/// Decides at a tick whether a running guest task continues or is interrupted.
fn tick(guest: &mut StoreState, id: Option<active_calls::CallId>) -> UpdateDeadline {
    let deadline = id.and_then(|id| guest.active_calls.deadline(id, &guest.call));
    match deadline {
        Some(deadline) if Instant::now() < deadline => {
            guest.active_calls.stray_ticks = 0;
            UpdateDeadline::Yield(1)
        }
        Some(_) => {
            guest.active_calls.culprit = id;
            UpdateDeadline::Interrupt
        }
        None if guest.active_calls.stray_ticks < TICKS_AFTER_RETURN_MAX => {
            guest.active_calls.stray_ticks += 1;
            UpdateDeadline::Yield(1)
        }
        None => UpdateDeadline::Interrupt,
    }
}

/// Polls a store's future with the ticker and the codec's timing enabled.
async fn with_ticker<F: Future>(pool: &PoolState, cpu_permit: &CpuPermit, future: F) -> F::Output {
    let mut future = pin!(future);
    cpu_permit.clock.reset(true);
    std::future::poll_fn(|context| {
        // The clock never pauses to add up polls, because they also run the callees of this process.
        cpu_permit.clock.resume();
        let _running = pool.spec.executor.enter_guest();
        timing::with_timing(true, || future.as_mut().poll(context))
    })
    .await
}

/// Runs one call in the store. Returns a reason if the instance must be retired.
async fn serve(
    accessor: &Accessor<StoreState>,
    instance: &wasmtime::component::Instance,
    assigned: AssignedJob,
    pool: &PoolState,
) -> Option<TerminationReason> {
    let AssignedJob { job, permit, cold } = assigned;
    let token = job.cancelled.clone();
    let deadline = job.call.moving_deadline();
    if token.is_cancelled() {
        return None;
    }
    let name = job.call.name.clone();
    let file = job.call.file.clone();
    if pool.spec.part.is_some() && !pool.is_member {
        // From now on, the processes of its other parts must stay.
        accessor.with(|mut access| access.data_mut().file_instance());
    }
    let mut started = StartedJob::new(accessor, instance, job, cold, &pool.spec)?;
    let mut timeout = pin!(deadline.passed());
    let outcome = tokio::select! {
        biased;
        output = &mut started.result => Some(output),
        Ok(error) = &mut started.failed => {
            fail(accessor, &started, |_| error);
            None
        }
        () = &mut timeout => {
            fail(accessor, &started, |call| failure::interrupted_async(pool.spec.context(), call));
            None
        }
        () = token.cancelled() => {
            // The guest may still end by itself; until then the call keeps its capacity.
            tokio::select! {
                biased;
                output = &mut started.result => Some(output),
                _ = &mut started.failed => None,
                () = &mut timeout => None,
            }
        }
    };
    let after = match outcome {
        Some(output) => finish(accessor, &started, output, &name, pool),
        None => {
            accessor.with(|mut access| active_calls::take(access.data_mut(), started.id));
            Some(if Instant::now() >= deadline.time() {
                TerminationReason::Deadline
            } else if token.is_cancelled() {
                TerminationReason::Cancelled
            } else {
                TerminationReason::Trap
            })
        }
    };
    drop(permit);

    // A member stays until its owner ends, because the active calls of that may call it again.
    if let Some(file) = file.filter(|_| pool.is_member) {
        if after.is_some() {
            file.end_after_request();
        }
        return None;
    }
    after.or_else(|| accessor.with(|mut access| access.data_mut().end_of_file_instance()))
}

/// Ends a call without a result from its guest.
fn fail(
    accessor: &Accessor<StoreState>,
    started: &StartedJob<'_>,
    error: impl FnOnce(&CallContext) -> CallError,
) {
    let active_call = accessor.with(|mut access| active_calls::take(access.data_mut(), started.id));
    if let Some(active_call) = active_call {
        let error = error(&active_call.call);
        send_result(active_call, Err(error), started.started_at, started.is_cold);
    }
}

/// Ends a call with the result of its guest.
fn finish(
    accessor: &Accessor<StoreState>,
    started: &StartedJob<'_>,
    output: wasmtime::Result<JobOutput>,
    name: &CallName,
    pool: &PoolState,
) -> Option<TerminationReason> {
    let now = started.started_at.map(|_| Instant::now());
    // A failed HTTP request has its own error.
    let output = output.map_err(|error| {
        error.downcast().unwrap_or_else(|error| {
            let handler = &pool.spec.handler;
            let name = name.to_text();
            let message = format!("`{handler}` returned no result of `{name}`: {error:#}");
            CallError::new(ErrorCode::Internal, message)
        })
    });
    let (active_call, is_outgrowing) = accessor.with(|mut access| {
        let guest = access.data_mut();
        active_calls::switch_to(guest, Some(started.id));
        guest.end_call();
        if let Err(error) = &output
            && error.code != ErrorCode::Cancelled
        {
            span_details::log_failure(guest, error);
        }
        (active_calls::take(guest, started.id), guest.limiter.end_call())
    });
    let mut active_call = active_call?;
    // Before the result is sent, whose reply tells the owner.
    if let Some(file) = active_call.call.file.as_ref().filter(|_| is_outgrowing) {
        file.end_after_request();
    }
    let outcome = output.map(|output| {
        let stages = started.started_at.zip(now).map(|(since, now)| {
            let lowered = started.stopwatch.as_ref().and_then(|watch| watch.lowered_at());
            let began = output.lifted_at.unwrap_or(now);
            stages(
                since,
                lowered.unwrap_or(since),
                began,
                now,
                active_call.call.outgoing_time.total(),
            )
        });
        FinishedCall {
            value: output.value,
            stages,
            logs: started
                .started_at
                .map(|_| std::mem::take(&mut active_call.call.logs)),
            http_status: None,
            body: None,
        }
    });
    send_result(active_call, outcome, started.started_at, started.is_cold);
    is_outgrowing.then_some(TerminationReason::MemoryGrowth)
}

/// Fails the calls that are still active because their handler was killed, or its data folder was `taken`.
fn end_killed(pool: &PoolState, guest: &mut StoreState, taken: Option<&wasmtime::Error>) {
    for (_, active_call) in active_calls::take_all(guest) {
        let context = pool.spec.context();
        let what = active_call.name.to_text();
        let error = match taken {
            Some(taken) => failure::call_error(context, &what, guest, taken),
            None => failure::interrupted(context, &what),
        };
        send_result(active_call, Err(error), None, false);
    }
}

/// Fails all active calls of a store that ended with an error, unless that is the exit of its program.
fn end_all(
    pool: &PoolState,
    id: u64,
    store: &mut Store<StoreState>,
    error: &wasmtime::Error,
) -> TerminationReason {
    let handler = &pool.spec.handler;
    let running = active_calls::last_running_call(store.data());
    let guest = store.data_mut();
    let culprit = active_calls::select_program(guest)
        .or(guest.active_calls.culprit)
        .or(running);
    active_calls::switch_to(guest, culprit);
    guest.end_call();

    if let Some(exit_code) = program::exit_result(error, &guest.call) {
        for (_, mut run) in active_calls::take_all(guest) {
            let logs = run.call.trace.sampled.then(|| std::mem::take(&mut run.call.logs));
            let finished = FinishedCall::without_stages(exit_code.clone(), logs);
            send_result(run, Ok(finished), None, false);
        }
        return TerminationReason::FreshPolicy;
    }

    let named = culprit.and_then(|call| guest.active_calls.get_mut(call));
    let what = named.map_or_else(
        || "a task without a call".to_owned(),
        |call| call.name.to_text().to_string(),
    );
    let culprit_error = failure::call_error(pool.spec.context(), &what, guest, error);
    let end = match culprit_error.code {
        ErrorCode::Deadline => TerminationReason::Deadline,
        _ => TerminationReason::Trap,
    };
    // Retire the instance before the results are sent, so that a retry gets another one.
    pool.retire(id, end);
    let section = pool.spec.policy.section(handler);
    let other_error = CallError::new(
        ErrorCode::Trapped,
        format!(
            "`{handler}` failed with a call in the same instance: {}; `policy = \"pooled\"` in {section} \
             gives each call its own instance",
            culprit_error.message
        ),
    );
    for (call, active_call) in active_calls::take_all(guest) {
        let error = if culprit == Some(call) { &culprit_error } else { &other_error };
        send_result(active_call, Err(error.clone()), None, false);
    }
    end
}

fn send_result(
    mut active_call: ActiveCall,
    mut outcome: Result<FinishedCall, CallError>,
    since: Option<Instant>,
    cold: bool,
) {
    active_call.call.end_late_span(outcome.as_mut().err());
    let context = (outcome.is_err() && active_call.call.trace.sampled).then_some(active_call.call);
    let ended = EndedCall {
        outcome,
        context,
        started_at: since,
        cold,
    };
    ended.send_to(active_call.answer);
}
