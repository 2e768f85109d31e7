//! The types of Postgres that handlers can use, and constants of their binary forms. Pure.

use jiff::civil::DateTime;
use sqlx::TypeInfo as _;
use sqlx::postgres::{PgTypeInfo, PgTypeKind};

use crate::DataType;

/// The time from which dates and timestamps count.
pub(super) const EPOCH: DateTime = DateTime::constant(2000, 1, 1, 0, 0, 0, 0);
/// The first byte of a `jsonb`.
pub(super) const JSONB_VERSION: u8 = 1;
/// Flag of a range without values.
pub(super) const RANGE_IS_EMPTY: u8 = 0x01;
/// Flags of the lower and the upper end of a range: it is a part of the range, and there is none.
pub(super) const RANGE_ENDS: [(u8, u8); 2] = [(0x02, 0x08), (0x04, 0x10)];

/// Returns the type whose binary form a type has.
pub(super) fn data_type(ty: &PgTypeInfo) -> DataType {
    match ty.kind() {
        PgTypeKind::Domain(base) => return data_type(base),
        PgTypeKind::Enum(_) => return DataType::Text,
        PgTypeKind::Array(element) => return container(DataType::Array, element),
        PgTypeKind::Range(element) => return container(DataType::Range, element),
        _ => {}
    }
    match ty.name() {
        "BOOL" => DataType::Boolean,
        "INT2" => DataType::Int16,
        "INT4" => DataType::Int32,
        "INT8" => DataType::Int64,
        "FLOAT4" => DataType::Float32,
        "FLOAT8" => DataType::Float64,
        "NUMERIC" => DataType::Decimal,
        "TEXT" | "VARCHAR" | "CHAR" | "NAME" | "citext" => DataType::Text,
        "BYTEA" => DataType::Bytes,
        "UUID" => DataType::Uuid,
        "JSON" => DataType::Json,
        "JSONB" => DataType::Jsonb,
        "DATE" => DataType::Date,
        "TIME" => DataType::Time,
        "TIMESTAMP" | "TIMESTAMPTZ" => DataType::DateTime,
        "INTERVAL" => DataType::Interval,
        _ => DataType::Other,
    }
}

/// Returns the id of the elements of an array, which its binary form contains.
pub(super) fn element_id(ty: &PgTypeInfo) -> Option<u32> {
    match ty.kind() {
        PgTypeKind::Domain(base) => element_id(base),
        PgTypeKind::Array(element) => element.oid().map(|id| id.0),
        _ => None,
    }
}

/// Returns an array or a range. The interfaces have them only for numbers and texts.
fn container(create: fn(Box<DataType>) -> DataType, element: &PgTypeInfo) -> DataType {
    match data_type(element) {
        element @ (DataType::Int32 | DataType::Int64 | DataType::Decimal | DataType::Text) => {
            create(Box::new(element))
        }
        _ => DataType::Other,
    }
}
