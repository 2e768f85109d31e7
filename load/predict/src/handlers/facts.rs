//! What the spans of handlers show without a replay: edges, loops, cycles, tables and the time of each handler. Pure.

use std::collections::HashMap;

use cleave_protocol::api::predictions::{
    Prediction, PredictionRequest, PricedEdge, PricedEdgeKind, ServiceModule,
};
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::name::RESERVED;
use cleave_protocol::span::Stages;
use cleave_protocol::{InvalidInput, Span, TraceId};

use crate::engine::outcome::quantiles;
use crate::systems::SpanSet;

/// Returns the spans of the consumers of a request's messages as a part of its trace, each below its sender.
pub(super) fn spans_of_messages(request: TraceId, messages: &[TraceDetail]) -> impl Iterator<Item = Span> {
    let rows = messages.iter().flat_map(|message| &message.spans);
    rows.map(move |row| Span {
        trace_id: request,
        parent_id: row.span.parent_id.or_else(|| Some(row.span.link?.span_id)),
        ..row.span.clone()
    })
}

/// Returns a prediction without latencies, which need the replay.
pub(super) fn of_spans(spans: &[Span], seed: u64) -> Result<Prediction, InvalidInput> {
    let request = PredictionRequest {
        seed,
        ..PredictionRequest::default()
    };
    let mut set = SpanSet::new(&PredictionRequest {
        by: Some("service".to_owned()),
        ..request.clone()
    })?;
    set.add(spans);
    let (mut facts, profile) = set.facts()?;
    use_measured_overheads(&mut facts.edges, spans);

    let handlers = profile
        .parts
        .keys()
        .filter(|name| !RESERVED.contains(&name.as_str()));
    let modules = handlers.map(|name| ServiceModule {
        service: name.clone(),
        name: name.clone(),
        time_share: profile.side(|part| part == name).time_share(),
    });
    Ok(Prediction {
        request,
        call_cost: None,
        modules: modules.collect(),
        attributes: Vec::new(),
        ..facts
    })
}

/// Gives each edge the overhead that a load test reports. The difference of two spans would lack the copying of values
/// into and out of the callee, which happens within its span.
fn use_measured_overheads(edges: &mut [PricedEdge], spans: &[Span]) {
    let mut overheads: HashMap<[&str; 2], Vec<u64>> = HashMap::new();
    for span in spans {
        if let (Some(Stages::Caller(stages)), Some(callee)) = (&span.stages, &span.peer) {
            let ends = [span.handler.as_str(), callee.as_str()];
            overheads.entry(ends).or_default().push(stages.overhead());
        }
    }

    for edge in edges
        .iter_mut()
        .filter(|edge| edge.kind == PricedEdgeKind::Service)
    {
        let ends = [edge.caller.as_str(), edge.callee.as_str()];
        let mut measured = overheads.get(&ends).cloned().unwrap_or_default();
        let calls = measured.len();
        edge.measured_calls = calls as u64;
        edge.overhead_ns = quantiles(&mut measured, calls);
        // Both are guesses from the spans of other systems.
        edge.transport_ns = None;
        edge.frameworks_ns = None;
    }
}

#[cfg(test)]
mod tests {
    use cleave_load_analysis::traced_calls::{TracedCalls, TracedRequest};
    use cleave_protocol::external::{DB_QUERY_TEXT, DB_TABLES_WRITTEN};
    use cleave_protocol::span::{Link, Value};
    use cleave_protocol::{HandlerName, SpanId, SpanKind, Transport};

    use super::super::request::tests::{row, trace};
    use super::*;

    fn spans(trace: &TraceDetail) -> Vec<Span> {
        trace.spans.iter().map(|row| row.span.clone()).collect()
    }

    #[test]
    fn overhead_of_an_edge_is_that_of_a_load_test() {
        // The caller's span is 1,002 ns longer than the callee's, in which the callee runs for 1,500 of 4,009 ns.
        let mut request = trace(9_001, Transport::Direct, &[("cart", 100, 5_011)]);
        if let Some(Stages::Caller(stages)) = &mut request.spans[1].span.stages {
            stages.callee.run = 1_500;
        }

        let edges = of_spans(&spans(&request), 0).unwrap().edges;
        let edge = edges.iter().find(|edge| edge.callee == "cart").unwrap();
        let of_load = TracedCalls::new(&[TracedRequest::new(None, &request, &[])], &[]);
        assert_eq!(edge.overhead_ns.unwrap().p50, 3_511);
        assert_eq!(of_load.edges[0].overhead_ns, 3_511);
    }

    #[test]
    fn handler_owns_the_table_that_it_writes_for_a_queued_call() {
        let mut request = trace(9_001, Transport::Direct, &[]);
        let mut sent = row(2, Some(1), ("web", SpanKind::Producer), (100, 201));
        sent.span.transport = Some(Transport::Queue);
        request.spans.push(sent);

        let mut consumer = row(3, None, ("accounts", SpanKind::Consumer), (10_000, 3_001));
        consumer.span.link = Some(Link {
            trace_id: TraceId(1),
            span_id: SpanId(2),
        });
        let mut statement = row(4, Some(3), ("accounts", SpanKind::Client), (10_100, 1_001));
        statement.span.peer = Some(HandlerName::database(&"shop".parse().unwrap()));
        statement.span.attributes = [
            ("db.system.name", "sqlite"),
            (DB_QUERY_TEXT, "UPDATE points SET n = ?"),
            (DB_TABLES_WRITTEN, "points"),
        ]
        .map(|(key, text)| (key.into(), Value::Text(text.into())))
        .to_vec();
        let mut message = TraceDetail {
            spans: vec![consumer, statement],
            ..request.clone()
        };
        for row in &mut message.spans {
            row.span.trace_id = TraceId(2);
        }

        let mut all = spans(&request);
        all.extend(spans_of_messages(TraceId(1), &[message]));
        let facts = of_spans(&all, 0).unwrap();

        let table = &facts.tables[0];
        assert_eq!(
            (table.table.as_str(), table.owner.as_deref()),
            ("points", Some("accounts"))
        );
        assert_eq!(facts.traces, 1);
    }
}
