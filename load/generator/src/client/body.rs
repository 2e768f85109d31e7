//! Decodes response bodies as they arrive. Pure.

use httparse::Status;

use super::response::{HEADERS_MAX, Malformed, incomplete};

/// Decoder of one body. Its state is what comes next.
#[derive(Debug, PartialEq, Eq)]
pub enum Body {
    /// This many bytes, and then the end.
    Rest(u64),
    /// All bytes until the server closes the connection.
    UntilClose,
    /// The size of a chunk.
    ChunkSize,
    /// This many bytes of a chunk.
    Chunk(u64),
    /// The line break after a chunk.
    ChunkEnd,
    /// Trailers, which are ignored.
    Trailers,
    End,
}

impl Body {
    /// Starts a body of known length.
    pub fn of_length(bytes: u64) -> Self {
        if bytes == 0 { Self::End } else { Self::Rest(bytes) }
    }

    /// Returns the number of bytes that are known to follow.
    pub fn expected_bytes(&self) -> u64 {
        match *self {
            Self::Rest(left) | Self::Chunk(left) => left,
            _ => 0,
        }
    }

    /// Decodes as much of `input` as possible and appends it to `out`. Returns the number of bytes that were used.
    pub fn decode(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<usize, Malformed> {
        let mut used = 0;
        while let Some(bytes) = self.step(&input[used..], out)? {
            used += bytes;
        }
        Ok(used)
    }

    /// Decodes one part. Returns `None` if that needs more input, or if the body is complete.
    fn step(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<Option<usize>, Malformed> {
        let Some(first) = input.first() else {
            return Ok(None);
        };
        let (used, next) = match *self {
            Self::End => return Ok(None),
            Self::UntilClose => {
                out.extend_from_slice(input);
                (input.len(), Self::UntilClose)
            }
            Self::Rest(left) => match copy(left, input, out) {
                (used, 0) => (used, Self::End),
                (used, left) => (used, Self::Rest(left)),
            },
            Self::Chunk(left) => match copy(left, input, out) {
                (used, 0) => (used, Self::ChunkEnd),
                (used, left) => (used, Self::Chunk(left)),
            },
            Self::ChunkEnd => match input {
                [b'\r', b'\n', ..] => (2, Self::ChunkSize),
                [b'\r'] => return Ok(None),
                _ => return Err(Malformed),
            },
            // The parser takes a line without digits for zero.
            Self::ChunkSize if !first.is_ascii_hexdigit() => return Err(Malformed),
            Self::ChunkSize => match httparse::parse_chunk_size(input).map_err(|_| Malformed)? {
                Status::Complete((used, 0)) => (used, Self::Trailers),
                Status::Complete((used, size)) => (used, Self::Chunk(size)),
                Status::Partial => return incomplete(input),
            },
            Self::Trailers => {
                let mut trailers = [httparse::EMPTY_HEADER; HEADERS_MAX];
                match httparse::parse_headers(input, &mut trailers).map_err(|_| Malformed)? {
                    Status::Complete((used, _)) => (used, Self::End),
                    Status::Partial => return incomplete(input),
                }
            }
        };
        *self = next;
        Ok(Some(used))
    }
}

/// Appends at most `left` bytes of `input`. Returns how many, and how many are still missing.
fn copy(left: u64, input: &[u8], out: &mut Vec<u8>) -> (usize, u64) {
    let bytes = input.len().min(usize::try_from(left).unwrap_or(usize::MAX));
    out.extend_from_slice(&input[..bytes]);
    (bytes, left - bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::response::HEAD_BYTES_MAX;

    /// Decodes a chunked body that arrives in parts of `part` bytes. Returns the body and the number of bytes after it.
    fn decode(text: &[u8], part: usize) -> Result<Option<(Vec<u8>, usize)>, Malformed> {
        let mut body = Body::ChunkSize;
        let mut out = Vec::new();
        let mut input = Vec::new();
        let mut left = text.len();
        for bytes in text.chunks(part) {
            input.extend_from_slice(bytes);
            left -= bytes.len();
            let used = body.decode(&input, &mut out)?;
            input.drain(..used);
            if body == Body::End {
                return Ok(Some((out, input.len() + left)));
            }
        }
        Ok(None)
    }

    #[test]
    fn chunks_are_joined_however_they_arrive() {
        let text = b"5\r\nhello\r\n00C; name=\"a\"\r\n, \r\n0\r\nworld\r\n0\r\nx-sum: 1\r\n\r\nnext";
        for part in 1..text.len() {
            let decoded = decode(text, part).unwrap();
            assert_eq!(decoded, Some((b"hello, \r\n0\r\nworld".to_vec(), 4)), "{part}");
        }
        for length in 0..text.len() - 4 {
            assert_eq!(decode(&text[..length], 7), Ok(None), "{length}");
        }
    }

    #[test]
    fn malformed_chunks_are_refused() {
        let endless = format!("1;{}", "x".repeat(HEAD_BYTES_MAX));
        let trailers = format!("0\r\na: {}", "x".repeat(HEAD_BYTES_MAX));
        for text in [
            "\r\n",
            ";a\r\n",
            "-1\r\n",
            "x\r\n",
            "1\r\nab\r\n",
            "1\r\na\n",
            "11111111111111111\r\n",
            "0\r\nno colon\r\n\r\n",
            &endless,
            &trailers,
        ] {
            assert_eq!(decode(text.as_bytes(), usize::MAX), Err(Malformed), "{text:.60}");
        }
    }
}
