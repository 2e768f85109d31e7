//! Applies the policy of an edge around the attempts of a call: rate limit, breaker, retries and fallback.
//!
//! Each attempt is routed like a call without a policy, so it has its own timeout, span and count. A call that a policy
//! refuses counts as a failed one. `cleave_call::policy` makes the decisions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Reply, ReplyFuture, boxed_in_place};
use cleave_call::policy::{
    Admission, EdgeState, FailedAttempt, NextStep, Refusal, did_not_run, with_retry_after,
};
use cleave_call::telemetry::OpenSpan;
use cleave_protocol::outcome::RETRY_PAUSE;
use cleave_protocol::policy::{ConstantResult, EdgePolicyRoute};
use cleave_protocol::value::Reader;
use cleave_protocol::{CallError, ErrorCode, HandlerName, SpanKind, http_call};

use super::Router;
use super::attempt::History;
use super::bound_route::BoundRoute;
use super::held_span::HeldSpan;
use super::spans::{SpanFields, add_decision};
use super::table::Route;

/// Tells if a call has passed the policy of its edge.
pub(super) enum PolicyStage {
    Pending,
    /// With what the policy adds to the span.
    Applied(History),
}

impl Router {
    /// Counts a request on its edge that the ingress has shed, or refused by a rate limit.
    pub fn record_refused_request(&self, call: &Call, error: &CallError) {
        let Ok(route) = self.cached_or_resolve(call, None) else {
            return;
        };
        let mut state = route.counters.policy_state();
        let (count, decision) = if error.is_shed() {
            (&mut state.decisions.shed, "shed")
        } else {
            (&mut state.decisions.rate_limited, "rate limit")
        };
        *count += 1;
        drop(state);
        self.record_refusal(call, &route, error, decision);
    }

