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

/// Returns the share of the time of new remote calls that bare round trips would add too, if there are such calls.
pub(super) fn bare_share(added: &[AddedTime<'_>], round_trip_ns: u64) -> Option<f64> {
    let is_new = |added: &&AddedTime<'_>| added.edge.remote && added.base.is_none_or(|base| !base.remote);
    let (mut bare_ns, mut all_ns) = (0.0, 0.0);
    for added in added.iter().filter(is_new) {
        let before = added.base.map_or(0, |base| base.overhead_ns);
        let call_ns = added.edge.overhead_ns.saturating_sub(before).max(1);
        // A share, not a number of calls, because concurrent calls add their time only once.
        bare_ns += added.ns as f64 * (round_trip_ns as f64 / call_ns as f64).min(1.0);
        all_ns += added.ns as f64;
    }
    (all_ns > 0.0).then(|| bare_ns / all_ns)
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

#[cfg(test)]
mod tests {
    use crate::reports::report::tests::comparison;

    #[test]
    fn report_names_the_share_of_bare_round_trips() {
        // Apart, a call of the catalog takes 450 µs longer, and one of the cart 300 µs. A request has two of each.
        let said = |round_trip_ns, remote: [[bool; 2]; 2]| {
            let mut report = comparison();
            report.bare_round_trip_ns = round_trip_ns;
            for (placement, remote) in report.placements.iter_mut().zip(remote) {
                let edges = &mut placement.calls.as_mut().unwrap().edges;
                edges
                    .iter_mut()
                    .zip(remote)
                    .for_each(|(edge, remote)| edge.remote = remote);
            }
            let sentences = report.summary().sentences;
            sentences
                .into_iter()
                .find(|sentence| sentence.starts_with("Any program"))
        };
        let split = [[false; 2], [true; 2]];
        assert_eq!(
            said(Some(150_000), split).unwrap(),
            "Any program would pay about 40 % of the time that the remote calls add: a bare round trip takes \
             150 µs on this machine."
        );
        let only_cart = [[true, false], [true; 2]];
        assert!(said(Some(150_000), only_cart).unwrap().contains("about 50 %"));
        assert!(said(Some(900_000), split).unwrap().contains("about 100 %"));
        assert_eq!(said(Some(150_000), [[true; 2]; 2]), None);
        assert_eq!(said(None, split), None);
    }
}
