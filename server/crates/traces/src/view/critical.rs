//! The critical path: for each moment of the root's duration, the span that the end had to wait for. Pure.
//!
//! The algorithm walks back from the root's end. At each moment, the child that finished last before it was waited for;
//! then the walk continues at the start of that child. Time that no child covers belongs to the span itself. Work of a
//! child after its parent's end is ignored.
//!
//! The segments do not overlap, and together they cover exactly the root's duration.

use super::tree::Tree;

/// A segment of the critical path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PathSegment {
    /// Index of the span.
    pub(crate) span: u32,
    /// Nanoseconds after the start of the trace.
    pub(crate) start: u64,
    pub(crate) end: u64,
}

/// Returns the critical path, sorted by time.
pub(crate) fn path(tree: &Tree) -> Vec<PathSegment> {
    tree.root.map(|root| path_below(tree, root)).unwrap_or_default()
}

/// Returns the critical path of any span, sorted by time.
pub(crate) fn path_below(tree: &Tree, root: usize) -> Vec<PathSegment> {
    let mut parts = Vec::new();
    let mut children = Vec::new();
    let mut waiting = vec![(root as u32, tree.offset_ns[root], tree.end_ns(root))];
    while let Some((span, from, to)) = waiting.pop() {
        let mut now = to;
        children_by_end(tree, span as usize, (from, to), &mut children);
        for (child, start, end) in children.drain(..) {
            // A child that ended after `now` was still running when the next work began, so nothing waited for it
            // there.
            if end > now {
                continue;
            }
            if end < now {
                parts.push(PathSegment {
                    span,
                    start: end,
                    end: now,
                });
            }
            waiting.push((child, start, end));
            now = start;
        }
        if from < now {
            parts.push(PathSegment {
                span,
                start: from,
                end: now,
            });
        }
    }
    parts.sort_unstable_by_key(|part| part.start);
    parts
}

/// Collects the children with their part between two moments, the last to end first. If two end together, the longer
/// one comes first.
fn children_by_end(tree: &Tree, at: usize, (from, to): (u64, u64), children: &mut Vec<(u32, u64, u64)>) {
    let below = tree.children(at).iter().map(|child| {
        let at = *child as usize;
        (*child, tree.offset_ns[at].max(from), tree.end_ns(at).min(to))
    });
    children.extend(below.filter(|(_, start, end)| start < end));
    children.sort_unstable_by_key(|(child, start, end)| (std::cmp::Reverse(*end), *start, *child));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::tree::tests::{TestSpan, any_spans, build_tree};
    use super::*;

    /// Checks the segments by span id. Spans are given as (id, parent, start, end), and the first one is the root.
    fn check(spans: &[(u64, u64, u64, u64)], expected: &[(u64, &[(u64, u64)])]) {
        let bars: Vec<TestSpan> = spans
            .iter()
            .map(|(id, parent, start, end)| TestSpan {
                id: *id,
                parent: *parent,
                node: 0,
                start_ns: *start,
                duration_ns: end - start,
            })
            .collect();
        let parts = by_span(&path(&build_tree(&bars, Some(spans[0].0))), spans.len());
        let found: Vec<(u64, &[(u64, u64)])> = spans
            .iter()
            .zip(&parts)
            .filter(|(_, parts)| !parts.is_empty())
            .map(|(span, parts)| (span.0, parts.as_slice()))
            .collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn single_span_is_its_own_path() {
        check(&[(1, 0, 0, 10)], &[(1, &[(0, 10)])]);
    }

    #[test]
    fn sequential_calls_are_on_path_and_gaps_belong_to_parent() {
        check(
            &[(1, 0, 0, 100), (2, 1, 10, 40), (3, 1, 50, 90)],
            &[
                (1, &[(0, 10), (40, 50), (90, 100)]),
                (2, &[(10, 40)]),
                (3, &[(50, 90)]),
            ],
        );
    }

    #[test]
    fn only_last_ending_parallel_call_is_on_path() {
        check(
            &[(1, 0, 0, 100), (2, 1, 10, 60), (3, 1, 10, 90), (4, 1, 20, 30)],
            &[(1, &[(0, 10), (90, 100)]), (3, &[(10, 90)])],
        );
    }

    #[test]
    fn overlapping_earlier_call_is_not_on_path() {
        check(
            &[(1, 0, 0, 25), (2, 1, 0, 10), (3, 1, 5, 20)],
            &[(1, &[(0, 5), (20, 25)]), (3, &[(5, 20)])],
        );
    }

    #[test]
    fn path_has_last_call_of_each_parallel_round() {
        check(
            &[
                (1, 0, 0, 100),
                (2, 1, 0, 30),
                (3, 1, 0, 40),
                (4, 1, 40, 90),
                (5, 1, 40, 100),
            ],
            &[(3, &[(0, 40)]), (5, &[(40, 100)])],
        );
    }

    #[test]
    fn child_is_clipped_to_parent_end() {
        check(
            &[(1, 0, 0, 50), (2, 1, 20, 200), (3, 2, 30, 180), (4, 2, 60, 70)],
            &[(1, &[(0, 20)]), (2, &[(20, 30)]), (3, &[(30, 50)])],
        );
    }

    #[test]
    fn child_starting_after_parent_end_is_not_on_path() {
        check(&[(1, 0, 0, 50), (2, 1, 60, 90)], &[(1, &[(0, 50)])]);
    }

    #[test]
    fn path_follows_nested_calls() {
        check(
            &[(1, 0, 0, 100), (2, 1, 10, 90), (3, 2, 20, 80), (4, 3, 30, 70)],
            &[
                (1, &[(0, 10), (90, 100)]),
                (2, &[(10, 20), (80, 90)]),
                (3, &[(20, 30), (70, 80)]),
                (4, &[(30, 70)]),
            ],
        );
    }

    #[test]
    fn ignores_zero_length_spans() {
        check(&[(1, 0, 0, 10), (2, 1, 5, 5), (3, 1, 10, 10)], &[(1, &[(0, 10)])]);
        check(&[(1, 0, 7, 7), (2, 1, 7, 7)], &[]);
    }

    /// Returns the segments of each span.
    fn by_span(path: &[PathSegment], spans: usize) -> Vec<Vec<(u64, u64)>> {
        let mut parts = vec![Vec::new(); spans];
        for part in path {
            parts[part.span as usize].push((part.start, part.end));
        }
        parts
    }

    proptest! {
        #[test]
        fn segments_cover_exactly_the_root(spans in any_spans(), root in 1u64..40) {
            let tree = build_tree(&spans, Some(root));
            let parts = path(&tree);
            if let Some(root) = tree.root {
                let mut now = tree.offset_ns[root];
                for part in &parts {
                    let at = part.span as usize;
                    prop_assert!(tree.offset_ns[at] <= part.start && part.end <= tree.end_ns(at));
                    prop_assert!(part.start < part.end);
                    prop_assert_eq!(part.start, now);
                    now = part.end;
                }
                prop_assert_eq!(now, tree.end_ns(root));
            }
        }
    }
}
