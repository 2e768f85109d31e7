//! Results of each operation of the scenario: the time that a user waits for it.

use cleave_report::document::{Section, Table};
use cleave_report::format;

use super::{Latency, PlacementResult, Report};

const POOLED: &str = "p50 is the median that the comparison uses. The other percentiles are of all rounds together, and \
                      can differ from those of the comparison.";

/// Describes all operations of one placement.
pub(super) fn section(report: &Report, placement: &PlacementResult) -> Section {
    let mut table = Table::new(&[
        (
            "operation",
            "An operation with all its steps. The last two rows time each request alone.",
        ),
        ("#requests", "The number of requests."),
        ("#errors", "The number of requests that failed."),
        ("#p50", "The median latency: half were faster."),
        ("#p90", "The latency within which 90 % were complete."),
        ("#p95", "The latency within which 95 % were complete."),
        ("#p99", "The latency within which 99 % were complete."),
        ("#max", "The highest latency."),
    ]);
    let mut row = |name: &str, requests: u64, errors: u64, latency: Option<Latency>| {
        let counts = [name.to_owned(), format::count(requests), format::count(errors)];
        table.row(counts.into_iter().chain(Latency::cells(latency)));
    };
    for operation in &placement.operations {
        row(
            &operation.name,
            operation.requests,
            operation.errors,
            operation.duration_ns,
        );
    }
    for (name, latency) in [
        ("single requests", placement.latency_ns),
        ("the same, from actual send", placement.service_ns),
    ] {
        row(name, placement.requests, placement.errors, latency);
    }
    Section::with_table(
        &format!("Operations in {}{}", placement.name, report.at_rate()),
        table,
    )
    .introduced_by(placement.statuses_text())
    .introduced_by((!report.comparisons.is_empty()).then_some(POOLED))
}
