//! `Version3`: converts the values and errors of `spin:postgres` 3, which has a part of the cases of version 4. Pure.

use cleave_sql::{Error, Rows, Value};

use super::{Version, Version4, wit as v4};
use crate::host::sql::bindings::spin::postgres3_0_0::postgres as v3;

/// Converts the cases that both versions have. The remaining arms follow.
macro_rules! convert {
    ($value:expr, $from:ident => $to:ident, $ty:ident $(($content:ident))?, $($rest:tt)*) => {
        match $value {
            $from::$ty::Boolean $(($content))? => $to::$ty::Boolean $(($content))?,
            $from::$ty::Int8 $(($content))? => $to::$ty::Int8 $(($content))?,
            $from::$ty::Int16 $(($content))? => $to::$ty::Int16 $(($content))?,
            $from::$ty::Int32 $(($content))? => $to::$ty::Int32 $(($content))?,
            $from::$ty::Int64 $(($content))? => $to::$ty::Int64 $(($content))?,
            $from::$ty::Floating32 $(($content))? => $to::$ty::Floating32 $(($content))?,
            $from::$ty::Floating64 $(($content))? => $to::$ty::Floating64 $(($content))?,
            $from::$ty::Str $(($content))? => $to::$ty::Str $(($content))?,
            $from::$ty::Binary $(($content))? => $to::$ty::Binary $(($content))?,
            $from::$ty::Date $(($content))? => $to::$ty::Date $(($content))?,
            $from::$ty::Time $(($content))? => $to::$ty::Time $(($content))?,
            $from::$ty::Datetime $(($content))? => $to::$ty::Datetime $(($content))?,
            $from::$ty::Timestamp $(($content))? => $to::$ty::Timestamp $(($content))?,
            $($rest)*
        }
    };
}

pub(super) struct Version3;

impl Version for Version3 {
    const INTERFACE: &str = "spin:postgres/postgres@3.0.0";
    type Parameter = v3::ParameterValue;
    type RowSet = v3::RowSet;
    type Error = v3::Error;

    fn value(parameter: v3::ParameterValue) -> Value {
        Version4::value(convert!(parameter, v3 => v4, ParameterValue(content),
            v3::ParameterValue::DbNull => v4::ParameterValue::DbNull,
        ))
    }

    fn row_set(result: Rows) -> v3::RowSet {
        let v4::RowSet { columns, rows } = Version4::row_set(result);
        let column = |column: v4::Column| v3::Column {
            name: column.name,
            data_type: convert!(column.data_type, v4 => v3, DbDataType, _ => v3::DbDataType::Other),
        };
        let value = |value| {
            convert!(value, v4 => v3, DbValue(content),
                v4::DbValue::DbNull => v3::DbValue::DbNull,
                _ => v3::DbValue::Unsupported,
            )
        };
        v3::RowSet {
            columns: columns.into_iter().map(column).collect(),
            rows: rows
                .into_iter()
                .map(|row| row.into_iter().map(value).collect())
                .collect(),
        }
    }

    fn error(error: Error) -> v3::Error {
        match Version4::error(error) {
            v4::Error::ConnectionFailed(reason) => v3::Error::ConnectionFailed(reason),
            v4::Error::BadParameter(reason) => v3::Error::BadParameter(reason),
            v4::Error::QueryFailed(v4::QueryError::Text(reason)) => v3::Error::QueryFailed(reason),
            v4::Error::QueryFailed(v4::QueryError::DbError(error)) => v3::Error::QueryFailed(error.as_text),
            v4::Error::ValueConversionFailed(reason) => v3::Error::ValueConversionFailed(reason),
            v4::Error::Other(reason) => v3::Error::Other(reason),
        }
    }
}