    /// Sends a call whose route has a policy.
    pub(super) fn dispatch_with_policy<'a>(
        &'a self,
        call: Call,
        route: Arc<Route>,
        bound_route: Option<&'a BoundRoute>,
    ) -> ReplyFuture<'a> {
        boxed_in_place(|| async move {
            let edge = route.policy.as_deref().expect("the caller has checked it");
            let mut retries = 0;
            let mut last_error = None;
            loop {
                let held = (edge.policy.retries > 0).then(HeldSpan::default);
                let admitted = route.counters.policy_state().admit(&edge.policy, Instant::now);
                let error = match admitted {
                    Err(refusal) => {
                        let refused = self.refuse(&call, &route, refusal);
                        // "Was not sent" would be wrong after an attempt that may have run.
                        last_error.take().unwrap_or(refused)
                    }
                    Ok(admission) => {
                        let has_usual_time = call.remaining() >= route.usual_time;
                        let outcome = self
                            .send_attempt(&call, &route, bound_route, admission, retries, held.as_ref())
                            .await;
                        let error = outcome.as_ref().err();
                        let mut state = route.counters.policy_state();
                        state.record(&edge.policy, admission, error, has_usual_time, Instant::now);
                        match outcome {
                            Ok(reply) => return Ok(reply),
                            Err(error) => error,
                        }
                    }
                };
                // A fallback would hide from the caller that the instance of a part is lost.
                if let Some(part) = &call.part
                    && admitted.is_ok()
                    && !did_not_run(&error, &route.callee)
                {
                    part.file.end_after_request();
                }
                let attempt = FailedAttempt {
                    is_refused: admitted.is_err(),
                    retries,
                    ..failed_attempt(&call, edge, &route.callee, &error)
                };
                let successes = route.counters.successes();
                let step = route.counters.policy_state().next_step(
                    &edge.policy,
                    &attempt,
                    successes,
                    rand::random(),
                );
                let NextStep::Retry(pause) = step else {
                    drop(held);
                    return self.fall_back(call, edge, step, error).await;
                };
                if let Some(held) = held {
                    held.record_as_retried();
                }
                self.pause_before_retry(&call, pause).await;
                (retries, last_error) = (retries + 1, Some(error));
            }
        })
    }

    /// Waits within a span, so that a trace does not show the time as work of the caller.
    fn pause_before_retry(&self, call: &Call, pause: Duration) -> impl Future<Output = ()> + use<> {
        let name = RETRY_PAUSE.into();
        let span = OpenSpan::begin(
            &self.recorder,
            &call.trace,
            SpanKind::Internal,
            &call.caller,
            &name,
        );
        async move {
            tokio::time::sleep(pause).await;
            drop(span);
        }
    }

    /// Passes a call to its fallback, if it has one, when no handler serves it.
    pub(super) fn fall_back_without_callee(&self, call: Call, error: CallError) -> ReplyFuture<'_> {
        let table = self.table.load();
        let edge = table.edge_policy(&call.caller, &call.function.interface).cloned();
        Box::pin(async move {
            let Some(edge) = edge else {
                return Err(error);
            };
            // Without a callee there is no edge, so the decision is counted on the one that the calls took before.
            let counters = self.edges.find(&call.caller, &call.function.interface);
            let unsent = error.clone().unsent();
            let attempt = FailedAttempt {
                is_refused: true,
                ..failed_attempt(&call, &edge, &call.caller, &unsent)
            };
            let decide = |state: &mut EdgeState| state.next_step(&edge.policy, &attempt, 0, 0.0);
            let step = match counters {
                Some(counters) => decide(&mut counters.policy_state()),
                None => decide(&mut EdgeState::default()),
            };
            self.fall_back(call, &edge, step, error).await
        })
    }

    fn send_attempt<'a>(
        &'a self,
        call: &Call,
        route: &Arc<Route>,
        bound_route: Option<&'a BoundRoute>,
        admission: Admission,
        retries: u32,
        held: Option<&HeldSpan>,
    ) -> ReplyFuture<'a> {
        let decision = match (admission, retries) {
            (Admission::Probe, _) => Some("probe of the breaker".into()),
            (Admission::Normal, 0) => None,
            (Admission::Normal, _) => Some(format!("retry {retries}").into()),
        };
        let started = match bound_route {
            Some(bound_route) if decision.is_none() => {
                bound_route.try_fast_path(call.clone(), Arc::clone(route), held.cloned())
            }
            _ => Err(call.clone()),
        };
        started.unwrap_or_else(|call| {
            let history = History {
                decision,
                held: held.cloned(),
                ..History::default()
            };
            boxed_in_place(|| self.route(call, bound_route, PolicyStage::Applied(history)))
        })
    }

    fn fall_back(
        &self,
        mut call: Call,
        edge: &EdgePolicyRoute,
        step: NextStep<'_>,
        error: CallError,
    ) -> ReplyFuture<'_> {
        let decision = Some(format!("fallback after {}", error.code).into());
        let outcome = match (step, constant_result(edge, &call)) {
            (NextStep::Handler(handler), _) => {
                call.handler = Some(handler.clone());
                call.part = None;
                let history = History {
                    decision,
                    ..History::default()
                };
                return Box::pin(self.route(call, None, PolicyStage::Applied(history)));
            }
            (NextStep::Constant, Some(constant)) => {
                let name = format!("fallback of {}", call.function).into();
                if let Some(mut span) = OpenSpan::begin(
                    &self.recorder,
                    &call.trace,
                    SpanKind::Internal,
                    &call.caller,
                    &name,
                ) {
                    add_decision(&mut span, decision.as_ref());
                }
                Ok(Reply {
                    is_err: constant.is_err,
                    ..Reply::new(constant.value.clone().into())
                })
            }
            _ => Err(error),
        };
        Box::pin(std::future::ready(outcome))
    }

    fn refuse(&self, call: &Call, route: &Route, refusal: Refusal) -> CallError {
        let callee = &route.callee;
        let edge = &route.edge;
        let (code, decision, reason) = match refusal {
            Refusal::RateLimit(_) => (
                ErrorCode::Overloaded,
                "rate limit",
                format!("`{edge}` has reached its rate limit; send less, or raise its `rate_limit`"),
            ),
            Refusal::OpenBreaker => (
                ErrorCode::Unreachable,
                "breaker open",
                format!(
                    "the circuit breaker of `{edge}` is open, because `{callee}` keeps failing; it closes when \
                     `{callee}` responds again"
                ),
            ),
        };
        let error = CallError::new(code, format!("`{}` was not sent: {reason}", call.function)).unsent();
        self.record_refusal(call, route, &error, decision);
        match refusal {
            Refusal::RateLimit(wait) => with_retry_after(error, wait),
            Refusal::OpenBreaker => error,
        }
    }

    fn record_refusal(&self, call: &Call, route: &Route, error: &CallError, decision: &str) {
        let decision = Arc::from(decision);
        let fields = SpanFields {
            decision: Some(&decision),
            ..SpanFields::from_call(call)
        };
        self.record_unsent(fields, route, Instant::now(), error);
    }
}

/// Describes the first attempt of a call, which was sent.
fn failed_attempt<'a>(
    call: &'a Call,
    edge: &EdgePolicyRoute,
    callee: &'a HandlerName,
    error: &'a CallError,
) -> FailedAttempt<'a> {
    FailedAttempt {
        error,
        callee,
        function: function_or_method(call),
        is_refused: false,
        retries: 0,
        can_be_sent_again: call.body.as_ref().is_none_or(|body| !body.is_taken()),
        has_constant: constant_result(edge, call).is_some(),
        remaining: call.remaining(),
    }
}

/// Returns the constant for a call. While a new version of the caller starts, the old one may expect another type.
fn constant_result<'e>(edge: &'e EdgePolicyRoute, call: &Call) -> Option<&'e ConstantResult> {
    let name = function_or_method(call);
    let mut results = edge.results.iter();
    results.find(|result| result.function == name && result.type_hash == call.type_hash)
}

/// Returns the name by which a policy refers to a call. All HTTP requests have the same function.
fn function_or_method(call: &Call) -> &str {
    if call.function.interface == *http_call::interface() {
        return Reader::new(&call.args).str().unwrap_or_default();
    }
    &call.function.function
}
