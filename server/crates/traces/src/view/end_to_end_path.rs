//! The critical path through queues: from the request that sent a message, through its wait, to the trace that
//! processed it.
//!
//! - The path begins with the first request, whichever of its traces was requested.
//! - Each trace appears once, also if links form a cycle.
//! - The path has at most `SEGMENTS_MAX` traces and `HOPS_MAX` queues in a row.
//! - If a trace sends several messages, the branch that ends last is the critical one.
//! - A message without a recorded attempt has no trace on the path, so it is counted.

use std::collections::{BTreeMap, HashSet};

use cleave_call::telemetry::fields;
use cleave_protocol::api::path::{HOPS_MAX, PathPart, PathSegment, PathStart, SEGMENTS_MAX, TracePath};
use cleave_protocol::api::traces::LinkedTrace;
use cleave_protocol::{HandlerName, Outcome, SpanKind, TraceId, Transport};

use super::rows::TraceLayout;
use crate::store::read::StoredTrace;
use crate::{Error, Traces};

/// Resolution of a trace's critical path: shorter segments than this fraction of its duration are merged.
const PARTS_PER_LEG: u64 = 120;

impl Traces {
    /// Returns the traces before and after a trace as one timeline.
    pub async fn end_to_end_path(&self, trace_id: TraceId) -> Result<Option<TracePath>, Error> {
        let first = self.first_trace(trace_id).await?;
        let Some((stored, layout)) = self.layout(first).await? else {
            return Ok(None);
        };
        let mut path = TracePath {
            legs: vec![build_leg(&stored, &layout, None, 0)],
            end_ns: 0,
            is_cut: false,
            outcome: Outcome::Succeeded,
            reason: None,
            unattempted: 0,
        };
        let mut last_attempts = BTreeMap::new();
        let mut visited = HashSet::from([first]);
        let mut waiting = vec![(0_u32, 0_usize, layout)];
        while let Some((at, hops, layout)) = waiting.pop() {
            let mut links = self.links(layout.columns.trace_id).await?;
            let unattempted = count_unattempted(&layout, &links);
            links.retain(|link| link.follows && visited.insert(link.trace_id));
            for link in links {
                if path.legs.len() >= SEGMENTS_MAX || hops >= HOPS_MAX {
                    path.is_cut = true;
                    break;
                }
                let Some((next, next_laid)) = self.layout(link.trace_id).await? else {
                    continue;
                };
                let sent_ns = sent_offset_ns(&layout, &link) + path.legs[at as usize].start_ns;
                let from = PathStart {
                    leg: at,
                    span: link.here,
                    sent_ns,
                };
                let leg = build_leg(&next, &next_laid, Some(from), sent_ns + link.wait_ns);
                let place = u32::try_from(path.legs.len()).unwrap_or(u32::MAX);
                path.legs.push(leg);
                // Links are sorted by time, so a later attempt replaces an earlier one.
                let message = self.message_of(&next, &next_laid).await?;
                last_attempts.insert(message, (next.summary.outcome, next.summary.error));
                waiting.push((place, hops + 1, next_laid));
            }
            // A trace with too many messages for the path may also have more links than were read.
            if !path.is_cut {
                path.unattempted += unattempted;
            }
        }
        mark_critical_legs(&mut path);
        (path.outcome, path.reason) = last_attempts.into_values().max().unwrap_or_default();
        Ok(Some(path))
    }

    /// Returns what the attempts of one message have in common: its queue and its id. A trace without them stands alone.
    async fn message_of(&self, attempt: &StoredTrace, layout: &TraceLayout) -> Result<String, Error> {
        let root = Vec::from_iter(layout.span_index(attempt.root.0));
        let root = self.spans_at(&layout.columns, &root).await?.pop();
        let message = root.and_then(|span| {
            let queue = span.text_attribute(fields::MESSAGING_DESTINATION_NAME)?;
            Some(format!(
                "{queue} {}",
                span.text_attribute(fields::MESSAGING_MESSAGE_ID)?
            ))
        });
        Ok(message.unwrap_or_else(|| attempt.summary.trace_id.to_string()))
    }

    /// Returns the trace that started the chain.
    async fn first_trace(&self, trace_id: TraceId) -> Result<TraceId, Error> {
        let mut first = trace_id;
        let mut visited = HashSet::from([first]);
        for _ in 0..HOPS_MAX {
            let links = self.links(first).await?;
            let before = links
                .iter()
                .find(|link| !link.follows && visited.insert(link.trace_id));
            match before {
                Some(before) => first = before.trace_id,
                None => break,
            }
        }
        Ok(first)
    }
}

/// Returns the number of messages that a trace has sent, and that neither another trace nor this one continues.
fn count_unattempted(layout: &TraceLayout, links: &[LinkedTrace]) -> u32 {
    let is_continued = |at: usize| {
        let is_next = |link: &LinkedTrace| link.follows && link.here.0 == layout.columns.id[at];
        let is_consumer = |child: &u32| layout.columns.kind(*child as usize) == SpanKind::Consumer;
        links.iter().any(is_next) || layout.tree.children(at).iter().any(is_consumer)
    };
    let unattempted =
        (0..layout.columns.len()).filter(|at| stores_message(layout, *at) && !is_continued(*at));
    u32::try_from(unattempted.count()).unwrap_or(u32::MAX)
}

