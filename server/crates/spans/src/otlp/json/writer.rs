//! Writes messages as JSON, in OTLP's or Tempo's format. Empty fields are omitted.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::super::model::{
    AnyValue, ArrayValue, Event, InstrumentationScope, KeyValue, KeyValueList, Link, Resource, ResourceSpans,
    ScopeSpans, Span, SpanKind, Status, StatusCode, TracesData, Value,
};

/// Format of ids and enums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JsonFormat {
    /// Ids as hexadecimal digits, enums as numbers.
    Otlp,
    /// Ids in base64, enums as names, as in protobuf's own JSON.
    Tempo,
}

/// A message, or a list of messages, that serializes in the given format.
#[derive(Debug, Clone, Copy)]
pub struct JsonMessage<'a, T: ?Sized>(pub &'a T, pub JsonFormat);

/// A message that writes its fields to an object.
trait Fields {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error>;
}

impl<T: Fields> Serialize for JsonMessage<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let map = serializer.serialize_map(None)?;
        let format = self.1;
        let mut object = Object { map, format };
        self.0.write(&mut object)?;
        object.map.end()
    }
}

impl<T: Fields> Serialize for JsonMessage<'_, [T]> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|element| JsonMessage(element, self.1)))
    }
}

/// The JSON object that is being written.
struct Object<M> {
    map: M,
    format: JsonFormat,
}

impl<M: SerializeMap> Object<M> {
    fn put(&mut self, name: &'static str, value: &impl Serialize) -> Result<(), M::Error> {
        self.map.serialize_entry(name, value)
    }

    fn text(&mut self, name: &'static str, text: &str) -> Result<(), M::Error> {
        if text.is_empty() { Ok(()) } else { self.put(name, &text) }
    }

    fn count(&mut self, name: &'static str, count: u32) -> Result<(), M::Error> {
        if count == 0 { Ok(()) } else { self.put(name, &count) }
    }

    fn part(&mut self, name: &'static str, part: &impl Fields) -> Result<(), M::Error> {
        let format = self.format;
        self.put(name, &JsonMessage(part, format))
    }

    /// Writes a list, even if it is empty.
    fn all(&mut self, name: &'static str, list: &[impl Fields]) -> Result<(), M::Error> {
        let format = self.format;
        self.put(name, &JsonMessage(list, format))
    }

    /// Writes a list unless it is empty.
    fn list(&mut self, name: &'static str, list: &[impl Fields]) -> Result<(), M::Error> {
        if list.is_empty() { Ok(()) } else { self.all(name, list) }
    }

    fn id(&mut self, name: &'static str, id: &[u8]) -> Result<(), M::Error> {
        match self.format {
            JsonFormat::Otlp => self.put(name, &hex::encode(id)),
            JsonFormat::Tempo => self.put(name, &BASE64.encode(id)),
        }
    }

    /// Writes an enum value as its number or its name.
    fn enum_value(
        &mut self,
        name: &'static str,
        number: i32,
        enum_name: Option<&str>,
    ) -> Result<(), M::Error> {
        match (self.format, enum_name) {
            (JsonFormat::Tempo, Some(enum_name)) => self.put(name, &enum_name),
            _ => self.put(name, &number),
        }
    }
}

impl Fields for TracesData {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.all("resourceSpans", &self.resource_spans)
    }
}

impl Fields for ResourceSpans {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        if let Some(resource) = &self.resource {
            to.part("resource", resource)?;
        }
        to.all("scopeSpans", &self.scope_spans)?;
        to.text("schemaUrl", &self.schema_url)
    }
}

impl Fields for Resource {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.all("attributes", &self.attributes)
    }
}

impl Fields for ScopeSpans {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        if let Some(scope) = &self.scope {
            to.part("scope", scope)?;
        }
        to.all("spans", &self.spans)?;
        to.text("schemaUrl", &self.schema_url)
    }
}

impl Fields for InstrumentationScope {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.text("name", &self.name)?;
        to.text("version", &self.version)
    }
}

impl Fields for Span {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.id("traceId", &self.trace_id)?;
        to.id("spanId", &self.span_id)?;
        to.text("traceState", &self.trace_state)?;
        if !self.parent_span_id.is_empty() {
            to.id("parentSpanId", &self.parent_span_id)?;
        }
        to.count("flags", self.flags)?;
        to.put("name", &self.name)?;
        let kind = SpanKind::try_from(self.kind).ok();
        to.enum_value("kind", self.kind, kind.map(|kind| kind.as_str_name()))?;
        to.put(
            "startTimeUnixNano",
            &format_args!("{}", self.start_time_unix_nano),
        )?;
        to.put("endTimeUnixNano", &format_args!("{}", self.end_time_unix_nano))?;
        to.all("attributes", &self.attributes)?;
        to.count("droppedAttributesCount", self.dropped_attributes_count)?;
        to.list("events", &self.events)?;
        to.count("droppedEventsCount", self.dropped_events_count)?;
        to.list("links", &self.links)?;
        to.count("droppedLinksCount", self.dropped_links_count)?;
        let empty = Status::default();
        to.part("status", self.status.as_ref().unwrap_or(&empty))
    }
}

impl Fields for Event {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.put("timeUnixNano", &format_args!("{}", self.time_unix_nano))?;
        to.put("name", &self.name)?;
        to.list("attributes", &self.attributes)
    }
}

impl Fields for Link {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.id("traceId", &self.trace_id)?;
        to.id("spanId", &self.span_id)
    }
}

impl Fields for Status {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.text("message", &self.message)?;
        if self.code != 0 {
            let code = StatusCode::try_from(self.code).ok();
            to.enum_value("code", self.code, code.map(|code| code.as_str_name()))?;
        }
        Ok(())
    }
}

impl Fields for KeyValue {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.put("key", &self.key)?;
        let empty = AnyValue::default();
        to.part("value", self.value.as_ref().unwrap_or(&empty))
    }
}

impl Fields for ArrayValue {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.all("values", &self.values)
    }
}

impl Fields for KeyValueList {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        to.all("values", &self.values)
    }
}

impl Fields for AnyValue {
    fn write<M: SerializeMap>(&self, to: &mut Object<M>) -> Result<(), M::Error> {
        match &self.value {
            // An index into a string table, which traces do not have.
            None | Some(Value::StringValueStrindex(_)) => {}
            Some(Value::StringValue(text)) => to.put("stringValue", text)?,
            Some(Value::BoolValue(value)) => to.put("boolValue", value)?,
            Some(Value::IntValue(value)) => to.put("intValue", &format_args!("{value}"))?,
            Some(Value::DoubleValue(value)) if value.is_finite() => to.put("doubleValue", value)?,
            Some(Value::DoubleValue(value)) if value.is_nan() => to.put("doubleValue", &"NaN")?,
            Some(Value::DoubleValue(value)) => {
                let text = if *value > 0.0 { "Infinity" } else { "-Infinity" };
                to.put("doubleValue", &text)?;
            }
            Some(Value::ArrayValue(list)) => to.part("arrayValue", list)?,
            Some(Value::KvlistValue(list)) => to.part("kvlistValue", list)?,
            Some(Value::BytesValue(bytes)) => to.put("bytesValue", &BASE64.encode(bytes))?,
        }
        Ok(())
    }
}
