//! Converts the values and errors of `spin:postgres` 4. Pure.

use cleave_handler_sql::{Bound, Column, DataType, Error, Rows, Value};

use super::Version;
use super::wit::{self, DbDataType, DbValue, ParameterValue, RangeBoundKind};

/// The ends of a range in the interface.
type Range<T> = (Option<(T, RangeBoundKind)>, Option<(T, RangeBoundKind)>);

pub(super) struct Version4;

impl Version for Version4 {
    const INTERFACE: &str = "spin:postgres/postgres@4.2.0";
    type Parameter = ParameterValue;
    type RowSet = wit::RowSet;
    type Error = wit::Error;

    fn value(parameter: ParameterValue) -> Value {
        let int32 = |number: i32| Value::Integer(number.into());
        match parameter {
            ParameterValue::Boolean(value) => Value::Boolean(value),
            ParameterValue::Int8(number) => Value::Integer(number.into()),
            ParameterValue::Int16(number) => Value::Integer(number.into()),
            ParameterValue::Int32(number) => int32(number),
            ParameterValue::Int64(number) => Value::Integer(number),
            ParameterValue::Floating32(number) => Value::Float(number.into()),
            ParameterValue::Floating64(number) => Value::Float(number),
            ParameterValue::Str(text) | ParameterValue::Uuid(text) | ParameterValue::Decimal(text) => {
                Value::Text(text)
            }
            ParameterValue::Binary(bytes) | ParameterValue::Jsonb(bytes) => Value::Bytes(bytes),
            ParameterValue::Date(date) => Value::Date(date),
            ParameterValue::Time(time) => Value::Time(time),
            ParameterValue::Datetime((year, month, day, hour, minute, second, nanosecond)) => {
                Value::DateTime((year, month, day), (hour, minute, second, nanosecond))
            }
            ParameterValue::Timestamp(seconds) => Value::UnixTime(seconds),
            ParameterValue::RangeInt32(range) => range_value(range, int32),
            ParameterValue::RangeInt64(range) => range_value(range, Value::Integer),
            ParameterValue::RangeDecimal(range) => range_value(range, Value::Text),
            ParameterValue::ArrayInt32(array) => array_value(array, int32),
            ParameterValue::ArrayInt64(array) => array_value(array, Value::Integer),
            ParameterValue::ArrayDecimal(array) | ParameterValue::ArrayStr(array) => {
                array_value(array, Value::Text)
            }
            ParameterValue::Interval(wit::Interval { micros, days, months }) => {
                Value::Interval { micros, days, months }
            }
            ParameterValue::DbNull => Value::Null,
        }
    }

    fn row_set(result: Rows) -> wit::RowSet {
        let columns: Vec<wit::Column> = result.columns.into_iter().map(column).collect();
        let row = |row: Vec<Value>| {
            let values = row.into_iter().zip(&columns);
            values
                .map(|(value, column)| db_value(value, &column.data_type))
                .collect()
        };
        wit::RowSet {
            rows: result.rows.into_iter().map(row).collect(),
            columns,
        }
    }

    fn error(error: Error) -> wit::Error {
        match error {
            Error::Unreachable(reason) | Error::Busy(reason) => wit::Error::ConnectionFailed(reason),
            Error::Misconfigured(cause) => wit::Error::ConnectionFailed(cause.to_string()),
            Error::Parameter(reason) => wit::Error::BadParameter(reason),
            Error::Conversion(reason) => wit::Error::ValueConversionFailed(reason),
            Error::Full(reason)
            | Error::TooLarge(reason)
            | Error::Denied(reason)
            | Error::Unsupported(reason) => wit::Error::QueryFailed(wit::QueryError::Text(reason)),
            Error::Refused(refusal) => wit::Error::QueryFailed(wit::QueryError::DbError(wit::DbError {
                as_text: format!("{}: {} ({})", refusal.severity, refusal.message, refusal.code),
                severity: refusal.severity,
                code: refusal.code,
                message: refusal.message,
                detail: refusal.detail,
                extras: refusal.fields,
            })),
        }
    }
}

fn range_value<T>((lower, upper): Range<T>, value: fn(T) -> Value) -> Value {
    let bound = |(end, kind)| (value(end), kind == RangeBoundKind::Inclusive);
    Value::Range(Box::new([lower.map(bound), upper.map(bound)]))
}

fn array_value<T>(array: Vec<Option<T>>, value: fn(T) -> Value) -> Value {
    Value::Array(
        array
            .into_iter()
            .map(|element| element.map_or(Value::Null, value))
            .collect(),
    )
}

