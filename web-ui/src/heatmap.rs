//! Geometry of the heat map: cell positions, selections, and the filters and texts for them.
//!
//! A selection consists of whole cells, and its filters match the traces that these cells count. A drag along one axis
//! keeps the other filter. A selection that reaches the edge has no limit on that side.
//! The module has no UI code.

#[cfg(test)]
mod tests;

use cleave_protocol::api::heatmap::{Heatmap, HeatmapCell, TIME_STEPS_MS};
use cleave_protocol::api::search::{SearchCoverage, SearchSummary};
use cleave_protocol::api::traces::TraceQuery;

use crate::filters::TimeContext;
use crate::format;

/// Minimum extent of a drag to select along both axes, in px.
const AXIS_LOCK_DISTANCE: f64 = 7.0;
/// Number of shades of a cell.
pub const SHADES: u32 = 6;
/// Maximum number of rows of the table.
const TABLE_ROWS: u32 = 8;

/// Area of the cells, in px.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Plot {
    pub left: f64,
    pub top: f64,
    pub width: f64,
    pub height: f64,
    pub columns: u32,
    pub rows: u32,
}

impl Plot {
    /// Returns the left edge, top edge, width and height of a cell.
    pub fn cell(&self, column: u32, row: u32) -> [f64; 4] {
        let width = self.width / f64::from(self.columns.max(1));
        let height = self.height / f64::from(self.rows.max(1));
        let up = f64::from(self.rows.saturating_sub(row + 1));
        [
            self.left + width * f64::from(column),
            self.top + height * up,
            width,
            height,
        ]
    }

    /// Returns the cell at a point, or the nearest one.
    pub fn nearest(&self, (x, y): (f64, f64)) -> (u32, u32) {
        let at = |share: f64, count: u32| {
            (share * f64::from(count)).clamp(0.0, f64::from(count.max(1) - 1)) as u32
        };
        let column = at((x - self.left) / self.width.max(1.0), self.columns);
        let row = at(1.0 - (y - self.top) / self.height.max(1.0), self.rows);
        (column, row)
    }

    /// Returns true if the point is within the area of the cells.
    pub fn has(&self, (x, y): (f64, f64)) -> bool {
        (self.left..=self.left + self.width).contains(&x) && (self.top..=self.top + self.height).contains(&y)
    }

    /// Returns the selection of a drag between two points.
    pub fn selection(&self, from: (f64, f64), to: (f64, f64)) -> Selection {
        let a = self.nearest(from);
        let b = self.nearest(to);
        let mut selection = Selection::between(a, b);
        let wide = (to.0 - from.0).abs() >= AXIS_LOCK_DISTANCE;
        let tall = (to.1 - from.1).abs() >= AXIS_LOCK_DISTANCE;
        if wide && !tall {
            selection.rows = (0, self.rows.saturating_sub(1));
        }
        if tall && !wide {
            selection.columns = (0, self.columns.saturating_sub(1));
        }
        selection
    }
}

/// Rectangle of cells, with both corners included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Selection {
    pub columns: (u32, u32),
    pub rows: (u32, u32),
}

impl Selection {
    /// Creates a selection from two opposite corners.
    pub fn between(a: (u32, u32), b: (u32, u32)) -> Self {
        Self {
            columns: (a.0.min(b.0), a.0.max(b.0)),
            rows: (a.1.min(b.1), a.1.max(b.1)),
        }
    }

    fn has(&self, cell: &HeatmapCell) -> bool {
        (self.columns.0..=self.columns.1).contains(&cell.column)
            && (self.rows.0..=self.rows.1).contains(&cell.row)
    }
}

/// Returns the number of traces in a selection, and how many of them have a failed span.
pub fn count_traces(heatmap: &Heatmap, selection: Selection) -> (u64, u64) {
    let cells = heatmap.cells.iter().filter(|cell| selection.has(cell));
    cells.fold((0, 0), |(count, failed), cell| {
        (count + u64::from(cell.count), failed + u64::from(cell.failed))
    })
}

/// Returns the cell at a position, if it has traces.
pub fn cell_at(heatmap: &Heatmap, (column, row): (u32, u32)) -> Option<&HeatmapCell> {
    let at = heatmap
        .cells
        .binary_search_by_key(&(column, row), |cell| (cell.column, cell.row));
    at.ok().and_then(|at| heatmap.cells.get(at))
}

/// Returns the position of a cell in a newer heat map, or `None` if the columns or rows differ.
pub fn remap_cell(before: &Heatmap, now: &Heatmap, (column, row): (u32, u32)) -> Option<(u32, u32)> {
    if before.column_ms != now.column_ms || before.bounds_ns != now.bounds_ns || now.column_ms == 0 {
        return None;
    }
    let begins = column_start_ms(before, column).checked_sub(now.from_unix_ms)?;
    let column = u32::try_from(begins / now.column_ms).ok()?;
    (column < now.columns).then_some((column, row))
}

