//! `Tree`: arranges spans in a tree with depth, self time and aligned clocks. Pure.
//!
//! - Every span appears once, below its parent if that exists. Spans with a missing parent and parent cycles are placed
//!   next to the root.
//! - There is no recursion, so depth is limited only by memory.
//! - Data is in flat columns, so that a million spans take a fraction of a second.
//!
//! Clocks of nodes differ. A span on another node than its parent is moved only if its times are impossible: it starts
//! before its parent, or it is a server that works after its client has the answer. It is then centered in the parent,
//! and its descendants on the same node move with it. A consumer can start at any time, so it is never aligned.

mod span_index;

use cleave_protocol::SpanKind;

pub(crate) use self::span_index::SpanIndex;
use crate::numbers::{saturating_i64, saturating_u32};
use crate::store::block::Columns;
use crate::store::span_columns::{NONE, is_unsampled_call};

/// A tree of spans. Indices are those of the input.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// Earliest start, with aligned clocks.
    pub(crate) start_unix_ns: i64,
    /// Time from then to the latest end.
    pub(crate) length_ns: u64,
    /// Start relative to the start of the trace, with aligned clocks.
    pub(crate) offset_ns: Vec<u64>,
    pub(crate) duration_ns: Vec<u64>,
    /// Number of levels below the root.
    pub(crate) depth: Vec<u32>,
    /// Duration without the time that children cover.
    pub(crate) self_ns: Vec<u64>,
    /// Index of the parent, or [`NONE`].
    pub(crate) parent: Vec<u32>,
    /// Indices in depth-first order, children sorted by start. The tree of the root comes first.
    pub(crate) order: Vec<u32>,
    /// Index of the root, which is first in `order`.
    pub(crate) root: Option<usize>,
    /// Number of spans with a missing parent. It is 0 if only the root has one, because another system may have sent the
    /// request.
    pub(crate) orphans: u32,
    children: Children,
}

/// Children of each span: the first index in a common list, and their number.
#[derive(Debug, Default)]
struct Children {
    first: Vec<u32>,
    count: Vec<u32>,
    list: Vec<u32>,
}

impl Children {
    fn get(&self, at: usize) -> &[u32] {
        let first = self.first[at] as usize;
        &self.list[first..first + self.count[at] as usize]
    }
}

impl Tree {
    /// Builds the tree. `root` is the id of the span that represents the trace.
    pub(crate) fn build(spans: &Columns, root: Option<u64>) -> Self {
        let ids = SpanIndex::new(&spans.id);
        let mut parents: Vec<u32> = spans
            .parent
            .iter()
            .map(|parent| ids.find(&spans.id, *parent))
            .collect();
        super::unsampled::nest(spans, &mut parents);
        let root = root
            .map(|id| ids.find(&spans.id, id))
            .filter(|at| *at != NONE)
            .map(|at| topmost_ancestor(&parents, at));
        let roots = top_spans(spans, &parents, root);
        let mut layout = TreeBuilder::new(spans, &parents);
        for at in &roots {
            layout.add_subtree(*at);
        }
        // Spans that were not reached from the top are in parent cycles. Each cycle is cut at its earliest span.
        let mut unreached: Vec<u32> = indices(spans.id.len())
            .filter(|at| !layout.seen[*at as usize])
            .collect();
        unreached.sort_by_key(|at| (spans.start_ns[*at as usize], spans.id[*at as usize]));
        for at in unreached {
            if !layout.seen[at as usize] {
                layout.add_subtree(at);
            }
        }
        let mut tree = layout.finish();
        // If all spans are in cycles, the first one that is cut is the root.
        tree.root = roots
            .first()
            .or_else(|| tree.order.first())
            .map(|at| *at as usize);
        tree.orphans = count_orphans(spans, &roots);
        tree
    }

    /// Returns the children of a span, sorted by start.
    pub(crate) fn children(&self, at: usize) -> &[u32] {
        self.children.get(at)
    }

    pub(crate) fn end_ns(&self, at: usize) -> u64 {
        self.offset_ns[at].saturating_add(self.duration_ns[at])
    }

    /// Returns the correction of a span's start, if it was moved.
    pub(crate) fn moved_ns(&self, spans: &Columns, at: usize) -> Option<i64> {
        let start = self.start_unix_ns.saturating_add_unsigned(self.offset_ns[at]);
        Some(start.saturating_sub(saturating_i64(spans.start_ns[at]))).filter(|ns| *ns != 0)
    }

