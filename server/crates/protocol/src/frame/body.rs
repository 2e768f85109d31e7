//! `Body`: collects the bytes that follow the head of a frame.
//!
//! Memory grows with the received bytes, not with the announced length. A body that arrives in one piece is not copied.

use bytes::Bytes;

use super::FrameError;

/// A body that is being received.
#[derive(Debug)]
pub struct Body {
    len: usize,
    first: Bytes,
    joined: Vec<u8>,
}

impl Body {
    /// Creates an empty body that expects `len` bytes. The decoder of the head has checked that length.
    pub fn new(len: usize) -> Self {
        Self {
            len,
            first: Bytes::new(),
            joined: Vec::new(),
        }
    }

    /// Appends received bytes. Fails if they exceed the length.
    pub fn push(&mut self, bytes: Bytes) -> Result<(), FrameError> {
        if bytes.len() > self.len - self.received() {
            return Err(FrameError::Trailing);
        }
        if self.received() == 0 {
            self.first = bytes;
        } else {
            let needed = self.received() + bytes.len();
            if needed > self.joined.capacity() {
                // Doubles as a `Vec` does, but not beyond the end of the body.
                self.joined
                    .reserve_exact(self.len.min(2 * needed) - self.joined.len());
            }
            if self.joined.is_empty() {
                self.joined.extend_from_slice(&std::mem::take(&mut self.first));
            }
            self.joined.extend_from_slice(&bytes);
        }
        Ok(())
    }

    /// Returns the number of bytes received so far.
    pub fn received(&self) -> usize {
        self.first.len() + self.joined.len()
    }

    /// Returns the complete body. Fails if bytes are missing.
    pub fn finish(self) -> Result<Bytes, FrameError> {
        if self.received() < self.len {
            Err(FrameError::CutShort)
        } else if self.joined.is_empty() {
            Ok(self.first)
        } else {
            Ok(self.joined.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_exceeds_neither_the_body_nor_twice_the_received_bytes() {
        let sent: Vec<u8> = (0..=u8::MAX).cycle().take(70_000).collect();
        for part_bytes in [1, 1_200, 64 << 10] {
            let mut body = Body::new(sent.len());
            for part in sent.chunks(part_bytes) {
                body.push(Bytes::copy_from_slice(part)).unwrap();
                assert!(body.joined.capacity() <= sent.len().min(2 * body.received()));
            }
            assert_eq!(body.finish().unwrap(), sent);
        }
    }
}
