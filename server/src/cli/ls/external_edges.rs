//! The table of external edges in `cleave edge ls`.

use cleave_protocol::api::external_edges::{EdgeEnd, EdgeEndKind, ExternalEdges};
use cleave_protocol::format::{count, plural};

use crate::cli::output::{Table, duration, enum_name, list, or_dash, time};

/// Renders the edges, and says what their numbers cover.
pub(super) fn render(report: &ExternalEdges) -> String {
    let Some(range) = report.range.filter(|_| !report.services.is_empty()) else {
        return "no stored traces of external services; send some with `cleave up --otlp`, or use `cleave trace --import`\n"
            .to_owned();
    };
    let mut text = Table::new(&report.edges)
        .if_empty("")
        .left("EXTERNAL EDGE", |edge| {
            format!("{} -> {}", name(&edge.caller), name(&edge.callee))
        })
        .right("STORED CALLS", |edge| edge.calls)
        .right("FAILED", |edge| edge.errors)
        .right("P50", |edge| duration(edge.p50_ns))
        .right("P99", |edge| duration(edge.p99_ns))
        .right("OVERHEAD", |edge| {
            or_dash(edge.overhead.map(|overhead| duration(overhead.p50_ns)))
        })
        .right("OF REQUEST", |edge| {
            or_dash(
                edge.overhead
                    .map(|overhead| format!("{:.1} %", overhead.share * 100.0)),
            )
        })
        .optional(&["P99", "OF REQUEST", "FAILED"])
        .render_list();
    let has_edge = |service: &EdgeEnd| {
        report
            .edges
            .iter()
            .any(|edge| [&edge.caller, &edge.callee].contains(&service))
    };
    let alone: Vec<String> = report
        .services
        .iter()
        .filter(|service| service.known_as.is_none() && !has_edge(service))
        .map(name)
        .collect();
    if !alone.is_empty() {
        text += &format!("External services without calls: {}\n", list(alone));
    }
    if report.edges_omitted > 0 {
        text += &format!(
            "{} with fewer calls left out.\n",
            plural(report.edges_omitted, "edge is", "edges are")
        );
    }
    let mut traces = plural(report.traces_stored, "stored trace", "stored traces");
    if report.traces_read < report.traces_stored {
        traces = format!("a sample of {} of {traces}", count(report.traces_read));
    }
    let [since, until] = [range.since_unix_ms, range.until_unix_ms].map(|ms| time(ms.cast_signed()));
    text +=
        &format!("The numbers of external edges cover {traces} from {since} to {until}, not all calls.\n");
    if !report.edges.is_empty() {
        text += "OVERHEAD is the median of the caller's time minus the callee's. It needs spans of both.\n";
    }
    text
}

fn name(end: &EdgeEnd) -> String {
    match (end.kind, &end.known_as) {
        (_, Some(known_as)) => format!("{} ({known_as})", end.name),
        (EdgeEndKind::Service, None) => end.name.clone(),
        (kind, None) => format!("{} ({})", end.name, enum_name(&kind)),
    }
}
