//! Packs the new spans of a batch into blocks and collects their links.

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
