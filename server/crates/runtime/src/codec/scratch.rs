//! `Scratch`: a buffer per thread for lifted values, whose length is not known in advance.
//!
//! A short value is copied into its own allocation. A long value takes the buffer with it. Arguments are usually cloned
//! once per call; a very short value stores its bytes next to the reference count, so that the clone allocates nothing.

use std::cell::Cell;

use bytes::{Buf as _, Bytes};
use cleave_protocol::value::put_leb;

/// The initial capacity in bytes, sufficient for most values.
const INITIAL_CAPACITY: usize = 512;
/// The maximum length in bytes of a value that is copied out of the buffer.
const COPIED_BYTES_MAX: usize = 4 << 10;
/// The size of a cache line in bytes.
const LINE_BYTES: usize = 64;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The maximum length in bytes of a value that is stored next to its reference count.
const INLINE_BYTES_MAX: usize = 96;

/// A very short value, stored inline.
struct InlineBytes {
    bytes: [u8; INLINE_BYTES_MAX],
    len: usize,
}

impl AsRef<[u8]> for InlineBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// The encoding of a value while it is lifted.
pub(super) struct Scratch {
    pub(super) bytes: Vec<u8>,
    /// The number of unused bytes before the value. Only a long value has any.
    padding: usize,
}

impl Scratch {
    /// Takes the thread's buffer, emptied. No guest code runs until `into_bytes`, so both run on the same thread.
    #[inline(never)]
    pub(super) fn take() -> Self {
        let mut bytes = SCRATCH.take();
        bytes.clear();
        bytes.reserve(INITIAL_CAPACITY);
        Self { bytes, padding: 0 }
    }

    /// Appends a string or a `list<u8>`.
    #[inline]
    pub(super) fn put_bytes(&mut self, bytes: &[u8]) {
        put_leb(&mut self.bytes, bytes.len() as u64);
        if bytes.len() > COPIED_BYTES_MAX && self.bytes.len() <= COPIED_BYTES_MAX {
            self.align_for(bytes);
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Moves the short beginning of the value, so that `source` gets the same position in a cache line as it has now.
    /// Other copies are slower, on some processors several times.
    fn align_for(&mut self, source: &[u8]) {
        // With room for what follows, because growing would move the buffer.
        self.bytes.reserve(LINE_BYTES + source.len() + INITIAL_CAPACITY);
        let end = self.bytes.as_ptr_range().end;
        self.padding = source.as_ptr().addr().wrapping_sub(end.addr()) % LINE_BYTES;
        self.bytes.splice(..0, std::iter::repeat_n(0, self.padding));
    }

    /// Converts the written bytes and returns the buffer to the thread if possible.
    #[inline(never)]
    pub(super) fn into_bytes(self) -> Bytes {
        let Self { bytes, padding } = self;
        if bytes.len() > COPIED_BYTES_MAX {
            let mut value = Bytes::from(bytes);
            value.advance(padding);
            return value;
        }
        let sealed = match bytes.len() {
            0 => Bytes::new(),
            len if len <= INLINE_BYTES_MAX => {
                let mut inline = InlineBytes {
                    bytes: [0; INLINE_BYTES_MAX],
                    len,
                };
                inline.bytes[..len].copy_from_slice(&bytes);
                Bytes::from_owner(inline)
            }
            _ => Bytes::copy_from_slice(&bytes),
        };
        SCRATCH.set(bytes);
        sealed
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::value::put_bytes;

    use super::*;

    #[test]
    fn long_bytes_keep_their_position_in_a_cache_line() {
        let memory: Vec<u8> = (0..3 * COPIED_BYTES_MAX)
            .map(|index| (index % 251) as u8)
            .collect();
        for offset in 0..LINE_BYTES {
            let source = &memory[offset..][..2 * COPIED_BYTES_MAX];
            let mut scratch = Scratch::take();
            let mut expected = Vec::new();
            for part in [&memory[..offset], source] {
                scratch.put_bytes(part);
                put_bytes(&mut expected, part);
            }
            let value = scratch.into_bytes();
            assert_eq!(value, expected);
            let copy = &value[value.len() - source.len()..];
            assert_eq!(
                copy.as_ptr().addr() % LINE_BYTES,
                source.as_ptr().addr() % LINE_BYTES
            );
        }
    }

    #[test]
    fn only_the_first_long_bytes_are_aligned() {
        let long = [7; COPIED_BYTES_MAX + 2];
        let mut scratch = Scratch::take();
        let mut expected = Vec::new();
        for part in [&long[1..], &long[..], &long[..3]] {
            scratch.put_bytes(part);
            put_bytes(&mut expected, part);
        }
        assert_eq!(scratch.into_bytes(), expected);
    }
}
