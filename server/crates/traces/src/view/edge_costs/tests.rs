//! Cost reports of requests with known calls.

use std::sync::Arc;

use cleave_protocol::api::edges::Latency;
use cleave_protocol::span::Value;
use cleave_protocol::{CalleeStages, InterfaceName, NodeName, SpanId, TraceId};

use super::*;

/// Creates a call that ran for `run` ns with an overhead of `carry` ns.
fn call(edge: &str, transport: Transport, (start, run, overhead): (u64, u64, u64)) -> Span {
    let stages = CallerStages {
        lift: 10,
        send: 5,
        travel: overhead - 30,
        lower: 10,
        callee: CalleeStages {
            total: run + 5,
            run,
            decode: 5,
            ..CalleeStages::default()
        },
    };
    Span {
        trace_id: TraceId(1),
        span_id: SpanId(1),
        parent_id: None,
        kind: SpanKind::Client,
        handler: HandlerName::parse("frontend").unwrap(),
        node: NodeName::home(),
        name: "shop:cart/cart.get".into(),
        start_unix_ns: start,
        duration_ns: run + overhead,
        status: SpanStatus::Ok,
        peer: edge
            .rsplit_once('/')
            .map(|(_, callee)| HandlerName::parse(callee).unwrap()),
        transport: Some(transport),
        cold: None,
        stages: Some(Stages::Caller(stages)),
        link: None,
        attributes: vec![(fields::EDGE.into(), Value::Text(edge.into()))],
        logs: Vec::new(),
    }
}

/// Creates a request that waits for all its calls. Their ids count from 0.
fn request(duration_ns: u64, mut calls: Vec<Span>) -> RequestSample {
    for (call, id) in calls.iter_mut().zip(0..) {
        call.span_id = SpanId(id);
    }
    RequestSample {
        awaited: Arc::new(calls.iter().map(|call| call.span_id).collect()),
        start_unix_ns: calls.first().map_or(0, |call| call.start_unix_ns),
        duration_ns,
        is_continuation: false,
        calls: calls.into(),
    }
}

fn edges_with_calls(callees: &[(&str, Transport)]) -> Vec<Edge> {
    callees
        .iter()
        .map(|(callee, transport)| Edge {
            caller: HandlerName::parse("frontend").unwrap(),
            callee: HandlerName::parse(callee).unwrap(),
            interface: InterfaceName::parse(&format!("shop:{callee}/{callee}@0.1.0")).unwrap(),
            transport: *transport,
            configured_transport: None,
            calls: 1,
            errors: 0,
            returned_errors: 0,
            rate_per_s: 0.0,
            error_rate_per_s: 0.0,
            errors_by_outcome: Default::default(),
            recent_errors: Default::default(),
            bytes_in: 30,
            bytes_out: 70,
            latency_ns: Latency::default(),
            placements: Vec::new(),
            queue: None,
            policy: None,
            policy_status: None,
            policy_actions: Vec::new(),
        })
        .collect()
}

const CART: &str = "frontend -> shop:cart/cart";
const CATALOG: &str = "frontend -> shop:catalog/catalog";

#[test]
fn only_calls_on_the_critical_path_are_a_cost() {
    let spans = vec![
        call(CART, Transport::Direct, (1_000, 60, 40)),
        call(CART, Transport::Direct, (1_050, 60, 40)),
        call(CART, Transport::Direct, (1_400, 60, 40)),
    ];
    let mut request = request(1_000, spans);
    Arc::make_mut(&mut request.awaited).remove(&SpanId(0));
    let costs = |request: &RequestSample| {
        let edges = edges_with_calls(&[("cart", Transport::Direct)]);
        cost_report(edges, &vec![request.clone(); 5], 0)
    };
    let report = costs(&request);
    assert_eq!((report.requests, report.calls), (5, 15));
    let edge = &report.edges[0];
    assert_eq!((edge.call_bytes, edge.reply_bytes), (30, 70));
    let sample = edge.sample.as_ref().unwrap();
    assert_eq!((sample.calls, sample.requests), (15, 5));
    // The request waits for two calls of 100 ns, each with 40 ns of overhead.
    assert_eq!((sample.share, sample.overhead_share), (0.2, 0.08));
    assert_eq!((sample.overhead_p50_ns, sample.p50.callee.run), (40, 60));
    assert_eq!(
        (sample.awaited_per_request, sample.request_overhead_ns),
        (2.0, 80)
    );
    let quic = edge.transport_costs.last().unwrap();
    assert_eq!(quic.request_ns, 2 * (quic.overhead_ns as i64 - 40));

    request.awaited = Arc::default();
    let edge = &costs(&request).edges[0];
    let sample = edge.sample.as_ref().unwrap();
    assert_eq!((sample.overhead_p50_ns, sample.overhead_share), (40, 0.0));
    assert!(edge.transport_costs.iter().all(|cost| cost.request_ns == 0));
}

