//! Form model: JSON values of a [`WitType`], their validation, and the changes that fields make.
//!
//! The draft is valid JSON at any time. An incomplete number is kept as text, and `check` reports it. The format is the
//! one that `call/…` accepts. The module has no UI code.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Map, Value, json};

use crate::wit_type::{WitMember, WitType};

/// Largest integer that JavaScript numbers represent exactly. Larger ones are written as text.
const SAFE_MAX: u64 = 1 << 53;

/// Validation error with the JSON pointer of its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    pub pointer: String,
    pub message: String,
}

/// Returns the initial value of a new field.
pub fn initial(ty: &WitType) -> Value {
    match ty {
        WitType::Bool => Value::Bool(false),
        WitType::Integer { .. } | WitType::Float => json!(0),
        WitType::Char => json!("a"),
        WitType::Text => json!(""),
        WitType::Bytes => json!({ "base64": "" }),
        WitType::List(_) | WitType::Flags(_) => json!([]),
        WitType::Record(fields) => initial_parts(fields),
        WitType::Tuple(shapes) => shapes.iter().map(initial).collect(),
        WitType::Variant(cases) => cases.first().map_or(Value::Null, initial_case),
        WitType::Enum(names) => names.first().map_or(Value::Null, |name| json!(name.name)),
        WitType::Option(_) | WitType::Opaque(_) => Value::Null,
        WitType::Result(ok, _) => json!({ "ok": ok.as_deref().map_or(Value::Null, initial) }),
    }
}

/// Returns an object with initial values for record fields or parameters.
pub fn initial_parts(parts: &[WitMember]) -> Value {
    let of = |part: &WitMember| {
        let value = part.ty.as_ref().map_or(Value::Null, initial);
        (part.name.clone(), value)
    };
    Value::Object(parts.iter().map(of).collect())
}

/// Returns a variant case with an initial value, if it has one.
pub fn initial_case(case: &WitMember) -> Value {
    match &case.ty {
        None => json!(case.name),
        Some(ty) => Value::Object(Map::from_iter([(case.name.clone(), initial(ty))])),
    }
}

/// Returns the initial value of an option that is set.
pub fn initial_some(inner: &WitType) -> Value {
    match inner {
        WitType::Option(_) => json!({ "some": initial(inner) }),
        _ => initial(inner),
    }
}

/// Returns the case name of a variant or result value.
pub fn case(value: &Value) -> Option<&str> {
    match value {
        Value::String(name) => Some(name),
        Value::Object(object) if object.len() == 1 => object.keys().next().map(String::as_str),
        _ => None,
    }
}

/// Appends a step to a JSON pointer.
pub fn child_pointer(pointer: &str, step: &str) -> String {
    format!("{pointer}/{}", step.replace('~', "~0").replace('/', "~1"))
}

/// Sets the value at a pointer. Does nothing if the pointer does not exist.
pub fn set_at(draft: &mut Value, pointer: &str, value: Value) {
    if let Some(place) = draft.pointer_mut(pointer) {
        *place = value;
    }
}

/// Parses a typed number. Returns the text if it is not a valid number of the type.
pub fn parse_number(ty: &WitType, typed: &str) -> Value {
    let typed = typed.trim();
    let text = || Value::String(typed.to_owned());
    match ty {
        WitType::Integer { .. } if is_valid_integer(ty, &text()) => {
            match (typed.parse::<u64>(), typed.parse::<i64>()) {
                (Ok(number), _) if number <= SAFE_MAX => json!(number),
                (_, Ok(number)) if number.unsigned_abs() <= SAFE_MAX => json!(number),
                _ => text(),
            }
        }
        WitType::Float => match typed.parse::<f64>() {
            Ok(number) if number.is_finite() => json!(number),
            _ => text(),
        },
        _ => text(),
    }
}

/// Returns the text that an input field shows for a value.
pub fn field_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Returns the smallest and the largest value of an integer type.
pub fn integer_range(signed: bool, bits: u32) -> (i128, i128) {
    if signed {
        (-(1_i128 << (bits - 1)), (1_i128 << (bits - 1)) - 1)
    } else {
        (0, (1_i128 << bits) - 1)
    }
}

