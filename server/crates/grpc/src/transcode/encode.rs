//! The value encoding → protobuf.

use cleave_protocol::value::{Reader, put_bytes, put_leb};

use super::{DELIMITED, Encoding, Error, Integer, Message, Shape, Slot, Value};

impl Message {
    /// Appends the message for `value`, which has exactly its fields.
    pub(crate) fn encode(&self, value: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        let mut reader = Reader::new(value);
        out.reserve(value.len() + value.len() / 4);
        self.write(&mut reader, out)?;
        Ok(reader.finish()?)
    }

    fn write(&self, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
        self.fields
            .iter()
            .try_for_each(|field| write_field(&field.shape, reader, out).map_err(|error| error.within(field)))
    }
}

fn write_field(shape: &Shape, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
    match shape {
        Shape::Single { slot, has_presence } => {
            let start = out.len();
            let value = write_slot(slot, reader, out)?;
            // Zero, false and empty texts have only zeros, and nothing else has.
            if !has_presence && out[value..].iter().all(|byte| *byte == 0) {
                out.truncate(start);
            }
        }
        Shape::Optional(slot) => {
            if reader.bool()? {
                write_slot(slot, reader, out)?;
            }
        }
        Shape::Repeated { slot, is_packed } => match reader.count(1)? {
            count @ 1.. if *is_packed => {
                write_tag(slot.number, DELIMITED, out);
                delimited(out, |out| {
                    (0..count).try_for_each(|_| write_value(&slot.value, reader, out))
                })?;
            }
            count => (0..count).try_for_each(|_| write_slot(slot, reader, out).map(drop))?,
        },
        Shape::OneOf { cases, is_optional } => {
            if !is_optional || reader.bool()? {
                let slot = cases[reader.discriminant(cases.len())?].as_ref();
                write_slot(slot.ok_or_else(ignored_case)?, reader, out)?;
            }
        }
        Shape::Missing { layout, .. } => layout.skip(reader)?,
    }
    Ok(())
}

/// Writes a field. Returns the position of its value.
fn write_slot(slot: &Slot, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<usize, Error> {
    write_tag(slot.number, slot.value.wire_type(), out);
    let start = out.len();
    write_value(&slot.value, reader, out).map(|()| start)
}

fn write_tag(number: u32, wire_type: u8, out: &mut Vec<u8>) {
    put_leb(out, u64::from(number) << 3 | u64::from(wire_type));
}

fn write_value(value: &Value, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
    match value {
        Value::Bool => out.push(reader.bool()?.into()),
        Value::Integer(integer, encoding) => write_integer(read_integer(*integer, reader)?, *encoding, out)?,
        Value::F32 => out.extend(reader.array::<4>()?),
        Value::F64 => out.extend(reader.array::<8>()?),
        Value::Char => put_bytes(out, reader.char()?.encode_utf8(&mut [0; 4]).as_bytes()),
        // The runtime has checked that strings are UTF-8.
        Value::String | Value::Bytes | Value::Encoded => put_bytes(out, reader.bytes()?),
        Value::Present => reader.bool().map(|_| out.push(0))?,
        Value::Json(kind) => delimited(out, |out| kind.encode(reader.bytes()?, out))?,
        Value::Enum { numbers, .. } => {
            let number = numbers[reader.discriminant(numbers.len())?].ok_or_else(ignored_case)?;
            put_leb(out, i64::from(number) as u64);
        }
        Value::Flags(message) => {
            let count = message.fields.len();
            let bits = reader.take(count.div_ceil(8))?;
            let flags: Vec<u8> = (0..count)
                .map(|index| bits[index / 8] >> (index % 8) & 1)
                .collect();
            delimited(out, |out| message.encode(&flags, out))?;
        }
        Value::Message(message) => delimited(out, |out| message.write(reader, out))?,
    }
    Ok(())
}

fn read_integer(integer: Integer, reader: &mut Reader<'_>) -> Result<i128, Error> {
    Ok(match (integer.bits, integer.is_signed) {
        (8, false) => reader.byte()?.into(),
        (8, true) => (reader.byte()? as i8).into(),
        (_, false) => reader.leb()?.into(),
        (_, true) => reader.sleb()?.into(),
    })
}

fn write_integer(value: i128, encoding: Encoding, out: &mut Vec<u8>) -> Result<(), Error> {
    match encoding {
        Encoding::Varint(range) => put_leb(out, range.check(value)? as u64),
        Encoding::ZigZag(range) => put_leb(out, (range.check(value)? << 1 ^ value >> 127) as u64),
        Encoding::Fixed(range) => out.extend(&range.check(value)?.to_le_bytes()[..range.bits as usize / 8]),
    }
    Ok(())
}

/// Writes content behind its length. The content is moved only if its length needs more than one byte.
fn delimited(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>) -> Result<(), Error> {
    out.push(0);
    let start = out.len();
    write(out)?;
    let length = out.len() - start;
    if length < 0x80 {
        out[start - 1] = length as u8;
    } else {
        let mut prefix = Vec::new();
        put_leb(&mut prefix, length as u64);
        out.splice(start - 1..start, prefix);
    }
    Ok(())
}

fn ignored_case() -> Error {
    Error::new("the `.proto` file does not have this case")
}
