//! Writes parameters in the binary forms of Postgres. Pure. `None` means that a value does not fit its type.

use jiff::tz::Offset;
use jiff::{ZonedDateTime, civil};
use sqlx::postgres::PgTypeInfo;

use super::decimal;
use super::types::{self, EPOCH, JSONB_VERSION, RANGE_ENDS};
use crate::{Bound, DataType, Date, Time, Value};

/// The Unix time of [`EPOCH`].
const EPOCH_UNIX_SECONDS: i64 = 946_684_800;

/// Returns the binary form of a value, which is `Some(None)` for null.
pub(super) fn to_bytes(value: &Value, ty: &PgTypeInfo) -> Option<Option<Vec<u8>>> {
    Some(match (value, types::data_type(ty)) {
        (Value::Null, _) => None,
        (Value::Array(values), DataType::Array(element)) => {
            Some(array(values, &element, types::element_id(ty)?)?)
        }
        (Value::Range(bounds), DataType::Range(element)) => Some(range(bounds, &element)?),
        (value, ty) => Some(scalar(value, &ty)?),
    })
}

fn scalar(value: &Value, ty: &DataType) -> Option<Vec<u8>> {
    Some(match (value, ty) {
        (Value::Boolean(value), DataType::Boolean) => vec![u8::from(*value)],
        (Value::Integer(number), DataType::Int16) => i16::try_from(*number).ok()?.to_be_bytes().into(),
        (Value::Integer(number), DataType::Int32) => i32::try_from(*number).ok()?.to_be_bytes().into(),
        (Value::Integer(number), DataType::Int64) => number.to_be_bytes().into(),
        (Value::Integer(number), DataType::Float32 | DataType::Float64) => {
            scalar(&Value::Float(*number as f64), ty)?
        }
        (Value::Integer(number), DataType::Decimal) => decimal::encode(&number.to_string())?,
        (Value::Float(number), DataType::Float32) => {
            let narrow = *number as f32;
            (narrow.is_finite() == number.is_finite()).then(|| narrow.to_be_bytes().into())?
        }
        (Value::Float(number), DataType::Float64) => number.to_be_bytes().into(),
        (Value::Float(number), DataType::Decimal) => decimal::encode(&number.to_string())?,
        (Value::Text(text), DataType::Decimal) => decimal::encode(text)?,
        (Value::Text(text), DataType::Text | DataType::Json) => text.as_bytes().into(),
        (Value::Text(text), DataType::Jsonb) => [&[JSONB_VERSION], text.as_bytes()].concat(),
        (Value::Text(text), DataType::Uuid) => uuid(text)?.to_be_bytes().into(),
        (Value::Text(text), ty) => parse(text.trim(), ty)?,
        (Value::Bytes(bytes), DataType::Bytes | DataType::Json) => bytes.clone(),
        (Value::Bytes(bytes), DataType::Jsonb) => [&[JSONB_VERSION], bytes.as_slice()].concat(),
        (Value::Date(day), DataType::Date) => days(date(*day)?)?,
        (Value::Time(clock), DataType::Time) => micros(time(*clock)?.duration_since(EPOCH.time()))?,
        (Value::DateTime(day, clock), DataType::DateTime) => {
            micros(date(*day)?.to_datetime(time(*clock)?).duration_since(EPOCH))?
        }
        (Value::UnixTime(seconds), DataType::DateTime) => micros(jiff::SignedDuration::from_secs(
            seconds.checked_sub(EPOCH_UNIX_SECONDS)?,
        ))?,
        (Value::Interval { micros, days, months }, DataType::Interval) => [
            &micros.to_be_bytes()[..],
            &days.to_be_bytes(),
            &months.to_be_bytes(),
        ]
        .concat(),
        _ => return None,
    })
}

/// Reads a number, a truth value, or a date or time of ISO 8601. Many clients have them only as text.
fn parse(text: &str, ty: &DataType) -> Option<Vec<u8>> {
    match ty {
        DataType::Boolean => scalar(&Value::Boolean(text.parse().ok()?), ty),
        DataType::Int16 | DataType::Int32 | DataType::Int64 => {
            scalar(&Value::Integer(text.parse().ok()?), ty)
        }
        DataType::Float32 | DataType::Float64 => scalar(&Value::Float(text.parse().ok()?), ty),
        DataType::Date => days(text.parse().ok()?),
        DataType::Time => micros(text.parse::<civil::Time>().ok()?.duration_since(EPOCH.time())),
        DataType::DateTime => micros(in_utc(text)?.duration_since(EPOCH)),
        _ => None,
    }
}

/// Reads a time with an offset, with a zone such as `[Asia/Tokyo]`, or with neither.
fn in_utc(text: &str) -> Option<civil::DateTime> {
    let moment = match text.parse() {
        Ok(moment) => moment,
        Err(_) if text.contains('[') => text.parse::<ZonedDateTime>().ok()?.timestamp(),
        Err(_) => return text.parse().ok(),
    };
    Some(Offset::UTC.to_datetime(moment))
}

fn days(date: civil::Date) -> Option<Vec<u8>> {
    let days = date.duration_since(EPOCH.date()).as_hours() / 24;
    Some(i32::try_from(days).ok()?.to_be_bytes().into())
}

fn uuid(text: &str) -> Option<u128> {
    let digits = text.replace('-', "");
    let is_valid = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    u128::from_str_radix(&digits, 16).ok().filter(|_| is_valid)
}

fn date((year, month, day): Date) -> Option<civil::Date> {
    civil::Date::new(
        year.try_into().ok()?,
        month.try_into().ok()?,
        day.try_into().ok()?,
    )
    .ok()
}

fn time((hour, minute, second, nanosecond): Time) -> Option<civil::Time> {
    let [hour, minute, second] = [hour, minute, second].map(|part| i8::try_from(part).ok());
    civil::Time::new(hour?, minute?, second?, nanosecond.try_into().ok()?).ok()
}

fn micros(duration: jiff::SignedDuration) -> Option<Vec<u8>> {
    Some(i64::try_from(duration.as_micros()).ok()?.to_be_bytes().into())
}

/// Adds an element with its length, which is -1 for null.
fn put_element(out: &mut Vec<u8>, value: &Value, ty: &DataType) -> Option<()> {
    if *value == Value::Null {
        out.extend((-1_i32).to_be_bytes());
        return Some(());
    }
    let bytes = scalar(value, ty)?;
    out.extend(i32::try_from(bytes.len()).ok()?.to_be_bytes());
    out.extend(bytes);
    Some(())
}

fn array(values: &[Value], element: &DataType, element_id: u32) -> Option<Vec<u8>> {
    let dimensions = 1;
    let has_null = u32::from(values.contains(&Value::Null));
    let first_index = 1;
    let head = [
        dimensions,
        has_null,
        element_id,
        values.len().try_into().ok()?,
        first_index,
    ];
    let mut out = head.map(u32::to_be_bytes).concat();
    values
        .iter()
        .try_for_each(|value| put_element(&mut out, value, element))?;
    Some(out)
}

fn range(bounds: &[Bound; 2], element: &DataType) -> Option<Vec<u8>> {
    let mut flags = 0;
    let mut ends = Vec::new();
    for (bound, (inclusive, unbounded)) in bounds.iter().zip(RANGE_ENDS) {
        match bound {
            None => flags |= unbounded,
            Some((value, is_inclusive)) => {
                flags |= if *is_inclusive { inclusive } else { 0 };
                put_element(&mut ends, value, element)?;
            }
        }
    }
    Some([vec![flags], ends].concat())
}
