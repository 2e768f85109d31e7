//! `ActiveTraces`: a bounded cache of the traces that received spans recently, so that a batch need not read them
//! again.
//!
//! An evicted trace is loaded from the store when its next span arrives.

use std::time::Duration;

use cleave_protocol::TraceId;
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::time::Instant;

use crate::store::id_set::IdSet;
use crate::store::missing_spans::MissingSpans;
use crate::store::summary::{SpanFacts, Summary};

/// Maximum number of traces that stay cached between batches, at about two kilobytes each: those of some seconds.
const TRACES_MAX: usize = 4_096;
/// Maximum number of spans of all cached traces, at about fifteen bytes each. A single trace can exceed it.
const SPANS_MAX: usize = 4_000_000;
/// Time without a batch after which all traces are evicted. It is shorter than the life of an idle instance, so that the
/// process returns the memory of both together.
const IDLE_FOR_MAX: Duration = Duration::from_secs(20);

/// Blocks with fewer spans are small. A trace that grows by few spans at a time creates many of them.
const BLOCK_SMALL: u32 = 1_024;
/// Number of small blocks at the end of a trace that triggers a merge.
const BLOCKS_MERGED: usize = 16;

/// A trace that may still grow.
#[derive(Debug, Default)]
pub(super) struct ActiveTrace {
    pub(super) id: i64,
    pub(super) summary: Option<Summary>,
    /// False if it is known to have no span of another program.
    pub(super) may_be_external: bool,
    ids: IdSet,
    missing_spans: MissingSpans,
    /// Handlers and edges of the trace that are already in the table `parts`.
    written_parts: FxHashSet<u32>,
    pub(super) tail: TailBlocks,
    /// Number of the last batch that added a span.
    last_batch: u64,
}

/// State that is needed to number and merge the blocks of a trace.
#[derive(Debug, Default)]
pub(super) struct TailBlocks {
    next: u32,
    /// Number and span count of each small block at the end.
    small: Vec<(u32, u32)>,
}

impl TailBlocks {
    /// Returns the number of a new block with this many spans.
    pub(super) fn push(&mut self, spans: usize) -> u32 {
        let number = self.next;
        let spans = u32::try_from(spans).unwrap_or(u32::MAX);
        self.record(number, spans);
        number
    }

    /// Records an existing block.
    pub(super) fn record(&mut self, number: u32, spans: u32) {
        self.next = number + 1;
        if spans < BLOCK_SMALL {
            self.small.push((number, spans));
        } else {
            self.small.clear();
        }
    }

    /// Returns the first and last small block if there are enough to merge. They then count as one block with the
    /// number of the first, so that the order of the spans does not change.
    pub(super) fn take_mergeable(&mut self) -> Option<(u32, u32)> {
        if self.small.len() < BLOCKS_MERGED {
            return None;
        }
        let small = std::mem::take(&mut self.small);
        let first = small.first()?.0;
        let last = small.last()?.0;
        self.record(first, small.iter().map(|(_, spans)| spans).sum());
        Some((first, last))
    }
}

impl ActiveTrace {
    pub(super) fn new(id: i64) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    /// Adds a span. Returns false if the trace already has it.
    pub(super) fn add(&mut self, facts: &SpanFacts<'_>) -> bool {
        if !self.ids.insert(facts.id) {
            return false;
        }
        let ids = &self.ids;
        self.missing_spans.add(facts, |id| ids.contains(id));
        match &mut self.summary {
            Some(summary) => summary.add(facts),
            None => self.summary = Some(Summary::new(facts)),
        }
        true
    }

    pub(super) fn has(&self, span: u64) -> bool {
        self.ids.contains(span)
    }

    pub(super) fn spans(&self) -> usize {
        self.ids.len()
    }

    /// Returns the number of spans that are referenced but not stored.
    pub(super) fn missing(&self) -> u32 {
        self.missing_spans.count()
    }

    /// Returns the string ids of handlers and edges that are not yet in the table `parts`, and marks them as written.
    pub(super) fn unwritten_parts(&mut self) -> Vec<u32> {
        let Some(summary) = &self.summary else {
            return Vec::new();
        };
        if self.written_parts.len() == summary.handlers.len() + summary.edges.len() {
            return Vec::new();
        }
        let parts = summary.handlers.iter().chain(&summary.edges).copied();
        parts
            .filter(|string_id| self.written_parts.insert(*string_id))
            .collect()
    }
}

/// The cached traces.
#[derive(Debug, Default)]
pub(super) struct ActiveTraces {
    traces: FxHashMap<TraceId, ActiveTrace>,
    /// Number of spans of all traces at the end of the last batch.
    spans: usize,
    batch: u64,
    /// Time at which all traces are evicted, unless another batch comes first.
    expires_at: Option<Instant>,
}

impl ActiveTraces {
    pub(super) fn contains(&self, trace_id: TraceId) -> bool {
        self.traces.contains_key(&trace_id)
    }

    /// Adds a trace that is not cached.
    pub(super) fn insert(&mut self, trace_id: TraceId, trace: ActiveTrace) {
        self.spans += trace.spans();
        self.traces.insert(trace_id, trace);
    }

