//! Log lines in the spans of stored traces. The log store starts with them in a data directory that had none.

use std::sync::Arc;

use cleave_protocol::api::traces::{SPANS_MAX, TraceQuery};
use cleave_protocol::log_record::LogRecord;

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
            for span in trace.spans.into_iter().map(|row| row.span) {
                records.extend(span.logs.into_iter().map(|log| LogRecord {
                    unix_ns: log.unix_ns,
                    level: log.level,
                    message: log.message,
                    handler: span.handler.clone(),
                    node: span.node.clone(),
                    function: Arc::clone(&span.name),
                    trace_id: span.trace_id,
                    span_id: span.span_id,
                    sampled: true,
                }));
            }
        }
        records.sort_by_key(|record| record.unix_ns);
        records.drain(..records.len().saturating_sub(LINES_MAX));
        Ok(records)
    }
}
