//! Tests of the heat map's geometry.

use super::*;
use cleave_protocol::TraceId;

const PLOT: Plot = Plot {
    left: 50.0,
    top: 10.0,
    width: 600.0,
    height: 120.0,
    columns: 60,
    rows: 12,
};

fn cell(column: u32, row: u32, count: u32, failed: u32) -> HeatmapCell {
    HeatmapCell {
        column,
        row,
        count,
        failed,
        exemplar: TraceId(1),
    }
}

/// Returns a heat map of one minute in steps of a second, with twelve rows from 1 ms to 1 s.
fn heatmap() -> Heatmap {
    let bounds = (0..=12).map(|step| (1_000.0 * 10f64.powf(f64::from(step) / 4.0)).round() as u64 * 1_000);
    Heatmap {
        from_unix_ms: 1_790_000_000_000,
        column_ms: 1_000,
        columns: 60,
        bounds_ns: bounds.collect(),
        cells: vec![cell(3, 0, 4, 0), cell(3, 5, 1, 1), cell(30, 11, 2, 0)],
        traces: 7,
        failed: 1,
        p50_ns: 1_100_000,
        p99_ns: 900_000_000,
        max_ns: 900_000_000,
        cut_unix_ms: None,
        outside: 0,
    }
}

const HERE: TimeContext = TimeContext {
    now_ms: 1_790_000_100_000,
    offset_min: 0,
};

#[test]
fn finds_cells_at_their_position() {
    for column in 0..60 {
        for row in 0..12 {
            let [x, y, width, height] = PLOT.cell(column, row);
            assert_eq!(PLOT.nearest((x + width / 2.0, y + height / 2.0)), (column, row));
        }
    }
    assert_eq!(PLOT.nearest((-99.0, 999.0)), (0, 0));
    assert_eq!(PLOT.nearest((9_999.0, -9.0)), (59, 11));
    assert!(PLOT.has((50.0, 10.0)) && !PLOT.has((49.0, 10.0)));
}

#[test]
fn drag_selects_whole_cells() {
    let both = PLOT.selection((101.0, 61.0), (149.0, 29.0));
    assert_eq!(
        both,
        Selection {
            columns: (5, 9),
            rows: (6, 10)
        }
    );
    assert_eq!(
        PLOT.selection((149.0, 29.0), (101.0, 61.0)),
        both,
        "from any corner"
    );
    assert_eq!(
        PLOT.selection((101.0, 61.0), (149.0, 63.0)).rows,
        (0, 11),
        "time alone"
    );
    assert_eq!(
        PLOT.selection((101.0, 29.0), (103.0, 61.0)).columns,
        (0, 59),
        "durations alone"
    );
}

#[test]
fn filters_match_selected_cells() {
    let heatmap = heatmap();
    let all = TraceQuery::default();
    let inner = with_selection(
        &all,
        &heatmap,
        Selection {
            columns: (3, 5),
            rows: (4, 5),
        },
    );
    assert_eq!(
        (inner.from, inner.to),
        (Some(1_790_000_003_000), Some(1_790_000_006_000))
    );
    assert_eq!(
        (inner.min_ms, inner.max_us, inner.min_us),
        (Some(10), Some(31_623), None)
    );
    assert_eq!(
        count_traces(
            &heatmap,
            Selection {
                columns: (3, 5),
                rows: (4, 5)
            }
        ),
        (1, 1)
    );
    let edges = with_selection(
        &all,
        &heatmap,
        Selection {
            columns: (0, 59),
            rows: (0, 11),
        },
    );
    assert_eq!(edges, all, "all of it is no filter");
    let slow = with_selection(
        &all,
        &heatmap,
        Selection {
            columns: (20, 59),
            rows: (8, 11),
        },
    );
    assert_eq!(
        (slow.from, slow.to, slow.min_ms, slow.max_ms),
        (Some(1_790_000_020_000), None, Some(100), None)
    );
    // Replaces the previous filter, or keeps it at the edge.
    let again = with_selection(
        &TraceQuery {
            min_us: Some(1_500),
            max_ms: Some(900),
            ..all
        },
        &heatmap,
        Selection {
            columns: (0, 59),
            rows: (4, 11),
        },
    );
    assert_eq!(
        (again.min_ms, again.min_us, again.max_ms),
        (Some(10), None, Some(900))
    );
}

#[test]
fn remaps_cells_as_time_advances() {
    let before = heatmap();
    let moved = Heatmap {
        from_unix_ms: before.from_unix_ms + 2_000,
        ..heatmap()
    };
    assert_eq!(remap_cell(&before, &moved, (3, 5)), Some((1, 5)));
    assert_eq!(remap_cell(&before, &moved, (1, 5)), None);
    let coarser = Heatmap {
        column_ms: 2_000,
        ..heatmap()
    };
    assert_eq!(remap_cell(&before, &coarser, (3, 5)), None);
    assert_eq!(remap_cell(&Heatmap::default(), &Heatmap::default(), (0, 0)), None);
}

