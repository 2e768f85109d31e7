//! Converts stored spans to OTLP: Cleave's own follow the conventions, external ones are restored as they were received.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cleave_call::telemetry::{fields, http_method};
use cleave_protocol::span::{Attribute, Log, STACKTRACE, Value};
use cleave_protocol::{ErrorCode, Span, SpanKind, SpanStatus};

use super::conventions::{EVENT_LEVEL, EXCEPTION, LOG_EVENT, SCHEMA_URL, SCOPE, SYSTEM};
use super::model::{
    self, Event, InstrumentationScope, KeyValue, Link, ResourceSpans, Status, StatusCode, TracesData,
};
use crate::stages::{self, CALLEE_KEYS, CALLER_KEYS};

mod preserved_attributes;

use preserved_attributes::PreservedAttributes;

/// Converts spans of any traces. They are grouped by resource and scope in a fixed order; each group keeps the given
/// order.
pub fn traces_data(spans: &[Span]) -> TracesData {
    let mut resources: BTreeMap<String, ResourceSpans> = BTreeMap::new();
    for span in spans {
        let attributes = resource_attributes(span);
        // Only Cleave's own spans are known to follow this schema.
        let schema_url = if is_external(span) { "" } else { SCHEMA_URL };
        let pairs = attributes.iter();
        let key: String = pairs
            .map(|pair| format!("{}={:?};", pair.key, pair.value))
            .collect();
        let resource_spans = resources
            .entry(key + schema_url)
            .or_insert_with(|| ResourceSpans {
                schema_url: schema_url.to_owned(),
                ..model::resource_spans(attributes)
            });
        model::add_span(resource_spans, scope(span), to_otlp_span(span));
    }
    TracesData {
        resource_spans: resources.into_values().collect(),
    }
}

/// Returns the name of a span for other tools. An HTTP request is named by its method, and by its route if that is known.
/// Paths are unlimited in number.
pub fn span_name(span: &Span) -> Cow<'_, str> {
    let method = method(span).map(|method| match method {
        http_method::OTHER => http_method::OTHER_NAME,
        known => known,
    });
    match (method, find_text(span, fields::HTTP_ROUTE)) {
        (Some(method), Some(route)) => format!("{method} {route}").into(),
        (method, _) => method.unwrap_or(&span.name).into(),
    }
}

/// Returns the HTTP method if the span is a request to the ingress, or one from a handler to another host.
fn method(span: &Span) -> Option<&str> {
    let is_http = matches!(span.kind, SpanKind::Server | SpanKind::Client);
    let method = is_http.then(|| find_text(span, fields::HTTP_REQUEST_METHOD))?;
    method.filter(|_| !is_external(span))
}

/// Returns true if the span was recorded by an external service.
pub fn is_external(span: &Span) -> bool {
    find_text(span, fields::SCOPE_NAME).is_some()
}

fn find_text<'a>(span: &'a Span, key: &str) -> Option<&'a str> {
    span.text_attribute(key).map(AsRef::as_ref)
}

/// Returns the resource attributes of a span.
pub fn resource_attributes(span: &Span) -> Vec<KeyValue> {
    let service = find_text(span, fields::SERVICE_NAME).unwrap_or(span.handler.as_str());
    let mut attributes = vec![model::text_attribute(fields::SERVICE_NAME, service)];
    if is_external(span) {
        attributes.extend(PreservedAttributes::from_span(span).resource());
    } else {
        attributes.push(model::text_attribute(
            fields::SERVICE_INSTANCE_ID,
            span.node.as_str(),
        ));
    }
    attributes.push(model::text_attribute(fields::NODE, span.node.as_str()));
    attributes
}

