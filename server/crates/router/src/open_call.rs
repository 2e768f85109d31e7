//! `OpenCall`: counts a call on its edge exactly once, also if its caller stops waiting.

use std::mem::ManuallyDrop;
use std::time::{Duration, Instant};

use cleave_call::dispatch::Reply;
use cleave_protocol::format::duration;
use cleave_protocol::{CallError, ErrorCode, Outcome, Transport, http_call};

use super::Router;
use super::held_span::HeldSpan;
use super::spans::{SpanFields, given_up};
use super::table::Route;
use crate::edges::CompletedCall;

impl Route {
    /// Counts a call that has failed before it was sent. Returns the transport that it would have used.
    pub(super) fn count_unsent(&self, error: &CallError, held: Option<&HeldSpan>) -> Transport {
        let transport = self.replicas.transport().unwrap_or(Transport::Direct);
        let call = CompletedCall {
            transport,
            outcome: error.outcome_of_call(transport == Transport::External),
            latency_ns: 0,
            bytes_in: 0,
            bytes_out: 0,
        };
        self.count(call, held);
        transport
    }

    /// Counts a call now, or when the policy that holds it has decided if it is retried.
    fn count(&self, call: CompletedCall, held: Option<&HeldSpan>) {
        match held {
            Some(held) => held.hold_count(&self.counters, call),
            None => self.counters.record(call),
        }
    }

    /// Adds the timeout of the callee or the edge to the error of a late call, unless its caller had less time than that.
    pub(super) fn name_timeout(&self, error: &mut CallError, time_of_caller: Duration) {
        let is_late = error.code == ErrorCode::Deadline;
        let Some(timeout) = self
            .timeout
            .filter(|timeout| is_late && *timeout < time_of_caller)
        else {
            return;
        };

        let timeout = duration(timeout.as_nanos() as u64);
        let setting = match &self.timeout_section {
            Some(section) => format!("`timeout` in [handler.{section}]"),
            None => format!("`timeout` of the edge `{}`", self.edge),
        };
        error.add_remark(&format!("{setting} is {timeout}"));
    }
}

/// A call on its way. If it is dropped, the call was cancelled. Its edge counts a failure only after the deadline.
pub(super) struct OpenCall<'r> {
    pub(super) router: &'r Router,
    pub(super) fields: SpanFields<'r>,
    pub(super) route: &'r Route,
    pub(super) transport: Transport,
    pub(super) entered: Instant,
    pub(super) deadline: Instant,
}

impl OpenCall<'_> {
    /// Counts the call with its outcome. `held` is set if a policy may repeat it after an error.
    pub(super) fn finish(
        self,
        result: &Result<Reply, CallError>,
        latency: Duration,
        bytes_in: u64,
        held: Option<&HeldSpan>,
    ) {
        let call = ManuallyDrop::new(self);
        let outcome = match result {
            Ok(reply) if reply.is_err => Outcome::ReturnedError,
            Ok(reply) if call.route.is_http && http_call::failure_status(&reply.value).is_some() => {
                Outcome::Failed
            }
            Ok(_) => Outcome::Succeeded,
            Err(error) => error.outcome_of_call(call.transport == Transport::External),
        };

        let completed = CompletedCall {
            transport: call.transport,
            outcome,
            latency_ns: latency.as_nanos() as u64,
            bytes_in,
            bytes_out: result.as_ref().map_or(0, |reply| reply.value.len() as u64),
        };
        call.route.count(completed, held.filter(|_| result.is_err()));
    }

    /// Ends without counting.
    pub(super) fn discard(self) {
        _ = ManuallyDrop::new(self);
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let (is_late, latency) = (now >= self.deadline, now - self.entered);
        let counters = &self.route.counters;
        counters.record_empty(
            self.transport,
            if is_late { Outcome::Failed } else { Outcome::Succeeded },
            latency,
        );

        if !self.fields.trace.sampled && counters.keeps_span(true, latency) {
            let status = given_up(self.fields.function, is_late);
            self.router.record_standalone_span(
                self.fields,
                Some((self.route, self.transport)),
                self.entered,
                Ok(status),
            );
        }
    }
}