#[test]
fn cost_prefers_own_calls_then_other_edges_then_benchmark() {
    let six_calls =
        |edge, transport, overhead| (0..6).map(move |at| call(edge, transport, (at * 1_000, 60, overhead)));
    let spans: Vec<Span> = six_calls(CART, Transport::Direct, 40)
        .chain(six_calls(CATALOG, Transport::Direct, 50))
        .chain(six_calls(CATALOG, Transport::Quic, 9_000))
        .collect();
    let edges = edges_with_calls(&[("cart", Transport::Direct), ("catalog", Transport::Quic)]);
    let report = cost_report(edges, &vec![request(100_000, spans); 5], 0);
    let cost = |edge: usize, transport: TransportChoice| {
        let result = report.edges[edge]
            .transport_costs
            .iter()
            .find(|cost| cost.transport == transport);
        result.cloned().unwrap()
    };
    let own = cost(0, TransportChoice::Direct);
    assert_eq!(
        (own.overhead_ns, own.request_ns, own.basis, own.calls),
        (40, 0, EstimateSource::Edge, 30)
    );
    let others = cost(0, TransportChoice::Quic);
    assert_eq!(
        (others.overhead_ns, others.basis, others.calls),
        (9_000, EstimateSource::Edges, 30)
    );
    assert_eq!(others.request_ns, 6 * (9_000 - 40));
    let benchmark = cost(0, TransportChoice::Uds);
    assert_eq!(
        (benchmark.overhead_ns, benchmark.basis, benchmark.calls),
        (52_740, EstimateSource::Benchmark, 0)
    );
    // The second edge has its own calls from the time when it used this transport.
    let earlier = cost(1, TransportChoice::Direct);
    assert_eq!((earlier.overhead_ns, earlier.basis), (50, EstimateSource::Edge));
    assert!(earlier.request_ns < 0);
}

#[test]
fn period_uses_the_transport_of_its_calls() {
    let over = |transport, overhead| request(1_000, vec![call(CART, transport, (1, 60, overhead))]);
    let requests = [
        over(Transport::Quic, 900),
        over(Transport::Quic, 900),
        over(Transport::Direct, 40),
        request(1_000, Vec::new()),
    ];
    let edges = || edges_with_calls(&[("cart", Transport::Direct), ("catalog", Transport::Direct)]);
    let past = cost_report_for_period(edges(), &requests);
    let sample = past.edges[0].sample.as_ref().unwrap();
    assert_eq!(past.edges[0].transport, Transport::Quic);
    assert_eq!((sample.calls, sample.overhead_p50_ns), (2, 900));
    let now = cost_report(edges(), &requests, 0);
    assert_eq!(now.edges[0].sample.as_ref().unwrap().overhead_p50_ns, 40);
    // The catalog was not called.
    let handlers = past.handlers.iter();
    let handlers: Vec<_> = handlers
        .map(|handler| (handler.name.as_str(), handler.requests))
        .collect();
    assert_eq!(handlers, [("cart", 2), ("frontend", 2)]);
}

#[test]
fn edge_without_calls_uses_benchmark() {
    let report = cost_report(
        edges_with_calls(&[("cart", Transport::Queue), ("catalog", Transport::Direct)]),
        &[],
        0,
    );
    assert!(report.edges[0].transport_costs.is_empty() && report.edges[0].sample.is_none());
    assert!(
        report.edges[1]
            .transport_costs
            .iter()
            .all(|cost| cost.basis == EstimateSource::Benchmark && cost.request_ns == 0)
    );
}

