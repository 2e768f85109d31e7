//! Reads OTLP's JSON into the protobuf messages.
//!
//! Ids are hexadecimal, 64-bit numbers are strings, `null` equals a missing field, and unknown fields are skipped.
//! Variants that senders write in practice are accepted too: strings and numbers in place of each other, enum names,
//! and ids in base64 with either alphabet, padded or not. Lists are read within the [`budget`] of the body, so that a
//! million `{}` do not become a million spans.

mod plain;
mod scalar;
mod writer;

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::model::{
    AnyValue, ArrayValue, Event, InstrumentationScope, KeyValue, KeyValueList, Link, Resource, ResourceSpans,
    ScopeSpans, Span, Status, TracesData, Value,
};
use super::{Error, budget};

pub(super) use plain::{Pairs, Plain};
pub use scalar::decode_base64;
pub(super) use scalar::{Id, Number, OrDefault, Scalar};
pub use writer::{JsonFormat, JsonMessage};

/// Reads the body of a request. The caller resets the budget.
pub(super) fn read(body: &[u8]) -> Result<TracesData, Error> {
    message(body)
}

/// Reads one message.
pub(super) fn message<T: Fields>(body: &[u8]) -> Result<T, Error> {
    // `null` is allowed only for nested messages.
    if body.trim_ascii_start().first() != Some(&b'{') {
        return Err(Error::Json("an object is expected".to_owned()));
    }
    match serde_json::from_slice(body) {
        Ok(Json(message)) => Ok(message),
        Err(_) if budget::is_exceeded() => Err(Error::TooMany),
        Err(error) => Err(Error::Json(error.to_string())),
    }
}

/// A message that is read field by field.
pub(super) trait Fields: Default {
    /// Reads the value of a field. Returns false, and reads nothing, if the field is unknown.
    fn read<'de, A: MapAccess<'de>>(&mut self, field: &str, map: &mut A) -> Result<bool, A::Error>;
}

/// Implements [`Fields`]: maps JSON names to a field of the message and the wrapper type that reads it.
macro_rules! fields {
    ($message:ty { $($name:pat => $place:ident: $how:ident),* $(,)? }) => {
        impl $crate::otlp::json::Fields for $message {
            fn read<'de, A: ::serde::de::MapAccess<'de>>(
                &mut self,
                field: &str,
                map: &mut A,
            ) -> Result<bool, A::Error> {
                match field {
                    $($name => self.$place = map.next_value::<$how<_>>()?.0,)*
                    _ => return Ok(false),
                }
                Ok(true)
            }
        }
    };
}
pub(super) use fields;

