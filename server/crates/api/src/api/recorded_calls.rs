//! `call/{interface}/{function}/recorded`: the recorded arguments of earlier calls to a function.
//!
//! Arguments are recorded only if `[traces] arguments` is enabled. They are decoded with the function's current type,
//! and left out if that fails.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cleave_call::json;
use cleave_call::telemetry::fields;
use cleave_ingress::CallableFunction;
use cleave_protocol::api::Page;
use cleave_protocol::api::calls::RecordedCall;
use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::{InterfaceName, Span, SpanStatus};
use cleave_traces::{Column, Condition, Field, Literal, Op, Query};

use super::calls::find_function;
use super::extract::FunctionParam;
use super::{AppState, JsonResult, single_page};
use crate::Context;

/// Maximum number of calls in the response: the newest of each trace.
const RECORDED_MAX: u32 = 10;

pub(super) async fn list(
    app: AppState,
    FunctionParam { interface, function }: FunctionParam,
) -> JsonResult<Page<RecordedCall>> {
    let function = find_function(&app, &interface, &function)?;
    let query = recorded_calls_query(&function).to_string();
    let page = TraceQuery {
        q: Some(query.clone()),
        limit: Some(RECORDED_MAX),
        ..TraceQuery::default()
    };
    let mut recorded = Vec::new();
    for summary in app.traces.list(&page).await?.items {
        // The trace may have been deleted since the search.
        let Some((columns, found)) = app.traces.find(summary.trace_id, &query).await? else {
            continue;
        };
        let newest: Vec<usize> = found.last().map(|at| *at as usize).into_iter().collect();
        let spans = app.traces.spans_at(&columns, &newest).await?;
        recorded.extend(spans.iter().filter_map(|span| to_recorded_call(&function, span)));
    }
    Ok(single_page(recorded))
}

/// Returns the query for calls to a function with recorded arguments.
fn recorded_calls_query(function: &CallableFunction) -> Query {
    let is = |column, literal| Condition::Compare(Field::Builtin(column), Op::Equal, literal);
    let arguments = Field::Attribute(fields::ARGS.to_owned());
    let all = is(Column::Kind, Literal::Keyword("client"))
        .and(is(
            Column::Peer,
            Literal::Text(function.handler.as_str().to_owned()),
        ))
        .and(is(Column::Name, Literal::Text(function.path.to_string())))
        .and(Condition::Compare(arguments, Op::Unequal, Literal::Nil));
    Query::Spans(all)
}

fn to_recorded_call(function: &CallableFunction, span: &Span) -> Option<RecordedCall> {
    Some(RecordedCall {
        trace_id: span.trace_id,
        span_id: span.span_id,
        start_unix_ns: span.start_unix_ns,
        caller: span.handler.clone(),
        failed: matches!(span.status, SpanStatus::Failed { .. }),
        arguments: decode_arguments(function, span)?,
    })
}

/// Returns the recorded arguments of a call, if the callee's current type can decode them.
pub(super) fn recorded_arguments(context: &Context, span: &Span) -> Option<serde_json::Value> {
    let callee = span.peer.as_ref()?;
    let (interface, function) = span.name.rsplit_once('.')?;
    let interface = InterfaceName::parse(interface).ok()?;
    let function = context.home.function(Some(callee), &interface, function)?;
    decode_arguments(&function, span)
}

fn decode_arguments(function: &CallableFunction, span: &Span) -> Option<serde_json::Value> {
    let encoded = span.text_attribute(fields::ARGS)?;
    let bytes = STANDARD.decode(encoded.as_bytes()).ok()?;
    json::decode_arguments(&function.ty, &bytes).ok()
}
