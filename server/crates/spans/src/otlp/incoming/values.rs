//! Converts attributes for the store. Strings, numbers and booleans are kept within their limits. Other values become
//! strings, and their original type is kept in another attribute.

use std::borrow::Cow;
use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::span::{Attribute, Value};
use serde_json::{Map, Value as Json};

use super::super::model::{self, AnyValue, KeyValue};
use crate::span_limits::{KEY_BYTES_MAX, TEXT_BYTES_MAX, limit_text, truncate};

/// A list of attributes with a maximum length.
#[derive(Debug)]
pub(super) struct BoundedAttributes {
    pub(super) all: Vec<Attribute>,
    /// Original types of values that became strings, by attribute name.
    original_types: Map<String, Json>,
    capacity: usize,
    /// The places that are kept free for later attributes.
    reserved: usize,
}

impl BoundedAttributes {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            all: Vec::new(),
            original_types: Map::new(),
            capacity,
            reserved: 0,
        }
    }

    /// Keeps places free, but no more than half of all.
    pub(super) fn reserve(&mut self, places: usize) {
        self.reserved = places.min(self.capacity / 2);
    }

    pub(super) fn release(&mut self, places: usize) {
        self.reserved = self.reserved.saturating_sub(places);
    }

    fn is_full(&self) -> bool {
        // The attribute with the original types must not displace a reserved one.
        let for_types = usize::from(self.reserved > 0);
        self.all.len() + self.reserved + for_types >= self.capacity
    }

    /// Adds an attribute, with `prefix` before its name. Drops it if the name is empty or too long.
    pub(super) fn add(&mut self, prefix: &'static str, pair: &KeyValue) {
        let is_valid_key = !pair.key.is_empty() && prefix.len() + pair.key.len() <= KEY_BYTES_MAX;
        if self.is_full() || !is_valid_key {
            return;
        }
        let key = format!("{prefix}{}", pair.key);
        let (value, original_type) = value(pair);
        if let Some(original_type) = original_type {
            self.original_types.insert(key.clone(), original_type.into());
        }
        self.all.push((key.into(), value));
    }

    /// Adds an attribute that is already converted.
    pub(super) fn push(&mut self, attribute: Attribute) {
        if !self.is_full() {
            self.all.push(attribute);
        }
    }

    /// Returns the attributes, with one more for the original types, and the number of attributes that this one
    /// displaced.
    pub(super) fn finish(mut self) -> (Vec<Attribute>, u64) {
        let types = Json::Object(self.original_types).to_string();
        // If it were truncated, it could not be parsed again.
        if types == "{}" || types.len() > TEXT_BYTES_MAX {
            return (self.all, 0);
        }
        let displaced = self.all.len().saturating_sub(self.capacity.saturating_sub(1));
        self.all.truncate(self.all.len() - displaced);
        self.all
            .push(own_attribute(fields::VALUE_KINDS, text_value(&types)));
        (self.all, displaced as u64)
    }
}

/// Converts a value. If it became a string, its original type is returned too.
fn value(pair: &KeyValue) -> (Value, Option<&'static str>) {
    use model::Value as Given;
    match model::attribute_value(pair) {
        None | Some(Given::StringValueStrindex(_)) => (text_value(""), Some("empty")),
        Some(Given::StringValue(text)) => (Value::Text(limit_text(&pair.key, text).into()), None),
        Some(Given::BoolValue(value)) => (Value::Bool(*value), None),
        Some(Given::IntValue(value)) => (Value::Int(*value), None),
        Some(Given::DoubleValue(value)) if value.is_finite() => (Value::Float(*value), None),
        // JSON cannot represent infinities and NaN.
        Some(Given::DoubleValue(value)) => (text_value(&value.to_string()), Some("double")),
        Some(Given::BytesValue(bytes)) => (text_value(&hex::encode(bytes)), Some("bytes")),
        Some(Given::ArrayValue(_) | Given::KvlistValue(_)) => (
            text_value(&value_to_json(pair.value.as_ref()).to_string()),
            Some("json"),
        ),
    }
}

/// Converts a value to plain JSON for display.
pub(super) fn value_to_json(value: Option<&AnyValue>) -> Json {
    use model::Value as Given;
    match value.and_then(|value| value.value.as_ref()) {
        None | Some(Given::StringValueStrindex(_)) => Json::Null,
        Some(Given::StringValue(text)) => text.as_str().into(),
        Some(Given::BoolValue(value)) => (*value).into(),
        Some(Given::IntValue(value)) => (*value).into(),
        Some(Given::DoubleValue(value)) => (*value).into(),
        Some(Given::ArrayValue(list)) => list
            .values
            .iter()
            .map(|value| value_to_json(Some(value)))
            .collect(),
        Some(Given::KvlistValue(list)) => Json::Object(attributes_to_json(&list.values)),
        Some(Given::BytesValue(bytes)) => hex::encode(bytes).into(),
    }
}

/// Converts attributes to a plain JSON object.
fn attributes_to_json(pairs: &[KeyValue]) -> Map<String, Json> {
    let pairs = pairs.iter();
    pairs
        .map(|pair| (pair.key.clone(), value_to_json(pair.value.as_ref())))
        .collect()
}

/// Creates an attribute with a static name.
pub(super) fn own_attribute(key: &'static str, value: Value) -> Attribute {
    (Cow::Borrowed(key), value)
}

pub(super) fn text_value(text: &str) -> Value {
    Value::Text(Arc::from(truncate(text, TEXT_BYTES_MAX)))
}
