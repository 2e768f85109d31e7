//! `Lines`: reads a text of any length line by line, with the encodings and line ends of `decode`.
//!
//! A line is returned as soon as it has arrived, so the text can come from a program that is still running.

use std::io::{ErrorKind, Read};

use super::decode::{Encoding, Error};

/// Size of the parts in which the text is read.
const READ_BYTES: usize = 256 << 10;
/// Length of the longest byte-order mark.
const MARK_BYTES_MAX: usize = 4;

/// The lines of a file or a stream.
pub struct Lines {
    reader: Box<dyn Read>,
    /// Maximum length of a line in UTF-8, without its end.
    bytes_max: usize,
    /// The bytes from `start` on are not returned yet.
    buffer: Vec<u8>,
    start: usize,
    encoding: Encoding,
    /// A line feed, or a carriage return if the text has none.
    line_end: u8,
    /// Number of returned lines.
    count: usize,
    is_at_end: bool,
}

impl Lines {
    /// Reads lines of at most `bytes_max` bytes each.
    pub fn new(reader: Box<dyn Read>, bytes_max: usize) -> Self {
        Self {
            reader,
            bytes_max,
            buffer: Vec::new(),
            start: 0,
            encoding: Encoding::Utf8,
            line_end: b'\n',
            count: 0,
            is_at_end: false,
        }
    }

    /// Returns true if the next line has arrived.
    pub fn has_line(&self) -> bool {
        self.line_length().is_some()
    }

    /// Returns the next line without its end, or `None` at the end of the text.
    pub fn read(&mut self) -> Result<Option<String>, Error> {
        if self.count == 0 {
            self.detect_format()?;
        }
        let length = self.wait_for_line()?.unwrap_or_else(|| self.unread().len());
        if length == 0 {
            return Ok(None);
        }
        let too_long = Error::TooLong {
            bytes_max: self.bytes_max as u64,
        };
        if length > self.encoded_bytes_max() {
            return Err(too_long);
        }
        self.count += 1;
        self.start += length;
        let line = self
            .encoding
            .decode(&self.buffer[self.start - length..self.start]);
        let line = line.map_err(|error| match error {
            Error::Encoding { reason, .. } => Error::Encoding {
                line: self.count,
                reason,
            },
            error => error,
        })?;
        let line = line.strip_suffix('\n').unwrap_or(&line);
        let line = line.strip_suffix('\r').unwrap_or(line);
        (line.len() <= self.bytes_max)
            .then(|| Some(line.to_owned()))
            .ok_or(too_long)
    }

    fn detect_format(&mut self) -> Result<(), Error> {
        while self.buffer.len() < MARK_BYTES_MAX && !self.is_at_end && !self.has_line() {
            self.fill()?;
        }
        let (encoding, rest) = Encoding::detect(&self.buffer);
        (self.encoding, self.start) = (encoding, self.buffer.len() - rest.len());
        if self.wait_for_line()?.is_none() {
            self.line_end = b'\r';
        }
        Ok(())
    }

    /// Returns the length of the next line with its end, or `None` if it is too long or the text ends without one.
    fn wait_for_line(&mut self) -> Result<Option<usize>, Error> {
        loop {
            let length = self.line_length();
            if length.is_some() || self.is_at_end || self.unread().len() > self.encoded_bytes_max() {
                return Ok(length);
            }
            self.fill()?;
        }
    }

    fn fill(&mut self) -> Result<(), Error> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        let mut part = vec![0; READ_BYTES];
        match self.reader.read(&mut part) {
            Ok(0) => self.is_at_end = true,
            Ok(length) => self.buffer.extend_from_slice(&part[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(Error::Read(error)),
        }
        Ok(())
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    fn line_length(&self) -> Option<usize> {
        self.encoding.length_through(self.unread(), self.line_end)
    }

    /// Returns the maximum length of a line in the source, with both characters of its end.
    fn encoded_bytes_max(&self) -> usize {
        (self.bytes_max + 2) * self.encoding.unit_bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// A pipe that delivers one byte at a time.
    struct Trickle(Cursor<Vec<u8>>);

    impl Read for Trickle {
        fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
            self.0.read(&mut into[..1])
        }
    }

    fn lines(bytes: &[u8]) -> Lines {
        Lines::new(Box::new(Trickle(Cursor::new(bytes.to_vec()))), 8)
    }

    #[test]
    fn all_encodings_and_line_ends_give_the_same_lines() {
        // In UTF-16, `Ċ` and `č` have the bytes of a line feed and of a carriage return.
        let expected = ["Ada", "", "Ċč🧀", "12345678"];
        for end in ["\n", "\r\n", "\r"] {
            for text in [expected.join(end), expected.join(end) + end] {
                let marked = format!("\u{feff}{text}");
                for file in [
                    text.clone().into_bytes(),
                    marked.clone().into_bytes(),
                    text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                    marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                    marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                    marked.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
                ] {
                    let mut lines = lines(&file);
                    let read: Vec<_> = std::iter::from_fn(|| lines.read().unwrap()).collect();
                    assert_eq!(read, expected, "{file:02x?}");
                }
            }
        }
        assert_eq!(lines(b"\xef\xbb\xbf").read().unwrap(), None);
        assert_eq!(lines(b"a\rb\n").read().unwrap().unwrap(), "a\rb");
    }

    #[test]
    fn lines_before_an_error_are_returned() {
        for (file, expected) in [
            (&b"a\nCaf\xe9\n"[..], "line 2: not UTF-8"),
            (b"a\n123456789\n", "longer than 8"),
            (b"a\n12345678901234567890", "longer than 8"),
        ] {
            let mut lines = lines(file);
            assert_eq!(lines.read().unwrap().unwrap(), "a");
            assert_eq!(lines.buffer.len(), 2, "it does not wait for more");
            let error = lines.read().unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
