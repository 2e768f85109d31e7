//! Heatmap of latency over time. Each cell has the number of its traces.
//!
//! - Column widths are common units of time (1, 2, 5, 10, 15 s …) and columns start at multiples of them. When traces
//!   arrive, the map therefore only grows at its end.
//! - Rows have a logarithmic scale. Their bounds are whole µs, so that a filter can select exactly the traces of a
//!   cell.
//! - The number of traces is limited. If the map was truncated, it says where.
//! - Traces with an unusual time or duration do not distort the scale ([`outliers`]).

mod outliers;

use std::collections::BTreeMap;

use cleave_common::statistics::{median, percentile};
use cleave_protocol::TraceId;
use cleave_protocol::api::heatmap::{
    COLUMNS_DEFAULT, HEATMAP_COLUMNS_MAX, HEATMAP_ROWS_MAX, Heatmap, HeatmapCell, HeatmapQuery, ROWS_DEFAULT,
    TIME_STEPS_MS,
};
use cleave_protocol::api::traces::TraceQuery;

use crate::query::scan::Scan;
use crate::{Error, check_range};

const DAY_MS: u64 = 86_400_000;
/// Rows per decade, the finest first.
const ROWS_PER_DECADE: [i32; 9] = [24, 12, 10, 8, 6, 5, 3, 2, 1];
/// Minimum number of rows. If all traces have the same duration, they appear in the middle.
const ROWS_MIN: i32 = 6;

/// The data of a trace that the map needs.
#[derive(Debug, Clone, Copy)]
struct Point {
    start_ms: u64,
    duration_ns: u64,
    has_failed: bool,
    trace_id: TraceId,
}

/// Returns the heatmap of the finished traces that a search has found.
pub(super) fn heatmap(
    scan: &Scan,
    query: &TraceQuery,
    size: HeatmapQuery,
    now_ms: u64,
) -> Result<Heatmap, Error> {
    let columns = check_range(
        "columns",
        size.columns.unwrap_or(COLUMNS_DEFAULT),
        1..=HEATMAP_COLUMNS_MAX,
    )?;
    let rows = check_range("rows", size.rows.unwrap_or(ROWS_DEFAULT), 1..=HEATMAP_ROWS_MAX)?;

    let mut points = Vec::from_iter(scan.finished_traces().map(|trace| Point {
        start_ms: trace.summary.start_unix_ns / 1_000_000,
        duration_ns: trace.summary.duration_ns,
        has_failed: trace.summary.errors > 0,
        trace_id: trace.summary.trace_id,
    }));
    let found = points.len();
    let range = (query.from, query.to);
    if range == (None, None) {
        outliers::keep_one_period(&mut points, now_ms, columns);
    }

    Ok(Heatmap {
        outside: (found - points.len()) as u64,
        cut_unix_ms: scan.searched_to_unix_ns().map(|ns| ns / 1_000_000),
        ..build_heatmap(&points, range, columns, rows)
    })
}

/// Builds the map from points, which are sorted from new to old. `range` is the requested time range.
fn build_heatmap(points: &[Point], range: (Option<u64>, Option<u64>), columns: u32, rows: u32) -> Heatmap {
    let starts = points.iter().map(|point| point.start_ms);
    let (Some(first), Some(last)) = (starts.clone().min(), starts.max()) else {
        return Heatmap::default();
    };
    // The requested range is always shown completely, and extended if there are traces outside it.
    let first = range.0.unwrap_or(first).min(first);
    let last = range.1.map_or(last, |to| to.saturating_sub(1).max(last));
    let (from_unix_ms, column_ms, columns) = column_layout(first, last, columns);
    let mut durations: Vec<u64> = points.iter().map(|point| point.duration_ns).collect();
    durations.sort_unstable();
    let bounds_ns = outliers::row_bounds_with_outliers(&durations, rows);
    let mut cells: BTreeMap<(u32, u32), HeatmapCell> = BTreeMap::new();
    for point in points {
        let column = ((point.start_ms - from_unix_ms) / column_ms) as u32;
        let row = bounds_ns
            .partition_point(|bound| *bound <= point.duration_ns)
            .clamp(1, bounds_ns.len() - 1) as u32
            - 1;
        let cell = cells.entry((column, row)).or_insert(HeatmapCell {
            column,
            row,
            count: 0,
            failed: 0,
            exemplar: point.trace_id,
        });
        cell.count += 1;
        if point.has_failed {
            // The exemplar is the newest failed trace or, without failures, the newest trace.
            if cell.failed == 0 {
                cell.exemplar = point.trace_id;
            }
            cell.failed += 1;
        }
    }
    Heatmap {
        from_unix_ms,
        column_ms,
        columns,
        cells: cells.into_values().collect(),
        traces: points.len() as u64,
        failed: points.iter().filter(|point| point.has_failed).count() as u64,
        p50_ns: median(&mut durations),
        p99_ns: percentile(&mut durations, 990),
        max_ns: percentile(&mut durations, 1_000),
        bounds_ns,
        cut_unix_ms: None,
        outside: 0,
    }
}

/// Returns the start of the first column, the column width and the number of columns.
fn column_layout(first: u64, last: u64, max: u32) -> (u64, u64, u32) {
    let max = u64::from(max);
    let count = |width: u64| last / width - first / width + 1;
    let mut widths = [10, 20, 50].into_iter().chain(TIME_STEPS_MS).chain([2 * DAY_MS]);
    let known = widths.find(|width| count(*width) <= max);
    let width = known.unwrap_or_else(|| {
        // A range of this many days touches at most one more column.
        let days = (last - first) / DAY_MS / max + 1;
        (days..)
            .map_while(|days| days.checked_mul(DAY_MS))
            .find(|width| count(*width) <= max)
            .unwrap_or(u64::MAX)
    });
    (first / width * width, width, count(width) as u32)
}

