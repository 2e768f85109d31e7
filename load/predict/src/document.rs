//! Describes a prediction for people.

use std::cmp::Reverse;

use load::format::{count, duration, duration_f64, significant};
use load::reports::document::{Cell, Document, Section, Table, Tone};
use load::reports::report::warnings::{headline, texts};
use load::reports::shared_tables;

use super::costs::Basis;
use super::report::{EdgeRow, Measured, Report, Row};

/// Largest errors of a median and a 99th percentile that count as accurate.
const ERRORS_MAX: (f64, f64) = (0.15, 0.30);
/// Maximum number of rows per table. JSON has all.
const ROWS_MAX: usize = 12;
/// Text of a value that was not measured.
const UNKNOWN: &str = "unknown";

/// Creates the document.
pub fn describe(report: &Report) -> Document {
    let total = &report.total;
    let is_measured = total.measured.is_some();
    let mut affected: Vec<&Row> = report.operations.iter().filter(|row| row.is_affected).collect();
    affected.sort_by_key(|row| Reverse(row.predicted.p50.abs_diff(row.current.p50)));
    // The median of all requests hides a change that only some of them have.
    let is_partial = affected.len() < report.operations.len();
    let (subject, lead) = match affected.first() {
        Some(row) if is_partial => (row.name.as_str(), *row),
        _ => ("a request", total),
    };
    let mut summary = vec![format!(
        "Its predicted p99 is {}; {} was measured in the current placement.",
        duration(lead.predicted.p99),
        duration(lead.current.p99)
    )];
    summary.extend(is_partial.then(|| affected_sentence(&affected, total)));
    summary.push(match &lead.measured {
        Some(measured) => measured_sentence(measured),
        None if is_measured => "No such request was measured in the predicted placement.".to_owned(),
        None if report.interrupted => {
            "The run was stopped, so the predicted placement was not measured completely.".to_owned()
        }
        None => "The predicted placement was not measured; `--run` does that.".to_owned(),
    });
    let others = report.operations.iter().filter(|row| !row.is_affected);
    let operations = affected
        .iter()
        .copied()
        .chain(others)
        .take(ROWS_MAX)
        .chain([total]);
    let mut requests = requests_table(is_measured);
    operations.for_each(|row| requests.row(cells(row, is_measured)));
    let mut sections = vec![Section::with_table("Requests", requests)];
    let edges = report.edges.iter();
    let changed: Vec<&EdgeRow> = edges
        .filter(|edge| edge.transport != edge.predicted_transport)
        .take(ROWS_MAX)
        .collect();
    if !changed.is_empty() {
        let table = edges_table(&changed, is_measured);
        sections.push(Section::with_table("Calls over another transport", table));
    }
    summary.extend(shared_tables::sentence(&report.to, &report.shared_tables));
    sections.extend(shared_tables::section(&report.to, &report.shared_tables));
    let notes: Vec<String> = report.notes.iter().map(|note| format!("note: {note}")).collect();
    if !notes.is_empty() {
        sections.push(Section::with_paragraphs("Accuracy", notes));
    }
    let result = format!(
        "{}: {subject} takes {} instead of {} (p50, predicted)",
        report.to,
        duration(lead.predicted.p50),
        duration(lead.current.p50)
    );
    Document {
        title: headline(result, &report.warnings),
        warnings: texts(&report.warnings),
        details: details(report),
        summary,
        sections,
        ..Document::default()
    }
}

fn affected_sentence(affected: &[&Row], total: &Row) -> String {
    let requests: usize = affected.iter().map(|row| row.count).sum();
    format!(
        "The placement affects the calls of {} of the {} stored requests.",
        count(requests as u64),
        count(total.count as u64)
    )
}

fn details(report: &Report) -> String {
    let mut parts = vec![
        format!("now {}", report.from),
        format!("{} stored requests", count(report.requests as u64)),
    ];
    parts.extend(report.transports.iter().map(|transport| {
        let source = match transport.basis {
            Basis::Calls => format!("measured in {} stored calls", count(transport.calls as u64)),
            Basis::Estimate => "a rough estimate".to_owned(),
        };
        format!(
            "a call over {} costs {} ({source})",
            transport.name,
            duration(transport.cost_p50_ns)
        )
    }));
    parts.join(" · ")
}

fn measured_sentence(measured: &Measured) -> String {
    format!(
        "Measured: p50 {} and p99 {}. The prediction was off by {} and {}.",
        duration(measured.quantiles.p50),
        duration(measured.quantiles.p99),
        percent(measured.p50_error),
        percent(measured.p99_error)
    )
}

/// Creates a table that compares the prediction with the measurement, or else with the current placement.
fn requests_table(is_measured: bool) -> Table {
    let [p50, p99, other, difference] = if is_measured {
        ["#p50 predicted", "#p99 predicted", "#measured", "#error"]
    } else {
        ["#p50 now", "#p99 now", "#predicted", "#change"]
    };
    Table::new(&[
        "request", "#count", p50, other, difference, p99, other, difference,
    ])
}

