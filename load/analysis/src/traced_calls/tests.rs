//! Traces with known calls.

use cleave_load_generator::test_server::traces::{call, trace};
use cleave_protocol::TraceId;
use cleave_protocol::span::Link;

use super::*;

fn step(operation: usize, step: usize) -> Option<StepIndex> {
    Some(StepIndex { operation, step })
}

#[test]
fn only_calls_that_a_request_waits_for_are_a_cost() {
    let mut concurrent = call("checkout", "ad", Transport::Quic, 900);
    concurrent.critical.clear();
    let sent = call("checkout", "email", Transport::Queue, 50);
    let mut message = trace(vec![call("queue", "email", Transport::Quic, 7_000)]);
    let consumer = &mut message.spans[0].span;
    consumer.kind = SpanKind::Consumer;
    consumer.peer = "email".parse().ok();
    (consumer.start_unix_ns, consumer.duration_ns) = (500, 7_000);
    consumer.link = Some(Link {
        trace_id: TraceId(1),
        span_id: sent.span.span_id,
    });
    let order = trace(vec![
        call("checkout", "payment", Transport::Quic, 2_000),
        concurrent,
        sent,
    ]);
    let requests = [
        TracedRequest::new(step(0, 0), &order, &[message]),
        TracedRequest::new(None, &trace(Vec::new()), &[]),
    ];
    let calls = TracedCalls::new(&requests, &[1]);
    let edges = calls.edges.iter();
    let edges = edges.map(|edge| (edge.callee.as_str(), edge.overhead_ns, edge.request_overhead_ns));
    assert_eq!(
        edges.collect::<Vec<_>>(),
        [
            ("payment", 2_000, 1_000),
            ("email", 50, 25),
            ("ad", 900, 0),
            ("email", 7_000, 0)
        ]
    );
    assert_eq!(
        (calls.remote_per_request(), calls.bytes_per_request),
        (1.5, 150.0)
    );
    assert_eq!(calls.delivery_ns, BTreeMap::from([("email".to_owned(), 7_500)]));
    let path = calls.critical_paths[&0].iter();
    let path = path.map(|calls| (calls.callee.as_str(), calls.remote_calls, calls.overhead_ns));
    assert_eq!(
        path.collect::<Vec<_>>(),
        [("email", 0.0, 50.0), ("payment", 1.0, 2_000.0)]
    );
}

#[test]
fn path_of_an_operation_adds_the_usual_request_of_each_step() {
    let request = |step, overhead_ns| {
        let calls = vec![call("frontend", "cart", Transport::Quic, overhead_ns)];
        TracedRequest::new(step, &trace(calls), &[])
    };
    let mut requests = Vec::from([1, 100, 120, 90_000].map(|ns| request(step(0, 0), ns)));
    requests.extend([request(step(0, 1), 40), request(step(1, 0), 7)]);
    let paths = TracedCalls::new(&requests, &[2, 2]).critical_paths;
    assert_eq!((paths[&0][0].calls, paths[&0][0].overhead_ns), (2.0, 150.0));
    assert!(!paths.contains_key(&1), "its second step has no trace");
}

#[test]
fn time_of_an_edge_has_the_work_and_statements_of_its_callee_but_not_its_calls() {
    let row = |depth, kind, callee: &str, ns| {
        let mut row = call("web", "any", Transport::Quic, ns);
        (row.depth, row.span.kind) = (depth, kind);
        row.span.peer = HandlerName::parse_traced(callee).ok();
        row
    };
    let rows = vec![
        row(1, SpanKind::Client, "cart", 1),
        row(2, SpanKind::Server, "web", 20),
        row(3, SpanKind::Client, "stock", 300),
        row(4, SpanKind::Server, "cart", 4_000),
        row(3, SpanKind::Client, "db:carts", 50_000),
        row(1, SpanKind::Client, "db:pages", 600_000),
    ];
    let paths = TracedCalls::new(&[TracedRequest::new(step(0, 0), &trace(rows), &[])], &[1]).critical_paths;
    let times = paths[&0]
        .iter()
        .map(|calls| (calls.callee.as_str(), calls.waited_ns));
    assert_eq!(
        times.collect::<Vec<_>>(),
        [("cart", Some(50_021.0)), ("stock", Some(4_300.0))]
    );
}
