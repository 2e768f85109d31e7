//! A trace as text: a tree of its spans, and the nine steps of its slowest call. Pure.

use std::collections::{HashMap, HashSet};

use cleave_call::telemetry::fields;
use cleave_common::text::escape;
use cleave_protocol::api::traces::{SpanRow, TraceDetail};
use cleave_protocol::external::DB_QUERY_TEXT;
use cleave_protocol::format::{duration_f64, plural};
use cleave_protocol::span::{CallerStages, Span, Stages};
use cleave_protocol::steps::{CallStep, FaultDelays, serving_name, steps_with_faults, total};
use cleave_protocol::{Outcome, SpanId, SpanKind, SpanStatus, Transport, http_call};

use super::causes::{profiles, stack_traces};
use super::folding::{Folding, Line};
use crate::cli::output::{Table, duration, enum_name, log_text, prefixed};

/// Maximum indentation in levels.
const INDENT_MAX: u32 = 12;

/// Renders a trace.
pub(super) fn render(detail: &TraceDetail, folding: &Folding) -> String {
    let summary = &detail.summary;
    // External traces have no placement.
    let comma = if summary.placement.is_empty() { "" } else { ", " };
    // A status such as 404 fails no span, so nothing else would show it.
    let status = summary.http_status.filter(|status| *status >= 400);
    let mut text = format!(
        "{}{}{}  {}  {} on {}{comma}{}\n",
        escape(&summary.name),
        prefixed("  status ", status),
        prefixed("  ", summary.describe_outcome()),
        duration(summary.duration_ns),
        plural(summary.spans.into(), "span", "spans"),
        plural(summary.nodes.into(), "node", "nodes"),
        summary.placement
    );
    let is_complete = summary.missing == 0;
    if !is_complete {
        text.push_str("The trace is incomplete: its request still runs, or spans were lost.\n");
    }

    text.push('\n');
    text.push_str(&tree(&detail.spans, folding));
    if folding.has_groups() {
        text.push_str("Repeated calls are folded; --details lists them.\n");
    }
    for (count, what) in [
        (detail.truncated, "stored but not shown"),
        (detail.orphans, "with a missing parent"),
    ] {
        if count > 0 {
            text.push_str(&format!("{} {what}\n", plural(count.into(), "span", "spans")));
        }
    }
    for linked in &detail.linked {
        let how = if linked.follows { "continues as" } else { "continues" };
        let outcome = (!linked.outcome.is_success()).then(|| linked.outcome.label());
        text.push_str(&format!(
            "{how} {}{}  {}  after {} in the queue  cleave trace {}\n",
            escape(&linked.name),
            prefixed("  ", outcome),
            duration(linked.duration_ns),
            duration(linked.wait_ns),
            linked.trace_id
        ));
    }
    if detail.spans.iter().any(|row| row.span.is_unsampled()) {
        text.push_str("The trace was not sampled, so it has only what failed or was slow, and in a burst not all of that.\nSELF includes all other work.\n");
    }
    text.push_str(&stack_traces(&detail.spans));
    text.push_str(&profiles(&detail.spans));
    // A missing call could be slower than all others.
    if let Some((span, stages)) = slowest_call(&detail.spans).filter(|_| is_complete) {
        text.push_str(&steps(span, stages, &detail.spans));
    }
    text
}

fn tree(rows: &[SpanRow], folding: &Folding) -> String {
    let passed_on = passed_on_failures(rows);
    let lines = folding.lines(rows);
    Table::new(&lines)
        .left("SPAN", |Line { row, repeats }| {
            let times = repeats
                .map(|repeats| format!(" × {}", repeats.count))
                .unwrap_or_default();
            format!(
                "{}{} {}{times}",
                indent(row.depth),
                row.span.handler,
                row.span.name
            )
        })
        .left("KIND", |line| enum_name(&line.row.span.kind))
        .right("STARTS", |line| format!("+{}", duration(line.row.offset_ns)))
        .right("DURATION", |Line { row, repeats }| {
            duration(repeats.map_or(row.span.duration_ns, |repeats| repeats.total_ns))
        })
        .right("SELF", |line| match line.repeats {
            Some(_) => String::new(),
            None => duration(line.row.self_ns),
        })
        .left("NODE", |line| &line.row.span.node)
        .left("VIA", |line| {
            line.row
                .span
                .transport
                .as_ref()
                .map(enum_name)
                .unwrap_or_default()
        })
        .left("", |Line { row, repeats }| match repeats {
            Some(repeats) if repeats.failed > 0 => format!("in total · {} failed", repeats.failed),
            Some(_) => "in total".to_owned(),
            None => annotation(row, passed_on.contains(&row.span.span_id)),
        })
        .optional(&["VIA", "KIND", "SELF", "NODE"])
        .render_list()
}

