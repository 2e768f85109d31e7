//! Packs the new spans of a batch into blocks and collects their links.

use cleave_common::important::keep_with_reserve;
use cleave_protocol::Span;

use super::active::ActiveTrace;
use super::insert::{BlockRow, LinkRow};
use super::row::block_id;
use crate::store::block;
use crate::store::block::StringIds;
use crate::store::summary::SpanFacts;

/// Blocks and links to be written.
#[derive(Default)]
pub(super) struct PendingBlocks {
    pub(super) blocks: Vec<BlockRow>,
    pub(super) links: Vec<LinkRow>,
    /// Number of spans in the blocks.
    pub(super) spans: u64,
}

impl PendingBlocks {
    /// Adds spans until the trace has `spans_max`, and then only failed ones. Returns the number of dropped spans. `rows`
    /// must fit in a block.
    pub(super) fn add_within(
        &mut self,
        trace: &mut ActiveTrace,
        rows: &[(&Span, StringIds)],
        spans_max: usize,
    ) -> u64 {
        if trace.spans() + rows.len() <= spans_max {
            self.add(trace, rows);
            return 0;
        }

        let kept = keep_with_reserve(rows, trace.spans(), spans_max, |(span, _)| span.has_failed());
        self.add(trace, &Vec::from_iter(kept.into_iter().copied()));
        rows.iter().filter(|(span, _)| !trace.has(span.span_id.0)).count() as u64
    }

    /// Adds the spans that the trace does not have yet as one block. `rows` must fit in a block.
    pub(super) fn add(&mut self, trace: &mut ActiveTrace, rows: &[(&Span, StringIds)]) {
        let mut new_rows = Vec::with_capacity(rows.len());
        for (span, numbers) in rows {
            if !trace.add(&SpanFacts::from_span(span, *numbers)) {
                continue;
            }
            if let Some(link) = span.link {
                self.links.push(LinkRow {
                    link_trace: link.trace_id,
                    link_span: link.span_id.0,
                    trace: trace.id,
                    span: span.span_id.0,
                    start_unix_ns: span.start_unix_ns,
                });
            }
            new_rows.push((*span, *numbers));
        }
        if new_rows.is_empty() {
            return;
        }
        let (head, details) = block::pack(&new_rows);
        self.spans += new_rows.len() as u64;
        self.blocks.push(BlockRow {
            id: block_id(trace.id, trace.tail.push(new_rows.len())),
            spans: new_rows.len(),
            head,
            details,
        });
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::CallError;

    use super::*;
    use crate::test_spans::span;

    #[test]
    fn full_trace_still_takes_failed_spans() {
        let mut spans = Vec::from_iter((1..=12).map(|id| span(1, id, None)));
        spans[11].set_error(&CallError::shed("too late"));
        let rows = Vec::from_iter(spans.iter().map(|span| (span, StringIds::default())));
        let (mut pending, mut trace) = (PendingBlocks::default(), ActiveTrace::new(1));

        let dropped = [&rows[..9], &rows[9..]].map(|rows| pending.add_within(&mut trace, rows, 8));

        assert_eq!((dropped, pending.spans), ([1, 2], 9));
        assert!(trace.has(spans[11].span_id.0));
    }
}
