//! `RowTable`: the rows of a trace in the waterfall, one per call. Pure.
//!
//! - A client span and its only server span share one row, which shows the callee. So do a queued call and the
//!   span that stores its message.
//! - At least [`REPEATS_MIN`] consecutive calls of one function form a group. They are one level below the row of the
//!   group. A folded group still shows its first calls in which something has failed.
//! - Rows are in tree order.
//!
//! Not here: selection of the visible rows (`rows/visibility.rs`) and their encoding (`rows/window.rs`).

mod head;
mod layout;
mod visibility;
mod window;

use cleave_protocol::api::rows::{RowBar, RowKey};
use cleave_protocol::{Outcome, SpanId, SpanKind, Transport};

use super::tree::Tree;
use crate::store::span_columns::{NONE, SpanColumns};

pub(crate) use self::layout::{LayoutCache, TraceLayout};
pub(crate) use self::visibility::{FoldState, View};
pub(crate) use self::window::{ResponseStrings, window};

/// Minimum number of calls in a group. Fewer calls are as easy to read as their summary.
const REPEATS_MIN: u32 = 5;
/// Most failed calls that a folded group shows. More would defeat the folding, and the group has their number.
const FAILED_SHOWN_MAX: usize = 3;
/// Handler name of the queues.
const QUEUE: &str = "queue";
/// Marks the row of a group in the column `server`.
const GROUP: u32 = NONE - 1;

/// The rows, in columns.
#[derive(Debug, Default)]
pub(crate) struct RowTable {
    /// Span that identifies the row: the client span of a call, or the first call of a group.
    pub(crate) span: Vec<u32>,
    /// Server span, [`NONE`] or [`GROUP`].
    server: Vec<u32>,
    /// Parent row, or [`NONE`].
    pub(crate) parent: Vec<u32>,
    pub(crate) depth: Vec<u32>,
    /// Number of descendants. They directly follow the row.
    pub(crate) descendant_count: Vec<u32>,
    /// Row of each span.
    pub(crate) row_of: Vec<u32>,
    /// Summary of each group, sorted by row.
    groups: Vec<(u32, RepeatedCalls)>,
    /// The calls that stay visible while their group is folded, ascending.
    failed_in_groups: Vec<u32>,
}

/// Summary of a group of consecutive calls.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RepeatedCalls {
    pub(crate) count: u32,
    pub(crate) total_ns: u64,
    pub(crate) failed: u32,
    /// Most severe outcome of the calls.
    pub(crate) outcome: Outcome,
    /// Latest end of the calls.
    pub(crate) end: u64,
}

/// Rows before consecutive calls are grouped.
#[derive(Default)]
struct UngroupedRows {
    span: Vec<u32>,
    server: Vec<u32>,
    parent: Vec<u32>,
    depth: Vec<u32>,
    /// First row of the run that contains the row. The first row also has the length of the run, the others have 0.
    run: Vec<(u32, u32)>,
}

impl RowTable {
    /// Builds the rows of a tree.
    pub(crate) fn build(columns: &SpanColumns, tree: &Tree) -> Self {
        let mut row_of = vec![NONE; columns.len()];
        let ungrouped = ungrouped_rows(columns, tree, &mut row_of);
        let mut table = Self {
            row_of,
            ..Self::default()
        };
        let new_rows = table.group_runs(&ungrouped);
        for row in &mut table.row_of {
            if *row != NONE {
                *row = new_rows[*row as usize].0;
            }
        }
        table.descendant_count = vec![0; table.span.len()];
        for row in (0..table.span.len()).rev() {
            let below = table.descendant_count[row] + 1;
            if let Some(above) = table.descendant_count.get_mut(table.parent[row] as usize) {
                *above += below;
            }
        }
        let groups = (0..table.len() as u32).filter(|row| table.server[*row as usize] == GROUP);
        table.groups = groups
            .map(|row| (row, table.sum_group(columns, tree, row)))
            .collect();
        table.failed_in_groups = table.find_failed_in_groups(columns);
        table
    }

    /// Returns the first calls of each group that have failed, or have a failure below them.
    fn find_failed_in_groups(&self, columns: &SpanColumns) -> Vec<u32> {
        if self.groups.is_empty() {
            return Vec::new();
        }

        let mut has_failure = vec![false; self.len()];
        for row in (0..self.len()).rev() {
            has_failure[row] |= self.has_failed(columns, row as u32);
            if has_failure[row] && self.parent[row] != NONE {
                has_failure[self.parent[row] as usize] = true;
            }
        }

        let failed_calls = |(group, _): &(u32, RepeatedCalls)| {
            let failed = self.children(*group).filter(|call| has_failure[*call as usize]);
            failed.take(FAILED_SHOWN_MAX)
        };
        let mut calls: Vec<u32> = self.groups.iter().flat_map(failed_calls).collect();
        calls.sort_unstable();
        calls
    }

    pub(crate) fn len(&self) -> usize {
        self.span.len()
    }