/// Returns the start of a column, in ms since the Unix epoch.
pub fn column_start_ms(heatmap: &Heatmap, column: u32) -> u64 {
    heatmap.from_unix_ms + u64::from(column) * heatmap.column_ms
}

fn row_bound_ns(heatmap: &Heatmap, row: u32) -> u64 {
    heatmap.bounds_ns.get(row as usize).copied().unwrap_or_default()
}

pub fn row_count(heatmap: &Heatmap) -> u32 {
    heatmap.bounds_ns.len().saturating_sub(1) as u32
}

/// Returns the query with the filters of a selection. An edge of the heat map keeps the previous limit.
pub fn with_selection(query: &TraceQuery, heatmap: &Heatmap, selection: Selection) -> TraceQuery {
    let mut query = query.clone();
    if selection.columns.0 > 0 {
        query.from = Some(column_start_ms(heatmap, selection.columns.0));
    }
    if selection.columns.1 + 1 < heatmap.columns {
        query.to = Some(column_start_ms(heatmap, selection.columns.1 + 1));
    }
    if selection.rows.0 > 0 {
        query.min_ms = None;
        query.min_us = Some(row_bound_ns(heatmap, selection.rows.0) / 1_000);
    }
    if selection.rows.1 + 1 < row_count(heatmap) {
        query.max_ms = None;
        query.max_us = Some(row_bound_ns(heatmap, selection.rows.1 + 1) / 1_000);
    }
    // Uses milliseconds if the value stays exact.
    for (us, ms) in [
        (&mut query.min_us, &mut query.min_ms),
        (&mut query.max_us, &mut query.max_ms),
    ] {
        if let Some(whole) = us.filter(|us| us % 1_000 == 0) {
            (*ms, *us) = (Some(whole / 1_000), None);
        }
    }
    query
}

/// Returns the shade of a count, from 1 to [`SHADES`]. The scale is logarithmic.
pub fn shade(count: u32, most: u32) -> u32 {
    let share = f64::from(count).ln_1p() / f64::from(most.max(1)).ln_1p();
    ((share * f64::from(SHADES)).ceil() as u32).clamp(1, SHADES)
}

/// Returns the largest number of traces in a cell.
pub fn max_count(heatmap: &Heatmap) -> u32 {
    heatmap
        .cells
        .iter()
        .map(|cell| cell.count)
        .max()
        .unwrap_or_default()
}

/// Returns the vertical position of a duration, in rows from the bottom.
pub fn row_position(heatmap: &Heatmap, ns: u64) -> f64 {
    let above = heatmap.bounds_ns.partition_point(|bound| *bound <= ns);
    let (Some(low), Some(high)) = (
        above.checked_sub(1).and_then(|at| heatmap.bounds_ns.get(at)),
        heatmap.bounds_ns.get(above),
    ) else {
        return if above == 0 { 0.0 } else { f64::from(row_count(heatmap)) };
    };
    let log = |ns: u64| (ns.max(1) as f64).ln();
    (above - 1) as f64 + (log(ns) - log(*low)) / (log(*high) - log(*low))
}

/// Returns the ticks of the duration axis: powers of ten and, if there is room, their multiples by 2 and 5.
pub fn duration_ticks(heatmap: &Heatmap, height: f64) -> Vec<(u64, f64)> {
    let (Some(low), Some(high)) = (heatmap.bounds_ns.first(), heatmap.bounds_ns.last()) else {
        return Vec::new();
    };
    let decades = ((*high).max(1) as f64 / (*low).max(1) as f64).log10().max(0.1);
    let factors: &[u64] = match height / decades {
        room if room > 90.0 => &[1, 2, 5],
        room if room > 42.0 => &[1, 3],
        _ => &[1],
    };
    let powers = (3..13).map(|power| 10_u64.pow(power));
    powers
        .flat_map(|power| factors.iter().map(move |factor| power * factor))
        .filter(|ns| (*low..=*high).contains(ns))
        .map(|ns| (ns, row_position(heatmap, ns)))
        .collect()
}

const DAY_MS: u64 = 86_400_000;
const WEEK_MS: u64 = 7 * DAY_MS;

