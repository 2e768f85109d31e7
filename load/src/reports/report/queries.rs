//! `Queries`: the SQL statements of a placement. Their number is counted; loops and shared tables come from traces.

use std::collections::BTreeSet;

use cleave_protocol::HandlerName;
use cleave_report::document::{Section, Table};
use cleave_report::format;
use serde::{Deserialize, Serialize};

use super::Report;
use crate::reports::shared_tables;
use crate::statistics::statements::{LOOP_MIN, QueryLoop, SharedTable};
use crate::statistics::totals::PlacementTotals;

/// Maximum number of characters of a statement in a table. JSON has all.
const TEXT_CHARS_MAX: usize = 400;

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
        let remark = match queries.loops.first() {
            Some(found) => format!("; {} has an N+1 query", found.handler),
            None if queries.traces == 0 => {
                "; without traces, N+1 queries and shared tables are unknown".to_owned()
            }
            None => String::new(),
        };
        sentences.push(format!("In {name}, a request makes {count} queries{remark}."));
        sentences.extend(shared_tables::sentence(name, &queries.shared_tables));
    }
    sentences
}

pub(super) fn sections(report: &Report) -> Vec<Section> {
    let mut sections = Vec::from_iter(counts_section(report).into_iter().chain(loops_section(report)));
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

/// Lists each loop once, with the numbers of the first placement that has it.
fn loops_section(report: &Report) -> Option<Section> {
    let mut table = Table::new(&[
        ("statement", "The SQL statement that is repeated."),
        ("from", "The handler that sends it, and the database."),
        ("#per call", "How often one call of the handler runs it."),
        ("#time per call", "The time of these repetitions together."),
        (
            "#in traces",
            "How many of the examined traces have this N+1 pattern.",
        ),
    ]);
    let mut seen = BTreeSet::new();
    let mut example = None;
    for (_, queries) in with_queries(report) {
        let loops = queries.loops.iter();
        for found in loops.filter(|found| seen.insert((&found.handler, &found.database, &found.text))) {
            example.get_or_insert(found.trace_id);
            table.row([
                shortened(&found.text, TEXT_CHARS_MAX),
                format!("{} → db:{}", found.handler, found.database),
                format::significant(found.repeats_per_call),
                format::duration(found.call_ns),
                format!("{} of {}", found.traces, queries.traces),
            ]);
        }
    }
    let advice = format!(
        "One call of a handler runs each of these statements at least {LOOP_MIN} times. Use one statement for all \
         rows, such as a join. For an example, see `cleave trace {}`.",
        example?
    );
    Some(Section::with_table("N+1 queries", table).introduced_by([advice]))
}

/// Puts a statement on one line. A long one loses its middle, because its tables and conditions follow its columns.
fn shortened(text: &str, chars_max: usize) -> String {
    let mut chars = Vec::from_iter(Vec::from_iter(text.split_whitespace()).join(" ").chars());
    if chars.len() > chars_max {
        chars.splice(chars_max / 4..chars.len() - chars_max * 3 / 4, " … ".chars());
    }
    chars.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::PlacementResult;
    use crate::statistics::statements::TracedStatements;
    use crate::statistics::statements::tests::{ITEM, loop_and_shared_table};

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
            "In apart, a request makes 6.25 queries; web has an N+1 query.",
            "In apart, handlers in different processes share 1 table.",
            "apart stock shop 1 200 0.0050 apart web shop 1,250 200 6.25",
            &format!("{ITEM} web → db:shop 7.00 14.0 µs 2 of 4"),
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
    fn long_statement_keeps_both_ends() {
        let text = format!("SELECT {}\n  FROM t WHERE id = ?", "é, ".repeat(100));
        assert_eq!(shortened(&text, 28), "SELECT  … , FROM t WHERE id = ?");
    }
}
