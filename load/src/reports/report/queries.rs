//! `Queries`: the SQL statements of a placement. Their number is counted; loops and shared tables come from traces.

use std::collections::{BTreeMap, BTreeSet};

use protocol::HandlerName;
use serde::{Deserialize, Serialize};

use super::{PlacementResult, Report, placements};
use crate::format;
use crate::reports::document::{Section, Table};
use crate::reports::shared_tables;
use crate::statistics::statements::{LOOP_MIN, QueryLoop, SharedTable};
use crate::statistics::totals::PlacementTotals;

/// Maximum number of loops in a section. JSON has all.
const LOOPS_MAX: usize = 8;
/// Maximum number of characters of a statement in a sentence and in a table.
const TEXT_CHARS_MAX: (usize, usize) = (80, 400);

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
    /// Number of traces behind the times, loops and tables.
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
    /// Average time of a statement. `None` if no trace has one.
    pub query_ns: Option<u64>,
}

impl Queries {
    /// Returns `None` if no handler has a database, or if nothing could be counted.
    pub(super) fn new(totals: &PlacementTotals) -> Option<Self> {
        let (counts, traced) = (&totals.queries, &totals.statements);
        let per_request = |queries: u64| queries as f64 / counts.requests as f64;
        let edges = counts.queries.iter().map(|(edge, queries)| EdgeQueries {
            handler: edge.0.clone(),
            database: edge.1.clone(),
            queries: *queries,
            per_request: per_request(*queries),
            query_ns: traced.mean_ns(edge),
        });
        (counts.requests > 0).then(|| Self {
            requests: counts.requests,
            per_request: per_request(counts.queries.values().sum()),
            edges: edges.collect(),
            traces: traced.traces(),
            loops: traced.loops(),
            shared_tables: traced.shared_tables(),
        })
    }
}

/// Returns the placements that have statements, with their names.
fn with_queries(report: &Report) -> impl Iterator<Item = (&str, &Queries)> {
    let placements = report.placements.iter();
    let all = placements
        .filter_map(|PlacementResult { name, queries, .. }| Some((name.as_str(), queries.as_ref()?)));
    all.filter(|(_, queries)| !queries.edges.is_empty())
}

/// Returns each loop once, with the number of all traces of the first placement that has it.
fn loops(report: &Report) -> Vec<(&QueryLoop, u64)> {
    let all = with_queries(report)
        .flat_map(|(_, queries)| queries.loops.iter().map(|found| (found, queries.traces)));
    let mut seen = BTreeSet::new();
    all.filter(|(found, _)| seen.insert((&found.handler, &found.database, &found.text)))
        .collect()
}

/// Returns the sentences of the summary.
pub(super) fn sentences(report: &Report) -> Vec<String> {
    let counts = with_queries(report)
        .map(|(name, queries)| format!("{} in {name}", format::ratio(queries.per_request)));
    let counts = Vec::from_iter(counts).join(", ");
    let mut sentences =
        Vec::from_iter((!counts.is_empty()).then(|| format!("Queries per request: {counts}.")));
    sentences.extend(loops(report).first().map(|(found, _)| {
        format!(
            "A query is repeated in a loop: one call of {} runs \"{}\" {} times, which takes {}.",
            found.handler,
            shortened(&found.text, TEXT_CHARS_MAX.0),
            repeats(found),
            format::duration(found.call_ns)
        )
    }));
    sentences.extend(
        with_queries(report)
            .filter_map(|(name, queries)| shared_tables::sentence(name, &queries.shared_tables)),
    );
    sentences
}

pub(super) fn sections(report: &Report) -> Vec<Section> {
    let tables = with_queries(report)
        .filter_map(|(name, queries)| shared_tables::section(name, &queries.shared_tables, queries.traces));
    let own = [counts_section(report), loops_section(report)];
    own.into_iter().flatten().chain(tables).collect()
}