/// Defines structs that implement [`Fields`]. A field has its JSON names, its type, and the wrapper type that reads it.
macro_rules! messages {
    ($(
        $(#[$doc:meta])*
        $visibility:vis struct $message:ident {
            $($(#[$field_doc:meta])* $($name:literal)|+ => $place:ident: $type:ty as $how:ident,)*
        }
    )+) => {$(
        $(#[$doc])*
        #[derive(Default)]
        $visibility struct $message {
            $($(#[$field_doc])* $place: $type,)*
        }

        $crate::otlp::json::fields!($message { $($($name)|+ => $place: $how),* });
    )+};
}
pub(super) use messages;

fields!(TracesData {
    "resourceSpans" => resource_spans: Groups,
});
fields!(ResourceSpans {
    "resource" => resource: Nested,
    "scopeSpans" | "instrumentationLibrarySpans" => scope_spans: Groups,
    "schemaUrl" => schema_url: OrDefault,
});
fields!(Resource {
    "attributes" => attributes: Values,
});
fields!(ScopeSpans {
    "scope" | "instrumentationLibrary" => scope: Nested,
    "spans" => spans: Groups,
    "schemaUrl" => schema_url: OrDefault,
});
fields!(InstrumentationScope {
    "name" => name: OrDefault,
    "version" => version: OrDefault,
});
fields!(Span {
    "traceId" => trace_id: Id,
    "spanId" => span_id: Id,
    "traceState" => trace_state: OrDefault,
    "parentSpanId" => parent_span_id: Id,
    "flags" => flags: Number,
    "name" => name: OrDefault,
    "kind" => kind: Number,
    "startTimeUnixNano" => start_time_unix_nano: Number,
    "endTimeUnixNano" => end_time_unix_nano: Number,
    "attributes" => attributes: Values,
    "droppedAttributesCount" => dropped_attributes_count: Number,
    "events" => events: Values,
    "droppedEventsCount" => dropped_events_count: Number,
    "links" => links: Values,
    "droppedLinksCount" => dropped_links_count: Number,
    "status" => status: Nested,
});
fields!(Event {
    "timeUnixNano" => time_unix_nano: Number,
    "name" => name: OrDefault,
    "attributes" => attributes: Values,
});
fields!(Link {
    "traceId" => trace_id: Id,
    "spanId" => span_id: Id,
});
fields!(Status {
    "message" => message: OrDefault,
    "code" => code: Number,
});
fields!(KeyValue {
    "key" => key: OrDefault,
    "value" => value: Nested,
});
fields!(ArrayValue {
    "values" => values: Values,
});
fields!(KeyValueList {
    "values" => values: Values,
});

impl Fields for AnyValue {
    fn read<'de, A: MapAccess<'de>>(&mut self, field: &str, map: &mut A) -> Result<bool, A::Error> {
        let value = match field {
            "arrayValue" => map.next_value::<Nested<ArrayValue>>()?.0.map(Value::ArrayValue),
            "kvlistValue" => map
                .next_value::<Nested<KeyValueList>>()?
                .0
                .map(Value::KvlistValue),
            "stringValue" | "boolValue" | "intValue" | "doubleValue" | "bytesValue" => {
                let scalar: Option<Scalar> = map.next_value()?;
                let mismatch = || format!("`{field}` has a value of the wrong type");
                let value = scalar.map(|scalar| scalar.into_field_value(field).ok_or_else(mismatch));
                value.transpose().map_err(de::Error::custom)?
            }
            _ => return Ok(false),
        };
        // If there are several values, the last one wins. `null` is ignored.
        self.value = value.or_else(|| self.value.take());
        Ok(true)
    }
}

/// A message. `null` is read as an empty one.
pub(super) struct Json<T>(pub(super) T);

impl<'de, T: Fields> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Object(PhantomData)).map(Json)
    }
}

struct Object<T>(PhantomData<T>);

impl<'de, T: Fields> Visitor<'de> for Object<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E>(self) -> Result<T, E> {
        Ok(T::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<T, A::Error> {
        let mut message = T::default();
        while let Some(Name(field)) = map.next_key()? {
            if !message.read(&field, &mut map)? {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(message)
    }
}

/// Name of a field. It is copied only if it contains escapes.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct Name<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

/// A nested message.
pub(super) struct Nested<T>(pub(super) Option<T>);

impl<'de, T: Fields> Deserialize<'de> for Nested<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let message: Option<Json<T>> = Option::deserialize(deserializer)?;
        Ok(Self(message.map(|Json(message)| message)))
    }
}

/// A list of spans, scopes or resources. If there are too many, the body is rejected.
pub(super) struct Groups<T>(pub(super) T);

impl<'de, T: Fields> Deserialize<'de> for Groups<Vec<T>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let take = || budget::take_span().then_some(true);
        deserializer.deserialize_any(List(take, PhantomData)).map(Self)
    }
}

/// A list of attributes, events, links or nested values. If there are too many, the rest is left out.
pub(super) struct Values<T>(pub(super) T);

impl<'de, T: Fields> Deserialize<'de> for Values<Vec<T>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let take = || Some(budget::take_value());
        deserializer.deserialize_any(List(take, PhantomData)).map(Self)
    }
}

/// Reads a list. The function is called for each element: `None` rejects the body, `false` leaves the element out.
struct List<T>(fn() -> Option<bool>, PhantomData<T>);

impl<'de, T: Fields> Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_unit<E>(self) -> Result<Vec<T>, E> {
        Ok(Vec::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = seq.next_element_seed(Element(self.0, PhantomData))? {
            list.extend(element);
        }
        Ok(list)
    }
}

/// Reads one element. It is counted only if it exists, so an empty list costs nothing.
struct Element<T>(fn() -> Option<bool>, PhantomData<T>);

impl<'de, T: Fields> DeserializeSeed<'de> for Element<T> {
    type Value = Option<T>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        match (self.0)() {
            None => Err(de::Error::custom("too many spans")),
            Some(true) => Json::deserialize(deserializer).map(|Json(element)| Some(element)),
            Some(false) => IgnoredAny::deserialize(deserializer).map(|_| None),
        }
    }
}