/// Indents by two spaces per level. Levels beyond the maximum are shown as a number.
fn indent(depth: u32) -> String {
    let spaces = "  ".repeat(depth.min(INDENT_MAX) as usize);
    match depth {
        0..=INDENT_MAX => spaces,
        _ => format!("{spaces}{depth}: "),
    }
}

/// Returns the spans that have only passed on the failure of a child. Its message is printed once, where it began.
fn passed_on_failures(rows: &[SpanRow]) -> HashSet<SpanId> {
    let failures = rows.iter().filter_map(|row| match &row.span.status {
        SpanStatus::Failed { code, message } if !message.is_empty() => Some((&row.span, *code, message)),
        _ => None,
    });
    let by_id: HashMap<_, _> = failures
        .clone()
        .map(|(span, code, message)| (span.span_id, (code, message)))
        .collect();

    let parents = failures.filter_map(|(span, code, message)| {
        let parent = span.parent_id?;
        let (parent_code, parent_message) = by_id.get(&parent)?;
        (*parent_code == code && parent_message.ends_with(message)).then_some(parent)
    });
    parents.collect()
}

fn annotation(row: &SpanRow, is_failure_passed_on: bool) -> String {
    let span = &row.span;
    let mut remarks = Vec::new();
    let moved = row.moved_ns.map(|ns| duration_f64(ns as f64));
    remarks.extend(moved.map(|by| format!("moved by {by} for clock skew")));
    let callee = span.peer.as_ref().filter(|_| span.is_external_call());
    remarks.extend(callee.map(ToString::to_string));
    remarks.extend(span.text_attribute(DB_QUERY_TEXT).map(ToString::to_string));
    for (label, key) in [("policy", fields::POLICY), ("fault", fields::FAULT)] {
        remarks.extend(span.text_attribute(key).map(|text| format!("{label}: {text}")));
    }
    if !row.outcome.is_success() {
        let reason = match &span.status {
            SpanStatus::Failed { .. } if is_failure_passed_on && row.outcome == Outcome::Stopped => {
                String::new()
            }
            SpanStatus::Failed { code, .. } if is_failure_passed_on => format!(", {code}"),
            SpanStatus::Failed { code, message } => {
                format!(", {}", log_text(&row.outcome.reason(*code, message)))
            }
            SpanStatus::Ok | SpanStatus::Err => prefixed(": ", span.reason().map(|text| log_text(&text))),
        };
        remarks.push(format!("{}{reason}", row.outcome.label()));
    }
    if span.cold == Some(true) {
        remarks.push("cold".to_owned());
    }
    match (span.logs.len() as u64, span.text_attribute(fields::GUEST_KIND)) {
        (0, _) => {}
        (count, Some(_)) => remarks.push(plural(count, "event", "events")),
        (count, None) => remarks.push(plural(count, "log line", "log lines")),
    }
    let dropped = span.int_attribute(fields::SPANS_DROPPED);
    remarks.extend(dropped.map(|count| format!("{count} of its own spans exceeded the limit")));
    remarks.join(" · ")
}

/// Returns the call that took longest without the calls that it made, unless that has failed and so has no steps.
fn slowest_call(rows: &[SpanRow]) -> Option<(&Span, &CallerStages)> {
    let calls = rows.iter().filter_map(|row| match &row.span.stages {
        Some(Stages::Caller(stages)) => Some((&row.span, stages)),
        _ => None,
    });
    let self_ns =
        |(span, stages): &(&Span, &CallerStages)| span.duration_ns.saturating_sub(stages.callee.outgoing);
    let slowest = calls.max_by_key(self_ns)?;

    let is_slower_failure = |row: &SpanRow| {
        let has_failed = matches!(row.span.status, SpanStatus::Failed { .. });
        has_failed && row.span.stages.is_none() && row.self_ns > self_ns(&slowest)
    };
    (!rows.iter().any(is_slower_failure)).then_some(slowest)
}

