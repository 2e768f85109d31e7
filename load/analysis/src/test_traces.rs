//! Traces with known calls, loops and statements, for tests.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

use cleave_load_generator::test_server::traces::{call, trace};
use cleave_protocol::api::traces::SpanRow;
use cleave_protocol::external::{DB_OPERATION_NAME, DB_QUERY_TEXT, DB_TABLES_READ, DB_TABLES_WRITTEN};
use cleave_protocol::span::Value;
use cleave_protocol::{HandlerName, Span, SpanId, SpanKind, SpanStatus, TraceId, Transport};

use crate::loops::{Loop, TracedLoops};
use crate::statements::TracedStatements;
use crate::survey::RequestTraces;

/// Returns calls of 1 ms from `pricing` to `stock`, each with an overhead of 100 µs, which begin `gap_ns` apart.
pub(crate) fn calls(count: u64, gap_ns: u64) -> Vec<SpanRow> {
    let row = |index| {
        let mut row = call("pricing", "stock", Transport::Quic, 100_000);
        row.span.name = "shop:stock/api.get-item".into();
        row.span.parent_id = Some(SpanId(1));
        row.span.start_unix_ns = index * gap_ns;
        row.span.duration_ns = 1_000_000;
        row
    };
    (0..count).map(row).collect()
}

pub(crate) fn loops_of(traces: Vec<Vec<SpanRow>>) -> Vec<Loop> {
    let mut loops = TracedLoops::default();
    for (rows, id) in traces.into_iter().zip(1..) {
        let mut request = trace(rows);
        request.summary.trace_id = TraceId(id);
        loops.add(&request);
    }
    loops.ranked()
}

/// Returns the loop of 21 calls, with a pause of 1 ms after each.
pub fn sequential_loop() -> Vec<Loop> {
    loops_of(vec![calls(21, 2_000_000)])
}

pub const ITEM: &str = "SELECT name FROM items WHERE id = ?";

/// Creates a statement of 2 µs in the call `call`. `place` has the handler, its node and the database.
pub(crate) fn statement(call: u64, place: [&str; 3], text: &str, [read, written]: [&str; 2]) -> Span {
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

pub(crate) fn analyse(traces: Vec<Vec<Span>>) -> TracedStatements {
    let mut statements = TracedStatements::default();
    for (spans, id) in traces.into_iter().zip(1..) {
        let row = |(span, index): (Span, u64)| SpanRow {
            span: Span {
                start_unix_ns: index * span.duration_ns,
                ..span
            },
            outcome: cleave_protocol::Outcome::Succeeded,
            depth: 1,
            offset_ns: 0,
            moved_ns: None,
            self_ns: 0,
            critical: Vec::new(),
        };
        let mut request = trace(Vec::new());
        request.summary.trace_id = TraceId(id);
        request.summary.spans = spans.len() as u32;
        request.spans = spans.into_iter().zip(0..).map(row).collect();
        statements.add(&request);
    }
    statements
}

pub(crate) fn items(call: u64, database: &str, count: usize) -> Vec<Span> {
    vec![statement(call, ["web", "home", database], ITEM, ["items", ""]); count]
}

/// Four traces. In two of them, `web` reads `items` in a loop. In one, `stock` writes to that table on another node.
pub fn loop_and_shared_table() -> TracedStatements {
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

pub fn names(text: &str) -> Vec<HandlerName> {
    text.split('+').map(|name| name.parse().unwrap()).collect()
}

/// Returns the spans of one call in which the callee runs so long.
pub fn called(caller: &str, callee: &str, work_ns: u64) -> Vec<SpanRow> {
    let mut served = call(callee, caller, Transport::Direct, work_ns);
    served.span.kind = SpanKind::Server;
    vec![call(caller, callee, Transport::Direct, 1), served]
}

pub fn writes(handler: &str, table: &str) -> Vec<SpanRow> {
    let mut statement = call(handler, "db:shop", Transport::External, 1);
    statement.span.attributes = vec![(DB_TABLES_WRITTEN.into(), Value::Text(table.into()))];
    vec![statement]
}

/// Returns a request to `web`, which runs for 100 ns beside these calls.
pub fn request(calls: &[Vec<SpanRow>]) -> RequestTraces {
    RequestTraces {
        request: trace([called("ingress", "web", 100), calls.concat()].concat()),
        messages: Vec::new(),
    }
}
