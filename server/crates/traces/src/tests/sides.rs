//! Tests of the traces of the sides of experiments.

use cleave_call::telemetry::fields;
use cleave_protocol::SpanKind;
use cleave_protocol::span::Value;

use super::*;

const EDGE: &str = "checkout -> shop:cart/cart";

fn cart() -> HandlerName {
    HandlerName::parse("cart").unwrap()
}

/// Returns a request with one call. Its duration is the number of its trace.
fn request(trace: u64) -> Vec<Span> {
    let root = Span {
        handler: HandlerName::ingress(),
        duration_ns: trace,
        attributes: vec![(fields::PLACEMENT.into(), Value::Text("apart".into()))],
        ..span(trace.into(), 1, None)
    };
    let call = Span {
        kind: SpanKind::Client,
        peer: Some(cart()),
        ..with_edge(span(trace.into(), 2, Some(1)), EDGE)
    };
    vec![root, call]
}

/// Stores trace 1 for the operator, 2 and 3 for the side `a`, and 4 for the side `b`.
async fn harness() -> Harness {
    let harness = Harness::new().await;
    harness.store(request(1)).await;
    for (side, trace) in [("a", 2), ("a", 3), ("b", 4)] {
        harness.traces.of_side(side, false).ingest(request(trace));
    }
    harness.traces.flush().await.unwrap();
    harness
}

#[tokio::test]
async fn traces_are_found_by_their_side() {
    let harness = harness().await;
    for (side, experiments, q, expected) in [
        (None, None, None, &[4, 3, 2, 1][..]),
        (Some("a"), None, None, &[3, 2]),
        (Some("c"), None, None, &[]),
        (None, Some(true), None, &[4, 3, 2]),
        (None, Some(false), None, &[1]),
        (None, None, Some(r#"{ .cleave.side = "b" }"#), &[4]),
    ] {
        let query = TraceQuery {
            handler: Some(HandlerName::ingress()),
            side: side.map(str::to_owned),
            experiments,
            q: q.map(str::to_owned),
            ..TraceQuery::default()
        };
        let listed = harness.traces.list(&query).await.unwrap().items;
        let found: Vec<u128> = listed.iter().map(|trace| trace.trace_id.0).collect();
        assert_eq!(found, expected, "{query:?}");
    }
}

#[tokio::test]
async fn figures_of_the_operator_have_no_trace_of_a_side() {
    let harness = harness().await;
    let traces = &harness.traces;

    let newest = traces.request_samples(vec![(EDGE.to_owned(), None)]).await;
    let of_period = traces.requests_of_period(None, None).await;
    assert_eq!([newest.unwrap().len(), of_period.unwrap().len()], [1, 1]);

    let exemplars = traces.exemplars(EDGE, &cart());
    let found: Vec<u128> = exemplars.iter().map(|one| one.trace_id.0).collect();
    assert_eq!(found, [1]);
}

#[tokio::test]
async fn tail_sampling_keeps_the_usual_traces_of_a_side() {
    let retention = Retention {
        age: Duration::MAX,
        tail_sampling: TailSamplingPolicy {
            errors: true,
            slower_than: None,
            sample_ppm: 0,
        },
        ..Retention::default()
    };
    let harness = Harness::with_retention(tempfile::tempdir().unwrap(), retention, Clock::system()).await;

    harness.traces.of_side("a", false).ingest(request(2));
    harness.store(request(1)).await;
    assert_eq!(harness.list(TraceQuery::default()).await, [2]);
}
