//! Reads values in the binary forms of Postgres. Pure. `None` means that a value has no form here, such as `infinity`
//! as a date, or an array of several dimensions.

use jiff::SignedDuration;
use jiff::civil::DateTime;

use super::decimal;
use super::types::{EPOCH, JSONB_VERSION, RANGE_ENDS, RANGE_IS_EMPTY};
use crate::{Bound, DataType, Date, Time, Value};

pub(super) fn from_bytes(mut bytes: &[u8], ty: &DataType) -> Option<Value> {
    let rest = &mut bytes;
    Some(match ty {
        DataType::Boolean => Value::Boolean(take::<1>(rest)? != [0]),
        DataType::Int16 => Value::Integer(i16::from_be_bytes(take(rest)?).into()),
        DataType::Int32 => Value::Integer(int32(rest)?.into()),
        DataType::Int64 => Value::Integer(int64(rest)?),
        DataType::Float32 => Value::Float(f32::from_be_bytes(take(rest)?).into()),
        DataType::Float64 => Value::Float(f64::from_be_bytes(take(rest)?)),
        DataType::Decimal => Value::Text(decimal::decode(rest)?),
        DataType::Text => Value::Text(str::from_utf8(rest).ok()?.to_owned()),
        DataType::Uuid => {
            let hex = format!("{:032x}", u128::from_be_bytes(take(rest)?));
            Value::Text(
                [0..8, 8..12, 12..16, 16..20, 20..32]
                    .map(|part| &hex[part])
                    .join("-"),
            )
        }
        DataType::Bytes | DataType::Json | DataType::Other => Value::Bytes(rest.to_vec()),
        DataType::Jsonb => Value::Bytes(rest.strip_prefix(&[JSONB_VERSION])?.to_vec()),
        DataType::Date => {
            let hours = i64::from(int32(rest)?) * 24;
            Value::Date(date(after_epoch(SignedDuration::from_hours(hours))?))
        }
        DataType::Time => {
            // `24:00:00` is not the beginning of a day.
            let moment = after_epoch(SignedDuration::from_micros(int64(rest)?));
            Value::Time(time(moment.filter(|moment| moment.date() == EPOCH.date())?))
        }
        DataType::DateTime => {
            let moment = after_epoch(SignedDuration::from_micros(int64(rest)?))?;
            Value::DateTime(date(moment), time(moment))
        }
        DataType::Interval => Value::Interval {
            micros: int64(rest)?,
            days: int32(rest)?,
            months: int32(rest)?,
        },
        DataType::Range(element) => Value::Range(Box::new(range(rest, element)?)),
        DataType::Array(element) => Value::Array(array(rest, element)?),
    })
}

pub(super) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn int32(rest: &mut &[u8]) -> Option<i32> {
    take(rest).map(i32::from_be_bytes)
}

fn int64(rest: &mut &[u8]) -> Option<i64> {
    take(rest).map(i64::from_be_bytes)
}

fn after_epoch(duration: SignedDuration) -> Option<DateTime> {
    EPOCH.checked_add(duration).ok()
}

fn date(moment: DateTime) -> Date {
    (moment.year().into(), moment.month() as u8, moment.day() as u8)
}

fn time(moment: DateTime) -> Time {
    let nanosecond = moment.subsec_nanosecond() as u32;
    (
        moment.hour() as u8,
        moment.minute() as u8,
        moment.second() as u8,
        nanosecond,
    )
}

/// Reads an element with its length, which is -1 for null.
fn element(rest: &mut &[u8], ty: &DataType) -> Option<Value> {
    match usize::try_from(int32(rest)?) {
        Ok(length) => from_bytes(rest.split_off(..length)?, ty),
        Err(_) => Some(Value::Null),
    }
}

fn array(rest: &mut &[u8], ty: &DataType) -> Option<Vec<Value>> {
    let dimensions = int32(rest)?;
    let _has_null = int32(rest)?;
    let _element_id = int32(rest)?;
    let (length, _first_index) = match dimensions {
        0 => (0, 0),
        1 => (int32(rest)?, int32(rest)?),
        _ => return None,
    };
    (0..length).map(|_| element(rest, ty)).collect()
}

fn range(rest: &mut &[u8], ty: &DataType) -> Option<[Bound; 2]> {
    let [flags] = take(rest)?;
    if flags & RANGE_IS_EMPTY != 0 {
        // The interface has no empty range, but `[0, 0)` is one.
        let zero = if *ty == DataType::Decimal {
            Value::Text("0".to_owned())
        } else {
            Value::Integer(0)
        };
        return Some([Some((zero.clone(), true)), Some((zero, false))]);
    }
    let [lower, upper] = RANGE_ENDS.map(|(inclusive, unbounded)| {
        if flags & unbounded != 0 {
            return Some(None);
        }
        Some(Some((element(rest, ty)?, flags & inclusive != 0)))
    });
    Some([lower?, upper?])
}