fn column(column: Column) -> wit::Column {
    let data_type = match column.data_type {
        DataType::Boolean => DbDataType::Boolean,
        DataType::Int16 => DbDataType::Int16,
        DataType::Int32 => DbDataType::Int32,
        DataType::Int64 => DbDataType::Int64,
        DataType::Float32 => DbDataType::Floating32,
        DataType::Float64 => DbDataType::Floating64,
        DataType::Decimal => DbDataType::Decimal,
        DataType::Text => DbDataType::Str,
        DataType::Bytes => DbDataType::Binary,
        DataType::Uuid => DbDataType::Uuid,
        DataType::Json | DataType::Jsonb => DbDataType::Jsonb,
        DataType::Date => DbDataType::Date,
        DataType::Time => DbDataType::Time,
        DataType::DateTime => DbDataType::Datetime,
        DataType::Interval => DbDataType::Interval,
        DataType::Range(element) => match *element {
            DataType::Int32 => DbDataType::RangeInt32,
            DataType::Int64 => DbDataType::RangeInt64,
            _ => DbDataType::RangeDecimal,
        },
        DataType::Array(element) => match *element {
            DataType::Int32 => DbDataType::ArrayInt32,
            DataType::Int64 => DbDataType::ArrayInt64,
            DataType::Decimal => DbDataType::ArrayDecimal,
            _ => DbDataType::ArrayStr,
        },
        DataType::Other => DbDataType::Other(column.type_name),
    };
    wit::Column {
        name: column.name,
        data_type,
    }
}

/// Converts a value that was read as `ty`, so that it fits into that.
fn db_value(value: Value, ty: &DbDataType) -> DbValue {
    match (value, ty) {
        (Value::Null, _) => DbValue::DbNull,
        (Value::Boolean(value), _) => DbValue::Boolean(value),
        (Value::Integer(number), DbDataType::Int16) => DbValue::Int16(number as i16),
        (Value::Integer(number), DbDataType::Int32) => DbValue::Int32(number as i32),
        (Value::Integer(number), _) => DbValue::Int64(number),
        (Value::Float(number), DbDataType::Floating32) => DbValue::Floating32(number as f32),
        (Value::Float(number), _) => DbValue::Floating64(number),
        (Value::Text(text), DbDataType::Uuid) => DbValue::Uuid(text),
        (Value::Text(text), DbDataType::Decimal) => DbValue::Decimal(text),
        (Value::Text(text), _) => DbValue::Str(text),
        (Value::Bytes(bytes), DbDataType::Binary) => DbValue::Binary(bytes),
        (Value::Bytes(bytes), DbDataType::Jsonb) => DbValue::Jsonb(bytes),
        (Value::Bytes(bytes), _) => DbValue::Unsupported(bytes),
        (Value::Date(date), _) => DbValue::Date(date),
        (Value::Time(time), _) => DbValue::Time(time),
        (Value::DateTime((year, month, day), (hour, minute, second, nanosecond)), _) => {
            DbValue::Datetime((year, month, day, hour, minute, second, nanosecond))
        }
        (Value::UnixTime(seconds), _) => DbValue::Timestamp(seconds),
        (Value::Interval { micros, days, months }, _) => {
            DbValue::Interval(wit::Interval { micros, days, months })
        }
        (Value::Range(bounds), DbDataType::RangeInt32) => DbValue::RangeInt32(range(*bounds, integer)),
        (Value::Range(bounds), DbDataType::RangeInt64) => DbValue::RangeInt64(range(*bounds, integer)),
        (Value::Range(bounds), _) => DbValue::RangeDecimal(range(*bounds, text)),
        (Value::Array(values), DbDataType::ArrayInt32) => DbValue::ArrayInt32(array(values, integer)),
        (Value::Array(values), DbDataType::ArrayInt64) => DbValue::ArrayInt64(array(values, integer)),
        (Value::Array(values), DbDataType::ArrayDecimal) => DbValue::ArrayDecimal(array(values, text)),
        (Value::Array(values), _) => DbValue::ArrayStr(array(values, text)),
    }
}

fn integer<T: TryFrom<i64>>(value: Value) -> Option<T> {
    let Value::Integer(number) = value else {
        return None;
    };
    number.try_into().ok()
}

fn text(value: Value) -> Option<String> {
    let Value::Text(text) = value else { return None };
    Some(text)
}

fn range<T>(bounds: [Bound; 2], read: fn(Value) -> Option<T>) -> Range<T> {
    let kind =
        |is_inclusive| if is_inclusive { RangeBoundKind::Inclusive } else { RangeBoundKind::Exclusive };
    let end = |bound: Bound| bound.and_then(|(value, is_inclusive)| Some((read(value)?, kind(is_inclusive))));
    bounds.map(end).into()
}

fn array<T>(values: Vec<Value>, read: fn(Value) -> Option<T>) -> Vec<Option<T>> {
    values.into_iter().map(read).collect()
}
