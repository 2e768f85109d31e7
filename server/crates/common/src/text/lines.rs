//! `Lines`: reads a text of any length line by line, with the encodings and line ends of `decode`.
//!
//! A line is returned as soon as it has arrived, so the text can come from a program that is still running.

use std::io::{ErrorKind, Read};

use encoding_rs::{Decoder, UTF_8};

use super::decode::{Error, append};

/// Size of the parts in which the text is read.
const READ_BYTES: usize = 256 << 10;

/// The lines of a file or a stream.
pub struct Lines {
    reader: Box<dyn Read>,
    /// Maximum length of a line in UTF-8, without its end.
    bytes_max: usize,
    decoder: Decoder,
    /// The text from `start` on is not returned yet.
    buffer: String,
    start: usize,
    /// A line feed, or a carriage return if the text has none.
    line_end: char,
    /// Number of returned lines.
    count: usize,
    is_at_end: bool,
    /// Why the bytes behind the buffer are no text.
    damage: Option<&'static str>,
}

impl Lines {
    /// Reads lines of at most `bytes_max` bytes each.
    pub fn new(reader: Box<dyn Read>, bytes_max: usize) -> Self {
        Self {
            reader,
            bytes_max,
            decoder: UTF_8.new_decoder(),
            buffer: String::new(),
            start: 0,
            line_end: '\n',
            count: 0,
            is_at_end: false,
            damage: None,
        }
    }

    /// Returns true if the next line has arrived.
    pub fn has_line(&self) -> bool {
        self.unread().contains(self.line_end)
    }

    /// Returns the next line without its end, or `None` at the end of the text.
    pub fn read(&mut self) -> Result<Option<String>, Error> {
        self.wait_for_line()?;
        if self.count == 0 && !self.has_line() {
            self.line_end = '\r';
            self.wait_for_line()?;
        }
        let Some(whole) = self.unread().split_inclusive(self.line_end).next() else {
            return Ok(None);
        };

        let line = whole.strip_suffix('\n').unwrap_or(whole);
        let line = line.strip_suffix('\r').unwrap_or(line).to_owned();
        if line.len() > self.bytes_max {
            return Err(Error::TooLong {
                bytes_max: self.bytes_max as u64,
            });
        }

        self.start += whole.len();
        self.count += 1;
        Ok(Some(line))
    }

    /// Reads until the next line is complete or too long, or the text ends.
    fn wait_for_line(&mut self) -> Result<(), Error> {
        while !self.has_line() && self.unread().len() <= self.bytes_max + "\r\n".len() {
            if let Some(reason) = self.damage {
                return Err(Error::Encoding {
                    line: self.count + 1,
                    reason: reason.to_owned(),
                });
            }
            if self.is_at_end {
                break;
            }
            self.fill()?;
        }
        Ok(())
    }

    fn fill(&mut self) -> Result<(), Error> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        let mut part = vec![0; READ_BYTES];
        match self.reader.read(&mut part) {
            Ok(length) => {
                self.is_at_end = length == 0;
                let bytes = &part[..length];
                self.damage = append(&mut self.decoder, bytes, self.is_at_end, &mut self.buffer).err();
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(Error::Read(error)),
        }
        Ok(())
    }

    fn unread(&self) -> &str {
        &self.buffer[self.start..]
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
                    marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                    marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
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
            (b"a\nb\xc3", "line 2: not UTF-8"),
            (b"a\nb\0\n\0", "line 2: it has a NUL"),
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