/// Returns true if a queue of Cleave has accepted a message in this span: from a queued call, a guest, a schedule or
/// the API.
fn stores_message(layout: &TraceLayout, at: usize) -> bool {
    let columns = &layout.columns;
    let is_of_queue = || columns.text(columns.handler[at]) == HandlerName::queue().as_str();
    let is_send = match columns.kind(at) {
        SpanKind::Producer => columns.transport(at) == Some(Transport::Queue) || is_of_queue(),
        SpanKind::Server => is_of_queue(),
        SpanKind::Client | SpanKind::Consumer | SpanKind::Internal => false,
    };
    is_send && columns.outcome(at).is_success()
}

/// Returns the time when a message was sent, relative to the start of its trace. This is the end of the span that sent
/// it.
fn sent_offset_ns(layout: &TraceLayout, link: &LinkedTrace) -> u64 {
    layout
        .span_index(link.here.0)
        .map_or(0, |at| layout.tree.end_ns(at))
}

fn build_leg(
    stored: &StoredTrace,
    layout: &TraceLayout,
    from: Option<PathStart>,
    start_ns: u64,
) -> PathSegment {
    let columns = &layout.columns;
    let node = layout
        .span_index(stored.root.0)
        .map_or("", |at| columns.text(columns.node[at]));
    PathSegment {
        trace_id: stored.summary.trace_id,
        name: stored.summary.name.clone(),
        handler: stored.summary.handler.clone(),
        node: cleave_protocol::NodeName::parse(node).unwrap_or_else(|_| cleave_protocol::NodeName::home()),
        from,
        start_ns,
        end_ns: start_ns.saturating_add(layout.duration_ns()),
        outcome: stored.summary.outcome,
        errors: stored.summary.errors,
        is_critical: false,
        parts: leg_parts(layout, start_ns),
    }
}

/// Returns the critical path of a trace by handler.
fn leg_parts(layout: &TraceLayout, start_ns: u64) -> Vec<PathPart> {
    let min_ns = layout.duration_ns() / PARTS_PER_LEG;
    let mut merged: Vec<(u32, u64, u64)> = Vec::new();
    for part in &layout.critical_path {
        let handler = layout
            .table
            .handler(&layout.columns, layout.table.row_of[part.span as usize]);
        match merged.last_mut() {
            Some(last) if last.0 == handler => last.2 = part.end,
            _ => {
                merged.pop_if(|last| last.2 - last.1 < min_ns);
                match merged.last_mut() {
                    Some(last) if last.0 == handler => last.2 = part.end,
                    _ => merged.push((handler, part.start, part.end)),
                }
            }
        }
    }
    let mut ends: Vec<u64> = merged.iter().skip(1).map(|(_, start, _)| *start).collect();
    ends.extend(merged.last().map(|(.., end)| *end));
    let parts = merged
        .into_iter()
        .zip(ends)
        .map(|((handler, start, _), end)| PathPart {
            handler: layout.columns.text(handler).to_owned(),
            start_ns: start_ns + start,
            end_ns: start_ns + end,
        });
    parts.collect()
}

/// Marks the critical segments: the one that ended last and all before it on its branch.
fn mark_critical_legs(path: &mut TracePath) {
    path.end_ns = path.legs.iter().map(|leg| leg.end_ns).max().unwrap_or(0);
    let last = (0..path.legs.len()).max_by_key(|at| (path.legs[*at].end_ns, std::cmp::Reverse(*at)));
    let mut at = last;
    while let Some(leg) = at.and_then(|at| path.legs.get_mut(at)) {
        leg.is_critical = true;
        at = leg.from.map(|from| from.leg as usize);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leg(from: Option<u32>, start_ns: u64, end_ns: u64) -> PathSegment {
        PathSegment {
            trace_id: TraceId(u128::from(end_ns)),
            name: "process".to_owned(),
            handler: HandlerName::queue(),
            node: cleave_protocol::NodeName::home(),
            from: from.map(|leg| PathStart {
                leg,
                span: cleave_protocol::SpanId(1),
                sent_ns: start_ns,
            }),
            start_ns,
            end_ns,
            outcome: Outcome::Succeeded,
            errors: 0,
            is_critical: false,
            parts: Vec::new(),
        }
    }

    /// Returns for each segment if it is critical. Segments are given as (from, start, end).
    fn critical(legs: &[(Option<u32>, u64, u64)]) -> Vec<bool> {
        let legs = legs.iter().map(|(from, start, end)| leg(*from, *start, *end));
        let mut path = TracePath {
            legs: legs.collect(),
            end_ns: 0,
            is_cut: false,
            outcome: Outcome::Succeeded,
            reason: None,
            unattempted: 0,
        };
        mark_critical_legs(&mut path);
        path.legs.iter().map(|leg| leg.is_critical).collect()
    }

    #[test]
    fn last_ending_branch_is_critical() {
        let fan_out = [
            (None, 0, 100),
            (Some(0), 150, 200),
            (Some(0), 120, 900),
            (Some(1), 300, 800),
        ];
        assert_eq!(critical(&fan_out), [true, false, true, false]);
        let chain = [(None, 0, 100), (Some(0), 150, 200), (Some(1), 300, 800)];
        assert_eq!(critical(&chain), [true, true, true]);
        let early = [(None, 0, 1_000), (Some(0), 50, 200)];
        assert_eq!(critical(&early), [true, false], "the request itself ended last");
    }
}
