//! `PreservedAttributes`: restores an external span from the attributes that preserve it.

use cleave_call::telemetry::fields;
use cleave_protocol::Span;
use cleave_protocol::span::{Attribute, Value};
use serde_json::{Map, Value as Json};

use super::super::budget;
use super::super::json::Plain;
use super::super::model::{self, AnyValue, Event, KeyValue, Link};
use super::to_otlp_value;

/// Stored attributes of an external span.
pub(super) struct PreservedAttributes<'a> {
    attributes: &'a [Attribute],
    /// Original types of values that are stored as strings, by attribute name.
    original_types: Map<String, Json>,
}

impl<'a> PreservedAttributes<'a> {
    pub(super) fn from_span(span: &'a Span) -> Self {
        let types =
            super::find_text(span, fields::VALUE_KINDS).and_then(|types| serde_json::from_str(types).ok());
        Self {
            attributes: &span.attributes,
            original_types: types.unwrap_or_default(),
        }
    }

    /// Takes the attributes that preserve the links and events of a guest's span.
    pub(super) fn of_guest(attributes: &'a [Attribute]) -> Self {
        Self {
            attributes,
            original_types: Map::new(),
        }
    }

    pub(super) fn resource(&self) -> impl Iterator<Item = KeyValue> {
        let attributes = self.attributes.iter();
        attributes
            .filter_map(|(name, value)| Some(self.pair(name, name.strip_prefix(fields::RESOURCE)?, value)))
    }

    /// Restores attributes, events, links and other data of the span.
    pub(super) fn restore(&self, out: &mut model::Span) {
        let mut lines = Vec::new();
        let mut events = 0;
        for (name, value) in self.attributes {
            match (name.as_ref(), value) {
                (
                    fields::SERVICE_NAME
                    | fields::SCOPE_NAME
                    | fields::SCOPE_VERSION
                    | fields::STATUS_CODE
                    | fields::VALUE_KINDS,
                    _,
                ) => {}
                (fields::DROPPED_ATTRIBUTES, value) => out.dropped_attributes_count = count(value),
                (fields::DROPPED_LINKS, value) => out.dropped_links_count = count(value),
                (fields::LOGS_DROPPED, value) => out.dropped_events_count = count(value),
                (fields::ENCODED_NAME, Value::Text(text)) => out.name = text.as_ref().to_owned(),
                (fields::TRACE_STATE, Value::Text(text)) => out.trace_state = text.as_ref().to_owned(),
                (fields::ENDED_EARLY_NS, Value::Int(early_ns)) => {
                    let early_ns = early_ns.unsigned_abs();
                    out.end_time_unix_nano = out.start_time_unix_nano.saturating_sub(early_ns);
                }
                (fields::EVENT_LINES, Value::Text(text)) => {
                    lines = text.split(' ').filter_map(|line| line.parse().ok()).collect();
                }
                (fields::EVENT, Value::Text(name)) => {
                    if let Some(event) = event(out, &lines, events) {
                        event.name = name.as_ref().to_owned();
                        event.attributes.clear();
                    }
                    events += 1;
                }
                (name, value) => self.attribute(out, name, value, event_before(&lines, events)),
            }
        }
    }

    /// Restores an attribute of the span, an attribute of the current event, or a link.
    fn attribute(&self, out: &mut model::Span, name: &str, value: &Value, event: Option<usize>) {
        if name.starts_with(fields::RESOURCE) {
            return;
        }
        if let Some(key) = name.strip_prefix(fields::EVENT_ATTRIBUTE) {
            if let Some(event) = event.and_then(|event| out.events.get_mut(event)) {
                event.attributes.push(self.pair(name, key, value));
            }
            return;
        }
        let key = name.strip_prefix(fields::SPAN_ATTRIBUTE).unwrap_or(name);
        match value {
            Value::Text(ids) if name.starts_with(fields::LINK) => out.links.extend(link(ids)),
            value => out.attributes.push(self.pair(name, key, value)),
        }
    }

    /// Creates an attribute named `key`. `name` is its stored name, by which the original type is found.
    fn pair(&self, name: &str, key: &str, value: &Value) -> KeyValue {
        let original_type = self.original_types.get(name).and_then(Json::as_str);
        let value = match (original_type, value) {
            (Some("empty"), _) => None,
            (Some("bytes"), Value::Text(text)) => {
                hex::decode(text.as_bytes()).ok().map(model::Value::BytesValue)
            }
            (Some("double"), Value::Text(text)) => text.parse().ok().map(model::Value::DoubleValue),
            (Some("json"), Value::Text(text)) => {
                budget::reset();
                let parsed: Option<Plain<Option<AnyValue>>> = serde_json::from_str(text).ok();
                parsed
                    .and_then(|Plain(value)| value?.value)
                    .or_else(|| Some(to_otlp_value(value)))
            }
            (_, value) => Some(to_otlp_value(value)),
        };
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value }),
            ..KeyValue::default()
        }
    }
}

/// Returns the index of the event that the next attributes belong to.
fn event_before(lines: &[usize], events: usize) -> Option<usize> {
    lines.get(events.checked_sub(1)?).copied()
}

fn event<'a>(out: &'a mut model::Span, lines: &[usize], number: usize) -> Option<&'a mut Event> {
    out.events.get_mut(*lines.get(number)?)
}

fn count(value: &Value) -> u32 {
    match value {
        Value::Int(count) => u32::try_from(*count).unwrap_or(u32::MAX),
        _ => 0,
    }
}

/// Parses a link: trace id, `-`, span id.
fn link(ids: &str) -> Option<Link> {
    let (trace, span) = ids.split_once('-')?;
    Some(Link {
        trace_id: hex::decode(trace).ok()?,
        span_id: hex::decode(span).ok()?,
        ..Link::default()
    })
}
