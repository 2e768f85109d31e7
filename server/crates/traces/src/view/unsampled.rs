//! Nests the spans of a trace that was not sampled. Pure.
//!
//! Such a span is made only when its call ends, so the calls within it cannot name it as their parent. All of them have the
//! same one, and only their handlers and times tell how they belong together.

use cleave_protocol::SpanKind;
use rustc_hash::FxHashMap;

use crate::store::block::Columns;
use crate::store::span_columns::is_unsampled_call;

/// Makes each span a child of the latest call to its handler that was running at its start.
pub(crate) fn nest(spans: &Columns, parents: &mut [u32]) {
    let all = 0..parents.len();
    let Some(first) = all.clone().find(|at| is_unsampled_call(spans, *at)) else {
        return;
    };
    let mut siblings = Vec::from_iter(all.filter(|at| spans.parent[*at] == spans.parent[first]));
    siblings.sort_by_key(|at| (spans.start_ns[*at], std::cmp::Reverse(spans.duration_ns[*at])));

    let mut running = FxHashMap::<u32, Vec<usize>>::default();
    for at in siblings {
        let has_ended = |call: &mut usize| {
            spans.start_ns[*call].saturating_add(spans.duration_ns[*call]) < spans.start_ns[at]
        };
        let calls = running.entry(spans.handler[at]).or_default();
        while calls.pop_if(has_ended).is_some() {}
        if let Some(call) = calls.last() {
            parents[at] = *call as u32;
        }

        if is_unsampled_call(spans, at) {
            running.entry(spans.peer[at]).or_default().push(at);
        } else if spans.kind(at) == SpanKind::Server {
            calls.push(at);
        }
    }
}
