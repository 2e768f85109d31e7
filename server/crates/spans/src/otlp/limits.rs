//! Enforces the limits on a protobuf body before it is decoded. An empty span takes two bytes in the body, but some
//! hundred in memory.
//!
//! Promises: a body within the limits is not copied. Too many spans and too deeply nested values are errors. Excess
//! values are removed from the body, and the rest is decoded as if they had never been there. Other errors are found
//! when the body is decoded. Each new repeated field of the schema must be added to the count.

use bytes::Bytes;
use prost::{decode_length_delimiter, encode_length_delimiter};

use super::{Error, budget};

/// Maximum nesting of lists and maps in a value.
const DEPTH_MAX: usize = 32;

/// Message types that contain other messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MessageKind {
    Traces,
    ResourceSpans,
    Resource,
    Entity,
    ScopeSpans,
    Scope,
    Span,
    Event,
    Link,
    Pair,
    Value,
    Array,
    Map,
    /// A message without counted fields.
    Leaf,
}

/// Budget that a field uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cost {
    /// None, because the field is not repeated.
    Free,
    /// A span, a scope or a resource.
    Span,
    /// An attribute, an event, a link or a nested value.
    Value,
}

impl MessageKind {
    /// Returns type and cost of a field. `None` for numbers, strings and fields that this version of the schema does
    /// not have.
    fn field(self, number: usize) -> Option<(Self, Cost)> {
        Some(match (self, number) {
            (Self::Traces, 1) => (Self::ResourceSpans, Cost::Span),
            (Self::ResourceSpans, 1) => (Self::Resource, Cost::Free),
            (Self::ResourceSpans, 2) => (Self::ScopeSpans, Cost::Span),
            (Self::Resource, 3) => (Self::Entity, Cost::Value),
            (Self::Entity, 3 | 4) => (Self::Leaf, Cost::Value),
            (Self::ScopeSpans, 1) => (Self::Scope, Cost::Free),
            (Self::ScopeSpans, 2) => (Self::Span, Cost::Span),
            (Self::Span, 11) => (Self::Event, Cost::Value),
            (Self::Span, 13) => (Self::Link, Cost::Value),
            (Self::Resource | Self::Map, 1)
            | (Self::Scope | Self::Event, 3)
            | (Self::Span, 9)
            | (Self::Link, 4) => (Self::Pair, Cost::Value),
            (Self::Pair, 2) => (Self::Value, Cost::Free),
            (Self::Value, 5) => (Self::Array, Cost::Free),
            (Self::Value, 6) => (Self::Map, Cost::Free),
            (Self::Array, 1) => (Self::Value, Cost::Value),
            _ => return None,
        })
    }
}

/// Trims a body to the limits of [`budget`], which also counts the removed values.
pub(super) fn enforce_limits(body: Bytes) -> Result<Bytes, Error> {
    budget::reset();
    count(&body, MessageKind::Traces, 0)?;
    if budget::dropped() == 0 {
        return Ok(body);
    }
    budget::reset();
    let mut trimmed = Vec::with_capacity(body.len());
    trim(&body, MessageKind::Traces, &mut trimmed)?;
    Ok(trimmed.into())
}

fn count(message: &[u8], kind: MessageKind, depth: usize) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(Error::TooDeep);
    }
    let mut remaining = message;
    while let Some(field) = Field::next(&mut remaining)? {
        let Some((payload, (inner, cost))) = field.payload.zip(kind.field(field.number)) else {
            continue;
        };
        match cost {
            Cost::Span if !budget::take_span() => return Err(Error::TooMany),
            Cost::Value if !budget::take_value() => continue,
            _ => {}
        }
        let depth = depth + usize::from(matches!(kind, MessageKind::Array | MessageKind::Map));
        if inner != MessageKind::Leaf {
            count(payload, inner, depth)?;
        }
    }
    Ok(())
}

/// Copies a message without the excess values.
fn trim(message: &[u8], kind: MessageKind, out: &mut Vec<u8>) -> Result<(), Error> {
    let mut remaining = message;
    while let Some(field) = Field::next(&mut remaining)? {
        let Some((payload, (inner, cost))) = field.payload.zip(kind.field(field.number)) else {
            out.extend(field.raw);
            continue;
        };
        if cost == Cost::Value && !budget::take_value() {
            continue;
        }
        if inner == MessageKind::Leaf {
            out.extend(field.raw);
            continue;
        }
        let mut trimmed = Vec::with_capacity(payload.len());
        trim(payload, inner, &mut trimmed)?;
        put_length(out, field.number << 3 | 2);
        put_length(out, trimmed.len());
        out.extend(trimmed);
    }
    Ok(())
}

