//! Texts about external services: programs that Cleave knows only from their traces.
//!
//! Their numbers are counts in stored traces, never rates. Not here: the boxes and lines of their map
//! (`external/diagram.rs`), and the changes that the user tries on it (`external/plan.rs`).

pub mod diagram;
pub mod import_report;
pub mod plan;

use cleave_protocol::api::external_edges::{EdgeEndKind, ExternalEdges};
use cleave_protocol::api::predictions::{ChangeRange, PredictedOperation, Prediction};

use crate::format;

/// Text of a number that the traces do not support.
const UNKNOWN: &str = "–";

/// Returns what an end of an edge is.
pub fn kind_label(kind: EdgeEndKind) -> &'static str {
    match kind {
        EdgeEndKind::Handler => "handler",
        EdgeEndKind::Service => "external service",
        EdgeEndKind::Database => "external database",
        EdgeEndKind::Broker => "external broker",
    }
}

/// Returns the heading of the map: `6 external services and 1 database`.
pub fn title(edges: &ExternalEdges) -> String {
    let kinds = [
        (EdgeEndKind::Service, "external service", "external services"),
        (EdgeEndKind::Database, "database", "databases"),
        (EdgeEndKind::Broker, "broker", "brokers"),
    ];
    let counts = kinds.into_iter().filter_map(|(kind, one, many)| {
        let count = edges.services.iter().filter(|end| end.kind == kind).count();
        (count > 0).then(|| format::plural(count as u64, one, many))
    });
    match counts.collect::<Vec<_>>().as_slice() {
        [] => "No external services".to_owned(),
        counts => format::list(counts),
    }
}

/// Returns the name of the program, if a prediction is from `cleave record`.
pub fn recorded_program(prediction: &Prediction) -> Option<String> {
    let is_measured = prediction
        .call_cost
        .as_ref()
        .is_some_and(|cost| cost.measured_with.is_some());
    let module = prediction.modules.first()?;
    (prediction.recording.is_some() || is_measured).then(|| module.service.clone())
}

/// Returns where the numbers come from. `moment` formats a time.
pub fn source(edges: &ExternalEdges, moment: impl Fn(u64) -> String) -> String {
    let mut text = format::plural(edges.traces_stored, "stored trace", "stored traces");
    if edges.traces_read < edges.traces_stored {
        text = format!("a sample of {} of {text}", format::count(edges.traces_read));
    }
    if let Some(range) = edges.range {
        let [since, until] = [range.since_unix_ms, range.until_unix_ms].map(|ms| moment(ms - ms % 1_000));
        text = format!("{text}, {since} to {until}");
    }
    format!("From {text}. These are not live figures.")
}

/// Formats a duration that may be unknown.
pub fn duration(ns: Option<u64>) -> String {
    ns.map_or_else(|| UNKNOWN.to_owned(), format::duration)
}

/// Formats a predicted change that may be unknown.
pub fn change(range: Option<ChangeRange>) -> String {
    range.map_or_else(|| UNKNOWN.to_owned(), |range| range.to_string().replace('-', "−"))
}

/// Returns p50 and p99, each as measured and with its predicted change.
pub fn comparison(operation: &PredictedOperation) -> [[String; 2]; 2] {
    let now = operation.current_ns;
    [
        [duration(now.map(|now| now.p50)), change(operation.change_ns)],
        [
            duration(now.and_then(|now| now.p99)),
            change(operation.p99_change_ns),
        ],
    ]
}

/// Returns the share of usable spans, then what the traces lack, then the assumptions.
pub fn unknowns(prediction: &Prediction) -> Vec<String> {
    let usable = format!(
        "{} of {} in {} are usable.",
        format::percent(prediction.usable_spans as f64, prediction.spans as f64),
        format::plural(prediction.spans, "span", "spans"),
        format::plural(prediction.traces, "trace", "traces"),
    );
    let gaps = prediction
        .gaps
        .iter()
        .map(|gap| format!("{} {}", gap.text, gap.remedy));
    let notes = prediction.warnings.iter().chain(&prediction.notes).cloned();
    let assumptions = prediction
        .assumptions
        .iter()
        .map(|assumption| format!("Assumed: {}", assumption.text));
    [usable]
        .into_iter()
        .chain(gaps)
        .chain(notes)
        .chain(assumptions)
        .collect()
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::external_edges::TimeRange;
    use cleave_protocol::api::predictions::LatencyQuantiles;

    use super::*;

    #[test]
    fn a_sample_is_called_a_sample() {
        let edges = ExternalEdges {
            traces_stored: 5_000,
            traces_read: 2_000,
            range: Some(TimeRange {
                since_unix_ms: 1_200,
                until_unix_ms: 9_001,
            }),
            ..diagram::tests::shop()
        };
        assert_eq!(title(&edges), "3 external services and 1 database");
        assert_eq!(
            source(&edges, |ms| ms.to_string()),
            "From a sample of 2,000 of 5,000 stored traces, 1000 to 9000. These are not live figures."
        );
    }

    #[test]
    fn unknown_quantiles_have_no_difference() {
        let operation = PredictedOperation {
            current_ns: Some(LatencyQuantiles {
                p50: 20_000_000,
                p99: Some(30_000_000),
            }),
            change_ns: Some(ChangeRange {
                low: -7_000_000,
                high: -5_000_000,
            }),
            ..PredictedOperation::default()
        };
        assert_eq!(
            comparison(&operation),
            [["20.0 ms", "−5.0 to −7.0 ms"], ["30.0 ms", "–"]]
        );
    }
}
