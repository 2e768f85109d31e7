//! `Value` and `Rows`: parameters and results, independent of the database and of the guest's interface.

use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_protocol::limits::format_size;

use crate::Error;

/// What each value adds to the size of a result besides its content, so that empty values are limited too.
const VALUE_OVERHEAD_BYTES: u64 = 16;

/// Year, month and day.
pub type Date = (i32, u8, u8);
/// Hour, minute, second and nanosecond.
pub type Time = (u8, u8, u8, u32);
/// An end of a range, and true if it is a part of the range. `None` if the range has no such end.
pub type Bound = Option<(Value, bool)>;

/// A parameter, or a value of a result. SQLite has only the first five.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Integer(i64),
    Float(f64),
    /// Also a UUID or a decimal number.
    Text(String),
    /// Also JSON, or the binary form of an unknown type.
    Bytes(Vec<u8>),
    Boolean(bool),
    Date(Date),
    Time(Time),
    /// In UTC, if the type has a time zone.
    DateTime(Date, Time),
    /// Seconds since the Unix epoch. Only a parameter.
    UnixTime(i64),
    Interval {
        micros: i64,
        days: i32,
        months: i32,
    },
    Range(Box<[Bound; 2]>),
    Array(Vec<Value>),
}

impl Value {
    /// Returns the size of the content in bytes. A number counts as 8.
    pub fn size(&self) -> u64 {
        match self {
            Self::Null => 0,
            Self::Text(text) => text.len() as u64,
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Array(values) => values.iter().map(Self::size).sum(),
            Self::Range(bounds) => bounds.iter().flatten().map(|(value, _)| value.size()).sum(),
            _ => 8,
        }
    }
}

/// The type of a column or a parameter in Postgres.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataType {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Decimal,
    Text,
    Bytes,
    Uuid,
    Json,
    Jsonb,
    Date,
    Time,
    DateTime,
    Interval,
    Range(Box<DataType>),
    Array(Box<DataType>),
    Other,
}

/// A column of a result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// [`DataType::Other`] in SQLite, where each value has its own type.
    pub data_type: DataType,
    /// The database's name for the type.
    pub type_name: String,
}

/// The result of a statement.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rows {
    pub columns: Vec<Column>,
    pub rows: Vec<Vec<Value>>,
    /// The number of rows that the statement has changed.
    pub changes: u64,
    /// The id of the last row that the session has inserted into SQLite.
    pub last_insert_id: i64,
}

/// Counts the values of a result while they arrive.
pub(crate) struct ResultLimit<'s> {
    settings: &'s DatabaseSettings,
    bytes: u64,
}

impl<'s> ResultLimit<'s> {
    pub(crate) fn new(settings: &'s DatabaseSettings) -> Self {
        Self { settings, bytes: 0 }
    }

    pub(crate) fn add(&mut self, bytes: u64) -> Result<(), Error> {
        self.bytes += VALUE_OVERHEAD_BYTES + bytes;
        if self.bytes > self.settings.result_bytes_max {
            return Err(self.exceeded("the result of a statement"));
        }
        Ok(())
    }

    pub(crate) fn exceeded(&self, what: &str) -> Error {
        Error::TooLarge(format!(
            "{what} is larger than {}; use less at a time, or increase `result_size` in [database.{}]",
            format_size(self.settings.result_bytes_max),
            self.settings.name
        ))
    }
}
