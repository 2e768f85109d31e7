//! `Summary`: the row of a trace, updated with each span. Pure.
//!
//! The order of arrival does not matter: the result is the same as if all spans were known at once. The root is the
//! span without a parent or, if there is none yet, the best candidate. Names are string ids until the summary is
//! returned by the API.

use std::cmp::Reverse;
use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::api::traces::TraceSummary;
use cleave_protocol::span::Stages;
use cleave_protocol::{
    ErrorCode, HandlerName, Outcome, Span, SpanId, SpanKind, SpanStatus, TraceId, Transport,
};

use super::block::{Head, StringIds, flag};
use super::span_columns::is_addressed_to_peer;

/// The attribute of the status in OpenTracing, and in OpenTelemetry before its HTTP conventions became stable.
const LEGACY_HTTP_STATUS_CODE: &str = "http.status_code";

/// Handler name of external requests.
pub(crate) const INGRESS: &str = "ingress";

/// Maximum number of spans of a trace whose summary is corrected for clock skew. Each batch reads all of them again.
const ALIGNED_SPANS_MAX: u32 = 1_000;

/// Facts of a span that its trace's summary needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SpanFacts<'a> {
    pub(crate) id: u64,
    /// Span id of the parent, or 0.
    pub(crate) parent: u64,
    pub(crate) kind: SpanKind,
    transport: Option<Transport>,
    pub(crate) string_ids: StringIds,
    pub(crate) name: &'a str,
    pub(crate) start_unix_ns: u64,
    pub(crate) duration_ns: u64,
    outcome: Outcome,
    pub(crate) has_failed: bool,
    pub(crate) has_returned_error: bool,
    /// Code and message of the failure, if available.
    pub(crate) failure: Option<(ErrorCode, &'a str)>,
    /// Status of the HTTP response, if available.
    pub(crate) http_status: Option<u16>,
    /// The span has stages, is an external call, or is a call of this system that is not marked as unsampled. A failed
    /// call has no stages.
    pub(crate) is_sampled: bool,
    /// The span says that its trace was not sampled.
    is_marked_unsampled: bool,
    /// The span is the first one of an external request or a queue message on this system.
    pub(crate) is_entry: bool,
    /// The span is a call whose callee returned its stages, and therefore recorded its own span.
    pub(crate) has_callee_span: bool,
}

/// Summary of the spans that have arrived.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Summary {
    pub(crate) start_unix_ns: u64,
    pub(crate) end_unix_ns: u64,
    pub(crate) spans: u32,
    pub(crate) errors: u32,
    pub(crate) has_returned_error: bool,
    /// Most severe outcome of the spans with a parent, without the callees' side of calls.
    caller_outcome: Outcome,
    /// Most severe outcome of the callees' side. Only the caller knows if a call was retried.
    callee_outcome: Outcome,
    /// Duration and node of the longest span of a callee.
    longest_callee: Option<(u64, u32)>,
    /// Sorted, like the two lists below.
    pub(crate) nodes: Vec<u32>,
    pub(crate) handlers: Vec<u32>,
    pub(crate) edges: Vec<u32>,
    pub(crate) root: RootSpan,
    /// Placement of the span that is the best root candidate.
    placement: Option<(RootOrder, u32)>,
}

/// The span that represents its trace.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RootSpan {
    order: RootOrder,
    pub(crate) span_id: SpanId,
    pub(crate) name: Arc<str>,
    pub(crate) handler: u32,
    pub(crate) node: u32,
    pub(crate) duration_ns: u64,
    pub(crate) outcome: Outcome,
    pub(crate) error: Option<String>,
    pub(crate) http_status: Option<u16>,
}

