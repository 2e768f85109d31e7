//! Spans as the console exporters of Python and Go print them: one object per span, with field names of those
//! languages.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::super::json::{Nested, OrDefault, Pairs, Plain, Values, messages};
use super::super::model::{
    AnyValue, Event, InstrumentationScope, KeyValue, Link, ResourceSpans, Span, SpanKind, Status, StatusCode,
    Value, add_span, attribute_value, resource_spans,
};
use super::super::parse_rfc3339;

messages! {
    /// A printed span with its resource and scope.
    pub(super) struct ConsoleSpan {
        "resource" | "Resource" => resource: Vec<KeyValue> as Attributes,
        "instrumentation_scope" | "InstrumentationScope" | "InstrumentationLibrary" => scope: Option<Scope> as Nested,
        "name" | "Name" => name: String as OrDefault,
        "context" | "SpanContext" => context: Option<Context> as Nested,
        "parent_id" => parent_id: Vec<u8> as HexId,
        "Parent" => parent: Option<Context> as Nested,
        "kind" | "SpanKind" => kind: i32 as Kind,
        "start_time" | "StartTime" => start: u64 as Timestamp,
        "end_time" | "EndTime" => end: u64 as Timestamp,
        "attributes" | "Attributes" => attributes: Vec<KeyValue> as Attributes,
        "events" | "Events" => events: Vec<ConsoleEvent> as Values,
        "links" | "Links" => links: Vec<ConsoleLink> as Values,
        "status" | "Status" => status: Option<ConsoleStatus> as Nested,
    }

    struct Scope {
        "name" | "Name" => name: String as OrDefault,
        "version" | "Version" => version: String as OrDefault,
    }

    struct Context {
        "trace_id" | "TraceID" => trace: Vec<u8> as HexId,
        "span_id" | "SpanID" => span: Vec<u8> as HexId,
        "trace_state" | "TraceState" => state: String as OrDefault,
    }

    struct ConsoleEvent {
        "name" | "Name" => name: String as OrDefault,
        "timestamp" | "Time" => at: u64 as Timestamp,
        "attributes" | "Attributes" => attributes: Vec<KeyValue> as Attributes,
    }

    struct ConsoleLink {
        "context" | "SpanContext" => context: Option<Context> as Nested,
    }

    struct ConsoleStatus {
        "status_code" | "Code" => code: String as OrDefault,
        "description" | "Description" => message: String as OrDefault,
    }

    /// An attribute as Go prints it, with the type next to the value.
    struct GoPair {
        "Key" => key: String as OrDefault,
        "Value" => value: Option<GoValue> as Nested,
    }

    struct GoValue {
        "Value" => value: Option<AnyValue> as Plain,
    }
}

/// Attributes: an object in Python's format, a list in Go's. Python nests those of a resource in `attributes`.
struct Attributes<T>(T);

impl<'de> Deserialize<'de> for Attributes<Vec<KeyValue>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = Vec<KeyValue>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("attributes")
            }

            fn visit_unit<E>(self) -> Result<Self::Value, E> {
                Ok(Vec::new())
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                let Pairs(pairs) = Pairs::deserialize(serde::de::value::MapAccessDeserializer::new(map))?;
                Ok(pairs)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
                let list = serde::de::value::SeqAccessDeserializer::new(seq);
                let Values(pairs) = Values::<Vec<GoPair>>::deserialize(list)?;
                let pairs = pairs.into_iter().map(|pair| KeyValue {
                    key: pair.key,
                    value: pair.value.and_then(|value| value.value),
                    ..KeyValue::default()
                });
                Ok(pairs.collect())
            }
        }
        deserializer.deserialize_any(Either).map(Self)
    }
}

/// An id, with or without `0x`. An id of zeros becomes an empty one.
struct HexId<T>(T);

impl<'de> Deserialize<'de> for HexId<Vec<u8>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let OrDefault::<String>(text) = OrDefault::deserialize(deserializer)?;
        let id = hex::decode(text.strip_prefix("0x").unwrap_or(&text)).unwrap_or_default();
        Ok(Self(if id.iter().all(|byte| *byte == 0) {
            Vec::new()
        } else {
            id
        }))
    }
}

/// An RFC 3339 timestamp.
struct Timestamp<T>(T);

impl<'de> Deserialize<'de> for Timestamp<u64> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let OrDefault::<String>(text) = OrDefault::deserialize(deserializer)?;
        Ok(Self(parse_rfc3339(&text).unwrap_or_default()))
    }
}

/// A span kind: `SpanKind.SERVER`, or OTLP's number.
struct Kind<T>(T);

impl<'de> Deserialize<'de> for Kind<i32> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Plain(value) = Plain::deserialize(deserializer)?;
        let value = value.and_then(|value| value.value);
        Ok(Self(match value {
            Some(Value::StringValue(text)) => {
                let name = text.trim_start_matches("SpanKind.");
                SpanKind::from_str_name(&format!("SPAN_KIND_{name}")).map_or(0, |kind| kind as i32)
            }
            Some(Value::IntValue(number)) => i32::try_from(number).unwrap_or_default(),
            _ => 0,
        }))
    }
}

impl From<ConsoleSpan> for ResourceSpans {
    fn from(console_span: ConsoleSpan) -> Self {
        let context = console_span.context.unwrap_or_default();
        let parent = console_span
            .parent
            .map_or(console_span.parent_id, |parent| parent.span);
        let links = console_span.links.into_iter().filter_map(|link| link.context);
        let span = Span {
            trace_id: context.trace,
            span_id: context.span,
            // Python prints a list, which is nearly always empty.
            trace_state: Some(context.state)
                .filter(|state| !state.starts_with('['))
                .unwrap_or_default(),
            parent_span_id: parent,
            name: console_span.name,
            kind: console_span.kind,
            start_time_unix_nano: console_span.start,
            end_time_unix_nano: console_span.end,
            attributes: console_span.attributes,
            events: console_span.events.into_iter().map(Event::from).collect(),
            links: links
                .map(|context| Link {
                    trace_id: context.trace,
                    span_id: context.span,
                    ..Link::default()
                })
                .collect(),
            status: console_span.status.map(Status::from),
            ..Span::default()
        };
        let scope = console_span.scope.unwrap_or_default();
        let scope = InstrumentationScope {
            name: scope.name,
            version: scope.version,
            ..InstrumentationScope::default()
        };
        let mut resource = resource_spans(flatten_resource(console_span.resource));
        add_span(&mut resource, scope, span);
        resource
    }
}

/// Returns the attributes of a resource. Python nests them one level deeper, next to their schema.
fn flatten_resource(attributes: Vec<KeyValue>) -> Vec<KeyValue> {
    let inner = attributes.iter().find_map(|pair| match attribute_value(pair) {
        Some(Value::KvlistValue(list)) if pair.key == "attributes" => Some(list.values.clone()),
        _ => None,
    });
    inner.unwrap_or(attributes)
}

impl From<ConsoleEvent> for Event {
    fn from(event: ConsoleEvent) -> Self {
        Self {
            time_unix_nano: event.at,
            name: event.name,
            attributes: event.attributes,
            ..Self::default()
        }
    }
}

impl From<ConsoleStatus> for Status {
    fn from(status: ConsoleStatus) -> Self {
        let code = match status.code.to_ascii_uppercase().as_str() {
            "OK" => StatusCode::Ok,
            "ERROR" => StatusCode::Error,
            _ => StatusCode::Unset,
        };
        Self {
            message: status.message,
            code: code as i32,
        }
    }
}
