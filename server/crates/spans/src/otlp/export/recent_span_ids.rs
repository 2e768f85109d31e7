//! `RecentSpanIds`: ids of recently exported spans, in two generations. When the newer one is full, the older one is
//! dropped.

use std::collections::HashSet;

use cleave_protocol::{Span, SpanId, TraceId};

/// Maximum number of ids per generation: some seconds on a busy node.
const IDS_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct RecentSpanIds {
    newer: HashSet<(TraceId, SpanId)>,
    older: HashSet<(TraceId, SpanId)>,
}

impl RecentSpanIds {
    /// Adds a span. Returns false if it was exported before.
    pub(super) fn insert(&mut self, span: &Span) -> bool {
        let id = (span.trace_id, span.span_id);
        if self.older.contains(&id) || !self.newer.insert(id) {
            return false;
        }
        if self.newer.len() >= IDS_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        true
    }
}
