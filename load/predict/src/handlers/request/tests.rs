//! Tests of reading and replaying requests. Also creates requests for other tests.

use cleave_protocol::api::traces::TraceSummary;
use cleave_protocol::external::DB_QUERY_TEXT;
use cleave_protocol::span::Value;
use cleave_protocol::{CalleeStages, CallerStages, SpanId};

use super::*;

/// A call of the frontend: callee, start and duration in ns. It travels for a fifth of its duration.
pub type FrontendCall<'c> = (&'c str, u64, u64);

/// Creates a request to the frontend that takes `duration` ns and makes these calls. Over a transport between nodes,
/// each callee has a node of its own.
pub fn request(duration: u64, transport: Transport, calls: &[FrontendCall<'_>]) -> Request {
    Request::all_of(&trace(duration, transport, calls))
        .remove(0)
        .unwrap()
}

pub fn trace(duration: u64, transport: Transport, calls: &[FrontendCall<'_>]) -> TraceDetail {
    let mut spans = vec![row(1, None, ("ingress", SpanKind::Server), (0, duration))];
    for (index, (callee, start, duration)) in calls.iter().enumerate() {
        let id = index as u64 * 2 + 2;
        let mut client = row(id, Some(1), ("frontend", SpanKind::Client), (*start, *duration));
        let carry = duration / 5;
        client.span.peer = Some(callee.parse().unwrap());
        client.span.transport = Some(transport);
        client.span.stages = Some(Stages::Caller(CallerStages {
            travel: carry,
            callee: CalleeStages {
                total: duration - carry,
                ..CalleeStages::default()
            },
            ..CallerStages::default()
        }));
        let edge = format!("frontend -> shop:{callee}/{callee}");
        client.span.attributes = vec![(EDGE.into(), Value::Text(edge.into()))];
        client.depth = 1;
        spans.push(client);
        let server = (start + carry / 2, duration - carry);
        let mut server = row(id + 1, Some(id), (*callee, SpanKind::Server), server);
        if transport.is_between_nodes() {
            server.span.node = NodeName::parse(callee).unwrap();
        }
        server.depth = 2;
        spans.push(server);
    }
    TraceDetail {
        summary: TraceSummary {
            trace_id: TraceId(1),
            name: "GET /".to_owned(),
            handler: HandlerName::ingress(),
            start_unix_ns: 0,
            duration_ns: duration,
            spans: spans.len() as u32,
            errors: 0,
            outcome: cleave_protocol::Outcome::Succeeded,
            call_outcome: cleave_protocol::Outcome::Succeeded,
            has_returned_error: false,
            nodes: 1,
            handlers: Vec::new(),
            placement: "together".to_owned(),
            error: None,
            http_status: None,
            missing: 0,
        },
        spans,
        truncated: 0,
        orphans: 0,
        linked: Vec::new(),
    }
}

pub fn row(
    id: u64,
    parent: Option<u64>,
    (handler, kind): (&str, SpanKind),
    (start, duration): (u64, u64),
) -> SpanRow {
    SpanRow {
        span: Span {
            trace_id: TraceId(1),
            span_id: SpanId(id),
            parent_id: parent.map(SpanId),
            kind,
            handler: handler.parse().unwrap_or_else(|_| HandlerName::ingress()),
            node: NodeName::home(),
            name: "GET /".into(),
            start_unix_ns: start,
            duration_ns: duration,
            status: SpanStatus::Ok,
            peer: None,
            transport: None,
            cold: None,
            stages: None,
            link: None,
            attributes: Vec::new(),
            logs: Vec::new(),
        },
        outcome: cleave_protocol::Outcome::Succeeded,
        depth: 0,
        offset_ns: start,
        moved_ns: None,
        self_ns: 0,
        critical: Vec::new(),
    }
}

#[test]
fn replay_without_changes_equals_the_record() {
    let request = request(1_000, Transport::Direct, &[("cart", 100, 200), ("ad", 350, 100)]);
    let replay = request.replay(1.0, &[]);
    assert_eq!((replay.request_ns, replay.calls_ns), (1_000, vec![200, 100]));
    assert_eq!(request.replay(2.0, &[]).request_ns, 2_000);
}

#[test]
fn calls_in_sequence_add_up_and_overlapping_calls_do_not() {
    let sequence = request(1_000, Transport::Direct, &[("cart", 100, 200), ("ad", 350, 100)]);
    let slower = [500.0, 500.0];
    let replay = sequence.replay(1.0, &slower);
    assert_eq!((replay.request_ns, replay.calls_ns), (2_000, vec![700, 600]));
    let overlapping = request(1_000, Transport::Direct, &[("cart", 100, 200), ("ad", 100, 200)]);
    assert_eq!(overlapping.replay(1.0, &slower).request_ns, 1_500);
    // A faster call does not move the end if another one still runs.
    let faster = [-100.0, 0.0];
    assert_eq!(overlapping.replay(1.0, &faster).request_ns, 1_000);
    assert_eq!(sequence.replay(1.0, &faster).request_ns, 900);
}

#[test]
fn round_trips_of_selected_calls_are_taken_out() {
    let calls = [("cart", 100, 200), ("ad", 350, 100)];
    let is_cart = |call: &Call| call.callee.as_str() == "cart";

    let replay = request(1_000, Transport::Quic, &calls).without_round_trips(is_cart);
    assert_eq!((replay.request_ns, replay.calls_ns), (960, vec![160, 100]));
    let direct = request(1_000, Transport::Direct, &calls).without_round_trips(is_cart);
    assert_eq!(direct.request_ns, 1_000);
}

#[test]
fn unusable_traces_have_a_reason() {
    let good = || trace(1_000, Transport::Direct, &[("cart", 100, 200)]);
    let mut failed = good();
    failed.spans[2].span.status = failure();
    let mut incomplete = good();
    incomplete.summary.missing = 1;
    let mut cold = good();
    cold.spans[2].span.cold = Some(true);
    let mut connecting = good();
    let connect = (cleave_protocol::span::CONNECT_NS.into(), Value::Int(5_000));
    connecting.spans[1].span.attributes.push(connect);
    let mut delayed = good();
    delayed.spans[1]
        .span
        .attributes
        .push((fields::FAULT.into(), Value::Text("delay 200ms".into())));
    let mut message = good();
    message.spans[0].span.kind = SpanKind::Consumer;
    for (trace, reason) in [
        (failed, Unusable::Failed),
        (incomplete, Unusable::Incomplete),
        (cold, Unusable::ColdStart),
        (connecting, Unusable::ColdStart),
        (delayed, Unusable::Fault),
        (message, Unusable::NotARequest),
    ] {
        assert_eq!(Request::all_of(&trace), [Err(reason)]);
    }
}

#[test]
fn injected_fault_is_the_reason_instead_of_its_effects() {
    let mut trace = trace(1_000, Transport::Direct, &[("cart", 100, 200)]);
    let fault = (fields::FAULT.into(), Value::Text("delay 200ms".into()));
    trace.spans[1].span.attributes.push(fault);
    trace.spans[2].span.cold = Some(true);
    assert_eq!(Request::all_of(&trace), [Err(Unusable::Fault)]);

    trace.spans[1].span.status = failure();
    trace.spans.pop();
    assert_eq!(Request::all_of(&trace), [Err(Unusable::Fault)]);
}

fn failure() -> SpanStatus {
    SpanStatus::Failed {
        code: cleave_protocol::ErrorCode::Unreachable,
        message: String::new(),
    }
}

/// Returns the spans of a request as a caller's trace has them: later, deeper, and below the span 99.
fn below_caller(duration: u64, start: u64, depth: u32) -> Vec<SpanRow> {
    let mut spans = trace(duration, Transport::Direct, &[("cart", 100, 200)]).spans;
    spans[0].span.parent_id = Some(SpanId(99));
    for row in &mut spans {
        row.offset_ns += start;
        row.depth += depth;
    }
    spans
}

#[test]
fn requests_with_a_traceparent_equal_those_without() {
    let plain = |duration| Ok(request(duration, Transport::Direct, &[("cart", 100, 200)]));
    let mut traced = trace(1, Transport::Direct, &[]);
    traced.spans = below_caller(1_000, 0, 0);
    assert_eq!(Request::all_of(&traced), [plain(1_000)]);

    // The caller sends two requests in one trace.
    traced.spans.extend(below_caller(2_000, 5_000, 0));
    traced.orphans = 1;
    assert_eq!(Request::all_of(&traced), [plain(1_000), plain(2_000)]);

    // Its own spans are stored too. That one failed and another is missing says nothing about the requests.
    let mut gateway = row(99, Some(98), ("gateway", SpanKind::Client), (0, 9_000));
    gateway.span.status = failure();
    traced.spans = [
        vec![gateway],
        below_caller(1_000, 700, 1),
        below_caller(2_000, 5_000, 1),
    ]
    .concat();
    (traced.summary.errors, traced.summary.missing) = (1, 1);
    assert_eq!(Request::all_of(&traced), [plain(1_000), plain(2_000)]);

    traced.spans.pop();
    assert_eq!(
        Request::all_of(&traced),
        [plain(1_000), Err(Unusable::Incomplete)]
    );
}

/// Makes each call of a request use the same interface.
pub fn with_one_interface(mut request: Request) -> Request {
    for call in &mut request.calls {
        call.edge = "frontend -> wasi:http/incoming-handler".parse().unwrap();
    }
    request
}

#[test]
fn external_calls_need_no_callee_span_and_keep_their_time() {
    let mut trace = trace(1_000, Transport::Direct, &[("cart", 100, 100)]);
    for (id, callee, time) in [(8, "db:shop", (300, 400)), (9, "tcp:localhost:6379", (800, 100))] {
        let mut external = row(id, Some(1), ("frontend", SpanKind::Client), time);
        external.span.peer = Some(callee.parse().unwrap());
        external.span.transport = Some(Transport::External);
        external.depth = 1;
        trace.spans.push(external);
    }
    let request = Request::all_of(&trace).remove(0).unwrap();
    assert_eq!(request.calls().count(), 1);
    assert_eq!(request.replay(1.0, &[50.0]).request_ns, 1_050);
    assert_eq!(request.replay(2.0, &[0.0]).request_ns, 1_500);
}

#[test]
fn batch_saves_only_the_statements_that_repeat_one_of_the_same_call() {
    let mut trace = trace(1_000, Transport::Direct, &[]);
    for (id, text, time) in [
        (2, "A", (100, 50)),
        (3, "B", (200, 60)),
        (4, "A", (300, 70)),
        (5, "A", (400, 80)),
    ] {
        let mut statement = row(id, Some(1), ("frontend", SpanKind::Client), time);
        statement.span.peer = Some("db:shop".parse().unwrap());
        statement.span.transport = Some(Transport::External);
        statement.span.attributes = [
            (DB_QUERY_TEXT, text),
            ("db.system.name", "sqlite"),
            ("db.namespace", "shop"),
        ]
        .map(|(key, value)| (key.into(), Value::Text(value.into())))
        .into();
        statement.depth = 1;
        trace.spans.push(statement);
    }
    let mut request = Request::all_of(&trace).remove(0).unwrap();

    assert!(!request.batch(["cart", "db:shop"]));
    assert_eq!(request.replay(1.0, &[]).request_ns, 1_000);
    for database in ["db:shop", "sqlite/shop"] {
        let mut request = request.clone();
        assert!(request.batch(["frontend", database]));
        assert_eq!(request.replay(1.0, &[]).request_ns, 1_000 - 70 - 80);
    }
}
