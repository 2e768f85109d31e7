//! OTLP's trace messages from `opentelemetry-proto`, and accessors for them.
//!
//! Not here: encoding (`limits`, `json`) and the meaning of the messages (`incoming`, `outgoing`).

use std::sync::LazyLock;

use cleave_protocol::{SpanId, TraceId};

pub use opentelemetry_proto::tonic::common::v1::any_value::Value;
pub use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList,
};
pub use opentelemetry_proto::tonic::resource::v1::Resource;
pub use opentelemetry_proto::tonic::trace::v1::span::{Event, Link, SpanKind};
pub use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
pub use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, TracesData};

/// Creates an attribute.
pub fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

/// Creates a string attribute.
pub fn text_attribute(key: &str, value: impl Into<String>) -> KeyValue {
    attribute(key, Value::StringValue(value.into()))
}

/// Creates an integer attribute.
pub fn int_attribute(key: &str, value: u64) -> KeyValue {
    attribute(key, Value::IntValue(i64::try_from(value).unwrap_or(i64::MAX)))
}

/// Returns the value of an attribute, or `None` if it is empty.
pub fn attribute_value(pair: &KeyValue) -> Option<&Value> {
    pair.value.as_ref()?.value.as_ref()
}

/// Returns the text of an attribute, or `None` if it is missing or not a string.
pub fn find_text<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a str> {
    attributes.iter().find_map(|pair| match attribute_value(pair) {
        Some(Value::StringValue(text)) if pair.key == key => Some(text.as_str()),
        _ => None,
    })
}

/// Returns the text of an attribute, and removes the attribute if it has one.
pub(super) fn take_text(attributes: &mut Vec<KeyValue>, key: &str) -> Option<String> {
    let text = find_text(attributes, key)?.to_owned();
    attributes.retain(|pair| pair.key != key);
    Some(text)
}

/// Returns a resource that has no spans yet.
pub(super) fn resource_spans(attributes: Vec<KeyValue>) -> ResourceSpans {
    ResourceSpans {
        resource: Some(Resource {
            attributes,
            ..Resource::default()
        }),
        ..ResourceSpans::default()
    }
}

/// Adds a span to the group of its scope. A new group gets the schema of the resource.
pub(super) fn add_span(resource: &mut ResourceSpans, scope: InstrumentationScope, span: Span) {
    let scope = Some(scope);
    match resource.scope_spans.iter_mut().find(|group| group.scope == scope) {
        Some(group) => group.spans.push(span),
        None => resource.scope_spans.push(ScopeSpans {
            scope,
            spans: vec![span],
            schema_url: resource.schema_url.clone(),
        }),
    }
}

/// Parses a trace id: 16 bytes that are not all zero.
pub fn trace_id(bytes: &[u8]) -> Option<TraceId> {
    let id = u128::from_be_bytes(bytes.try_into().ok()?);
    (id != 0).then_some(TraceId(id))
}

/// Parses a span id: 8 bytes that are not all zero.
pub fn span_id(bytes: &[u8]) -> Option<SpanId> {
    let id = u64::from_be_bytes(bytes.try_into().ok()?);
    (id != 0).then_some(SpanId(id))
}

/// Returns all spans, each with its resource and scope. Missing ones are replaced by empty ones.
pub fn spans(data: &TracesData) -> impl Iterator<Item = (&Resource, &InstrumentationScope, &Span)> {
    static NO_RESOURCE: LazyLock<Resource> = LazyLock::new(Resource::default);
    static NO_SCOPE: LazyLock<InstrumentationScope> = LazyLock::new(InstrumentationScope::default);
    data.resource_spans.iter().flat_map(|resource_spans| {
        let resource = resource_spans.resource.as_ref().unwrap_or(&NO_RESOURCE);
        resource_spans.scope_spans.iter().flat_map(move |scope_spans| {
            let scope = scope_spans.scope.as_ref().unwrap_or(&NO_SCOPE);
            scope_spans.spans.iter().map(move |span| (resource, scope, span))
        })
    })
}
