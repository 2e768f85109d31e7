//! The log lines of a trace as text, with their time since its start. Pure.

use std::sync::Arc;

use cleave_call::telemetry::fields::GUEST_KIND;
use cleave_protocol::api::logs::LogPage;
use cleave_protocol::api::traces::{SpanRow, TraceSummary};
use cleave_protocol::log_record::LogRecord;

use crate::cli::output::{Table, duration, log_text};

/// Returns the events of the spans that guests have made, which are not in the log store.
pub(super) fn guest_events(rows: &[SpanRow]) -> Vec<LogRecord> {
    let spans = rows.iter().map(|row| &row.span);
    let of_guests = spans.filter(|span| span.text_attribute(GUEST_KIND).is_some());
    let events = of_guests.flat_map(|span| {
        span.logs.iter().map(|event| LogRecord {
            unix_ns: event.unix_ns,
            level: Arc::clone(&event.level),
            message: event.message.clone(),
            handler: span.handler.clone(),
            node: span.node.clone(),
            function: Arc::clone(&span.name),
            trace_id: span.trace_id,
            span_id: span.span_id,
            sampled: true,
        })
    });
    events.collect()
}

/// Renders a page of lines below the trace, together with events. Returns nothing if there are none.
pub(super) fn render(trace: &TraceSummary, page: LogPage, events: &[LogRecord]) -> String {
    let mut records: Vec<_> = page.items.iter().map(|line| &line.record).chain(events).collect();
    if records.is_empty() {
        return String::new();
    }

    // Those of different nodes arrive out of order.
    records.sort_by_key(|record| record.unix_ns);
    let mut text = Table::new(records)
        .right("LOGGED", |record| {
            format!(
                "+{}",
                duration(record.unix_ns.saturating_sub(trace.start_unix_ns))
            )
        })
        .left("LEVEL", |record| &record.level)
        .left("HANDLER", |record| &record.handler)
        .left("NODE", |record| &record.node)
        .left("", |record| log_text(&record.message))
        .render_section();
    if page.next.is_some() {
        let id = trace.trace_id;
        text.push_str(&format!("more lines: cleave logs --trace {id} --limit 10000\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::logs::LogLine;
    use cleave_protocol::{HandlerName, NodeName, SpanId, TraceId};

    use super::*;

    fn line(id: u64, unix_ns: u64, message: &str) -> LogLine {
        let record = LogRecord {
            unix_ns,
            level: "stderr".into(),
            message: message.to_owned(),
            handler: HandlerName::parse("cart").unwrap(),
            node: NodeName::home(),
            function: "GET /".into(),
            trace_id: TraceId(1),
            span_id: SpanId(1),
            sampled: true,
        };
        LogLine { id, record }
    }

    #[test]
    fn lines_are_sorted_by_time_and_escaped() {
        let trace = TraceSummary {
            trace_id: TraceId(1),
            name: "GET /".into(),
            handler: HandlerName::ingress(),
            start_unix_ns: 1_000,
            duration_ns: 2_000,
            spans: 1,
            errors: 0,
            has_returned_error: false,
            nodes: 1,
            handlers: Vec::new(),
            placement: "together".into(),
            http_status: None,
            error: None,
            missing: 0,
        };
        let mut page = LogPage {
            items: Vec::new(),
            next: None,
            newest: 9,
        };
        assert_eq!(render(&trace, page.clone(), &[]), "");
        page.items = vec![line(8, 6_000, "second"), line(9, 3_000, "\x1b[31mfirst\x1b[2J")];
        page.next = Some("9".to_owned());
        let text = render(&trace, page, &[]);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[2].starts_with("+2.00 µs  stderr  cart"), "{text}");
        assert!(lines[2].ends_with(" first\\u{1b}[2J"), "{text}");
        assert!(lines[3].ends_with("second"), "{text}");
        assert!(lines[4].contains("cleave logs --trace 0000"), "{text}");
    }
}
