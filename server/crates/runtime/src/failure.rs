//! Error messages for calls that failed in an instance. Each names the handler, the reason and the remedy.
//!
//! This is the only place that converts wasmtime's errors to a `CallError`. A trap is explained by the most specific
//! known cause of this call: an exceeded limit, the exception of the guest's language, its last logged error, or else
//! the trap's name. The detail is the guest's stack.

use std::time::{Duration, Instant};

use cleave_call::telemetry::redact_error;
use cleave_protocol::format::duration;
use cleave_protocol::http_call::HEADERS_MAX;
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use cleave_stacks::{ErrorOutput, GuestException};
use wasmtime::Trap;
use wasmtime_wasi::I32Exit;

use super::codec::TypeMismatch;
use super::deployed::HandlerContext;
use super::engine::STACK_BYTES;
use super::guest_stack;
use super::host::filesystem::FolderTaken;
use super::idle_instances::is_engine_full;
use super::imports::FailedCall;
use super::instance_stats::TerminationReason;
use super::memory_limiter::DeniedGrowth;
use super::span_details;
use super::store_state::{CallContext, StoreState};

/// The longest transit from another node that [`is_at_deadline`] allows for.
const TRANSIT_MAX: Duration = Duration::from_millis(50);

const NO_ASYNC_STACK: &str =
    "not known: the call has waited, and an async function has no stack while it waits";

/// wasmtime's message if one host call transfers more than its fuel allows. The error's type is not public.
const FUEL_EXHAUSTED: &str = "fuel allocated for hostcalls has been exhausted";

/// Returns the error for a failed call, and logs it. `what` names the function or the request.
pub(super) fn call_error(
    context: HandlerContext<'_>,
    what: &str,
    guest: &mut StoreState,
    error: &wasmtime::Error,
) -> CallError {
    let error = explain_call_error(context, what, guest, error);
    let error = redact_error(guest.settings.secrets(), error);
    span_details::log_failure(guest, &error);
    error
}

fn explain_call_error(
    context: HandlerContext<'_>,
    what: &str,
    guest: &mut StoreState,
    error: &wasmtime::Error,
) -> CallError {
    let handler = context.handler;
    if let Some(mismatch) = error.downcast_ref::<TypeMismatch>() {
        guest.call.termination_reason = Some(TerminationReason::TypeMismatch);
        return CallError::new(ErrorCode::Invalid, format!("`{what}`: {mismatch}"));
    }
    if let Some(failed) = error.downcast_ref::<FailedCall>() {
        return callee_error(handler, what, guest, failed);
    }
    if error.is::<FolderTaken>() {
        return CallError::new(
            ErrorCode::Unreachable,
            format!("`{handler}` did not finish `{what}`: {error}"),
        );
    }
    let trap = error.downcast_ref::<Trap>();
    if trap == Some(&Trap::Interrupt) {
        return interrupted(context, what).with_detail(guest_stack::describe(
            error.downcast_ref(),
            None,
            &guest.places,
        ));
    }
    let cause = match trap {
        Some(trap) => trap.to_string(),
        None => error.root_cause().to_string(),
    };
    let exceeded = exceeded_limit(context, guest, error);
    let (own_reason, stack) = explain_abort(guest, error);
    let reason = match exceeded {
        Some(exceeded) => format!("{exceeded} ({cause})"),
        None => own_reason.unwrap_or(cause),
    };
    CallError::new(
        ErrorCode::Trapped,
        format!("`{handler}` trapped in `{what}`: {reason}"),
    )
    .with_detail(stack)
}

/// Returns the reason if the guest itself gave up, because it has then printed or logged that. Also returns its stack.
fn explain_abort(guest: &mut StoreState, error: &wasmtime::Error) -> (Option<String>, String) {
    let backtrace = error.downcast_ref();
    let is_abort = error.downcast_ref::<Trap>() == Some(&Trap::UnreachableCodeReached)
        || error.downcast_ref::<I32Exit>().is_some();
    if !is_abort {
        return (None, guest_stack::describe(backtrace, None, &guest.places));
    }

    let exception = GuestException::find(&guest.call.error_lines);
    let stack = guest_stack::describe(backtrace, exception.as_ref(), &guest.places);
    let reason = match (exception, &guest.call.last_error) {
        (Some(exception), _) if !exception.stack.is_empty() => Some(exception.message),
        (_, Some(logged)) => Some(logged.clone()),
        (exception, None) => exception.map(|exception| exception.message),
    };
    (reason, stack)
}

