//! Table of the edges of external services, with their figures in stored traces.

use std::cmp::Reverse;

use cleave_protocol::api::external_edges::{EdgeEnd, EdgeEndKind, ExternalEdge, ExternalEdges};
use leptos::prelude::*;

use crate::app::components::table::{self, Column};
use crate::app::shell;
use crate::{external, format};

const COLUMNS: [Column<'static>; 6] = [
    Column::new(
        "edge",
        "",
        "The caller and the callee. At least one of them runs outside Cleave.",
    ),
    Column::new(
        "calls in traces",
        "num",
        "Calls or messages in the traces that were read. With sampling, the real number is higher.",
    ),
    Column::new(
        "p50",
        "num wide",
        "Median duration of a call, from the caller's span if there is one.",
    ),
    Column::new(
        "p99",
        "num wide",
        "99th percentile of the duration: 1 call in 100 takes longer.",
    ),
    Column::new(
        "overhead",
        "num",
        "Median of the caller's time minus the callee's. It needs spans from both sides.",
    ),
    Column::new(
        "share of request",
        "num wide",
        "The overhead as a share of the duration of the requests that use this edge. Concurrent calls count \
         once.",
    ),
];

/// Returns where the figures come from.
pub fn source(edges: &ExternalEdges) -> String {
    external::source(edges, shell::moment)
}

/// Returns the table. The edges with the most overhead come first.
pub fn table(edges: &ExternalEdges) -> AnyView {
    let mut sorted: Vec<&ExternalEdge> = edges.edges.iter().collect();
    sorted.sort_by_key(|edge| {
        let overhead = edge
            .overhead
            .map(|overhead| overhead.p50_ns.saturating_mul(overhead.calls));
        Reverse((overhead, edge.calls))
    });
    let rows: Vec<AnyView> = sorted.into_iter().map(row).collect();
    let omitted = (edges.edges_omitted > 0).then(|| {
        let text = format::plural(
            edges.edges_omitted,
            "edge with fewer calls is",
            "edges with fewer calls are",
        );
        view! { <p class="small faint">{text}" left out."</p> }
    });
    view! {
        {table::table("external-table", &COLUMNS, rows)}
        {omitted}
    }
    .into_any()
}

fn row(edge: &ExternalEdge) -> AnyView {
    let failed = (edge.errors > 0).then(|| format!(" {} failed", format::count(edge.errors)));
    let share = edge
        .overhead
        .map_or_else(|| "–".to_owned(), |overhead| format::percent(overhead.share, 1.0));
    view! {
        <tr data-external-edge=format!("{} -> {}", edge.caller.name, edge.callee.name)>
            <td>{end(&edge.caller)}<span class="faint">" → "</span>{end(&edge.callee)}<span class="small bad">{failed}</span></td>
            <td class="num">{format::count(edge.calls)}</td>
            <td class="num wide">{format::duration(edge.p50_ns)}</td>
            <td class="num wide">{format::duration(edge.p99_ns)}</td>
            <td class="num">{external::duration(edge.overhead.map(|overhead| overhead.p50_ns))}</td>
            <td class="num wide strong">{share}</td>
        </tr>
    }
    .into_any()
}

/// Returns a name, with its kind unless it is an external service.
fn end(end: &EdgeEnd) -> AnyView {
    let kind = (end.kind != EdgeEndKind::Service).then(|| format!(" ({})", external::kind_label(end.kind)));
    view! { <bdi class="strong">{end.name.clone()}</bdi><span class="small soft">{kind}</span> }.into_any()
}
