//! `HeldSpan`: keeps the span and the count of a failed attempt until the policy of its edge has decided if another one
//! follows. So both have the same outcome.

use std::sync::Arc;

use cleave_call::telemetry::OpenSpan;
use cleave_protocol::Outcome;
use parking_lot::Mutex;

use crate::edges::{CompletedCall, EdgeCounters};

/// A place for one attempt. It is recorded when the last clone is dropped.
#[derive(Clone, Default)]
pub(super) struct HeldSpan(Arc<Mutex<Held>>);

#[derive(Default)]
struct Held {
    count: Option<PendingCount>,
    span: Option<OpenSpan>,
}

/// A call that is counted when this is dropped.
struct PendingCount {
    counters: Arc<EdgeCounters>,
    call: CompletedCall,
}

impl HeldSpan {
    /// Ends a span, and keeps it from being recorded.
    pub(super) fn hold(&self, mut span: OpenSpan) {
        span.stop_clock();
        self.0.lock().span = Some(span);
    }

    /// Keeps a call from being counted.
    pub(super) fn hold_count(&self, counters: &Arc<EdgeCounters>, call: CompletedCall) {
        let counters = Arc::clone(counters);
        self.0.lock().count = Some(PendingCount { counters, call });
    }

    /// Records the attempt as one that is repeated.
    pub(super) fn record_as_retried(self) {
        let mut held = std::mem::take(&mut *self.0.lock());
        if let Some(count) = &mut held.count {
            count.call.outcome = Outcome::Retried;
        }
        if let Some(span) = &mut held.span {
            span.span_mut().set_outcome(Outcome::Retried);
        }
    }
}

impl Drop for PendingCount {
    fn drop(&mut self) {
        self.counters.record(self.call);
    }
}
