//! `ActiveExternalCall`: a call of a guest to a database or another server, with its span and its count on an edge.
//!
//! It is recorded when it is dropped, so a call that a deadline or a trap ends is recorded too.

use std::sync::Arc;
use std::time::Instant;

use cleave_call::dispatch::{Dispatcher, ExternalCall};
use cleave_call::telemetry::outgoing_time::{OutgoingCall, OutgoingTime};
use cleave_call::telemetry::{OpenSpan, Recorder};
use cleave_protocol::{ErrorCode, HandlerName, InterfaceName, Span, SpanKind, SpanStatus, TraceContext};

use crate::store_state::StoreState;

/// A database or a server, as the callee of an edge.
#[derive(Debug, Clone)]
pub(crate) struct ExternalCallee {
    pub(crate) name: HandlerName,
    pub(crate) interface: InterfaceName,
}

/// The call of a guest for which external calls are made. It can be used without the store.
#[derive(Clone)]
pub(crate) struct ExternalCaller {
    handler: HandlerName,
    router: Dispatcher,
    recorder: Arc<Recorder>,
    trace: TraceContext,
    outgoing_time: OutgoingTime,
}

impl ExternalCaller {
    /// Returns the current call of a guest. It is then not repeated, because it may have had effects.
    pub(crate) fn current(guest: &mut StoreState) -> Self {
        guest.call.has_called = true;
        Self {
            handler: guest.handler.clone(),
            router: Arc::clone(&guest.router),
            recorder: Arc::clone(&guest.recorder),
            trace: guest.call.trace,
            outgoing_time: guest.call.outgoing_time.clone(),
        }
    }

    /// Counts the time until the result is dropped as outgoing time.
    pub(crate) fn wait(&self) -> OutgoingCall {
        self.outgoing_time.begin(None)
    }

    /// Starts a call. `name` is that of its span.
    pub(crate) fn begin(self, callee: &ExternalCallee, name: &Arc<str>) -> ActiveExternalCall {
        let began = Instant::now();
        ActiveExternalCall {
            span: OpenSpan::begin(&self.recorder, &self.trace, SpanKind::Client, &self.handler, name),
            waiting: Some(self.outgoing_time.begin(Some(began))),
            paused_at: None,
            caller: self,
            callee: callee.clone(),
            name: Arc::clone(name),
            began,
            bytes_sent: 0,
            bytes_received: 0,
            status: None,
        }
    }
}

/// A call that has started.
pub(crate) struct ActiveExternalCall {
    caller: ExternalCaller,
    callee: ExternalCallee,
    name: Arc<str>,
    span: Option<OpenSpan>,
    waiting: Option<OutgoingCall>,
    paused_at: Option<Instant>,
    began: Instant,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    status: Option<SpanStatus>,
}

impl ActiveExternalCall {
    /// Returns the span, if the trace is sampled.
    pub(crate) fn span_mut(&mut self) -> Option<&mut Span> {
        self.span.as_mut().map(OpenSpan::span_mut)
    }

    /// Notes that the call may be complete. If nothing follows, it is recorded as a success that ended now.
    pub(crate) fn pause(&mut self) {
        self.waiting = None;
        self.paused_at = Some(Instant::now());
        self.status = Some(SpanStatus::Ok);
    }

    /// Notes that a paused call is not complete.
    pub(crate) fn resume(&mut self) {
        self.paused_at = None;
        self.status = None;
    }

    /// Ends the call.
    pub(crate) fn end(mut self, status: SpanStatus) {
        self.paused_at = None;
        self.status = Some(status);
    }
}

impl Drop for ActiveExternalCall {
    fn drop(&mut self) {
        let status = self.status.take().unwrap_or_else(|| SpanStatus::Failed {
            code: ErrorCode::Cancelled,
            message: "the handler's call ended before the response".to_owned(),
        });
        let latency = self.paused_at.unwrap_or_else(Instant::now) - self.began;
        let ExternalCaller {
            recorder,
            trace,
            handler,
            ..
        } = &self.caller;
        if self.span.is_none() && recorder.problem_budget().admits(&status, latency) {
            let late = OpenSpan::begin_at(recorder, trace, SpanKind::Client, handler, &self.name, self.began);
            self.span = Some(late);
        }

        self.caller.router.record_external(ExternalCall {
            caller: &self.caller.handler,
            callee: &self.callee.name,
            interface: &self.callee.interface,
            latency,
            bytes_sent: self.bytes_sent,
            bytes_received: self.bytes_received,
            status: &status,
            span: self.span.as_mut().map(OpenSpan::span_mut),
        });
        let Some(mut span) = self.span.take() else { return };
        span.span_mut().status = status;
        if self.paused_at.is_some() {
            // Dropping the span would end it now.
            span.span_mut().duration_ns = latency.as_nanos() as u64;
            self.caller.recorder.record(span.span_mut().clone());
            span.discard();
        }
    }
}
