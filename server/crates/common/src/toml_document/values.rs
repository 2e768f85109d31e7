//! Functions that read a value of the expected type, or return the reason why it is invalid.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use cleave_protocol::suggest;
use serde_json::Value as Json;
use toml::de::DeValue;

/// Reason why a value is invalid.
#[derive(Debug)]
pub struct InvalidValue {
    pub(super) reason: String,
    pub(super) nearest: Option<String>,
}

impl<T: Into<String>> From<T> for InvalidValue {
    fn from(reason: T) -> Self {
        Self {
            reason: reason.into(),
            nearest: None,
        }
    }
}

/// A function that reads a value as a `T`.
pub trait Reader<T>: Fn(&DeValue<'_>) -> Result<T, InvalidValue> {}

impl<T, F: Fn(&DeValue<'_>) -> Result<T, InvalidValue>> Reader<T> for F {}

/// Reads any string.
pub fn string(value: &DeValue<'_>) -> Result<String, InvalidValue> {
    let expected = || format!("expected a string in quotes, found {}", type_name(value)).into();
    value.as_str().map(str::to_owned).ok_or_else(expected)
}

/// Reads any string as a path.
pub fn path(value: &DeValue<'_>) -> Result<PathBuf, InvalidValue> {
    string(value).map(PathBuf::from)
}

/// Returns a reader for strings that `parse` accepts.
pub fn text<T, E: Display>(parse: impl Fn(&str) -> Result<T, E>) -> impl Reader<T> {
    move |value| parse(&string(value)?).map_err(|error| error.to_string().into())
}

/// Returns a reader for integers within a range.
pub fn integer<T>(range: RangeInclusive<T>) -> impl Reader<T>
where
    T: TryFrom<i64> + PartialOrd + Display,
{
    move |value| {
        let number = value
            .as_integer()
            .and_then(|number| i64::from_str_radix(number.as_str(), number.radix()).ok())
            .and_then(|number| T::try_from(number).ok());
        number.filter(|number| range.contains(number)).ok_or_else(|| {
            InvalidValue::from(format!(
                "expected a whole number, {} to {}",
                range.start(),
                range.end()
            ))
        })
    }
}

/// Reads `true` or `false`.
pub fn boolean(value: &DeValue<'_>) -> Result<bool, InvalidValue> {
    let expected = || InvalidValue::from(format!("expected `true` or `false`, found {}", type_name(value)));
    value.as_bool().ok_or_else(expected)
}

/// Reads a fraction from 0 to 1 and returns it in millionths.
pub fn fraction_ppm(value: &DeValue<'_>) -> Result<u32, InvalidValue> {
    let written = match value {
        DeValue::Integer(number) => Some(number.as_str()),
        DeValue::Float(number) => Some(number.as_str()),
        _ => None,
    };
    let fraction = written
        .and_then(|text| text.parse::<f64>().ok())
        .filter(|fraction| (0.0..=1.0).contains(fraction));
    fraction
        .map(|fraction| (fraction * 1e6).round() as u32)
        .ok_or_else(|| InvalidValue::from("expected a fraction from 0.0 to 1.0"))
}

/// Returns a reader for a choice of strings.
pub fn choice<T: Copy>(words: &[(&'static str, T)]) -> impl Reader<T> {
    move |value| {
        let allowed: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        let name = value.as_str().unwrap_or_default();
        let choice = words.iter().find(|(word, _)| *word == name);
        choice.map(|(_, value)| *value).ok_or_else(|| InvalidValue {
            reason: format!("expected \"{}\"", allowed.join("\" or \"")),
            nearest: suggest(name, allowed.iter().copied()).map(str::to_owned),
        })
    }
}

/// Converts a value to JSON, where a date is a string.
pub fn json(value: &DeValue<'_>) -> Result<Json, InvalidValue> {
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

/// Returns the type of a value for messages.
pub fn type_name(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "an integer",
        DeValue::Float(_) => "a float",
        DeValue::Boolean(_) => "a boolean",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "an array",
        DeValue::Table(_) => "a table",
    }
}
