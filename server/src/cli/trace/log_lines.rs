//! The log lines of a trace as text, with their time since its start. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use cleave_call::telemetry::fields::{GUEST_KIND, SCOPE_NAME};
use cleave_common::important::keep_important;
use cleave_protocol::Span;
use cleave_protocol::api::logs::{LINES_MAX, LogPage};
use cleave_protocol::api::traces::{SpanRow, TraceSummary};
use cleave_protocol::format::plural;
use cleave_protocol::log_record::LogRecord;

use crate::cli::output::{Table, duration, log_text};

/// Returns the lines of the spans that the log store lacks: the events of guests, and all lines of imported spans.
fn span_lines(rows: &[SpanRow], page: &LogPage) -> Vec<LogRecord> {
    // A handler that has stored one line has stored all. They may be on a later page.
    let stored = BTreeSet::from_iter(page.items.iter().map(|line| &line.record.handler));
    let is_missing = |span: &&Span| {
        let has_events = [GUEST_KIND, SCOPE_NAME]
            .into_iter()
            .any(|key| span.text_attribute(key).is_some());
        has_events || page.next.is_none() && !stored.contains(&span.handler)
    };
    let events = rows
        .iter()
        .map(|row| &row.span)
        .filter(is_missing)
        .flat_map(|span| {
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

/// Renders a page of lines below the trace, together with the events of its spans. Returns nothing if there are none.
pub(super) fn render(trace: &TraceSummary, page: LogPage, rows: &[SpanRow]) -> String {
    let all_events = span_lines(rows, &page);
    let events = keep_important(&all_events, LINES_MAX as usize, |event| &*event.level == "error");
    let left_out = (all_events.len() - events.len()) as u64;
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
    if left_out > 0 {
        text += &format!(
            "{} in the web UI, and shown with --json\n",
            plural(left_out, "more event is", "more events are")
        );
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
            outcome: cleave_protocol::Outcome::Succeeded,
            call_outcome: cleave_protocol::Outcome::Succeeded,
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
