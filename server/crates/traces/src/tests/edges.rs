//! Tests of edges in queries.

use cleave_protocol::{SpanKind, Transport};

use super::*;

#[tokio::test]
async fn edge_finds_only_its_own_calls() {
    let harness = Harness::new().await;
    let request = |trace, callee| Span {
        kind: SpanKind::Client,
        peer: Some(handler(callee)),
        ..with_edge(span(trace, 1, None), "cart -> wasi:http/incoming-handler")
    };
    let served = Span {
        kind: SpanKind::Server,
        peer: Some(handler("notes")),
        ..span(3, 1, None)
    };
    let external = |id, parent, service| Span {
        handler: HandlerName::parse_traced(service).unwrap(),
        peer: None,
        ..span(4, id, parent)
    };
    harness
        .store(vec![
            request(1, "notes"),
            request(2, "users"),
            served,
            external(1, None, "Web Shop"),
            external(2, Some(1), "Stock"),
        ])
        .await;

    for (text, expected) in [
        ("edge = `cart -> notes`", &[1][..]),
        ("edge != `cart -> notes`", &[2]),
        ("edge =~ `cart → notes`", &[1]),
        ("edge =~ `incoming`", &[2, 1]),
        ("edge = `cart -> incoming-handler`", &[2, 1]),
        ("edge = `cart -> users@wasi:http/incoming-handler@0.2.0`", &[2]),
        ("edge = `cart -> nobody`", &[]),
        ("edge = `Web Shop -> Stock`", &[4]),
        ("edge = `Stock -> Web Shop`", &[]),
    ] {
        let query = TraceQuery {
            q: Some(text.to_owned()),
            ..TraceQuery::default()
        };
        assert_eq!(harness.list(query).await, expected, "{text}");
    }

    let error = harness.traces.find(TraceId(1), "edge = cart").await.unwrap_err();
    assert!(error.to_string().contains("write `CALLER -> CALLEE`"), "{error}");
}

#[tokio::test]
async fn period_has_the_edges_of_its_traces_with_each_callee() {
    const HTTP: &str = "cart -> cleave:http/exchange";
    const MAIL: &str = "checkout -> shop:email/email";

    let harness = Harness::new().await;
    let now_ms = Clock::system().now_ms();
    let call = |trace, edge, callee, age_ms: u64| {
        let start_unix_ns = (now_ms - age_ms) * 1_000_000;
        let client = Span {
            start_unix_ns,
            peer: Some(handler(callee)),
            transport: Some(Transport::Quic),
            ..with_edge(span(trace, 1, None), edge)
        };
        let server = Span {
            start_unix_ns,
            handler: handler(callee),
            ..span(trace, 2, Some(1))
        };
        [client, server]
    };
    let calls = [
        call(1, MAIL, "email", 9_000),
        call(2, HTTP, "notes", 2_000),
        call(3, HTTP, "users", 1_000),
    ];
    harness.store(calls.into_iter().flatten().collect()).await;

    let middle = Some(now_ms - 5_000);
    for (since, until, expected) in [
        (middle, None, vec![(HTTP, "notes"), (HTTP, "users")]),
        (None, middle, vec![(MAIL, "email")]),
        (Some(now_ms), None, vec![]),
    ] {
        let mut edges = harness.traces.edges_of_period(since, until).await.unwrap();
        edges.sort_by_key(|edge| edge.callee.clone());
        let expected = expected.into_iter().map(|(name, callee)| TracedEdge {
            name: name.parse().unwrap(),
            callee: handler(callee),
            transport: Transport::Quic,
        });
        assert_eq!(edges, Vec::from_iter(expected));
    }
}

#[tokio::test]
async fn period_has_each_callee_among_traces_with_the_same_handlers() {
    let harness = Harness::new().await;
    let trace = |trace, callee| {
        let client = Span {
            peer: Some(handler(callee)),
            transport: Some(Transport::Quic),
            ..with_edge(span(trace, 1, None), "cart -> cleave:http/exchange")
        };
        let below = |id, name| Span {
            handler: handler(name),
            ..span(trace, id, Some(1))
        };
        vec![client, below(2, "notes"), below(3, "users")]
    };
    harness.store(trace(1, "notes")).await;
    harness.store(trace(2, "users")).await;

    let edges = harness.traces.edges_of_period(None, None).await.unwrap();
    let mut callees = Vec::from_iter(edges.iter().map(|edge| edge.callee.as_str()));
    callees.sort_unstable();
    assert_eq!(callees, ["notes", "users"]);
}
