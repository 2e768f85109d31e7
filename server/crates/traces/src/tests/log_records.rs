//! Tests of log lines in stored traces.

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
