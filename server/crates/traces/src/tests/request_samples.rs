//! Tests of the samples for the cost report, which reuse what earlier samples have read.

use cleave_call::telemetry::fields;
use cleave_protocol::span::Value;

use super::*;

const EDGE: &str = "checkout -> shop:cart/cart";

/// Returns the span of a request, whose duration is the number of its trace.
fn request(trace: u64, placement: &str) -> Span {
    Span {
        handler: HandlerName::ingress(),
        duration_ns: trace,
        attributes: vec![(fields::PLACEMENT.into(), Value::Text(placement.into()))],
        ..span(trace.into(), 1, None)
    }
}

fn call(trace: u128, id: u64) -> Span {
    with_edge(span(trace, id, Some(1)), EDGE)
}

async fn samples(harness: &Harness) -> Vec<RequestSample> {
    let edges = vec![(EDGE.to_owned(), None)];
    harness.traces.request_samples(edges).await.unwrap()
}

#[tokio::test]
async fn trace_is_read_again_only_if_it_has_grown() {
    let harness = Harness::new().await;
    harness
        .store(vec![
            request(1, "apart"),
            call(1, 2),
            request(2, "apart"),
            call(2, 2),
        ])
        .await;
    let before = samples(&harness).await;

    harness.store(vec![call(2, 3)]).await;
    let of_period = harness.traces.requests_of_period(None, None).await.unwrap();
    for after in [samples(&harness).await, of_period] {
        assert_eq!((before[0].calls.len(), after[0].calls.len()), (1, 2));
        assert!(Arc::ptr_eq(&before[1].calls, &after[1].calls));
    }
}

#[tokio::test]
async fn rare_edges_and_earlier_placements_stay_in_the_sample() {
    let harness = Harness::new().await;
    harness
        .store(vec![request(1, "together"), call(1, 2), request(2, "apart")])
        .await;

    for newest in [1_200, 2_400] {
        let requests = (newest - 1_100..=newest).map(|trace| request(trace, "together"));
        harness.store(requests.collect()).await;

        let mut found = Vec::from_iter(samples(&harness).await.iter().map(|sample| sample.duration_ns));
        found.sort_unstable();
        assert_eq!(
            found,
            Vec::from_iter([1, 2].into_iter().chain(newest - 59..=newest))
        );
    }
}
