//! A period has the edges and the errors that the counters have, and keeps them when the counters are gone.

use std::collections::BTreeMap;

use cleave_protocol::api::edge_costs::EdgeCost;
use cleave_protocol::api::endpoints;
use cleave_protocol::{ErrorCounts, Transport};
use http::Method;
use serde_json::json;

use super::{MAILS, order, run, views};
use crate::support::{Home, Req, wait_for};

const RULES: &str = r#"
[database.orders]

[handler.reports]
databases = ["orders"]
"#;

/// An edge of each kind.
const KINDS: [(&str, &str); 5] = [
    ("ingress", "frontend"),
    ("checkout", "payment"),
    ("checkout", "email"),
    ("queue", "email"),
    ("reports", "db:orders"),
];

/// The errors of an edge, and its deliveries that have returned one.
type Errors = (ErrorCounts, u64);

fn of_counters(edge: &EdgeCost) -> Errors {
    let returned = if edge.is_delivery() { edge.returned_errors } else { 0 };
    (edge.errors_by_outcome, returned)
}

fn of_traces(edge: &EdgeCost) -> Errors {
    let returned = edge.period_returned_errors.map_or(0, |found| found.traces);
    (edge.period_failures_by_outcome, returned.into())
}

/// Returns the edges of the longest period.
fn period(home: &Home) -> Vec<EdgeCost> {
    home.api.fetch(&endpoints::EDGE_COSTS.with("since", 0)).edges
}

/// Returns the errors of the edges that have any, by caller and callee.
fn errors(edges: &[EdgeCost], read: fn(&EdgeCost) -> Errors) -> BTreeMap<(&str, &str), Errors> {
    let failing = edges.iter().filter(|edge| read(edge) != Errors::default());
    failing
        .map(|edge| ((edge.caller.as_str(), edge.callee.as_str()), read(edge)))
        .collect()
}

/// Makes a call along each of the [`KINDS`] fail. No trace has two errors of one edge.
fn fail_each_kind(home: &Home) {
    order(home, "email", "robin@nowhere");
    home.wait_queue(MAILS, |queue| queue.dead == 1);

    let refuse = ["fault", "set", "email", "--from", "checkout", "--errors", "100%"];
    run(home, &[&refuse[..], &["--for", "1h"]].concat());
    order(home, "", "");
    run(home, &["fault", "clear"]);

    // A statement that the database itself rejects would only return an error.
    let query = Req::new(Method::POST, "/~reports/");
    home.ingress
        .send(query.body("text/plain", "sqlite orders\nATTACH DATABASE 'other.db' AS other"));

    run(home, &["handler", "stop", "payment"]);
    order(home, "", "");
    run(home, &["handler", "start", "payment"]);
    home.wait_serving("payment");
}

#[test]
#[ignore = "needs components"]
fn period_counts_the_errors_of_each_kind_of_edge_also_after_a_restart_and_a_deletion() {
    let mut home = Home::shop()
        .copies("guests/sql-client", &["reports"])
        .more_rules(RULES)
        .start();
    home.place(&json!({ "mode": "groups", "groups": [["frontend"]] }));
    fail_each_kind(&home);

    let before = wait_for("the same errors in counters and traces", || {
        let edges = period(&home);
        let (counted, traced) = (errors(&edges, of_counters), errors(&edges, of_traces));
        if counted != traced || !KINDS.iter().all(|ends| counted.contains_key(ends)) {
            return Err(format!("counted {counted:?}, traced {traced:?}"));
        }
        Ok(edges)
    });

    home.kill();
    home.restart();
    let after = period(&home);
    assert_eq!(errors(&after, of_traces), errors(&before, of_traces));
    for old in before.iter().filter(|edge| edge.sample.is_some()) {
        let is_same = |edge: &&EdgeCost| {
            (&edge.caller, &edge.callee) == (&old.caller, &old.callee)
                && edge.interface.unversioned() == old.interface.unversioned()
        };
        let new = after.iter().find(is_same);
        assert!(new.is_some_and(|new| new.sample.is_some()), "{old:?}: {new:?}");
    }
    let is_entry = |edge: &&EdgeCost| (edge.caller.as_str(), edge.callee.as_str()) == KINDS[0];
    let entry = after.iter().find(is_entry).expect("it has errors");
    assert_eq!(
        (entry.transport, entry.calls, entry.period_rate_per_s),
        (Transport::Quic, 0, None)
    );

    let wait_counted = |is_wanted: bool| {
        wait_for("the counters of the deliveries", || {
            let edge = views::edge(&home, ("queue", "email"));
            (edge.is_some() == is_wanted)
                .then_some(())
                .ok_or_else(|| format!("{edge:?}"))
        });
    };
    order(&home, "", "");
    wait_counted(true);
    run(&home, &["handler", "rm", "email", "--force"]);
    wait_counted(false);
    assert_eq!(errors(&period(&home), of_traces), errors(&before, of_traces));
}
