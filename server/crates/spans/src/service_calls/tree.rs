//! Arranges the spans of a trace as trees, without recursion.
//!
//! In Zipkin's format both sides of a call have one id, and the import gives a second id to the side that arrives later.
//! The trees are the same whichever side that was.

use std::collections::HashMap;

use cleave_protocol::SpanKind;

use super::SpanFacts;

/// Mask that derives the second id of a call from the first.
pub(crate) const SECOND_ID_MASK: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the spans in tree order, and the parent of each span.
pub(super) fn build(spans: &[SpanFacts]) -> (Vec<usize>, Vec<Option<usize>>) {
    let mut by_id: HashMap<(u64, bool), usize> = HashMap::with_capacity(spans.len());
    let mut distinct = Vec::with_capacity(spans.len());
    for (index, span) in spans.iter().enumerate() {
        if *by_id
            .entry((span.id.0, span.kind == SpanKind::Server))
            .or_insert(index)
            == index
        {
            distinct.push(index);
        }
    }
    let side = |id: u64, is_server| {
        by_id
            .get(&(id, is_server))
            .or_else(|| by_id.get(&(id ^ SECOND_ID_MASK, is_server)))
            .copied()
    };
    let mut parents = vec![None; spans.len()];
    // The children of each span as a linked list, the last one first.
    let mut last_child = parents.clone();
    let mut previous = parents.clone();
    for &index in &distinct {
        let span = &spans[index];
        let twin = (span.kind == SpanKind::Server)
            .then(|| side(span.id.0, false))
            .flatten()
            .filter(|twin| spans[*twin].kind == SpanKind::Client);
        let parent = twin.or_else(|| {
            match (span.parent_id != 0).then(|| (side(span.parent_id, true), side(span.parent_id, false)))? {
                (Some(server), Some(client))
                    if spans[server].service != span.service && spans[client].service == span.service =>
                {
                    Some(client)
                }
                (server, client) => server.or(client),
            }
        });
        if let Some(parent) = parent {
            parents[index] = Some(parent);
            previous[index] = last_child[parent].replace(index);
        }
    }
    let tops: Vec<usize> = distinct
        .iter()
        .copied()
        .filter(|index| parents[*index].is_none())
        .collect();
    let mut order = Vec::with_capacity(distinct.len());
    let mut is_visited = vec![false; spans.len()];
    let mut stack = Vec::new();
    // Spans that no top leads to are in a cycle or below one.
    for top in tops.into_iter().chain(distinct) {
        if !is_visited[top] {
            parents[top] = None;
            stack.push(top);
        }
        while let Some(index) = stack.pop() {
            if !std::mem::replace(&mut is_visited[index], true) {
                order.push(index);
                stack.extend(std::iter::successors(last_child[index], |child: &usize| {
                    previous[*child]
                }));
            }
        }
    }
    (order, parents)
}
