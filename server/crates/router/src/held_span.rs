//! `HeldSpan`: keeps the span of a failed attempt until the policy of its edge has decided if another one follows.

use std::sync::Arc;

use cleave_call::telemetry::OpenSpan;
use cleave_protocol::Outcome;
use parking_lot::Mutex;

/// A place for one span. The span is recorded when the last clone is dropped.
#[derive(Clone, Default)]
pub(super) struct HeldSpan(Arc<Mutex<Option<OpenSpan>>>);

impl HeldSpan {
    /// Ends a span, and keeps it from being recorded.
    pub(super) fn hold(&self, mut span: OpenSpan) {
        span.stop_clock();
        *self.0.lock() = Some(span);
    }

    /// Records the span as that of an attempt which is repeated.
    pub(super) fn record_as_retried(self) {
        let held = self.0.lock().take();
        if let Some(mut span) = held {
            span.span_mut().set_outcome(Outcome::Retried);
        }
    }
}