    /// Returns the trace and marks it as changed in this batch.
    pub(super) fn touch(&mut self, trace_id: TraceId) -> &mut ActiveTrace {
        let trace = self.traces.entry(trace_id).or_default();
        trace.last_batch = self.batch;
        trace
    }

    pub(super) fn get(&self, trace_id: TraceId) -> Option<&ActiveTrace> {
        self.traces.get(&trace_id)
    }

    /// Ends a batch that has added this number of spans. If the cache is too large, evicts the least recently changed
    /// traces until half of it is free.
    pub(super) fn end_batch(&mut self, added_spans: usize) {
        self.batch += 1;
        self.expires_at = Some(Instant::now() + IDLE_FOR_MAX);
        self.spans += added_spans;
        if self.traces.len() <= TRACES_MAX && self.spans <= SPANS_MAX {
            return;
        }
        let mut by_last_batch: Vec<(u64, TraceId)> = self
            .traces
            .iter()
            .map(|(trace_id, trace)| (trace.last_batch, *trace_id))
            .collect();
        by_last_batch.sort_unstable();
        // The trace that changed last stays, however large it is: it is likely to grow again, and reloading it is slow.
        by_last_batch.pop();
        for (_, trace_id) in by_last_batch {
            if self.traces.len() <= TRACES_MAX / 2 && self.spans <= SPANS_MAX / 2 {
                return;
            }
            let evicted = self.traces.remove(&trace_id);
            self.spans -= evicted.map_or(0, |trace| trace.spans());
        }
    }

    /// Removes deleted traces.
    pub(super) fn remove_up_to(&mut self, last: i64) {
        for (_, deleted) in self.traces.extract_if(|_, trace| trace.id <= last) {
            self.spans -= deleted.spans();
        }
    }

    /// Evicts all traces if the last batch is too old. Otherwise returns the time until then, if there was a batch.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Duration> {
        if self.expires_at? <= now {
            self.clear();
        }
        Some(self.expires_at? - now)
    }

    /// Evicts all traces, and frees their table.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::test_harness::{span, string_ids};
    use super::*;

    fn add(open: &mut ActiveTraces, trace: u128, id: u64) {
        let span = span(trace, id, None);
        open.touch(TraceId(trace))
            .add(&SpanFacts::from_span(&span, string_ids(&span)));
    }

    #[test]
    fn evicts_oldest_half_when_full() {
        let mut open = ActiveTraces::default();
        for id in 1..=2 * TRACES_MAX as u128 {
            open.insert(TraceId(id), ActiveTrace::new(id as i64));
            add(&mut open, id, 1);
            if id == TRACES_MAX as u128 {
                open.end_batch(TRACES_MAX);
                assert_eq!(open.traces.len(), TRACES_MAX);
            }
        }
        open.end_batch(TRACES_MAX);
        assert_eq!(open.traces.len(), TRACES_MAX / 2);
        assert!(!open.contains(TraceId(1)));
        assert!(open.contains(TraceId(2 * TRACES_MAX as u128)));
    }

    #[test]
    fn keeps_growing_trace_of_any_size() {
        let mut open = ActiveTraces::default();
        add(&mut open, 1, 1);
        open.end_batch(1);
        for id in 1..=SPANS_MAX as u64 + 1 {
            add(&mut open, 2, id);
        }
        open.end_batch(SPANS_MAX + 1);
        assert!(open.contains(TraceId(2)) && !open.contains(TraceId(1)));
    }

    #[test]
    fn frees_everything_after_a_time_without_batches() {
        let mut open = ActiveTraces::default();
        let before = Instant::now();
        add(&mut open, 1, 1);
        open.end_batch(1);
        let left = open.expire(before).unwrap();
        assert!(left >= IDLE_FOR_MAX && open.contains(TraceId(1)));

        assert_eq!(open.expire(before + left), None);
        assert_eq!((open.traces.capacity(), open.spans), (0, 0));
    }

    #[test]
    fn removes_deleted_traces() {
        let mut open = ActiveTraces::default();
        for id in 1..=4 {
            open.insert(TraceId(id), ActiveTrace::new(id as i64));
        }
        open.remove_up_to(3);
        assert!(!open.contains(TraceId(3)) && open.contains(TraceId(4)));
    }

    #[test]
    fn merges_small_blocks_only() {
        let mut tail = TailBlocks::default();
        let mut blocks: Vec<u32> = Vec::new();
        let mut merged = 0;
        for _ in 0..10_000 {
            blocks.push(tail.push(3));
            if let Some((first, last)) = tail.take_mergeable() {
                blocks.retain(|number| *number <= first || *number > last);
                merged += 1;
            }
            assert!(blocks.is_sorted());
        }
        // 30,000 spans in blocks of a thousand, and some small blocks at the end.
        assert!((20..50).contains(&blocks.len()), "{}", blocks.len());
        assert!(merged > 100);
        tail.push(5_000);
        assert!(tail.take_mergeable().is_none() && tail.small.is_empty());
    }
}