    /// Returns the server span of a row.
    pub(crate) fn server(&self, row: u32) -> Option<u32> {
        Some(self.server[row as usize]).filter(|server| *server < GROUP)
    }

    /// Returns the summary if the row is a group.
    pub(crate) fn repeats(&self, row: u32) -> Option<RepeatedCalls> {
        if self.server[row as usize] != GROUP {
            return None;
        }
        let at = self.groups.binary_search_by_key(&row, |(row, _)| *row).ok()?;
        Some(self.groups[at].1)
    }

    pub(crate) fn key(&self, columns: &SpanColumns, row: u32) -> RowKey {
        RowKey {
            span: SpanId(columns.id[self.span[row as usize] as usize]),
            repeats: self.server[row as usize] == GROUP,
        }
    }

    /// Returns the span that gives a row its name and its handler. That of a group is the one of its first call.
    fn named_span(&self, columns: &SpanColumns, row: u32) -> usize {
        let row = row as usize + usize::from(self.server[row as usize] == GROUP);
        named_span(columns, self.span[row], self.server[row])
    }

    /// Returns the string index of the function or request.
    pub(crate) fn name(&self, columns: &SpanColumns, row: u32) -> u32 {
        columns.name[self.named_span(columns, row)]
    }

    /// Returns the string index of the callee.
    pub(crate) fn handler(&self, columns: &SpanColumns, row: u32) -> u32 {
        callee(columns, self.named_span(columns, row))
    }

    /// Returns the string index of the node that did the work. No node does that of an external call.
    pub(crate) fn node(&self, columns: &SpanColumns, row: u32) -> u32 {
        let at = self.named_span(columns, row);
        match columns.transport(at) {
            Some(Transport::External) => NONE,
            _ => columns.node[at],
        }
    }

    /// Returns start and end of the call as the caller sees it.
    pub(crate) fn outer(&self, tree: &Tree, row: u32) -> (u64, u64) {
        let at = self.span[row as usize] as usize;
        let end = self
            .repeats(row)
            .map_or_else(|| tree.end_ns(at), |repeats| repeats.end);
        (tree.offset_ns[at], end)
    }

    /// Returns start and end of the work in the callee.
    pub(crate) fn inner(&self, tree: &Tree, row: u32) -> Option<(u64, u64)> {
        let server = self.server(row)? as usize;
        let (start, end) = self.outer(tree, row);
        Some((
            tree.offset_ns[server].clamp(start, end),
            tree.end_ns(server).clamp(start, end),
        ))
    }

    pub(crate) fn bar(&self, columns: &SpanColumns, row: u32) -> RowBar {
        bar(columns, self.span[row as usize])
    }

    /// Returns the outcome of a call. The caller knows more of it than the callee, unless it has recorded a success.
    pub(crate) fn outcome(&self, columns: &SpanColumns, row: u32) -> Outcome {
        if let Some(repeats) = self.repeats(row) {
            return repeats.outcome;
        }

        let spans = std::iter::once(self.span[row as usize]).chain(self.server(row));
        let mut outcomes = spans.map(|span| columns.outcome(span as usize));
        outcomes.find(|outcome| !outcome.is_success()).unwrap_or_default()
    }

    /// Returns true for a call that a queue of Cleave has stored, and that therefore runs in another trace.
    pub(crate) fn runs_later(&self, columns: &SpanColumns, row: u32) -> bool {
        let at = self.named_span(columns, row);
        columns.kind(at) == SpanKind::Client
            && columns.transport(at) == Some(Transport::Queue)
            && columns.text(callee(columns, at)) != QUEUE
    }

    pub(crate) fn has_failed(&self, columns: &SpanColumns, row: u32) -> bool {
        let failed = |span: u32| columns.has_failed(span as usize);
        match self.repeats(row) {
            Some(repeats) => repeats.failed > 0,
            None => failed(self.span[row as usize]) || self.server(row).is_some_and(failed),
        }
    }

    /// Adds the rows and inserts the rows of groups. Returns the new index of each ungrouped row, and the number of
    /// levels it moved down.
    fn group_runs(&mut self, ungrouped: &UngroupedRows) -> Vec<(u32, u32)> {
        let mut new_rows: Vec<(u32, u32)> = Vec::with_capacity(ungrouped.span.len());
        for (row, span) in ungrouped.span.iter().enumerate() {
            let (mut parent, deeper) = match ungrouped.parent[row] {
                NONE => (NONE, 0),
                parent => new_rows[parent as usize],
            };
            let first = ungrouped.run[row].0 as usize;
            let is_run = ungrouped.run[first].1 >= REPEATS_MIN;
            if is_run {
                if first == row {
                    self.push(*span, GROUP, parent, ungrouped.depth[row] + deeper);
                }
                // The row of the group is directly before the first call.
                let group = if first == row { last_index(&self.span) } else { new_rows[first].0 - 1 };
                parent = group;
            }
            let deeper = deeper + u32::from(is_run);
            self.push(
                *span,
                ungrouped.server[row],
                parent,
                ungrouped.depth[row] + deeper,
            );
            new_rows.push((last_index(&self.span), deeper));
        }
        new_rows
    }

