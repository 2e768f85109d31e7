//! Log lines and events in the spans of stored traces. The log store has none of imported spans, and starts with these
//! in a data directory that had none.

use std::sync::Arc;

use cleave_protocol::api::rows::{EVENTS_MAX, TraceEvents};
use cleave_protocol::api::traces::{SPANS_MAX, TraceQuery};
use cleave_protocol::log_record::LogRecord;
use cleave_protocol::{Span, TraceId};

use crate::store::block::flag;
use crate::{Error, Traces};

/// Maximum number of the newest traces that are read.
const TRACES_MAX: u32 = 500;
/// Maximum number of lines. The queue of the log store has room for them and for new lines.
const LINES_MAX: usize = 10_000;

impl Traces {
    /// Returns the newest log lines of traces that began before a time in ms since the Unix epoch, oldest first.
    pub async fn log_records(&self, before_ms: u64) -> Result<Vec<LogRecord>, Error> {
        let query = TraceQuery {
            to: Some(before_ms),
            limit: Some(TRACES_MAX),
            ..TraceQuery::default()
        };
        let mut records = Vec::new();
        for summary in self.list(&query).await?.items {
            if summary.spans as usize > SPANS_MAX {
                continue;
            }
            let Some(trace) = self.get(summary.trace_id).await? else {
                continue;
            };
            records.extend(trace.spans.into_iter().flat_map(|row| span_records(row.span)));
        }
        records.sort_by_key(|record| record.unix_ns);
        records.drain(..records.len().saturating_sub(LINES_MAX));
        Ok(records)
    }

    /// Returns the first events of a trace, or `None` if it does not exist.
    pub async fn events(&self, trace_id: TraceId) -> Result<Option<TraceEvents>, Error> {
        let Some(columns) = self.span_columns(trace_id).await? else {
            return Ok(None);
        };
        let mut indices =
            Vec::from_iter((0..columns.len()).filter(|at| columns.flags[*at] & flag::LOGS != 0));
        let has_more_spans = indices.len() > EVENTS_MAX;
        if has_more_spans {
            indices.select_nth_unstable_by_key(EVENTS_MAX, |at| columns.start_ns[*at]);
            indices.truncate(EVENTS_MAX);
        }

        let spans = self.spans_at(&columns, &indices).await?;
        let mut items = Vec::from_iter(spans.into_iter().flat_map(span_records));
        items.sort_by_key(|record| record.unix_ns);
        let truncated = has_more_spans || items.len() > EVENTS_MAX;
        items.truncate(EVENTS_MAX);
        Ok(Some(TraceEvents { items, truncated }))
    }
}

fn span_records(span: Span) -> impl Iterator<Item = LogRecord> {
    span.logs.into_iter().map(move |log| LogRecord {
        unix_ns: log.unix_ns,
        level: log.level,
        message: log.message,
        handler: span.handler.clone(),
        node: span.node.clone(),
        function: Arc::clone(&span.name),
        trace_id: span.trace_id,
        span_id: span.span_id,
        sampled: true,
    })
}
