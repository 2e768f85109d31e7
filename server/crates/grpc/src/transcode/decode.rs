//! Protobuf → the value encoding.
//!
//! Fields can come in any order and several times. So a message is read twice: first to find the bytes of each field,
//! then field by field. As in all protobuf libraries, the last value counts, and messages are merged.

use std::borrow::Cow;
use std::ops::Range;

use cleave_protocol::frame::BODY_BYTES_MAX;
use cleave_protocol::value::{Reader, put_bytes, put_leb, put_sleb};

use super::{
    DELIMITED, Encoding, Error, FIXED_32, FIXED_64, GROUP_END, GROUP_START, Integer, Message, Shape, Slot,
    VARINT, Value,
};

pub(super) const OTHER_TYPE: &str = "the value has another type; both sides need the same `.proto` file";

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub(super) struct Record<'b> {
    pub(super) number: u32,
    wire_type: u8,
    /// The value, without the length of a delimited one.
    pub(super) bytes: &'b [u8],
}

/// The part of a message that has all occurrences of a field. Of a `oneof`, only the last case counts.
#[derive(Clone, Default)]
struct Found {
    number: u32,
    range: Range<usize>,
}

struct Decoder<'o> {
    out: &'o mut Vec<u8>,
    /// The fields of the messages that are being read, the innermost last.
    found: Vec<Found>,
}

impl Message {
    /// Appends the value of a message.
    pub(crate) fn decode(&self, message: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        out.reserve(message.len());
        let found = Vec::new();
        Decoder { out, found }.message(self, message)
    }
}

