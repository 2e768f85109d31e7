//! Reads plain JSON as attribute values, and objects as attributes. Other tools write them this way.

use std::fmt;

use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::super::budget;
use super::super::model::{AnyValue, ArrayValue, KeyValue, KeyValueList, Value};
use super::Name;

/// Any JSON value.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Plain<T>(pub(crate) T);

impl<'de> Deserialize<'de> for Plain<Option<AnyValue>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = deserializer.deserialize_any(Any)?;
        Ok(Self(Some(AnyValue { value })))
    }
}

struct Any;

impl<'de> Visitor<'de> for Any {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Some(Value::BoolValue(value)))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Some(Value::IntValue(value)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Self::Value, E> {
        let integer = i64::try_from(value).map(Value::IntValue);
        Ok(Some(integer.unwrap_or(Value::DoubleValue(value as f64))))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Some(Value::DoubleValue(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Some(Value::StringValue(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut values = Vec::new();
        loop {
            if !budget::has_value_left() {
                while seq.next_element::<IgnoredAny>()?.is_some() {
                    budget::take_value();
                }
                break;
            }
            let Some(Plain(value)) = seq.next_element::<Plain<Option<AnyValue>>>()? else {
                break;
            };
            budget::take_value();
            values.extend(value);
        }
        Ok(Some(Value::ArrayValue(ArrayValue { values })))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let values = pairs(map)?;
        Ok(Some(Value::KvlistValue(KeyValueList { values })))
    }
}

/// An object that is read as attributes.
pub(crate) struct Pairs<T>(pub(crate) T);

impl<'de> Deserialize<'de> for Pairs<Vec<KeyValue>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = Vec<KeyValue>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_unit<E>(self) -> Result<Self::Value, E> {
                Ok(Vec::new())
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                pairs(map)
            }
        }
        deserializer.deserialize_any(Object).map(Self)
    }
}

fn pairs<'de, A: MapAccess<'de>>(mut map: A) -> Result<Vec<KeyValue>, A::Error> {
    let mut pairs = Vec::new();
    while let Some(Name(key)) = map.next_key()? {
        if !budget::take_value() {
            map.next_value::<IgnoredAny>()?;
            continue;
        }
        let Plain(value) = map.next_value()?;
        pairs.push(KeyValue {
            key: key.into_owned(),
            value,
            ..KeyValue::default()
        });
    }
    Ok(pairs)
}
