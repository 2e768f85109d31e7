//! `Attempt`: one attempt to process one message: call the handler, then settle the message.
//!
//! The lease is extended while the call runs. A failed call, a trap, a timeout and an `err` of the callee are failed
//! attempts. If the handler is missing, overloaded or unreachable, nothing ran, and the message is released without
//! using a try. The same holds for an attempt that the shutdown of the node interrupts.
//!
//! What the handler writes and sends meanwhile is stored together with the end of the message. If another call has
//! changed what the handler has read, the attempt is repeated without using a try, up to a limit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::Call;
use cleave_call::telemetry::{ALWAYS_SLOW, OpenSpan, new_span_id};
use cleave_protocol::api::queues::{DeliveryFailure, LastError};
use cleave_protocol::format::plural;
use cleave_protocol::span::Link;
use cleave_protocol::{ErrorCode, SpanStatus, TraceContext};
use cleave_queue_engines::{CommitOutcome, Error, Fence, Settled, Settlement};

use super::STORE_FAILED_PAUSE;
use super::attempt_context::AttemptContext;
use super::attempt_outcome::AttemptOutcome;
use super::attempt_span::{begin_span, end_span};
use crate::queue::LeasedMessage;
use crate::queue::attempt_trace::new_attempt_trace;
use crate::queue::sender::{SENDER, Sender};
use crate::transactions::Effects;

/// Time that a running attempt gets when the node stops. The node waits 10 s, and the release needs the rest.
const FINISH_GRACE: Duration = Duration::from_secs(8);
/// Time for which a success is offered to an engine that fails.
const SUCCESS_KEPT: Duration = Duration::from_secs(3600);

/// Whether an attempt reached the handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::queue) enum HandlerAvailability {
    Available,
    Unavailable,
}

/// An attempt whose call has ended. Settle its message.
pub(in crate::queue) struct Attempt {
    context: Arc<AttemptContext>,
    lease: LeasedMessage,
    fence: Fence,
    outcome: AttemptOutcome,
    /// What the handler has written and sent, until it is stored or discarded. `None` if there is nothing.
    effects: Option<Arc<Effects>>,
    /// Its span, until the message is settled.
    span: Option<OpenSpan>,
    /// Duration of the call.
    pub ran: Duration,
    /// Trace of the attempt, if it was recorded.
    pub trace: Option<Link>,
}

impl Attempt {
    /// Calls the handler of a leased message.
    pub(in crate::queue) async fn run(context: Arc<AttemptContext>, lease: LeasedMessage) -> Self {
        // The attempt starts a new trace, linked to the one that enqueued, because the wait between them may be long.
        let trace = TraceContext {
            trace_id: new_attempt_trace(),
            span_id: new_span_id(),
            sampled: lease.trace.is_some_and(|trace| trace.sampled),
        };
        let started_at = Instant::now();
        let (outcome, effects) = match context.to_call(&lease, trace) {
            Ok(call) => call_in_transaction(&context, &lease, call).await,
            Err(error) => (AttemptOutcome::Unavailable(error), None),
        };
        let is_recorded = match outcome {
            // The router has no span either. Otherwise each attempt to reach a missing handler would leave a trace.
            AttemptOutcome::Unavailable(ref error) if error.unsent => false,
            _ if trace.sampled => true,
            AttemptOutcome::Failed(..) | AttemptOutcome::Unavailable(_) => {
                context.problem_budget.admits_failure()
            }
            _ => started_at.elapsed() > ALWAYS_SLOW && context.problem_budget.admits_slow(),
        };
        let mut span = is_recorded.then(|| begin_span(&context, &lease, &trace, started_at));
        // Nothing can undo this success, so its span need not wait for a slow engine.
        if let Some(span) = span.take_if(|_| matches!(outcome, AttemptOutcome::Done) && effects.is_none()) {
            end_span(span, &outcome, None);
        }
        Self {
            fence: Fence {
                trace: is_recorded.then_some(trace),
                ..lease.fence()
            },
            ran: started_at.elapsed(),
            trace: is_recorded.then_some(Link {
                trace_id: trace.trace_id,
                span_id: trace.span_id,
            }),
            context,
            lease,
            outcome,
            effects,
            span,
        }
    }

    /// Returns whether the handler could be reached. It could not if its node was lost during the call.
    pub(in crate::queue) fn availability(&self) -> HandlerAvailability {
        match &self.outcome {
            AttemptOutcome::Unavailable(_)
            | AttemptOutcome::Failed(
                _,
                SpanStatus::Failed {
                    code: ErrorCode::Unreachable,
                    ..
                },
            ) => HandlerAvailability::Unavailable,
            _ => HandlerAvailability::Available,
        }
    }

