//! Reads the kinds of values that only scenarios have.

use std::time::Duration;

use common::toml_document::values::{InvalidValue, string, type_name};
use serde_json::Value as Json;
use toml::de::DeValue;

use crate::model::scenario::Value;

/// Reads a string, a number or a boolean.
pub(super) fn scalar(value: &DeValue<'_>) -> Result<Value, InvalidValue> {
    match json(value)? {
        Json::String(text) => Ok(Value::text(text)),
        other if other.is_number() || other.is_boolean() => Ok(Value::json(other.to_string())),
        _ => Err(format!(
            "expected a string, a number or a boolean, found {}",
            type_name(value)
        )
        .into()),
    }
}

/// Converts a value to JSON, where a date is a string.
pub(super) fn json(value: &DeValue<'_>) -> Result<Json, InvalidValue> {
    let number = match value {
        DeValue::String(text) => return Ok(text.as_ref().into()),
        DeValue::Boolean(truth) => return Ok((*truth).into()),
        DeValue::Datetime(time) => return Ok(time.to_string().into()),
        DeValue::Array(list) => return list.iter().map(|item| json(item.get_ref())).collect(),
        DeValue::Table(table) => {
            let fields = table.iter();
            return fields
                .map(|(key, item)| Ok((key.get_ref().to_string(), json(item.get_ref())?)))
                .collect();
        }
        DeValue::Integer(int) => i64::from_str_radix(int.as_str(), int.radix())
            .ok()
            .map(Into::into),
        DeValue::Float(float) => float.as_str().parse().ok().and_then(serde_json::Number::from_f64),
    };
    let invalid = || "a number is too large or not finite; write it as a string".into();
    number.map(Json::Number).ok_or_else(invalid)
}

pub(super) fn non_empty(value: &DeValue<'_>) -> Result<String, InvalidValue> {
    let text = string(value)?;
    if text.is_empty() {
        return Err("must not be empty".into());
    }
    Ok(text)
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if !duration.is_zero() && duration <= Duration::from_secs(3600) => Ok(duration),
        Ok(_) => Err("must be above 0 and at most 1h".to_owned()),
        Err(error) => Err(format!("\"{text}\" is not a duration: {error}; write as `10s`")),
    }
}
