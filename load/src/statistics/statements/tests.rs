//! Traces with known statements. Also creates them for other tests.

use cleave_protocol::api::traces::SpanRow;
use cleave_protocol::external::{DB_OPERATION_NAME, DB_QUERY_TEXT};
use cleave_protocol::span::Value;
use cleave_protocol::{SpanId, SpanKind, SpanStatus, Transport};

use super::*;

pub(crate) const ITEM: &str = "SELECT name FROM items WHERE id = ?";

/// Creates a statement of 2 µs in the call `call`. `place` has the handler, its node and the database.
fn statement(call: u64, place: [&str; 3], text: &str, [read, written]: [&str; 2]) -> Span {
    let operation = text.split(' ').next().unwrap();
    let attributes = [
        (DB_QUERY_TEXT, text),
        (DB_OPERATION_NAME, operation),
        (DB_TABLES_READ, read),
        (DB_TABLES_WRITTEN, written),
    ];
    let attributes = attributes.into_iter().filter(|(_, value)| !value.is_empty());
    Span {
        trace_id: TraceId(1),
        span_id: SpanId(100),
        parent_id: Some(SpanId(call)),
        kind: SpanKind::Client,
        handler: place[0].parse().unwrap(),
        node: place[1].parse().unwrap(),
        name: operation.into(),
        start_unix_ns: 0,
        duration_ns: 2_000,
        status: SpanStatus::Ok,
        peer: Some(HandlerName::database(&place[2].parse().unwrap())),
        transport: Some(Transport::External),
        cold: None,
        stages: None,
        link: None,
        attributes: attributes
            .map(|(key, value)| (key.into(), Value::Text(value.into())))
            .collect(),
        logs: Vec::new(),
    }
}

fn analyse(traces: Vec<Vec<Span>>) -> TracedStatements {
    let mut statements = TracedStatements::default();
    for (spans, id) in traces.into_iter().zip(1..) {
        let row = |(span, index): (Span, u64)| SpanRow {
            span: Span {
                start_unix_ns: index * span.duration_ns,
                ..span
            },
            depth: 1,
            offset_ns: 0,
            moved_ns: None,
            self_ns: 0,
            critical: Vec::new(),
        };
        let mut request = cleave_load_generator::test_server::traces::trace(Vec::new());
        request.summary.trace_id = TraceId(id);
        request.summary.spans = spans.len() as u32;
        request.spans = spans.into_iter().zip(0..).map(row).collect();
        statements.add(&request);
    }
    statements
}

fn items(call: u64, database: &str, count: usize) -> Vec<Span> {
    vec![statement(call, ["web", "home", database], ITEM, ["items", ""]); count]
}

/// Four traces. In two of them, `web` reads `items` in a loop. In one, `stock` writes to that table on another node.
pub(crate) fn loop_and_shared_table() -> TracedStatements {
    let update = statement(
        2,
        ["stock", "stock", "shop"],
        "UPDATE items SET n = ?",
        ["", "items"],
    );
    analyse(vec![
        Vec::new(),
        [items(1, "shop", 6), items(2, "shop", 10)].concat(),
        items(1, "shop", 5),
        [items(1, "shop", 4), vec![update]].concat(),
    ])
}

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
