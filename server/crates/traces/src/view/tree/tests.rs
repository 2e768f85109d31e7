//! Tests of span trees.

use proptest::prelude::*;

use super::*;

/// A span. `parent` is 0 if it has none.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TestSpan {
    pub(crate) id: u64,
    pub(crate) parent: u64,
    pub(crate) node: u32,
    pub(crate) start_ns: u64,
    pub(crate) duration_ns: u64,
}

fn test_span(id: u64, parent: u64, node: u32, start_ns: u64, duration_ns: u64) -> TestSpan {
    TestSpan {
        id,
        parent,
        node,
        start_ns,
        duration_ns,
    }
}

/// Builds a tree from spans.
pub(crate) fn build_tree(spans: &[TestSpan], root: Option<u64>) -> Tree {
    let column = |of: fn(&TestSpan) -> u64| spans.iter().map(of).collect::<Vec<_>>();
    // A span is a server if its parent is on another node, and a client otherwise.
    let kind = |span: &TestSpan| match spans.get((span.parent as usize).wrapping_sub(1)) {
        Some(parent) if parent.node != span.node => SpanKind::Server as u8,
        _ => SpanKind::Client as u8,
    };
    let columns = Columns {
        id: column(|span| span.id),
        parent: column(|span| span.parent),
        node: spans.iter().map(|span| span.node).collect(),
        start_ns: column(|span| span.start_ns),
        duration_ns: column(|span| span.duration_ns),
        kind_byte: spans.iter().map(kind).collect(),
        edge: vec![NONE; spans.len()],
        ..Columns::default()
    };
    Tree::build(&columns, root)
}

/// Returns rows as (id, depth, offset, self time).
fn tree_rows(spans: &[TestSpan]) -> Vec<(u64, u32, u64, u64)> {
    let tree = build_tree(spans, None);
    tree.order
        .iter()
        .map(|at| *at as usize)
        .map(|at| (spans[at].id, tree.depth[at], tree.offset_ns[at], tree.self_ns[at]))
        .collect()
}

#[test]
fn order_is_depth_first_by_start() {
    let spans = [
        test_span(4, 2, 0, 130, 10),
        test_span(3, 1, 0, 160, 20),
        test_span(1, 0, 0, 100, 100),
        test_span(2, 1, 0, 110, 40),
        test_span(5, 2, 0, 115, 10),
    ];
    assert_eq!(
        tree_rows(&spans),
        [
            (1, 0, 0, 40),
            (2, 1, 10, 20),
            (5, 2, 15, 10),
            (4, 2, 30, 10),
            (3, 1, 60, 20)
        ]
    );
}

#[test]
fn self_time_subtracts_overlapping_children_once() {
    let spans = [
        test_span(1, 0, 0, 100, 100),
        test_span(2, 1, 0, 110, 40),
        test_span(3, 1, 0, 130, 40),
        test_span(4, 1, 0, 190, 60),
    ];
    // Covered: 110 to 170 and 190 to 200.
    assert_eq!(tree_rows(&spans)[0], (1, 0, 0, 30));
}

#[test]
fn orphans_are_top_level_and_counted() {
    let spans = [
        test_span(7, 99, 0, 120, 5),
        test_span(8, 7, 0, 121, 1),
        test_span(1, 0, 0, 100, 100),
    ];
    let tree = build_tree(&spans, Some(1));
    assert_eq!(tree.orphans, 1);
    assert_eq!(tree.root, Some(2));
    let ids: Vec<u64> = tree.order.iter().map(|at| spans[*at as usize].id).collect();
    assert_eq!(ids, [1, 7, 8]);
}

#[test]
fn span_that_stands_in_for_the_root_counts_with_the_other_orphans() {
    for count in 2..5 {
        let spans = Vec::from_iter((1..=count).map(|id| test_span(id, 99, 0, 100 * id, 10)));
        assert_eq!(u64::from(build_tree(&spans, Some(1)).orphans), count);
    }
}

#[test]
fn root_with_remote_parent_is_not_an_orphan() {
    let spans = [test_span(1, 99, 0, 100, 100), test_span(2, 1, 0, 110, 10)];
    assert_eq!(build_tree(&spans, Some(1)).orphans, 0);
    assert_eq!(
        build_tree(&spans, Some(2)).root,
        Some(0),
        "an inner span leads to its top"
    );
}

#[test]
fn parent_cycles_are_cut_and_kept() {
    let spans = [
        test_span(1, 2, 0, 20, 5),
        test_span(2, 3, 0, 10, 5),
        test_span(3, 1, 0, 30, 5),
        test_span(4, 4, 0, 40, 5),
    ];
    let tree = build_tree(&spans, Some(1));
    assert_eq!(tree.order.len(), 4);
    assert_eq!(tree.orphans, 0, "all parents are there");
    assert_eq!(spans[tree.root.unwrap()].id, 2);
}