/// Returns the error for a guest that trapped because one of its own calls failed and its type could not report that.
/// The other handler may have repeated a secret that it got as an argument.
pub(super) fn callee_error(
    handler: &HandlerName,
    what: &str,
    guest: &mut StoreState,
    failed: &FailedCall,
) -> CallError {
    if Instant::now() >= guest.call.current_deadline() {
        let message = format!("`{handler}` did not finish `{what}` by its deadline: {failed}");
        return with_cause(ErrorCode::Deadline, &message, guest, failed);
    }
    guest.call.termination_reason = Some(TerminationReason::CalleeFailed);

    // The first cause of a chain of failed calls is at the end, which is kept if the message is shortened.
    let message = if failed.error.code == ErrorCode::Trapped {
        format!(
            "`{handler}` trapped in `{what}`, because {}",
            failed.error.message
        )
    } else {
        format!("`{handler}` trapped in `{what}` (no case `call-failed` to report the error): {failed}")
    };
    with_cause(ErrorCode::Trapped, &message, guest, failed)
}

/// Returns an error with the stack of the callee, which is where the failure began.
fn with_cause(code: ErrorCode, message: &str, guest: &StoreState, failed: &FailedCall) -> CallError {
    let error = CallError::new(code, guest.settings.redact(message));
    match failed.error.stack() {
        Some(stack) => {
            guest.call.details.mark_stack_of_callee();
            error.with_detail(guest.settings.redact(stack))
        }
        None => error,
    }
}

/// Returns the error for a guest that called an async function that Cleave does not have, and logs it.
pub(super) fn unsupported_call(what: &str, guest: &StoreState, reason: &str) -> CallError {
    let message = format!("`{}` trapped in `{what}`: {reason}", guest.handler);
    guest.record_log("error", &message);
    CallError::new(ErrorCode::Trapped, message)
}

/// Returns why a guest has responded with a server error, as frameworks do after they have caught an exception.
pub(super) fn cause_of_error_response(
    context: HandlerContext<'_>,
    guest: &mut StoreState,
    error_lines: &ErrorOutput,
) -> Option<CallError> {
    let exception = GuestException::find(error_lines).filter(|exception| exception.has_frames);
    let message = denied_growth(context, guest).or_else(|| Some(exception.as_ref()?.message.clone()))?;
    let stack = exception.map(|exception| exception.stack).unwrap_or_default();
    Some(redact_error(
        guest.settings.secrets(),
        CallError::new(ErrorCode::Trapped, message).with_detail(stack),
    ))
}

fn denied_growth(context: HandlerContext<'_>, guest: &mut StoreState) -> Option<String> {
    let section = context.policy.section(context.handler);
    let limits = &context.policy.limits;
    Some(match guest.limiter.take_denied_growth()? {
        DeniedGrowth::Memory(bytes) => format!(
            "it requested {bytes} bytes of memory, the limit is {}; raise `memory` in {section}",
            limits.memory_bytes_max
        ),
        DeniedGrowth::Tables(elements) => format!(
            "it requested {elements} elements in tables, the limit is {}; raise `tables` in {section}",
            limits.table_elements_max
        ),
    })
}

/// Describes the limit that a guest exceeded, with the setting that raises it.
fn exceeded_limit(
    context: HandlerContext<'_>,
    guest: &mut StoreState,
    error: &wasmtime::Error,
) -> Option<String> {
    let section = context.policy.section(context.handler);
    let limits = &context.policy.limits;
    if let Some(denied) = denied_growth(context, guest) {
        return Some(denied);
    }
    if error.downcast_ref::<Trap>() == Some(&Trap::StackOverflow) {
        return Some(format!(
            "it used up its stack of {} KiB, which is the same for every handler; recurse less deeply",
            STACK_BYTES >> 10
        ));
    }
    let is_fuel = error
        .chain()
        .any(|cause| cause.to_string().contains(FUEL_EXHAUSTED));
    is_fuel.then(|| {
        format!(
            "it passed more than {} bytes to the host at once; raise `host_call_bytes` in {section}",
            limits.host_call_bytes_max
        )
    })
}

