//! `ServerSpan`: the server span and the stages of a call that the platform serves itself.
//!
//! Queued edges and built-in interfaces use it. They run without an instance, so their whole time counts as step 6. The
//! runtime records the spans of handler calls.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use protocol::span::Stages;
use protocol::{CallError, CalleeStages, HandlerName, SpanKind, SpanStatus, TraceContext};

use super::{Call, Reply};
use crate::telemetry::{OpenSpan, Recorder};

/// A call being served.
#[derive(Debug)]
pub struct ServerSpan {
    started_at: Instant,
    sampled: bool,
    span: Option<OpenSpan>,
}

impl ServerSpan {
    /// Starts the span if the call's trace is sampled.
    pub fn begin(
        recorder: &Arc<Recorder>,
        call: &Call,
        kind: SpanKind,
        callee: &HandlerName,
        name: &Arc<str>,
    ) -> Self {
        let started_at = Instant::now();
        let mut span = OpenSpan::begin(recorder, &call.trace, kind, callee, name);
        if let Some(span) = &mut span {
            span.span_mut().peer = Some(call.caller.clone());
        }
        Self {
            started_at,
            sampled: call.trace.sampled,
            span,
        }
    }

    /// Returns the span, if the trace is sampled.
    pub fn span_mut(&mut self) -> Option<&mut OpenSpan> {
        self.span.as_mut()
    }

    /// Returns the trace context for operations within the call.
    pub fn context(&self, call: &Call) -> TraceContext {
        self.span.as_ref().map_or(call.trace, OpenSpan::context)
    }

    /// Ends the span and creates the reply from the value and its `is_err` flag.
    pub fn end(mut self, outcome: Result<(Bytes, bool), CallError>) -> Result<Reply, CallError> {
        let total = u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let stages = self.sampled.then(|| CalleeStages {
            total,
            run: total,
            ..CalleeStages::default()
        });
        if let Some(span) = &mut self.span {
            let span = span.span_mut();
            span.stages = stages.map(Stages::Callee);
            span.status = match &outcome {
                Ok((_, false)) => SpanStatus::Ok,
                Ok((_, true)) => SpanStatus::Err,
                Err(error) => SpanStatus::Failed {
                    code: error.code,
                    message: error.message.clone(),
                },
            };
        }
        outcome.map(|(value, is_err)| Reply {
            is_err,
            stages,
            ..Reply::new(value)
        })
    }
}