#[test]
fn deep_chain_does_not_overflow_stack() {
    let spans: Vec<TestSpan> = (1..=200_000)
        .map(|id| test_span(id, id - 1, 0, id, 400_000 - id))
        .collect();
    let tree = build_tree(&spans, Some(1));
    assert_eq!(tree.depth[199_999], 199_999);
}

#[test]
fn centers_remote_child_with_its_subtree() {
    let spans = [
        test_span(1, 0, 0, 1_000, 100), // the client on the home node
        test_span(2, 1, 7, 500, 60),    // its server, whose clock is behind
        test_span(3, 2, 7, 510, 20),    // work on that node
        test_span(4, 3, 0, 1_035, 5),   // a call back to the home node
    ];
    assert_eq!(
        tree_rows(&spans),
        [(1, 0, 0, 40), (2, 1, 20, 40), (3, 2, 30, 15), (4, 3, 35, 5)]
    );
}

#[test]
fn reuses_clock_offset_of_node() {
    let spans = [
        test_span(1, 0, 0, 1_000, 1_000),
        test_span(2, 1, 0, 1_000, 100),
        test_span(3, 2, 7, 5_000, 80),
        test_span(4, 1, 0, 1_500, 400),
        test_span(5, 4, 7, 5_550, 80),
    ];
    // The clock shift from 5_000 to 1_010 moves 5_550 to 1_560. That is within the parent, so the span is not centered
    // again.
    assert_eq!(tree_rows(&spans)[4], (5, 2, 560, 80));
}

#[test]
fn does_not_move_span_within_parent() {
    let spans = [test_span(1, 0, 0, 1_000, 100), test_span(2, 1, 7, 1_001, 60)];
    assert_eq!(tree_rows(&spans)[1], (2, 1, 1, 60));
}

#[test]
fn server_longer_than_client_is_moved_only_if_it_starts_outside() {
    for (start, offset, self_ns) in [(1_050, 50, 50), (900, 0, 0), (1_101, 0, 0)] {
        let spans = [test_span(1, 0, 0, 1_000, 100), test_span(2, 1, 7, start, 300)];
        assert_eq!(tree_rows(&spans), [(1, 0, 0, self_ns), (2, 1, offset, 300)]);
    }
}

#[test]
fn does_not_move_late_work_on_same_clock() {
    let spans = [test_span(1, 0, 0, 1_000, 100), test_span(2, 1, 0, 1_050, 300)];
    assert_eq!(tree_rows(&spans), [(1, 0, 0, 50), (2, 1, 50, 300)]);
}

#[test]
fn the_first_rows_keep_their_parents() {
    let spans = [
        test_span(1, 0, 0, 0, 100),
        test_span(2, 1, 0, 1, 40),
        test_span(3, 2, 0, 2, 10),
        test_span(4, 1, 0, 50, 40),
        test_span(5, 4, 0, 51, 10),
    ];
    let tree = build_tree(&spans, Some(1));
    let ids = |max| -> Vec<u64> {
        tree.first_spans(max, |_| false)
            .into_iter()
            .map(|at| spans[at as usize].id)
            .collect()
    };
    assert_eq!(ids(9), [1, 2, 3, 4, 5]);
    assert_eq!(ids(3), [1, 2, 4]);
    assert_eq!(ids(4), [1, 2, 3, 4]);
    assert_eq!(tree.first_spans(3, |at| spans[at].id == 5), [0, 3, 4]);
}

#[test]
fn no_spans_give_empty_tree() {
    let tree = build_tree(&[], Some(1));
    assert!(tree.order.is_empty() && tree.root.is_none() && tree.orphans == 0);
}

prop_compose! {
    pub(crate) fn any_spans()(
        spans in prop::collection::vec((0u64..40, 0u32..4, 0u64..1_000, 0u64..500), 0..40)
    ) -> Vec<TestSpan> {
        spans.into_iter()
            .zip(1..)
            .map(|((parent, node, start, duration), id)| test_span(id, parent, node, start, duration))
            .collect()
    }
}

proptest! {
    #[test]
    fn every_span_has_one_row_below_its_parent(spans in any_spans(), root in 0u64..40) {
        let tree = build_tree(&spans, Some(root));
        let mut seen = tree.order.clone();
        seen.sort_unstable();
        prop_assert_eq!(seen, (0..spans.len() as u32).collect::<Vec<_>>());
        prop_assert_eq!(tree.root, tree.order.first().map(|at| *at as usize));
        for at in tree.order.iter().map(|at| *at as usize) {
            prop_assert!(tree.self_ns[at] <= tree.duration_ns[at]);
            for child in tree.children(at).iter().map(|child| *child as usize) {
                prop_assert_eq!(tree.depth[child], tree.depth[at] + 1);
                prop_assert_eq!(tree.parent[child] as usize, at);
                if spans[child].node != spans[at].node {
                    prop_assert!(tree.offset_ns[child] >= tree.offset_ns[at]);
                }
            }
        }
    }
}
