//! Converts between a protobuf message and the value encoding by a plan, the [`Message`], without a tree of values.
//!
//! `binding` makes plans, `decode` reads protobuf by them, and `encode` writes it. Recursion follows the plan, so foreign
//! bytes cannot deepen it, except within the limit of `json`. Fields that the plan does not have are skipped.

mod decode;
mod encode;
mod json;

use std::fmt;

use cleave_protocol::encoding_layout::EncodingLayout;
use cleave_protocol::value::ValueError;

pub(crate) use decode::occurrences;
pub(crate) use json::Json;

/// The fields of a message, in the order of the value encoding.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) fields: Vec<Field>,
    /// Field numbers in ascending order, each with its index in `fields`.
    indexes: Vec<(u32, usize)>,
}

/// One value of the value encoding, and the protobuf fields that hold it.
#[derive(Debug)]
pub(crate) struct Field {
    /// Name in protobuf, for errors.
    pub(crate) name: String,
    pub(crate) shape: Shape,
}

#[derive(Debug)]
pub(crate) enum Shape {
    /// Without presence, a zero value is not written.
    Single {
        slot: Slot,
        has_presence: bool,
    },
    Optional(Slot),
    Repeated {
        slot: Slot,
        is_packed: bool,
    },
    /// The cases of a variant; `None` for one without a field.
    OneOf {
        cases: Vec<Option<Slot>>,
        is_optional: bool,
    },
    /// No field: the value is skipped when encoding, and is `zero` when decoding.
    Missing {
        layout: EncodingLayout,
        zero: Vec<u8>,
    },
}

/// A protobuf field.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) number: u32,
    pub(crate) value: Value,
}

#[derive(Debug)]
pub(crate) enum Value {
    Bool,
    Integer(Integer, Encoding),
    F32,
    F64,
    Char,
    String,
    Bytes,
    /// A message that stays in its encoding, as `list<u8>`.
    Encoded,
    /// A message as a `bool`, which is true whatever it contains.
    Present,
    /// A message as JSON text.
    Json(Json),
    Enum {
        /// The number of each case, if it has one.
        numbers: Vec<Option<i32>>,
        /// The case for all other numbers.
        other: Option<usize>,
        /// The number of a field that is not set. In proto2, it need not be 0.
        unset: i32,
    },
    /// A message with a `bool` for each flag.
    Flags(Message),
    Message(Message),
}

/// The range of an integer type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Integer {
    pub(crate) bits: u32,
    pub(crate) is_signed: bool,
}

/// An integer type of protobuf.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Encoding {
    Varint(Integer),
    ZigZag(Integer),
    Fixed(Integer),
}

impl Encoding {
    /// Returns true if a value that fits both types has the same bytes in them.
    pub(crate) fn is_compatible_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Varint(_), Self::Varint(_)) | (Self::ZigZag(_), Self::ZigZag(_)) => true,
            (Self::Fixed(one), Self::Fixed(other)) => one.bits == other.bits,
            _ => false,
        }
    }
}

/// Wire types of protobuf.
const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const DELIMITED: u8 = 2;
const GROUP_START: u8 = 3;
const GROUP_END: u8 = 4;
const FIXED_32: u8 = 5;

impl Message {
    pub(crate) fn new(fields: Vec<Field>) -> Self {
        let mut indexes = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            let slots = field.shape.slots().into_iter().flatten();
            indexes.extend(slots.map(|slot| (slot.number, index)));
        }
        indexes.sort_unstable();
        Self { fields, indexes }
    }
}

impl Shape {
    /// Returns the protobuf field of the value, or that of each case.
    pub(crate) fn slots(&self) -> Vec<Option<&Slot>> {
        match self {
            Self::Single { slot, .. } | Self::Optional(slot) | Self::Repeated { slot, .. } => {
                vec![Some(slot)]
            }
            Self::OneOf { cases, .. } => cases.iter().map(Option::as_ref).collect(),
            Self::Missing { .. } => Vec::new(),
        }
    }

    /// Returns the protobuf fields. Their numbers must stay.
    pub(crate) fn slots_mut(&mut self) -> Vec<&mut Slot> {
        match self {
            Self::Single { slot, .. } | Self::Optional(slot) | Self::Repeated { slot, .. } => vec![slot],
            Self::OneOf { cases, .. } => cases.iter_mut().flatten().collect(),
            Self::Missing { .. } => Vec::new(),
        }
    }
}

impl Value {
    fn wire_type(&self) -> u8 {
        match self {
            Self::F32 | Self::Integer(_, Encoding::Fixed(Integer { bits: 32, .. })) => FIXED_32,
            Self::F64 | Self::Integer(_, Encoding::Fixed(_)) => FIXED_64,
            Self::Bool | Self::Integer(..) | Self::Enum { .. } => VARINT,
            _ => DELIMITED,
        }
    }
}

impl Integer {
    const BOOL: Self = Self {
        bits: 1,
        is_signed: false,
    };
    const INT_32: Self = Self {
        bits: 32,
        is_signed: true,
    };

    fn check(self, value: i128) -> Result<i128, Error> {
        let (min, max) = if self.is_signed {
            (-1 << (self.bits - 1), (1 << (self.bits - 1)) - 1)
        } else {
            (0, (1 << self.bits) - 1)
        };
        if (min..=max).contains(&value) {
            return Ok(value);
        }
        Err(Error::new(format!("{value} is not between {min} and {max}")))
    }
}

/// A value that the other side cannot represent, or malformed bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Names of the fields that lead to the value.
    fields: Vec<String>,
    reason: String,
}

impl Error {
    fn new(reason: impl Into<String>) -> Self {
        Self {
            fields: Vec::new(),
            reason: reason.into(),
        }
    }

    fn within(mut self, field: &Field) -> Self {
        self.fields.insert(0, field.name.clone());
        self
    }
}

impl From<ValueError> for Error {
    fn from(error: ValueError) -> Self {
        Self::new(error.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.fields.is_empty() {
            write!(out, "field `{}`: ", self.fields.join("."))?;
        }
        out.write_str(&self.reason)
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
pub(crate) mod tests;