fn is_valid_integer(ty: &WitType, value: &Value) -> bool {
    let WitType::Integer { signed, bits } = ty else {
        return false;
    };
    let (least, most) = integer_range(*signed, *bits);
    let number: Option<i128> = match value {
        Value::Number(number) => number
            .as_i64()
            .map(i128::from)
            .or_else(|| number.as_u64().map(i128::from)),
        Value::String(text) => text.parse().ok(),
        _ => None,
    };
    number.is_some_and(|number| (least..=most).contains(&number))
}

/// Validates arguments. Returns all errors.
pub fn check(params: &[WitMember], draft: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    fields(params, draft, "", &mut errors);
    errors
}

/// Returns why the arguments cannot be sent. The field of an error can be off the screen, or not exist.
pub fn obstacle(errors: &[FieldError], has_invalid_json: bool) -> Option<String> {
    if has_invalid_json {
        return Some("To call, correct the JSON of the arguments.".to_owned());
    }

    let (first, others) = errors.split_first()?;
    let field = match first.pointer.strip_prefix('/') {
        Some(path) => format!("`{}`", path.replace('/', ".")),
        None => "the arguments".to_owned(),
    };
    let more = match others.len() {
        0 => String::new(),
        count => format!(" {count} more to correct."),
    };
    Some(format!(
        "To call, correct {field}: {}.{more}",
        first.message.trim_end_matches('.')
    ))
}

fn fields(parts: &[WitMember], value: &Value, at: &str, errors: &mut Vec<FieldError>) {
    let Value::Object(object) = value else {
        return push_error(errors, at, "enter an object with named fields");
    };
    for part in parts {
        let at = child_pointer(at, &part.name);
        match (object.get(&part.name), &part.ty) {
            (Some(value), Some(ty)) => check_value(ty, value, &at, errors),
            (None, Some(WitType::Option(_))) | (_, None) => {}
            (None, Some(_)) => push_error(errors, &at, "is missing"),
        }
    }
    for name in object.keys() {
        if !parts.iter().any(|part| part.name == *name) {
            push_error(errors, &child_pointer(at, name), "is not a known field");
        }
    }
}

fn push_error(errors: &mut Vec<FieldError>, at: &str, message: impl Into<String>) {
    errors.push(FieldError {
        pointer: at.to_owned(),
        message: message.into(),
    });
}

fn check_value(ty: &WitType, value: &Value, at: &str, errors: &mut Vec<FieldError>) {
    match ty {
        WitType::Bool if !value.is_boolean() => push_error(errors, at, "is true or false"),
        WitType::Integer { signed, bits } if !is_valid_integer(ty, value) => {
            let (least, most) = integer_range(*signed, *bits);
            push_error(errors, at, format!("enter a whole number from {least} to {most}"));
        }
        WitType::Float if !is_valid_float(value) => {
            push_error(errors, at, "enter a number, NaN, Infinity or -Infinity")
        }
        WitType::Char if value.as_str().is_none_or(|text| text.chars().count() != 1) => {
            push_error(errors, at, "enter one character");
        }
        WitType::Text if !value.is_string() => push_error(errors, at, "enter a string"),
        WitType::Bytes => bytes(value, at, errors),
        WitType::List(of) => match value.as_array() {
            Some(values) => {
                for (index, value) in values.iter().enumerate() {
                    check_value(of, value, &child_pointer(at, &index.to_string()), errors);
                }
            }
            None => push_error(errors, at, "enter a list"),
        },
        WitType::Record(parts) => fields(parts, value, at, errors),
        WitType::Tuple(shapes) => match value.as_array() {
            Some(values) if values.len() == shapes.len() => {
                for (index, (ty, value)) in shapes.iter().zip(values).enumerate() {
                    check_value(ty, value, &child_pointer(at, &index.to_string()), errors);
                }
            }
            _ => push_error(errors, at, format!("enter a list of {}", shapes.len())),
        },
        WitType::Variant(cases) => variant(cases, value, at, errors),
        WitType::Enum(names) if !is_member(names, value) => {
            push_error(errors, at, choices("enter one of", names))
        }
        WitType::Flags(names) => match value.as_array() {
            Some(set) if set.iter().all(|value| is_member(names, value)) => {}
            _ => push_error(errors, at, choices("enter a list with any of", names)),
        },
        WitType::Option(of) => option(of, value, at, errors),
        WitType::Result(ok, err) => result((ok.as_deref(), err.as_deref()), value, at, errors),
        WitType::Opaque(what) => push_error(errors, at, format!("{what} cannot be entered here")),
        _ => {}
    }
}

