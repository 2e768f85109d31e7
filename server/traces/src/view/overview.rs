//! Overview of a trace or a part of it: the dominant call for each level and column of the screen. Pure.
//!
//! - The result has at most `CELLS_MAX` cells, whatever the size of the trace.
//! - If several calls share a cell, it shows the one that takes most of its time, and the number of all.
//! - Time is limited, even if a million rows are as long as the trace.

use protocol::SpanId;
use protocol::api::rows::{CELLS_MAX, COLUMNS_MAX, Overview, OverviewQuery, Run};

use super::rows::{ResponseStrings, TraceLayout};
use crate::Error;
use crate::store::span_columns::NONE;

const COLUMNS_DEFAULT: u32 = 256;
const COLUMNS_MIN: u32 = 16;
/// Maximum number of levels on a screen.
const LEVELS_MAX: u32 = 64;
/// Maximum number of runs with names, at about 100 bytes each.
const NAMED_RUNS_MAX: usize = 2_048;
/// Maximum number of runs without names, to keep the response below 64 KB.
const RUNS_MAX: usize = 1_200;
/// Maximum number of cell updates. Above it, long rows only update the cells at their ends and in their middle.
const CELL_UPDATES_MAX: u64 = 24_000_000;

#[derive(Debug, Clone, Copy)]
struct Cell {
    /// Row that takes most of the cell's time.
    row: u32,
    ns: u64,
    calls: u32,
    failed: u32,
}

const EMPTY_CELL: Cell = Cell {
    row: NONE,
    ns: 0,
    calls: 0,
    failed: 0,
};

/// The requested range, with limits applied.
#[derive(Debug, Clone, Copy)]
struct Viewport {
    from: u64,
    to: u64,
    columns: u32,
    levels: u32,
}

impl Viewport {
    /// Returns the first and last column of a time range.
    fn columns(self, (start, end): (u64, u64)) -> (u32, u32) {
        let duration = u128::from(self.to - self.from);
        let column = |ns: u64| {
            let ns = u128::from(ns.clamp(self.from, self.to) - self.from);
            let column = ns * u128::from(self.columns) / duration;
            u32::try_from(column).unwrap_or(0).min(self.columns - 1)
        };
        (column(start), column(end.max(start + 1) - 1))
    }

    /// Returns the start of a column.
    fn start(self, column: u32) -> u64 {
        let duration = u128::from(self.to - self.from);
        let ns = duration * u128::from(column) / u128::from(self.columns);
        self.from + u64::try_from(ns).unwrap_or(0)
    }
}

/// Computes the overview.
pub(crate) fn overview(layout: &TraceLayout, query: &OverviewQuery) -> Result<Overview, Error> {
    let columns = query.columns.unwrap_or(COLUMNS_DEFAULT);
    if !(COLUMNS_MIN..=COLUMNS_MAX).contains(&columns) {
        return Err(Error::Query {
            field: "columns",
            value: columns.to_string(),
            expected: "number from 16 to 1024",
        });
    }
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
    let viewport = Viewport {
        from,
        to: query
            .to
            .unwrap_or_else(|| layout.duration_ns())
            .max(from.saturating_add(1)),
        columns,
        levels: depth.min(CELLS_MAX / columns).clamp(1, LEVELS_MAX),
    };
    let cells = accumulate(layout, viewport, rows, base);
    Ok(encode_overview(
        layout,
        viewport,
        &cells,
        depth,
        query.names.unwrap_or(false),
    ))
}

fn accumulate(layout: &TraceLayout, viewport: Viewport, rows: std::ops::Range<u32>, base: u32) -> Vec<Cell> {
    let TraceLayout {
        columns, tree, table, ..
    } = layout;
    let visible_rows = || {
        rows.clone().filter_map(|row| {
            let level = table.depth[row as usize] - base;
            let outer = table.outer(tree, row);
            let is_in = outer.1 >= viewport.from && outer.0 <= viewport.to && level < viewport.levels;
            is_in.then_some((row, level, outer))
        })
    };
    let work: u64 = visible_rows()
        .map(|(_, _, outer)| {
            let (first, last) = viewport.columns(outer);
            u64::from(last - first + 1)
        })
        .sum();
    let is_coarse = work > CELL_UPDATES_MAX;
    let mut cells = vec![EMPTY_CELL; (viewport.columns * viewport.levels) as usize];
    for (row, level, outer) in visible_rows() {
        let (first, last) = viewport.columns(outer);
        let failed = u32::from(table.has_failed(columns, row));
        let step = if is_coarse { ((last - first) / 2).max(1) } else { 1 };
        for column in (first..=last).step_by(step as usize) {
            let start = viewport.start(column);
            let end = viewport.start(column + 1);
            let ns = outer.1.min(end).saturating_sub(outer.0.max(start)).max(1);
            let cell = &mut cells[(level * viewport.columns + column) as usize];
            cell.calls += 1;
            cell.failed += failed;
            if ns > cell.ns {
                (cell.row, cell.ns) = (row, ns);
            }
        }
    }
    cells
}

fn encode_overview(
    layout: &TraceLayout,
    viewport: Viewport,
    cells: &[Cell],
    depth: u32,
    has_names: bool,
) -> Overview {
    let TraceLayout {
        columns, tree, table, ..
    } = layout;
    let mut strings = ResponseStrings::default();
    let mut levels: Vec<Vec<Run>> = Vec::with_capacity(viewport.levels as usize);
    let max = if has_names { NAMED_RUNS_MAX } else { RUNS_MAX };
    let mut runs = 0;
    for row_of_cells in cells.chunks(viewport.columns as usize) {
        let mut level: Vec<(Run, u32, u64)> = Vec::new();
        for (column, cell) in (0..).zip(row_of_cells) {
            if cell.row == NONE {
                continue;
            }
            let handler = strings.intern(layout, table.handler(columns, cell.row), false);
            if let Some((run, row, ns)) = level.last_mut()
                && run.at + run.len == column
                && (*row == cell.row || !has_names && run.handler == handler)
            {
                run.len += 1;
                run.calls = run.calls.max(cell.calls);
                run.failed = run.failed.max(cell.failed);
                if cell.ns > *ns {
                    (*row, *ns) = (cell.row, cell.ns);
                }
                continue;
            }
            let run = Run {
                at: column,
                len: 1,
                handler,
                calls: cell.calls,
                failed: cell.failed,
                label: None,
                span: None,
                outer: None,
            };
            level.push((run, cell.row, cell.ns));
        }
        runs += level.len();
        if runs > max {
            break;
        }
        let encoded = level.into_iter().map(|(mut run, row, _)| {
            if has_names {
                let span = table.span[row as usize] as usize;
                run.label = Some(strings.intern(layout, columns.name[span], true));
                run.span = Some(SpanId(columns.id[span]));
                run.outer = Some(table.outer(tree, row));
            }
            run
        });
        levels.push(encoded.collect());
    }
    Overview {
        from: viewport.from,
        to: viewport.to,
        columns: viewport.columns,
        depth,
        words: strings.strings,
        levels,
    }
}
