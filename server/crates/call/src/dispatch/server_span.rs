//! `ServerSpan`: the server span and the stages of a call that the platform serves itself.
//!
//! Queued edges and built-in interfaces use it. They run without an instance, so their whole time counts as step 6. The
//! runtime records the spans of handler calls.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_protocol::span::Stages;
use cleave_protocol::{CallError, CalleeStages, HandlerName, SpanKind, SpanStatus, TraceContext};

use super::{Call, Reply};
use crate::telemetry::{OpenSpan, Recorder};

/// A call being served. What a sampled one needs is boxed, so that it does not enlarge the future of every call.
#[derive(Debug)]
pub struct ServerSpan(Option<Box<Sampled>>);

#[derive(Debug)]
struct Sampled {
    span: OpenSpan,
    started_at: Instant,
}

impl ServerSpan {
    /// Starts the span of a call to a built-in interface, which has the name of its function.
    pub fn of_function(recorder: &Arc<Recorder>, call: &Call, callee: &HandlerName) -> Self {
        Self::begin(recorder, call, SpanKind::Server, callee, || {
            call.function.to_string()
        })
    }

    /// Starts the span if the call's trace is sampled. Only then is its name needed.
    pub fn begin(
        recorder: &Arc<Recorder>,
        call: &Call,
        kind: SpanKind,
        callee: &HandlerName,
        name: impl FnOnce() -> String,
    ) -> Self {
        Self(call.trace.sampled.then(|| {
            let started_at = Instant::now();
            let mut span = OpenSpan::begin_always(recorder, &call.trace, kind, callee, &name().into());
            span.span_mut().peer = Some(call.caller.clone());
            Box::new(Sampled { span, started_at })
        }))
    }

    /// Returns the span, if the trace is sampled.
    pub fn span_mut(&mut self) -> Option<&mut OpenSpan> {
        self.0.as_deref_mut().map(|sampled| &mut sampled.span)
    }

    /// Returns the trace context for operations within the call.
    pub fn context(&self, call: &Call) -> TraceContext {
        self.0
            .as_deref()
            .map_or(call.trace, |sampled| sampled.span.context())
    }

    /// Ends the span and creates the reply from the value and its `is_err` flag.
    pub fn end(mut self, outcome: Result<(Bytes, bool), CallError>) -> Result<Reply, CallError> {
        let stages = self.0.as_deref_mut().map(|Sampled { span, started_at }| {
            let total = u64::try_from(started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
            let stages = CalleeStages {
                total,
                run: total,
                ..CalleeStages::default()
            };
            let span = span.span_mut();
            span.stages = Some(Stages::Callee(stages));
            span.status = match &outcome {
                Ok((_, false)) => SpanStatus::Ok,
                Ok((_, true)) => SpanStatus::Err,
                Err(error) => error.into(),
            };
            stages
        });
        outcome.map(|(value, is_err)| Reply {
            is_err,
            stages,
            ..Reply::new(value)
        })
    }
}
