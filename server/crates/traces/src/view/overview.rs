//! Overview of a trace or a part of it: its calls by level and column of the screen. Pure.
//!
//! - The result has at most `CELLS_MAX` cells, whatever the size of the trace.
//! - A call that starts while another one runs is below that, with an empty level between them. The last level has
//!   all calls that find no room.
//! - Calls without a column of their own join the run before them. It shows the longest call, and the number of all.

use std::ops::Range;

use cleave_protocol::api::rows::{CELLS_MAX, COLUMNS_MAX, Overview, OverviewQuery, Run};

use super::rows::{ResponseStrings, TraceLayout};
use crate::{Error, check_range};

const COLUMNS_DEFAULT: u32 = 256;
const COLUMNS_MIN: u32 = 16;
/// Maximum number of levels on a screen.
const LEVELS_MAX: u32 = 64;
/// Maximum number of runs with names, at about 100 bytes each.
const NAMED_RUNS_MAX: usize = 2_048;
/// Maximum number of runs without names, to keep the response below 64 KB.
const RUNS_MAX: usize = 1_200;

/// Start, end and row of a call.
type Call = (u64, u64, u32);

/// Computes the overview.
pub(crate) fn overview(layout: &TraceLayout, query: &OverviewQuery) -> Result<Overview, Error> {
    let columns = query.columns.unwrap_or(COLUMNS_DEFAULT);
    check_range("columns", columns, COLUMNS_MIN..=COLUMNS_MAX)?;
    let focus = query.focus.and_then(|span| layout.row_of_span(span.0));
    let (rows, base) = match focus {
        Some(row) => (
            row..row + 1 + layout.table.descendant_count[row as usize],
            layout.table.depth[row as usize],
        ),
        None => (0..layout.table.len() as u32, 0),
    };
    let depths = rows.clone().map(|row| layout.table.depth[row as usize] - base);
    let depth = depths.max().map_or(0, |depth| depth + 1);
    let from = query.from.unwrap_or(0);
    let to = query.to.unwrap_or_else(|| layout.duration_ns());
    let mut overview = Overview {
        from,
        to: to.max(from.saturating_add(1)),
        columns,
        depth,
        words: Vec::new(),
        levels: Vec::new(),
    };
    let has_names = query.names == Some(true);
    let mut strings = ResponseStrings::default();
    let mut count = 0;
    for mut calls in levels(layout, rows, (CELLS_MAX / columns).min(LEVELS_MAX) as usize) {
        calls.retain(|(start, end, _)| *end >= from && *start <= overview.to);
        calls.sort_unstable();
        let runs = runs(layout, &overview, &calls, has_names, &mut strings);
        count += runs.len();
        if count > if has_names { NAMED_RUNS_MAX } else { RUNS_MAX } {
            break;
        }
        overview.levels.push(runs);
    }
    overview.words = strings.strings;
    Ok(overview)
}

/// Distributes rows over levels, so that the calls of a level do not overlap.
fn levels(layout: &TraceLayout, rows: Range<u32>, levels_max: usize) -> Vec<Vec<Call>> {
    let mut levels: Vec<Vec<Call>> = Vec::new();
    let mut ends = vec![0; levels_max];
    let mut level_of: Vec<usize> = Vec::new();
    for row in rows.clone() {
        let (start, end) = layout.table.outer(&layout.tree, row);
        let parent = layout.table.parent[row as usize].wrapping_sub(rows.start);
        let highest = level_of.get(parent as usize).map_or(0, |level| level + 1);
        let busy = (highest..levels.len()).rfind(|level| ends[*level] > start);
        let level = busy.map_or(highest, |level| level + 2).min(levels_max - 1);
        ends[level] = end.max(ends[level]);
        level_of.push(level);
        levels.resize(levels.len().max(level + 1), Vec::new());
        levels[level].push((start, end, row));
    }
    levels
}

/// Returns the runs of a level. Its calls are sorted by start.
fn runs(
    layout: &TraceLayout,
    view: &Overview,
    calls: &[Call],
    has_names: bool,
    strings: &mut ResponseStrings,
) -> Vec<Run> {
    let TraceLayout { columns, table, .. } = layout;
    let column = |ns: u64| {
        let scaled = u128::from(ns.saturating_sub(view.from)) * u128::from(view.columns);
        (scaled / u128::from((view.to - view.from).max(1))).min(u128::from(view.columns - 1)) as u32
    };
    // The columns and the calls of each run.
    let mut runs: Vec<(Range<u32>, Vec<Call>)> = Vec::new();
    for &(start, end, row) in calls {
        let call = (start, end, row);
        let first = column(start);
        let after = column(end.saturating_sub(1).max(start)) + 1;
        match runs.last_mut() {
            Some((taken, calls))
                if after <= taken.end
                    || !has_names
                        && first <= taken.end
                        && table.handler(columns, calls[0].2) == table.handler(columns, row) =>
            {
                taken.end = taken.end.max(after);
                calls.push(call);
            }
            last => {
                let free = last.map_or(0, |(taken, _)| taken.end);
                runs.push((first.max(free)..after, vec![call]));
            }
        }
    }
    let encode = |(taken, calls): (Range<u32>, Vec<Call>)| {
        let &(start, end, row) = calls.iter().max_by_key(|(start, end, _)| end - start)?;
        Some(Run {
            at: taken.start,
            len: taken.end - taken.start,
            handler: strings.intern(layout, table.handler(columns, row), false),
            calls: calls.len() as u32,
            failed: calls
                .iter()
                .filter(|call| table.has_failed(columns, call.2))
                .count() as u32,
            label: has_names.then(|| strings.intern(layout, table.name(columns, row), true)),
            span: has_names.then(|| table.key(columns, row).span),
            outer: has_names.then_some((start, end)),
        })
    };
    runs.into_iter().filter_map(encode).collect()
}
