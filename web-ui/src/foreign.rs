//! Texts about foreign services: programs that Cleave knows only from their traces.
//!
//! Their numbers are counts in stored traces, never rates. Not here: the boxes and lines of their map
//! (`foreign/diagram.rs`), and the changes that the user tries on it (`foreign/plan.rs`).

pub mod diagram;
pub mod import_report;
pub mod plan;

use protocol::api::foreign_edges::{EdgeEndKind, ForeignEdges};
use protocol::api::predictions::{LatencyQuantiles, Prediction};

use crate::edge_costs::signed;
use crate::format;

/// Text of a number that the traces do not support.
const UNKNOWN: &str = "–";

/// Returns what an end of an edge is.
pub fn kind_label(kind: EdgeEndKind) -> &'static str {
    match kind {
        EdgeEndKind::Handler => "handler",
        EdgeEndKind::Service => "foreign service",
        EdgeEndKind::Database => "foreign database",
        EdgeEndKind::Broker => "foreign broker",
    }
}

/// Returns the heading of the map: `6 foreign services and 1 database`.
pub fn title(edges: &ForeignEdges) -> String {
    let kinds = [
        (EdgeEndKind::Service, "foreign service", "foreign services"),
        (EdgeEndKind::Database, "database", "databases"),
        (EdgeEndKind::Broker, "broker", "brokers"),
    ];
    let counts = kinds.into_iter().filter_map(|(kind, one, many)| {
        let count = edges.services.iter().filter(|end| end.kind == kind).count();
        (count > 0).then(|| format::plural(count as u64, one, many))
    });
    match counts.collect::<Vec<_>>().as_slice() {
        [] => "No foreign services".to_owned(),
        counts => format::list(counts),
    }
}

/// Returns where the numbers come from. `moment` formats a time.
pub fn source(edges: &ForeignEdges, moment: impl Fn(u64) -> String) -> String {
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

/// Formats a change of a duration that may be unknown.
pub fn change(ns: Option<i64>) -> String {
    ns.map_or_else(|| UNKNOWN.to_owned(), signed)
}

/// Returns p50 and p99, each as measured, as predicted, and as the difference.
pub fn comparison(now: Option<LatencyQuantiles>, then: Option<LatencyQuantiles>) -> [[String; 3]; 2] {
    let quantiles = |ns: Option<LatencyQuantiles>| [ns.map(|ns| ns.p50), ns.and_then(|ns| ns.p99)];
    let now = quantiles(now);
    let then = quantiles(then);
    [0, 1].map(|at| {
        let difference = now[at].zip(then[at]).map(|(now, then)| then as i64 - now as i64);
        [duration(now[at]), estimate(then[at]), change(difference)]
    })
}

/// Formats a predicted duration, so that nobody takes it for a measured one.
pub fn estimate(ns: Option<u64>) -> String {
    ns.map_or_else(|| UNKNOWN.to_owned(), |ns| format!("≈ {}", format::duration(ns)))
}

/// Returns where the cost of a new call comes from, if it is known.
pub fn call_cost(prediction: &Prediction) -> Option<String> {
    let cost = prediction.call_cost?;
    let source = match cost.calls {
        0 => "as entered".to_owned(),
        calls => format!(
            "the median of {} in these traces",
            format::plural(calls, "remote call", "remote calls")
        ),
    };
    Some(format!(
        "A new call costs {}: {source}.",
        format::duration(cost.cost_ns.p50)
    ))
}

/// Returns a sentence for each loop of calls, each cycle and each shared table.
pub fn findings(prediction: &Prediction) -> Vec<String> {
    let loops = prediction.loops.iter().map(|found| {
        let caller = &found.caller;
        let callee = &found.callee;
        let operation = &found.operation;
        format!(
            "{caller} calls {callee} in a loop, {:.0} times on average: {operation}",
            found.repeats
        )
    });
    let cycles = prediction
        .cycles
        .iter()
        .map(|names| format!("{} call each other.", format::list(names)));
    let tables = prediction.shared_tables.iter().map(|shared| {
        let users: Vec<_> = [("written", &shared.writers), ("read", &shared.readers)]
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(how, names)| format!("{how} by {}", format::list(names)))
            .collect();
        format!(
            "The table {} of {} is {}.",
            shared.table,
            shared.database,
            users.join(", and ")
        )
    });
    loops.chain(cycles).chain(tables).collect()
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
    let notes = prediction.notes.iter().cloned();
    [usable].into_iter().chain(gaps).chain(notes).collect()
}

#[cfg(test)]
mod tests {
    use protocol::api::foreign_edges::TimeRange;

    use super::*;

    #[test]
    fn a_sample_is_called_a_sample() {
        let edges = ForeignEdges {
            traces_stored: 5_000,
            traces_read: 2_000,
            range: Some(TimeRange {
                since_unix_ms: 1_200,
                until_unix_ms: 9_001,
            }),
            ..diagram::tests::shop()
        };
        assert_eq!(title(&edges), "3 foreign services and 1 database");
        assert_eq!(
            source(&edges, |ms| ms.to_string()),
            "From a sample of 2,000 of 5,000 stored traces, 1000 to 9000. These are not live figures."
        );
    }

    #[test]
    fn unknown_quantiles_have_no_difference() {
        let ms = |p50: u64, p99| {
            Some(LatencyQuantiles {
                p50: p50 * 1_000_000,
                p99,
            })
        };
        assert_eq!(
            comparison(ms(20, Some(30_000_000)), ms(15, None)),
            [["20.0 ms", "≈ 15.0 ms", "−5.00 ms"], ["30.0 ms", "–", "–"]]
        );
    }
}
