//! Value encoding of the component model, used for arguments and results in memory and on the wire.
//!
//! It is specified in `design/mvp/Binary.md` of `WebAssembly/component-model` (value definitions) and is also that of
//! wRPC.
//!
//! - `bool`, `u8` and `s8`: one byte; other integers: LEB128, signed ones SLEB128
//! - floats: little-endian; `char`: UTF-8
//! - `string` and `list`: LEB128 count and elements; records and tuples: their fields
//! - variants, enums, options and results: LEB128 discriminant and payload; flags: `ceil(n / 8)` bytes
//!
//! Reading never indexes, never recurses and never allocates by an unchecked length.

#![deny(clippy::indexing_slicing)]

mod typed;

use bytes::BufMut;

pub use typed::Value;

/// Error of decoding a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The bytes end within a value.
    #[error("the bytes end within a value")]
    UnexpectedEnd,
    /// A LEB128 integer is too long or out of range for its type.
    #[error("an integer does not fit its type")]
    IntegerOutOfRange,
    /// The discriminant of a boolean, option, result or variant does not exist.
    #[error("a discriminant has no matching case")]
    InvalidDiscriminant,
    /// A string is not UTF-8, or a character is invalid.
    #[error("text is not UTF-8")]
    InvalidUtf8,
    /// A flag is set that the type does not have.
    #[error("a flag is set that the type does not have")]
    UnknownFlag,
    /// There are bytes after the last value.
    #[error("there are bytes after the last value")]
    TrailingBytes,
}

/// Appends an unsigned LEB128 integer in its shortest form.
#[inline]
pub fn put_leb(out: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Appends a signed LEB128 integer in its shortest form.
#[inline]
pub fn put_sleb(out: &mut impl BufMut, mut value: i64) {
    loop {
        let byte = (value & 0x7f) as u8;
        value >>= 7;
        if (value == 0 && byte & 0x40 == 0) || (value == -1 && byte & 0x40 != 0) {
            out.put_u8(byte);
            return;
        }
        out.put_u8(byte | 0x80);
    }
}

/// Appends a `list<u8>`: a count and the bytes.
#[inline]
pub fn put_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    put_leb(out, bytes.len() as u64);
    out.put_slice(bytes);
}

/// Appends a `string`.
pub fn put_str(out: &mut impl BufMut, text: &str) {
    put_bytes(out, text.as_bytes());
}

/// Appends a `char`.
pub fn put_char(out: &mut impl BufMut, value: char) {
    out.put_slice(value.encode_utf8(&mut [0; 4]).as_bytes());
}

/// Appends an `option`. `some` writes the payload.
pub fn put_option<B: BufMut, T>(out: &mut B, value: Option<T>, some: impl FnOnce(&mut B, T)) {
    out.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        some(out, value);
    }
}

