//! `LongWait`: gives a span to the time that a call has waited before it could run, if that was long or a fault ended it.
//!
//! Only a sampled call that succeeds has steps. In any other trace, the wait would look like the work of a guest.

use std::time::Instant;

use cleave_call::dispatch::Call;
use cleave_call::telemetry::{ALWAYS_SLOW, OpenSpan, fields};
use cleave_protocol::span::Value;
use cleave_protocol::{CallError, SpanKind, SpanStatus};

use super::deployed::Deployed;
use super::span_details::given_up;

pub(super) const FOR_INSTANCE: &str = "wait for a free instance";
pub(super) const FOR_CORE: &str = "wait for a core";
const FOR_FAULT: &str = "injected fault";

/// A wait that ends when this is dropped, also by a caller that gives up.
pub(super) struct LongWait<'w> {
    deployed: &'w Deployed,
    call: &'w Call,
    name: &'static str,
    began: Instant,
    status: Option<SpanStatus>,
    fault: Option<Value>,
}

impl<'w> LongWait<'w> {
    pub(super) fn begin(deployed: &'w Deployed, call: &'w Call, name: &'static str) -> Self {
        Self {
            deployed,
            call,
            name,
            began: Instant::now(),
            status: None,
            fault: None,
        }
    }

    /// Begins the time in an injected fault, for a call without a span of its own.
    pub(super) fn for_fault(deployed: &'w Deployed, call: &'w Call, fault: Value) -> Self {
        let mut wait = Self::begin(deployed, call, FOR_FAULT);
        wait.fault = Some(fault);
        wait
    }

    pub(super) fn end<T>(mut self, outcome: Result<T, CallError>) -> Result<T, CallError> {
        self.status = Some(outcome.as_ref().err().map_or(SpanStatus::Ok, SpanStatus::from));
        outcome
    }
}

impl Drop for LongWait<'_> {
    fn drop(&mut self) {
        let Deployed { name, recorder, .. } = self.deployed;
        let trace = &self.call.trace;
        let waited = self.began.elapsed();
        let budget = recorder.problem_budget();
        let is_kept = if self.fault.is_some() && self.status != Some(SpanStatus::Ok) {
            budget.admits_failure()
        } else {
            waited > ALWAYS_SLOW && (trace.sampled || budget.admits_slow())
        };
        if !is_kept {
            return;
        }

        let mut span = OpenSpan::begin_at(
            recorder,
            trace,
            SpanKind::Internal,
            name,
            &self.name.into(),
            self.began,
        );
        let record = span.span_mut();
        record
            .attributes
            .extend(self.fault.take().map(|fault| (fields::FAULT.into(), fault)));
        record.status = self
            .status
            .take()
            .unwrap_or_else(|| given_up(name, self.call.deadline, waited));
    }
}
