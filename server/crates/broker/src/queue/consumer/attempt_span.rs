//! The span of an attempt. It is recorded once the message is settled, so that it tells if that is retried or dead.

use std::time::Instant;

use cleave_call::telemetry::{OpenSpan, fields};
use cleave_protocol::span::{Link, Value};
use cleave_protocol::{ErrorCode, HandlerName, Outcome, SpanKind, SpanStatus, TraceContext, Transport};
use cleave_queue_engines::{Lease, Settled};

use super::attempt_context::AttemptContext;
use super::attempt_outcome::AttemptOutcome;

/// Returns the span of an attempt whose call has just ended.
pub(super) fn begin_span(
    context: &AttemptContext,
    lease: &Lease,
    trace: &TraceContext,
    began: Instant,
) -> OpenSpan {
    let recorder = &context.config.recorder;
    let handler = HandlerName::queue();
    let mut open = OpenSpan::begin_at(
        recorder,
        trace,
        SpanKind::Consumer,
        &handler,
        &context.span_name,
        began,
    );
    open.make_root(trace);
    let span = open.span_mut();
    span.transport = Some(Transport::Queue);
    span.peer = match lease.function {
        Some(_) => lease.handler.clone(),
        None => context.handler.clone(),
    };
    span.link = lease.trace.map(|trace| Link {
        trace_id: trace.trace_id,
        span_id: trace.span_id,
    });
    let id = Value::Text(lease.id.to_string().into());
    let attempt = Value::Int(i64::from(lease.attempt));
    let queue = Value::Text(context.queue.as_str().into());
    span.attributes.extend([
        (fields::MESSAGING_DESTINATION_NAME.into(), queue),
        (fields::MESSAGING_MESSAGE_ID.into(), id),
        (fields::MESSAGE_ATTEMPT.into(), attempt),
    ]);
    open.stop_clock();
    open
}

/// Records the span. `settled` is `None` if the message could not be settled.
pub(super) fn end_span(mut span: OpenSpan, attempt: &AttemptOutcome, settled: Option<Settled>) {
    let failed = |code, message: &str| SpanStatus::Failed {
        code,
        message: message.to_owned(),
    };
    let span = span.span_mut();
    span.status = match attempt {
        AttemptOutcome::Done | AttemptOutcome::Conflict(..) => SpanStatus::Ok,
        // Nothing ran, so it has used no try.
        AttemptOutcome::Unavailable(error) => return span.fail(error),
        // A returned error is a reply to the call, but it fails the attempt.
        AttemptOutcome::Failed(error, SpanStatus::Err) => failed(ErrorCode::Application, &error.message),
        AttemptOutcome::Failed(_, status) => status.clone(),
        AttemptOutcome::LeaseLost => failed(ErrorCode::Cancelled, "the lease was lost"),
        AttemptOutcome::Interrupted => failed(ErrorCode::Cancelled, "the node is stopping"),
    };

    match (attempt, settled) {
        (_, Some(Settled::Dead)) => span.set_outcome(Outcome::Dead),
        (_, Some(Settled::Retry { .. })) | (AttemptOutcome::Conflict(..), _) => {
            span.set_outcome(Outcome::Retried);
        }
        (_, Some(Settled::Done | Settled::Stale) | None) => {}
    }
}