    fn push(&mut self, span: u32, server: u32, parent: u32, depth: u32) {
        self.span.push(span);
        self.server.push(server);
        self.parent.push(parent);
        self.depth.push(depth);
    }

    /// Returns the rows directly below a row.
    pub(crate) fn children(&self, row: u32) -> impl Iterator<Item = u32> {
        let after = move |row: u32| row + 1 + self.descendant_count[row as usize];
        let within = move |child: &u32| *child < after(row);
        std::iter::successors(Some(row + 1).filter(within), move |child| {
            Some(after(*child)).filter(within)
        })
    }

    /// Adds up the calls of a group.
    fn sum_group(&self, columns: &SpanColumns, tree: &Tree, group: u32) -> RepeatedCalls {
        let mut sum = RepeatedCalls::default();
        for row in self.children(group) {
            let (start, end) = self.outer(tree, row);
            sum.count += 1;
            sum.total_ns += end - start;
            sum.failed += u32::from(self.has_failed(columns, row));
            sum.outcome = sum.outcome.max(self.outcome(columns, row));
            sum.end = sum.end.max(end);
        }
        sum
    }
}

/// Returns the last index of a list that is not empty.
fn last_index(list: &[u32]) -> u32 {
    u32::try_from(list.len() - 1).unwrap_or(NONE)
}

/// Returns one row per call, in tree order, with runs of equal calls marked.
fn ungrouped_rows(columns: &SpanColumns, tree: &Tree, row_of: &mut [u32]) -> UngroupedRows {
    let mut ungrouped = UngroupedRows::default();
    // Last child row of each row, after an entry for rows without a parent.
    let mut last_children: Vec<u32> = vec![NONE];
    for span in &tree.order {
        let at = *span as usize;
        let above = tree.parent[at];
        let is_server = columns.kind(at) == SpanKind::Server
            || columns.kind(at) == SpanKind::Producer
                && above != NONE
                && bar(columns, above) == RowBar::Queued;
        if is_server
            && above != NONE
            && columns.kind(above as usize) == SpanKind::Client
            && tree.children(above as usize).len() == 1
        {
            let row = row_of[above as usize];
            row_of[at] = row;
            ungrouped.server[row as usize] = *span;
            continue;
        }
        let row = u32::try_from(ungrouped.span.len()).unwrap_or(NONE);
        let parent = if above == NONE { NONE } else { row_of[above as usize] };
        row_of[at] = row;
        ungrouped.span.push(*span);
        ungrouped.server.push(NONE);
        ungrouped.parent.push(parent);
        let depth = if parent == NONE { 0 } else { ungrouped.depth[parent as usize] + 1 };
        ungrouped.depth.push(depth);
        ungrouped.run.push((row, 1));
        last_children.push(NONE);
    }
    for row in 0..ungrouped.span.len() {
        let below = if ungrouped.parent[row] == NONE {
            0
        } else {
            ungrouped.parent[row] as usize + 1
        };
        let before = std::mem::replace(&mut last_children[below], u32::try_from(row).unwrap_or(NONE));
        if before != NONE && is_same_call(columns, &ungrouped, before as usize, row) {
            let first = ungrouped.run[before as usize].0;
            ungrouped.run[row] = (first, 0);
            ungrouped.run[first as usize].1 += 1;
        }
    }
    ungrouped
}

/// Returns true if two rows are calls of the same function. Enqueues never match, because each one leads to its own
/// trace.
fn is_same_call(columns: &SpanColumns, ungrouped: &UngroupedRows, one: usize, other: usize) -> bool {
    let call = |row: usize| {
        let at = named_span(columns, ungrouped.span[row], ungrouped.server[row]);
        (
            columns.name[at],
            callee(columns, at),
            bar(columns, ungrouped.span[row]),
        )
    };
    call(one) == call(other) && bar(columns, ungrouped.span[one]) != RowBar::Queued
}

/// Returns the server span of a call, whose name says more than `GET`. Without one, returns the span of the row.
fn named_span(columns: &SpanColumns, span: u32, server: u32) -> usize {
    let has_server = server < GROUP && columns.kind(server as usize) == SpanKind::Server;
    (if has_server { server } else { span }) as usize
}

fn callee(columns: &SpanColumns, at: usize) -> u32 {
    match columns.kind(at) {
        SpanKind::Client | SpanKind::Producer if columns.peer[at] != NONE => columns.peer[at],
        _ => columns.handler[at],
    }
}

fn bar(columns: &SpanColumns, span: u32) -> RowBar {
    let at = span as usize;
    match (columns.kind(at), columns.transport(at)) {
        (SpanKind::Producer, _) | (SpanKind::Client, Some(Transport::Queue)) => RowBar::Queued,
        (SpanKind::Client, Some(transport)) if transport.is_between_nodes() => RowBar::Remote,
        _ => RowBar::Solid,
    }
}

#[cfg(test)]
mod tests;
