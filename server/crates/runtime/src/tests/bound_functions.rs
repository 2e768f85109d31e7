//! Tests for sampled calls through a dispatcher that is bound to their function.

use cleave_protocol::TypeHash;

use super::*;

fn bind(harness: &Harness, call: &Call) -> Dispatcher {
    let bound = Arc::clone(&harness.runtime).bind(&call.caller, call.handler.as_ref(), &call.function);
    bound.unwrap()
}

#[tokio::test]
async fn call_has_the_result_and_the_span_of_its_function() {
    let mut harness = Harness::without_router();
    harness.serve("math", &guests::math());
    for (function, status) in [("double", SpanStatus::Ok), ("check", SpanStatus::Err)] {
        let call = sampled(math(function, 1));
        let reply = bind(&harness, &call).dispatch(call).await.unwrap();
        assert_eq!(reply.value, harness.value(math(function, 1)).await);
        let span = harness.spans.recv().await.unwrap();
        assert_eq!(*span.name, format!("test:math/math.{function}"));
        assert_eq!((span.status, span.stages.is_some()), (status, true));
    }
}

#[tokio::test]
async fn call_of_another_type_or_version_is_resolved_again() {
    let harness = Harness::without_router();
    harness.serve("math", &guests::math());
    let call = sampled(math("double", 1));
    let bound = bind(&harness, &call);
    let other_type = Call {
        type_hash: Some(TypeHash([0; 16])),
        ..call.clone()
    };
    let error = bound.dispatch(other_type).await.unwrap_err();
    assert!(error.message.contains("another type"), "{error}");
    harness.serve("math", &guests::front());
    let error = bound.dispatch(call).await.unwrap_err();
    assert!(error.message.contains("does not export"), "{error}");
}
