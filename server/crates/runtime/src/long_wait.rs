//! `LongWait`: gives a span to the time that a call has waited before it could run, if that was long.
//!
//! Only a sampled call that succeeds has steps. In any other trace, the wait would look like the work of a guest.

use std::time::Instant;

use cleave_call::dispatch::Call;
use cleave_call::telemetry::{ALWAYS_SLOW, OpenSpan};
use cleave_protocol::{CallError, SpanKind, SpanStatus};

use super::deployed::Deployed;
use super::span_details::given_up;

pub(super) const FOR_INSTANCE: &str = "wait for a free instance";
pub(super) const FOR_CORE: &str = "wait for a core";

/// A wait that ends when this is dropped, also by a caller that gives up.
pub(super) struct LongWait<'w> {
    deployed: &'w Deployed,
    call: &'w Call,
    name: &'static str,
    began: Instant,
    status: Option<SpanStatus>,
}

impl<'w> LongWait<'w> {
    pub(super) fn begin(deployed: &'w Deployed, call: &'w Call, name: &'static str) -> Self {
        Self {
            deployed,
            call,
            name,
            began: Instant::now(),
            status: None,
        }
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
        if waited <= ALWAYS_SLOW || !(trace.sampled || recorder.problem_budget().admits_slow()) {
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
        span.span_mut().status = self
            .status
            .take()
            .unwrap_or_else(|| given_up(name, self.call.deadline, waited));
    }
}
