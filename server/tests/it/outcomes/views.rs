//! Checks that the views of a trace show an outcome.

use std::collections::BTreeSet;

use cleave_protocol::api::edge_costs::{EdgeCost, FailedTraces};
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::rows::{Rows, TraceRow};
use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::{ErrorCounts, Outcome, TraceId};

use super::{Case, run};
use crate::support::{Home, Req, wait_for};

/// Waits until a trace has its root and all spans that others refer to, and returns its rows.
pub(super) fn complete_rows(home: &Home, trace: TraceId) -> Rows {
    let endpoint = endpoints::TRACE_ROWS.at(trace).with("head", true);
    wait_for("the whole trace", || {
        let response = home.api.send(Req::to(&endpoint));
        let rows: Rows = serde_json::from_str(&response.text()).map_err(|_| response.text())?;
        let head = rows.head.as_ref().expect("it was requested");
        let is_complete =
            head.summary.missing == 0 && head.orphans == 0 && head.summary.handler.is_reserved();
        is_complete.then_some(rows).ok_or_else(|| response.text())
    })
}

#[track_caller]
pub(super) fn row_of<'r>(rows: &'r Rows, label: &str) -> &'r TraceRow {
    let row = rows
        .rows
        .iter()
        .find(|row| rows.words[row.label as usize] == label);
    row.unwrap_or_else(|| panic!("no row `{label}` among {:?}", rows.words))
}

pub(super) fn check(home: &Home, case: &Case, outcome: Outcome) {
    // The waterfall and the sequence draw these rows.
    let rows = complete_rows(home, case.trace);
    let row = row_of(&rows, case.label);
    assert_eq!(row.outcome, outcome, "{row:?}");
    match (&row.reason, case.reason) {
        (Some(reason), Some(part)) => assert!(reason.contains(part), "{outcome}: {reason}"),
        (reason, part) => assert_eq!(reason.as_deref(), part, "{outcome}"),
    }

    let summary = &rows.head.as_ref().expect("it was requested").summary;
    assert_eq!(summary.notable_outcome(), outcome, "{summary:?}");

    let call = home.api.fetch(&endpoints::SPAN.at(case.trace).at(row.key.span));
    assert_eq!((call.own.outcome, call.own.span.outcome()), (outcome, outcome));

    let texts = format!("{:?} {:?} {:?}", row.reason, call.own.span.reason(), rows.head);
    assert!(
        outcome != Outcome::Stopped || !texts.contains("not-found"),
        "{texts}"
    );

    let path = home.api.fetch(&endpoints::TRACE_PATH.at(case.trace));
    let leg = path.legs.iter().find(|leg| leg.trace_id == case.trace);
    assert_eq!(leg.map(|leg| leg.outcome), Some(summary.outcome));

    let by_id = format!("trace.id = \"{}\"", case.trace);
    let listed = |status: Option<&str>| {
        let query = TraceQuery {
            q: Some(by_id.clone()),
            status: status.map(str::to_owned),
            ..TraceQuery::default()
        };
        home.api.fetch(&endpoints::TRACES.query(&query)).items
    };
    let outcomes = Vec::from_iter(listed(None).iter().map(|trace| trace.notable_outcome()));
    assert_eq!(outcomes, [outcome]);
    let has_failed_span = outcome.is_failure() || outcome == Outcome::Retried;
    assert_eq!(
        listed(Some("error")).len(),
        usize::from(has_failed_span),
        "{outcome}"
    );

    let by_outcome = TraceQuery {
        q: Some(format!("{by_id} && outcome = {outcome}")),
        ..TraceQuery::default()
    };
    let found = home.api.fetch(&endpoints::TRACES.query(&by_outcome)).items;
    assert_eq!(found.len(), 1, "{outcome}");

    let status = if has_failed_span { "error" } else { "ok" };
    check_found_by_callee(home, case.trace, case.callee, status);
    check_command_line(home, case, outcome, &by_id);
}

/// The link from a problem of a handler finds the trace, and so do the query language and the command line.
pub(super) fn check_found_by_callee(home: &Home, trace: TraceId, callee: &str, status: &str) {
    let by_filter = TraceQuery {
        handler: Some(callee.parse().expect("it is a name")),
        status: Some(status.to_owned()),
        ..TraceQuery::default()
    };
    let by_query = TraceQuery {
        q: Some(format!("{{ handler = {callee} }}")),
        ..TraceQuery::default()
    };
    for query in [by_filter, by_query] {
        let found = home.api.fetch(&endpoints::TRACES.query(&query)).items;
        assert!(
            found.iter().any(|found| found.trace_id == trace),
            "{query:?}: {found:?}"
        );
    }

    let listed = run(home, &["trace", "ls", "--handler", callee, "--status", status]).stdout;
    assert!(listed.contains(&trace.to_string()), "{callee}: {listed}");
}