/// Renders the nine steps. Steps 3 and 8 are the halves of one measured value.
fn steps(span: &Span, stages: &CallerStages, trace: &[SpanRow]) -> String {
    let peer = span.peer.as_ref().map_or("its callee", |peer| peer.as_str());
    let callee = serving_name(peer, span.transport);
    let mut spans = trace.iter().map(|row| &row.span);
    let server = spans.find(|other| other.kind == SpanKind::Server && other.parent_id == Some(span.span_id));
    let faults = FaultDelays::from_spans(span, server);
    let rows = steps_with_faults(stages, span.connect_ns(), faults, callee);
    let table = Table::new(&rows)
        .left("STEP", |step| {
            match (step.kind.is_numbered(), step.is_half_of_measured) {
                (false, _) => String::new(),
                (true, false) => step.number.to_string(),
                (true, true) => format!("{} ≈", step.number),
            }
        })
        .left("", |step| &step.title)
        .right("DURATION", |step| duration(step.ns));

    // The call of a streamed response lasts until its last byte.
    let rest_ns = span.duration_ns.saturating_sub(total(&rows));
    let is_streamed =
        span.name.starts_with(http_call::interface().unversioned()) && rest_ns > span.duration_ns / 20;
    let body = is_streamed.then(|| {
        format!(
            "The steps end with the head of the response. Its body took {} more.\n",
            duration(rest_ns)
        )
    });
    format!(
        "\nSlowest call by self time: {} -> {peer} {}, {} in all\n{}{}{}",
        span.handler,
        escape(&span.name),
        duration(span.duration_ns),
        table.render(),
        estimate_legend(span, &rows),
        body.unwrap_or_default()
    )
}

