//! `Queries`: the SQL statements of a placement. Their number is counted; loops and shared tables come from traces.

use cleave_load_analysis::statements::{QueryLoop, SharedTable};
use cleave_protocol::HandlerName;
use cleave_report::document::{Section, Table};
use cleave_report::format;
use serde::{Deserialize, Serialize};

use super::Report;
use crate::reports::shared_tables;
use crate::statistics::totals::PlacementTotals;

/// Statements of one placement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Queries {
    /// Number of requests to handlers while statements were counted, including those of warm-ups.
    pub requests: u64,
    /// Statements of all handlers per request.
    pub per_request: f64,
    /// Statements by handler and database.
    pub edges: Vec<EdgeQueries>,
    /// Number of traces behind the loops and tables.
    pub traces: u64,
    /// Statements that one call repeats, the most expensive first.
    pub loops: Vec<QueryLoop>,
    /// Tables that handlers on different nodes use.
    pub shared_tables: Vec<SharedTable>,
}

/// Statements that one handler sends to one database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EdgeQueries {
    pub handler: HandlerName,
    pub database: String,
    /// Number of statements, including failed ones.
    pub queries: u64,
    pub per_request: f64,
}

impl Queries {
    /// Returns `None` if no handler has a database, or if nothing could be counted.
    pub(super) fn new(totals: &PlacementTotals) -> Option<Self> {
        let counts = &totals.queries;
        let traced = &totals.statements;
        let per_request = |queries: u64| queries as f64 / counts.requests as f64;
        let edges = counts.queries.iter().map(|(edge, queries)| EdgeQueries {
            handler: edge.0.clone(),
            database: edge.1.clone(),
            queries: *queries,
            per_request: per_request(*queries),
        });
        (counts.requests > 0).then(|| Self {
            requests: counts.requests,
            per_request: per_request(counts.queries.values().sum()),
            edges: edges.collect(),
            traces: traced.traces,
            loops: traced.loops(),
            shared_tables: traced.shared_tables(),
        })
    }
}

/// Returns the placements that have statements, with their names.
fn with_queries(report: &Report) -> impl Iterator<Item = (&String, &Queries)> {
    let placements = report.placements.iter();
    let all = placements.filter_map(|of| Some((&of.name, of.queries.as_ref()?)));
    all.filter(|(_, queries)| !queries.edges.is_empty())
}

/// Returns the sentences of the summary.
pub(super) fn sentences(report: &Report) -> Vec<String> {
    let mut sentences = Vec::new();
    for (name, queries) in with_queries(report) {
        let count = format::ratio(queries.per_request);
        let remark = if queries.traces == 0 {
            "; without traces, N+1 queries and shared tables are unknown"
        } else {
            ""
        };
        sentences.push(format!("In {name}, a request makes {count} queries{remark}."));
        sentences.extend(shared_tables::sentence(name, &queries.shared_tables));
    }
    sentences
}

pub(super) fn sections(report: &Report) -> Vec<Section> {
    let mut sections = Vec::from_iter(counts_section(report));
    for (name, queries) in with_queries(report) {
        sections.extend(shared_tables::section(name, &queries.shared_tables));
    }
    sections
}

fn counts_section(report: &Report) -> Option<Section> {
    let mut table = Table::new(&[
        ("placement", "The placement in which the queries were counted."),
        ("handler", "The handler that sent the queries."),
        ("database", "The database that ran them."),
        ("#queries", "The number of queries."),
        ("#requests", "The number of all requests in the same time."),
        ("#per request", "The queries divided by the requests."),
    ]);
    for (name, queries) in with_queries(report) {
        for edge in &queries.edges {
            let [count, requests] = [edge.queries, queries.requests].map(format::count);
            let each = format::ratio(edge.per_request);
            table.row([
                name,
                edge.handler.as_str(),
                &edge.database,
                &count,
                &requests,
                &each,
            ]);
        }
    }
    (!table.rows.is_empty()).then(|| Section::with_table("Queries, counted with the warm-up", table))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::PlacementResult;
    use cleave_load_analysis::statements::TracedStatements;
    use cleave_load_analysis::test_traces::{ITEM, loop_and_shared_table};

    fn report(statements: TracedStatements) -> Report {
        let mut totals = PlacementTotals::new("apart", 0);
        totals.queries.requests = 200;
        for (handler, count) in [("web", 1_250), ("stock", 1)] {
            let edge = (handler.parse().unwrap(), "shop".to_owned());
            totals.queries.queries.insert(edge, count);
        }
        totals.statements = statements;
        Report {
            schema: super::super::SCHEMA,
            placements: vec![PlacementResult::new(&totals, &[])],
            ..Report::default()
        }
    }

    /// Returns the text with one space between words.
    fn text(report: &Report) -> String {
        Vec::from_iter(report.to_document().to_text().split_whitespace()).join(" ")
    }

    #[test]
    fn report_has_counts_loops_and_shared_tables() {
        let report = report(loop_and_shared_table());
        let text = text(&report);
        for expected in [
            "In apart, a request makes 6.25 queries.",
            &format!(
                "N+1: web runs `{ITEM}` 7 times in a loop. One statement for all would save up to 12.0 µs per loop \
                 in apart."
            ),
            "In apart, handlers in different processes share 1 table.",
            "apart stock shop 1 200 0.0050 apart web shop 1,250 200 6.25",
            "web → db:shop 7.00 14.0 µs up to 12.0 µs 2",
            "shop items stock stock writes 1 trace shop items web home reads 3 traces",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
        assert_eq!(Report::from_json(report.to_json().as_bytes()), Ok(report));
    }

    #[test]
    fn report_without_traces_says_what_is_unknown() {
        let text = text(&report(TracedStatements::default()));
        assert!(
            text.contains("N+1 queries and shared tables are unknown"),
            "{text}"
        );
        assert!(text.contains("apart web shop 1,250 200 6.25"), "{text}");
    }

    #[test]
    fn stored_run_without_savings_still_names_its_loop() {
        let mut stored = report(loop_and_shared_table());
        stored.placements[0].loops.clear();

        let text = text(&Report::from_json(stored.to_json().as_bytes()).unwrap());

        assert!(text.contains("web → db:shop 7.00 14.0 µs not known 2"), "{text}");
    }
}
