//! Tests of rows: client and server spans, groups, folding and windows. Every span must have a row.

mod degenerate;

use cleave_protocol::api::rows::{Rows, RowsQuery};
use cleave_protocol::{HandlerName, NodeName, Span};
use proptest::prelude::*;

use super::*;
use crate::test_harness::{any_trace, failed, span, span_columns};

/// Returns the client span or the server span of a call.
fn call_span(id: u64, parent: u64, kind: SpanKind, times: (u64, u64)) -> Span {
    let mut made = span(1, id, (parent > 0).then_some(parent));
    made.kind = kind;
    made.start_unix_ns = 1_000_000 + times.0;
    made.duration_ns = times.1 - times.0;
    made.peer = Some(HandlerName::parse("catalog").unwrap());
    made.transport = Some(Transport::Quic);
    if kind == SpanKind::Server {
        made.handler = HandlerName::parse("catalog").unwrap();
        made.node = NodeName::parse("catalog").unwrap();
    }
    made
}

fn compute_layout(spans: &[Span]) -> TraceLayout {
    let root = spans.iter().find(|span| span.parent_id.is_none());
    TraceLayout::compute(span_columns(spans), root.map_or(1, |span| span.span_id.0))
}

fn get_window(layout: &TraceLayout, query: RowsQuery) -> Rows {
    window(layout, &View::from_query(&query).unwrap(), &[])
}

/// Returns rows as (key, server, depth, descendants, folded).
fn summarize_rows(rows: &Rows) -> Vec<(String, Option<u64>, u32, u32, bool)> {
    let rows = rows.rows.iter();
    rows.map(|row| {
        let key = row.key.to_string();
        let key = key.trim_start_matches('0').replace("r000000000000000", "r");
        (
            key,
            row.server.map(|server| server.0),
            row.depth,
            row.below,
            row.folded,
        )
    })
    .collect()
}

#[test]
fn client_and_server_span_share_one_row() {
    let layout = compute_layout(&[
        call_span(1, 0, SpanKind::Internal, (0, 100)),
        call_span(2, 1, SpanKind::Client, (10, 90)),
        call_span(3, 2, SpanKind::Server, (20, 60)),
        call_span(4, 3, SpanKind::Internal, (30, 40)),
    ]);
    let rows = get_window(&layout, RowsQuery::default());
    assert_eq!(
        summarize_rows(&rows),
        [
            ("1".into(), None, 0, 2, false),
            ("2".into(), Some(3), 1, 1, false),
            ("4".into(), None, 2, 0, false)
        ]
    );
    let call = &rows.rows[1];
    assert_eq!(
        (call.outer, call.inner, call.bar),
        ((10, 90), Some((20, 60)), RowBar::Remote)
    );
    let string = |at: u32| rows.words[at as usize].as_str();
    assert_eq!(
        (string(call.handler), string(call.node), string(call.label)),
        ("catalog", "catalog", "get")
    );
}

#[test]
fn slowest_call_is_highlighted_and_named_also_if_it_is_queued() {
    let queued = |span| Span {
        transport: Some(Transport::Queue),
        ..span
    };
    let layout = compute_layout(&[
        call_span(1, 0, SpanKind::Internal, (0, 408)),
        call_span(2, 1, SpanKind::Client, (0, 3)),
        call_span(3, 2, SpanKind::Server, (1, 2)),
        queued(call_span(4, 1, SpanKind::Client, (4, 408))),
        queued(call_span(5, 4, SpanKind::Producer, (400, 407))),
    ]);
    assert_eq!(layout.highlighted_row(), layout.row_of_span(4));
    let consumer = cleave_protocol::api::traces::LinkedTrace {
        trace_id: cleave_protocol::TraceId(2),
        name: "process".to_owned(),
        here: SpanId(5),
        duration_ns: 1,
        wait_ns: 9,
        follows: true,
        handler: HandlerName::queue(),
        node: NodeName::home(),
        callee_node: None,
        outcome: Outcome::Succeeded,
        errors: 0,
    };
    let view = View::from_query(&RowsQuery::default()).unwrap();
    let row = window(&layout, &view, &[consumer]).rows.remove(2);
    assert_eq!((row.outer, row.later.unwrap().wait_ns), ((4, 408), 9));
    let shares = layout.critical_path_shares();
    assert_eq!(
        (
            shares.handlers[0].handler.as_str(),
            shares.handlers[0].ns,
            shares.travel_ns
        ),
        ("queue", 404, 2)
    );
}

