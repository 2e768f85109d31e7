//! Encoding of numbers and texts in blocks, and a reader that checks its input.

use cleave_protocol::value::{self, ValueError, put_leb, put_str};
use rustc_hash::FxHashMap;

/// Error for corrupt bytes, with the part of the block and the fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{part} {fault}")]
pub(crate) struct CorruptBlock {
    pub(super) part: &'static str,
    pub(super) fault: &'static str,
}

/// Appends a number in LEB128.
pub(super) fn put_varint(out: &mut Vec<u8>, value: impl Into<u64>) {
    put_leb(out, value.into());
}

/// Appends a signed number in zigzag encoding. Small absolute values need few bytes.
pub(super) fn put_signed_varint(out: &mut Vec<u8>, value: i64) {
    put_varint(out, (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned());
}

/// Reader of a part of a block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a> {
    values: value::Reader<'a>,
    part: &'static str,
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8], part: &'static str) -> Self {
        Self {
            values: value::Reader::new(bytes),
            part,
        }
    }

    pub(super) fn corrupt(&self, fault: &'static str) -> CorruptBlock {
        CorruptBlock {
            part: self.part,
            fault,
        }
    }

    pub(super) fn byte(&mut self) -> Result<u8, CorruptBlock> {
        self.values.byte().map_err(|_| self.corrupt("ends early"))
    }

    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], CorruptBlock> {
        self.values.take(count).map_err(|_| self.corrupt("ends early"))
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], CorruptBlock> {
        self.values.array().map_err(|_| self.corrupt("ends early"))
    }

    pub(super) fn varints<const N: usize>(&mut self) -> Result<[u64; N], CorruptBlock> {
        let mut values = [0; N];
        for value in &mut values {
            *value = self.varint()?;
        }
        Ok(values)
    }

    pub(super) fn varint(&mut self) -> Result<u64, CorruptBlock> {
        self.values.leb_truncated().map_err(|error| match error {
            ValueError::UnexpectedEnd => self.corrupt("ends early"),
            _ => self.corrupt("has a number of more than 64 bits"),
        })
    }

    pub(super) fn signed_varint(&mut self) -> Result<i64, CorruptBlock> {
        let value = self.varint()?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    /// Reads a number that must fit in its type.
    pub(super) fn number<T: TryFrom<u64>>(&mut self) -> Result<T, CorruptBlock> {
        let value = self.varint()?;
        T::try_from(value).map_err(|_| self.corrupt("has a number that is out of range"))
    }

    /// Reads the number of items that follow. Each item has at least one byte, so a larger number is an error.
    pub(super) fn count(&mut self) -> Result<usize, CorruptBlock> {
        let count = self.varint()?;
        usize::try_from(count)
            .ok()
            .filter(|count| *count <= self.values.rest().len())
            .ok_or_else(|| self.corrupt("has a count beyond its length"))
    }

    /// Reads a list of distinct texts.
    pub(super) fn strings(&mut self) -> Result<Vec<&'a str>, CorruptBlock> {
        let count = self.count()?;
        let mut texts = Vec::with_capacity(count);
        for _ in 0..count {
            let length = self.count()?;
            let text = std::str::from_utf8(self.take(length)?);
            texts.push(text.map_err(|_| self.corrupt("has a string that is not UTF-8"))?);
        }
        Ok(texts)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.rest().is_empty()
    }

    pub(super) fn expect_end(&self) -> Result<(), CorruptBlock> {
        if self.is_empty() { Ok(()) } else { Err(self.corrupt("has trailing bytes")) }
    }
}

/// The distinct texts of a block, in order of first use.
#[derive(Debug, Default)]
pub(super) struct Dictionary<'a> {
    indices: FxHashMap<&'a str, u32>,
    texts: Vec<&'a str>,
}

impl<'a> Dictionary<'a> {
    pub(super) fn intern(&mut self, text: &'a str) -> u32 {
        *self.indices.entry(text).or_insert_with(|| {
            self.texts.push(text);
            self.texts.len() as u32 - 1
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.texts.len() as u64);
        for text in &self.texts {
            put_str(out, text);
        }
    }
}
