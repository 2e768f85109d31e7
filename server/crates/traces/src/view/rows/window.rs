//! Encoding of a window of rows for the API. Pure.
//!
//! A window has at most the requested number of rows, and fewer if the response would exceed `WINDOW_BYTES_MAX`. The
//! critical path is reduced to the resolution of a screen.

use std::collections::HashMap;

use cleave_protocol::api::rows::{
    ConsumerTrace, CriticalSegment, LocatedSpan, RowKey, RowRepeats, Rows, TraceRow, WINDOW_BYTES_MAX,
};
use cleave_protocol::api::traces::LinkedTrace;
use cleave_protocol::format::short_name;
use cleave_protocol::{NodeName, SpanId, SpanKind};

use super::layout::{TraceLayout, VisibleRows};
use super::{FoldState, View};
use crate::store::span_columns::NONE;

/// Resolution of the critical path: shorter segments than this fraction of the time range are omitted.
const PATH_PARTS: u64 = 100;
/// Maximum number of repeated calls that are shown as separate bars.
const BARS_MAX: usize = 120;
/// Maximum size of the bar of a repeated call in JSON.
const BAR_BYTES: usize = 24;
/// Space that is reserved for the critical path, the head and links.
const RESERVED_BYTES: usize = 64 << 10;
/// Maximum length of a string in characters. Longer ones are truncated.
const WORD_CHARS_MAX: usize = 200;

/// Strings of a response. Rows refer to them by index.
#[derive(Debug, Default)]
pub(crate) struct ResponseStrings {
    indices: HashMap<(u32, bool), u32>,
    pub(crate) strings: Vec<String>,
    pub(crate) bytes: usize,
}

impl ResponseStrings {
    /// Returns the index of a string of the span columns, or of its short form.
    pub(crate) fn intern(&mut self, layout: &TraceLayout, string_index: u32, is_short: bool) -> u32 {
        *self.indices.entry((string_index, is_short)).or_insert_with(|| {
            let text = layout.columns.text(string_index);
            let text = if is_short { short_name(text) } else { text };
            let text: String = text.chars().take(WORD_CHARS_MAX).collect();
            self.bytes += text.len() + 4;
            self.strings.push(text);
            u32::try_from(self.strings.len() - 1).unwrap_or(NONE)
        })
    }

    /// Adds a string that is not one of the span columns, and returns its index.
    fn add(&mut self, text: &str) -> u32 {
        self.bytes += text.len() + 4;
        self.strings.push(text.to_owned());
        u32::try_from(self.strings.len() - 1).unwrap_or(NONE)
    }
}

/// Returns the requested rows.
pub(crate) fn window(layout: &TraceLayout, view: &View, linked: &[LinkedTrace]) -> Rows {
    let (visible, revealed) = reveal(layout, view);
    let at = view.at.unwrap_or_else(|| {
        let row = revealed.as_ref().map_or(0, |revealed| revealed.row);
        row.saturating_sub(view.count as u64 / 3)
    });
    let mut encoder = RowEncoder {
        layout,
        view,
        visible: &visible,
        linked,
        strings: ResponseStrings::default(),
        bytes: RESERVED_BYTES,
    };
    let first = usize::try_from(at).unwrap_or(usize::MAX);
    let mut rows = Vec::with_capacity(view.count);
    for row in visible.rows.iter().skip(first).take(view.count) {
        rows.push(encoder.encode_row(*row));
        if encoder.bytes + encoder.strings.bytes > WINDOW_BYTES_MAX {
            rows.pop();
            break;
        }
    }
    Rows {
        total: visible.rows.len() as u64,
        at,
        rows,
        words: encoder.strings.strings,
        path: visible_critical_path(layout, &visible, (view.from, view.to)),
        revealed,
        head: None,
    }
}

/// Returns the visible rows. If the view reveals a span, its folded ancestors are unfolded and returned.
fn reveal(layout: &TraceLayout, view: &View) -> (std::sync::Arc<VisibleRows>, Option<LocatedSpan>) {
    let visible = layout.visible_rows(&view.folds);
    let Some(row) = view.reveal.and_then(|span| layout.row_of_span(span)) else {
        return (visible, None);
    };
    let hiding = layout
        .table
        .folded_ancestors(&layout.columns, row, &view.folds, &visible.toggled);
    let visible = if hiding.is_empty() {
        visible
    } else {
        let mut folds: FoldState = view.folds.clone();
        for key in &hiding {
            toggle(&mut folds, *key);
        }
        layout.visible_rows(&folds)
    };
    let revealed = visible_position(&visible, row).map(|position| LocatedSpan {
        row: position,
        toggled: hiding,
    });
    (visible, revealed)
}

fn toggle(folds: &mut FoldState, key: RowKey) {
    if !folds.toggled.remove(&key) {
        folds.toggled.insert(key);
    }
}

/// Returns the position of a row, or of its nearest visible ancestor.
fn visible_position(visible: &VisibleRows, row: u32) -> Option<u64> {
    let position = *visible.positions.get(row as usize)?;
    (position != NONE).then_some(u64::from(position))
}

/// Encodes rows one by one.
struct RowEncoder<'a> {
    layout: &'a TraceLayout,
    view: &'a View,
    visible: &'a VisibleRows,
    linked: &'a [LinkedTrace],
    strings: ResponseStrings,
    /// Maximum size of the response so far, without strings.
    bytes: usize,
}