/// Creates a table with the names of edges, which need much space.
fn edges_table(edges: &[&EdgeRow], is_measured: bool) -> Table {
    let mut table = Table::new(&if is_measured {
        [
            "call",
            "#per request",
            "#p50 predicted",
            "#error",
            "#p99 predicted",
            "#error",
        ]
    } else {
        [
            "call",
            "#per request",
            "#p50 now",
            "#predicted",
            "#p99 now",
            "#predicted",
        ]
    });
    for edge in edges {
        let Row {
            current, predicted, ..
        } = edge.row;
        let mut cells: Vec<Cell> = vec![edge_name(edge).into(), significant(edge.calls_per_request).into()];
        cells.extend(match &edge.row.measured {
            Some(measured) => [
                duration(predicted.p50).into(),
                error(measured.p50_error, ERRORS_MAX.0),
                duration(predicted.p99).into(),
                error(measured.p99_error, ERRORS_MAX.1),
            ],
            // The edge was not called in the measurement.
            None if is_measured => [
                duration(predicted.p50).into(),
                UNKNOWN.into(),
                duration(predicted.p99).into(),
                UNKNOWN.into(),
            ],
            None => [current.p50, predicted.p50, current.p99, predicted.p99].map(|ns| duration(ns).into()),
        });
        table.row(cells);
    }
    table
}

/// Returns the name of an edge, with its callee unless the interface has its name.
fn edge_name(edge: &EdgeRow) -> String {
    let name = &edge.row.name;
    let callee = &edge.callee;
    if name.ends_with(&format!("/{callee}")) {
        name.clone()
    } else {
        format!("{name} ({callee})")
    }
}

fn cells(row: &Row, is_measured: bool) -> Vec<Cell> {
    let now = row.current;
    let predicted = row.predicted;
    let mut cells: Vec<Cell> = vec![row.name.as_str().into(), count(row.count as u64).into()];
    cells.extend(match &row.measured {
        Some(measured) => [
            duration(predicted.p50).into(),
            duration(measured.quantiles.p50).into(),
            error(measured.p50_error, ERRORS_MAX.0),
            duration(predicted.p99).into(),
            duration(measured.quantiles.p99).into(),
            error(measured.p99_error, ERRORS_MAX.1),
        ],
        // No such request was measured.
        None if is_measured => [
            duration(predicted.p50).into(),
            UNKNOWN.into(),
            UNKNOWN.into(),
            duration(predicted.p99).into(),
            UNKNOWN.into(),
            UNKNOWN.into(),
        ],
        None => [
            duration(now.p50).into(),
            duration(predicted.p50).into(),
            change(now.p50, predicted.p50),
            duration(now.p99).into(),
            duration(predicted.p99).into(),
            change(now.p99, predicted.p99),
        ],
    });
    cells
}

fn error(error: f64, max: f64) -> Cell {
    let tone = if error.abs() <= max { Tone::Good } else { Tone::Bad };
    Cell::new(percent(error), tone)
}

fn change(now: u64, predicted: u64) -> Cell {
    let change = predicted as f64 - now as f64;
    let sign = if change > 0.0 { "+" } else { "" };
    format!("{sign}{}", duration_f64(change)).into()
}

fn percent(share: f64) -> String {
    format!("{:+.0} %", share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::super::report::{Quantiles, SCHEMA};
    use super::*;

    fn report(measured: Option<Measured>) -> Report {
        let quantiles = |p50: u64, p99: u64| Quantiles {
            p50: p50 * 1_000_000,
            p99: p99 * 1_000_000,
        };
        let row = |name: &str| Row {
            name: name.to_owned(),
            count: 1_000,
            is_affected: true,
            current: quantiles(4, 10),
            predicted: quantiles(5, 12),
            measured,
        };
        Report {
            schema: SCHEMA,
            from: "together".to_owned(),
            to: "groups [checkout]".to_owned(),
            warnings: Vec::new(),
            requests: 1_000,
            seed: 1,
            total: row("all requests"),
            operations: vec![row("GET /")],
            edges: vec![EdgeRow {
                caller: "frontend".parse().unwrap(),
                callee: "checkout".parse().unwrap(),
                calls_per_request: 0.25,
                transport: "direct",
                predicted_transport: "quic",
                row: row("frontend -> shop:checkout/checkout"),
            }],
            transports: Vec::new(),
            shared_tables: Vec::new(),
            notes: vec!["1,000 requests".to_owned()],
            interrupted: false,
        }
    }

    #[test]
    fn headline_is_about_the_requests_that_change() {
        let mut report = report(None);
        let mut rare = report.operations[0].clone();
        (rare.name, rare.count, rare.predicted.p50) = ("POST /checkout".to_owned(), 50, 9_000_000);
        report.operations[0].is_affected = false;
        report.operations.push(rare);
        let document = describe(&report);
        let title = "groups [checkout]: POST /checkout takes 9.00 ms instead of 4.00 ms (p50, predicted)";
        assert_eq!(document.title, title);
        assert!(
            document.summary[1].contains("50 of the 1,000"),
            "{:?}",
            document.summary
        );
    }

    #[test]
    fn text_has_the_change_or_the_error() {
        let text = describe(&report(None)).to_text();
        for part in [
            "a request takes 5.00 ms instead of 4.00 ms",
            "The predicted placement was not measured",
            "+1.00 ms",
            "frontend -> shop:checkout/checkout",
        ] {
            assert!(text.contains(part), "{part}:\n{text}");
        }
        let measured = Measured {
            count: 1_000,
            quantiles: Quantiles {
                p50: 4_000_000,
                p99: 15_000_000,
            },
            p50_error: 0.25,
            p99_error: -0.2,
        };
        let text = describe(&report(Some(measured))).to_text();
        assert!(text.contains("off by +25 % and -20 %"), "{text}");
    }
}
