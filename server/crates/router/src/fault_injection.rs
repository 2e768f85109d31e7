//! Applies injected faults to calls on their way from one handler to another.
//!
//! Every call passes the router of its caller's node exactly once, so the effects are the same in every placement. A
//! fault affects a call once, even if the call is sent again. Here are the effects of a network and the absence of the
//! callee; `runtime/fault_injection.rs` has those inside a handler.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Reply};
use cleave_call::faults::{ActiveFault, Place};
use cleave_call::telemetry::fields;
use cleave_protocol::outcome::INJECTED_FAULT;
use cleave_protocol::span::Value;
use cleave_protocol::{CallError, ErrorCode};

use super::bound_route::BoundRoute;
use super::open_call::OpenCall;
use super::spans::{mark_answered, mark_refusal};
use super::{Attempt, AttemptResult, History, Router};

/// Share of the calls that are late if a fault reorders them.
const LATE_SHARE: f64 = 0.5;

/// What becomes of a call, from harmless to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    #[default]
    Answered,
    ReplyLost,
    Refused,
    CallLost,
    CalleeDown,
}

/// The effects of all faults of a route on one call.
#[derive(Default)]
struct FaultEffects<'f> {
    /// Fault that freezes the caller.
    frozen_caller: Option<&'f ActiveFault>,
    delay: Duration,
    fate: Fate,
    /// True if the caller does not have to wait for a lost call until its deadline.
    fails_fast: bool,
    is_duplicated: bool,
    /// The last fault with an effect.
    cause: Option<&'f ActiveFault>,
}

impl Router {
    /// Sends a call that meets the faults of its route.
    pub(super) async fn send_with_faults(
        &self,
        call: Call,
        mut attempt: Attempt<'_>,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
    ) -> Result<Reply, CallError> {
        let route = attempt.route;
        let effects = FaultEffects::decide(&route.faults, &call);
        if effects.cause.is_some() {
            attempt.record_fault(&effects.to_string());
        }
        let prepared = attempt.prepare_call(call.clone(), entered);
        let deadline = prepared.deadline;
        // The time on the way counts as travel time, so it begins here.
        let send = attempt.elapsed_if_traced(entered);
        let began = Instant::now();
        let held = effects.hold(&prepared).await;
        if let Some(span) = &mut attempt.span
            && (effects.frozen_caller.is_some() || !effects.delay.is_zero())
        {
            span.record_fault_delay(began);
        }
        if let Err(error) = held {
            let error = mark_refusal(&call, error);
            let result = AttemptResult::new(Err(error), &call, send, entered);
            return self.record_outcome(attempt, &call, entered, result);
        }
        if effects.is_duplicated {
            self.send_copy(&attempt, &call, bound_route, entered);
        }
        let outcome = attempt.send(prepared, entered).await;
        let mut result = AttemptResult::new(outcome, &call, send, entered);
        if self.can_retry(&mut attempt, &call, &result) {
            return self
                .retry_route(&call, bound_route, entered, attempt.discard())
                .await;
        }
        if effects.fate == Fate::ReplyLost {
            let error = effects.lose(&call, deadline).await;
            result = AttemptResult::new(Err(error), &call, send, entered);
        }
        self.record_outcome(attempt, &call, entered, result)
    }

    /// Sends a copy of a call, which nobody waits for. It has a span of its own.
    fn send_copy(
        &self,
        attempt: &Attempt<'_>,
        call: &Call,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
    ) {
        let mut copy = Attempt {
            route: attempt.route,
            target: attempt.target,
            replica: None,
            span: self.open_span(attempt, call, bound_route, entered),
            fault: None,
            history: History::default(),
            open: OpenCall { ..attempt.open },
        };
        copy.record_fault("copy of a call");
        let prepared = copy.prepare_call(call.clone(), entered);
        let dispatcher = Arc::clone(&copy.target.dispatcher);
        copy.open.discard();
        let mut span = copy.span;
        span.iter_mut().for_each(mark_answered);
        self.copies.spawn("copied call", async move {
            let outcome = dispatcher.dispatch(prepared).await;
            if let (Err(error), Some(span)) = (&outcome, &mut span) {
                span.span_mut().set_error(error);
            }
        });
    }
}

impl Attempt<'_> {
    /// Records in the call's span how injected faults affect it.
    fn record_fault(&mut self, effect: &str) {
        let effect: Arc<str> = effect.into();
        if let Some(span) = &mut self.span {
            let text = Value::Text(Arc::clone(&effect));
            span.span_mut().attributes.push((fields::FAULT.into(), text));
        }
        self.fault = Some(effect);
    }
}