    /// Returns at most `max` indices in tree order. Failed spans and their ancestors are chosen first, and upper levels
    /// before lower ones. So the parent of each span is included.
    pub(crate) fn first_spans(&self, max: usize, has_failed: impl Fn(usize) -> bool) -> Vec<u32> {
        if self.order.len() <= max {
            return self.order.clone();
        }

        let mut leads_to_failure = vec![false; self.depth.len()];
        for at in self.order.iter().rev().map(|at| *at as usize) {
            let below = self
                .children(at)
                .iter()
                .any(|child| leads_to_failure[*child as usize]);
            leads_to_failure[at] = below || has_failed(at);
        }

        let mut by_level = self.order.clone();
        by_level.sort_by_key(|at| (!leads_to_failure[*at as usize], self.depth[*at as usize]));
        let mut keep = vec![false; self.depth.len()];
        for at in by_level.into_iter().take(max) {
            keep[at as usize] = true;
        }
        let chosen = self.order.iter().copied().filter(|at| keep[*at as usize]);
        chosen.collect()
    }
}

/// Returns all indices. The number of spans always fits in `u32`.
fn indices(len: usize) -> impl Iterator<Item = u32> {
    0..u32::try_from(len).unwrap_or(NONE)
}

/// Returns the topmost ancestor of a span, or the span itself if it is in a cycle.
fn topmost_ancestor(parents: &[u32], start: u32) -> u32 {
    let mut at = start;
    for _ in 0..parents.len() {
        match parents[at as usize] {
            NONE => return at,
            parent => at = parent,
        }
    }
    start
}

/// Returns the spans without a known parent: the root, then the others sorted by start.
fn top_spans(spans: &Columns, parents: &[u32], root: Option<u32>) -> Vec<u32> {
    let mut roots: Vec<u32> = indices(parents.len())
        .filter(|at| parents[*at as usize] == NONE)
        .collect();
    roots.sort_by_key(|at| {
        (
            Some(*at) != root,
            spans.start_ns[*at as usize],
            spans.id[*at as usize],
        )
    });
    roots
}

/// Returns [`Tree::orphans`] for the result of [`top_spans`].
fn count_orphans(spans: &Columns, top: &[u32]) -> u32 {
    // The root of an unsampled trace is recorded only if the whole request fails or is slow.
    let is_orphan = |at: &&u32| spans.parent[**at as usize] != 0 && !is_unsampled_call(spans, **at as usize);
    if !top.iter().skip(1).any(|at| is_orphan(&at)) {
        return 0;
    }

    saturating_u32(top.iter().filter(is_orphan).count())
}

struct TreeBuilder<'a> {
    spans: &'a Columns,
    tree: Tree,
    /// Aligned start times. They can be before the start of the root, because clocks can differ in both directions.
    starts: Vec<i64>,
    seen: Vec<bool>,
    /// Last known clock difference of each node.
    clock_offsets: Vec<i64>,
    waiting: Vec<u32>,
}

impl<'a> TreeBuilder<'a> {
    fn new(spans: &'a Columns, parents: &[u32]) -> Self {
        let count = spans.id.len();
        let nodes = spans.node.iter().filter(|node| **node != NONE).max();
        Self {
            spans,
            tree: Tree {
                offset_ns: vec![0; count],
                duration_ns: spans.duration_ns.clone(),
                depth: vec![0; count],
                self_ns: vec![0; count],
                parent: vec![NONE; count],
                order: Vec::with_capacity(count),
                children: children(parents),
                ..Tree::default()
            },
            starts: vec![0; count],
            seen: vec![false; count],
            clock_offsets: vec![0; nodes.map_or(0, |node| *node as usize) + 2],
            waiting: Vec::new(),
        }
    }

    /// Returns the index of the span's node in `clock_offsets`. Spans without a node share one entry.
    fn clock_index(&self, at: usize) -> usize {
        (self.spans.node[at] as usize).min(self.clock_offsets.len() - 1)
    }

