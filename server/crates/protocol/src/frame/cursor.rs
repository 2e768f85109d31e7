//! `Cursor`: reads values from the front of a byte slice, like `crate::value`, but with the errors of frames.
//!
//! LEB128 integers are unsigned and must have their shortest form, so that a value has only one encoding. A text is a
//! length and UTF-8.

use super::FrameError;
use crate::value::{Reader, ValueError};
pub(super) use crate::value::{put_leb, put_str};

/// Bytes that are being read.
pub(super) struct Cursor<'a> {
    reader: Reader<'a>,
    bytes: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self {
            reader: Reader::new(bytes),
            bytes: bytes.len(),
        }
    }

    /// Returns the number of bytes read so far.
    pub(super) fn position(&self) -> usize {
        self.bytes - self.remaining()
    }

    pub(super) fn remaining(&self) -> usize {
        self.reader.rest().len()
    }

    /// Fails if there are unread bytes.
    pub(super) fn expect_end(&self) -> Result<(), FrameError> {
        if self.remaining() == 0 { Ok(()) } else { Err(FrameError::Trailing) }
    }

    pub(super) fn u8(&mut self) -> Result<u8, FrameError> {
        self.reader.byte().map_err(to_frame_error)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        self.reader.array().map_err(to_frame_error)
    }

    /// Reads an unsigned LEB128 integer of at most `bits` bits.
    pub(super) fn leb(&mut self, bits: u32) -> Result<u64, FrameError> {
        let unread = self.remaining();
        let value = self.reader.leb().map_err(|error| match error {
            // The number already has more bytes than allowed, so further ones cannot make it valid.
            ValueError::UnexpectedEnd if unread >= bits.div_ceil(7) as usize => FrameError::Number,
            error => to_frame_error(error),
        })?;
        let fits = value.checked_shr(bits).unwrap_or(0) == 0;
        // A byte holds 7 bits. If the number has more bytes than that requires, it is not in its shortest form.
        let bytes_min = (u64::BITS - value.leading_zeros()).div_ceil(7).max(1) as usize;
        if fits && unread - self.remaining() == bytes_min {
            Ok(value)
        } else {
            Err(FrameError::Number)
        }
    }

    pub(super) fn leb32(&mut self) -> Result<u32, FrameError> {
        let value = self.leb(32)?;
        u32::try_from(value).map_err(|_| FrameError::Number)
    }

    /// Reads a length of at most `bytes_max`.
    pub(super) fn len(&mut self, bytes_max: usize) -> Result<usize, FrameError> {
        let bytes = self.leb(64)?;
        usize::try_from(bytes)
            .ok()
            .filter(|len| *len <= bytes_max)
            .ok_or(FrameError::TooLong { bytes, bytes_max })
    }

    /// Reads a text of at most `bytes_max` bytes.
    pub(super) fn text(&mut self, field: &'static str, bytes_max: usize) -> Result<&'a str, FrameError> {
        let len = self.len(bytes_max)?;
        let text = self.reader.take(len).map_err(to_frame_error)?;
        std::str::from_utf8(text).map_err(|_| FrameError::Malformed(field))
    }
}

fn to_frame_error(error: ValueError) -> FrameError {
    match error {
        ValueError::UnexpectedEnd => FrameError::CutShort,
        _ => FrameError::Number,
    }
}

/// Converts the error for missing bytes to `None`.
pub(super) fn none_if_incomplete<T>(decoded: Result<T, FrameError>) -> Result<Option<T>, FrameError> {
    match decoded {
        Ok(value) => Ok(Some(value)),
        Err(FrameError::CutShort) => Ok(None),
        Err(error) => Err(error),
    }
}
