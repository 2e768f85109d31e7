//! Calls a handler with shared instances.
//!
//! The caller waits outside the store, so that nothing in the store can delay it past its deadline.

use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{Call, check_result};
use cleave_call::telemetry::OpenSpan;
use cleave_protocol::{CallError, ErrorCode};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::job::{EndedCall, Job, JobArguments, JobResult, JobWork};
use super::{SharedPool, values};
use crate::artifact::ExportedFunction;
use crate::deployed::Deployed;
use crate::failure;
use crate::invocation::Invocation;
use crate::program;
use crate::serve::{Completed, add_logs, handler_unloaded};
use crate::span_details::SpanDetails;
use crate::store_state::CallContext;

/// The additional time after the deadline to wait for the instance's own error, which contains the call's log lines.
const GRACE: Duration = Duration::from_millis(5);

/// Runs a call in one of the pool's instances.
pub(crate) async fn call(
    pool: &SharedPool,
    deployed: &Deployed,
    invocation: Invocation,
    call: Call,
    arrived: Option<Instant>,
    mut span: Option<&mut OpenSpan>,
) -> Result<Completed, CallError> {
    let index = invocation.function_index().ok_or_else(handler_unloaded)?;
    let function = deployed.function(index).ok_or_else(handler_unloaded)?;
    let returns_result = function.ty.returns_result();
    let mut input = None;
    let args = match invocation {
        Invocation::Program(program) => {
            input = Some(program.io);
            JobArguments::Encoded(Bytes::new())
        }
        Invocation::Message(_, message) => JobArguments::Message(Box::new(message)),
        _ => checked_arguments(function, &call)?,
    };
    let parsed = arrived.map(|arrived| arrived.elapsed());
    deployed.inject_fault(&call, span.as_deref_mut()).await?;
    let details = SpanDetails::of(span.as_deref_mut(), call.deadline);
    let start = || {
        let work = JobWork::Function {
            index: function.index,
            // In the guest, the result of a program has no exit code.
            results: if input.is_some() { 1 } else { function.ty.result_slots() },
            args: args.clone(),
        };
        let context = CallContext {
            program: input.clone(),
            ..CallContext::from_call(&call, details.clone())
        };
        (context, work)
    };
    let EndedCall {
        outcome,
        context,
        started_at: since,
        cold,
    } = *run_job(pool, start).await?;
    if let (Some(span), Some(context)) = (span, context) {
        add_logs(span, context.logs);
    }
    let mut finished = outcome?;
    if input.is_some() {
        program::add_exit_code(&mut finished.value);
    }
    check_result(&call.function, &finished.value)?;
    finished.measure(arrived, parsed, since);
    Ok(Completed {
        finished,
        returns_result,
        cold,
    })
}

/// Runs a job in one of the pool's instances. Calls `create` again if an instance ended before the job had started.
pub(crate) async fn run_job(
    pool: &SharedPool,
    create: impl Fn() -> (CallContext, JobWork),
) -> Result<Box<EndedCall>, CallError> {
    loop {
        let (call, work) = create();
        let deadline = call.moving_deadline();
        let name = call.name.clone();
        let cancelled = CancellationToken::new();
        // Cancels the token even if this future is dropped.
        let _guard = cancelled.clone().drop_guard();
        let (answer, answered) = oneshot::channel();
        pool.submit(Job {
            work,
            call,
            answer,
            cancelled,
        })
        .await?;
        let too_late = async {
            deadline.passed().await;
            tokio::time::sleep(GRACE).await;
        };
        let result = tokio::select! {
            biased;
            result = answered => result,
            () = too_late => {
                return Err(failure::interrupted(pool.context(), &name.to_text()));
            }
        };
        match result {
            Ok(JobResult::Ended(ended)) => return Ok(ended),
            _ if pool.context().kill_switch.is_killed() => {
                return Err(failure::interrupted(pool.context(), &name.to_text()));
            }
            Ok(JobResult::NotStarted) => {}
            Err(_) => {
                let message = format!("the instance of `{}` was lost", pool.handler());
                return Err(CallError::new(ErrorCode::Internal, message));
            }
        }
    }
}

/// Returns the encoded arguments of a call if they match the function's type.
fn checked_arguments(function: &ExportedFunction, call: &Call) -> Result<JobArguments, CallError> {
    let types = function.ty.params.iter().map(|(_, ty)| ty);
    values::check(&call.args, types).map_err(|mismatch| {
        let message = format!(
            "`{}`: the arguments do not match the function's type: {mismatch}",
            call.function
        );
        CallError::new(ErrorCode::Invalid, message)
    })?;
    Ok(JobArguments::Encoded(call.args.clone()))
}