/// Order of root candidates, the lowest first. The span id makes it unique.
type RootOrder = (RootRank, u64, Reverse<u64>, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RootRank {
    /// The span has no parent.
    Root,
    /// The span is the first one of an external request or a queue message on this system.
    Entry,
    /// A call that was recorded only because it failed or was slow. The rest of its trace was not recorded.
    IsolatedCall,
    /// A descendant of a root that is missing or has not arrived yet.
    Child,
}

impl<'a> SpanFacts<'a> {
    pub(crate) fn from_span(span: &'a Span, numbers: StringIds) -> Self {
        let failure = match &span.status {
            SpanStatus::Failed { code, message } => Some((*code, message.as_str())),
            SpanStatus::Ok | SpanStatus::Err => None,
        };
        Self {
            id: span.span_id.0,
            parent: span.parent_id.map_or(0, |id| id.0),
            kind: span.kind,
            transport: span.transport,
            string_ids: numbers,
            name: &span.name,
            start_unix_ns: span.start_unix_ns,
            duration_ns: span.duration_ns,
            outcome: span.outcome(),
            has_failed: failure.is_some(),
            has_returned_error: span.status == SpanStatus::Err,
            failure,
            http_status: span
                .int_attribute(fields::HTTP_RESPONSE_STATUS_CODE)
                .or_else(|| span.int_attribute(LEGACY_HTTP_STATUS_CODE))
                .and_then(|status| u16::try_from(status).ok()),
            is_sampled: span.stages.is_some()
                || span.is_external_call()
                || (span.text_attribute(fields::PLACEMENT).is_some() && !span.is_unsampled()),
            is_marked_unsampled: span.is_unsampled(),
            is_entry: span.kind == SpanKind::Consumer || span.handler.as_str() == INGRESS,
            has_callee_span: matches!(span.stages, Some(Stages::Caller(_)))
                && is_call(span.kind, span.transport),
        }
    }

    /// Returns the facts of a span in a block. `ingress` is the string id of [`INGRESS`].
    pub(crate) fn from_head(head: &'a Head<'_>, at: usize, ingress: u32) -> Self {
        let handler = head.handler[at];
        Self {
            id: head.id[at],
            parent: head.parent[at],
            kind: head.kind(at),
            transport: head.transport(at),
            string_ids: head.string_ids(at),
            name: head.names[head.name[at] as usize],
            start_unix_ns: head.start_ns[at],
            duration_ns: head.duration_ns[at],
            outcome: head.outcome(at),
            has_failed: head.has_failed(at),
            has_returned_error: head.has_returned_error(at),
            failure: None,
            http_status: None,
            is_sampled: head.flags[at] & (flag::CALLER | flag::CALLEE) != 0
                || head.transport(at) == Some(Transport::External)
                || (head.placement[at] != 0 && head.flags[at] & flag::UNSAMPLED == 0),
            is_marked_unsampled: head.flags[at] & flag::UNSAMPLED != 0,
            is_entry: head.kind(at) == SpanKind::Consumer || handler == ingress,
            has_callee_span: head.flags[at] & flag::CALLER != 0 && is_call(head.kind(at), head.transport(at)),
        }
    }

    /// Returns true if the span has a parent that was recorded by this system.
    pub(crate) fn has_local_parent(&self) -> bool {
        self.root_rank() == RootRank::Child
    }

    /// Returns true if the callee may have no span of its own: the call or delivery has failed, or is not sampled.
    fn counts_for_callee(&self) -> bool {
        let ids = self.string_ids;
        let is_failed_call =
            self.has_failed && is_addressed_to_peer(self.kind, self.transport, ids.edge != 0);
        let is_unsampled_call = self.kind == SpanKind::Client
            && !self.is_sampled
            && ids.edge != 0
            && (self.is_marked_unsampled || ids.placement == 0);

        ids.peer != 0 && (is_failed_call || is_unsampled_call)
    }

    fn root_rank(&self) -> RootRank {
        let is_call = matches!(self.kind, SpanKind::Client | SpanKind::Server);
        if self.parent == 0 {
            RootRank::Root
        } else if self.is_entry {
            RootRank::Entry
        } else if is_call && !self.is_sampled {
            RootRank::IsolatedCall
        } else {
            RootRank::Child
        }
    }

    fn root_order(&self) -> RootOrder {
        (
            self.root_rank(),
            self.start_unix_ns,
            Reverse(self.duration_ns),
            self.id,
        )
    }
}

/// Returns true if a callee answers the call. The queue itself answers an enqueue.
fn is_call(kind: SpanKind, transport: Option<Transport>) -> bool {
    kind == SpanKind::Client && transport != Some(Transport::Queue)
}

impl Summary {
    /// Creates a summary from the first span of a trace.
    pub(crate) fn new(facts: &SpanFacts<'_>) -> Self {
        let mut summary = Self {
            start_unix_ns: u64::MAX,
            end_unix_ns: 0,
            spans: 0,
            errors: 0,
            has_returned_error: false,
            caller_outcome: Outcome::Succeeded,
            callee_outcome: Outcome::Succeeded,
            longest_callee: None,
            nodes: Vec::new(),
            handlers: Vec::new(),
            edges: Vec::new(),
            root: RootSpan::new(facts),
            placement: None,
        };
        summary.add(facts);
        summary
    }

    /// Adds a span. It must not have been added before.
    pub(crate) fn add(&mut self, facts: &SpanFacts<'_>) {
        self.start_unix_ns = self.start_unix_ns.min(facts.start_unix_ns);
        let end_unix_ns = facts.start_unix_ns.saturating_add(facts.duration_ns);
        self.end_unix_ns = self.end_unix_ns.max(end_unix_ns);
        self.spans = self.spans.saturating_add(1);
        if facts.has_failed {
            self.errors = self.errors.saturating_add(1);
        }
        self.has_returned_error |= facts.has_returned_error;
        self.add_outcome(facts);
        insert_sorted(&mut self.nodes, facts.string_ids.node);
        insert_sorted(&mut self.handlers, facts.string_ids.handler);
        if facts.counts_for_callee() {
            insert_sorted(&mut self.handlers, facts.string_ids.peer);
        }
        if facts.string_ids.edge != 0 {
            insert_sorted(&mut self.edges, facts.string_ids.edge);
        }
        let rank = facts.root_order();
        if rank < self.root.order {
            self.root = RootSpan::new(facts);
        }
        let placement = facts.string_ids.placement;
        if placement != 0 && self.placement.as_ref().is_none_or(|(known, _)| rank < *known) {
            self.placement = Some((rank, placement));
        }
    }

    fn add_outcome(&mut self, facts: &SpanFacts<'_>) {
        if facts.kind == SpanKind::Server && facts.parent != 0 && !facts.is_entry {
            self.callee_outcome = self.callee_outcome.max(facts.outcome);
            let callee = Some((facts.duration_ns, facts.string_ids.node));
            self.longest_callee = self.longest_callee.max(callee);
        } else if facts.parent != 0 {
            self.caller_outcome = self.caller_outcome.max(facts.outcome);
        }
    }

    /// Returns the most severe outcome of a call.
    pub(crate) fn call_outcome(&self) -> Outcome {
        if self.caller_outcome.is_success() {
            self.callee_outcome
        } else {
            self.caller_outcome
        }
    }

    /// Returns the node of the handler that the root has called.
    pub(crate) fn callee_node(&self) -> Option<u32> {
        self.longest_callee.map(|(_, node)| node)
    }

    /// Returns the time from the earliest start to the latest end.
    pub(crate) fn duration_ns(&self) -> u64 {
        self.end_unix_ns.saturating_sub(self.start_unix_ns)
    }

    /// Returns true if a span is outside of the root, and the clock of another node could be the reason.
    pub(crate) fn may_have_skew(&self) -> bool {
        self.has_root()
            && self.nodes.len() > 1
            && self.duration_ns() > self.root.duration_ns
            && self.spans <= ALIGNED_SPANS_MAX
    }

    /// Returns the placement at the time of the trace, if a span has one.
    pub(crate) fn placement(&self) -> Option<u32> {
        self.placement.map(|(_, placement)| placement)
    }

    /// Returns true if the trace has a definite root and can be listed under its name.
    pub(crate) fn has_root(&self) -> bool {
        self.root.order.0 != RootRank::Child
    }

    /// Converts the summary for the API. `missing` is the number of missing spans. Returns `None` if `strings` lacks a
    /// name.
    pub(crate) fn to_trace_summary(
        &self,
        trace_id: TraceId,
        missing: u32,
        resolve: impl Fn(u32) -> Option<Arc<str>>,
    ) -> Option<TraceSummary> {
        let handler = |string_id| HandlerName::parse_traced(&resolve(string_id)?).ok();
        let mut handlers = Vec::with_capacity(self.handlers.len());
        for string_id in &self.handlers {
            handlers.push(handler(*string_id)?);
        }
        handlers.sort_unstable();
        let placement = match self.placement() {
            Some(string_id) => resolve(string_id)?.as_ref().to_owned(),
            None => String::new(),
        };
        Some(TraceSummary {
            trace_id,
            name: self.root.name.as_ref().to_owned(),
            handler: handler(self.root.handler)?,
            start_unix_ns: self.start_unix_ns,
            duration_ns: self.duration_ns(),
            spans: self.spans,
            outcome: self.root.outcome,
            call_outcome: self.call_outcome(),
            errors: self.errors,
            has_returned_error: self.has_returned_error,
            nodes: u32::try_from(self.nodes.len()).unwrap_or(u32::MAX),
            handlers,
            placement,
            error: self.root.error.clone(),
            http_status: self.root.http_status,
            missing,
        })
    }
}

impl RootSpan {
    fn new(facts: &SpanFacts<'_>) -> Self {
        Self {
            order: facts.root_order(),
            span_id: SpanId(facts.id),
            name: facts.name.into(),
            handler: facts.string_ids.handler,
            node: facts.string_ids.node,
            duration_ns: facts.duration_ns,
            outcome: facts.outcome,
            error: facts
                .failure
                .map(|(code, message)| facts.outcome.reason(code, message)),
            http_status: facts.http_status,
        }
    }
}

/// Inserts a value in a short sorted list, unless the list has it.
fn insert_sorted(list: &mut Vec<u32>, value: u32) {
    if let Err(index) = list.binary_search(&value) {
        list.insert(index, value);
    }
}

/// Returns the end of a span.
#[cfg(test)]
pub(crate) fn end_unix_ns(span: &Span) -> u64 {
    span.start_unix_ns.saturating_add(span.duration_ns)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::test_harness::{any_trace, span, string, string_ids, summary};

    #[test]
    fn root_names_trace_even_if_it_arrives_last() {
        let inner = Span {
            start_unix_ns: 50,
            ..span(1, 2, Some(1))
        };
        let root = Span {
            start_unix_ns: 60,
            name: "GET /".into(),
            ..span(1, 1, None)
        };
        let mut known = summary(std::slice::from_ref(&inner));
        assert_eq!(known.root.name, inner.name);
        known.add(&SpanFacts::from_span(&root, string_ids(&root)));
        assert_eq!(known.root.name.as_ref(), "GET /");
        assert!(known.has_root());
        assert_eq!(known.start_unix_ns, 50);
    }

    #[test]
    fn entry_span_names_trace_with_remote_parent() {
        let entry = Span {
            handler: HandlerName::ingress(),
            start_unix_ns: 20,
            ..span(1, 1, Some(99))
        };
        let early = Span {
            start_unix_ns: 10,
            ..span(1, 2, Some(1))
        };
        assert_eq!(summary(&[early, entry]).root.span_id, SpanId(1));
    }

    proptest! {
        #[test]
        fn the_order_of_arrival_does_not_matter(
            (spans, shuffled) in any_trace(1).prop_flat_map(|spans| (Just(spans.clone()), Just(spans).prop_shuffle()))
        ) {
            prop_assert_eq!(summary(&spans), summary(&shuffled));
        }

        #[test]
        fn summary_matches_all_spans(spans in any_trace(1)) {
            let row = summary(&spans).to_trace_summary(TraceId(1), 0, string).unwrap();
            let start = spans.iter().map(|span| span.start_unix_ns).min().unwrap();
            let end = spans.iter().map(end_unix_ns).max().unwrap();
            prop_assert_eq!(row.start_unix_ns, start);
            prop_assert_eq!(row.duration_ns, end - start);
            prop_assert_eq!(row.spans as usize, spans.len());
            let failed = spans.iter().filter(|span| matches!(span.status, SpanStatus::Failed { .. })).count();
            prop_assert_eq!(row.errors as usize, failed);
            for span in &spans {
                prop_assert!(row.handlers.contains(&span.handler));
            }
            prop_assert!(row.handlers.is_sorted());
            // Order of root candidates: the earliest start, then the longest duration, then the lowest id.
            let root = spans
                .iter()
                .filter(|span| span.parent_id.is_none())
                .min_by_key(|span| (span.start_unix_ns, Reverse(span.duration_ns), span.span_id));
            if let Some(root) = root {
                prop_assert_eq!(row.name.as_str(), root.name.as_ref());
                prop_assert_eq!(row.error.is_some(), matches!(root.status, SpanStatus::Failed { .. }));
            }
        }
    }
}
