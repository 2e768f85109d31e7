//! `heatmap`: latency over time as a heatmap of the traces that match filters and a query.

use serde::{Deserialize, Serialize};

use crate::trace::TraceId;

/// Round lengths of time up to a day, in ms: for the widths of columns and the distances between ticks.
pub const TIME_STEPS_MS: [u64; 21] = [
    100, 200, 500, 1_000, 2_000, 5_000, 10_000, 15_000, 30_000, 60_000, 120_000, 300_000, 600_000, 900_000,
    1_800_000, 3_600_000, 7_200_000, 10_800_000, 21_600_000, 43_200_000, 86_400_000,
];
/// Maximum number of columns.
pub const HEATMAP_COLUMNS_MAX: u32 = 240;
/// Default maximum number of columns.
pub const COLUMNS_DEFAULT: u32 = 96;
/// Maximum number of rows.
pub const HEATMAP_ROWS_MAX: u32 = 60;
/// Default maximum number of rows.
pub const ROWS_DEFAULT: u32 = 24;

/// Parameters of `heatmap` in addition to the filters of `traces` (`TraceQuery` without paging).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields)]
pub struct HeatmapQuery {
    /// Maximum number of columns, 1 to [`HEATMAP_COLUMNS_MAX`].
    pub columns: Option<u32>,
    /// Maximum number of rows, 1 to [`HEATMAP_ROWS_MAX`].
    pub rows: Option<u32>,
}

/// Response of `heatmap`. Columns are time ranges of equal length; rows are duration ranges with a nearly constant ratio.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Heatmap {
    /// Start of the first column, a multiple of `column_ms`.
    pub from_unix_ms: u64,
    /// Length of a column.
    pub column_ms: u64,
    /// Number of columns; 0 without traces.
    pub columns: u32,
    /// Lower bound of each row, ascending, followed by the upper bound of the last one.
    pub bounds_ns: Vec<u64>,
    /// Non-empty cells, sorted by column and row.
    pub cells: Vec<HeatmapCell>,
    /// Number of traces that were counted.
    pub traces: u64,
    /// Number of these traces with a failure.
    pub failed: u64,
    /// Median duration.
    pub p50_ns: u64,
    /// 99th percentile of the duration.
    pub p99_ns: u64,
    /// Maximum duration.
    pub max_ns: u64,
    /// Start of the last trace that was read, if the limit for one response was reached. Traces that arrived earlier
    /// are not counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_unix_ms: Option<u64>,
    /// Number of traces that are not counted because their start is far from all others. They would squeeze the others
    /// into one column. Use `from` and `to` to see them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub outside: u64,
}

#[cfg_attr(
    target_pointer_width = "64",
    expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")
)]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// A cell with at least one trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HeatmapCell {
    /// Index of the column.
    pub column: u32,
    /// Index of the row, shortest durations first.
    pub row: u32,
    /// Number of traces in this cell.
    pub count: u32,
    /// Number of these traces with a failure.
    pub failed: u32,
    /// Example: the newest failed trace, else the newest one.
    pub exemplar: TraceId,
}
