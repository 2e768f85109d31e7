//! `OpenSpan`: a started span that is recorded when it is dropped, so that no code path can forget it.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use cleave_common::secrets::Secrets;
use cleave_protocol::span::{FAULT_NS, Stages, UNSAMPLED, Value};
use cleave_protocol::{HandlerName, Span, SpanKind, SpanStatus, TraceContext};

use super::{Recorder, new_span_id};

/// A span that has started and not ended.
pub struct OpenSpan {
    span: Option<Box<Span>>,
    started_at: Instant,
    is_stopped: bool,
    recorder: Arc<Recorder>,
    on_end: Option<Completion>,
}

/// Adds to a span that has its duration and its status.
type Completion = Box<dyn FnOnce(&mut Span, &Recorder) + Send + Sync>;

impl OpenSpan {
    /// Starts a child span of `parent`. Returns `None` if the trace is not sampled.
    pub fn begin(
        recorder: &Arc<Recorder>,
        parent: &TraceContext,
        kind: SpanKind,
        handler: &HandlerName,
        name: &Arc<str>,
    ) -> Option<Self> {
        parent
            .sampled
            .then(|| Self::begin_always(recorder, parent, kind, handler, name))
    }

    /// Starts a child span of `parent` even if the trace is not sampled, for failed and slow calls.
    pub fn begin_always(
        recorder: &Arc<Recorder>,
        parent: &TraceContext,
        kind: SpanKind,
        handler: &HandlerName,
        name: &Arc<str>,
    ) -> Self {
        Self::begin_at(recorder, parent, kind, handler, name, Instant::now())
    }

    /// Starts a span at an earlier time, even if the trace is not sampled.
    pub fn begin_at(
        recorder: &Arc<Recorder>,
        parent: &TraceContext,
        kind: SpanKind,
        handler: &HandlerName,
        name: &Arc<str>,
        began: Instant,
    ) -> Self {
        let span = Span {
            trace_id: parent.trace_id,
            span_id: new_span_id(),
            parent_id: Some(parent.span_id),
            kind,
            handler: handler.clone(),
            node: recorder.node().clone(),
            name: Arc::clone(name),
            start_unix_ns: recorder.clock().unix_ns_at(began),
            duration_ns: 0,
            status: SpanStatus::Ok,
            peer: None,
            transport: None,
            cold: None,
            stages: None,
            link: None,
            attributes: Vec::from_iter((!parent.sampled).then(|| (UNSAMPLED.into(), Value::Bool(true)))),
            logs: Vec::new(),
        };
        Self {
            span: Some(Box::new(span)),
            started_at: began,
            is_stopped: false,
            recorder: Arc::clone(recorder),
            on_end: None,
        }
    }

    /// Starts the root span of a trace. It has no parent and uses the context's span ID.
    pub fn begin_root(
        recorder: &Arc<Recorder>,
        context: &TraceContext,
        kind: SpanKind,
        handler: &HandlerName,
        name: &Arc<str>,
    ) -> Option<Self> {
        let mut open = Self::begin(recorder, context, kind, handler, name)?;
        open.make_root(context);
        Some(open)
    }

    /// Gives the span the ID of a context, and no parent.
    pub fn make_root(&mut self, context: &TraceContext) {
        let span = self.span_mut();
        span.span_id = context.span_id;
        span.parent_id = None;
    }

    /// Sets a function that completes the span when it ends, also if its operation is cancelled.
    pub fn on_end(&mut self, complete: impl FnOnce(&mut Span, &Recorder) + Send + Sync + 'static) {
        self.on_end = Some(Box::new(complete));
    }

    /// Returns the span's fields, which can be changed until it ends.
    pub fn span_mut(&mut self) -> &mut Span {
        self.span
            .as_mut()
            .expect("the span is taken only when it is dropped")
    }

    /// Returns the secrets that its recorder removes.
    pub fn secrets(&self) -> &Secrets {
        self.recorder.secrets()
    }

    /// Returns the trace context for operations within the span.
    pub fn context(&self) -> TraceContext {
        let span = self
            .span
            .as_ref()
            .expect("the span is taken only when it is dropped");
        TraceContext {
            trace_id: span.trace_id,
            span_id: span.span_id,
            sampled: true,
        }
    }

    /// Ends step 9, the last one of a call. It began when the reply arrived, which is when the other steps had ended.
    /// Drop the span afterwards.
    pub fn finish_lower(&mut self) {
        let elapsed_ns = self.started_at.elapsed().as_nanos() as u64;
        let span = self.span_mut();
        let elapsed_ns = elapsed_ns.saturating_sub(span.connect_ns());
        if let Some(Stages::Caller(stages)) = &mut span.stages {
            // The callee's total comes from another node.
            let arrived_ns = (stages.lift + stages.send + stages.travel).saturating_add(stages.callee.total);
            stages.lower = elapsed_ns.saturating_sub(arrived_ns);
        }
    }

    /// Records that an injected fault has held up the call from `began` until now.
    pub fn record_fault_delay(&mut self, began: Instant) {
        let delay = Value::Int(began.elapsed().as_nanos() as i64);
        self.span_mut().attributes.push((FAULT_NS.into(), delay));
    }

    /// Ends the duration now, for a span that stays open until its outcome is known.
    pub fn stop_clock(&mut self) {
        self.span_mut().duration_ns = self.started_at.elapsed().as_nanos() as u64;
        self.is_stopped = true;
    }

    /// Drops the span without recording it.
    pub fn discard(mut self) {
        self.span = None;
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        if let Some(mut span) = self.span.take() {
            if !self.is_stopped {
                span.duration_ns = self.started_at.elapsed().as_nanos() as u64;
            }
            if let Some(complete) = self.on_end.take() {
                complete(&mut span, &self.recorder);
            }
            self.recorder.record(span);
        }
    }
}

impl fmt::Debug for OpenSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenSpan")
            .field("span", &self.span)
            .finish_non_exhaustive()
    }
}