/// Writes a varint, which protobuf uses for lengths and tags.
fn put_length(out: &mut Vec<u8>, value: usize) {
    encode_length_delimiter(value, out).expect("writing to a vector never fails");
}

/// One field of a message.
#[derive(Debug, PartialEq)]
struct Field<'a> {
    number: usize,
    /// Content of a length-delimited field.
    payload: Option<&'a [u8]>,
    /// All bytes of the field, including its tag.
    raw: &'a [u8],
}

impl<'a> Field<'a> {
    /// Splits the next field off the message. Returns `None` at the end.
    fn next(remaining: &mut &'a [u8]) -> Result<Option<Self>, Error> {
        let start = *remaining;
        if start.is_empty() {
            return Ok(None);
        }
        let tag = length(remaining)?;
        let payload = match tag & 7 {
            0 => {
                length(remaining)?;
                None
            }
            1 => take_bytes(remaining, 8).map(|_| None)?,
            2 => {
                let length = length(remaining)?;
                Some(take_bytes(remaining, length)?)
            }
            5 => take_bytes(remaining, 4).map(|_| None)?,
            _ => {
                return Err(Error::Protobuf(
                    "it has a field with an unknown wire type".to_owned(),
                ));
            }
        };
        let raw = start.get(..start.len() - remaining.len()).unwrap_or_default();
        Ok(Some(Self {
            number: tag >> 3,
            payload,
            raw,
        }))
    }
}

fn length(remaining: &mut &[u8]) -> Result<usize, Error> {
    decode_length_delimiter(remaining).map_err(|error| Error::Protobuf(error.to_string()))
}

fn take_bytes<'a>(remaining: &mut &'a [u8], length: usize) -> Result<&'a [u8], Error> {
    remaining
        .split_off(..length)
        .ok_or_else(|| Error::Protobuf("it is truncated".to_owned()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn next_splits_message_into_fields() {
        // 150 in field 1, the example of protobuf's documentation, followed by a string and both fixed sizes.
        let message = [
            0x08, 0x96, 0x01, 0x12, 2, b'h', b'i', 0x1d, 1, 2, 3, 4, 0x21, 1, 2, 3, 4, 5, 6, 7, 8,
        ];
        let mut remaining = &message[..];
        let mut fields = Vec::new();
        while let Some(field) = Field::next(&mut remaining).unwrap() {
            fields.push((field.number, field.payload, field.raw.len()));
        }
        assert_eq!(
            fields,
            [(1, None, 3), (2, Some(&b"hi"[..]), 4), (3, None, 5), (4, None, 9)]
        );
    }

    #[test]
    fn malformed_messages_are_errors() {
        for broken in [
            &[0x0a, 5, 1][..],
            &[0x08],
            &[0x09, 1, 2],
            &[0x0b],
            &[0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2],
        ] {
            assert!(
                matches!(
                    enforce_limits(Bytes::copy_from_slice(broken)),
                    Err(Error::Protobuf(_))
                ),
                "{broken:?}"
            );
        }
    }

    #[test]
    fn excess_values_are_removed() {
        use opentelemetry_proto::tonic::common::v1::EntityRef;
        use prost::Message as _;

        use super::super::model::{self, Resource, ResourceSpans, ScopeSpans, Span, TracesData};
        let span = |name: &str, attributes: u64| Span {
            name: name.to_owned(),
            attributes: (0..attributes).map(|at| model::int_attribute("n", at)).collect(),
            ..Span::default()
        };
        let entity = EntityRef {
            id_keys: vec!["service.name".to_owned()],
            ..EntityRef::default()
        };
        let data = |attributes: u64| TracesData {
            resource_spans: vec![ResourceSpans {
                resource: Some(Resource {
                    entity_refs: vec![entity.clone()],
                    ..Resource::default()
                }),
                scope_spans: vec![ScopeSpans {
                    spans: vec![span("first", attributes), span("last", 0)],
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            }],
        };
        // The entity and its key use two values.
        let values_max = budget::VALUES_MAX as u64 - 2;
        let trimmed = enforce_limits(data(values_max + 7).encode_to_vec().into()).unwrap();
        assert_eq!(budget::dropped(), 7);
        assert!(TracesData::decode(trimmed).unwrap() == data(values_max));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_terminate(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = enforce_limits(bytes.into());
        }
    }
}
