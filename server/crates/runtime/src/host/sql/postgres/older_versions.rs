//! Converts the values and errors of versions 2 and 3, which have a part of the cases of version 4. Pure.

use cleave_handler_sql::{Error, Rows, Value};

use super::{Version, Version4, wit as v4};
use crate::host::sql::bindings::fermyon::spin::rdbms_types as v2;
use crate::host::sql::bindings::spin::postgres3_0_0::postgres as v3;

/// Defines a version with the `shared` cases of values. `parameters` converts the further cases of its parameters.
macro_rules! version {
    ($name:ident, $interface:literal, $wit:ident, shared: $($case:ident)*, parameters: $($further:tt)*) => {
        pub(super) struct $name;

        impl Version for $name {
            const INTERFACE: &str = $interface;
            type Parameter = $wit::ParameterValue;
            type RowSet = $wit::RowSet;
            type Error = $wit::Error;

            fn value(parameter: Self::Parameter) -> Value {
                match parameter {
                    $($wit::ParameterValue::$case(content) => Version4::value(v4::ParameterValue::$case(content)),)*
                    $wit::ParameterValue::DbNull => Value::Null,
                    $($further)*
                }
            }

            fn row_set(result: Rows) -> Self::RowSet {
                let v4::RowSet { columns, rows } = Version4::row_set(result);
                let column = |column: v4::Column| $wit::Column {
                    name: column.name,
                    data_type: match column.data_type {
                        $(v4::DbDataType::$case => $wit::DbDataType::$case,)*
                        _ => $wit::DbDataType::Other,
                    },
                };
                let value = |value| match value {
                    $(v4::DbValue::$case(content) => $wit::DbValue::$case(content),)*
                    v4::DbValue::DbNull => $wit::DbValue::DbNull,
                    _ => $wit::DbValue::Unsupported,
                };
                $wit::RowSet {
                    columns: columns.into_iter().map(column).collect(),
                    rows: rows.into_iter().map(|row| row.into_iter().map(value).collect()).collect(),
                }
            }

            fn error(error: Error) -> Self::Error {
                match Version4::error(error) {
                    v4::Error::ConnectionFailed(reason) => $wit::Error::ConnectionFailed(reason),
                    v4::Error::BadParameter(reason) => $wit::Error::BadParameter(reason),
                    v4::Error::QueryFailed(v4::QueryError::Text(reason)) => $wit::Error::QueryFailed(reason),
                    v4::Error::QueryFailed(v4::QueryError::DbError(error)) => $wit::Error::QueryFailed(error.as_text),
                    v4::Error::ValueConversionFailed(reason) => $wit::Error::ValueConversionFailed(reason),
                    v4::Error::Other(reason) => $wit::Error::Other(reason),
                }
            }
        }
    };
}

version! {
    Version2, "fermyon:spin/postgres@2.0.0", v2,
    shared: Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary,
    parameters:
        v2::ParameterValue::Uint8(number) => Value::Integer(number.into()),
        v2::ParameterValue::Uint16(number) => Value::Integer(number.into()),
        v2::ParameterValue::Uint32(number) => Value::Integer(number.into()),
        // Only `numeric` has room for the upper half.
        v2::ParameterValue::Uint64(number) => {
            number.try_into().map_or_else(|_| Value::Text(number.to_string()), Value::Integer)
        }
}

version! {
    Version3, "spin:postgres/postgres@3.0.0", v3,
    shared: Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime Timestamp,
    parameters:
}