#[test]
fn failed_calls_and_unrelated_spans_are_ignored() {
    let failed_call = Span {
        status: SpanStatus::Failed {
            code: cleave_protocol::ErrorCode::Unreachable,
            message: String::new(),
        },
        ..call(CART, Transport::Direct, (1, 60, 40))
    };
    let server_span = Span {
        kind: SpanKind::Server,
        ..call(CART, Transport::Direct, (1, 60, 40))
    };
    let report = cost_report(
        edges_with_calls(&[("cart", Transport::Direct)]),
        &[request(1_000, vec![failed_call, server_span])],
        0,
    );
    assert_eq!((report.calls, report.edges[0].sample.clone()), (0, None));
}

#[test]
fn call_belongs_to_the_edge_of_its_callee_only() {
    let mut edges = edges_with_calls(&[("cart", Transport::Direct)]);
    let other = HandlerName::parse("other").unwrap();
    edges.push(Edge {
        callee: other.clone(),
        ..edges[0].clone()
    });
    edges.push(Edge {
        interface: InterfaceName::parse("shop:cart/cart@0.2.0").unwrap(),
        rate_per_s: edges[0].rate_per_s + 1.0,
        ..edges[0].clone()
    });
    let to_cart = call(CART, Transport::Direct, (1, 60, 40));
    let to_other = Span {
        peer: Some(other),
        ..to_cart.clone()
    };
    let calls = vec![to_cart.clone(), to_other, to_cart];
    let report = cost_report(edges, &[request(1_000, calls)], 0);
    let calls = report
        .edges
        .iter()
        .map(|edge| edge.sample.as_ref().map(|sample| sample.calls));
    assert_eq!(calls.collect::<Vec<_>>(), [None, Some(1), Some(2)]);
}

#[test]
fn calls_of_earlier_placements_are_no_measurement() {
    let over = |transport, start| request(1_000, vec![call(CART, transport, (start, 60, 40 + start))]);
    let mut requests: Vec<RequestSample> = (0..6).map(|_| over(Transport::Direct, 1)).collect();
    requests.extend((0..6).map(|_| over(Transport::Quic, 2)));
    let edges = || edges_with_calls(&[("cart", Transport::Direct)]);
    let report = cost_report(edges(), &requests, 3);
    assert_eq!(
        (report.requests, report.calls, &report.edges[0].sample),
        (0, 0, &None)
    );
    let mut costs = report.edges[0].transport_costs.iter();
    let quic = costs
        .find(|cost| cost.transport == TransportChoice::Quic)
        .unwrap();
    assert_eq!((quic.basis, quic.overhead_ns), (EstimateSource::Edge, 42));

    requests.push(over(Transport::Direct, 3));
    requests.push(RequestSample {
        is_continuation: true,
        ..over(Transport::Direct, 3)
    });
    let report = cost_report(edges(), &requests, 3);
    let sample = report.edges[0].sample.as_ref().unwrap();
    assert_eq!(
        (report.requests, sample.calls, sample.overhead_p50_ns),
        (1, 2, 43)
    );
}

#[test]
fn statements_have_their_time_and_no_overhead() {
    let statement = |start| Span {
        peer: "db:shop".parse().ok(),
        stages: None,
        ..call(CART, Transport::External, (start, 60, 40))
    };
    let mut edges = edges_with_calls(&[("cart", Transport::External)]);
    edges[0].callee = "db:shop".parse().unwrap();
    let report = cost_report(edges, &[request(1_000, [0, 200, 400].map(statement).into())], 0);
    let edge = &report.edges[0];
    let sample = edge.sample.as_ref().unwrap();
    assert_eq!(
        (sample.calls_per_request, sample.duration_p50_ns, sample.share),
        (3.0, 100, 0.3)
    );
    assert_eq!((sample.request_overhead_ns, edge.transport_costs.len()), (0, 0));
    assert_eq!(report.handlers.len(), 1, "a database is no handler");
}

#[test]
fn split_needs_enough_requests_and_is_never_estimated_as_faster() {
    // In one process, the calls of the cart cost more than those of the catalog and of the benchmark between two.
    let split_ns = |requests| {
        let mut calls = vec![call(CART, Transport::Direct, (1, 60, 900_000)); 6];
        calls.push(call(CATALOG, Transport::Quic, (1, 60, 9_000)));
        let edges = edges_with_calls(&[("cart", Transport::Direct), ("catalog", Transport::Quic)]);
        let report = cost_report(edges, &vec![request(9_000_000, calls); requests], 0);
        report.edges[0].transport_costs.last().unwrap().request_ns
    };
    assert_eq!([1, 4, 5].map(split_ns), [0, 0, 6 * 145_000]);
}