fn is_valid_float(value: &Value) -> bool {
    value.is_number() || matches!(value.as_str(), Some("NaN" | "Infinity" | "-Infinity"))
}

fn is_member(names: &[WitMember], value: &Value) -> bool {
    names.iter().any(|part| value.as_str() == Some(&part.name))
}

fn choices(verb: &str, names: &[WitMember]) -> String {
    let names: Vec<&str> = names.iter().map(|part| part.name.as_str()).collect();
    format!("{verb} {}", names.join(", "))
}

fn bytes(value: &Value, at: &str, errors: &mut Vec<FieldError>) {
    let byte = |value: &Value| value.as_u64().is_some_and(|byte| byte <= 255);
    let is_fine = match value {
        Value::Array(values) => values.iter().all(byte),
        Value::Object(object) => {
            object.len() == 1 && bytes_base64(value).is_some_and(|text| decode(text).is_some())
        }
        _ => false,
    };
    if !is_fine {
        push_error(errors, at, "enter base64 or a list of numbers from 0 to 255");
    }
}

fn variant(cases: &[WitMember], value: &Value, at: &str, errors: &mut Vec<FieldError>) {
    let Some(case) = case(value).and_then(|name| cases.iter().find(|case| case.name == name)) else {
        return push_error(errors, at, choices("choose a case:", cases));
    };
    match (
        &case.ty,
        value.as_object().and_then(|object| object.get(&case.name)),
    ) {
        (Some(ty), Some(inner)) => check_value(ty, inner, &child_pointer(at, &case.name), errors),
        (Some(_), None) => push_error(errors, at, format!("the case {} needs a value", case.name)),
        (None, Some(inner)) if !inner.is_null() => {
            push_error(errors, at, format!("the case {} has no value", case.name));
        }
        (None, _) => {}
    }
}

fn option(of: &WitType, value: &Value, at: &str, errors: &mut Vec<FieldError>) {
    if value.is_null() {
        return;
    }
    match (of, value.get("some")) {
        (WitType::Option(_), Some(inner)) => check_value(of, inner, &child_pointer(at, "some"), errors),
        (WitType::Option(_), None) => push_error(errors, at, "enter null or {\"some\": …}"),
        _ => check_value(of, value, at, errors),
    }
}

fn result(
    (ok, err): (Option<&WitType>, Option<&WitType>),
    value: &Value,
    at: &str,
    errors: &mut Vec<FieldError>,
) {
    let found = value.as_object().filter(|object| object.len() == 1);
    let (name, inner, ty) = match found.and_then(|object| object.iter().next()) {
        Some((name, inner)) if name == "ok" => (name, inner, ok),
        Some((name, inner)) if name == "err" => (name, inner, err),
        _ => return push_error(errors, at, "enter {\"ok\": …} or {\"err\": …}"),
    };
    match ty {
        Some(ty) => check_value(ty, inner, &child_pointer(at, name), errors),
        None if inner.is_null() => {}
        None => push_error(errors, at, format!("{name} has no value")),
    }
}

/// Returns the base64 text of a bytes value.
pub fn bytes_base64(value: &Value) -> Option<&str> {
    value.get("base64")?.as_str()
}

/// Encodes bytes as base64.
pub fn encode(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Decodes base64. Returns `None` if the text is invalid.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

#[cfg(test)]
mod tests;