    /// Adds a span and all its descendants.
    fn add_subtree(&mut self, top: u32) {
        let at = top as usize;
        let shift = self.clock_offsets[self.clock_index(at)];
        self.starts[at] = saturating_i64(self.spans.start_ns[at]).saturating_add(shift);
        self.seen[at] = true;
        self.waiting.push(top);
        while let Some(next) = self.waiting.pop() {
            let at = next as usize;
            self.tree.order.push(next);
            let first = self.tree.children.first[at] as usize;
            let end = first + self.tree.children.count[at] as usize;
            // Each correction affects the next ones, so their order must not be that of arrival.
            let Columns { id, start_ns, .. } = self.spans;
            self.tree.children.list[first..end]
                .sort_unstable_by_key(|child| (start_ns[*child as usize], id[*child as usize]));
            let mut next_slot = first;
            for from in first..end {
                let child = self.tree.children.list[from];
                if self.seen[child as usize] {
                    continue;
                }
                self.seen[child as usize] = true;
                self.align_clock(child as usize, at);
                self.tree.depth[child as usize] = self.tree.depth[at] + 1;
                self.tree.parent[child as usize] = next;
                self.tree.children.list[next_slot] = child;
                next_slot += 1;
            }
            self.tree.children.count[at] = u32::try_from(next_slot - first).unwrap_or(NONE);
            let children = &mut self.tree.children.list[first..next_slot];
            children.sort_unstable_by_key(|child| (self.starts[*child as usize], id[*child as usize]));
            self.waiting.extend(children.iter().rev());
            self.tree.self_ns[at] = self.self_time(at, first..next_slot);
        }
    }

    fn align_clock(&mut self, child: usize, parent: usize) {
        let spans = self.spans;
        let raw = saturating_i64(spans.start_ns[child]);
        if spans.node[child] == spans.node[parent] {
            let shift = self.starts[parent].saturating_sub(saturating_i64(spans.start_ns[parent]));
            self.starts[child] = raw.saturating_add(shift);
            return;
        }
        if spans.kind(child) == SpanKind::Consumer {
            self.starts[child] = raw;
            return;
        }
        let clock = self.clock_index(child);
        let start = raw.saturating_add(self.clock_offsets[clock]);
        let after_ns = start.saturating_sub(self.starts[parent]);
        let parent_ns = saturating_i64(spans.duration_ns[parent]);
        let spare_ns = parent_ns - saturating_i64(spans.duration_ns[child]);
        // A client that failed alone has given up, for example after a timeout. The server of an unsampled call is its
        // child only because it starts within it.
        let is_awaited = spans.kind(parent) == SpanKind::Client
            && spans.kind(child) == SpanKind::Server
            && !is_unsampled_call(spans, parent)
            && (spans.has_failed(child) || !spans.has_failed(parent));
        // A server can go on after its answer, and it learns late of a cancellation. Then only its start is within.
        let may_end_later = spare_ns < 0 || spans.has_failed(parent);
        let latest_ns = if may_end_later { parent_ns } else { spare_ns };
        self.starts[child] = start;
        if after_ns < 0 || is_awaited && after_ns > latest_ns {
            self.starts[child] = self.starts[parent].saturating_add(spare_ns.max(0) / 2);
            self.clock_offsets[clock] = self.starts[child].saturating_sub(raw);
        }
    }

    /// Returns the part of a span's duration that no child covers. The children are sorted by start.
    fn self_time(&self, at: usize, children: std::ops::Range<usize>) -> u64 {
        let start = self.starts[at];
        let end = start.saturating_add(saturating_i64(self.spans.duration_ns[at]));
        let mut covered_to = start;
        let mut uncovered = 0;
        for child in &self.tree.children.list[children] {
            let child = *child as usize;
            let from = self.starts[child].clamp(start, end);
            let to = self.starts[child]
                .saturating_add(saturating_i64(self.spans.duration_ns[child]))
                .clamp(start, end);
            uncovered += (from - covered_to).max(0);
            covered_to = covered_to.max(to);
        }
        (uncovered + (end - covered_to)).unsigned_abs()
    }

    fn finish(mut self) -> Tree {
        let zero = self.starts.iter().copied().min().unwrap_or(0);
        for (offset, start) in self.tree.offset_ns.iter_mut().zip(&self.starts) {
            *offset = start.saturating_sub(zero).unsigned_abs();
        }
        let ends = (0..self.starts.len()).map(|at| self.tree.end_ns(at));
        Tree {
            start_unix_ns: zero,
            length_ns: ends.max().unwrap_or(0),
            ..self.tree
        }
    }
}

/// Groups the spans by parent, in order of arrival, with a counting sort.
fn children(parents: &[u32]) -> Children {
    let mut count = vec![0u32; parents.len()];
    for parent in parents.iter().filter(|parent| **parent != NONE) {
        count[*parent as usize] += 1;
    }
    let mut first = Vec::with_capacity(parents.len());
    let mut sum = 0u32;
    for children in &count {
        first.push(sum);
        sum += children;
    }
    let mut list = vec![0u32; sum as usize];
    let mut next = first.clone();
    for (child, parent) in indices(parents.len()).zip(parents) {
        if *parent != NONE {
            list[next[*parent as usize] as usize] = child;
            next[*parent as usize] += 1;
        }
    }
    Children { first, count, list }
}

#[cfg(test)]
pub(crate) mod tests;
