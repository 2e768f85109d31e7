//! Reads single values of OTLP's JSON: ids, bytes, and numbers that may be strings.

use std::fmt;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use serde::de::{self, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

use super::super::model::{SpanKind, StatusCode, Value};

/// A value that may be `null`, which is read as the default.
pub(crate) struct OrDefault<T>(pub(crate) T);

impl<'de, T: Deserialize<'de> + Default> Deserialize<'de> for OrDefault<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value: Option<T> = Option::deserialize(deserializer)?;
        Ok(Self(value.unwrap_or_default()))
    }
}

/// A JSON value except lists and objects.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Scalar {
    Bool(bool),
    Int(i64),
    Double(f64),
    Text(String),
}

impl Scalar {
    /// Converts the value for a field of `AnyValue`. Returns `None` if the types do not match.
    pub(super) fn into_field_value(self, field: &str) -> Option<Value> {
        Some(match (field, self) {
            ("stringValue", Self::Text(text)) => Value::StringValue(text),
            ("boolValue", Self::Bool(value)) => Value::BoolValue(value),
            ("intValue", Self::Int(value)) => Value::IntValue(value),
            ("intValue", Self::Double(value)) => Value::IntValue(whole_number(value)?),
            ("intValue", Self::Text(text)) => {
                let double = || whole_number(text.parse().ok()?);
                Value::IntValue(text.parse().ok().or_else(double)?)
            }
            ("doubleValue", Self::Double(value)) => Value::DoubleValue(value),
            ("doubleValue", Self::Int(value)) => Value::DoubleValue(value as f64),
            ("doubleValue", Self::Text(text)) => Value::DoubleValue(text.parse().ok()?),
            ("bytesValue", Self::Text(text)) => Value::BytesValue(decode_base64(&text)?),
            _ => return None,
        })
    }
}

/// Converts a float without a fraction, such as `1e3`.
fn whole_number(value: f64) -> Option<i64> {
    let is_whole = value.fract() == 0.0 && (-9.2e18..9.2e18).contains(&value);
    is_whole.then_some(value as i64)
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;
        impl Visitor<'_> for Any {
            type Value = Scalar;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string, a number, `true` or `false`")
            }

            fn visit_bool<E>(self, value: bool) -> Result<Scalar, E> {
                Ok(Scalar::Bool(value))
            }

            fn visit_i64<E>(self, value: i64) -> Result<Scalar, E> {
                Ok(Scalar::Int(value))
            }

            fn visit_u64<E>(self, value: u64) -> Result<Scalar, E> {
                Ok(i64::try_from(value).map_or(Scalar::Double(value as f64), Scalar::Int))
            }

            fn visit_f64<E>(self, value: f64) -> Result<Scalar, E> {
                Ok(Scalar::Double(value))
            }

            fn visit_str<E>(self, value: &str) -> Result<Scalar, E> {
                Ok(Scalar::Text(value.to_owned()))
            }

            fn visit_string<E>(self, value: String) -> Result<Scalar, E> {
                Ok(Scalar::Text(value))
            }
        }
        deserializer.deserialize_any(Any)
    }
}

/// A non-negative integer, which may be a string, an enum name or `null`. If it is too large, it becomes 0.
pub(crate) struct Number<T>(pub(crate) T);

impl<'de, T: TryFrom<u64> + Default> Deserialize<'de> for Number<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = deserializer.deserialize_any(AnyNumber)?;
        Ok(Self(T::try_from(number).unwrap_or_default()))
    }
}

struct AnyNumber;

impl Visitor<'_> for AnyNumber {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a non-negative integer, or a string with one")
    }

    fn visit_unit<E>(self) -> Result<u64, E> {
        Ok(0)
    }

    fn visit_u64<E>(self, value: u64) -> Result<u64, E> {
        Ok(value)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<u64, E> {
        // JavaScript writes large numbers in this form: 1.79e18.
        if (0.0..1.8e19).contains(&value) {
            Ok(value as u64)
        } else {
            Err(E::invalid_value(Unexpected::Float(value), &self))
        }
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        if let Ok(number) = text.parse() {
            return Ok(number);
        }
        if let Some(number) = enum_number(text) {
            return Ok(number);
        }
        match text.parse() {
            Ok(number) => self.visit_f64(number),
            Err(_) => Err(E::invalid_value(Unexpected::Str(text), &self)),
        }
    }
}

/// Returns the number of an enum name. Protobuf's own JSON has such names, OTLP's has not.
fn enum_number(name: &str) -> Option<u64> {
    let kind = SpanKind::from_str_name(name).map(|kind| kind as i32);
    let code = || StatusCode::from_str_name(name).map(|code| code as i32);
    u64::try_from(kind.or_else(code)?).ok()
}

/// An id: hexadecimal digits, or base64 as Tempo writes it. An invalid one becomes empty.
pub(crate) struct Id<T>(pub(crate) T);

impl<'de> Deserialize<'de> for Id<Vec<u8>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Digits;
        impl Visitor<'_> for Digits {
            type Value = Vec<u8>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an id, as hexadecimal digits")
            }

            fn visit_unit<E>(self) -> Result<Vec<u8>, E> {
                Ok(Vec::new())
            }

            fn visit_str<E>(self, text: &str) -> Result<Vec<u8>, E> {
                Ok(id(text))
            }
        }
        deserializer.deserialize_any(Digits).map(Self)
    }
}

/// Decodes an id of 16 or 8 bytes. The length tells hexadecimal digits from base64.
fn id(text: &str) -> Vec<u8> {
    match text.len() {
        32 | 16 => hex::decode(text).unwrap_or_default(),
        // Base64, with and without padding.
        24 | 22 | 12 | 11 => decode_base64(text).unwrap_or_default(),
        _ => Vec::new(),
    }
}

/// Decodes base64 with either alphabet, with or without padding.
pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const TOLERANT: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, TOLERANT);
    const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, TOLERANT);
    let engine = if text.contains(['-', '_']) { URL_SAFE } else { STANDARD };
    engine.decode(text).ok()
}
