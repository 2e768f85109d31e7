//! Tests of HTTP requests: single-use instances, and responses that are complete before their guest has returned.

use super::*;

/// Returns a guest's body that responds only to the first request of an instance and runs `others` for the next ones.
fn answers_once(others: &str) -> String {
    format!(
        "(if (i32.eq (global.get $uses) (i32.const 1)) (then (call $answer (local.get $out))) (else {others}))"
    )
}

pub(super) fn get(handler: &str) -> Call {
    let request = http_call::Request {
        method: "GET".into(),
        scheme: "http".into(),
        authority: "127.0.0.1:8080".into(),
        path: "/".into(),
        headers: Vec::new(),
        body: Bytes::new(),
    };
    Call {
        function: Arc::new(http_call::function()),
        args: request.encode(),
        ..call(handler, MATH, "f", 0)
    }
}

fn status(reply: &Reply) -> u16 {
    http_call::Response::decode(&reply.value).unwrap().status
}

#[tokio::test]
async fn detects_single_use_instances() {
    for others in ["", "unreachable", "(call $fail (local.get $out))"] {
        let harness = Harness::without_router();
        let (artifact, _) = harness
            .runtime
            .compile(&guests::web(&answers_once(others)))
            .unwrap();
        harness
            .runtime
            .deploy(&name("web"), &artifact, Limits::default())
            .unwrap();
        assert!(!harness.runtime.is_single_use(&artifact));
        for round in 0..6 {
            let exchange = if round % 2 == 0 { get("web") } else { sampled(get("web")) };
            assert_eq!(
                status(&harness.call(exchange).await.unwrap()),
                200,
                "{others}: {round}"
            );
        }
        assert!(harness.runtime.is_single_use(&artifact), "{others}");
        let stats = harness.instance_stats();
        // Only the second request used an instance again.
        assert_eq!(
            (stats.created, stats.idle, stats.ended.fresh),
            (6, 0, 5),
            "{others}"
        );
        // A further deployment of the component uses the marker.
        harness
            .runtime
            .deploy(&name("again"), &artifact, Limits::default())
            .unwrap();
        assert_eq!(status(&harness.call(get("again")).await.unwrap()), 200);
        assert_eq!(harness.runtime.deployed().len(), 2);
    }
}

#[tokio::test]
async fn does_not_retry_after_outgoing_call() {
    let harness = Harness::new(|_| Box::pin(async { Ok(Reply::new(Bytes::new())) }));
    let wasm = guests::web(&answers_once("(call $pass) unreachable"));
    let (artifact, _) = harness.runtime.compile(&wasm).unwrap();
    harness
        .runtime
        .deploy(&name("web"), &artifact, Limits::default())
        .unwrap();
    assert_eq!(status(&harness.call(get("web")).await.unwrap()), 200);
    assert_eq!(
        harness.call(get("web")).await.unwrap_err().code,
        ErrorCode::Trapped
    );
    assert_eq!(harness.router.received_calls.lock().len(), 1);
    assert!(!harness.runtime.is_single_use(&artifact));
}

#[tokio::test]
async fn learns_single_use_from_a_request_that_cannot_be_repeated() {
    let harness = Harness::new(|_| Box::pin(async { Ok(Reply::new(Bytes::new())) }));
    harness.serve("web", &guests::web(&format!("(call $pass) {}", answers_once(""))));
    let mut failed = Vec::new();
    for round in 0..6 {
        failed.extend(harness.call(get("web")).await.is_err().then_some(round));
    }
    assert_eq!(failed, [1]);
    assert_eq!(harness.router.received_calls.lock().len(), 6);
}

#[tokio::test]
async fn guest_that_drops_its_response_can_still_say_why() {
    let harness = Harness::new(|_| {
        Box::pin(async {
            tokio::task::yield_now().await;
            Ok(Reply::new(Bytes::new()))
        })
    });
    harness.serve(
        "web",
        &guests::web("(call $drop-out (local.get $out)) (call $pass) (call $pass)"),
    );
    let error = harness.call(get("web")).await.unwrap_err();
    assert!(error.message.contains("without a response"), "{error}");
    assert_eq!(harness.router.received_calls.lock().len(), 2);
}

#[tokio::test]
async fn occasional_failure_is_not_single_use() {
    let harness = Harness::without_router();
    let third =
        "(if (i32.eq (global.get $uses) (i32.const 3)) (then unreachable)) (call $answer (local.get $out))";
    let (artifact, _) = harness.runtime.compile(&guests::web(third)).unwrap();
    harness
        .runtime
        .deploy(&name("web"), &artifact, Limits::default())
        .unwrap();
    for _ in 0..7 {
        assert_eq!(status(&harness.call(get("web")).await.unwrap()), 200);
    }
    assert!(!harness.runtime.is_single_use(&artifact));
    assert!(harness.instance_stats().created < 7);
}

#[tokio::test]
async fn sends_response_before_guest_ends() {
    let gate = Arc::new(Semaphore::new(0));
    let opened = Arc::clone(&gate);
    let mut harness = Harness::new(move |_| {
        let gate = Arc::clone(&opened);
        Box::pin(async move {
            gate.acquire().await.unwrap().forget();
            Ok(Reply::new(Bytes::new()))
        })
    });
    for (after, traps) in [("", 0), ("unreachable", 1)] {
        let body = format!("(call $answer (local.get $out)) (call $pass) {after}");
        harness.serve("web", &guests::web(&body));
        assert_eq!(status(&harness.call(sampled(get("web"))).await.unwrap()), 200);
        assert_eq!(harness.instance_stats().busy, 1, "the guest continues to run");
        gate.add_permits(1);
        let span = harness.spans.recv().await.unwrap();
        assert_eq!(&*span.name, "GET /");
        while harness.instance_stats().busy > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(harness.instance_stats().ended.trap, traps);
    }
    // A guest that traps immediately after its response was complete.
    harness.serve("web", &guests::web("(call $answer (local.get $out)) unreachable"));
    assert_eq!(status(&harness.call(get("web")).await.unwrap()), 200);
}

#[tokio::test]
async fn http_error_keeps_instance() {
    let harness = Harness::without_router();
    harness.serve("web", &guests::web("(call $fail (local.get $out))"));
    let error = harness.call(get("web")).await.unwrap_err();
    assert!(
        error
            .message
            .contains("`GET /` with the error `ErrorCode::InternalError"),
        "{error}"
    );
    let stats = harness.instance_stats();
    assert_eq!((stats.idle, stats.ended.trap), (1, 0));
}
