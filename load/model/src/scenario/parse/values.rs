//! Reads the kinds of values that only scenarios have.

use std::time::Duration;

pub(super) use cleave_common::toml_document::values::json;
use cleave_common::toml_document::values::{InvalidValue, string, type_name};
use cleave_protocol::{InvalidInput, invalid};
use serde_json::Value as Json;
use toml::de::DeValue;

use crate::scenario::Value;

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

pub(super) fn non_empty(value: &DeValue<'_>) -> Result<String, InvalidValue> {
    let text = string(value)?;
    if text.is_empty() {
        return Err("must not be empty".into());
    }
    Ok(text)
}

pub(super) fn duration(text: &str) -> Result<Duration, InvalidInput> {
    match humantime::parse_duration(text) {
        Ok(duration) if !duration.is_zero() && duration <= Duration::from_secs(3600) => Ok(duration),
        Ok(_) => Err(invalid!("must be above 0 and at most 1h")),
        Err(error) => Err(invalid!("\"{text}\" is not a duration: {error}; write as `10s`")),
    }
}