fn scope(span: &Span) -> InstrumentationScope {
    let named = |name, version| {
        Some((
            find_text(span, name)?,
            find_text(span, version).unwrap_or_default(),
        ))
    };
    let (name, version) = named(fields::SCOPE_NAME, fields::SCOPE_VERSION)
        .or_else(|| named(fields::GUEST_SCOPE_NAME, fields::GUEST_SCOPE_VERSION))
        .unwrap_or((SCOPE, env!("CARGO_PKG_VERSION")));
    InstrumentationScope {
        name: name.to_owned(),
        version: version.to_owned(),
        ..InstrumentationScope::default()
    }
}

fn to_otlp_value(value: &Value) -> model::Value {
    match value {
        Value::Text(text) => model::Value::StringValue(text.as_ref().to_owned()),
        Value::Int(value) => model::Value::IntValue(*value),
        Value::Float(value) => model::Value::DoubleValue(*value),
        Value::Bool(value) => model::Value::BoolValue(*value),
    }
}

fn to_otlp_span(span: &Span) -> model::Span {
    let kind = match span.kind {
        SpanKind::Internal => model::SpanKind::Internal,
        SpanKind::Server => model::SpanKind::Server,
        SpanKind::Client => model::SpanKind::Client,
        SpanKind::Producer => model::SpanKind::Producer,
        SpanKind::Consumer => model::SpanKind::Consumer,
    };
    let parent = span.parent_id.map(|parent| parent.0.to_be_bytes().to_vec());
    let mut out = model::Span {
        trace_id: span.trace_id.0.to_be_bytes().to_vec(),
        span_id: span.span_id.0.to_be_bytes().to_vec(),
        parent_span_id: parent.unwrap_or_default(),
        // Flag 1 means sampled, which is true for every stored span.
        flags: 1,
        name: span_name(span).into_owned(),
        kind: kind as i32,
        start_time_unix_nano: span.start_unix_ns,
        end_time_unix_nano: span.start_unix_ns.saturating_add(span.duration_ns),
        events: span.logs.iter().map(event).collect(),
        status: Some(status(span)),
        ..model::Span::default()
    };
    out.links.extend(span.link.map(|link| Link {
        trace_id: link.trace_id.0.to_be_bytes().to_vec(),
        span_id: link.span_id.0.to_be_bytes().to_vec(),
        ..Link::default()
    }));
    if is_external(span) {
        PreservedAttributes::from_span(span).restore(&mut out);
    } else {
        let exception = exception_event(span);
        let (own, preserved) = split_at_preserved(&span.attributes);
        PreservedAttributes::of_guest(preserved).restore(&mut out);
        let attributes = own
            .iter()
            .filter(|(name, _)| name != fields::TRACE_STATE && (exception.is_none() || name != STACKTRACE));
        out.trace_state = find_text(span, fields::TRACE_STATE)
            .unwrap_or_default()
            .to_owned();
        out.attributes
            .extend(attributes.map(|(name, value)| model::attribute(name, to_otlp_value(value))));
        push_derived_attributes(&mut out.attributes, span);
        out.events.extend(exception);
    }
    out
}

/// Separates the attributes of a span from those that preserve a guest's links and events, which come last.
fn split_at_preserved(attributes: &[Attribute]) -> (&[Attribute], &[Attribute]) {
    let first = attributes.iter().position(|(name, _)| {
        name.starts_with(fields::LINK) || name == fields::DROPPED_LINKS || name == fields::EVENT_LINES
    });
    attributes.split_at(first.unwrap_or(attributes.len()))
}

/// Returns the event of a failure that has a stack.
fn exception_event(span: &Span) -> Option<Event> {
    let SpanStatus::Failed { code, message } = &span.status else {
        return None;
    };
    Some(Event {
        time_unix_nano: span.start_unix_ns.saturating_add(span.duration_ns),
        name: EXCEPTION.to_owned(),
        attributes: vec![
            model::text_attribute(STACKTRACE, find_text(span, STACKTRACE)?),
            model::text_attribute(fields::EXCEPTION_TYPE, code.as_str()),
            model::text_attribute(fields::EXCEPTION_MESSAGE, message.as_str()),
        ],
        ..Event::default()
    })
}