#[test]
fn concurrent_calls_have_their_own_levels_in_the_overview() {
    let layout = compute_layout(&[
        call_span(1, 0, SpanKind::Internal, (0, 1_000)),
        call_span(2, 1, SpanKind::Internal, (0, 500)),
        call_span(3, 2, SpanKind::Internal, (100, 400)),
        call_span(4, 1, SpanKind::Internal, (10, 600)),
        call_span(5, 1, SpanKind::Internal, (700, 900)),
    ]);
    let query = cleave_protocol::api::rows::OverviewQuery {
        names: Some(true),
        ..Default::default()
    };
    let levels = crate::view::overview::overview(&layout, &query).unwrap().levels;
    let spans = levels
        .iter()
        .map(|runs| runs.iter().map(|run| run.span.unwrap().0).collect());
    assert_eq!(
        spans.collect::<Vec<Vec<u64>>>(),
        [vec![1], vec![2, 5], vec![3], vec![], vec![4]]
    );
}

#[test]
fn client_with_two_servers_has_its_own_row() {
    let layout = compute_layout(&[
        call_span(1, 0, SpanKind::Client, (0, 100)),
        call_span(2, 1, SpanKind::Server, (10, 20)),
        call_span(3, 1, SpanKind::Server, (30, 40)),
    ]);
    let rows = get_window(&layout, RowsQuery::default());
    assert_eq!(rows.total, 3, "a retry shows both tries");
    assert!(rows.rows.iter().all(|row| row.server.is_none()));
}

fn layout_with_repeated_calls(calls: u64) -> TraceLayout {
    layout_with_failures(calls, &[])
}

/// Returns a root with `calls` calls of one function, each with one child. The spans with these ids have failed.
fn layout_with_failures(calls: u64, failures: &[u64]) -> TraceLayout {
    let mut spans = vec![call_span(1, 0, SpanKind::Internal, (0, 10_000_000))];
    for call in 0..calls {
        let id = 2 + call * 2;
        let start = 10 + call * 10;
        spans.push(call_span(id, 1, SpanKind::Client, (start, start + 8)));
        spans.push(call_span(id + 1, id, SpanKind::Internal, (start + 1, start + 2)));
    }

    let with_status = |span: Span| if failures.contains(&span.span_id.0) { failed(span) } else { span };
    compute_layout(&Vec::from_iter(spans.into_iter().map(with_status)))
}

#[test]
fn folded_group_shows_its_first_failed_calls() {
    let keys = |rows: &Rows| Vec::from_iter(summarize_rows(rows).into_iter().map(|row| row.0));

    // The first call has failed, and the third has survived a failure.
    let layout = layout_with_failures(6, &[2, 7]);
    let reveal = RowsQuery {
        reveal: Some(SpanId(7)),
        ..RowsQuery::default()
    };
    let rows = get_window(&layout, reveal);
    assert_eq!(keys(&rows), ["1", "r2", "2", "3", "6", "7"]);
    assert!(rows.rows[1].folded && rows.revealed.unwrap().toggled.is_empty());

    let layout = layout_with_failures(6, &[4, 6, 8, 10, 12]);
    let rows = get_window(&layout, RowsQuery::default());
    assert_eq!(keys(&rows), ["1", "r2", "4", "5", "6", "7", "8", "9"]);
    assert_eq!(rows.rows[1].repeats.as_ref().unwrap().failed, 5);
}

#[test]
fn repeated_calls_are_grouped_under_folded_row() {
    let layout = layout_with_repeated_calls(6);
    let rows = get_window(&layout, RowsQuery::default());
    assert_eq!(
        summarize_rows(&rows),
        [("1".into(), None, 0, 13, false), ("r2".into(), None, 1, 12, true)]
    );
    let group = rows.rows[1].repeats.as_ref().unwrap();
    assert_eq!((group.count, group.total_ns, group.failed), (6, 48, 0));
    assert_eq!((rows.rows[1].outer, group.bars.len()), ((10, 68), 6));

    let opened = RowsQuery {
        collapsed: Some("r0000000000000002,0000000000000004".to_owned()),
        ..RowsQuery::default()
    };
    let rows = get_window(&layout, opened);
    assert_eq!(rows.total, 13, "one of six is folded");
    assert_eq!(summarize_rows(&rows)[2], ("2".into(), None, 2, 1, false));
    assert_eq!(summarize_rows(&rows)[4], ("4".into(), None, 2, 1, true));
    assert_eq!(
        layout_with_repeated_calls(4).table.len(),
        9,
        "four are read as quickly one by one"
    );
}

