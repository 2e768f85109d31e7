//! `Value`: the encoding of Rust types that stand for types of WIT.
//!
//! A record or a variant gets it from [`impl_value!`](crate::impl_value).

use bytes::Bytes;

use super::{Reader, ValueError, put_bytes, put_leb, put_option, put_sleb, put_str};

/// A type with a value encoding. It can borrow from the encoded bytes for `'a`.
pub trait Value<'a>: Sized {
    /// Appends the value.
    fn write(&self, out: &mut Vec<u8>);

    /// Reads the next value.
    fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError>;

    /// Encodes the value into a new buffer, which starts with `capacity` bytes of room.
    fn to_bytes(&self, capacity: usize) -> Bytes {
        let mut out = Vec::with_capacity(capacity);
        self.write(&mut out);
        out.into()
    }

    /// Decodes a value that takes all of `bytes`.
    fn from_bytes(bytes: &'a [u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(bytes);
        let value = Self::read(&mut reader)?;
        reader.finish()?;
        Ok(value)
    }
}

/// Implements [`Value`] for a record with its fields in the order of the encoding, or for a variant with the
/// discriminants of its cases. A missing field or case does not compile. `Value`, `Reader` and `ValueError` must be in
/// scope.
#[macro_export]
macro_rules! impl_value {
    (record $type:ty { $($field:ident),* $(,)? }) => {
        impl<'a> Value<'a> for $type {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }

            fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError> {
                Ok(Self { $($field: reader.value()?),* })
            }
        }
    };
    (variant $type:ty { $($discriminant:literal => $case:ident $(($payload:ident))?,)* }) => {
        impl<'a> Value<'a> for $type {
            fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$case $(($payload))? => {
                        $crate::value::put_leb(out, $discriminant);
                        $($payload.write(out);)?
                    })*
                }
            }

            fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError> {
                match reader.unsigned::<usize>()? {
                    $($discriminant => {
                        $(let $payload = reader.value()?;)?
                        Ok(Self::$case $(($payload))?)
                    })*
                    _ => Err(ValueError::InvalidDiscriminant),
                }
            }
        }
    };
}

/// Implements [`Value`] with a function that writes and one that reads.
macro_rules! primitive {
    ($type:ty, $write:expr, $read:expr) => {
        impl<'a> Value<'a> for $type {
            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                let write: fn(&mut Vec<u8>, &Self) = $write;
                write(out, self);
            }

            #[inline]
            fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError> {
                let read: fn(&mut Reader<'a>) -> _ = $read;
                read(reader)
            }
        }
    };
}

primitive!((), |_, ()| {}, |_| Ok(()));
primitive!(bool, |out, flag| out.push(u8::from(*flag)), Reader::bool);
primitive!(
    u32,
    |out, number| put_leb(out, u64::from(*number)),
    Reader::unsigned
);
primitive!(u64, |out, number| put_leb(out, *number), Reader::leb);
primitive!(
    i32,
    |out, number| put_sleb(out, i64::from(*number)),
    Reader::signed
);
primitive!(i64, |out, number| put_sleb(out, *number), Reader::sleb);
primitive!(&'a str, |out, text| put_str(out, text), Reader::str);
primitive!(String, |out, text| put_str(out, text), Reader::string);
primitive!(&'a [u8], |out, bytes| put_bytes(out, bytes), Reader::bytes);
primitive!(Bytes, |out, bytes| put_bytes(out, bytes), |reader| reader
    .bytes()
    .map(Bytes::copy_from_slice));

impl<'a, T: Value<'a>> Value<'a> for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        put_option(out, self.as_ref(), |out, value| value.write(out));
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError> {
        reader.option(T::read)
    }
}

/// Elements must take at least one byte each, see [`Reader::list`].
impl<'a, T: Value<'a>> Value<'a> for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        put_leb(out, self.len() as u64);
        for element in self {
            element.write(out);
        }
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError> {
        reader.list(T::read)
    }
}

impl<'a, T: Value<'a>, E: Value<'a>> Value<'a> for Result<T, E> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_err().write(out);
        match self {
            Ok(value) => value.write(out),
            Err(error) => error.write(out),
        }
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError> {
        match reader.discriminant(2)? {
            0 => reader.value().map(Ok),
            _ => reader.value().map(Err),
        }
    }
}

impl<'a, A: Value<'a>, B: Value<'a>> Value<'a> for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, ValueError> {
        Ok((reader.value()?, reader.value()?))
    }
}
