//! The spans of calls that fail after they have waited.

use std::sync::Arc;

use cleave_protocol::span::STACKTRACE;
use cleave_protocol::{Span, SpanKind};
use serde_json::json;

use super::{UNSAMPLED, spans, wait_shown};
use crate::support::{Home, Req};

const SAMPLED: &str = "[traces]\nsampling = \"all\"\n";

fn start(rules: &str) -> Home {
    Home::with(&[])
        .copies("guests/call-graph", &["api", "worker"])
        .rules(rules)
        .start()
}

fn is_call_of(handler: &str, span: &Span) -> bool {
    span.handler.as_str() == handler && span.kind == SpanKind::Server
}

#[test]
#[ignore = "needs components"]
fn unsampled_call_that_waits_and_then_crashes_has_its_whole_duration() {
    let home = start(UNSAMPLED);
    let response = home
        .ingress
        .send(Req::get("/~api/call.worker(sleep.400()get.denied.invalid())"));
    let id = response.header("x-trace-id");
    wait_shown(&home, id, "Stack trace of worker ");

    let spans = spans(&home, id);
    let call = spans.iter().find(|span| is_call_of("worker", span)).unwrap();
    assert!(call.duration_ns >= 400_000_000, "{call:?}");
}

#[test]
#[ignore = "needs components"]
fn call_that_misses_its_deadline_in_a_wait_has_the_stack_of_that_wait() {
    for sampling in [SAMPLED, UNSAMPLED] {
        let home = start(&format!("{sampling}[handler.worker]\ntimeout = '2s'\n"));
        for mode in ["together", "apart"] {
            home.place(&json!({ "mode": mode }));
            for path in ["/~worker/sleep.60000()", "/~api/call.worker(sleep.60000())"] {
                let response = home.ingress.send(Req::get(path));
                let id = response.header("x-trace-id");
                wait_shown(&home, id, "Stack trace of worker ");

                let spans = spans(&home, id);
                let mut stacks = spans.iter().filter_map(|span| span.text_attribute(STACKTRACE));
                let is_of_wait = |stack: &Arc<str>| {
                    stack.starts_with("waiting for a timer or for I/O during the last ")
                        && stack.contains("call_graph::component::run")
                };
                assert!(stacks.any(is_of_wait), "{mode} {path}: {spans:#?}");
            }
        }
    }
}