/// Explains the mark of the steps that are not measured on their own.
fn estimate_legend(span: &Span, steps: &[CallStep]) -> String {
    if !steps.iter().any(|step| step.is_half_of_measured) {
        return String::new();
    }

    let mut legend = "≈ Only the sum of steps 3 and 8 is measured. Each shows half of it.\n".to_owned();
    if matches!(span.transport, Some(Transport::Direct | Transport::Codec)) {
        legend += "  Within one process, they are the handover between caller and callee.\n";
    }
    legend
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cleave_protocol::api::traces::TraceSummary;
    use cleave_protocol::span::Value;
    use cleave_protocol::{CalleeStages, HandlerName, NodeName, Outcome, TraceId};

    use super::*;

    fn row(id: u64, depth: u32, duration_ns: u64, stages: Option<Stages>) -> SpanRow {
        SpanRow {
            span: Span {
                trace_id: TraceId(1),
                span_id: SpanId(id),
                parent_id: None,
                kind: SpanKind::Client,
                handler: HandlerName::parse("checkout").unwrap(),
                node: NodeName::home(),
                name: Arc::from("shop:cart/cart.get"),
                start_unix_ns: 0,
                duration_ns,
                status: SpanStatus::Err,
                peer: Some(HandlerName::parse("cart").unwrap()),
                transport: Some(Transport::Quic),
                cold: Some(true),
                stages,
                link: None,
                attributes: Vec::new(),
                logs: Vec::new(),
            },
            outcome: Outcome::ReturnedError,
            depth,
            offset_ns: 10,
            moved_ns: None,
            self_ns: duration_ns,
            critical: Vec::new(),
        }
    }

    fn tree(rows: &[SpanRow]) -> String {
        super::tree(rows, &Folding::default())
    }

    fn render(detail: &TraceDetail) -> String {
        super::render(detail, &Folding::default())
    }

    #[test]
    fn limits_indent_of_deep_traces() {
        let rows: Vec<SpanRow> = (0..300).map(|depth| row(1, depth, 100, None)).collect();
        let text = tree(&rows);
        let widest = text.lines().map(|line| line.chars().count()).max();
        assert!(widest < Some(140), "{widest:?}");
        let starts = |line: usize| text.lines().nth(line + 1).unwrap();
        assert!(starts(12).starts_with(&format!("{}checkout ", " ".repeat(24))));
        assert!(starts(299).starts_with(&format!("{}299: checkout ", " ".repeat(24))));
    }

    #[test]
    fn statement_has_its_database_and_text() {
        let mut statement = row(1, 0, 100, None);
        statement.span.peer = "db:orders".parse().ok();
        statement.span.transport = Some(Transport::External);
        let text = Value::Text("SELECT *\nFROM t".into());
        statement.span.attributes.push((DB_QUERY_TEXT.into(), text));
        let text = tree(&[statement]);
        assert!(
            text.contains("external  db:orders · SELECT *\\nFROM t · returned an error"),
            "{text}"
        );
    }

    #[test]
    fn counts_the_spans_that_a_guest_has_lost() {
        let mut call = row(1, 0, 100, None);
        call.span
            .attributes
            .push((fields::SPANS_DROPPED.into(), Value::Int(7)));
        assert!(tree(&[call]).contains("7 of its own spans exceeded the limit"));
    }

    #[test]
    fn marks_span_that_was_moved() {
        let moved = SpanRow {
            moved_ns: Some(-400_000_000),
            ..row(1, 0, 100, None)
        };
        assert!(tree(&[moved]).contains("moved by -400 ms for clock skew"));
    }

    #[test]
    fn stack_trace_keeps_its_lines() {
        let mut failed = row(1, 0, 100, None);
        let stack = Value::Text("\x1b[31mKeyError\r\n\tat a.py".into());
        failed
            .span
            .attributes
            .push(("cleave.event.exception.stacktrace".into(), stack));
        assert_eq!(
            stack_traces(&[failed.clone(), failed]),
            "\nStack trace of checkout shop:cart/cart.get\n  KeyError\n      at a.py\n"
        );
    }

    #[test]
    fn escapes_control_characters_in_names() {
        let mut external = row(1, 0, 100, None);
        external.span.name = Arc::from("\x1b[31mred\nline");
        external.span.status = SpanStatus::Failed {
            code: cleave_protocol::ErrorCode::Rejected,
            message: "\x1b]0;title\x07".to_owned(),
        };
        let text = tree(&[external]);
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(
            !text.contains(['\x1b', '\x07']) && text.contains("\\u{1b}[31mred\\nline"),
            "{text}"
        );
    }

    #[test]
    fn failure_has_its_message_only_where_it_began() {
        let messages = [
            "no page",
            "`a` trapped, because it divided",
            "it divided",
            "it divided",
        ];
        let rows = Vec::from_iter(messages.into_iter().zip(0..).map(|(message, depth)| {
            let mut failed = row(u64::from(depth) + 1, depth, 100, None);
            failed.outcome = Outcome::Failed;
            failed.span.parent_id = (depth > 0).then(|| SpanId(depth.into()));
            failed.span.status = SpanStatus::Failed {
                code: cleave_protocol::ErrorCode::Trapped,
                message: message.to_owned(),
            };
            failed
        }));

        let text = tree(&rows);

        let shown = text.lines().filter_map(|line| line.split_once("failed, trapped"));
        let shown = Vec::from_iter(shown.map(|(_, rest)| rest));
        assert_eq!(
            shown,
            [": no page · cold", " · cold", " · cold", ": it divided · cold"]
        );
    }

    #[test]
    fn no_call_is_the_slowest_beside_a_slower_one_that_has_failed() {
        for (failed_ns, is_named) in [(50, true), (5_000, false)] {
            let mut failed = row(2, 0, failed_ns, None);
            failed.span.status = SpanStatus::Failed {
                code: cleave_protocol::ErrorCode::Deadline,
                message: String::new(),
            };
            let rows = [
                row(1, 0, 100, Some(Stages::Caller(CallerStages::default()))),
                failed,
            ];
            assert_eq!(slowest_call(&rows).is_some(), is_named);
        }
    }

    #[test]
    fn time_after_the_head_of_a_response_is_named() {
        let stages = CallerStages {
            travel: 100,
            ..CallerStages::default()
        };
        for (duration_ns, is_named) in [(300, true), (102, false)] {
            let mut call = row(1, 0, duration_ns, None);
            call.span.name = Arc::from("cleave:http/exchange.handle");
            let text = steps(&call.span, &stages, &[]);
            assert_eq!(text.contains("Its body took"), is_named, "{text}");
            assert_eq!(text.contains("took 200 ns more"), is_named, "{text}");
        }
    }

    #[test]
    fn injected_delays_and_unexplained_time_have_their_own_rows() {
        let stages = CallerStages {
            travel: 120,
            callee: CalleeStages {
                total: 241,
                decode: 5,
                wait: 206,
                ..CalleeStages::default()
            },
            ..CallerStages::default()
        };
        let mut trace = [row(1, 0, 361, None), row(2, 1, 241, None)];
        trace[1].span.kind = SpanKind::Server;
        trace[1].span.parent_id = Some(SpanId(1));
        for (row, ns) in trace.iter_mut().zip([100, 200]) {
            let delay = (cleave_protocol::span::FAULT_NS.into(), Value::Int(ns));
            row.span.attributes.push(delay);
        }
        let text = steps(&trace[0].span, &stages, &trace);
        for (title, time) in [
            ("injected delay on the way", " 100 ns"),
            ("request in transit", " 10 ns"),
            ("server: decode", " 5 ns"),
            ("wait for a free instance", " 6 ns"),
            ("injected delay in cart", " 200 ns"),
            ("server: unexplained time", " 30 ns"),
            ("response in transit", " 10 ns"),
        ] {
            let is_row = |line: &str| line.contains(title) && line.ends_with(time);
            assert!(text.lines().any(is_row), "{title}: {text}");
        }

        for (transport, is_local) in [(Transport::Direct, true), (Transport::Quic, false)] {
            trace[0].span.transport = Some(transport);
            let text = steps(&trace[0].span, &stages, &trace);
            assert!(text.contains("≈ Only the sum"), "{text}");
            assert_eq!(text.contains("Within one process"), is_local, "{text}");
        }
    }

    #[test]
    fn renders_stages_of_slowest_call() {
        let callee = CalleeStages {
            total: 50,
            decode: 5,
            wait: 6,
            run: 20,
            outgoing: 12,
            encode: 7,
        };
        let stages = CallerStages {
            lift: 1,
            send: 2,
            travel: 43,
            lower: 4,
            callee,
        };
        let mut detail = TraceDetail {
            summary: TraceSummary {
                trace_id: TraceId(1),
                name: "GET /cart".into(),
                handler: HandlerName::ingress(),
                start_unix_ns: 0,
                duration_ns: 2_000,
                spans: 2,
                errors: 0,
                outcome: Outcome::Succeeded,
                call_outcome: Outcome::Succeeded,
                has_returned_error: false,
                nodes: 1,
                handlers: Vec::new(),
                placement: "apart".into(),
                http_status: None,
                error: None,
                missing: 0,
            },
            spans: vec![
                row(1, 0, 100, Some(Stages::Caller(stages))),
                row(2, 1, 2_000, None),
            ],
            truncated: 0,
            orphans: 0,
            linked: Vec::new(),
        };
        let mut queued = detail.spans[0].span.clone();
        assert!(steps(&queued, &stages, &[]).contains("cart runs"));
        queued.transport = Some(Transport::Queue);
        assert!(steps(&queued, &stages, &[]).contains("queue runs"));
        assert!(!steps(&queued, &stages, &[]).contains("network"));
        let text = render(&detail);
        assert!(text.contains("  checkout shop:cart/cart.get"), "{text}");
        assert!(
            text.contains("returned an error · cold") && !text.contains("connection"),
            "{text}"
        );
        let mut first_call = detail.spans[0].span.clone();
        let connect = (cleave_protocol::span::CONNECT_NS.into(), Value::Int(70));
        first_call.attributes.push(connect);
        let with_handshake = steps(&first_call, &stages, &[]);
        let line = with_handshake
            .lines()
            .find(|line| line.contains("wait for a new connection"));
        assert!(
            line.is_some_and(|line| line.ends_with("70 ns")),
            "{with_handshake}"
        );
        for (step, time) in [("3 ≈", "21 ns"), ("8 ≈", "22 ns"), ("6", "20 ns"), ("9", "4 ns")] {
            let line = text
                .lines()
                .find(|line| line.starts_with(&format!("{step} ")))
                .unwrap();
            assert!(line.ends_with(time), "{line}");
        }

        assert!(
            text.contains("Slowest call") && !text.contains("incomplete"),
            "{text}"
        );
        for (status, start) in [
            (200, "GET /cart  2.00 µs"),
            (404, "GET /cart  status 404  2.00 µs"),
        ] {
            detail.summary.http_status = Some(status);
            assert!(render(&detail).starts_with(start), "{status}");
        }
        detail.summary.missing = 1;
        let text = render(&detail);
        assert!(
            !text.contains("Slowest call") && text.contains("incomplete"),
            "{text}"
        );
    }
}