impl Decoder<'_> {
    fn message(&mut self, message: &Message, bytes: &[u8]) -> Result<(), Error> {
        let base = self.found.len();
        self.found.resize(base + message.fields.len(), Found::default());
        let mut reader = Reader::new(bytes);
        while !reader.rest().is_empty() {
            let start = bytes.len() - reader.rest().len();
            let number = read_record(&mut reader)?.number;
            if let Ok(at) = message
                .indexes
                .binary_search_by_key(&number, |(number, _)| *number)
            {
                let found = &mut self.found[base + message.indexes[at].1];
                let start = if found.number == number { found.range.start } else { start };
                let range = start..bytes.len() - reader.rest().len();
                *found = Found { number, range };
            }
        }
        for (index, field) in message.fields.iter().enumerate() {
            let Found { number, range } = self.found[base + index].clone();
            self.field(&field.shape, number, &bytes[range])
                .map_err(|error| error.within(field))?;
        }
        self.found.truncate(base);
        // An empty message stands for all its zero values, so the output can be much longer than the input.
        if self.out.len() > BODY_BYTES_MAX {
            return Err(Error::new(format!(
                "the values need more than {BODY_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    /// Writes the value of the field `number`, which is 0 if the message does not have it.
    fn field(&mut self, shape: &Shape, number: u32, bytes: &[u8]) -> Result<(), Error> {
        if matches!(
            shape,
            Shape::Optional(_)
                | Shape::OneOf {
                    is_optional: true,
                    ..
                }
        ) {
            self.out.push(u8::from(number != 0));
            if number == 0 {
                return Ok(());
            }
        }
        match shape {
            Shape::Single { slot, .. } | Shape::Optional(slot) => self.single(slot, bytes),
            Shape::Repeated { slot, .. } => {
                let mut count = 0;
                for_each_element(slot, bytes, |_| {
                    count += 1;
                    Ok(())
                })?;
                put_leb(self.out, count);
                for_each_element(slot, bytes, |element| self.value(&slot.value, element))
            }
            Shape::OneOf { cases, .. } => {
                let case = cases.iter().enumerate().find_map(|(case, slot)| {
                    Some((case, slot.as_ref().filter(|slot| slot.number == number)?))
                });
                let (case, slot) = case.ok_or_else(|| Error::new("no known field of the `oneof` is set"))?;
                put_leb(self.out, case as u64);
                self.single(slot, bytes)
            }
            Shape::Missing { zero, .. } => {
                self.out.extend(zero);
                Ok(())
            }
        }
    }

    fn single(&mut self, slot: &Slot, bytes: &[u8]) -> Result<(), Error> {
        let is_merged = matches!(
            slot.value,
            Value::Message(_) | Value::Flags(_) | Value::Encoded | Value::Json(_)
        );
        let mut value = Cow::Borrowed(match slot.value.wire_type() {
            DELIMITED => &[][..],
            _ if matches!(slot.value, Value::Enum { .. }) => &[],
            _ => &[0; 8],
        });
        for_each_record(slot.number, bytes, |record| {
            check_wire_type(record, &slot.value)?;
            if is_merged && !value.is_empty() {
                value.to_mut().extend(record.bytes);
            } else {
                value = Cow::Borrowed(record.bytes);
            }
            Ok(())
        })?;
        self.value(&slot.value, &value)
    }

    fn value(&mut self, value: &Value, bytes: &[u8]) -> Result<(), Error> {
        let mut reader = Reader::new(bytes);
        let text = || str::from_utf8(bytes).map_err(|_| Error::new("the text is not UTF-8"));
        match value {
            Value::Bool => self
                .out
                .push(read_integer(Encoding::Varint(Integer::BOOL), &mut reader)? as u8),
            Value::Integer(integer, encoding) => {
                match (integer.check(read_integer(*encoding, &mut reader)?)?, *integer) {
                    (value, Integer { bits: 8, .. }) => self.out.push(value as u8),
                    (value, Integer { is_signed: true, .. }) => put_sleb(self.out, value as i64),
                    (value, _) => put_leb(self.out, value as u64),
                }
            }
            Value::F32 => self.out.extend(reader.array::<4>()?),
            Value::F64 => self.out.extend(reader.array::<8>()?),
            Value::Char if text()?.chars().take(2).count() == 1 => self.out.extend(bytes),
            Value::Char => return Err(Error::new("the string must have exactly one character")),
            Value::String => put_bytes(self.out, text()?.as_bytes()),
            Value::Bytes | Value::Encoded => put_bytes(self.out, bytes),
            Value::Present => self.out.push(1),
            Value::Json(kind) => put_bytes(self.out, kind.decode(bytes)?.as_bytes()),
            Value::Enum {
                numbers,
                other,
                unset,
            } => {
                let number = if bytes.is_empty() {
                    *unset
                } else {
                    read_integer(Encoding::Varint(Integer::INT_32), &mut reader)? as i32
                };
                let case = numbers.iter().position(|known| *known == Some(number)).or(*other);
                let unknown = || {
                    Error::new(format!(
                        "the enum is not set to a known value, but to {number}; a case `unrecognized` in the WIT would take it"
                    ))
                };
                put_leb(self.out, case.ok_or_else(unknown)? as u64);
            }
            Value::Flags(message) => {
                let mut flags = Vec::new();
                message.decode(bytes, &mut flags)?;
                let byte = |flags: &[u8]| flags.iter().rev().fold(0_u8, |byte, flag| byte << 1 | flag);
                self.out.extend(flags.chunks(8).map(byte));
            }
            Value::Message(message) => self.message(message, bytes)?,
        }
        Ok(())
    }
}

/// Reads an integer. Protobuf libraries drop the bits that the field's type does not have, which gives another number.
fn read_integer(encoding: Encoding, reader: &mut Reader<'_>) -> Result<i128, Error> {
    let (bits, range) = match encoding {
        Encoding::Varint(range) => (reader.leb()?, range),
        Encoding::ZigZag(range) => {
            let bits = reader.leb()?;
            (bits >> 1 ^ (bits & 1).wrapping_neg(), range)
        }
        Encoding::Fixed(range @ Integer::INT_32) => (i32::from_le_bytes(reader.array()?) as u64, range),
        Encoding::Fixed(range @ Integer { bits: 32, .. }) => {
            (u32::from_le_bytes(reader.array()?).into(), range)
        }
        Encoding::Fixed(range) => (u64::from_le_bytes(reader.array()?), range),
    };

    let value = if range.is_signed { (bits as i64).into() } else { bits.into() };
    range.check(value).map_err(|_| Error::new(OTHER_TYPE))
}

/// Visits the elements of a repeated field. Numbers can be packed or not, whatever the descriptor says.
fn for_each_element<'b>(
    slot: &Slot,
    bytes: &'b [u8],
    mut visit: impl FnMut(&'b [u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let wire_type = slot.value.wire_type();
    for_each_record(slot.number, bytes, |record| {
        if record.wire_type != DELIMITED || wire_type == DELIMITED {
            check_wire_type(record, &slot.value)?;
            return visit(record.bytes);
        }
        let mut packed = Reader::new(record.bytes);
        while !packed.rest().is_empty() {
            visit(read_value(wire_type, &mut packed)?)?;
        }
        Ok(())
    })
}

/// Returns the bytes of each occurrence of a field.
pub(crate) fn occurrences(number: u32, message: &[u8]) -> Result<Vec<&[u8]>, Error> {
    let mut all = Vec::new();
    for_each_record(number, message, |record| {
        all.push(record.bytes);
        Ok(())
    })?;
    Ok(all)
}

fn for_each_record<'b>(
    number: u32,
    bytes: &'b [u8],
    mut visit: impl FnMut(Record<'b>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut reader = Reader::new(bytes);
    while !reader.rest().is_empty() {
        let record = read_record(&mut reader)?;
        if record.number == number {
            visit(record)?;
        }
    }
    Ok(())
}

fn check_wire_type(record: Record<'_>, value: &Value) -> Result<(), Error> {
    if record.wire_type == value.wire_type() {
        return Ok(());
    }
    Err(Error::new(OTHER_TYPE))
}

/// Reads a field. A group, which no plan has, is skipped as a whole.
pub(super) fn read_record<'b>(reader: &mut Reader<'b>) -> Result<Record<'b>, Error> {
    let (number, wire_type) = read_tag(reader)?;
    let mut groups = usize::from(wire_type == GROUP_START);
    let bytes = if groups == 0 { read_value(wire_type, reader)? } else { &[] };
    while groups > 0 {
        match read_tag(reader)?.1 {
            GROUP_START => groups += 1,
            GROUP_END => groups -= 1,
            inner => _ = read_value(inner, reader)?,
        }
    }
    Ok(Record {
        number,
        wire_type,
        bytes,
    })
}

fn read_tag(reader: &mut Reader<'_>) -> Result<(u32, u8), Error> {
    match reader.unsigned::<u32>()? {
        0..8 => Err(Error::new("a field has the number 0")),
        tag => Ok((tag >> 3, (tag & 7) as u8)),
    }
}

fn read_value<'b>(wire_type: u8, reader: &mut Reader<'b>) -> Result<&'b [u8], Error> {
    let start = reader.rest();
    Ok(match wire_type {
        VARINT => reader
            .leb()
            .map(|_| &start[..start.len() - reader.rest().len()])?,
        FIXED_64 => reader.take(8)?,
        DELIMITED => reader.bytes()?,
        FIXED_32 => reader.take(4)?,
        _ => return Err(Error::new("a field has an unknown wire type")),
    })
}