#[test]
fn shades_grow_with_counts_and_one_trace_is_seen() {
    assert_eq!(
        (shade(1, 1), shade(1, 10_000), shade(10_000, 10_000)),
        (SHADES, 1, SHADES)
    );
    let shades: Vec<u32> = [1, 4, 20, 100, 500, 2_000]
        .map(|count| shade(count, 2_000))
        .into();
    assert!(
        shades.is_sorted() && shades[0] == 1 && shades[5] == SHADES,
        "{shades:?}"
    );
}

#[test]
fn ticks_are_round_and_at_their_positions() {
    let heatmap = heatmap();
    let marks: Vec<u64> = duration_ticks(&heatmap, 120.0)
        .into_iter()
        .map(|(ns, _)| ns)
        .collect();
    assert_eq!(marks, [1_000_000, 10_000_000, 100_000_000, 1_000_000_000]);
    assert!((row_position(&heatmap, 10_000_000) - 4.0).abs() < 1e-9 && row_position(&heatmap, 0) == 0.0);
    assert_eq!(row_position(&heatmap, u64::MAX), 12.0);
    let times = time_ticks(&heatmap, 6, 330);
    assert_eq!(times.len(), 4, "{times:?}");
    assert!(
        times
            .iter()
            .all(|(ms, at)| ms % 15_000 == 0 && (0.0..60.0).contains(at)),
        "{times:?}"
    );
    assert_eq!(times.len(), time_ticks(&heatmap, 6, 0).len());
    assert_eq!(time_tick_label(1_790_000_010_000, &heatmap, HERE), "14:13:30");
    assert!(
        time_ticks(&Heatmap::default(), 6, 0).is_empty()
            && duration_ticks(&Heatmap::default(), 9.0).is_empty()
    );
}

#[test]
fn ticks_of_old_traces_name_the_day_only_if_the_period_is_longer() {
    // 20 June 2022, 19:35 UTC.
    let from_unix_ms = 1_655_753_700_000;
    let label = |column_ms| {
        let heatmap = Heatmap {
            from_unix_ms,
            column_ms,
            columns: 60,
            ..Heatmap::default()
        };
        time_tick_label(from_unix_ms, &heatmap, HERE)
    };

    assert_eq!(label(2_000), "19:35:00");
    assert_eq!(label(60_000), "19:35");
    assert_eq!(label(3_600_000), "20 Jun 19:35");
}

#[test]
fn describes_heatmap_as_text_and_table() {
    let mut heatmap = heatmap();
    let mut summary = SearchSummary {
        coverage: SearchCoverage::Complete,
        traces: 7,
        failed: 1,
        unfinished: 0,
        first_unix_ms: heatmap.from_unix_ms,
        last_unix_ms: heatmap.from_unix_ms + 60_000,
        p50_ns: 1_100_000,
        p99_ns: 900_000_000,
        max_ns: 900_000_000,
    };
    assert_eq!(
        sentence(&summary, &heatmap, HERE),
        "7 traces from 14:13:20 to 14:14:20: median 1.10 ms, p99 900 ms, max 900 ms; 1 with a failed span."
    );
    for (unfinished, has_median) in [(6, true), (7, false)] {
        let text = sentence(
            &SearchSummary {
                unfinished,
                ..summary
            },
            &heatmap,
            HERE,
        );
        assert!(
            text.contains(&format!("duration of {unfinished} traces is not known")),
            "{text}"
        );
        assert_eq!(text.contains("median"), has_median, "{text}");
    }
    summary.coverage = SearchCoverage::Limited;
    assert!(sentence(&summary, &heatmap, HERE).ends_with("Older traces are not counted."));
    heatmap.outside = 2;
    assert!(sentence(&summary, &heatmap, HERE).contains("2 traces are outside the time range"));
    assert_eq!(
        describe_selection(
            &heatmap,
            Selection {
                columns: (3, 3),
                rows: (5, 5)
            },
            HERE
        ),
        "14:13:23 to 14:13:24, 17.8 ms to 31.6 ms: 1 trace, 1 with a failed span"
    );
    let slices = table_rows(&heatmap);
    assert_eq!(
        (slices.len(), slices.iter().map(|slice| slice.traces).sum::<u64>()),
        (8, 7)
    );
    assert_eq!((slices[0].failed, slices[0].median_ns.0), (1, 1_000_000));
}

#[test]
fn empty_result_does_not_say_that_the_store_is_empty() {
    let describe = |coverage| {
        let summary = SearchSummary {
            coverage,
            ..SearchSummary::default()
        };
        sentence(&summary, &Heatmap::default(), HERE)
    };

    assert_eq!(describe(SearchCoverage::Complete), "No traces found.");
    assert!(describe(SearchCoverage::Searching).starts_with("No traces found so far."));
}
