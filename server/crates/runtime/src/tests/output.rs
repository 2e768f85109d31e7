//! Tests of what guests print: log lines while they run, and the exception that explains a trap.

use super::http_exchanges::get;
use super::*;

#[tokio::test]
async fn lines_are_recorded_while_the_guest_runs() {
    let harness = Harness::without_router();
    let mut lines = harness.runtime.recorder.log_lines();
    let wasm = guests::http_guest("", "(call $print-lines) (loop $again (br $again))");
    harness.serve("web", &wasm);
    let endless = with_timeout(get("web"), Duration::from_millis(300));
    let printed = async {
        let line = lines.recv().await.unwrap();
        assert_eq!((&*line.level, line.message.as_str()), ("stdout", "loading"));
        assert_eq!((&*line.function, line.trace_id), ("GET /", TraceId(7)));
        Instant::now()
    };
    let deadline = endless.deadline;
    let (outcome, printed_at) = tokio::join!(harness.call(endless), printed);
    assert_eq!(outcome.unwrap_err().code, ErrorCode::Deadline);
    assert!(printed_at < deadline);
    // The guest did not complete the second line.
    assert_eq!(lines.recv().await.unwrap().message, "no");
}

#[tokio::test]
async fn exception_explains_the_trap() {
    let mut harness = Harness::without_router();
    let mut lines = harness.runtime.recorder.log_lines();
    let wasm = guests::http_guest("", "(call $print-exception) unreachable");
    harness.serve("web", &wasm);
    let error = harness.call(sampled(get("web"))).await.unwrap_err();
    assert_eq!(error.message, "`web` trapped in `GET /`: ValueError: no name");
    let detail = error.detail.unwrap();
    assert!(detail.contains("app.py") && !detail.contains("\nat "), "{detail}");
    let span = harness.spans.recv().await.unwrap();
    assert_eq!(span.logs.len(), 3, "{span:?}");
    let mut levels = Vec::new();
    while let Ok(line) = lines.try_recv() {
        levels.push(line.level.to_string());
    }
    assert_eq!(levels, ["stderr", "stderr", "stderr", "error"]);
}

#[tokio::test]
async fn output_of_a_shared_instance_belongs_to_its_only_call() {
    let harness = Harness::without_router();
    let mut lines = harness.runtime.recorder.log_lines();
    let instructions = "(call $print-lines) (call $start (local.get $out)) (call $finish)";
    let wasm = guests::http_guest(guests::ASYNC_IMPORT, instructions);
    harness.serve("web", &wasm);
    harness.call(get("web")).await.unwrap();
    for expected in ["loading", "no"] {
        let line = lines.recv().await.unwrap();
        assert_eq!((line.message.as_str(), &*line.function), (expected, "GET /"));
    }
}

#[tokio::test]
async fn caught_exception_and_memory_limit_explain_a_server_error() {
    let respond = "(global.set $status (i32.const 500)) (call $start (local.get $out)) (call $finish)";
    for (code, cause, has_stack) in [
        ("(call $print-exception)", "500: ValueError: no name", true),
        (
            "(call $print-lines) (drop (memory.grow (i32.const 9999)))",
            "raise `memory`",
            false,
        ),
    ] {
        let mut harness = Harness::without_router();
        harness.serve("web", &guests::http_guest("", &format!("{code} {respond}")));
        for request in [sampled(get("web")), get("web")] {
            harness.call(request).await.unwrap();

            let span = tokio::time::timeout(WATCHDOG, harness.spans.recv())
                .await
                .unwrap()
                .unwrap();
            assert!(format!("{:?}", span.status).contains(cause), "{span:?}");
            let stack = span.text_attribute(cleave_protocol::span::STACKTRACE);
            assert_eq!(stack.is_some_and(|stack| stack.contains("in greet")), has_stack);
            assert_eq!(
                span.text_attribute("http.request.method").map(AsRef::as_ref),
                Some("GET")
            );
        }
    }
}

#[tokio::test]
async fn call_that_is_dropped_while_it_computes_has_a_stack_and_a_log_line() {
    let mut harness = Harness::without_router();
    let mut lines = harness.runtime.recorder.log_lines();
    harness.serve(
        "web",
        &guests::http_guest("", "(call $print-lines) (loop $again (br $again))"),
    );

    for request in [sampled(get("web")), get("web")] {
        let has_computed = async {
            lines.recv().await;
            tokio::time::sleep(Duration::from_millis(500)).await;
        };
        tokio::select! {
            outcome = harness.call(with_timeout(request, Duration::from_secs(60))) => panic!("{:?}", outcome.err()),
            () = has_computed => {}
        }

        let span = tokio::time::timeout(WATCHDOG, harness.spans.recv())
            .await
            .unwrap()
            .unwrap();
        assert!(
            format!("{:?}", span.status).contains("before its deadline"),
            "{span:?}"
        );
        assert!(
            span.text_attribute(cleave_protocol::span::STACKTRACE).is_some(),
            "{span:?}"
        );
        let levels = Vec::from_iter(std::iter::from_fn(|| lines.try_recv().ok()).map(|line| line.level));
        assert_eq!(levels.iter().filter(|level| &***level == "error").count(), 1);
    }
}