fn counts_section(report: &Report) -> Option<Section> {
    let mut rows: BTreeMap<(&HandlerName, &str), Vec<[String; 4]>> = BTreeMap::new();
    let (mut requests, mut traces) = (0, 0);
    for (name, queries) in with_queries(report) {
        requests += queries.requests;
        traces += queries.traces;
        for edge in &queries.edges {
            rows.entry((&edge.handler, &edge.database)).or_default().push([
                format!("{} → db:{}", edge.handler, edge.database),
                placements::truncated(name),
                format::ratio(edge.per_request),
                format::measured_duration(edge.query_ns),
            ]);
        }
    }
    let mut table = Table::new(&["queries", "in", "#per request", "#time of one"]);
    rows.into_values().flatten().for_each(|row| table.row(row));
    let traced = match traces {
        0 => "There are no traces of this run, so times, loops and shared tables are unknown.".to_owned(),
        _ => format!(
            "Times are averages from {}.",
            format::plural(traces, "trace", "traces")
        ),
    };
    let counted = format::plural(requests, "request", "requests");
    (!table.rows.is_empty()).then(|| Section {
        paragraphs: vec![format!(
            "Every statement of {counted} is counted, including warm-ups. {traced}"
        )],
        ..Section::with_table("Queries", table)
    })
}

fn loops_section(report: &Report) -> Option<Section> {
    let loops = loops(report);
    let mut table = Table::new(&["statement", "queries", "#per call", "#time per call", "#traces"]);
    for (found, traces) in loops.iter().take(LOOPS_MAX) {
        table.row([
            shortened(&found.text, TEXT_CHARS_MAX.1),
            format!("{} → db:{}", found.handler, found.database),
            repeats(found),
            format::duration(found.call_ns),
            format!("{} of {}", format::count(found.traces), format::count(*traces)),
        ]);
    }
    let mut paragraphs = vec![format!(
        "One call of a handler runs each of these statements at least {LOOP_MIN} times. Use one statement for all rows, \
         such as a join. For an example, see `cleave trace {}`.",
        loops.first()?.0.trace_id
    )];
    paragraphs.extend(shared_tables::omitted(loops.len(), LOOPS_MAX));
    Some(Section {
        paragraphs,
        ..Section::with_table("Queries in a loop", table)
    })
}

fn repeats(found: &QueryLoop) -> String {
    format::round_number((found.repeats_per_call * 10.0).round() / 10.0)
}

/// Puts a statement on one line. A long one loses its middle, because its tables and conditions follow its columns.
fn shortened(text: &str, chars_max: usize) -> String {
    let chars: Vec<char> = Vec::from_iter(text.split_whitespace())
        .join(" ")
        .chars()
        .collect();
    if chars.len() <= chars_max {
        return chars.into_iter().collect();
    }
    let (head, tail) = (&chars[..chars_max / 4], &chars[chars.len() - chars_max * 3 / 4..]);
    head.iter().chain(&[' ', '…', ' ']).chain(tail).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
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
            &format!("one call of web runs \"{ITEM}\" 7 times, which takes 14.0 µs."),
            "use the same table: items in db:shop.",
            "Every statement of 200 requests is counted, including warm-ups. Times are averages from 4 traces.",
            "stock → db:shop apart 0.0050 2.00 µs web → db:shop apart 6.25 2.00 µs",
            &format!("{ITEM} web → db:shop 7 14.0 µs 2 of 4"),
            "items in db:shop stock stock writes 1 web home reads 3",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
        assert_eq!(Report::from_json(report.to_json().as_bytes()), Ok(report));
    }

    #[test]
    fn report_without_traces_says_what_is_unknown() {
        let text = text(&report(TracedStatements::default()));
        assert!(text.contains("loops and shared tables are unknown"), "{text}");
        assert!(text.contains("web → db:shop apart 6.25 —"), "{text}");
    }

    #[test]
    fn long_statement_keeps_both_ends() {
        let text = format!("SELECT {}\n  FROM t WHERE id = ?", "é, ".repeat(100));
        assert_eq!(shortened(&text, 28), "SELECT  … , FROM t WHERE id = ?");
    }
}