fn status(span: &Span) -> Status {
    let (code, message) = match &span.status {
        SpanStatus::Failed { message, .. } => (StatusCode::Error, message.as_str()),
        SpanStatus::Ok | SpanStatus::Err if find_text(span, fields::STATUS_CODE) == Some("OK") => {
            (StatusCode::Ok, "")
        }
        SpanStatus::Ok | SpanStatus::Err => (StatusCode::Unset, ""),
    };
    Status {
        message: message.to_owned(),
        code: code as i32,
    }
}

fn event(log: &Log) -> Event {
    let (name, attributes) = if log.level.as_ref() == EVENT_LEVEL {
        (log.message.clone(), Vec::new())
    } else {
        let level = model::text_attribute(fields::LOG_LEVEL, log.level.as_ref());
        let message = model::text_attribute(fields::LOG_MESSAGE, log.message.clone());
        (LOG_EVENT.to_owned(), vec![level, message])
    };
    Event {
        time_unix_nano: log.unix_ns,
        name,
        attributes,
        ..Event::default()
    }
}

/// Adds attributes that represent fields of the span. `incoming` reads them back.
fn push_derived_attributes(attributes: &mut Vec<KeyValue>, span: &Span) {
    let is_request = method(span).is_some();
    if is_request {
        // A server span must have it, also one that was begun when its request was no longer at hand.
        if span.kind == SpanKind::Server && find_text(span, fields::URL_SCHEME).is_none() {
            attributes.push(model::text_attribute(fields::URL_SCHEME, "http"));
        }
        attributes.push(model::text_attribute(fields::NAME, span.name.as_ref()));
    } else if matches!(span.kind, SpanKind::Client | SpanKind::Server) && !span.is_external_call() {
        attributes.push(model::text_attribute(fields::RPC_SYSTEM_NAME, SYSTEM));
        attributes.push(model::text_attribute(fields::RPC_METHOD, span.name.as_ref()));
    }
    let operation = match span.kind {
        SpanKind::Producer => Some("send"),
        SpanKind::Consumer => Some("process"),
        _ => None,
    };
    if let Some(operation) = operation {
        attributes.push(model::text_attribute(fields::MESSAGING_SYSTEM, SYSTEM));
        attributes.push(model::text_attribute(fields::MESSAGING_OPERATION_TYPE, operation));
        attributes.push(model::text_attribute(fields::MESSAGING_OPERATION_NAME, operation));
    }
    if let Some(peer) = &span.peer {
        attributes.push(model::text_attribute(fields::SERVICE_PEER_NAME, peer.as_str()));
    }
    if let Some(transport) = span.transport {
        attributes.push(model::text_attribute(fields::TRANSPORT, transport.as_str()));
    }
    if let Some(cold) = span.cold {
        attributes.push(model::attribute(fields::COLD, model::Value::BoolValue(cold)));
    }
    match &span.status {
        SpanStatus::Ok => {}
        SpanStatus::Err => attributes.push(model::text_attribute(fields::RESULT, "err")),
        SpanStatus::Failed { code, .. } => {
            attributes.push(model::text_attribute(fields::ERROR_TYPE, error_type(span, *code)))
        }
    }
    if let Some((caller, callee)) = span.stages.as_ref().map(stages::to_lists) {
        let caller = CALLER_KEYS.into_iter().zip(caller.into_iter().flatten());
        let all = caller.chain(CALLEE_KEYS.into_iter().zip(callee));
        attributes.extend(all.map(|(name, ns)| model::int_attribute(name, ns)));
    }
}

/// Returns the code of a failure, or the HTTP status if the handler itself answered with a failure.
fn error_type(span: &Span, code: ErrorCode) -> String {
    match span.int_attribute(fields::HTTP_RESPONSE_STATUS_CODE) {
        // Stored spans can have `Internal` for such an answer.
        Some(status) if matches!(code, ErrorCode::Application | ErrorCode::Internal) => status.to_string(),
        _ => code.as_str().to_owned(),
    }
}
