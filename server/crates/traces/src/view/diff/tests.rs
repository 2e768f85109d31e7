//! Tests of comparisons, with placements together and apart, and with samples whose difference is known.

use cleave_protocol::api::diff::Verdict;
use cleave_protocol::{HandlerName, NodeName, Span, SpanKind};

use super::*;
use crate::test_harness::{failed, span, span_columns};

/// A call of one request: (id, parent, callee, function, start, duration).
type Call = (u64, u64, &'static str, &'static str, u64, u64);

const REQUEST: [Call; 4] = [
    (10, 0, "frontend", "handle", 0, 1_000),
    (20, 10, "checkout", "place-order", 100, 800),
    (30, 20, "cart", "get-cart", 150, 100),
    (40, 20, "payment", "charge", 400, 300),
];

/// With placement together, a call is one span. With apart, it has two spans on two nodes, and travel time.
fn spans(calls: &[Call], trace: u128, apart: bool) -> Vec<Span> {
    let mut made = Vec::new();
    for (id, parent, callee, name, start, length) in calls.iter().copied() {
        let mut one = span(trace, id, (parent > 0).then_some(parent + u64::from(apart)));
        one.name = format!("shop:x/x.{name}").into();
        one.handler = HandlerName::parse(callee).unwrap();
        one.start_unix_ns = 5_000_000 + start;
        one.duration_ns = length;
        one.kind = SpanKind::Server;
        if !apart {
            made.push(one);
            continue;
        }
        let mut client = one.clone();
        client.kind = SpanKind::Client;
        client.peer = Some(one.handler.clone());
        client.handler = HandlerName::parse("caller").unwrap();
        client.transport = Some(Transport::Quic);
        one.span_id = SpanId(id + 1);
        one.parent_id = Some(SpanId(id));
        one.node = NodeName::parse(callee).unwrap();
        one.start_unix_ns += 10;
        one.duration_ns = length - 40;
        made.extend([client, one]);
    }
    made
}

fn member(spans: &[Span], placement: &str) -> TraceSample {
    let layout = TraceLayout::compute(span_columns(spans), spans[0].span_id.0);
    TraceSample {
        layout: Arc::new(layout),
        name: "GET /cart".to_owned(),
        placement: placement.to_owned(),
        has_failed: false,
    }
}

fn single_trace_side(spans: &[Span]) -> Side {
    Side {
        traces: vec![member(spans, "together")],
        is_cut: false,
        left_out: (0, 0),
    }
}

fn path_names(diff: &Diff) -> Vec<(u32, String)> {
    let paths = diff.paths.iter();
    paths
        .map(|path| (path.depth, format!("{}.{}", path.handler, path.label)))
        .collect()
}

#[test]
fn same_request_aligns_together_and_apart() {
    let diff = diff(
        &single_trace_side(&spans(&REQUEST, 1, false)),
        &single_trace_side(&spans(&REQUEST, 2, true)),
    );
    assert_eq!(
        path_names(&diff),
        [
            (0, "frontend.handle".to_owned()),
            (1, "checkout.place-order".to_owned()),
            (2, "cart.get-cart".to_owned()),
            (2, "payment.charge".to_owned())
        ]
    );
    for path in &diff.paths {
        let a = path.a.as_ref().unwrap();
        let b = path.b.as_ref().unwrap();
        assert_eq!((a.calls, b.calls), (1, 1));
        assert_eq!((a.between_median_ns, b.between_median_ns), (0, 40));
        assert_eq!(b.ways, [Transport::Quic]);
        assert_eq!(path.length.unwrap().verdict, Verdict::Undecided, "one call each");
    }
    assert_eq!(diff.paths[2].caller, "checkout");
}

#[test]
fn reports_added_and_missing_calls() {
    let more: Vec<Call> = REQUEST
        .into_iter()
        .filter(|call| call.2 != "cart")
        .chain([(50, 20, "email", "send", 800, 50)])
        .collect();
    let diff = diff(
        &single_trace_side(&spans(&REQUEST, 1, false)),
        &single_trace_side(&spans(&more, 2, false)),
    );
    let sides: Vec<(String, bool, bool)> = diff
        .paths
        .iter()
        .map(|path| (path.handler.clone(), path.a.is_some(), path.b.is_some()))
        .collect();
    assert_eq!(
        sides[2..],
        [
            ("cart".to_owned(), true, false),
            ("payment".to_owned(), true, true),
            ("email".to_owned(), false, true)
        ]
    );
}

/// Returns a side whose payments take about this long.
fn side_with_payment_ns(count: u64, payment: u64, apart: bool) -> Side {
    let members = (0..count).map(|at| {
        let mut calls = REQUEST;
        calls[3].5 = payment + at % 7 * 5;
        member(&spans(&calls, 100 + u128::from(at), apart), "apart")
    });
    Side {
        traces: members.collect(),
        is_cut: false,
        left_out: (0, 0),
    }
}

#[test]
fn finds_shift_only_in_slower_call() {
    let found = diff(
        &side_with_payment_ns(30, 200, false),
        &side_with_payment_ns(30, 350, true),
    );
    let by = |name: &str| found.paths.iter().find(|path| path.handler == name).unwrap();
    let payment = by("payment").length.unwrap();
    assert_eq!((payment.by_ns, payment.verdict), (150, Verdict::Longer));
    assert_eq!(payment.samples, (30, 30));
    assert_eq!(by("cart").length.unwrap().verdict, Verdict::Same);
    assert_eq!(found.whole.verdict, Verdict::Same);
    assert_eq!((found.a.traces, found.a.name.as_str()), (30, "GET /cart"));
}

#[test]
fn repeated_calls_count_one_by_one_and_failures_are_counted() {
    let mut calls = REQUEST.to_vec();
    calls.extend((0..9).map(|at| (60 + at * 2, 20, "currency", "convert", 710 + at * 10, 5)));
    let mut many = spans(&calls, 2, false);
    let last = many.pop().unwrap();
    many.push(failed(last));
    let diff = diff(
        &single_trace_side(&spans(&REQUEST, 1, false)),
        &single_trace_side(&many),
    );
    let currency = diff.paths.last().unwrap();
    let result = currency.b.as_ref().unwrap();
    assert_eq!((currency.depth, result.calls, result.failed), (2, 9, 1));
}

#[test]
fn limits_number_of_paths() {
    let calls: Vec<Call> = REQUEST.to_vec();
    let mut many = spans(&calls, 1, false);
    for id in 0..2_000 {
        let mut one = span(1, 1_000 + id, Some(10));
        one.name = format!("f{id}").into();
        many.push(one);
    }
    let diff = diff(&single_trace_side(&many), &single_trace_side(&many));
    assert_eq!(
        (diff.paths.len(), diff.left_out),
        (PATHS_MAX, 2_004 - PATHS_MAX as u64)
    );
}

#[test]
fn requests_for_different_products_share_their_rows() {
    let side = |products: [&str; 2]| {
        let trace = |product| {
            let mut request = spans(&REQUEST, 1, false);
            request[0].name = format!("GET /product/{product}").into();
            member(&request, "together")
        };
        Side {
            traces: products.map(trace).into(),
            is_cut: false,
            left_out: (0, 0),
        }
    };
    let diff = diff(
        &side(["oil-lamp", "tin-cup"]),
        &side(["oil-lamp", "storm-kettle"]),
    );
    assert_eq!(
        (diff.paths.len(), diff.paths[0].label.as_str()),
        (4, "GET /product/*")
    );
    assert_eq!(diff.paths[3].b.as_ref().unwrap().calls, 2);
}
