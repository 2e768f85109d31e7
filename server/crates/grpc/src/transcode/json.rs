//! `Json`: the messages of `google/protobuf/struct.proto`, which contain themselves, as JSON text.

use cleave_protocol::value::Reader;
use prost::Message as _;
use prost_reflect::prost_types::value::Kind;
use prost_reflect::prost_types::{self, ListValue, Struct};
use serde_json::Value;

use super::Error;
use super::decode::{occurrences, read_record};

/// Maximum depth of arrays and objects. Libraries of protobuf accept about a third of that.
const DEPTH_MAX: usize = 100;

/// The type of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Json {
    Object,
    Array,
    Any,
}

impl Json {
    /// Returns `None` for all other messages.
    pub(crate) fn of(full_name: &str) -> Option<Self> {
        match full_name.strip_prefix("google.protobuf.")? {
            "Struct" => Some(Self::Object),
            "ListValue" => Some(Self::Array),
            "Value" => Some(Self::Any),
            _ => None,
        }
    }

    pub(super) fn decode(self, message: &[u8]) -> Result<String, Error> {
        Ok(self.read(message, 0)?.to_string())
    }

    /// Does not use prost, which has no recursion limit in this workspace.
    fn read(self, message: &[u8], depth: usize) -> Result<Value, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::new(format!(
                "the JSON is nested more than {DEPTH_MAX} levels deep"
            )));
        }
        let child = |message| Self::Any.read(message, depth + 1);
        match self {
            Self::Array => occurrences(1, message)?.into_iter().map(child).collect(),
            Self::Object => {
                let entry = |entry| {
                    let last = |number| Ok::<_, Error>(occurrences(number, entry)?.pop().unwrap_or_default());
                    Ok((String::from_utf8_lossy(last(1)?), child(last(2)?)?))
                };
                occurrences(1, message)?.into_iter().map(entry).collect()
            }
            Self::Any => {
                let mut reader = Reader::new(message);
                let mut value = Value::Null;
                while !reader.rest().is_empty() {
                    let field = read_record(&mut reader)?;
                    value = match field.number {
                        2 => number(f64::from_le_bytes(Reader::new(field.bytes).array()?)),
                        3 => String::from_utf8_lossy(field.bytes).into(),
                        4 => (Reader::new(field.bytes).leb()? != 0).into(),
                        5 => Self::Object.read(field.bytes, depth)?,
                        6 => Self::Array.read(field.bytes, depth)?,
                        _ => Value::Null,
                    };
                }
                Ok(value)
            }
        }
    }

    pub(super) fn encode(self, text: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        let json = serde_json::from_slice(text).map_err(|error| Error::new(format!("not JSON: {error}")))?;
        let value = to_protobuf(json);
        out.extend(match (self, &value.kind) {
            (Self::Any, _) => value.encode_to_vec(),
            (Self::Object, Some(Kind::StructValue(object))) => object.encode_to_vec(),
            (Self::Array, Some(Kind::ListValue(array))) => array.encode_to_vec(),
            _ => return Err(Error::new(format!("the JSON must be of the type {self:?}"))),
        });
        Ok(())
    }
}

/// Writes whole numbers without a fraction, so that typed parsers take them for integers.
fn number(value: f64) -> Value {
    let whole = value as i64;
    if whole as f64 == value { whole.into() } else { value.into() }
}

fn to_protobuf(json: Value) -> prost_types::Value {
    let kind = match json {
        Value::Null => Kind::NullValue(0),
        Value::Bool(value) => Kind::BoolValue(value),
        Value::Number(value) => Kind::NumberValue(value.as_f64().unwrap_or_default()),
        Value::String(text) => Kind::StringValue(text),
        Value::Array(items) => Kind::ListValue(ListValue {
            values: items.into_iter().map(to_protobuf).collect(),
        }),
        Value::Object(fields) => Kind::StructValue(Struct {
            fields: fields
                .into_iter()
                .map(|(name, value)| (name, to_protobuf(value)))
                .collect(),
        }),
    };
    kind.into()
}