impl<'f> FaultEffects<'f> {
    /// Decides how the faults affect a call.
    fn decide(faults: &'f [Arc<ActiveFault>], call: &Call) -> Self {
        let mut effects = Self::default();
        let active = faults.iter().map(|fault| &**fault);
        for fault in active.filter(|fault| fault.is_active()) {
            if fault.in_handler.freeze && fault.injected.handler == call.caller {
                effects.frozen_caller = Some(fault);
                effects.cause = Some(fault);
            } else {
                effects.add(fault, call);
            }
        }
        effects
    }

    fn add(&mut self, active: &'f ActiveFault, call: &Call) {
        let fault = &active.on_way;
        let mut decisions = active.decide(Place::Way, &call.caller);
        // All are always drawn, so that one setting does not change the decisions about the others.
        let [is_lost, is_refused, is_reply_lost, is_duplicated, is_late] = [
            fault.drop_share,
            fault.error_share,
            fault.drop_reply_share,
            fault.duplicate_share,
            LATE_SHARE,
        ]
        .map(|share| decisions.happens(share));
        // A streamed body can be sent only once.
        let is_duplicated = is_duplicated && call.body.is_none();
        let late_ms = decisions.up_to_ms(fault.reorder_ms);
        let delay_ms = fault.delay_ms + if is_late { late_ms } else { 0 };
        let fate = if fault.down {
            Fate::CalleeDown
        } else if is_lost {
            Fate::CallLost
        } else if is_refused {
            Fate::Refused
        } else if is_reply_lost {
            Fate::ReplyLost
        } else {
            Fate::Answered
        };
        if fate > self.fate {
            self.fate = fate;
            self.fails_fast = fault.fail_fast;
        }
        self.delay += Duration::from_millis(delay_ms);
        self.is_duplicated |= is_duplicated;
        if fate != Fate::Answered || delay_ms > 0 || is_duplicated {
            self.cause = Some(active);
        }
    }

    /// Returns true if the call reaches the callee.
    fn arrives(&self) -> bool {
        self.fate <= Fate::ReplyLost
    }

    /// Waits until the call arrives at the callee. Returns its error if it does not.
    async fn hold(&self, call: &Call) -> Result<(), CallError> {
        if let Some(frozen) = self.frozen_caller
            && !frozen.wait_for_end(call.deadline).await
        {
            return Err(self.error(ErrorCode::Deadline, call));
        }
        if !self.delay.is_zero() {
            let arrives_at = Instant::now() + self.delay;
            tokio::time::sleep_until(arrives_at.min(call.deadline).into()).await;
            if Instant::now() >= call.deadline {
                return Err(self.error(ErrorCode::Deadline, call));
            }
        }
        match self.fate {
            Fate::Answered | Fate::ReplyLost => Ok(()),
            Fate::Refused => Err(self.error(ErrorCode::Overloaded, call)),
            Fate::CallLost => Err(self.lose(call, call.deadline).await),
            // Nothing ran, as if the node was not reached, so a queue keeps its message for later.
            Fate::CalleeDown => Err(self.error(ErrorCode::Unreachable, call).unsent()),
        }
    }

    /// Returns the error of a call without a reply, at the time at which the caller gets it.
    async fn lose(&self, call: &Call, deadline: Instant) -> CallError {
        if self.fails_fast {
            return self.error(ErrorCode::Unreachable, call);
        }
        tokio::time::sleep_until(deadline.into()).await;
        self.error(ErrorCode::Deadline, call)
    }

    fn error(&self, code: ErrorCode, call: &Call) -> CallError {
        let function = &call.function;
        let because = |failed| format!("`{function}` {failed} because of an injected fault ({self})");
        let reason = match code {
            ErrorCode::Overloaded => format!("{INJECTED_FAULT} ({self}) on the way to `{function}`"),
            ErrorCode::Deadline => because("did not respond by its deadline"),
            _ => because("could not be reached"),
        };
        let cause = self.cause.map(|cause| cause.injected.clear_command());
        let remedy = cause.unwrap_or_default();
        CallError::new(code, format!("{reason}; end it with `{remedy}`"))
    }
}

/// Formats the effects for spans and errors: `delay 23ms, reply lost`.
impl fmt::Display for FaultEffects<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fate = match self.fate {
            Fate::Answered => None,
            Fate::ReplyLost => Some("reply lost"),
            Fate::Refused => Some("call refused"),
            Fate::CallLost => Some("call lost"),
            Fate::CalleeDown => Some("callee down"),
        };
        let is_duplicated = self.is_duplicated && self.arrives();
        let effects = [
            self.frozen_caller.map(|_| "caller frozen".to_owned()),
            (!self.delay.is_zero()).then(|| format!("delay {}ms", self.delay.as_millis())),
            fate.map(str::to_owned),
            is_duplicated.then(|| "call duplicated".to_owned()),
        ];
        f.write_str(&effects.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}
