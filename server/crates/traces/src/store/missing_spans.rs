//! `MissingSpans`: counts spans that other spans of a trace refer to, but that have not arrived. Pure.
//!
//! Two kinds are counted: parents of stored spans, and callees of calls whose reply had stages, so that the callee
//! recorded a span.
//!
//! - A span that arrives later is no longer missing. The order of arrival does not matter.
//! - Spans of external requests, and calls that were recorded only because they failed or were slow, have parents that
//!   were never recorded. These parents do not count.
//! - The count is a lower bound: a missing leaf that no call waited for cannot be detected.

use cleave_protocol::SpanKind;
use rustc_hash::{FxHashMap, FxHashSet};

use super::summary::SpanFacts;

#[derive(Debug, Default)]
pub(crate) struct MissingSpans {
    /// Missing parents. The value is true if a callee refers to the parent, which is then a call.
    missing_parents: FxHashMap<u64, bool>,
    /// Number of missing parents that are calls.
    missing_parent_calls: usize,
    /// Answered calls whose callee span is missing.
    missing_callees: FxHashSet<u64>,
}

impl MissingSpans {
    /// Adds a span. `is_here` returns true for spans that have already arrived.
    pub(crate) fn add(&mut self, facts: &SpanFacts<'_>, is_here: impl Fn(u64) -> bool) {
        let is_served = self.missing_parents.remove(&facts.id) == Some(true);
        self.missing_parent_calls -= usize::from(is_served);
        if facts.has_callee_span && !is_served {
            self.missing_callees.insert(facts.id);
        }
        let parent = facts.parent;
        if parent == 0 || !facts.has_local_parent() {
            return;
        }
        let is_callee = facts.kind == SpanKind::Server;
        if is_callee {
            self.missing_callees.remove(&parent);
        }
        if !is_here(parent) {
            let is_call = self.missing_parents.entry(parent).or_default();
            if is_callee && !*is_call {
                *is_call = true;
                self.missing_parent_calls += 1;
            }
        }
    }

    /// Returns the minimum number of missing spans. A missing parent that is not a call may also be a missing callee,
    /// so it is not counted twice.
    pub(crate) fn count(&self) -> u32 {
        let others = self.missing_parents.len() - self.missing_parent_calls;
        u32::try_from(self.missing_parent_calls + others.max(self.missing_callees.len())).unwrap_or(u32::MAX)
    }
}

/// Returns true if none of these spans can be the first one of its trace.
pub(crate) fn lacks_root(spans: &[SpanFacts<'_>]) -> bool {
    let ids = FxHashSet::from_iter(spans.iter().map(|span| span.id));
    spans
        .iter()
        .all(|span| span.has_local_parent() || ids.contains(&span.parent))
}

#[cfg(test)]
mod tests {
    use cleave_protocol::span::{CallerStages, Stages};
    use cleave_protocol::{Span, SpanId};
    use proptest::prelude::*;

    use super::super::id_set::IdSet;
    use super::*;
    use crate::test_harness::{span, string_ids, with_edge};

    fn missing_count(spans: &[Span]) -> u32 {
        let mut missing_spans = MissingSpans::default();
        let mut ids = IdSet::default();
        for span in spans {
            ids.insert(span.span_id.0);
            missing_spans.add(&SpanFacts::from_span(span, string_ids(span)), |id| {
                ids.contains(id)
            });
        }
        missing_spans.count()
    }

    fn call_with_stages(id: u64, parent: u64) -> Span {
        let mut call = with_edge(span(1, id, Some(parent)), "cart -> state:store");
        call.stages = Some(Stages::Caller(CallerStages::default()));
        call
    }

    /// A root, its call, the callee, the callee's call and its callee.
    fn complete_trace() -> Vec<Span> {
        vec![
            span(1, 1, None),
            call_with_stages(2, 1),
            span(1, 3, Some(2)),
            call_with_stages(4, 3),
            span(1, 5, Some(4)),
        ]
    }

    #[test]
    fn lost_span_is_noticed_through_child_or_caller() {
        assert_eq!(missing_count(&complete_trace()), 0);
        for lost in 0..5 {
            let mut spans = complete_trace();
            spans.remove(lost);
            assert_eq!(missing_count(&spans), 1, "{lost}");
        }
        // Only the callee's own span is known to be missing, not the spans below it.
        assert_eq!(missing_count(&complete_trace()[..2]), 1);
    }

    #[test]
    fn remote_parents_and_lone_calls_are_not_missing() {
        let entry = Span {
            handler: cleave_protocol::HandlerName::ingress(),
            ..span(1, 1, Some(99))
        };
        assert_eq!(missing_count(&[entry]), 0);
        let isolated = Span {
            stages: None,
            ..span(1, 1, Some(99))
        };
        assert_eq!(missing_count(&[isolated]), 0);
    }

    proptest! {
        #[test]
        fn the_order_of_arrival_does_not_matter(
            (spans, shuffled) in crate::test_harness::any_trace(1)
                .prop_flat_map(|spans| (Just(spans.clone()), Just(spans).prop_shuffle()))
        ) {
            prop_assert_eq!(missing_count(&spans), missing_count(&shuffled));
        }

        #[test]
        fn counts_all_missing_parents(orphans in prop::collection::hash_set(2u64..1_000, 1..20)) {
            let spans: Vec<Span> = orphans
                .iter()
                .map(|id| Span { span_id: SpanId(1_000_000 + id), ..span(1, 1, Some(*id)) })
                .collect();
            prop_assert_eq!(missing_count(&spans) as usize, orphans.len());
        }
    }
}
