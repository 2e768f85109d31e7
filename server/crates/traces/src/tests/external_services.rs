//! Tests of the names, the age and the edges of external services.

use cleave_call::telemetry::fields;
use cleave_protocol::api::external_edges::ExternalEdgesQuery;
use cleave_protocol::span::Value;
use cleave_protocol::{SpanKind, Transport};

use super::*;

const HOUR: Duration = Duration::from_secs(60 * 60);

fn external(trace: u128, id: u64, parent: Option<u64>, service: &str) -> Span {
    Span {
        handler: HandlerName::parse_traced(service).unwrap(),
        transport: None,
        cold: None,
        stages: None,
        attributes: vec![(fields::SCOPE_NAME.into(), Value::Text("sdk".into()))],
        ..span(trace, id, parent)
    }
}

#[tokio::test]
async fn names_and_slugs_find_old_and_new_spans() {
    let harness = Harness::new().await;
    let found = async |name: &str| {
        let by_filter = TraceQuery {
            handler: HandlerName::parse_traced(name).ok(),
            ..TraceQuery::default()
        };
        let by_query = TraceQuery {
            q: Some(format!("{{ handler = \"{name}\" }}")),
            ..TraceQuery::default()
        };
        let found = harness.list(by_filter).await;
        assert_eq!(found, harness.list(by_query).await, "{name}");
        found
    };
    let mut old = external(1, 1, None, "api");
    old.attributes
        .push((fields::SERVICE_NAME.into(), Value::Text("库存 API".into())));
    harness.store(vec![old]).await;
    assert_eq!(
        (found("库存 API").await, found("订单 API").await),
        (vec![1], vec![])
    );
    harness
        .store(vec![external(2, 1, None, "订单 API"), span(3, 1, None)])
        .await;
    assert_eq!(
        (found("api").await, found("订单 API").await),
        (vec![2, 1], vec![2])
    );
}

#[tokio::test]
async fn age_of_old_traces_counts_from_their_arrival() {
    // Years after the time of test spans.
    let clock = Clock::test(1_900_000_000_000);
    let retention = Retention {
        age: 3 * HOUR,
        ..Retention::default()
    };
    let harness = Harness::with_retention(tempfile::tempdir().unwrap(), retention, clock.clone()).await;
    harness
        .store(vec![span(1, 1, None), external(2, 1, None, "web")])
        .await;
    for expected in [&[2, 1][..], &[]] {
        clock.advance(2 * HOUR);
        harness.traces.flush().await.unwrap();
        assert_eq!(harness.list(TraceQuery::default()).await, expected);
    }
}

#[tokio::test]
async fn sample_has_each_operation_and_no_trace_of_handlers() {
    let harness = Harness::new().await;
    let service = |trace: u128| ["a", "b", "c", "d"][trace as usize % 4];
    let spans = (1..=400).map(|trace| external(trace, 1, None, service(trace)));
    harness.store(spans.chain([span(401, 1, None)]).collect()).await;
    let read = harness
        .traces
        .external_traces(None, None, 200, 100)
        .await
        .unwrap();
    assert_eq!((read.stored, read.traces.len()), (400, 100));
    for name in ["a", "b", "c", "d"] {
        let count = read
            .traces
            .iter()
            .filter(|spans| spans[0].handler.as_str() == name)
            .count();
        assert!((22..=28).contains(&count), "{name}: {count}");
    }
}

#[tokio::test]
async fn handlers_and_services_of_the_same_name_are_different_ends() {
    let harness = Harness::new().await;
    let call = Span {
        kind: SpanKind::Client,
        peer: HandlerName::service("stock"),
        transport: Some(Transport::External),
        stages: None,
        ..span(1, 2, Some(1))
    };
    harness
        .store(vec![span(1, 1, None), call, external(1, 3, Some(2), "cart")])
        .await;
    let report = harness
        .traces
        .external_edges(ExternalEdgesQuery::default())
        .await
        .unwrap();
    let ends = serde_json::json!([
        { "name": "cart", "kind": "handler" },
        { "name": "cart", "kind": "service", "known_as": "grpc:stock" },
    ]);
    assert_eq!(serde_json::to_value(&report.services).unwrap(), ends);
    assert_eq!(report.edges.len(), 1);
}

#[tokio::test]
async fn version_changes_only_with_external_traces() {
    let changes = async |harness: &Harness, span| {
        let before = harness.traces.external_version();
        harness.store(vec![span]).await;
        harness.traces.external_version() != before
    };
    let harness = Harness::new().await;
    assert!(changes(&harness, external(1, 1, None, "api")).await);
    assert!(!changes(&harness, span(2, 1, None)).await);
    assert!(
        changes(&harness, span(1, 2, Some(1))).await,
        "a handler joins the trace"
    );

    let harness = harness.reopen(Retention::default().bytes).await;
    assert!(changes(&harness, span(1, 3, Some(1))).await);
}
