//! `StartedJob`: a job that was started in its guest and is active there.

use std::sync::Arc;
use std::time::Instant;

use cleave_protocol::{CallError, ErrorCode};
use tokio::sync::oneshot;
use wasmtime::component::{Accessor, Func, Instance, TaskGroupId};
use wasmtime::{AsContextMut as _, StoreContextMut};

use super::active_calls::{ActiveCall, CallId};
use super::job::{EndedCall, Job, JobArguments, JobFuture, JobOutput, JobWork};
use super::{InstanceSpec, http};
use crate::arguments::Arguments;
use crate::codec::Stopwatch;
use crate::store_state::StoreState;

/// An active job.
pub(super) struct StartedJob<'a> {
    pub(super) id: CallId,
    pub(super) result: JobFuture<'a>,
    pub(super) stopwatch: Option<Arc<Stopwatch>>,
    /// Receives an error if the guest cannot continue.
    pub(super) failed: oneshot::Receiver<CallError>,
    /// The start time, if the call is sampled.
    pub(super) started_at: Option<Instant>,
    pub(super) is_cold: bool,
}

impl<'a> StartedJob<'a> {
    /// Starts a job. Returns `None` if that failed; the caller then has the error.
    pub(super) fn new(
        accessor: &'a Accessor<StoreState>,
        instance: &Instance,
        job: Job,
        is_cold: bool,
        spec: &InstanceSpec,
    ) -> Option<Self> {
        let started_at = job.call.trace.sampled.then(Instant::now);
        let stopwatch = started_at.map(|_| Arc::new(Stopwatch::default()));
        let started = match job.work {
            JobWork::Function { index, results, args } => accessor.with(|mut access| {
                access.data_mut().provide_program_input(&job.call);
                let export = instance
                    .get_func(access.as_context_mut(), index)
                    .ok_or_else(|| wasmtime::format_err!("it has no such function"))?;
                let store = access.as_context_mut();
                let stopwatch = stopwatch.clone();
                match args {
                    JobArguments::Encoded(args) => start(store, accessor, &export, results, args, stopwatch),
                    JobArguments::Message(message) => {
                        start(store, accessor, &export, results, *message, stopwatch)
                    }
                }
            }),
            JobWork::Http(request) => {
                let name = job.call.name.to_text();
                http::start(accessor, instance, spec, *request, name, started_at)
            }
        };
        match started {
            Ok((task, result)) => {
                let (failure_sender, failed) = oneshot::channel();
                let active_call = ActiveCall::new(job.call, job.answer, job.cancelled, failure_sender);
                let id = accessor.with(|mut access| access.data_mut().active_calls.begin(task, active_call));
                Some(Self {
                    id,
                    result,
                    stopwatch,
                    failed,
                    started_at,
                    is_cold,
                })
            }
            Err(error) => {
                let error = error.downcast().unwrap_or_else(|error| {
                    let handler = &spec.handler;
                    let name = job.call.name.to_text();
                    let reason = error.root_cause();
                    let message = format!("`{handler}` could not start `{name}`: {reason}");
                    CallError::new(ErrorCode::Internal, message)
                });
                let ended = EndedCall {
                    outcome: Err(error),
                    context: None,
                    started_at,
                    cold: is_cold,
                };
                ended.send_to(job.answer);
                None
            }
        }
    }
}

/// Starts a call of a function whose result has `results` slots.
fn start<'a, A: Arguments>(
    store: StoreContextMut<'_, StoreState>,
    accessor: &'a Accessor<StoreState>,
    export: &Func,
    results: usize,
    args: A,
    stopwatch: Option<Arc<Stopwatch>>,
) -> wasmtime::Result<(TaskGroupId, JobFuture<'a>)> {
    fn call_function<'a, A: Arguments, const N: usize>(
        mut store: StoreContextMut<'_, StoreState>,
        accessor: &'a Accessor<StoreState>,
        export: &Func,
        args: A,
        stopwatch: Option<Arc<Stopwatch>>,
    ) -> wasmtime::Result<(TaskGroupId, JobFuture<'a>)> {
        let (export, args) = args.prepare::<N>(store.as_context_mut(), export, stopwatch)?;
        let call = export.start_call_concurrent(store, args)?;
        let task = call.group();
        let result = async move {
            let lifted = export.finish_call_concurrent(accessor, call).await?;
            Ok(JobOutput {
                value: lifted.bytes,
                lifted_at: lifted.started_at,
            })
        };
        Ok((task, Box::pin(result)))
    }
    macro_rules! by_count {
        ($($count:literal)*) => {
            match results {
                $($count => call_function::<A, $count>(store, accessor, export, args, stopwatch),)*
                more => wasmtime::bail!("its result has {more} flat values, but the maximum is 16"),
            }
        };
    }
    by_count!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16)
}