/// Returns at most `most` ticks of the time axis, with their positions in columns.
pub fn time_ticks(heatmap: &Heatmap, most: usize, offset_min: i64) -> Vec<(u64, f64)> {
    let end = column_start_ms(heatmap, heatmap.columns);
    let span = end.saturating_sub(heatmap.from_unix_ms);
    let step = TIME_STEPS_MS
        .into_iter()
        .chain([WEEK_MS])
        .find(|step| span / step < most.max(1) as u64)
        .unwrap_or_else(|| span.max(1));
    // Aligns the ticks with local time, also in time zones with an offset of half an hour.
    let shift = (offset_min * 60_000).rem_euclid(86_400_000) as u64 % step;
    let first = (heatmap.from_unix_ms + shift).div_ceil(step) * step - shift;
    let marks = (0..most as u64).map(|n| first + n * step);
    marks
        .take_while(|ms| *ms < end)
        .map(|ms| {
            (
                ms,
                (ms - heatmap.from_unix_ms) as f64 / heatmap.column_ms.max(1) as f64,
            )
        })
        .collect()
}

/// Formats a tick of the time axis as precisely as the distance between ticks requires. The sentence above the heat map
/// has the whole date, and longer labels would overlap.
pub fn time_tick_label(unix_ms: u64, heatmap: &Heatmap, here: TimeContext) -> String {
    let span = column_start_ms(heatmap, heatmap.columns).saturating_sub(heatmap.from_unix_ms);
    let time = format::time_of_day(unix_ms, here.offset_min);
    let mut text = time.trim_end_matches('0').trim_end_matches('.').to_owned();
    if span > DAY_MS {
        text = format!("{} {text}", format::day_and_month(unix_ms, here.offset_min));
    }

    // Omits the seconds if the ticks are minutes apart.
    match (span > 1_200_000, text.strip_suffix(":00")) {
        (true, Some(short)) => short.to_owned(),
        _ => text,
    }
}

/// Summarizes a search, and names the traces that its heat map lacks.
pub fn sentence(summary: &SearchSummary, heatmap: &Heatmap, here: TimeContext) -> String {
    // An empty result does not tell whether other traces are stored.
    let text = match (summary.traces, summary.coverage) {
        (0, SearchCoverage::Searching) => "No traces found so far. Older ones are being searched.".to_owned(),
        (0, _) => "No traces found.".to_owned(),
        _ => summary.sentence(|ms| format::moment(ms, here.now_ms, here.offset_min)),
    };

    match heatmap.outside {
        0 => text,
        outside => format!(
            "{text} {} outside the time range of the chart.",
            format::plural(outside, "trace is", "traces are")
        ),
    }
}

pub fn describe_selection(heatmap: &Heatmap, selection: Selection, here: TimeContext) -> String {
    let moment = |ms| format::moment(ms, here.now_ms, here.offset_min);
    let (count, failed) = count_traces(heatmap, selection);
    let traces = match (count, failed) {
        (0, _) => "no trace".to_owned(),
        (count, 0) => format::plural(count, "trace", "traces"),
        (count, failed) => format!(
            "{}, {} with a failed span",
            format::plural(count, "trace", "traces"),
            format::count(failed)
        ),
    };
    format!(
        "{} to {}, {} to {}: {traces}",
        moment(column_start_ms(heatmap, selection.columns.0)),
        moment(column_start_ms(heatmap, selection.columns.1 + 1)),
        format::duration(row_bound_ns(heatmap, selection.rows.0)),
        format::duration(row_bound_ns(heatmap, selection.rows.1 + 1)),
    )
}

/// Time range of the heat map as a row of its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableRow {
    pub from_ms: u64,
    pub traces: u64,
    pub failed: u64,
    /// Duration range that contains the median.
    pub median_ns: (u64, u64),
}

/// Returns the heat map as a table with at most [`TABLE_ROWS`] rows.
pub fn table_rows(heatmap: &Heatmap) -> Vec<TableRow> {
    let step = heatmap.columns.div_ceil(TABLE_ROWS).max(1);
    let slices = (0..heatmap.columns).step_by(step as usize).map(|first| {
        let within = Selection {
            columns: (first, first + step - 1),
            rows: (0, u32::MAX),
        };
        let (traces, failed) = count_traces(heatmap, within);
        let mut by_row: Vec<(u32, u64)> = heatmap
            .cells
            .iter()
            .filter(|cell| within.has(cell))
            .map(|cell| (cell.row, u64::from(cell.count)))
            .collect();
        by_row.sort_unstable();
        let mut seen = 0;
        let middle = by_row.iter().find(|(_, count)| {
            seen += count;
            seen * 2 >= traces
        });
        let row = middle.map_or(0, |(row, _)| *row);
        TableRow {
            from_ms: column_start_ms(heatmap, first),
            traces,
            failed,
            median_ns: (row_bound_ns(heatmap, row), row_bound_ns(heatmap, row + 1)),
        }
    });
    slices.collect()
}
