//! Converts between JSON and the value encoding, by a function's type, for manual calls and queue messages.
//!
//! record → object; tuple, list → array; enum → string; variant → `"case"` or `{"case": v}`; option → null or value
//! (nested: `{"some": v}`); result → `{"ok": v}` / `{"err": v}`; flags → array of names; 64-bit integers → number,
//! string beyond 2^53 (both accepted); `list<u8>` → `{"base64": "…"}` or array; NaN and infinities → strings; char → a
//! string of one character. Errors contain a JSON pointer.

mod read;
#[cfg(test)]
mod tests;
mod write;

use bytes::Bytes;
use protocol::format::plural;
use protocol::value::{Reader, ValueError};
use serde_json::{Map, Value};

use super::wit_type::{FunctionType, WitType};

/// An error for JSON that does not match a type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct JsonError {
    /// The position as a JSON pointer (RFC 6901), `""` for the root.
    pub pointer: String,
    /// The expected and the actual value.
    pub message: String,
}

/// Encodes arguments from an array by position, an object by parameter name, the value of a single parameter, or `null`
/// for none.
pub fn encode_arguments(ty: &FunctionType, json: &Value) -> Result<Bytes, JsonError> {
    let mut out = Vec::new();
    let mut path = read::JsonPath::default();
    match json {
        Value::Null if ty.params.is_empty() => {}
        Value::Array(values) if values.len() == ty.params.len() => {
            for (index, ((_, ty), value)) in ty.params.iter().zip(values).enumerate() {
                path.descend(&index.to_string(), |path| read::value(ty, value, path, &mut out))?;
            }
        }
        Value::Object(fields) if is_single_record(ty, fields) => {
            read::value(&ty.params[0].1, json, &mut path, &mut out)?;
        }
        Value::Object(fields) => read::fields(&ty.params, fields, &mut path, &mut out)?,
        // A single argument needs no array, so that `cleave call … '"id"'` works.
        value if ty.params.len() == 1 && !value.is_array() && !value.is_null() => {
            read::value(&ty.params[0].1, value, &mut path, &mut out)?;
        }
        other => {
            let found = match other {
                Value::Array(values) => format!("an array of {}", values.len()),
                Value::Null => "none".to_owned(),
                other => format!("`{other}`"),
            };
            let message = format!(
                "expected {} for {}, found {found}",
                plural(ty.params.len() as u64, "argument", "arguments"),
                ty.signature()
            );
            return Err(JsonError {
                pointer: String::new(),
                message,
            });
        }
    }
    Ok(out.into())
}

/// Returns true if an object is the value of the only parameter, a record. `{"PARAMETER": …}` names the parameter.
fn is_single_record(ty: &FunctionType, object: &Map<String, Value>) -> bool {
    match ty.params.as_slice() {
        [(name, WitType::Record(_))] => object.len() != 1 || !object.contains_key(name),
        _ => false,
    }
}

/// Decodes arguments to an object by parameter name.
pub fn decode_arguments(ty: &FunctionType, bytes: &[u8]) -> Result<Value, ValueError> {
    let mut reader = Reader::new(bytes);
    let mut object = Map::new();
    for (name, ty) in &ty.params {
        object.insert(name.clone(), write::value(ty, &mut reader)?);
    }
    reader.finish()?;
    Ok(Value::Object(object))
}

/// Decodes a result. Returns `null` if the function returns nothing.
pub fn decode_result(ty: &FunctionType, bytes: &[u8]) -> Result<Value, ValueError> {
    let mut reader = Reader::new(bytes);
    let value = match &ty.result {
        Some(ty) => write::value(ty, &mut reader)?,
        None => Value::Null,
    };
    reader.finish()?;
    Ok(value)
}