/// Returns the error for an instance that could not be created.
pub(super) fn start_error(
    context: HandlerContext<'_>,
    guest: &mut StoreState,
    error: &wasmtime::Error,
) -> CallError {
    let handler = context.handler;
    guest.end_call();
    if error.downcast_ref::<Trap>() == Some(&Trap::Interrupt) {
        return interrupted(context, "its start");
    }
    if let Some(exceeded) = exceeded_limit(context, guest, error) {
        guest.call.has_exceeded_limit = error.downcast_ref::<Trap>() != Some(&Trap::StackOverflow);
        return CallError::new(
            ErrorCode::Trapped,
            format!("`{handler}` could not start: {exceeded}"),
        );
    }
    if is_engine_full(error) {
        return CallError::new(
            ErrorCode::Overloaded,
            format!(
                "this node has no capacity for another instance of `{handler}`: {error}; send less, or place it apart"
            ),
        );
    }
    let (reason, stack) = explain_abort(guest, error);
    let reason = reason.unwrap_or_else(|| error.root_cause().to_string());
    let error = CallError::new(
        ErrorCode::Trapped,
        format!("`{handler}` could not start: {reason}"),
    );
    redact_error(guest.settings.secrets(), error.with_detail(stack))
}

/// Returns the error for a call that was interrupted: its handler was killed, or the call did not end by its deadline.
pub(super) fn interrupted(context: HandlerContext<'_>, what: &str) -> CallError {
    let handler = context.handler;
    if context.kill_switch.is_killed() {
        return CallError::new(
            ErrorCode::Unreachable,
            format!("`{handler}` was killed during `{what}`"),
        );
    }

    CallError::new(
        ErrorCode::Deadline,
        format!("`{handler}` did not finish `{what}` by its deadline"),
    )
}

/// Returns the error for a call of an async function that did not end by its deadline.
pub(super) fn interrupted_async(context: HandlerContext<'_>, call: &CallContext) -> CallError {
    let stack = call.details.last_stack();
    interrupted(context, &call.name.to_text()).with_detail(stack.as_deref().unwrap_or(NO_ASYNC_STACK))
}

/// Returns true if a caller that has left this near to a call's deadline has most likely reached its own. A call from
/// another node gets the time that was left when it was sent, so its deadline is later by its transit.
pub(super) fn is_at_deadline(distance: Duration, lasted: Duration) -> bool {
    distance <= TRANSIT_MAX.min(lasted / 10)
}

/// Returns the error for a running call whose caller no longer waits.
pub(super) fn dropped(context: HandlerContext<'_>, call: &CallContext) -> CallError {
    let (handler, what) = (context.handler, call.name.to_text());
    let left = call.current_deadline().saturating_duration_since(Instant::now());
    if is_at_deadline(left, call.began.elapsed()) {
        return interrupted(context, &what);
    }

    let message = format!(
        "the caller stopped waiting for `{handler}` in `{what}`, {} before its deadline",
        duration(left.as_nanos() as u64)
    );
    CallError::new(ErrorCode::Cancelled, message)
}

/// Returns the error for a response with too many headers.
pub(super) fn too_many_headers(handler: &HandlerName, what: &str) -> CallError {
    CallError::new(
        ErrorCode::Trapped,
        format!("`{handler}` responded to `{what}` with more than {HEADERS_MAX} headers; set fewer"),
    )
}

/// Returns the error for a guest that was stopped because nobody reads its response any more.
pub(super) fn response_abandoned(handler: &HandlerName, what: &str) -> CallError {
    CallError::new(
        ErrorCode::Cancelled,
        format!("the caller stopped reading the response of `{handler}` to `{what}`"),
    )
}
