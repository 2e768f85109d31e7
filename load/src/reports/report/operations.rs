//! Results of each operation of the scenario: the time that a user waits for it.

use cleave_load_analysis::traced_calls::AwaitedCalls;
use cleave_load_generator::recorder::OperationRecord;
use cleave_report::document::{Section, Table};
use cleave_report::format;
use cleave_report::waterfall::Waterfall;
use serde::{Deserialize, Serialize};

use super::{Latency, PlacementResult, Report};

const POOLED: &str = "p50 is the median that the comparison uses. The other percentiles are of all requests.";

/// Stats of one operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationStats {
    pub name: String,
    /// Completed requests of all steps, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Number of operations that have a duration.
    pub completed: u64,
    /// Latency of its requests from the intended send time.
    pub latency_ns: Option<Latency>,
    /// Time from its intended start to its last response. Failed operations have none, except after timeouts.
    pub duration_ns: Option<Latency>,
    /// Medians of the duration in consecutive parts of the run. Absent in reports of versions that did not store them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub part_medians_ns: Vec<u64>,
    /// Calls that it waits for. Absent without traces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub critical_path: Option<Vec<AwaitedCalls>>,
    /// A traced request of median duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub typical_request: Option<Waterfall>,
}

impl OperationStats {
    /// Largest number of parts. With fewer, one disturbed part would hide a change of one among many operations.
    pub(crate) const PARTS: usize = 12;

    pub(super) fn new(name: &str, record: &OperationRecord) -> Self {
        Self {
            name: name.to_owned(),
            requests: record.requests,
            errors: record.errors,
            completed: record.duration.len(),
            latency_ns: Latency::from_histogram(&record.response),
            duration_ns: Latency::from_histogram(&record.duration),
            part_medians_ns: record.sample.part_medians(Self::PARTS),
            ..Self::default()
        }
    }
}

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
        &format!(
            "Operations in {}{}",
            placement.name,
            super::description::at_rate([placement])
        ),
        table,
    )
    .introduced_by(placement.statuses_text())
    .introduced_by((!report.comparisons.is_empty()).then_some(POOLED))
}
