//! Reads the stored traces of HTTP requests, and of the messages that these requests sent.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::Instant;

use anyhow::Context;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::{TraceDetail, TracePage, TraceQuery};
use cleave_protocol::{HandlerName, NodeName, SpanId, SpanKind, TraceId, Transport};

use super::{Api, POLL};

/// Traces per page, the maximum of the API.
const PAGE: u32 = 500;
/// Largest number of messages that are read for one request. Consumers can send messages without end.
const MESSAGES_MAX: usize = 200;

impl Api {
    /// Returns the query for the traces with an HTTP request that started within these times, in ms since the Unix
    /// epoch. Only the client of a side asks for the traces of one.
    pub fn request_query(&self, times: &Range<u64>) -> TraceQuery {
        TraceQuery {
            handler: Some(HandlerName::ingress()),
            side: self.side_name().map(str::to_owned),
            experiments: self.side_name().is_none().then_some(false),
            from: Some(times.start),
            to: Some(times.end),
            limit: Some(PAGE),
            ..TraceQuery::default()
        }
    }

    /// Returns a page of traces, the newest first.
    pub async fn traces(&self, query: &TraceQuery) -> anyhow::Result<TracePage> {
        self.fetch(&endpoints::TRACES.query(query))
            .await
            .context("list the traces")
    }

    /// Waits for the trace of a request, whose spans arrive a moment after the response. Returns `None` after `deadline`,
    /// for example if the request was not sampled.
    pub async fn complete_trace(&self, id: TraceId, deadline: Instant) -> Option<TraceDetail> {
        // A request that was not sampled can have a few spans, because it has failed or was slow.
        let has_request = |trace: &TraceDetail| trace.spans.iter().any(|row| row.span.is_request());
        let is_ready = |trace: &TraceDetail| is_complete(trace) && has_request(trace);
        let is_unsampled = |trace: &TraceDetail| trace.spans.iter().any(|row| row.span.is_unsampled());
        let trace = self
            .wait_for_trace(id, deadline, |trace| is_ready(trace) || is_unsampled(trace))
            .await;
        trace.filter(|trace| is_ready(trace) && !is_unsampled(trace))
    }

    /// Returns the traces of the messages that a trace sent, and of those that their consumers sent. Waits for the
    /// consumers until `deadline`.
    pub async fn message_traces(&self, trace: &TraceDetail, deadline: Instant) -> Vec<TraceDetail> {
        let first = trace.summary.trace_id;
        let is_ready =
            |trace: &TraceDetail| is_complete(trace) && consumers(trace).count() >= sent_messages(trace);
        let mut seen = HashSet::from([first]);
        let mut waiting = match sent_messages(trace) {
            0 => Vec::new(),
            _ if is_ready(trace) => consumers(trace).filter(|id| seen.insert(*id)).collect(),
            _ => vec![first],
        };

        let mut messages = Vec::new();
        while let Some(id) = waiting.pop().filter(|_| messages.len() < MESSAGES_MAX) {
            let Some(trace) = self.wait_for_trace(id, deadline, is_ready).await else {
                continue;
            };
            waiting.extend(consumers(&trace).filter(|id| seen.insert(*id)));
            messages.extend((id != first).then_some(trace));
        }
        messages
    }

    /// Reads a trace until it is ready. After `deadline`, returns it as it is.
    async fn wait_for_trace(
        &self,
        id: TraceId,
        deadline: Instant,
        is_ready: impl Fn(&TraceDetail) -> bool,
    ) -> Option<TraceDetail> {
        loop {
            // An error can mean that no span has arrived yet.
            let trace = self.fetch(&endpoints::TRACE.at(id)).await.ok();
            if trace.as_ref().is_some_and(&is_ready) || Instant::now() >= deadline {
                return trace.map(as_placed);
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn is_complete(trace: &TraceDetail) -> bool {
    trace.summary.missing == 0 && trace.truncated == 0
}

fn sent_messages(trace: &TraceDetail) -> usize {
    let spans = trace.spans.iter();
    spans.filter(|row| row.span.kind == SpanKind::Producer).count()
}

fn consumers(trace: &TraceDetail) -> impl Iterator<Item = TraceId> {
    let links = trace.linked.iter();
    links.filter(|link| link.follows).map(|link| link.trace_id)
}

/// Gives the spans of a side the nodes of its placement. The process with the handlers that stay at home then is
/// `home`, so its calls from the ingress and to the state are not remote. They keep their times.
fn as_placed(mut trace: TraceDetail) -> TraceDetail {
    let home = NodeName::home();
    let is_for_home = |node: &NodeName| node.side().is_some() && node.without_side() == home;
    let spans = || trace.spans.iter().map(|row| &row.span);
    let nodes: HashMap<SpanId, &NodeName> = spans().map(|span| (span.span_id, &span.node)).collect();
    let mut within_home = HashSet::new();
    for (span, parent) in spans().filter_map(|span| Some((span, span.parent_id?))) {
        let ends = [Some(&span.node), nodes.get(&parent).copied()];
        if ends.contains(&Some(&home)) && ends.into_iter().flatten().any(is_for_home) {
            within_home.extend([span.span_id, parent]);
        }
    }

    for span in trace.spans.iter_mut().map(|row| &mut row.span) {
        span.node = span.node.without_side();
        if span.transport == Some(Transport::Uds) && within_home.contains(&span.span_id) {
            span.transport = Some(Transport::Direct);
        }
    }
    trace
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::test_server::traces::{call, trace};

    use super::*;

    #[test]
    fn only_calls_between_the_processes_of_a_placement_are_remote() {
        let hops = [
            ("home", "side-1.home"),
            ("side-1.home", "side-1.cart"),
            ("side-1.cart", "home"),
            ("side-1.home", "home"),
        ];
        let mut rows = Vec::new();
        for (id, (from, to)) in (2..).zip(hops) {
            let mut client = call("a", "b", Transport::Uds, id);
            client.span.node = NodeName::parse(from).unwrap();
            let mut server = call("b", "a", Transport::Uds, 100 + id);
            server.span.kind = SpanKind::Server;
            server.span.parent_id = Some(client.span.span_id);
            server.span.node = NodeName::parse(to).unwrap();
            rows.extend([client, server]);
        }

        let placed = as_placed(trace(rows));
        let calls = placed.spans.iter().skip(1).step_by(2).map(|row| &row.span);
        let found: Vec<_> = calls
            .map(|span| (span.node.as_str(), span.transport.unwrap()))
            .collect();
        let expected = [
            ("home", Transport::Direct),
            ("home", Transport::Uds),
            ("cart", Transport::Uds),
            ("home", Transport::Direct),
        ];
        assert_eq!(found, expected);
    }
}
