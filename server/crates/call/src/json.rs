//! Converts between JSON and the value encoding, by a function's type, for manual calls, queue messages and public
//! functions.
//!
//! record → object; tuple, list → array; enum → string; variant → `"case"` or `{"case": v}`; option → null or value
//! (nested: `{"some": v}`); result → `{"ok": v}` / `{"err": v}`; flags → array of names; 64-bit integers → number,
//! string beyond 2^53 (both accepted); `list<u8>` → `{"base64": "…"}` or array; NaN and infinities → strings; char → a
//! string of one character. Errors contain a JSON pointer.

mod example;
mod raw_json;
mod read;
#[cfg(test)]
mod tests;
mod write;

use bytes::Bytes;
use cleave_protocol::format::plural;
use cleave_protocol::value::{Reader, ValueError};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::wit_type::{FunctionType, WitType};
pub use example::example_arguments;
use raw_json::{Json, Object};

/// The forms that a value can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// For people: several forms are accepted.
    Lenient,
    /// For programs with a schema, like the JSON of protobuf. 64-bit integers and `list<u8>` are written as strings.
    Strict,
}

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
pub fn encode_arguments(ty: &FunctionType, json: &impl Serialize) -> Result<Bytes, JsonError> {
    let mut out = Vec::new();
    let mut path = read::JsonPath::new(Style::Lenient);
    let text = to_text(json);
    let json = Json(&text);
    match (json.as_array(), json.as_object()) {
        _ if json.is_null() && ty.params.is_empty() => {}
        (Some(values), _) if values.clone().count() == ty.params.len() => {
            for (index, ((_, ty), value)) in ty.params.iter().zip(values).enumerate() {
                path.descend(&index.to_string(), |path| read::value(ty, value, path, &mut out))?;
            }
        }
        (_, Some(fields)) => read::fields(named_parts(ty, &fields), &fields, &mut path, &mut out)?,
        // A single argument needs no array, so that `cleave call … '"id"'` works.
        (None, None) if ty.params.len() == 1 && !json.is_null() => {
            read::value(&ty.params[0].1, json, &mut path, &mut out)?;
        }
        (values, _) => {
            let found = match values {
                Some(values) => format!("an array of {}", values.count()),
                None if json.is_null() => "none".to_owned(),
                None => format!("`{}`", read::shortened(json)),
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

fn to_text(json: &impl Serialize) -> Box<RawValue> {
    to_raw_value(json).expect("the value is JSON")
}

/// Returns what the names in an object stand for: the parameters, or the fields of the only one if it is a record.
/// `{"PARAMETER": …}` names that parameter.
fn named_parts<'t>(ty: &'t FunctionType, object: &Object<'_>) -> &'t [(String, WitType)] {
    match ty.params.as_slice() {
        [(name, WitType::Record(fields))] if object.len() != 1 || !object.contains_key(name) => fields,
        params => params,
    }
}

/// Encodes arguments from an object by parameter name, in the strict style.
pub fn encode_named_arguments(ty: &FunctionType, json: &impl Serialize) -> Result<Bytes, JsonError> {
    let mut out = Vec::new();
    let mut path = read::JsonPath::new(Style::Strict);
    let text = to_text(json);
    let json = Json(&text);
    let expected = "an object with the parameters by name";
    let object = json
        .as_object()
        .ok_or_else(|| path.type_mismatch(&expected, json))?;
    read::fields(&ty.params, &object, &mut path, &mut out)?;
    Ok(out.into())
}

/// Encodes a result. A function that returns nothing has `null`.
pub fn encode_result(ty: &FunctionType, json: &impl Serialize) -> Result<Vec<u8>, JsonError> {
    let mut out = Vec::new();
    let mut path = read::JsonPath::new(Style::Lenient);
    let text = to_text(json);
    let json = Json(&text);
    match &ty.result {
        Some(ty) => read::value(ty, json, &mut path, &mut out)?,
        None if json.is_null() => {}
        None => return Err(path.type_mismatch(&"`null`, because the function returns nothing", json)),
    }
    Ok(out)
}

/// Decodes arguments to an object by parameter name.
pub fn decode_arguments(ty: &FunctionType, bytes: &[u8]) -> Result<Value, ValueError> {
    decode(&WitType::Record(ty.params.clone()), bytes, Style::Lenient)
}

/// Decodes a result. Returns `null` if the function returns nothing.
pub fn decode_result(ty: &FunctionType, bytes: &[u8]) -> Result<Value, ValueError> {
    match &ty.result {
        Some(ty) => decode(ty, bytes, Style::Lenient),
        None => Reader::new(bytes).finish().map(|()| Value::Null),
    }
}

/// Decodes a value.
pub fn decode(ty: &WitType, bytes: &[u8], style: Style) -> Result<Value, ValueError> {
    write::Source::convert(ty, bytes, style, |value| serde_json::to_value(value))
}

/// Decodes a value to the text of its JSON, in the strict style.
pub fn decode_to_text(ty: &WitType, bytes: &[u8]) -> Result<Vec<u8>, ValueError> {
    // Names and quotes take about as much as the values.
    let mut text = Vec::with_capacity(2 * bytes.len() + 64);
    write::Source::convert(ty, bytes, Style::Strict, |value| {
        serde_json::to_writer(&mut text, value)
    })?;
    Ok(text)
}
