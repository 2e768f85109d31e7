//! `Attempt`: one sending of a call to one replica.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Reply, ReplyFuture, check_result};
use cleave_call::policy::did_not_run;
use cleave_call::telemetry::OpenSpan;
use cleave_protocol::{CallError, ErrorCode, HandlerName};

use super::held_span::HeldSpan;
use super::open_call::OpenCall;
use super::replica::{ChosenReplica, Target};
use super::table::Route;

/// What the earlier attempts of a call mean for the next one.
#[derive(Default)]
pub(super) struct History {
    /// The replicas that have refused the call, as a bitmap, and the version of the table with these positions.
    pub(super) refused_by: (u32, u64),
    /// What a policy has decided, for the span.
    pub(super) decision: Option<Arc<str>>,
    /// The id of their span, which the next one takes over. A replica that has refused the call has a span below it.
    pub(super) span_id: Option<cleave_protocol::SpanId>,
    /// Takes the span if the call fails, because its policy may repeat it.
    pub(super) held: Option<HeldSpan>,
}

/// One attempt to serve a call.
pub(super) struct Attempt<'r> {
    pub(super) route: &'r Route,
    pub(super) target: &'r Target,
    /// The chosen replica. `None` if the route has only one.
    pub(super) replica: Option<ChosenReplica<'r>>,
    pub(super) span: Option<OpenSpan>,
    /// Effect of injected faults on the call.
    pub(super) fault: Option<Arc<str>>,
    pub(super) history: History,
    pub(super) open: OpenCall<'r>,
}

/// Outcome and timing of an attempt.
pub(super) struct AttemptResult {
    pub(super) outcome: Result<Reply, CallError>,
    /// Time until the call was passed to its target. Zero if the call has no span.
    pub(super) send: Duration,
    /// Time until the reply arrived.
    pub(super) latency: Duration,
}

impl Attempt<'_> {
    /// Sets handler, deadline and trace context for the target.
    pub(super) fn prepare_call(&self, mut call: Call, entered: Instant) -> Call {
        call.handler = Some(self.route.handler.clone());
        if let Some(timeout) = self.route.timeout {
            call.deadline = call.deadline.min(entered + timeout);
            if let Some(body) = &call.body {
                body.progress().limit_pause(timeout);
            }
        }
        if let Some(span) = &self.span {
            call.trace = span.context();
        }
        call
    }

    /// Passes a call to its target. This is no `async fn`, because that would add a future that holds the call and is
    /// copied.
    pub(super) fn send(&self, prepared: Call, entered: Instant) -> ReplyFuture<'_> {
        if let Err(error) = prepared.check_args() {
            return Box::pin(std::future::ready(Err(error)));
        }
        let target = self.route.bound_dispatcher.as_ref().unwrap_or(self.target);
        let deadline = prepared.deadline;
        let reply = target.dispatcher.dispatch(prepared);
        match self.replica {
            None => reply,
            Some(replica) => {
                let in_flight = replica.begin_call();
                let counters = &self.route.counters;
                let has_usual_time = deadline - entered >= self.route.usual_time;
                Box::pin(async move {
                    let outcome = reply.await;
                    if in_flight.end(outcome.as_ref().err(), has_usual_time) {
                        counters.policy_state().decisions.ejected += 1;
                    }
                    outcome
                })
            }
        }
    }

    /// Marks the replica as down if it could not be reached. Returns true if a healthy replica is left.
    pub(super) fn mark_down(&self, result: &AttemptResult) -> bool {
        let replica = self.replica.filter(|_| result.not_sent());
        replica.is_some_and(|replica| replica.mark_down())
    }

    /// Returns the time since `entered` if the call has a span, otherwise zero.
    pub(super) fn elapsed_if_traced(&self, entered: Instant) -> Duration {
        match &self.span {
            Some(_) => entered.elapsed(),
            None => Duration::ZERO,
        }
    }

    /// Forgets an attempt that did not run.
    pub(super) fn discard(mut self) -> History {
        if let Some(span) = self.span {
            self.history.span_id = Some(span.context().span_id);
            span.discard();
        }
        self.open.discard();
        self.history
    }
}

impl AttemptResult {
    /// Creates the result of an attempt that has just completed.
    pub(super) fn new(
        outcome: Result<Reply, CallError>,
        retained: &Call,
        send: Duration,
        entered: Instant,
    ) -> Self {
        let outcome =
            outcome.and_then(|reply| check_result(&retained.function, &reply.value).map(|()| reply));
        Self {
            outcome,
            send,
            latency: entered.elapsed(),
        }
    }

    /// Returns true if the target did not serve the call, so that nothing ran.
    pub(super) fn not_served(&self, callee: &HandlerName) -> bool {
        let is_unknown = |error: &CallError| error.code == ErrorCode::NotFound && did_not_run(error, callee);
        self.outcome.as_ref().is_err_and(is_unknown) || self.not_sent()
    }

    /// Returns true if the call was never sent.
    pub(super) fn not_sent(&self) -> bool {
        matches!(&self.outcome, Err(error) if error.code == ErrorCode::Unreachable && error.unsent)
    }
}
