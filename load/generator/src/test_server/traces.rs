//! Traces with known calls.

use cleave_call::telemetry::fields::{ARGS_BYTES, VALUE_BYTES};
use cleave_protocol::api::traces::{SpanRow, TraceDetail, TraceSummary};
use cleave_protocol::span::{Stages, Value};
use cleave_protocol::{
    CallerStages, HandlerName, NodeName, Span, SpanId, SpanKind, SpanStatus, TraceId, Transport,
};

/// Returns a call with this overhead and 100 bytes. It is on the critical path of its trace.
pub fn call(caller: &str, callee: &str, transport: Transport, overhead_ns: u64) -> SpanRow {
    let name = |name: &str| HandlerName::parse(name).unwrap();
    let span = Span {
        trace_id: TraceId(1),
        span_id: SpanId(overhead_ns),
        parent_id: None,
        kind: SpanKind::Client,
        handler: name(caller),
        node: NodeName::home(),
        name: "call".into(),
        start_unix_ns: 0,
        duration_ns: overhead_ns,
        status: SpanStatus::Ok,
        peer: Some(name(callee)),
        transport: Some(transport),
        cold: None,
        stages: Some(Stages::Caller(CallerStages {
            travel: overhead_ns,
            ..CallerStages::default()
        })),
        link: None,
        attributes: vec![
            (ARGS_BYTES.into(), Value::Int(30)),
            (VALUE_BYTES.into(), Value::Int(70)),
        ],
        logs: Vec::new(),
    };
    SpanRow {
        span,
        outcome: cleave_protocol::Outcome::Succeeded,
        depth: 1,
        offset_ns: 0,
        moved_ns: None,
        self_ns: overhead_ns,
        critical: vec![(0, overhead_ns)],
    }
}

/// Returns the trace of a request that takes as long as its calls.
pub fn trace(calls: Vec<SpanRow>) -> TraceDetail {
    let mut request = call("ingress", "frontend", Transport::Direct, 1);
    request.span.kind = SpanKind::Server;
    TraceDetail {
        summary: TraceSummary {
            trace_id: TraceId(1),
            name: "GET /".to_owned(),
            handler: HandlerName::ingress(),
            start_unix_ns: 0,
            duration_ns: calls.iter().map(|row| row.self_ns).sum(),
            spans: calls.len() as u32 + 1,
            errors: 0,
            outcome: cleave_protocol::Outcome::Succeeded,
            call_outcome: cleave_protocol::Outcome::Succeeded,
            has_returned_error: false,
            nodes: 1,
            handlers: Vec::new(),
            placement: "apart".to_owned(),
            error: None,
            http_status: None,
            missing: 0,
        },
        spans: [vec![request], calls].concat(),
        truncated: 0,
        orphans: 0,
        linked: Vec::new(),
    }
}