#[test]
fn level_min_duration_and_focus_select_rows() {
    let layout = layout_with_repeated_calls(6);
    let total = |query: RowsQuery| get_window(&layout, query).total;
    let level = |level| RowsQuery {
        level: Some(level),
        ..RowsQuery::default()
    };
    assert_eq!((total(level(0)), total(level(1))), (1, 2));
    let focus = RowsQuery {
        focus: Some(SpanId(6)),
        ..RowsQuery::default()
    };
    assert_eq!(total(focus), 2);
    let long = RowsQuery {
        min_ns: Some(1_000),
        ..RowsQuery::default()
    };
    assert_eq!(total(long), 1);
}

#[test]
fn reveal_unfolds_ancestors_of_hidden_span() {
    let layout = layout_with_repeated_calls(6);
    let reveal = RowsQuery {
        reveal: Some(SpanId(9)),
        ..RowsQuery::default()
    };
    let rows = get_window(&layout, reveal);
    let revealed = rows.revealed.unwrap();
    assert_eq!(rows.total, 14);
    let keys: Vec<String> = revealed.toggled.iter().map(ToString::to_string).collect();
    assert_eq!(keys, ["r0000000000000002"]);
    let at = (revealed.row - rows.at) as usize;
    assert_eq!(rows.rows[at].key.span, SpanId(9));
}

#[test]
fn window_respects_offset_and_size_limit() {
    let layout = layout_with_repeated_calls(10_000);
    let all = "r0000000000000002".to_owned();
    let asked = RowsQuery {
        at: Some(12_345),
        count: Some(500),
        collapsed: Some(all),
        ..RowsQuery::default()
    };
    let rows = get_window(&layout, asked);
    assert_eq!((rows.total, rows.at, rows.rows.len()), (20_002, 12_345, 500));
    let json = serde_json::to_vec(&rows).unwrap();
    assert!(
        json.len() < cleave_protocol::api::rows::WINDOW_BYTES_MAX,
        "{}",
        json.len()
    );
    let path: u64 = rows.path.iter().map(|part| part.end - part.start).sum();
    assert!(rows.path.len() < 500 && path > 0);
}

#[test]
fn rejects_out_of_range_queries() {
    let count = |count| RowsQuery {
        count: Some(count),
        ..RowsQuery::default()
    };
    assert!(
        View::from_query(&count(0)).is_err()
            && View::from_query(&count(501)).is_err()
            && View::from_query(&count(500)).is_ok()
    );
    let collapsed = |text: String| RowsQuery {
        collapsed: Some(text),
        ..RowsQuery::default()
    };
    assert!(View::from_query(&collapsed("xyz".into())).is_err());
    let many: Vec<String> = (1..=501).map(|id| SpanId(id).to_string()).collect();
    assert!(View::from_query(&collapsed(many.join(","))).is_err());
    assert!(View::from_query(&collapsed(many[1..].join(","))).is_ok());
}

proptest! {
    #[test]
    fn every_span_has_a_row_and_every_row_a_position(spans in any_trace(1)) {
        let layout = compute_layout(&spans);
        let TraceLayout { columns, table, .. } = &layout;
        for row in &table.row_of {
            prop_assert!((*row as usize) < table.len());
        }
        for row in 0..table.len() {
            let parent = table.parent[row];
            let end = row + 1 + table.descendant_count[row] as usize;
            prop_assert!(end <= table.len());
            if parent != NONE {
                prop_assert!((parent as usize) < row);
                prop_assert_eq!(table.depth[row], table.depth[parent as usize] + 1);
                prop_assert!(end <= parent as usize + 1 + table.descendant_count[parent as usize] as usize);
            }
        }
        let all: Vec<String> = (0..table.len() as u32)
            .filter(|row| table.repeats(*row).is_some())
            .map(|row| table.key(columns, row).to_string())
            .collect();
        let rows = get_window(&layout, RowsQuery { collapsed: Some(all.join(",")), count: Some(500), ..RowsQuery::default() });
        prop_assert_eq!(rows.total as usize, table.len());
        let end = rows.path.last().map_or(0, |part| part.end);
        prop_assert!(rows.path.windows(2).all(|two| two[0].end == two[1].start));
        prop_assert!(end <= layout.duration_ns());
    }
}
