//! Tests of log lines in stored traces.

use cleave_protocol::api::rows::EVENTS_MAX;
use cleave_protocol::span::Log;

use super::*;

#[tokio::test]
async fn returns_log_lines_of_earlier_traces_oldest_first() {
    let harness = Harness::new().await;
    let with_log = |span: Span, unix_ns, message: &str| Span {
        logs: vec![Log {
            unix_ns,
            level: "info".into(),
            message: message.to_owned(),
        }],
        ..span
    };
    harness
        .store(vec![with_log(span(1, 1, None), 30, "second")])
        .await;
    harness.store(vec![with_log(span(2, 1, None), 20, "first")]).await;
    let start_ms = span(1, 1, None).start_unix_ns / 1_000_000;
    assert_eq!(harness.traces.log_records(start_ms).await.unwrap(), []);
    let records = harness.traces.log_records(start_ms + 1).await.unwrap();
    let messages: Vec<&str> = records.iter().map(|record| record.message.as_str()).collect();
    assert_eq!(messages, ["first", "second"]);
    assert_eq!((records[0].trace_id, records[0].span_id.0), (TraceId(2), 1));
    assert!(records[0].sampled);
}

#[tokio::test]
async fn lists_the_first_events_of_a_trace_and_says_if_there_are_more() {
    let harness = Harness::new().await;
    let max = EVENTS_MAX as u64;
    for (trace, count) in [(1, max), (2, max + 1)] {
        let with_event = |id: u64| Span {
            start_unix_ns: span(trace, 1, None).start_unix_ns + id,
            logs: vec![Log {
                unix_ns: id,
                level: "event".into(),
                message: "step".to_owned(),
            }],
            ..span(trace, id, (id > 1).then_some(1))
        };
        harness.store((1..=count).rev().map(with_event).collect()).await;

        let events = harness.traces.events(TraceId(trace)).await.unwrap().unwrap();
        assert!(events.items.iter().map(|event| event.span_id.0).eq(1..=max));
        assert_eq!(events.truncated, count > max);
    }
    assert_eq!(harness.traces.events(TraceId(3)).await.unwrap(), None);
}
