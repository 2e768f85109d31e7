//! `OpenCall`: counts a call on its edge exactly once, also if its caller stops waiting.

use std::mem::ManuallyDrop;
use std::time::{Duration, Instant};

use cleave_call::dispatch::Reply;
use cleave_protocol::format::duration;
use cleave_protocol::{CallError, ErrorCode, Transport, http_call};

use super::Router;
use super::spans::{SpanFields, given_up};
use super::table::Route;
use crate::edges::{CallStatus, CompletedCall};

impl Route {
    /// Counts a call that has failed before it was sent. Returns the transport that it would have used.
    pub(super) fn count_unsent(&self) -> Transport {
        let transport = self.replicas.transport().unwrap_or(Transport::Direct);
        self.counters
            .record_empty(transport, CallStatus::Failed, Duration::ZERO);
        transport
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
    /// Counts the call with its outcome.
    pub(super) fn finish(self, outcome: &Result<Reply, CallError>, latency: Duration, bytes_in: u64) {
        let call = ManuallyDrop::new(self);
        let status = match outcome {
            Ok(reply) if reply.is_err => CallStatus::Err,
            Ok(reply) if !(call.route.is_http && http_call::failure_status(&reply.value).is_some()) => {
                CallStatus::Ok
            }
            _ => CallStatus::Failed,
        };
        call.route.counters.record(CompletedCall {
            transport: call.transport,
            outcome: status,
            latency_ns: latency.as_nanos() as u64,
            bytes_in,
            bytes_out: outcome.as_ref().map_or(0, |reply| reply.value.len() as u64),
        });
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
            if is_late { CallStatus::Failed } else { CallStatus::Ok },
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
