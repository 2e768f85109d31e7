//! Tests with known statements.

use super::*;
use crate::test_traces::{ITEM, analyse, items, loop_and_shared_table, statement};

#[test]
fn loop_has_its_average_over_the_calls_that_have_it() {
    let statements = loop_and_shared_table();
    let expected = QueryLoop {
        handler: "web".parse().unwrap(),
        database: "shop".to_owned(),
        text: ITEM.to_owned(),
        repeats_per_call: 7.0,
        call_ns: 14_000,
        traces: 2,
        trace_id: TraceId(2),
    };
    assert_eq!((statements.loops(), statements.traces), (vec![expected], 4));
}

#[test]
fn statements_of_other_calls_databases_or_texts_are_no_loop() {
    let place = ["web", "home", "shop"];
    let texts = (0..9).map(|at| statement(1, place, &format!("SELECT c{at} FROM t"), ["t", ""]));
    let statements = analyse(vec![
        (0..9).flat_map(|call| items(call, "shop", 4)).collect(),
        [items(1, "shop", 4), items(1, "archive", 4)].concat(),
        texts.collect(),
        vec![statement(1, place, "COMMIT", ["", ""]); 9],
    ]);
    assert_eq!(statements.loops(), []);
}

#[test]
fn table_is_shared_only_by_handlers_on_different_nodes() {
    let mut statements = analyse(vec![
        vec![
            statement(1, ["web", "home", "shop"], "SELECT", ["orders, users", ""]),
            statement(1, ["web", "home", "shop"], "SELECT", ["orders, logs", ""]),
            statement(2, ["auth", "home", "shop"], "UPDATE", ["", "users"]),
            statement(3, ["pay", "pay", "shop"], "INSERT", ["rates", "orders"]),
            statement(3, ["pay", "pay", "audit"], "INSERT", ["", "logs"]),
        ],
        vec![statement(
            3,
            ["pay", "pay-2", "shop"],
            "SELECT",
            ["rates, orders", ""],
        )],
    ]);
    let user = |handler: &str, node: &str, writes, traces| TableUser {
        handler: handler.parse().unwrap(),
        node: node.parse().unwrap(),
        reads: true,
        writes,
        traces,
    };
    let orders = SharedTable {
        database: "shop".to_owned(),
        table: "orders".to_owned(),
        users: vec![user("pay", "pay", true, 2), user("web", "home", false, 1)],
    };
    assert_eq!(statements.shared_tables(), [orders]);

    statements.move_handlers(&BTreeMap::from([(
        "auth".parse().unwrap(),
        "auth".parse().unwrap(),
    )]));
    let tables = statements.shared_tables().into_iter().map(|shared| shared.table);
    assert_eq!(Vec::from_iter(tables), ["users"]);
}
