//! Traces with known calls. Also creates them for other tests.

use protocol::api::traces::{SpanRow, TraceSummary};
use protocol::span::{Link, Value};
use protocol::{CallerStages, HandlerName, Span, SpanId, SpanStatus, TraceId};

use super::*;

/// Returns a call with this overhead and 100 bytes. It is on the critical path of its trace.
pub(crate) fn call(caller: &str, callee: &str, transport: Transport, overhead_ns: u64) -> SpanRow {
    let name = |name: &str| HandlerName::parse(name).unwrap();
    let span = Span {
        trace_id: TraceId(1),
        span_id: SpanId(overhead_ns),
        parent_id: None,
        kind: SpanKind::Client,
        handler: name(caller),
        node: NodeName::home(),
        name: "call".into(),
        start_unix_ns: 0,
        duration_ns: overhead_ns,
        status: SpanStatus::Ok,
        peer: Some(name(callee)),
        transport: Some(transport),
        cold: None,
        stages: Some(Stages::Caller(CallerStages {
            travel: overhead_ns,
            ..CallerStages::default()
        })),
        link: None,
        attributes: vec![
            (ARGS_BYTES.into(), Value::Int(30)),
            (VALUE_BYTES.into(), Value::Int(70)),
        ],
        logs: Vec::new(),
    };
    SpanRow {
        span,
        depth: 1,
        offset_ns: 0,
        self_ns: overhead_ns,
        critical: vec![(0, overhead_ns)],
    }
}

/// Returns the trace of a request that takes as long as its calls.
pub(crate) fn trace(calls: Vec<SpanRow>) -> TraceDetail {
    let mut request = call("ingress", "frontend", Transport::Direct, 1);
    request.span.kind = SpanKind::Server;
    TraceDetail {
        summary: TraceSummary {
            trace_id: TraceId(1),
            name: "GET /".to_owned(),
            handler: HandlerName::ingress(),
            start_unix_ns: 0,
            duration_ns: calls.iter().map(|row| row.self_ns).sum(),
            spans: calls.len() as u32 + 1,
            errors: 0,
            nodes: 1,
            handlers: Vec::new(),
            placement: "apart".to_owned(),
            error: None,
            http_status: None,
            missing: 0,
        },
        spans: [vec![request], calls].concat(),
        truncated: 0,
        orphans: 0,
        linked: Vec::new(),
    }
}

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
