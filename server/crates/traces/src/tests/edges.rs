//! Tests of edges in queries.

use cleave_protocol::SpanKind;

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
