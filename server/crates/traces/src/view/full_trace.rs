//! Traces with all their spans.

use cleave_protocol::api::traces::TraceSummary;
use cleave_protocol::{Span, TraceId};

use crate::{Error, Traces};

/// Maximum number of spans of a trace that is returned at once.
pub const FULL_TRACE_SPANS_MAX: usize = 50_000;

/// A trace with all its spans.
#[derive(Debug, Clone, PartialEq)]
pub struct FullTrace {
    /// The same summary as in the list.
    pub summary: TraceSummary,
    /// Spans in order of arrival.
    pub spans: Vec<Span>,
}

impl Traces {
    /// Returns a trace with all its spans. Fails if it has more than [`FULL_TRACE_SPANS_MAX`].
    pub async fn full_trace(&self, trace_id: TraceId) -> Result<Option<FullTrace>, Error> {
        let Some(stored) = self.stored_trace(trace_id).await? else {
            return Ok(None);
        };
        let Some(columns) = self.span_columns(trace_id).await? else {
            return Ok(None);
        };
        let all: Vec<usize> = (0..columns.len()).collect();
        if all.len() > FULL_TRACE_SPANS_MAX {
            return Err(Error::TooLarge {
                trace_id,
                spans: stored.summary.spans,
            });
        }
        let spans = self.spans_at(&columns, &all).await?;
        Ok(Some(FullTrace {
            summary: stored.summary,
            spans,
        }))
    }
}