impl RowEncoder<'_> {
    fn encode_row(&mut self, row: u32) -> TraceRow {
        let TraceLayout {
            columns, tree, table, ..
        } = self.layout;
        let span = table.span[row as usize];
        let at = span as usize;
        let moved_ns = |span: u32| tree.moved_ns(columns, span as usize);
        let spans = || std::iter::once(span).chain(table.server(row));
        let later = spans().find_map(|span| self.consumer(span as usize));
        let outcome = table.outcome(columns, row);
        self.bytes += TraceRow::JSON_BYTES;
        if !outcome.is_success() || later.is_some_and(|later| !later.outcome.is_success()) {
            self.bytes += TraceRow::OUTCOME_BYTES;
        }

        TraceRow {
            key: table.key(columns, row),
            server: table
                .server(row)
                .map(|server| SpanId(columns.id[server as usize])),
            handler: self
                .strings
                .intern(self.layout, table.handler(columns, row), false),
            node: self.encode_node(row),
            label: self.strings.intern(self.layout, table.name(columns, row), true),
            depth: table.depth[row as usize],
            below: table.descendant_count[row as usize],
            folded: table.descendant_count[row as usize] > 0
                && table.is_folded(row as usize, &self.view.folds, &self.visible.toggled),
            outer: table.outer(tree, row),
            inner: table.inner(tree, row),
            moved_ns: table.server(row).and_then(moved_ns).or_else(|| moved_ns(span)),
            bar: table.bar(columns, row),
            outcome,
            // It is in the details of the spans, which the caller reads.
            reason: None,
            failed: table.has_failed(columns, row),
            orphan: columns.parent[at] != 0
                && tree.parent[at] == NONE
                && (tree.root != Some(at) || tree.orphans > 0),
            repeats: self.encode_repeats(row),
            later,
        }
    }

    /// Returns the node that did the work. Only the trace of its delivery knows that of a queued call.
    fn encode_node(&mut self, row: u32) -> u32 {
        let TraceLayout { columns, table, .. } = self.layout;
        if !table.runs_later(columns, row) {
            return self.strings.intern(self.layout, table.node(columns, row), false);
        }

        let is_delivery =
            |link: &&LinkedTrace| link.follows && self.layout.row_of_span(link.here.0) == Some(row);
        let mut deliveries = self.linked.iter().rev().filter(is_delivery);
        let node = deliveries.find_map(|link| link.callee_node.as_ref());
        self.strings.add(node.map_or("", NodeName::as_str))
    }

    /// Returns the consumer of the message that a span has sent, in another trace or in this one.
    fn consumer(&self, at: usize) -> Option<ConsumerTrace> {
        let TraceLayout { columns, tree, .. } = self.layout;
        let is_next = |link: &&LinkedTrace| link.follows && link.here.0 == columns.id[at];
        let (trace_id, wait_ns, outcome) = match self.linked.iter().rfind(is_next) {
            Some(link) => (link.trace_id, link.wait_ns, link.outcome),
            None => {
                let first = *tree.children(at).first()? as usize;
                if columns.kind(at) != SpanKind::Producer || columns.kind(first) != SpanKind::Consumer {
                    return None;
                }
                (
                    columns.trace_id,
                    tree.offset_ns[first].saturating_sub(tree.end_ns(at)),
                    columns.outcome(first),
                )
            }
        };
        Some(ConsumerTrace {
            trace_id,
            wait_ns,
            outcome,
        })
    }

    fn encode_repeats(&mut self, row: u32) -> Option<RowRepeats> {
        let TraceLayout { tree, table, .. } = self.layout;
        let repeats = table.repeats(row)?;
        let mut bars: Vec<_> = table
            .children(row)
            .map(|call| table.outer(tree, call))
            .filter(|(start, end)| *end >= self.view.from && *start <= self.view.to)
            .take(BARS_MAX + 1)
            .collect();
        if bars.len() > BARS_MAX || self.bytes + bars.len() * BAR_BYTES > WINDOW_BYTES_MAX / 2 {
            bars.clear();
        }
        self.bytes += bars.len() * BAR_BYTES;
        Some(RowRepeats {
            count: repeats.count.into(),
            total_ns: repeats.total_ns,
            failed: repeats.failed.into(),
            bars,
        })
    }
}

/// Returns the critical path in a time range as one line. Short segments are omitted, and the others are extended to
/// the next one.
fn visible_critical_path(
    layout: &TraceLayout,
    visible: &VisibleRows,
    (from, to): (u64, u64),
) -> Vec<CriticalSegment> {
    let first = layout.critical_path.partition_point(|part| part.end <= from);
    let segments = layout
        .critical_path
        .get(first..)
        .unwrap_or_default()
        .iter()
        .take_while(|part| part.start < to);
    let mut merged: Vec<CriticalSegment> = Vec::new();
    let end = layout.critical_path.last().map_or(0, |last| last.end).min(to);
    let min_ns = end.saturating_sub(from) / PATH_PARTS;
    // A short segment is removed as soon as the next one begins, to keep the list short.
    for part in segments {
        let row = layout.table.row_of[part.span as usize];
        let Some(row) = visible_position(visible, row) else {
            continue;
        };
        if let Some(last) = merged.last_mut()
            && last.row == row
            && part.start <= last.end
        {
            last.end = last.end.max(part.end);
            continue;
        }
        merged.pop_if(|last| last.end - last.start < min_ns);
        merged.push(CriticalSegment {
            row,
            start: part.start,
            end: part.end,
        });
    }
    merged.pop_if(|last| last.end - last.start < min_ns);
    let mut line: Vec<CriticalSegment> = Vec::with_capacity(merged.len());
    for segment in merged {
        match line.last_mut() {
            Some(last) if last.row == segment.row => last.end = segment.end,
            last => {
                if let Some(last) = last {
                    last.end = segment.start;
                }
                line.push(segment);
            }
        }
    }
    line
}