fn check_command_line(home: &Home, case: &Case, outcome: Outcome, by_id: &str) {
    let id = case.trace.to_string();
    let shown = run(home, &["trace", "show", &id[..12]]).stdout;
    let listed = run(home, &["trace", "ls", "--query", by_id]).stdout;
    let title = shown.lines().next().unwrap_or_default();
    let own_row = listed.lines().find(|line| line.starts_with(&id));
    let own_row = own_row.unwrap_or_else(|| panic!("{listed}"));

    assert!(
        outcome != Outcome::Stopped || !shown.contains("not-found"),
        "{shown}"
    );
    for other in Outcome::ALL {
        let is_named = other == outcome && !outcome.is_success();
        assert_eq!(title.contains(other.label()), is_named, "{other}: {shown}");
        assert_eq!(own_row.contains(other.label()), is_named, "{other}: {listed}");
    }
    if let Some(reason) = case.reason {
        let has_all = |line: &str| {
            [case.label, outcome.label()]
                .iter()
                .all(|part| line.contains(part))
        };
        assert!(
            shown.lines().skip(1).any(has_all) && shown.contains(reason),
            "{outcome}: {shown}"
        );
    }
}

pub(super) fn edge(home: &Home, ends: (&str, &str)) -> Option<Edge> {
    let mut edges = home.api.fetch(&endpoints::EDGES).items.into_iter();
    edges.find(|edge| (edge.caller.as_str(), edge.callee.as_str()) == ends)
}

/// The counters of an edge have grown by exactly these calls, for the map, for Edges and on the command line.
pub(super) fn check_counters_of_edge(
    home: &Home,
    ends: (&str, &str),
    before: ErrorCounts,
    calls: &[(Outcome, TraceId)],
) {
    let count = |wanted| calls.iter().filter(|(outcome, _)| *outcome == wanted).count() as u64;
    let mut expected = before;
    expected += ErrorCounts::OUTCOMES.map(count).into();

    let shown = edge(home, ends).expect("the edge was called");
    assert_eq!(
        (shown.errors_by_outcome, shown.errors),
        (expected, expected.total())
    );
    assert_eq!(home.wait_serving(ends.1).stats.errors_by_outcome, expected);

    // This report is kept for a moment.
    wait_for("the costs of the edge", || {
        let edges = home.api.fetch(&endpoints::EDGE_COSTS).edges;
        let is_current = edges
            .iter()
            .any(|edge| edge.callee == shown.callee && edge.errors_by_outcome == expected);
        is_current.then_some(()).ok_or_else(|| format!("{edges:?}"))
    });

    for subject in ["edge", "handler"] {
        let listed = run(home, &[subject, "ls"]).stdout;
        assert!(listed.contains(&expected.to_string()), "{expected}: {listed}");
    }
}

/// Each number that an edge shows for a period is the length of the list behind it, which has exactly the traces of these
/// calls.
pub(super) fn check_failures_of_edge(
    home: &Home,
    ends: (&str, &str),
    since_ms: u64,
    calls: &[(Outcome, TraceId)],
) {
    let edges = home
        .api
        .fetch(&endpoints::EDGE_COSTS.with("since", since_ms))
        .edges;
    let is_wanted = |edge: &&EdgeCost| (edge.caller.as_str(), edge.callee.as_str()) == ends;
    let edge = edges.iter().find(is_wanted).expect("the edge was called");

    let listed = |wanted: Option<Outcome>| {
        let query = edge.failure_query(wanted, Some(since_ms), None);
        let page = home.api.fetch(&endpoints::TRACES.query(&query));
        let expected = calls
            .iter()
            .filter(|(outcome, _)| wanted.is_none_or(|wanted| wanted == *outcome));
        assert_eq!(
            BTreeSet::from_iter(page.items.iter().map(|trace| trace.trace_id)),
            BTreeSet::from_iter(expected.map(|(_, trace)| *trace)),
            "{wanted:?}"
        );
        FailedTraces::from(&page)
    };
    assert_eq!(edge.period_failures, Some(listed(None)));
    let lengths = ErrorCounts::OUTCOMES.map(|outcome| u64::from(listed(Some(outcome)).traces));
    assert_eq!(edge.period_failures_by_outcome, ErrorCounts::from(lengths));
}
