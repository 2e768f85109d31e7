//! `AttemptOutcome`: the result of one attempt, from the reply of the handler or from a conflict.

use std::time::Duration;

use cleave_call::dispatch::Reply;
use cleave_call::policy::did_not_run;
use cleave_call::telemetry::redact_error;
use cleave_protocol::api::queues::LastError;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, Outcome, SpanStatus};
use cleave_queue_engines::Lease;

use super::attempt_context::AttemptContext;

/// Maximum length of a callee's error that is stored with a message. Longer ones are truncated.
pub(super) const ERROR_BYTES_MAX: usize = 1_024;
/// Number of repetitions after conflicts, from which on a conflict is a failed attempt.
const CONFLICTS_MAX: u32 = 100;
/// Maximum pause before the second repetition. It grows with each further one.
const CONFLICT_PAUSE: Duration = Duration::from_millis(5);

/// Result of an attempt.
#[derive(Debug)]
pub(super) enum AttemptOutcome {
    Done,
    Failed(LastError, SpanStatus),
    /// Nothing ran: the handler is missing, overloaded or unreachable.
    Unavailable(CallError),
    /// Another call has changed what the handler has read. The attempt is repeated after this pause.
    Conflict(LastError, Duration),
    /// The lease ended during the attempt. The new holder settles the message.
    LeaseLost,
    /// This node or that of the handler has stopped the attempt for its shutdown. It does not count.
    Interrupted,
}

impl AttemptOutcome {
    /// Classifies the reply to the call of `called`.
    pub(super) fn from_reply(
        context: &AttemptContext,
        lease: &Lease,
        called: &FunctionPath,
        reply: Result<Reply, CallError>,
    ) -> Self {
        match reply.map_err(|error| redact_error(context.config.recorder.secrets(), error)) {
            Ok(reply) if reply.is_err => {
                let error = LastError {
                    code: "err".into(),
                    message: describe_callee_error(context, lease, called, &reply.value),
                };
                Self::Failed(error, SpanStatus::Err)
            }
            Ok(_) => Self::Done,
            Err(error) if did_not_run(&error, lease.handler.as_ref().unwrap_or(&lease.caller)) => {
                Self::Unavailable(error)
            }
            Err(error) if error.cut_by_drain => Self::Interrupted,
            // The signal that stops this node can have reached the handler's node too.
            Err(error)
                if matches!(error.code, ErrorCode::Unreachable | ErrorCode::Cancelled)
                    && context.tasks.is_cancelled() =>
            {
                Self::Interrupted
            }
            Err(error) => Self::from_call_error(error),
        }
    }

    /// Returns how and why the attempt has failed or was refused. A conflict or a shutdown says nothing about the handler.
    pub(super) fn failure(&self) -> Option<(Outcome, LastError)> {
        let error = |code: ErrorCode, message: &str| LastError {
            code: code.as_str().into(),
            message: message.to_owned(),
        };
        match self {
            Self::Failed(error, _) => Some((error.outcome(), error.clone())),
            Self::Unavailable(refusal) => Some((refusal.outcome(), error(refusal.code, &refusal.message))),
            Self::LeaseLost => Some((Outcome::Failed, error(ErrorCode::Cancelled, "the lease was lost"))),
            Self::Done | Self::Conflict(..) | Self::Interrupted => None,
        }
    }

    /// Returns the outcome of a call that may have run.
    pub(super) fn from_call_error(error: CallError) -> Self {
        let last = LastError {
            code: error.code.as_str().into(),
            message: error.message.clone(),
        };
        let status = SpanStatus::Failed {
            code: error.code,
            message: error.message,
        };
        Self::Failed(last, status)
    }

    /// Returns the outcome of an attempt that has read an outdated value of `key`, after this number of repetitions.
    pub(super) fn from_conflict(context: &AttemptContext, key: &str, repetitions: u32) -> Self {
        let error = LastError {
            code: "conflict".into(),
            message: to_stored(
                context,
                &format!("another call has changed the key `{key}` during the attempt"),
            ),
        };
        if repetitions >= CONFLICTS_MAX {
            return Self::Failed(error, SpanStatus::Err);
        }
        // Random, so that attempts that met do not meet again.
        let pause = CONFLICT_PAUSE.mul_f64(f64::from(repetitions) * rand::random::<f64>());
        Self::Conflict(error, pause)
    }
}

/// Returns the text of an error that the callee returned. It is shown behind the outcome, so it does not repeat that.
fn describe_callee_error(
    context: &AttemptContext,
    lease: &Lease,
    called: &FunctionPath,
    value: &[u8],
) -> String {
    let Some(function) = &lease.function else {
        let message = context.receiver(called).error_text(value);
        return message.map_or_else(
            || "the handler gave no details".to_owned(),
            |text| to_stored(context, &text),
        );
    };
    let handler = lease.handler.as_ref();
    let detail = handler.and_then(|handler| (context.config.format_error)(handler, function, value));
    match detail {
        Some(detail) => format!("`{function}`: {}", to_stored(context, &detail)),
        None => format!("`{function}` gave no details"),
    }
}

/// Returns a text of a handler as it is stored with a message: without secrets, and truncated.
fn to_stored(context: &AttemptContext, text: &str) -> String {
    let start = context
        .config
        .recorder
        .secrets()
        .redact_and_cut(text, ERROR_BYTES_MAX);
    if text.len() > ERROR_BYTES_MAX {
        format!("{start}…")
    } else {
        start.into_owned()
    }
}
