//! The decisions of the policies against overload and failures: shedding, the choice of a replica, breakers, rate
//! limits, retries and fallbacks.
//!
//! Nothing here does I/O, reads a clock or draws from the system's randomness. So the same code decides for every kind of
//! callee, and `simulation.rs` can run it in virtual time. The router, the runtime and the ingress act on the decisions.

mod balancer;
mod breaker;
mod edge_state;
mod rate_limiter;
mod retry_budget;
mod shedding;
#[cfg(test)]
mod simulation;

use std::time::Duration;

use cleave_protocol::{CallError, ErrorCode, HandlerName};

pub use balancer::{Balancer, Choice, Outcome};
pub use breaker::Admission;
pub use edge_state::{EdgeState, FailedAttempt, NextStep, Refusal};
pub use rate_limiter::RateLimiter;
pub use shedding::{OverloadDetector, Shedding, Ticket, WaitingLine};

/// The detail of a call that a rate limit has refused, before the seconds until another one is let in.
const RETRY_AFTER: &str = "seconds until the next call: ";

/// Adds the time after which a rate limit lets in another call.
pub fn with_retry_after(error: CallError, wait: Duration) -> CallError {
    error.with_detail(format!("{RETRY_AFTER}{}", wait.as_secs_f64().ceil()))
}

/// Returns the seconds of [`with_retry_after`], if a rate limit has refused the call.
pub fn retry_after_s(error: &CallError) -> Option<u32> {
    error.detail.as_ref()?.strip_prefix(RETRY_AFTER)?.parse().ok()
}

/// Returns true if an error says something about the callee's health. The others are mistakes of the caller. A handler's
/// own `err` is a reply, and so never gets here.
pub fn is_failure(error: &CallError) -> bool {
    use ErrorCode::{Deadline, Internal, Overloaded, Trapped, Unreachable};
    matches!(
        error.code,
        Trapped | Deadline | Overloaded | Unreachable | Internal
    )
}

/// Returns true if an error counts against its callee in breakers and in the choice of replicas. A deadline does so only
/// if the callee had its usual time. Otherwise one impatient client could lock out all others.
pub fn counts_against_callee(error: &CallError, had_usual_time: bool) -> bool {
    is_failure(error) && (had_usual_time || error.code != ErrorCode::Deadline)
}

/// Returns true if it is certain that no part of a failed call has run.
pub fn did_not_run(error: &CallError, callee: &HandlerName) -> bool {
    // Another server can send these codes after it has done a part of the work.
    let is_refusal = matches!(error.code, ErrorCode::NotFound | ErrorCode::Overloaded);
    error.unsent || (is_refusal && !callee.is_external())
}