/// Returns the bounds of the rows for this range of durations, in whole µs.
fn row_bounds(shortest: u64, longest: u64, max: u32) -> Vec<u64> {
    let us = |ns: u64| (ns as f64 / 1e3).max(1.0);
    let max = i32::try_from(max).unwrap_or(i32::MAX);
    let ends = |steps: i32| {
        let place = |ns: u64| (us(ns).log10() * f64::from(steps) + 1e-9).floor() as i32;
        (place(shortest), place(longest) + 1)
    };
    let is_valid = |steps: &i32| {
        let (low, high) = ends(*steps);
        high - low <= max
    };
    let steps = ROWS_PER_DECADE.into_iter().find(is_valid).unwrap_or(1);
    let (mut low, mut high) = ends(steps);
    let lacks = (ROWS_MIN.min(max) - (high - low)).max(0);
    low = (low - lacks / 2).max(0);
    high = high.max(low + ROWS_MIN.min(max));
    // If there are more decades than rows, the top row contains the rest.
    high = high.min(low.saturating_add(max));
    // Rounded to two digits, so that filters made from the bounds are readable.
    let bound = |step: i32| {
        let us = 10f64.powf(f64::from(step) / f64::from(steps));
        let unit = 10f64.powf((us.log10() + 1e-9).floor() - 1.0).max(1.0);
        ((us / unit).round() * unit) as u64 * 1_000
    };
    let mut bounds: Vec<u64> = (low..=high).map(bound).collect();
    bounds.dedup();
    bounds
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(start_ms: u64, duration_us: u64, has_failed: bool) -> Point {
        Point {
            start_ms,
            duration_ns: duration_us * 1_000,
            has_failed,
            trace_id: TraceId(u128::from(start_ms) << 32 | u128::from(duration_us)),
        }
    }

    #[test]
    fn cell_bounds_contain_their_traces() {
        // Ranges from µs to minutes, and from a second to months.
        for (spread_ms, longest_us) in [(900, 40), (61_000, 2_500), (86_400_000 * 200, 90_000_000)] {
            let mut points: Vec<Point> = (0..500_u64)
                .map(|n| {
                    let start = 1_790_000_000_000 + n * 7_919 % 500 * spread_ms / 500;
                    point(start, 3 + n * 104_729 % longest_us, n % 7 == 0)
                })
                .collect();
            points.sort_by_key(|point| std::cmp::Reverse(point.start_ms));
            let map = build_heatmap(&points, (None, None), 96, 24);
            assert!((1..=96).contains(&map.columns), "{}", map.columns);
            assert!((2..=25).contains(&map.bounds_ns.len()), "{:?}", map.bounds_ns);
            assert!(
                map.bounds_ns.is_sorted_by(|a, b| a < b) && map.bounds_ns.iter().all(|ns| ns % 1_000 == 0)
            );
            assert_eq!(map.from_unix_ms % map.column_ms, 0);
            let sum = |of: fn(&HeatmapCell) -> u32| map.cells.iter().map(of).sum::<u32>();
            assert_eq!((sum(|cell| cell.count), sum(|cell| cell.failed)), (500, 72));
            for cell in &map.cells {
                let from = map.from_unix_ms + u64::from(cell.column) * map.column_ms;
                let row = cell.row as usize;
                let low = map.bounds_ns[row];
                let high = map.bounds_ns[row + 1];
                let its: Vec<&Point> = points
                    .iter()
                    .filter(|point| (from..from + map.column_ms).contains(&point.start_ms))
                    .filter(|point| (low..high).contains(&point.duration_ns))
                    .collect();
                assert_eq!(its.len(), cell.count as usize, "{cell:?}");
                let newest = its.iter().find(|point| point.has_failed).unwrap_or(&its[0]);
                assert_eq!(cell.exemplar, newest.trace_id, "failures come first");
            }
        }
    }

    #[test]
    fn column_widths_are_round_times() {
        let widths = [(0, 95), (0, 9_000), (3, 61_000), (0, 86_400_000 * 400)]
            .map(|(first, last)| column_layout(first, last, 96));
        assert_eq!(widths.map(|(_, width, _)| width), [10, 100, 1_000, 5 * DAY_MS]);
        assert_eq!(widths[2], (0, 1_000, 62));
        // The same traces and one more: no column moves.
        assert_eq!(column_layout(3, 62_001, 96).1, 1_000);
        assert_eq!(column_layout(7 * DAY_MS, u64::MAX / 1_000_000, 1).2, 1);
    }

    #[test]
    fn covers_requested_time_range() {
        let points = [point(60_500, 1_300, false)];
        let map = build_heatmap(&points, (Some(30_000), Some(90_000)), 60, 24);
        assert_eq!(
            (map.from_unix_ms, map.column_ms, map.columns),
            (30_000, 1_000, 60)
        );
        assert_eq!(map.cells.len(), 1);
        assert!(map.bounds_ns.len() as i32 > ROWS_MIN, "{:?}", map.bounds_ns);
        assert_eq!(
            (map.p50_ns, map.p99_ns, map.max_ns),
            (1_300_000, 1_300_000, 1_300_000)
        );
        assert_eq!(build_heatmap(&[], (None, None), 96, 24), Heatmap::default());
    }

    #[test]
    fn few_rows_cover_all_latencies() {
        let points = [point(2, 90_000_000, true), point(1, 0, false)];
        let map = build_heatmap(&points, (None, None), 1, 1);
        assert_eq!((map.columns, map.cells.len()), (1, 1));
        assert_eq!((map.cells[0].count, map.cells[0].failed), (2, 1));
    }
}