    /// Remembers for lists why the attempt did not succeed, if that is so.
    fn report_failure(&self) {
        let AttemptContext { queues, queue, .. } = &*self.context;
        // The handlers of a side tell nothing about the health of the operator's.
        let Some((outcome, error)) = self.outcome.failure().filter(|_| queues.side.is_none()) else {
            return;
        };
        let failure = DeliveryFailure {
            ended_unix_ms: queues.shared.clock.unix_ms(),
            outcome,
            error,
        };

        queues.update_stats(queue, |stats, now_ms| {
            if matches!(self.outcome, AttemptOutcome::Unavailable(_)) {
                stats.record_refusal(now_ms, outcome);
                stats.remember_refusal(self.fence.id, &failure);
            }
            stats.record_failure(failure);
        });
    }

    /// Returns the reason why nothing ran, if that is so.
    pub(in crate::queue) fn unavailable_reason(&self) -> Option<&str> {
        match &self.outcome {
            AttemptOutcome::Unavailable(error) => Some(&error.message),
            _ => None,
        }
    }

    /// Returns the error of a failed or repeated attempt.
    pub(in crate::queue) fn error(&self) -> Option<&LastError> {
        match &self.outcome {
            AttemptOutcome::Failed(error, _) | AttemptOutcome::Conflict(error, _) => Some(error),
            _ => None,
        }
    }

    /// Settles the message, and stores what its handler has written and sent. Returns `None` if that was impossible;
    /// the message is then processed again.
    pub(in crate::queue) async fn settle(&mut self) -> Option<Settled> {
        let begun = Instant::now();
        let mut settled = self.try_settle().await;
        // Retry, so that a short failure of the engine does not make the handler repeat its work.
        while matches!(settled, Err(Error::Failed { .. })) && begun.elapsed() < self.settling_time() {
            tokio::time::sleep(STORE_FAILED_PAUSE).await;
            settled = self.try_settle().await;
        }
        if let Some(span) = self.span.take() {
            end_span(span, &self.outcome, settled.as_ref().ok().copied().flatten());
        }
        if !matches!(
            self.outcome,
            AttemptOutcome::Conflict(..) | AttemptOutcome::Unavailable(_)
        ) {
            self.context.forget_conflicts(self.fence.id);
        }
        self.report_failure();

        let queue = &self.context.queue;
        match settled {
            Ok(settled) => {
                if settled == Some(Settled::Dead) {
                    tracing::warn!(
                        queue.name = %queue,
                        message.id = self.fence.id,
                        "message {} of `{queue}` is dead after {}",
                        self.fence.id,
                        plural(self.lease.attempt.into(), "attempt", "attempts")
                    );
                }
                settled
            }
            Err(error) => {
                tracing::warn!(queue.name = %queue, message.id = self.fence.id, %error, "settling a message failed");
                None
            }
        }
    }

    /// Returns how long settling is tried. After the lease, engines accept only a success whose effects are stored.
    fn settling_time(&self) -> Duration {
        let is_complete = matches!(self.outcome, AttemptOutcome::Done) && self.effects.is_none();
        // Unsettled attempts hold up a queue that has moved away from a lost engine.
        let is_current = Arc::ptr_eq(
            &self.lease.engine,
            &self.context.queues.connected(&self.context.queue),
        );
        if is_complete && is_current && !self.context.tasks.is_cancelled() {
            SUCCESS_KEPT
        } else {
            self.context.lease
        }
    }

