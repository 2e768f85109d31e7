//! Cost of the calls between handlers, from the traces of the run.

use super::{PlacementResult, Report, placements};
use crate::format;
use crate::node::edges::EdgeStats;
use crate::reports::document::{Cell, Section, Table, Tone};

/// Largest number of edges in a report, those that cost most.
const EDGES_MAX: usize = 12;

/// Time that a placement adds to an average request on the calls between two handlers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct AddedTime<'r> {
    pub(super) edge: &'r EdgeStats,
    base: Option<&'r EdgeStats>,
    /// Difference of the overheads per request.
    ns: i64,
    /// Share of the time that all edges add.
    pub(super) share: f64,
}

/// Returns the edges that make a placement slower than the base, the most expensive first.
pub(super) fn added<'r>(base: &'r PlacementResult, other: &'r PlacementResult) -> Vec<AddedTime<'r>> {
    let (Some(base), Some(other)) = (&base.calls, &other.calls) else {
        return Vec::new();
    };
    let added = other.edges.iter().map(|edge| {
        let is_same = |base: &&EdgeStats| (&base.caller, &base.callee) == (&edge.caller, &edge.callee);
        let base = base.edges.iter().find(is_same);
        let before = base.map_or(0, |base| base.request_overhead_ns);
        AddedTime {
            edge,
            base,
            ns: edge.request_overhead_ns as i64 - before as i64,
            share: 0.0,
        }
    });
    let mut added: Vec<AddedTime<'r>> = added.filter(|added| added.ns > 0).collect();
    let sum: i64 = added.iter().map(|added| added.ns).sum();
    for added in &mut added {
        added.share = added.ns as f64 / sum as f64;
    }
    added.sort_by_key(|added| std::cmp::Reverse(added.ns));
    added
}

pub(super) fn sections(report: &Report) -> Vec<Section> {
    if report.comparisons.is_empty() {
        return report
            .placements
            .iter()
            .filter_map(|of| single(report, of))
            .collect();
    }
    let compared = report.comparisons.iter().filter_map(|comparison| {
        let (base, other) = report.compared(comparison)?;
        let added = added(base, other);
        (!added.is_empty()).then(|| comparison_section(report, (base, other), &added))
    });
    compared.collect()
}

fn comparison_section(
    report: &Report,
    (base, other): (&PlacementResult, &PlacementResult),
    added: &[AddedTime<'_>],
) -> Section {
    let mut table = Table::new(&[
        "calls",
        "#per request",
        &format!("#overhead {}", placements::truncated(&base.name)),
        &format!("#overhead {}", placements::truncated(&other.name)),
        "#added per request",
        "#share",
    ]);
    for added in added.iter().take(EDGES_MAX) {
        table.row([
            Cell::from(name(added.edge)),
            format!("{:.2}", added.edge.calls_per_request).into(),
            format::measured_duration(added.base.map(|base| base.overhead_ns)).into(),
            format::duration(added.edge.overhead_ns).into(),
            format::duration(added.ns as u64).into(),
            Cell::new(format!("{:.0} %", added.share * 100.0), Tone::Strong).with_bar(added.share),
        ]);
    }
    let requests = other.calls.as_ref().map_or(0, |calls| calls.requests);
    Section {
        paragraphs: vec![format!(
            "Time that {} adds to an average request by calls between handlers, from {} of this run. The \
             overhead is the median time of one call without the work of the called handler.",
            other.name,
            format::plural(requests, "trace", "traces")
        )],
        ..Section::with_table(
            &format!("Cost of each edge in {}{}", other.name, report.at_rate()),
            table,
        )
    }
}

/// Describes the edges of a single run.
fn single(report: &Report, placement: &PlacementResult) -> Option<Section> {
    let calls = placement.calls.as_ref()?;
    let mut table = Table::new(&[
        "calls",
        "#per request",
        "#overhead per call",
        "#overhead per request",
    ]);
    for edge in calls.edges.iter().take(EDGES_MAX) {
        table.row([
            name(edge),
            format!("{:.2}", edge.calls_per_request),
            format::duration(edge.overhead_ns),
            format::duration(edge.request_overhead_ns),
        ]);
    }
    let traces = format::plural(calls.requests, "trace", "traces");
    (!table.rows.is_empty()).then(|| Section {
        paragraphs: vec![format!(
            "From {traces} of this run. The overhead is the time of a call without the work of the \
             called handler."
        )],
        ..Section::with_table(&format!("Cost of each edge{}", report.at_rate()), table)
    })
}

fn name(edge: &EdgeStats) -> String {
    format!("{} → {}", edge.caller, edge.callee)
}
