//! Selects the visible rows of a trace by fold state, minimum duration, focus and search. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use cleave_protocol::api::rows::{ROWS_DEFAULT, ROWS_MAX, RowKey, RowsQuery, TOGGLED_MAX};

use super::{GROUP, RowTable};
use crate::store::span_columns::{NONE, SpanColumns};
use crate::view::tree::Tree;
use crate::{Error, check_range};

/// Fold state and filters. Equal states have the same visible rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct FoldState {
    /// Rows that are not in their initial fold state.
    pub(crate) toggled: BTreeSet<RowKey>,
    /// Rows at this depth or deeper are initially folded.
    pub(crate) level: Option<u32>,
    pub(crate) min_ns: u64,
    pub(crate) focus: Option<u64>,
    /// Rows that a search has found, ascending. Only these and their ancestors are visible.
    pub(crate) matches: Option<Arc<[u32]>>,
}

/// A parsed query for rows.
#[derive(Debug, Clone)]
pub(crate) struct View {
    pub(crate) folds: FoldState,
    pub(crate) at: Option<u64>,
    pub(crate) count: usize,
    pub(crate) reveal: Option<u64>,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) has_head: bool,
}

impl View {
    /// Parses and checks a query.
    pub(crate) fn from_query(query: &RowsQuery) -> Result<Self, Error> {
        let count = check_range("count", query.count.unwrap_or(ROWS_DEFAULT), 1..=ROWS_MAX)?;
        let text = query.collapsed.as_deref().unwrap_or_default();
        let keys: Result<BTreeSet<RowKey>, _> = text
            .split(',')
            .filter(|key| !key.is_empty())
            .map(str::parse)
            .collect();
        let toggled = keys.ok().filter(|keys| keys.len() <= TOGGLED_MAX);
        let Some(toggled) = toggled else {
            let expected = "comma-separated list of at most 500 spans";
            return Err(Error::query("collapsed", format_args!("{text:.80}"), expected));
        };
        Ok(Self {
            folds: FoldState {
                toggled,
                level: query.level,
                min_ns: query.min_ns.unwrap_or(0),
                focus: query.focus.map(|span| span.0),
                // The search needs the store.
                matches: None,
            },
            at: query.at,
            count: count as usize,
            reveal: query.reveal.map(|span| span.0),
            from: query.from.unwrap_or(0),
            to: query.to.unwrap_or(u64::MAX),
            has_head: query.head.unwrap_or(false),
        })
    }
}

impl RowTable {
    /// Returns true if a row is initially folded: it is deep enough, or a group. Groups do not hide what was searched.
    fn is_initially_folded(&self, row: usize, folds: &FoldState) -> bool {
        self.server[row] == GROUP && folds.matches.is_none()
            || self.descendant_count[row] > 0 && folds.level.is_some_and(|level| self.depth[row] >= level)
    }

    /// Returns true if a row hides its descendants, except for the failed calls of a group.
    pub(crate) fn is_folded(&self, row: usize, folds: &FoldState, toggled: &[u32]) -> bool {
        self.is_initially_folded(row, folds) != toggled.binary_search(&(row as u32)).is_ok()
    }

    /// Returns true if the parent of a row is folded, unless the row is a failed call of a group.
    fn is_folded_away(&self, row: u32, folds: &FoldState, toggled: &[u32]) -> bool {
        let parent = self.parent[row as usize];
        parent != NONE
            && self.is_folded(parent as usize, folds, toggled)
            && self.failed_in_groups.binary_search(&row).is_err()
    }

    /// Returns the rows that are not in their initial fold state, sorted.
    pub(crate) fn toggled(&self, folds: &FoldState, find: impl Fn(u64) -> u32) -> Vec<u32> {
        let mut rows: Vec<u32> = folds
            .toggled
            .iter()
            .filter_map(|key| self.row_of_key(find(key.span.0), key.repeats))
            .collect();
        rows.sort_unstable();
        rows
    }

    fn row_of_key(&self, span: u32, repeats: bool) -> Option<u32> {
        let row = *self.row_of.get(span as usize)?;
        if !repeats {
            return Some(row);
        }
        let group = row.checked_sub(1)?;
        (self.server[group as usize] == GROUP).then_some(group)
    }

    /// Returns the visible rows, ascending.
    pub(crate) fn visible_rows(
        &self,
        tree: &Tree,
        folds: &FoldState,
        focus: Option<u32>,
        toggled: &[u32],
    ) -> Vec<u32> {
        let (mut row, end) = match focus {
            Some(row) => (
                row as usize,
                row as usize + 1 + self.descendant_count[row as usize] as usize,
            ),
            None => (0, self.len()),
        };
        let mut visible = Vec::with_capacity(if folds.level.is_none() { end - row } else { 0 });
        while row < end {
            let below = self.descendant_count[row] as usize;
            let is_short = folds.min_ns > 0 && {
                let (start, end) = self.outer(tree, row as u32);
                end - start < folds.min_ns && Some(row as u32) != focus
            };
            let lacks_match = folds.matches.as_ref().is_some_and(|matches| {
                let next = matches.partition_point(|found| (*found as usize) < row);
                matches
                    .get(next)
                    .is_none_or(|found| *found as usize > row + below)
            });
            let is_folded_away = Some(row as u32) != focus && self.is_folded_away(row as u32, folds, toggled);
            if is_short || is_folded_away || lacks_match && !visible.is_empty() {
                row += 1 + below;
                continue;
            }
            visible.push(row as u32);
            row += 1;
        }
        visible
    }

    /// Returns the folded ancestors that hide a row.
    pub(crate) fn folded_ancestors(
        &self,
        columns: &SpanColumns,
        row: u32,
        folds: &FoldState,
        toggled: &[u32],
    ) -> Vec<RowKey> {
        let mut hiding = Vec::new();
        let mut at = row;
        while at != NONE && hiding.len() < TOGGLED_MAX {
            let above = self.parent[at as usize];
            if self.is_folded_away(at, folds, toggled) {
                hiding.push(self.key(columns, above));
            }
            at = above;
        }
        hiding
    }

    /// Returns for each row its position among the visible ones, or the position of its nearest visible ancestor.
    pub(crate) fn visible_positions(&self, visible: &[u32]) -> Vec<u32> {
        let mut positions = vec![NONE; self.len()];
        for (place, row) in visible.iter().enumerate() {
            positions[*row as usize] = place as u32;
        }
        for row in 0..positions.len() {
            let parent = self.parent[row];
            if positions[row] == NONE && parent != NONE {
                positions[row] = positions[parent as usize];
            }
        }
        positions
    }
}