    /// Settles the message. Returns `None` if another consumer has it.
    async fn try_settle(&mut self) -> Result<Option<Settled>, Error> {
        let context = Arc::clone(&self.context);
        let queues = &context.queues;
        let queue = &context.queue;
        if let Some(effects) = &self.effects {
            let committed = queues
                .commit(queue, &self.lease, self.fence.trace, effects, self.ran)
                .await?;
            self.effects = None;
            match committed {
                CommitOutcome::Settled(settled) => return Ok(Some(settled)),
                CommitOutcome::Stored => {}
                CommitOutcome::Conflict(key) => {
                    let repetitions = context.count_conflict(self.fence.id);
                    self.outcome = AttemptOutcome::from_conflict(&context, &key, repetitions);
                }
                CommitOutcome::Refused(mut message) => {
                    context.config.recorder.secrets().redact_in_place(&mut message);
                    let code = "refused".to_owned();
                    self.outcome = AttemptOutcome::Failed(LastError { code, message }, SpanStatus::Err);
                }
            }
        }
        let settlement = match &self.outcome {
            AttemptOutcome::Done => Settlement::Done,
            AttemptOutcome::Failed(error, _) => context.to_settlement(&self.lease, error.clone()),
            AttemptOutcome::Unavailable(error) => {
                tracing::debug!(queue.name = %queue, message.id = self.fence.id, %error, "handler unavailable, message released");
                Settlement::Released(Duration::ZERO)
            }
            AttemptOutcome::Conflict(error, pause) => {
                tracing::debug!(queue.name = %queue, message.id = self.fence.id, "attempt repeated: {}", error.message);
                Settlement::Released(*pause)
            }
            AttemptOutcome::Interrupted => Settlement::Released(Duration::ZERO),
            AttemptOutcome::LeaseLost => {
                queues.record_attempt(queue, &self.lease, Settled::Stale, self.ran);
                return Ok(None);
            }
        };
        let settled = queues
            .settle(queue, &self.lease, self.fence.trace, settlement, self.ran)
            .await?;
        Ok(Some(settled))
    }
}

/// Makes the call, and keeps what its handler writes and sends. Returns that if the call succeeded.
async fn call_in_transaction(
    context: &AttemptContext,
    lease: &LeasedMessage,
    call: Call,
) -> (AttemptOutcome, Option<Arc<Effects>>) {
    if !context.queues.settings().uses_transactions(&context.queue) {
        return (call_handler(context, lease, call).await, None);
    }
    let transactions = context.queues.transactions();
    let transaction = transactions.begin(call.trace.trace_id, call.handler.clone());
    let outcome = call_handler(context, lease, call).await;
    let effects = matches!(outcome, AttemptOutcome::Done)
        .then(|| transaction.finish())
        .filter(|effects| !effects.is_empty());
    (outcome, effects.map(Arc::new))
}

/// Makes the call and keeps the lease while it runs.
async fn call_handler(context: &AttemptContext, lease: &LeasedMessage, call: Call) -> AttemptOutcome {
    if context.tasks.is_cancelled() {
        return AttemptOutcome::Interrupted;
    }

    let deadline = call.deadline;
    let deadline_error = call.deadline_error();
    let called = Arc::clone(&call.function);
    let reply = SENDER.scope(Sender::of(lease), context.config.dispatcher.dispatch(call));
    let extend = || context.queues.extend(&context.queue, lease, context.lease);
    let stopped = async {
        context.tasks.cancelled().await;
        tokio::time::sleep(FINISH_GRACE).await;
    };
    tokio::select! {
        biased;
        reply = reply => AttemptOutcome::from_reply(context, lease, &called, reply),
        () = tokio::time::sleep_until(deadline.into()) => AttemptOutcome::from_call_error(deadline_error),
        () = keep_lease(context.lease, extend) => AttemptOutcome::LeaseLost,
        () = stopped => AttemptOutcome::Interrupted,
    }
}

/// Extends a lease again and again. Returns when it is lost, or has expired because the engine did not answer. Then
/// another node may already run the next attempt.
pub(in crate::queue) async fn keep_lease<F: Future<Output = Result<bool, Error>>>(
    lease: Duration,
    extend: impl Fn() -> F,
) {
    let mut extended_at = tokio::time::Instant::now();
    let mut tried_at = extended_at;
    loop {
        let extended = async {
            // With a third of the lease, a second try is possible if the engine fails.
            tokio::time::sleep_until(tried_at + lease / 3).await;
            tried_at = tokio::time::Instant::now();
            extend().await
        };
        match tokio::time::timeout_at(extended_at + lease, extended).await {
            Ok(Ok(true)) => extended_at = tried_at,
            Ok(Ok(false)) | Err(_) => return,
            Ok(Err(error)) => tracing::warn!(%error, "extending a lease failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn attempt_ends_with_the_last_lease_that_its_engine_confirmed() {
        let began = tokio::time::Instant::now();
        let lease = Duration::from_secs(30);
        for is_silent in [true, false] {
            let started = began.elapsed();
            let extend = || async move {
                if began.elapsed() <= started + Duration::from_secs(20) {
                    return Ok(true);
                }
                if is_silent { std::future::pending().await } else { Err(Error::Closed) }
            };
            keep_lease(lease, extend).await;
            assert_eq!(began.elapsed() - started, Duration::from_secs(50));
        }
    }
}
