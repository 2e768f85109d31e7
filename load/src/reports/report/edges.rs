//! Cost of the calls between handlers, from the traces of the run. Only time that a request waits for is a cost.

mod rows;

use cleave_common::statistics::Verdict;
use cleave_load_analysis::traced_calls::AwaitedCalls;
use cleave_report::document::{BarPart, Cell, Section, Table, Tone};
use cleave_report::format;

use super::{Comparison, PlacementResult, Report};

/// Number of edges in the answer of a plain run, those that cost most.
pub(super) const COSTLIEST: usize = 3;
/// The way from the ingress, and to the state and the queues, which a handler has only outside of the home node.
const OWN_HOPS: &str = "Cleave's own hops";
/// The time that no edge explains: the work of handlers and databases, and waiting for an instance or a CPU.
const REMAINDER: &str = "in handlers and waiting";

/// Returns the calls that an operation waits for in (base, other), if both have traces.
pub(super) fn critical_paths<'r>(
    report: &'r Report,
    comparison: &Comparison,
    operation: &str,
) -> Option<(&'r [AwaitedCalls], &'r [AwaitedCalls])> {
    let (base, other) = report.compared(comparison)?;
    let path = |of: &'r PlacementResult| of.operation(operation)?.critical_path.as_deref();
    path(base).zip(path(other))
}

/// Divides the time that a placement adds to an operation: the costliest edges, all others, Cleave's own hops, and the
/// remainder. The parts add up to the measured difference. There are none without a verdict or without traces.
pub(super) fn added(report: &Report, comparison: &Comparison, operation: &str) -> Vec<BarPart> {
    let metric = comparison
        .operation(operation)
        .map(|compared| &compared.metric)
        .filter(|metric| metric.verdict == Verdict::Longer);
    let Some((metric, (base, other))) = metric.zip(critical_paths(report, comparison, operation)) else {
        return Vec::new();
    };

    let total_ns = metric.other - metric.base;
    let [(base_hops, base), (other_hops, other)] = [base, other].map(|path| {
        path.iter()
            .cloned()
            .partition::<Vec<_>, _>(AwaitedCalls::is_hop_of_cleave)
    });
    let mut parts = rows::of_added_time(&base, &other, total_ns);

    let added = |value: fn(&AwaitedCalls) -> f64| {
        other_hops.iter().map(value).sum::<f64>() - base_hops.iter().map(value).sum::<f64>()
    };
    if base_hops
        .iter()
        .chain(&other_hops)
        .any(|hops| hops.remote_calls > 0.0)
    {
        parts.push(BarPart {
            label: OWN_HOPS.to_owned(),
            ns: added(|hops| hops.overhead_ns),
            remote_calls: Some(added(|hops| hops.remote_calls)),
        });
    }
    parts.push(BarPart {
        label: REMAINDER.to_owned(),
        ns: total_ns - parts.iter().map(|part| part.ns).sum::<f64>(),
        remote_calls: None,
    });
    parts
}

/// Returns the table of the time that a placement adds to an operation, if that is known.
pub(super) fn added_section(report: &Report, comparison: &Comparison, operation: &str) -> Option<Section> {
    let parts = added(report, comparison, operation);
    let total_ns: f64 = parts.iter().map(|part| part.ns).sum();
    let mut table = Table::new(&[
        (
            "calls",
            "The calling and the called handler. Cleave's own hops are those of the ingress, the state and the queues.",
        ),
        ("#added", "How much longer the operation waits for these calls."),
        ("#share", "Their share of the whole added time."),
        (
            "per operation",
            "How many of these calls go to another process while the operation waits.",
        ),
    ]);
    for part in &parts {
        let calls = part.remote_calls.filter(|calls| *calls >= 0.05).map(remote_calls);
        table.row([
            Cell::from(part.label.as_str()),
            Cell::new(format::signed_duration(part.ns), Tone::Strong),
            format!("{} %", (part.ns / total_ns * 100.0).round() as i64).into(),
            Cell::new(calls.unwrap_or_default(), Tone::Soft),
        ]);
    }
    let heading = format!("What {} adds to \"{operation}\"", comparison.other);
    (!parts.is_empty()).then(|| Section::with_table(&heading, table))
}

/// Formats an average number of calls: `3 remote calls`.
pub(super) fn remote_calls(count: f64) -> String {
    let rounded = (count * 10.0).round() / 10.0;
    format!(
        "{rounded} remote {}",
        if rounded == 1.0 { "call" } else { "calls" }
    )
}

/// Returns so many of the costliest edges of a placement.
pub(super) fn section(placement: &PlacementResult, count: usize) -> Option<Section> {
    let calls = placement.calls.as_ref()?;
    let mut table = Table::new(&[
        ("calls", "The calling and the called handler."),
        ("#number", "The number of these calls in an average request."),
        (
            "#× each",
            "The mean overhead of one call: copying its values, encoding and transport, without the work of the called \
             handler.",
        ),
        ("#= wait", "How long an average request waits for this overhead."),
    ]);
    for edge in calls.edges.iter().take(count) {
        table.row([
            name(&edge.caller, &edge.callee),
            format::significant(edge.calls_per_request),
            format::duration_f64(edge.request_overhead_ns as f64 / edge.calls_per_request),
            format::duration(edge.request_overhead_ns),
        ]);
    }
    let which = if count < calls.edges.len() { "Costliest edges" } else { "All edges" };
    let traces = format::plural(calls.requests, "trace", "traces");
    let heading = format!(
        "{which} in {}{}",
        placement.name,
        super::description::at_rate([placement])
    );
    let explanation = format!(
        "An average request of {traces} of this run. The wait is the time of a call without the work of the called \
         handler. It is 0 for a call that the request does not wait for."
    );
    (!table.rows.is_empty()).then(|| Section::with_table(&heading, table).introduced_by([explanation]))
}

fn name(caller: &str, callee: &str) -> String {
    format!("{caller} → {callee}")
}
