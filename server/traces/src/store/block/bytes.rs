//! Encoding of numbers and texts in blocks, and a reader that checks its input.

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
    let mut value = value.into();
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a signed number in zigzag encoding. Small absolute values need few bytes.
pub(super) fn put_signed_varint(out: &mut Vec<u8>, value: i64) {
    put_varint(out, (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned());
}

/// Reader of a part of a block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a> {
    remaining: &'a [u8],
    part: &'static str,
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8], part: &'static str) -> Self {
        Self {
            remaining: bytes,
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
        let (byte, left) = self
            .remaining
            .split_first()
            .ok_or_else(|| self.corrupt("ends early"))?;
        self.remaining = left;
        Ok(*byte)
    }

    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], CorruptBlock> {
        let (taken, left) = self
            .remaining
            .split_at_checked(count)
            .ok_or_else(|| self.corrupt("ends early"))?;
        self.remaining = left;
        Ok(taken)
    }

    pub(super) fn varint(&mut self) -> Result<u64, CorruptBlock> {
        let mut value = 0;
        let mut shift = 0;
        loop {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
            shift += 7;
            if shift > 63 {
                return Err(self.corrupt("has a number of more than 64 bits"));
            }
        }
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
            .filter(|count| *count <= self.remaining.len())
            .ok_or_else(|| self.corrupt("has a count beyond its length"))
    }

    /// Reads a list of distinct texts.
    pub(super) fn strings(&mut self) -> Result<Vec<&'a str>, CorruptBlock> {
        let count = self.count()?;
        let mut texts = Vec::with_capacity(count);
        for _ in 0..count {
            let length = self.count()?;
            let text = std::str::from_utf8(self.take(length)?);
            texts.push(text.map_err(|_| self.corrupt("has a text that is not UTF-8"))?);
        }
        Ok(texts)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.remaining.is_empty()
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
            put_varint(out, text.len() as u64);
            out.extend_from_slice(text.as_bytes());
        }
    }
}
