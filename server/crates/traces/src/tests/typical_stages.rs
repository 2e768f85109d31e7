//! Tests of typical call stages with stored spans.

use cleave_call::telemetry::fields;
use cleave_protocol::span::{CallerStages, Stages, Value};
use cleave_protocol::{SpanKind, Transport};

use super::*;

/// Returns a call of `get` by the cart's client in its own trace.
fn call(trace: u128, placement: &str, transport: Transport, travel: u64) -> Span {
    let mut span = with_edge(span(trace, 1, None), "frontend -> shop:cart/cart");
    span.handler = handler("frontend");
    span.transport = Some(transport);
    span.attributes
        .push((fields::PLACEMENT.into(), Value::Text(placement.into())));
    span.stages = Some(Stages::Caller(CallerStages {
        lift: 10,
        travel,
        ..CallerStages::default()
    }));
    span
}

fn query(caller: &str, function: &str) -> StepsQuery {
    StepsQuery {
        caller: handler(caller),
        callee: None,
        function: function.to_owned(),
    }
}

#[tokio::test]
async fn callee_selects_among_handlers_of_one_interface() {
    let harness = Harness::new().await;
    let call_of = |trace, callee, travel| Span {
        peer: Some(handler(callee)),
        ..call(trace, "apart", Transport::Quic, travel)
    };
    let calls = vec![
        call_of(1, "cart", 100),
        call_of(2, "basket", 900),
        call_of(3, "basket", 900),
    ];
    harness.store(calls).await;
    for (callee, expected) in [
        ("cart", vec![(1, 100)]),
        ("basket", vec![(2, 900)]),
        ("nobody", vec![]),
    ] {
        let query = StepsQuery {
            callee: Some(handler(callee)),
            ..query("frontend", "shop:cart/cart.get")
        };
        let found = harness.traces.typical_stages(&query).await.unwrap();
        let found = found
            .iter()
            .map(|typical| (typical.samples, typical.stages.travel));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{callee}");
    }
}

/// Scenario: a function was called while together, then while apart, by its name and under other names.
#[tokio::test]
async fn groups_calls_by_transport() {
    let harness = Harness::new().await;
    let together = (1..=3).map(|trace| call(trace, "together", Transport::Direct, 0));
    let apart = (4..=100).map(|trace| call(trace, "apart", Transport::Quic, 500));
    harness.store(together.chain(apart).collect()).await;
    harness
        .store(vec![
            failed(call(200, "together", Transport::Direct, 9)),
            Span {
                name: "shop:cart/cart.add".into(),
                ..call(201, "together", Transport::Direct, 9)
            },
            Span {
                kind: SpanKind::Server,
                ..call(202, "together", Transport::Direct, 9)
            },
        ])
        .await;

    let found = harness
        .traces
        .typical_stages(&query("frontend", "shop:cart/cart.get"))
        .await
        .unwrap();
    let transports: Vec<_> = found
        .iter()
        .map(|typical| {
            (
                typical.transport,
                typical.samples,
                typical.stages.travel,
                typical.duration_ns,
            )
        })
        .collect();
    // Only the newest of the many traces with placement apart are read.
    assert_eq!(
        transports,
        [(Transport::Direct, 3, 0, 10), (Transport::Quic, 40, 500, 510)]
    );
}

#[tokio::test]
async fn empty_without_samples_and_rejects_invalid_function() {
    let harness = Harness::new().await;
    harness.store(vec![call(1, "apart", Transport::Quic, 5)]).await;
    for (caller, function) in [
        ("checkout", "shop:cart/cart.get"),
        ("frontend", "shop:cart/cart.add"),
    ] {
        assert_eq!(
            harness
                .traces
                .typical_stages(&query(caller, function))
                .await
                .unwrap(),
            []
        );
    }
    for function in ["get", "cart.get", ""] {
        let error = harness
            .traces
            .typical_stages(&query("frontend", function))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("`function`"), "{error}");
    }
}
