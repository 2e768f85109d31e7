//! Tests of degenerate traces. Every span still has a row, windows have no gaps, and responses stay within their size.

use cleave_protocol::api::rows::{OverviewQuery, WINDOW_BYTES_MAX};

use super::*;
use crate::view::overview::overview;

/// Maximum size of an overview response.
const OVERVIEW_BYTES_MAX: usize = 128 << 10;
/// Number of windows that are checked from the start.
const WINDOWS: usize = 4;
const HOUR_NS: u64 = 3_600_000_000_000;

/// Checks all views of a trace. Returns its layout and the number of rows in the initial fold state.
fn check_all_views(spans: &[Span]) -> (TraceLayout, u64) {
    let layout = compute_layout(spans);
    assert_eq!(layout.tree.order.len(), spans.len());
    assert!(
        layout.table.row_of.iter().all(|row| *row != NONE),
        "each has its row"
    );
    let total = check_windows(&layout);
    check_overview(&layout);
    check_critical_path(&layout);
    (layout, total)
}

/// Checks consecutive windows from the start, and the last ones.
fn check_windows(layout: &TraceLayout) -> u64 {
    let mut at = 0;
    let mut total = 0;
    for turn in 0..WINDOWS {
        let rows = get_window(
            layout,
            RowsQuery {
                at: Some(at),
                count: Some(500),
                ..RowsQuery::default()
            },
        );
        let bytes = serde_json::to_vec(&rows).unwrap().len();
        assert!(bytes <= WINDOW_BYTES_MAX, "{bytes} bytes");
        assert_eq!(rows.at, at);
        assert!(rows.rows.len() == 500 || at + rows.rows.len() as u64 == rows.total);
        let ends = rows.rows.iter().all(|row| row.outer.0 <= row.outer.1);
        assert!(ends, "no row ends before it begins");
        total = rows.total;
        at = match turn {
            2 => total.saturating_sub(3),
            _ => at + rows.rows.len() as u64,
        };
    }
    let last = RowsQuery {
        reveal: Some(SpanId(layout.columns.id[layout.columns.len() - 1])),
        ..RowsQuery::default()
    };
    assert!(
        get_window(layout, last).revealed.is_some(),
        "each span can be gone to"
    );
    total
}

fn check_overview(layout: &TraceLayout) {
    for names in [None, Some(true)] {
        let query = OverviewQuery {
            columns: Some(512),
            names,
            ..OverviewQuery::default()
        };
        let response = overview(layout, &query).unwrap();
        for level in &response.levels {
            let ends = level
                .windows(2)
                .all(|runs| runs[0].at + runs[0].len <= runs[1].at);
            assert!(ends && level.iter().all(|run| run.at + run.len <= response.columns));
        }
        let bytes = serde_json::to_vec(&response).unwrap().len();
        assert!(names.is_some() || bytes <= OVERVIEW_BYTES_MAX, "{bytes} bytes");
    }
}

/// Checks that the critical path covers the root's duration exactly once.
fn check_critical_path(layout: &TraceLayout) {
    let Some(root) = layout.tree.root else { return };
    let sum: u64 = layout
        .critical_path
        .iter()
        .map(|part| part.end - part.start)
        .sum();
    assert_eq!(sum, layout.tree.duration_ns[root]);
    assert!(
        layout
            .critical_path
            .windows(2)
            .all(|parts| parts[0].end <= parts[1].start)
    );
}

#[test]
fn cycle_of_ten_thousand_parents() {
    let spans: Vec<Span> = (1..=10_000)
        .map(|id| call_span(id, id % 10_000 + 1, SpanKind::Internal, (id, id + 5)))
        .collect();
    let (layout, total) = check_all_views(&spans);
    assert_eq!((layout.tree.orphans, total), (0, 10_000));
}

#[test]
fn groups_200k_equal_calls_into_one_expandable_row() {
    let mut spans = vec![call_span(1, 0, SpanKind::Internal, (0, 3_000_000))];
    spans.extend((2..=200_000).map(|id| call_span(id, 1, SpanKind::Client, (id * 10, id * 10 + 8))));
    let (layout, total) = check_all_views(&spans);
    assert_eq!(total, 2, "the root, and the row that stands for the others");
    let group = get_window(&layout, RowsQuery::default()).rows[1].key;
    let opened = get_window(
        &layout,
        RowsQuery {
            collapsed: Some(group.to_string()),
            at: Some(150_000),
            ..RowsQuery::default()
        },
    );
    assert_eq!((opened.total, opened.rows.len()), (200_001, 100));
}

#[test]
fn pages_through_200k_different_children() {
    let mut spans = vec![call_span(1, 0, SpanKind::Internal, (0, 3_000_000))];
    spans.extend((2..=200_000u64).map(|id| {
        let mut child = call_span(id, 1, SpanKind::Internal, (id * 10, id * 10 + 8));
        child.name = if id % 2 == 0 { "even" } else { "odd" }.into();
        child
    }));
    let (_, total) = check_all_views(&spans);
    assert_eq!(total, 200_000);
}

#[test]
fn ten_thousand_levels() {
    let spans: Vec<Span> = (1..=10_000)
        .map(|id| call_span(id, id - 1, SpanKind::Internal, (id, 40_000 - id)))
        .collect();
    let (layout, total) = check_all_views(&spans);
    assert_eq!(total, 10_000);
    let response = overview(&layout, &OverviewQuery::default()).unwrap();
    assert_eq!(response.depth, 10_000);
    assert!(response.levels.len() <= 64);
}

#[test]
fn aligns_clocks_that_differ_by_hours() {
    let mut behind = call_span(3, 2, SpanKind::Server, (0, 60));
    behind.start_unix_ns = 1;
    let mut ahead = call_span(5, 4, SpanKind::Server, (0, 60));
    ahead.start_unix_ns += 5 * HOUR_NS;
    ahead.node = NodeName::parse("cart").unwrap();
    let (layout, _) = check_all_views(&[
        call_span(1, 0, SpanKind::Internal, (0, 1_000)),
        call_span(2, 1, SpanKind::Client, (100, 200)),
        behind,
        call_span(4, 1, SpanKind::Client, (300, 400)),
        ahead,
    ]);
    assert_eq!(
        layout.duration_ns(),
        1_000,
        "hours of difference make no hours of trace"
    );
    let rows = get_window(&layout, RowsQuery::default()).rows;
    assert_eq!(
        (rows[1].inner, rows[2].inner),
        (Some((120, 180)), Some((320, 380)))
    );
}

#[test]
fn zero_length_trace() {
    let mut spans = vec![call_span(1, 0, SpanKind::Internal, (7, 7))];
    spans.extend((2..=50).map(|id| call_span(id, id / 2, SpanKind::Internal, (7, 7))));
    let (layout, total) = check_all_views(&spans);
    assert_eq!((layout.duration_ns(), total), (0, 50));
}

#[test]
fn timestamps_near_maximum() {
    let mut late = call_span(2, 1, SpanKind::Internal, (0, 0));
    (late.start_unix_ns, late.duration_ns) = (u64::MAX - 5, u64::MAX);
    let mut early = call_span(3, 1, SpanKind::Internal, (0, 0));
    early.start_unix_ns = 0;
    let spans = [call_span(1, 0, SpanKind::Internal, (0, 100)), late, early];
    let layout = compute_layout(&spans);
    assert_eq!(layout.tree.order.len(), 3);
    check_overview(&layout);
    assert_eq!(get_window(&layout, RowsQuery::default()).total, 3);
}