/// Reads consecutive values.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Returns the unread bytes.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Fails if there are unread bytes.
    #[inline]
    pub fn finish(self) -> Result<(), ValueError> {
        if self.rest.is_empty() { Ok(()) } else { Err(ValueError::TrailingBytes) }
    }

    /// Reads a value of any type.
    pub fn value<T: Value<'a>>(&mut self) -> Result<T, ValueError> {
        T::read(self)
    }

    /// Reads the next `count` bytes.
    #[inline]
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], ValueError> {
        let (bytes, rest) = self
            .rest
            .split_at_checked(count)
            .ok_or(ValueError::UnexpectedEnd)?;
        self.rest = rest;
        Ok(bytes)
    }

    /// Reads the next `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], ValueError> {
        let (bytes, rest) = self
            .rest
            .split_first_chunk::<N>()
            .ok_or(ValueError::UnexpectedEnd)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads one byte.
    #[inline]
    pub fn byte(&mut self) -> Result<u8, ValueError> {
        let (byte, rest) = self.rest.split_first().ok_or(ValueError::UnexpectedEnd)?;
        self.rest = rest;
        Ok(*byte)
    }

    /// Reads a `bool`.
    #[inline]
    pub fn bool(&mut self) -> Result<bool, ValueError> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(ValueError::InvalidDiscriminant),
        }
    }

    /// Reads an unsigned LEB128 integer of at most 64 bits.
    #[inline]
    pub fn leb(&mut self) -> Result<u64, ValueError> {
        // Fast path: most lengths, discriminants and small numbers take one byte.
        if let Some((byte, rest)) = self.rest.split_first()
            && *byte < 0x80
        {
            self.rest = rest;
            return Ok(u64::from(*byte));
        }
        self.leb_multi_byte()
    }

    fn leb_multi_byte(&mut self) -> Result<u64, ValueError> {
        let start = self.rest;
        let value = self.leb_truncated()?;
        // The tenth byte has room for one bit.
        if start.len() - self.rest.len() == 10 && start.get(9).is_some_and(|byte| *byte > 1) {
            return Err(ValueError::IntegerOutOfRange);
        }
        Ok(value)
    }

    /// Reads an unsigned LEB128 integer of at most ten bytes, and returns its low 64 bits.
    #[inline]
    pub fn leb_truncated(&mut self) -> Result<u64, ValueError> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(ValueError::IntegerOutOfRange)
    }

    /// Reads an unsigned LEB128 integer that fits into `T`.
    #[inline]
    pub fn unsigned<T: TryFrom<u64>>(&mut self) -> Result<T, ValueError> {
        T::try_from(self.leb()?).map_err(|_| ValueError::IntegerOutOfRange)
    }

    /// Reads a signed LEB128 integer of at most 64 bits.
    #[inline]
    pub fn sleb(&mut self) -> Result<i64, ValueError> {
        let mut value = 0_i64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = i64::from(byte & 0x7f);
            if shift == 63 && bits != 0 && bits != 0x7f {
                return Err(ValueError::IntegerOutOfRange);
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                let used = shift + 7;
                let signed = byte & 0x40 != 0 && used < 64;
                return Ok(if signed { value | (-1 << used) } else { value });
            }
        }
        Err(ValueError::IntegerOutOfRange)
    }

    /// Reads a signed LEB128 integer that fits into `T`.
    #[inline]
    pub fn signed<T: TryFrom<i64>>(&mut self) -> Result<T, ValueError> {
        T::try_from(self.sleb()?).map_err(|_| ValueError::IntegerOutOfRange)
    }

    /// Reads the number of elements, each of which takes at least `bytes_min` bytes. Fails if the unread bytes are too
    /// few.
    #[inline]
    pub fn count(&mut self, bytes_min: usize) -> Result<usize, ValueError> {
        let count: usize = self.unsigned()?;
        let fits = count
            .checked_mul(bytes_min)
            .is_some_and(|bytes| bytes <= self.rest.len());
        if fits { Ok(count) } else { Err(ValueError::UnexpectedEnd) }
    }

    /// Reads a `list<u8>`.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], ValueError> {
        let count = self.count(1)?;
        self.take(count)
    }

    /// Reads a `string`.
    pub fn str(&mut self) -> Result<&'a str, ValueError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| ValueError::InvalidUtf8)
    }

    /// Reads a `string` and copies it.
    pub fn string(&mut self) -> Result<String, ValueError> {
        self.str().map(str::to_owned)
    }

    /// Reads an `option`. `some` reads the payload.
    pub fn option<T>(
        &mut self,
        some: impl FnOnce(&mut Self) -> Result<T, ValueError>,
    ) -> Result<Option<T>, ValueError> {
        match self.discriminant(2)? {
            0 => Ok(None),
            _ => some(self).map(Some),
        }
    }

    /// Reads a `list` of elements that take at least one byte each.
    pub fn list<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, ValueError>,
    ) -> Result<Vec<T>, ValueError> {
        let count = self.count(1)?;
        (0..count).map(|_| element(self)).collect()
    }

    /// Reads a `char`.
    pub fn char(&mut self) -> Result<char, ValueError> {
        let first = *self.rest.first().ok_or(ValueError::UnexpectedEnd)?;
        let length = match first {
            0x00..=0x7f => 1,
            0xc2..=0xdf => 2,
            0xe0..=0xef => 3,
            0xf0..=0xf4 => 4,
            _ => return Err(ValueError::InvalidUtf8),
        };
        let text = std::str::from_utf8(self.take(length)?).map_err(|_| ValueError::InvalidUtf8)?;
        text.chars().next().ok_or(ValueError::InvalidUtf8)
    }

    /// Reads the discriminant of a type with `cases` cases.
    #[inline]
    pub fn discriminant(&mut self, cases: usize) -> Result<usize, ValueError> {
        let case: usize = self.unsigned()?;
        if case < cases { Ok(case) } else { Err(ValueError::InvalidDiscriminant) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn leb(value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        put_leb(&mut out, value);
        out
    }

    fn sleb(value: i64) -> Vec<u8> {
        let mut out = Vec::new();
        put_sleb(&mut out, value);
        out
    }

    #[test]
    fn golden_integers() {
        assert_eq!(leb(0), [0]);
        assert_eq!(leb(127), [127]);
        assert_eq!(leb(128), [0x80, 1]);
        assert_eq!(leb(624_485), [0xe5, 0x8e, 0x26]);
        assert_eq!(sleb(-1), [0x7f]);
        assert_eq!(sleb(63), [0x3f]);
        assert_eq!(sleb(64), [0xc0, 0]);
        assert_eq!(sleb(-64), [0x40]);
        assert_eq!(sleb(-123_456), [0xc0, 0xbb, 0x78]);
    }

    #[test]
    fn rejects_out_of_range_values() {
        assert_eq!(
            Reader::new(&leb(256)).unsigned::<u8>(),
            Err(ValueError::IntegerOutOfRange)
        );
        assert_eq!(
            Reader::new(&sleb(-129)).signed::<i8>(),
            Err(ValueError::IntegerOutOfRange)
        );
        assert_eq!(Reader::new(&[0xff; 11]).leb(), Err(ValueError::IntegerOutOfRange));
        assert_eq!(Reader::new(&[0x80]).leb(), Err(ValueError::UnexpectedEnd));
        assert_eq!(Reader::new(&[2]).bool(), Err(ValueError::InvalidDiscriminant));
        assert_eq!(Reader::new(&[5, b'a']).str(), Err(ValueError::UnexpectedEnd));
        assert_eq!(Reader::new(&[1, 0xff]).str(), Err(ValueError::InvalidUtf8));
        assert_eq!(
            Reader::new(&[0xed, 0xa0, 0x80]).char(),
            Err(ValueError::InvalidUtf8)
        );
        assert_eq!(
            Reader::new(&leb(u64::MAX)).count(1),
            Err(ValueError::UnexpectedEnd)
        );
        assert_eq!(Reader::new(&[0]).finish(), Err(ValueError::TrailingBytes));
        let mut two_bits = [0xff; 10];
        two_bits[9] = 0x02;
        assert_eq!(Reader::new(&two_bits).leb(), Err(ValueError::IntegerOutOfRange));
        assert_eq!(Reader::new(&two_bits).leb_truncated(), Ok(u64::MAX >> 1));
        assert_eq!(Reader::new(&two_bits).sleb(), Err(ValueError::IntegerOutOfRange));
        assert_eq!(
            Reader::new(&leb(u64::MAX >> 1)).list(|reader| reader.bool()),
            Err(ValueError::UnexpectedEnd),
            "a count beyond the input allocates nothing"
        );
    }

    #[test]
    fn options_and_lists_round_trip() {
        let mut out = Vec::new();
        put_option(&mut out, None::<&str>, put_str);
        put_option(&mut out, Some("tern"), put_str);
        put_leb(&mut out, 2);
        put_sleb(&mut out, -3);
        put_sleb(&mut out, 300);
        assert_eq!(out, b"\x00\x01\x04tern\x02\x7d\xac\x02");
        let mut reader = Reader::new(&out);
        assert_eq!(reader.option(Reader::string), Ok(None));
        assert_eq!(reader.option(Reader::string), Ok(Some("tern".to_owned())));
        assert_eq!(reader.list(Reader::signed::<i16>), Ok(vec![-3, 300]));
        assert_eq!(reader.finish(), Ok(()));
        assert_eq!(
            Reader::new(&[2]).option(Reader::bool),
            Err(ValueError::InvalidDiscriminant)
        );
    }

    proptest! {
        #[test]
        fn integers_round_trip(unsigned: u64, signed: i64) {
            prop_assert_eq!(Reader::new(&leb(unsigned)).leb(), Ok(unsigned));
            prop_assert_eq!(Reader::new(&sleb(signed)).sleb(), Ok(signed));
        }

        #[test]
        fn characters_round_trip(value: char) {
            let mut out = Vec::new();
            put_char(&mut out, value);
            let mut reader = Reader::new(&out);
            prop_assert_eq!(reader.char(), Ok(value));
            prop_assert_eq!(reader.finish(), Ok(()));
        }

        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let mut reader = Reader::new(&bytes);
            while reader.sleb().is_ok() && reader.char().is_ok() && reader.bytes().is_ok() {}
            let mut reader = Reader::new(&bytes);
            while reader.option(Reader::string).is_ok() && reader.list(|reader| reader.sleb()).is_ok() {}
        }
    }
}
